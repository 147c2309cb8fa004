"""Measures each feature with Wardlock or etcd. The protocol is in ../../../suite/README.md."""
