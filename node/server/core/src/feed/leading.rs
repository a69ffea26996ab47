//! Informs a replicator that executes only while its node leads whether the node leads, and of the execution mark: how far the
//! replicators of leaders have executed according to the log. The replicator continues after the mark. So it never receives a mark above
//! the commit index that it knows.

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;

use super::parking::ParkingFeed;
use super::{FeedPhase, FeedStep, FeedView, ReplicatorFeed};
use crate::api::{LeadershipUpdate, ToReplicator};

impl ReplicatorFeed {
    /// Whether the replicator executes only while its node leads.
    pub(crate) fn executes_only_on_leader(&self) -> bool {
        self.leading.is_some()
    }

    /// The last operation that is durably executed, while the replicator is fed: after a crash the replicator still knows it, and so does
    /// the replicator of the next leader.
    pub(crate) fn executed(&self) -> Option<OperationIndex> {
        let durable = self.progress.durable_executed_index;
        let executed = self
            .leading
            .map_or(durable, |leading| durable.min(leading.execute_after));
        self.is_fed().then_some(executed)
    }

    /// The last operation that the replicator has executed, durably or not, while it is fed.
    pub(crate) fn executed_by_now(&self) -> Option<OperationIndex> {
        let executed = self.progress.executed_index;
        let executed = match self.leading {
            // The replicator has not reported progress since it received the latest message about leadership. Its earlier progress
            // may exceed the mark that it continues after.
            Some(leading) if leading.leads != self.progress.leading_term => {
                executed.min(leading.execute_after)
            }
            _ => executed,
        };
        self.is_fed().then_some(executed)
    }

    /// The last operation that this leader's replicator has executed in this leader's term, as far as the log may record it.
    pub(crate) fn executed_as_leader(&self, view: FeedView<'_>) -> Option<OperationIndex> {
        let term = view.executes_in?;
        let leading = self.leading.filter(|_| self.is_fed())?;
        if leading.leads != Some(term) || self.progress.leading_term != Some(term) {
            return None;
        }
        let executed = self.progress.durable_executed_index;
        plant!(MarkedBeforeExecuted, let executed = self.progress.commit_index);
        Some(executed.min(view.committed()))
    }

    /// The executor's epoch, while the replicator was last told that its node leads.
    pub(crate) fn executor_epoch(&self) -> Option<u64> {
        self.leading?.leads.map(|_| self.parking.epoch())
    }

    /// Tells a replicator that follows no marks which operations it must not execute again, before it gets them. These were
    /// executed before this cluster began.
    pub(super) fn send_executed_by_parent(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        if self.executes_only_on_leader() || !self.has_position() {
            return;
        }
        let own = view.log.replicated_state().executed_by_parent();
        let execute_after = view.history.offer.map_or(own, |offer| offer.executed_by_parent);
        if execute_after > self.progress.executed_index.max(self.executed_by_parent) {
            self.executed_by_parent = execute_after;
            steps.push(FeedStep::Send(ToReplicator::Leading(LeadershipUpdate {
                leads: None,
                execute_after,
            })));
        }
    }

    /// Reports a change of leadership at once, but a new mark only after the replicator has executed up to the previous mark. So messages
    /// do not pile up for a replicator that does not read them.
    pub(super) fn send_leading(&mut self, view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        let FeedPhase::Feeding(feeding) = &self.state else {
            return;
        };
        let Some(last) = self.leading else { return };
        let known = feeding.sent();
        // A replicator must know all marked operations before it begins to execute.
        let leads = view.executes_in.filter(|&term| {
            view.mark <= known && (last.leads == Some(term) || ParkingFeed::can_begin_epoch(view.log, known))
        });
        if leads.is_some() && leads != last.leads {
            self.parking.begin_epoch();
        }
        let now = LeadershipUpdate {
            leads,
            execute_after: view.mark.min(known),
        };
        let has_parking = self.parking.has_update(view.log, known);
        let has_news = now.execute_after > last.execute_after || has_parking;
        let has_reached_last = self.progress.executed_index >= last.execute_after;
        if now.leads != last.leads || (has_news && has_reached_last) {
            if has_parking {
                let parking = self.parking.next_message(view.log, known);
                steps.push(FeedStep::Send(ToReplicator::Parking(parking)));
            }
            self.leading = Some(now);
            steps.push(FeedStep::Send(ToReplicator::Leading(now)));
        }
    }
}
