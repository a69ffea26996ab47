//! Helpers for several test files.

use raftlog_client::Endpoint;
use test_support::port;

/// An endpoint that refuses connections: its port is reserved, but nothing listens on it.
pub(crate) fn unreachable_endpoint() -> Endpoint {
    Endpoint::parse(&format!("127.0.0.1:{}", port::reserve())).unwrap()
}
