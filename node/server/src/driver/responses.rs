//! The streams on which leaders receive this node's responses of one kind.

use std::collections::BTreeMap;

use raftlog_model::ids::MemberId;
use tokio::sync::mpsc::WeakSender;

use crate::grpc::rejection;
use crate::handle::RaftResponseSender;

/// The latest stream of each leader.
#[derive(Debug)]
pub(crate) struct RaftResponseStreams<T> {
    streams: BTreeMap<MemberId, RaftResponseSender<T>>,
}

impl<T> Default for RaftResponseStreams<T> {
    fn default() -> Self {
        Self {
            streams: BTreeMap::new(),
        }
    }
}

impl<T> RaftResponseStreams<T> {
    /// Sends the responses to `member` on this stream from now on.
    pub(crate) fn open(&mut self, member: MemberId, stream: RaftResponseSender<T>) {
        self.streams.retain(|_, stream| stream.strong_count() > 0);
        let previous = self.streams.insert(member, stream);
        // The previous stream would otherwise wait forever for its responses.
        if let Some(previous) = previous.and_then(|stream| stream.upgrade()) {
            let status = rejection::replaced("a later stream of the same member replaced this stream");
            let _ = previous.try_send(Err(status));
        }
    }

    /// Sends a response; false if the member has no open stream, or reads it too slowly.
    pub(crate) fn send(&self, to: MemberId, response: T) -> bool {
        let stream = self.streams.get(&to).and_then(WeakSender::upgrade);
        stream.is_some_and(|stream| stream.try_send(Ok(response)).is_ok())
    }
}
