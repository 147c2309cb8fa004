"""What `.ci/redis` and `.ci/etcd` share: a cluster, programs that take locks, and rounds of faults."""
