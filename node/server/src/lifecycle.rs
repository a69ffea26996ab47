//! The stages of a graceful stop, which all parts of a node follow.

use tokio_util::sync::CancellationToken;

/// The stages of a graceful stop. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShutdownTokens {
    /// Cancelled when a signal arrives: the node is no longer ready, but still forwards requests.
    pub(crate) stopping: CancellationToken,
    /// Cancelled when the node accepts no new calls and ends its streams.
    pub(crate) drain: CancellationToken,
}

impl ShutdownTokens {
    /// Whether a signal has arrived.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }
}
