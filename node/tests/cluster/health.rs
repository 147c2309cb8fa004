//! Readiness and links between nodes.
