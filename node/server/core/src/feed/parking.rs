//! The exchange of the parked set between the log and a replicator that executes only while its node leads. The replicator gets the
//! committed set. While the node leads, the replicator reports the set that it has arrived at, and the next progress mark records the
//! difference.
//!
//! The replicator starts each **epoch** from the committed set, so an epoch begins only when no mark is uncommitted, and reports of earlier
//! epochs do not count.

use std::sync::Arc;

use raftlog_application::consensus::ReplicaLog;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_raft::log::RaftLogState as _;
use raftlog_replicate_log::{CommittedParkedOperations, ParkedOperationsReport};

/// The exchange on one stream.
#[derive(Debug, Default)]
pub(super) struct ParkedOperationSetSync {
    epoch: u64,
    /// The latest report of this epoch.
    report: Option<ParkedOperationsReport>,
    /// The version of the last report of this epoch that the log has.
    recorded: u64,
    /// The version of the last report of this epoch that is committed.
    confirmed: u64,
    /// The last message to the replicator. Before the first, the replicator assumes the default.
    sent: ParkedOperationSetVersion,
}

/// Identifies a [`CommittedParkedOperations`].
#[derive(Debug, Clone, Copy, Default)]
struct ParkedOperationSetVersion {
    /// The revision of the committed parked set; `None` below feature level 3.
    revision: Option<u64>,
    epoch: u64,
    confirmed: u64,
    /// The set was truncated after this operation, because the replicator did not know that later operations are committed.
    truncated_at: Option<OperationIndex>,
}

fn revision(log: &ReplicaLog) -> Option<u64> {
    (log.state().committed_feature_level() >= FeatureLevel::ATTRIBUTES)
        .then(|| log.state().committed_parked_revision())
}

impl ParkedOperationSetSync {
    /// Whether a replicator that knows of commits up to `known` can start from the committed set.
    pub(super) fn can_begin_epoch(log: &ReplicaLog, known: OperationIndex) -> bool {
        revision(log).is_none()
            || !log.state().has_uncommitted_mark() && log.replicated_state().parked.last() <= known
    }

    pub(super) fn begin_epoch(&mut self) {
        self.report = None;
        self.recorded = 0;
        self.confirmed = 0;
        self.epoch += 1;
    }

    pub(super) fn reported(&mut self, report: ParkedOperationsReport) {
        if report.epoch == self.epoch {
            self.report = Some(report);
        }
    }

    /// Whether the latest report has that version. The replicator's progress names the version of the report that it depends on.
    pub(super) fn has_version(&self, version: u64) -> bool {
        self.report.as_ref().map_or(0, |report| report.version) == version
    }

    /// The report that the log does not have yet, if it can have it.
    pub(super) fn unrecorded(&self, log: &ReplicaLog) -> Option<&ParkedOperationsReport> {
        let report = self.report.as_ref();
        report.filter(|report| report.version > self.recorded && log.replicated_state().has_attributes())
    }

    /// The log has the latest report.
    pub(super) fn recorded(&mut self) {
        self.recorded = self.report.as_ref().map_or(0, |report| report.version);
    }

    /// The node still leads in this epoch, and its last mark is committed.
    pub(super) fn confirm(&mut self) {
        self.confirmed = self.recorded;
    }

    /// Whether the replicator lacks anything that [`ParkedOperationSetSync::next_message`] would tell it.
    pub(super) fn has_update(&self, log: &ReplicaLog, known: OperationIndex) -> bool {
        let sent = self.sent;
        (sent.revision, sent.epoch, sent.confirmed) != (revision(log), self.epoch, self.confirmed)
            || sent.truncated_at.is_some_and(|at| at < known)
    }

    pub(super) fn next_message(
        &mut self,
        log: &ReplicaLog,
        known: OperationIndex,
    ) -> CommittedParkedOperations {
        let revision = revision(log);
        let mut set = revision.map(|_| log.state().committed_parked());
        let beyond = set.as_mut().filter(|set| set.last() > known);
        let truncated_at = beyond.map(|set| {
            Arc::make_mut(set).truncate(known);
            known
        });
        let epoch = self.epoch;
        let confirmed = self.confirmed;
        self.sent = ParkedOperationSetVersion {
            revision,
            epoch,
            confirmed,
            truncated_at,
        };
        CommittedParkedOperations {
            set,
            epoch,
            confirmed,
        }
    }
}
