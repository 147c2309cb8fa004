//! What `doctor`, `cluster can-stop` and `/readyz` report about a damaged cluster.
