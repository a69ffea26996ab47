//! Sends the committed parked set to a replicator that executes only while its node leads.
//!
//! The executor starts each **epoch** from that set, so an epoch begins only when no mark is uncommitted. It then
//! [proposes](raftlog_replicate_log::proposal) the sets that it arrives at.

use std::sync::Arc;

use raftlog_application::consensus::ReplicaLog;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_raft::log::RaftLogState as _;
use raftlog_replicate_log::CommittedParkedOperations;

/// The exchange on one stream.
#[derive(Debug, Default)]
pub(super) struct ParkingFeed {
    epoch: u64,
    /// The last message to the replicator. Before the first, the replicator assumes the default.
    sent: ParkedOperationSetVersion,
}

/// Identifies a [`CommittedParkedOperations`].
#[derive(Debug, Clone, Copy, Default)]
struct ParkedOperationSetVersion {
    /// The revision of the committed parked set; `None` below feature level 3.
    revision: Option<u64>,
    epoch: u64,
    /// The set was truncated after this operation, because the replicator did not know that later operations are committed.
    truncated_at: Option<OperationIndex>,
}

fn revision(log: &ReplicaLog) -> Option<u64> {
    (log.state().committed_feature_level() >= FeatureLevel::ATTRIBUTES)
        .then(|| log.state().committed_parked_revision())
}

impl ParkingFeed {
    /// Whether a replicator that knows of commits up to `known` can start from the committed set.
    pub(super) fn can_begin_epoch(log: &ReplicaLog, known: OperationIndex) -> bool {
        revision(log).is_none()
            || !log.state().has_uncommitted_mark() && log.replicated_state().parked.last() <= known
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn begin_epoch(&mut self) {
        self.epoch += 1;
    }

    /// Whether the replicator lacks anything that [`ParkingFeed::next_message`] would tell it.
    pub(super) fn has_update(&self, log: &ReplicaLog, known: OperationIndex) -> bool {
        let sent = self.sent;
        (sent.revision, sent.epoch) != (revision(log), self.epoch)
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
        self.sent = ParkedOperationSetVersion {
            revision,
            epoch,
            truncated_at,
        };
        CommittedParkedOperations { set, epoch }
    }
}
