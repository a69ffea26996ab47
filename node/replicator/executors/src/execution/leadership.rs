//! Decides whether this replicator executes: every replicator does so for itself, or only the leader's
//! replicator does so on behalf of all.
//!
//! If only the leader's replicator executes, the log contains execution marks. A mark says how far the
//! leaders' replicators have executed. The node passes each mark on once it is committed. Operations at or
//! below it count as executed everywhere. So the executed position of a follower's replicator is at the
//! mark or beyond. A replicator whose node begins to lead a term continues directly after the mark, even if
//! that is before its own executed position: other replicators may have executed the operations after the mark
//! again, and an endpoint must not end up with an earlier operation as the last.
//!
//! Neither snapshots nor the beginning of the log are ever beyond the mark, since the next leader's
//! replicator needs the operations after it. This also limits the log: a node whose log is full of operations
//! above the mark takes no more, and neither do the other nodes, since all keep the same operations.

use raftlog_history::{DiskReadPurpose, ReplicatorLogReader};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_planted::plant;
use raftlog_replicate_log::{LeadershipUpdate, LogOperation, OperationPosition};

use super::outstanding::OutstandingOperations;
use crate::config::{ExecutionConfig, ExecutorPlacement};
use crate::effect::{ExecutionEffect, ExecutionEffectSink, ExecutorDiagnosticEvent, ExecutorRequest};

/// The execution mark and the node's role. They matter only with [`ExecutorPlacement::Leader`]; otherwise the role
/// stays `Follows`.
#[derive(Debug)]
pub(super) struct ExecutionLeadership {
    /// The position of the current mark. It never decreases, and is at most `announced` and the commit index.
    mark: OperationPosition,
    /// The highest index that the node has reported as executed. It is above `mark` while its position is being
    /// read, and the index of a snapshot may even be above the commit index.
    announced: OperationIndex,
    /// The position of a mark is being read from disk.
    reading: bool,
    role: ExecutionRole,
    /// The last term in which this process executed; with `Leads`, that term.
    last_led_term: Option<Term>,
    /// The executor has not released all revoked operations. It gets no others meanwhile.
    revoking: bool,
    /// The executor may retry parked operations, so it has something to revoke even if nothing is outstanding.
    retries_parked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExecutionRole {
    /// The node follows or is disconnected. Nothing is outstanding.
    Follows,
    /// The node leads this term. The position to continue after is not known yet, so nothing is outstanding.
    Begins(Term),
    Leads(Term),
}

impl ExecutionLeadership {
    /// Operations up to this position count as executed by all.
    pub(super) fn new(mark: OperationPosition) -> Self {
        Self {
            mark,
            announced: mark.index,
            reading: false,
            role: ExecutionRole::Follows,
            last_led_term: None,
            revoking: false,
            retries_parked: false,
        }
    }

    pub(super) fn assert_invariants(
        &self,
        execute_on: ExecutorPlacement,
        commit: OperationIndex,
        outstanding: &OutstandingOperations,
    ) {
        let mark = self.mark.index;
        let announced = self.announced;
        assert!(
            mark <= announced && mark <= commit,
            "mark {mark} <= announced {announced} and commit {commit}"
        );
        if let ExecutionRole::Leads(term) = self.role {
            assert_eq!(
                self.last_led_term,
                Some(term),
                "the current term is the last that was led"
            );
        }
        match execute_on {
            ExecutorPlacement::EveryNode => assert_eq!(
                self.role,
                ExecutionRole::Follows,
                "no replicator executes for all"
            ),
            ExecutorPlacement::Leader => assert!(
                outstanding.is_idle() || self.term().is_some(),
                "only the leader's replicator executes: {self:?}"
            ),
        }
    }

    pub(super) fn mark(&self) -> OperationPosition {
        self.mark
    }

    /// The term in which the node leads and this replicator executes.
    pub(super) fn term(&self) -> Option<Term> {
        match self.role {
            ExecutionRole::Leads(term) if !self.revoking => Some(term),
            _ => None,
        }
    }

    /// Whether this replicator now executes on behalf of the cluster. It does not while the mark is ahead of the executed position: the
    /// mark's position is being read, or the executor is about to reach it, and operations up to the mark must not be handed out again.
    pub(super) fn may_execute(&self, executed: OperationIndex, commit: OperationIndex) -> bool {
        self.term().is_some() && self.announced.min(commit) <= executed
    }

    /// Operations up to `index` count as executed by all, once they are committed here.
    pub(super) fn announce(&mut self, index: OperationIndex) {
        self.announced = self.announced.max(index);
    }

    /// A snapshot was restored: its operations are executed.
    pub(super) fn restored(&mut self, position: OperationPosition) {
        if position.index > self.mark.index {
            self.mark = position;
            self.announce(position.index);
        }
    }

    /// The node reports whether it leads, and the mark.
    pub(super) fn reported(
        &mut self,
        leading: LeadershipUpdate,
        outstanding: &mut OutstandingOperations,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        self.announce(leading.execute_after);
        match leading.leads {
            Some(term) if self.role == ExecutionRole::Leads(term) => {}
            Some(term) => {
                self.stop_executing(outstanding, effects);
                self.role = ExecutionRole::Begins(term);
            }
            None => {
                plant!(ExecutedWithoutLeading, return);
                self.stop_leading(outstanding, effects);
            }
        }
    }

    /// The node no longer leads, or has disconnected.
    pub(super) fn stop_leading(
        &mut self,
        outstanding: &mut OutstandingOperations,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        if self.role != ExecutionRole::Follows {
            self.role = ExecutionRole::Follows;
            self.stop_executing(outstanding, effects);
        }
    }

    fn stop_executing(
        &mut self,
        outstanding: &mut OutstandingOperations,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        if std::mem::take(&mut self.retries_parked) || !outstanding.is_idle() {
            self.revoking = true;
            effects.request(ExecutorRequest::Revoke);
        }
        outstanding.revoke();
    }

    pub(super) fn retries_parked(&mut self) {
        self.retries_parked = true;
    }

    pub(super) fn released(&mut self) {
        self.revoking = false;
    }

    /// Moves the executed position to the mark, and begins to execute if the node leads.
    pub(super) fn follow_marks(
        &mut self,
        config: &ExecutionConfig,
        outstanding: &mut OutstandingOperations,
        log: &mut ReplicatorLogReader<'_>,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        self.find_mark(outstanding.executed(), log);
        let mark = self.mark.index;
        let executed = outstanding.executed().index;
        // The mark comes from an earlier process under the same leadership. If the executor already has these
        // operations again, it reaches the mark by itself.
        let gets_there = self.term().is_some() && mark <= outstanding.given().index;
        let is_ahead = mark > executed && !gets_there;
        if is_ahead {
            self.stop_executing(outstanding, effects);
        }
        if self.revoking {
            return;
        }
        match self.role {
            ExecutionRole::Begins(term) if mark >= self.announced.min(log.commit()) => {
                // Only this replicator can have executed anything in its node's own term.
                let goes_on = self.last_led_term == Some(term) && executed >= mark;
                plant!(MarkIgnored, let goes_on = true);
                if !goes_on {
                    self.continue_after_mark(outstanding);
                }
                self.role = ExecutionRole::Leads(term);
                self.last_led_term = Some(term);
                effects.push(ExecutionEffect::Notice(
                    ExecutorDiagnosticEvent::ExecutesAsLeader {
                        node: config.node,
                        term,
                        after: outstanding.executed().index,
                    },
                ));
            }
            _ if is_ahead => self.continue_after_mark(outstanding),
            _ => {}
        }
    }

    pub(super) fn continue_after_mark(&self, outstanding: &mut OutstandingOperations) {
        if outstanding.executed() != self.mark {
            outstanding.continue_after(self.mark);
        }
    }

    fn find_mark(&mut self, executed: OperationPosition, log: &mut ReplicatorLogReader<'_>) {
        let index = self.announced.min(log.commit());
        if index <= self.mark.index {
            return;
        }
        if let Some(position) = log.known_position(index, executed) {
            self.mark = position;
        } else if !self.reading {
            self.reading = true;
            if let Some(operations) = log.read_one(DiskReadPurpose::ExecutionMark, index) {
                self.read_back(&operations);
            }
        }
    }

    pub(super) fn read_back(&mut self, operations: &[LogOperation]) {
        self.reading = false;
        // A snapshot may have been restored since the read began.
        let found = operations.first().map(LogOperation::position);
        if let Some(position) = found.filter(|position| position.index > self.mark.index) {
            // A mark inside a copied hole has no position. The hole's end serves, because its source has made it below a later mark.
            self.announce(position.index);
            self.mark = position;
        }
    }
}
