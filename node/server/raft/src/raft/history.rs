//! Members that keep their whole log, which is called their *history*. Snapshots still move the base of their [`Log`](crate::log::Log), but
//! the entries before it stay on disk. A leader sends them to followers that keep their whole log as well, instead of its latest snapshot.
//!
//! A log that was compacted before its member began to keep everything follows a snapshot. Only a follower that has nothing to lose starts
//! from such a snapshot, and only if no voter may have older entries: the leader transfers leadership to that voter, or waits for it as
//! long as the cluster can commit without the follower.
//!
//! A member may also have *moved* its history to the application. Its log on disk then begins later than its history, and a follower gets
//! the operations in between from the application, before it installs a snapshot.

use std::time::Duration;

use raftlog_model::ids::{LogIndex, MemberId, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::progress::FollowerProgress;
use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::log::LastCompactedEntryInfo;
use crate::message::LogPosition;

const LACKS_HISTORY: &str = "another member needs older entries than it has";
/// The minimum time between two attempts to transfer leadership, each of which blocks proposals.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct HistoryRetentionState {
    /// The log on disk begins after this entry, which is at or before the base. Only used while the member keeps its history.
    pub(super) start: LastCompactedEntryInfo,
    /// The history begins after this entry, if it has moved to the application.
    moved_after: Option<LogIndex>,
    /// A follower that needs older entries than this leader has waits for a voter that may have them.
    awaits_holders: bool,
    next_transfer: MonotonicTime,
}

impl HistoryRetentionState {
    pub(super) fn new(start: LastCompactedEntryInfo) -> Self {
        Self {
            start,
            moved_after: None,
            awaits_holders: true,
            next_transfer: MonotonicTime(0),
        }
    }
}

impl<A: RaftApplication> Raft<A> {
    /// Whether this member keeps its whole log.
    pub fn keeps_history(&self) -> bool {
        self.config.keeps_history
    }

    /// Reports whether this member keeps its whole log from now on.
    pub fn set_keeps_history(&mut self, keeps_history: bool) {
        if self.config.keeps_history != keeps_history {
            self.config.keeps_history = keeps_history;
            self.require_snapshots();
        }
    }

    /// Reports whether followers of this leader wait for [a voter with older entries](Self::history_holder). If not, they get its snapshot
    /// at once, and look for the earlier operations themselves.
    pub fn set_awaits_history_holders(&mut self, awaits_holders: bool) {
        self.history.awaits_holders = awaits_holders;
    }

    /// The entry after which the log on disk begins.
    pub fn history_start(&self) -> &LastCompactedEntryInfo {
        if self.config.keeps_history {
            &self.history.start
        } else {
            self.log.base()
        }
    }

    /// Reports after which entry a whole log begins: before the first, or at the end of a snapshot that stays.
    pub fn set_history_start(&mut self, start: LastCompactedEntryInfo) {
        let base = *self.log.base();
        let start = std::cmp::min_by_key(start, base, |base| base.position.index);
        if self.history.start != start {
            self.history.start = start;
            self.require_snapshots();
        }
    }

    /// Reports after which entry the history begins that has moved to the application; `None` while the log has all history.
    pub fn set_history_moved(&mut self, after: Option<LogIndex>) {
        plant!(LogReportedAsHistory, return);
        self.history.moved_after = after;
    }

    /// The entry after which this member has all operations, in its log or in the application.
    fn own_history_after(&self) -> LogIndex {
        self.history
            .moved_after
            .unwrap_or(self.history_start().position.index)
    }

    /// The entry after which this member's history begins, for its leader; `None` unless it keeps its whole log.
    pub(super) fn history_after(&self) -> Option<LogIndex> {
        plant!(HistoryGapAccepted, return None);
        self.config.keeps_history.then_some(self.own_history_after())
    }

    /// Whether this leader keeps all entries before its base, and sends them to that follower.
    pub fn sends_history_to(&self, member: MemberId) -> bool {
        self.config.keeps_history
            && self.history.moved_after.is_none()
            && self
                .leader_view()
                .is_some_and(|leading| leading.keeps_history(member))
    }

    /// Followers whose next entry this leader no longer sends need a snapshot.
    pub(super) fn require_snapshots(&mut self) {
        let base = self.log.base().position.index;
        let start = self.history_start().position.index;
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        for progress in leader_state.peers.values_mut() {
            let floor = progress.floor(base, start);
            if progress.next_index <= floor {
                progress.require_snapshot(floor);
            }
        }
    }

    /// Whether this member keeps its whole log, and must reject a snapshot that ends at `position`, because it would lose entries or
    /// never get them.
    pub fn leaves_gap(&self, position: LogPosition) -> bool {
        let Some(start) = self.history_after() else {
            return false;
        };

        let has_nothing =
            self.log.committed() == start || self.log.committed_operations() == OperationIndex(0);
        !(self.holds(position) || has_nothing)
    }

    /// Whether the log has reached this committed entry, so that a snapshot which ends there skips nothing.
    pub fn holds(&self, position: LogPosition) -> bool {
        position.index <= self.log.committed() || self.log.term_at(position.index) == Some(position.term)
    }

    /// The voter for whose entries that follower waits. A voter does not wait if nothing can be committed without it, not even the
    /// removal of the holder.
    pub fn history_holder(&self, now: MonotonicTime, member: MemberId) -> Option<MemberId> {
        let holder = self.voter_with_history_for(member)?;
        let peers = &self.leader_state()?.peers;
        let configuration = self.configuration();
        // A new leader gives its followers this long for their first response.
        let takes_entries = |progress: &FollowerProgress| {
            !progress.needs_snapshot() && now < progress.acknowledged.at + self.config.election_timeout_max
        };
        let can_commit =
            configuration.is_quorum(|id| id == self.config.id || peers.get(&id).is_some_and(takes_entries));
        (can_commit || !configuration.is_voter(member)).then_some(holder)
    }

    /// Finds a voter for a follower that keeps its whole log and needs older entries than this leader has. That is the voter with the
    /// oldest entries, or one that may have some because it has not responded yet. Voters that the follower or any learner replaces do not
    /// count.
    fn voter_with_history_for(&self, member: MemberId) -> Option<MemberId> {
        let peers = &self.leader_state().filter(|_| self.history.awaits_holders)?.peers;
        let own = self.own_history_after();
        let needs_history = |progress: &&FollowerProgress| {
            progress.needs_snapshot() && progress.reported.history_after.is_some_and(|after| after < own)
        };
        peers.get(&member).filter(needs_history)?;
        let node = self.node_of(member);
        let may_have_more = |progress: &FollowerProgress| match progress.reported.history_after {
            Some(after) => after < own && !progress.needs_snapshot(),
            None => progress.reported.supports.is_none(),
        };
        let configuration = self.configuration();
        let is_replaced = |voter: &RaftMember| {
            let replaces = |other: &RaftMember| other.node == voter.node && !configuration.is_voter(other.id);
            voter.node == node || configuration.members().iter().any(replaces)
        };
        configuration
            .voters()
            .filter(|voter| !is_replaced(voter))
            .filter_map(|voter| peers.get_key_value(&voter.id))
            .filter(|(_, progress)| may_have_more(progress))
            .min_by_key(|(_, progress)| {
                (
                    progress.reported.history_after.unwrap_or(own),
                    !progress.can_execute(),
                )
            })
            .map(|(&id, _)| id)
    }

    /// Transfers leadership to a voter that has entries which a follower needs, unless that voter would have to transfer leadership again.
    pub(super) fn transfer_leadership_for_history(&mut self, now: MonotonicTime) {
        let is_due = now >= self.history.next_transfer && !self.is_transferring();
        let Some(leading) = self.leader_view().filter(|_| is_due) else {
            return;
        };
        let can_lead = |&id: &MemberId| {
            leading.is_caught_up(now, id)
                && leading.has_space(now, id)
                && (leading.can_execute(id) || self.health.execution_fails_since.is_some())
        };
        let target = self
            .progress()
            .find_map(|(id, _)| self.voter_with_history_for(id).filter(can_lead));
        if let Some(target) = target {
            self.history.next_transfer = now + TRANSFER_INTERVAL;
            self.plan_transfer(now, target, LACKS_HISTORY);
        }
    }
}
