//! Calls that must not stall a node.
