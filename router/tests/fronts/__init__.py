"""What the tests of the Redis and etcd libraries share: a cluster, programs that take locks, and rounds of faults."""
