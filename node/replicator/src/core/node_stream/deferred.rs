//! The node's messages that wait for space on a full disk. If they stayed in the stream, they would block the messages about expiry,
//! which frees that space. Their operations are not reported as received, so the node stops at the end of its window.

use std::collections::VecDeque;

use raftlog_replicate_log::{COPIED_BYTES_MAX, LogOperation, ToReplicator};

/// The deferred messages of one stream, oldest first.
#[derive(Debug, Default)]
pub(in crate::core) struct DeferredNodeMessages {
    messages: VecDeque<ToReplicator>,
    bytes: usize,
}

impl DeferredNodeMessages {
    pub(in crate::core) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(in crate::core) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::core) fn push(&mut self, message: ToReplicator) {
        self.bytes += weight(&message);
        self.messages.push_back(message);
    }

    pub(in crate::core) fn pop(&mut self) -> Option<ToReplicator> {
        let message = self.messages.pop_front()?;
        self.bytes -= weight(&message);
        Some(message)
    }
}

fn weight(message: &ToReplicator) -> usize {
    let content: usize = match message {
        ToReplicator::Feed(operations) => operations.iter().map(LogOperation::weight).sum(),
        ToReplicator::Restore { data, .. } | ToReplicator::Query { query: data, .. } => data.len(),
        // These are few, so an estimate is enough.
        ToReplicator::Copied(_) | ToReplicator::Parking(_) => COPIED_BYTES_MAX,
        _ => 0,
    };
    size_of::<ToReplicator>() + content
}
