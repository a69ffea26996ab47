//! The types of expiry, the operation that carries an [`ExpiryRecord`], and the request that leads to it.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::clock::ClockCorrections;
pub use raftlog_model::expiry::expire_operation;
pub use raftlog_model::expiry::*;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_time::UnixMicros;

use crate::{LogOperation, MalformedReplicationMessage, decode_corrections};

/// The leader asks its replicator to announce these rules, and to propose the cutoffs that are due.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiryReviewRequest {
    /// The leader's `--expire`.
    pub rules: ExpiryRules,
    /// Its `--expire-grace`.
    pub grace: Duration,
    /// The log time.
    pub time: UnixMicros,
    /// The corrections for ages that are measured by it.
    pub corrections: ClockCorrections,
    /// No cutoff moves for this long, because the node has started recently or the log time has jumped.
    pub wait: Duration,
    /// The review ends at this committed operation. It is the leader's last, unless a full disk holds the replicator back.
    pub commit: OperationIndex,
    /// The last committed record, if that is after `commit`. Each of its rules has the time of its announcement.
    pub later_record: Option<ExpiryRecord>,
    /// The cutoffs that members have reported. After a recovery, they may be higher than those in the log.
    pub member_cutoffs: ExpiryCutoffs,
    /// The node would append no `$expire` operation now.
    pub is_blocked: bool,
    /// For the prefix of each rule, the first operation that the executor has parked. The replicator adds these itself.
    pub first_parked: BTreeMap<String, OperationIndex>,
}

impl ExpiryReviewRequest {
    pub(crate) fn encode(&self) -> v1::ExpiryReviewRequest {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        v1::ExpiryReviewRequest {
            rules: self.rules.texts(),
            grace_micros: micros(self.grace),
            time_micros: self.time.0,
            clock_corrections: self.corrections.encode().into(),
            wait_micros: micros(self.wait),
            commit_index: self.commit.0,
            blocked: self.is_blocked,
            later_record: self
                .later_record
                .as_ref()
                .map_or_default(|record| record.encode().into()),
            member_cutoffs: self.member_cutoffs.encode().into(),
        }
    }

    pub(crate) fn decode(request: &v1::ExpiryReviewRequest) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            rules: ExpiryRules::parse(&request.rules)
                .map_err(|_| MalformedReplicationMessage("the rules of expiry are invalid"))?,
            grace: Duration::from_micros(request.grace_micros),
            time: UnixMicros(request.time_micros),
            corrections: *decode_corrections(&request.clock_corrections)?,
            wait: Duration::from_micros(request.wait_micros),
            commit: OperationIndex(request.commit_index),
            later_record: decode_record(&request.later_record)?,
            member_cutoffs: decode_cutoffs(&request.member_cutoffs)?,
            is_blocked: request.blocked,
            first_parked: BTreeMap::new(),
        })
    }
}

/// An empty field has no record.
pub(crate) fn decode_record(field: &[u8]) -> Result<Option<ExpiryRecord>, MalformedReplicationMessage> {
    if field.is_empty() {
        return Ok(None);
    }
    let record = ExpiryRecord::decode(OperationIndex::MAX, field);
    record
        .map(Some)
        .ok_or(MalformedReplicationMessage("an $expire operation is invalid"))
}

pub(crate) fn decode_cutoffs(field: &[u8]) -> Result<ExpiryCutoffs, MalformedReplicationMessage> {
    ExpiryCutoffs::decode(field).ok_or(MalformedReplicationMessage("the cutoffs of expiry are invalid"))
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
