"""What `.ci/tests/redis-clients/run` and `.ci/tests/etcd-clients/run` share: a cluster, programs that take locks, and rounds of faults."""
