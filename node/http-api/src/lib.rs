//! The HTTP API on the client port of a node.
