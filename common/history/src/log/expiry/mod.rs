//! The cutoffs of a member, and the [`pass`] that turns expired operations into holes. The log returns an expired operation until
//! then, so its readers apply the cutoffs themselves.
//!
//! Two invariants hold, also after a crash:
//!
//! - The cutoffs account for every committed hole. A hole names no prefix, so nothing else could tell a reader that it has missed something.
//! - No cutoff is above the commit index. A recovered cluster continues there with other operations, which must not be born expired.

pub(super) mod job;
mod pass;
mod reserve;
mod retirement;

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryRecord};

use super::ReplicatorLog;
use super::expiry_progress::ExpiryProgress;
use pass::ExpiryPassState;
pub(super) use reserve::CHANGE_CHUNK_RESERVE;
use reserve::ChunkSpaceReserve;
use retirement::PrefixRetirementTracker;

#[derive(Debug, Default)]
pub(super) struct LogExpiryState {
    pub(super) progress: Arc<ExpiryProgress>,
    pass: ExpiryPassState,
    /// See [`ReplicatorLog::allow_holes_through`].
    holes_through: OperationIndex,
    retirement: PrefixRetirementTracker,
    pub(super) reserve: ChunkSpaceReserve,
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
        let cutoffs = cutoffs.limited_to(self.commit().index);
        if !self.expiry.progress.cutoffs().includes(&cutoffs) {
            Arc::make_mut(&mut self.expiry.progress).raise(&cutoffs);
        }
    }

    /// Takes the cutoffs of the state, and those that a start has found in the segments.
    pub(super) fn recover_cutoffs(&mut self, in_segments: &[ExpiryRecord]) {
        plant!(CutoffsForgottenAtStart, return);
        self.expiry.progress = Arc::clone(&self.writing.durable().expiry);
        for record in in_segments {
            self.note_expiry(record);
        }
        self.adopt_cutoffs_of_chunks();
    }

    /// Puts the record of an `$expire` operation into effect.
    pub(super) fn note_expiry(&mut self, record: &ExpiryRecord) {
        self.raise_cutoffs(&record.cutoffs);
        self.expiry.retirement.committed(record);
        self.expiry.reserve.request();
    }

    pub(super) fn tick_expiry(&mut self) {
        self.expiry.retirement.tick();
    }

    pub(super) fn adopt_cutoffs_of_chunks(&mut self) {
        let carried = std::mem::take(&mut self.chunks.carried_cutoffs);
        self.raise_cutoffs(&carried);
    }
}
