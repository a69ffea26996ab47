//! The limits of HTTP/2 that all servers and channels share.
//!
//! A call that one side has reset, after a timeout or a rejection, may still get *late frames* from the other. With its defaults, h2 remembers
//! 50 resets, and closes a connection after 1,024 late frames for other calls in its whole life. Many clients may share that connection.

use std::time::Duration;

use tonic::transport::{Endpoint, Server};

/// Maximum number of resets that a connection remembers, for a second each. It ignores the late frames of these calls.
pub const REMEMBERED_RESETS_MAX: usize = 32_768;

/// A server closes a connection after this many frames that are invalid, or late for a reset that it has forgotten. Each queues a reset, so
/// this bounds the memory for a client that does not read.
pub const STRAY_FRAMES_MAX: usize = 65_536;

/// Maximum number of calls on a connection that are cancelled before the server has seen them. A process that was paused sees all calls
/// that were cancelled meanwhile at once, which must not close the connection.
pub const CANCELLED_CALLS_MAX: usize = 4_096;

/// A channel that many callers share is replaced after this many calls that were abandoned or have failed. The calls in progress continue.
/// h2 counts short late frames against a budget that tonic cannot raise, and would close the connection after about 16,000.
pub const ABANDONED_CALLS_MAX: usize = 4_096;

/// How long a server waits for the response to a ping. It may be behind a window of 8 MiB, which takes 67 seconds at 1 Mbit/s.
pub const PING_ANSWER_MAX: Duration = Duration::from_secs(80);

/// Lets a channel survive late frames.
pub fn channel(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_max_concurrent_reset_streams(REMEMBERED_RESETS_MAX)
        .http2_max_local_error_reset_streams(None)
}

/// A server whose connections survive late frames and cancelled calls. tonic cannot let it remember more resets than h2's default.
pub fn server() -> Server {
    Server::builder()
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .http2_max_local_error_reset_streams(Some(STRAY_FRAMES_MAX))
}
