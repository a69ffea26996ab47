//! The types of expiry, the operation that carries an [`ExpiryRecord`], and the request that leads to it.

use std::time::Duration;

pub use raftlog_application::expire_operation;
pub use raftlog_application::expiry::*;
use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

use crate::{LogOperation, MalformedReplicationMessage};

/// The leader asks its replicator to announce these rules, and to propose the cutoffs that are due.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiryReviewRequest {
    /// The leader's `--expire`.
    pub rules: ExpiryRules,
    /// Its `--expire-grace`.
    pub grace: Duration,
    /// The log time.
    pub time: UnixMicros,
    /// No cutoff moves for this long, because the node has started recently or the log time has jumped.
    pub wait: Duration,
    /// The leader's commit index.
    pub commit: OperationIndex,
    /// The node would append no `$expire` operation now.
    pub is_blocked: bool,
}

impl ExpiryReviewRequest {
    pub(crate) fn encode(&self) -> v1::ExpiryReviewRequest {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        v1::ExpiryReviewRequest {
            rules: self.rules.texts(),
            grace_micros: micros(self.grace),
            time_micros: self.time.0,
            wait_micros: micros(self.wait),
            commit_index: self.commit.0,
            blocked: self.is_blocked,
        }
    }

    pub(crate) fn decode(request: &v1::ExpiryReviewRequest) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            rules: ExpiryRules::parse(&request.rules)
                .map_err(|_| MalformedReplicationMessage("the rules of expiry are invalid"))?,
            grace: Duration::from_micros(request.grace_micros),
            time: UnixMicros(request.time_micros),
            wait: Duration::from_micros(request.wait_micros),
            commit: OperationIndex(request.commit_index),
            is_blocked: request.blocked,
        })
    }
}

impl LogOperation {
    /// Decodes an `$expire` operation; `None` for any other operation.
    #[inline]
    pub fn expiry_record(&self) -> Option<ExpiryRecord> {
        let envelope = &self.attributes.as_ref()?.envelope;
        if !envelope.has_subject(EXPIRE_SUBJECT) {
            return None;
        }
        ExpiryRecord::decode(self.index, &self.data)
    }
}
