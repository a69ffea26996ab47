//! Connects [expiry](raftlog_expiry_planner) with the consumers and the checkpoints of an epoch.

use std::sync::Arc;

use raftlog_expiry_planner::{ExpiryQueryId, ExpiryQueryResult};
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::proposal::ProposedChange;
use raftlog_time::MonotonicTime;

use super::ConsumerEpoch;
use crate::ConsumerContext;
use crate::consumer::handlers::erasure::ConsumerErasureHandler;
use crate::consumer::views::unfinished::UnfinishedOperationsView;

impl ConsumerEpoch {
    /// Has the consumers pass over the operations that have expired since the cutoffs were `earlier`. Usually no consumer has any.
    pub(crate) fn apply_cutoffs(
        &mut self,
        now: MonotonicTime,
        earlier: &ExpiryCutoffs,
        context: &mut ConsumerContext,
    ) {
        plant!(ConsumerKeepsExpired, return);
        let cutoffs = Arc::clone(&context.expiry.cutoffs);
        let mut has_changed = false;
        for (prefix, cutoff) in cutoffs
            .iter()
            .filter(|(prefix, cutoff)| *cutoff > earlier.get(prefix))
        {
            for consumer in self.consumers.values_mut() {
                if UnfinishedOperationsView::of(consumer).present_bound(prefix) < cutoff {
                    ConsumerErasureHandler::of(consumer).apply_cutoff(now, prefix, cutoff, context);
                    has_changed = true;
                }
            }
        }
        if has_changed {
            self.prepare_views_again();
        }
    }

    pub(crate) fn expiry_query_completed(
        &mut self,
        now: MonotonicTime,
        id: ExpiryQueryId,
        result: ExpiryQueryResult,
        context: &mut ConsumerContext,
    ) {
        self.expiry
            .query_completed(now, id, result, &self.consumers, &mut context.expiry);
    }

    pub(super) fn poll_expiry(
        &mut self,
        now: MonotonicTime,
        commit: OperationIndex,
        context: &mut ConsumerContext,
    ) {
        self.expiry
            .poll(now, commit, &self.consumers, &mut context.expiry);
        if self.store_through < self.expiry.to_store.held {
            self.store_positions_through(commit);
        }
        // Until a deletion or a reset is committed, the next leader may begin from a state that this epoch has forgotten.
        let is_settled = self.in_flight.is_none() && self.committed_command == self.last_command;
        plant!(CutoffBeforeCommandCommits, let is_settled = self.in_flight.is_none());
        if self.is_serving()
            && is_settled
            && let Some(record) = self.expiry.propose(&self.consumers, &context.expiry)
        {
            self.propose(
                ProposedChange::Cutoffs(Arc::new(record)),
                self.committed_command,
                context,
            );
        }
    }
}
