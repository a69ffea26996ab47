//! Timeouts and other options of a client.

use std::time::Duration;

use crate::retry::Backoff;

/// Timeouts and other options of a [`Client`](crate::Client) or an [`OperationLog`](crate::OperationLog).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Time limit for a call, including all retries; for a stream, for the time without progress. Default: 15 s.
    pub timeout: Duration,
    /// How long a call waits for a connection before it tries the next endpoint. The attempt continues, so slow DNS or a slow handshake
    /// only has to fit into `timeout`. Default: 1 s.
    pub connect_timeout: Duration,
    /// Time limit for connecting to the leader's address and confirming that it leads this cluster. After a timeout the
    /// current endpoint continues to forward requests, so clients work through port-forwards. Default: 250 ms.
    pub follow_timeout: Duration,
    /// Whether to connect directly to the leader. Default: true.
    pub follow_leader: bool,
    /// A connection with pending calls sends a ping after this time without incoming data, and is closed if no byte arrives within this
    /// time again. Long requests extend that by a second for each 64 KiB, if the server responds on a new connection. Default: 2 s.
    pub keep_alive: Duration,
    /// Delay between attempts.
    pub backoff: Backoff,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(15),
            connect_timeout: Duration::from_secs(1),
            follow_timeout: Duration::from_millis(250),
            follow_leader: true,
            keep_alive: Duration::from_secs(2),
            backoff: Backoff::default(),
        }
    }
}
