//! For fuzz targets outside of this crate: decodes a node's messages into events of the [`crate::core`], as
//! the service does. `None` if the service refuses a message.

use bytes::Bytes;
use prost::Message as _;
use raftlog_proto::v1::ReplicateLogRequest;
use raftlog_replicate_log::{NodeHandshake, ToReplicator};

use crate::core::{Event, ReplicatorStreamId};

/// The first `ReplicateLogRequest` of a stream.
pub fn opened(stream: ReplicatorStreamId, bytes: Bytes) -> Option<Event> {
    let hello = NodeHandshake::decode(&ReplicateLogRequest::decode(bytes).ok()?).ok()?;
    Some(Event::NodeOpened { stream, hello })
}

/// A later `ReplicateLogRequest`.
pub fn received(stream: ReplicatorStreamId, bytes: Bytes) -> Option<Event> {
    let message = ToReplicator::decode(ReplicateLogRequest::decode(bytes).ok()?).ok()?;
    Some(Event::Received { stream, message })
}
