//! For fuzz targets outside of this crate: decodes a node's messages into events of the [`crate::core`], as
//! the service does. `None` if the service rejects a message.

use bytes::Bytes;
use prost::Message as _;
use raftlog_proto::v1::ReplicateLogRequest;
use raftlog_replicate_log::{NodeHandshake, ToReplicator};

use crate::core::{ReplicatorCoreEvent, ReplicatorStreamId};

/// The first `ReplicateLogRequest` of a stream.
pub fn opened(stream: ReplicatorStreamId, bytes: Bytes) -> Option<ReplicatorCoreEvent> {
    let hello = NodeHandshake::decode(&ReplicateLogRequest::decode(bytes).ok()?).ok()?;
    Some(ReplicatorCoreEvent::NodeOpened { stream, hello })
}

/// A later `ReplicateLogRequest`.
pub fn received(stream: ReplicatorStreamId, bytes: Bytes) -> Option<ReplicatorCoreEvent> {
    let message = ToReplicator::decode(ReplicateLogRequest::decode(bytes).ok()?).ok()?;
    Some(ReplicatorCoreEvent::Received { stream, message })
}
