//! The cutoffs of a member, and the [`pass`] that turns expired operations into holes. The log returns an expired operation until
//! then, so its readers apply the cutoffs themselves.
//!
//! Two invariants hold, also after a crash:
//!
//! - The cutoffs account for every committed hole. A hole names no prefix, so nothing else could tell a reader that it has missed something.
//! - No cutoff is above the commit index. A recovered cluster continues there with other operations, which must not be born expired.

pub(super) mod job;
mod pass;
mod progress;
mod reserve;
mod retirement;

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryRecord};
use raftlog_time::UnixMicros;

use super::ReplicatorLog;
use crate::effect::LogStorageNotice;
use pass::ExpiryPassState;
pub use progress::ExpiryProgress;
pub(super) use reserve::CHANGE_CHUNK_RESERVE;
use reserve::ChunkSpaceReserve;
use retirement::PrefixRetirementTracker;

#[derive(Debug, Default)]
pub(super) struct LogExpiryState {
    pub(super) progress: Arc<ExpiryProgress>,
    pub(super) uncommitted: UncommittedCutoffs,
    pass: ExpiryPassState,
    /// See [`ReplicatorLog::allow_holes_through`].
    holes_through: OperationIndex,
    retirement: PrefixRetirementTracker,
    pub(super) reserve: ChunkSpaceReserve,
}

/// The records of the `$expire` operations after the commit index, with their times.
#[derive(Debug, Default)]
pub(super) struct UncommittedCutoffs(BTreeMap<OperationIndex, (ExpiryRecord, UnixMicros)>);

impl UncommittedCutoffs {
    /// Takes the next operation of the log.
    #[inline]
    pub(super) fn note(&mut self, operation: &LogOperation) {
        if let Some(record) = operation.expiry_record() {
            let time = operation.attributes.as_ref().map(|it| it.time);
            self.0.insert(operation.index, (record, time.unwrap_or_default()));
        }
    }

    pub(super) fn truncate(&mut self, from: OperationIndex) {
        self.0.split_off(&from);
    }

    fn commit_next(&mut self, commit: OperationIndex) -> Option<(ExpiryRecord, UnixMicros)> {
        let next = self.0.first_entry().filter(|next| *next.key() <= commit)?;
        Some(next.remove())
    }
}

impl ReplicatorLog {
    /// The cutoffs, and how far the chunks obey them.
    pub fn expiry(&self) -> &Arc<ExpiryProgress> {
        &self.expiry.progress
    }

    /// The cutoffs that survive a crash.
    pub fn durable_cutoffs(&self) -> &Arc<ExpiryCutoffs> {
        self.writing.durable().expiry.cutoffs()
    }

    /// Takes cutoffs that the cluster has committed, as far as they concern the operations that are committed here.
    pub fn raise_cutoffs(&mut self, cutoffs: &ExpiryCutoffs) {
        let cutoffs = cutoffs.limited_to(self.commit.index);
        if !self.expiry.progress.cutoffs().includes(&cutoffs) {
            Arc::make_mut(&mut self.expiry.progress).raise(&cutoffs);
        }
    }

    /// Takes the cutoffs of the state, and those that a start has found in the segments.
    pub(super) fn recover_cutoffs(&mut self, in_segments: UncommittedCutoffs) {
        plant!(CutoffsForgottenAtStart, return);
        self.expiry.progress = Arc::clone(&self.writing.durable().expiry);
        self.expiry.uncommitted = in_segments;
        // The earlier process has printed these warnings.
        self.commit_cutoffs();
        self.adopt_cutoffs_of_chunks();
    }

    /// Returns the warnings of unfinished operations that have expired with these cutoffs.
    pub(super) fn commit_cutoffs(&mut self) -> Vec<LogStorageNotice> {
        let mut warnings = Vec::new();
        let commit = self.commit.index;
        plant!(CutoffBeforeCommit, let commit = self.last().index);
        while let Some((record, time)) = self.expiry.uncommitted.commit_next(commit) {
            self.raise_cutoffs(&record.cutoffs);
            self.expiry.retirement.committed(&record);
            self.expiry.reserve.request();
            for unfinished in record.unfinished {
                warnings.push(LogStorageNotice::UnfinishedExpired {
                    node: self.config.node,
                    through: record.cutoffs.get(&unfinished.prefix),
                    unfinished,
                    time,
                });
            }
        }
        warnings
    }

    pub(super) fn tick_expiry(&mut self) {
        self.expiry.retirement.tick();
    }

    pub(super) fn adopt_cutoffs_of_chunks(&mut self) {
        let carried = std::mem::take(&mut self.chunks.carried_cutoffs);
        self.raise_cutoffs(&carried);
    }
}
