//! Decides whether this replicator executes: every replicator does so for itself, or only the leader's
//! replicator does so on behalf of all.
//!
//! If only the leader's replicator executes, the log contains execution marks. A mark says how far the
//! leaders' replicators have executed. The node passes each mark on once it is committed. Operations at or
//! below it count as executed everywhere. So the executed place of a replicator beside a follower is at the
//! mark or beyond. A replicator whose node begins to lead a term continues directly after the mark, even if
//! that is before its own executed place: other replicators may have executed the operations after the mark
//! again, and an endpoint must not end up with an earlier operation as the last.
//!
//! Neither snapshots nor the beginning of the log are ever beyond the mark, since the next leader's
//! replicator needs the operations after it. This also limits the log: a node whose log is full of operations
//! above the mark takes no more, and neither do the other nodes, since all keep the same operations.

use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_raft::planted::Bug;
use replicate_log::{Leading, Operation, OperationPosition};

use crate::core::effect::{Effect, Notice, Refusal};
use crate::core::event::StreamId;
use crate::core::replicator::Replicator;

/// ID of log reads for the place of a mark.
pub(in crate::core) const MARK_READ: u64 = u64::MAX - 2;

/// Which replicators execute operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ExecuteOn {
    /// Every replicator executes all operations.
    #[default]
    EveryNode,
    /// Only the leader's replicator executes.
    Leader,
}

/// The execution mark and the node's role.
#[derive(Debug)]
pub(in crate::core) struct Leadership {
    /// The place of the current mark.
    mark: OperationPosition,
    /// The last mark that the node sent. Its place may still have to be read.
    announced: OperationIndex,
    /// If every replicator executes: the last operation that was executed before the cluster was restored.
    executed_by_parent: OperationIndex,
    reading: bool,
    role: Role,
    /// The last term in which this process executed.
    led: Option<Term>,
    /// The executor has not released all revoked operations.
    revoking: bool,
}

/// The role of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Follows,
    /// The node leads this term. The place to continue after is not known yet.
    Begins(Term),
    Leads(Term),
}

impl Leadership {
    /// Operations up to this place count as executed by all.
    pub(in crate::core) fn new(mark: OperationPosition) -> Self {
        Self {
            mark,
            announced: mark.index,
            executed_by_parent: 0,
            reading: false,
            role: Role::Follows,
            led: None,
            revoking: false,
        }
    }

    pub(in crate::core) fn mark(&self) -> OperationPosition {
        self.mark
    }

    /// The term in which the node leads and this replicator executes.
    pub(in crate::core) fn term(&self) -> Option<Term> {
        match self.role {
            Role::Leads(term) if !self.revoking => Some(term),
            _ => None,
        }
    }

    /// A snapshot was restored: its operations are executed.
    pub(in crate::core) fn restored(&mut self, place: OperationPosition) {
        if place.index > self.mark.index {
            self.mark = place;
            self.announced = self.announced.max(place.index);
        }
    }
}

impl Replicator {
    fn executes_on_leader(&self) -> bool {
        self.config.execute_on == ExecuteOn::Leader
    }

    /// Whether this replicator may execute now. While it takes nothing from its node, because its disk is
    /// slow or full, it would not learn that the node no longer leads. So it begins nothing on behalf of
    /// others then.
    pub(in crate::core) fn may_execute_now(&self) -> bool {
        let leads = || self.leadership.term().is_some() && !self.is_behind_mark();
        !self.executes_on_leader() || leads() && self.takes_feed()
    }

    /// Whether the mark is ahead of the executed place. The mark's place is being read, or the executor is
    /// about to reach it. Operations up to the mark must not be handed out again.
    fn is_behind_mark(&self) -> bool {
        let announced = self.leadership.announced.min(self.commit.index);
        announced > self.execution.executed().index
    }

    /// Whether the nodes' logs limit the operations that are not executed. A limit of the replicator's own
    /// would block the node's messages about leadership and marks behind operations that wait for those very
    /// messages.
    pub(in crate::core) fn is_bounded_by_marks(&self) -> bool {
        self.executes_on_leader()
    }

    /// The mark, if only the leader's replicator executes.
    pub(in crate::core) fn mark(&self) -> Option<OperationPosition> {
        self.executes_on_leader().then(|| self.leadership.mark())
    }

    /// The last operation that no replicator will execute again, even after crashes and changes of the
    /// leader.
    pub(in crate::core) fn final_executed(&self) -> OperationPosition {
        let executed = self.durable_executed();
        self.mark()
            .filter(|mark| mark.index < executed.index)
            .unwrap_or(executed)
    }

    /// The node reports whether it leads, and the mark.
    pub(in crate::core) fn leading(&mut self, id: StreamId, leading: Leading) {
        let Leading {
            leads,
            execute_after: mark,
        } = leading;
        let Some(stream) = self.stream.as_ref().filter(|stream| stream.id == id) else {
            return;
        };
        let (node, has_started) = (stream.node, stream.agreed.is_some());
        if !self.executes_on_leader() && leads.is_none() {
            self.leadership.executed_by_parent = mark;
            return;
        }
        if let Err(what) = self.check_leading(has_started, mark) {
            return self.refuse_stream(Refusal::Protocol { node, what });
        }
        self.leadership.announced = self.leadership.announced.max(mark);
        match leads {
            Some(term) if self.leadership.role == Role::Leads(term) => {}
            Some(term) => {
                self.stop_executing();
                self.leadership.role = Role::Begins(term);
            }
            None if self.config.planted.has(Bug::ExecutedWithoutLeading) => {}
            None => self.stop_leading(),
        }
        self.follow_marks();
    }

    /// Restored operations count as executed as soon as they are committed, so that both reach the disk together. A
    /// state machine needs them for its state.
    pub(in crate::core) fn skip_restored(&mut self) {
        let index = self.leadership.executed_by_parent.min(self.commit.index);
        if index > self.execution.given().index
            && !self.config.executor.has_state()
            && let Some(place) = self.tail.place(index)
        {
            self.execution.continue_after(place);
        }
    }

    /// Checks such a report. The error is the violation.
    fn check_leading(&self, has_started: bool, mark: OperationIndex) -> Result<(), String> {
        let commit = self.commit.index;
        if !self.executes_on_leader() {
            return Err(
                "it sent its leadership status to a replicator with --execute-on every-node".to_owned(),
            );
        }
        if !has_started {
            return Err("it sent its leadership status before the start message".to_owned());
        }
        if mark > commit {
            return Err(format!(
                "it reported index {mark} as executed, but this replicator's commit index is {commit}"
            ));
        }
        Ok(())
    }

    /// The node no longer leads, or has disconnected.
    pub(in crate::core) fn stop_leading(&mut self) {
        if self.leadership.role != Role::Follows {
            self.leadership.role = Role::Follows;
            self.stop_executing();
        }
    }

    /// Operations in the node's snapshots are executed. If they are beyond the mark, they were executed
    /// before there were marks.
    pub(in crate::core) fn covered_by_snapshots(&mut self, index: OperationIndex) {
        self.leadership.announced = self.leadership.announced.max(index);
    }

    fn stop_executing(&mut self) {
        if !self.execution.is_idle() {
            self.leadership.revoking = true;
            self.effects.push(Effect::Revoke);
        }
        self.execution.revoke();
    }

    /// The executor has released all revoked operations.
    pub(in crate::core) fn released(&mut self) {
        self.leadership.revoking = false;
        self.follow_marks();
    }

    /// Moves the executed place to the mark, and begins to execute if the node leads.
    pub(in crate::core) fn follow_marks(&mut self) {
        if !self.executes_on_leader() || self.is_restoring() {
            return;
        }
        self.find_mark();
        let Leadership {
            mark,
            announced,
            role,
            ..
        } = self.leadership;
        let executed = self.execution.executed().index;
        // The mark comes from an earlier process under the same leadership. If the executor already has these
        // operations again, it reaches the mark by itself.
        let gets_there = self.leadership.term().is_some() && mark.index <= self.execution.given().index;
        let is_ahead = mark.index > executed && !gets_there;
        if is_ahead {
            self.stop_executing();
        }
        if self.leadership.revoking {
            return;
        }
        match role {
            Role::Begins(term) if mark.index >= announced.min(self.commit.index) => {
                // Only this replicator can have executed anything in its node's own term.
                let goes_on = self.leadership.led == Some(term) && executed >= mark.index;
                if !goes_on && !self.config.planted.has(Bug::MarkIgnored) {
                    self.continue_after_mark(mark);
                }
                self.leadership.role = Role::Leads(term);
                self.leadership.led = Some(term);
                let (node, after) = (self.config.node, self.execution.executed().index);
                self.notice(Notice::ExecutesForAll { node, term, after });
            }
            _ if is_ahead => self.continue_after_mark(mark),
            _ => {}
        }
    }

    fn continue_after_mark(&mut self, mark: OperationPosition) {
        if self.execution.executed() != mark {
            self.execution.continue_after(mark);
        }
    }

    fn find_mark(&mut self) {
        let Leadership { mark, announced, .. } = self.leadership;
        let index = announced.min(self.commit.index);
        if index <= mark.index {
            return;
        }
        if let Some(place) = self.known_place(index) {
            self.leadership.mark = place;
        } else if !self.leadership.reading {
            self.leadership.reading = true;
            if let Some(records) = self.read_log(MARK_READ, index, index, 1) {
                self.mark_read_back(&records);
            }
        }
    }

    pub(in crate::core) fn mark_read_back(&mut self, records: &[Operation]) {
        self.leadership.reading = false;
        // A snapshot may have been restored since the read began.
        let found = records.first().map(Operation::place);
        if let Some(place) = found.filter(|place| place.index > self.leadership.mark.index) {
            self.leadership.mark = place;
        }
    }
}
