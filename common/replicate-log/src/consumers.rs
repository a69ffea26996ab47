//! The exchange by which the leader's replicator serves consumers.
//!
//! The replicator begins each **epoch** from the committed table, so an epoch begins only when no checkpoint is uncommitted. Within an
//! epoch, each checkpoint builds on the one before: the node appends it or ends the epoch.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::clock::ClockCorrections;
use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_proto::v1::{self, consumers_control::Event};
use raftlog_time::UnixMicros;

use crate::expiry::ExpiryReviewRequest;
use crate::{MalformedReplicationMessage, decode_corrections};

/// A message about consumers from a node to its replicator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumersControl {
    /// A part of the committed table for the next epoch, as changes of an empty table.
    Load(Arc<ReplicatedKvTableDelta>),
    /// The epoch with this number begins, with the parts since the previous epoch.
    Begin(u64),
    /// Whether the log or a disk is too full for checkpoints. False at the beginning of an epoch.
    Full(bool),
    /// The node is about to transfer its leadership, and waits briefly for the last checkpoint.
    Handover,
    /// The log time. It comes before [`Begin`](Self::Begin), and then every few seconds.
    LogTime(UnixMicros),
    /// It comes before a [`LogTime`](Self::LogTime) if it has changed. There are none at the beginning of an epoch.
    ClockCorrections(Arc<ClockCorrections>),
    /// The response is [`FromReplicator::Expiry`](crate::FromReplicator::Expiry). The first request comes before [`Begin`](Self::Begin),
    /// unless the log cannot have a cutoff yet.
    ReviewExpiry(Arc<ExpiryReviewRequest>),
    /// The epoch has ended, or will not begin. The end of the stream means the same.
    End,
}

/// The changes since the previous checkpoint of the epoch, or since its beginning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerCheckpoint {
    /// Empty only in the last checkpoint.
    pub changes: Arc<ReplicatedKvTableDelta>,
    /// It ends the response to [`ConsumersControl::Handover`]. A replicator that stops sends it without a request.
    pub is_last: bool,
}

impl ConsumersControl {
    pub(crate) fn encode(self) -> v1::ConsumersControl {
        let event = match self {
            Self::Load(part) => Event::Load(encode(&part)),
            Self::Begin(epoch) => Event::Begin(epoch),
            Self::Full(is_full) => Event::Full(is_full),
            Self::Handover => Event::Handover(true),
            Self::LogTime(time) => Event::LogTimeMicros(time.0),
            Self::ClockCorrections(corrections) => Event::ClockCorrections(corrections.encode().into()),
            Self::ReviewExpiry(request) => Event::ReviewExpiry(request.encode()),
            Self::End => Event::End(true),
        };
        v1::ConsumersControl { event: Some(event) }
    }

    pub(crate) fn decode(control: v1::ConsumersControl) -> Result<Self, MalformedReplicationMessage> {
        Ok(
            match control
                .event
                .ok_or(MalformedReplicationMessage("a message about consumers is empty"))?
            {
                Event::Load(part) => Self::Load(decode(part)?),
                Event::Begin(epoch) => Self::Begin(epoch),
                Event::Full(is_full) => Self::Full(is_full),
                Event::Handover(_) => Self::Handover,
                Event::LogTimeMicros(time) => Self::LogTime(UnixMicros(time)),
                Event::ClockCorrections(field) => Self::ClockCorrections(decode_corrections(&field)?),
                Event::ReviewExpiry(request) => {
                    Self::ReviewExpiry(Arc::new(ExpiryReviewRequest::decode(&request)?))
                }
                Event::End(_) => Self::End,
            },
        )
    }
}

impl ConsumerCheckpoint {
    pub(crate) fn encode(self) -> v1::ConsumersCheckpoint {
        v1::ConsumersCheckpoint {
            changes: encode(&self.changes),
            last: self.is_last,
        }
    }

    pub(crate) fn decode(checkpoint: v1::ConsumersCheckpoint) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            changes: decode(checkpoint.changes)?,
            is_last: checkpoint.last,
        })
    }
}

fn encode(changes: &ReplicatedKvTableDelta) -> Bytes {
    let mut encoded = Vec::new();
    changes.encode(&mut encoded);
    encoded.into()
}

fn decode(mut encoded: Bytes) -> Result<Arc<ReplicatedKvTableDelta>, MalformedReplicationMessage> {
    let changes = ReplicatedKvTableDelta::decode(&mut encoded)
        .ok()
        .filter(|_| encoded.is_empty());
    changes.map(Arc::new).ok_or(MalformedReplicationMessage(
        "the changes of the table of consumers are invalid",
    ))
}
