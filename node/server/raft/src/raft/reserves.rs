//! The leader accepts no more than a quorum can store, so that full disks still elect a leader, and that leader commits and serves reads.
//!
//! A member's *reserve* is disk space that it has set aside. As long as a member has not reported a full disk, it can store that many bytes
//! of entries beyond those that it has acknowledged, and then the writes of many elections. Invariant: a leader accepts a proposal only
//! while the entries that a quorum of such members has not acknowledged weigh less than the smallest reserve of a voter.

use raftlog_model::ids::LogIndex;
use raftlog_time::MonotonicTime;

use super::ProposalCapacity;
use super::leader::ReadOnlyLeaderState;
use crate::log::{RaftEntry, RaftLogState};
use crate::message::NO_ROUND;

impl<S: RaftLogState> ReadOnlyLeaderState<'_, S> {
    /// Whether this is a new leader that no quorum has told yet how much it can store.
    pub(super) fn awaits_reserves(&self) -> bool {
        !self.log.has_commit_in(self.term) && self.state.round_of_quorum(self.log.configuration()) == NO_ROUND
    }

    /// The limit on the weight of uncommitted entries, and what is left of it.
    pub(super) fn memory(&self) -> ProposalCapacity {
        let max = self.config.uncommitted_bytes_max.min(self.state.smallest_reserve);
        let claimed = self
            .log
            .uncommitted_bytes()
            .saturating_add(self.state.claimed_reserve);
        // Committed entries also stay in memory until the local disk has written them.
        let all_max = self.config.recent_bytes_max.saturating_add(max);
        let left = max
            .saturating_sub(claimed)
            .min(all_max.saturating_sub(self.log.recent_bytes()));
        ProposalCapacity { left, max }
    }

    pub(super) fn writes_into_reserves(&self) -> bool {
        let has_space = |id| !self.full(id).disk;
        self.health.full.disk
            || !self.state.full_members.is_empty() && !self.log.configuration().is_quorum(has_space)
    }

    pub(super) fn smallest_reserve(&self) -> usize {
        let voters = self.log.configuration().voters();
        let reserves = voters.filter_map(|voter| self.peer(voter.id)?.reported.reserved_bytes);
        reserves.min().unwrap_or(usize::MAX)
    }

    /// The weight of the committed entries that a quorum of members with space lacks. The local disk has the log through `persisted`.
    pub(super) fn claimed_reserve(&self, now: MonotonicTime, persisted: LogIndex) -> usize {
        // If no quorum has space, all proposals are rejected.
        if !self.state.full_members.values().any(|full| full.disk) || !self.quorum_has_space(now) {
            return 0;
        }
        let stored = self
            .log
            .configuration()
            .quorum_value(|member| match self.peer(member.id) {
                _ if !self.has_space(now, member.id) => LogIndex(0),
                Some(progress) => progress.match_index,
                None => persisted,
            });
        if stored >= self.log.committed() {
            return 0;
        }
        // The weight of entries that have left memory is unknown, so proposals wait until these members have caught up.
        let lacking = self.log.cached(stored + 1, self.log.committed(), usize::MAX);
        lacking.map_or(usize::MAX, |entries| entries.map(RaftEntry::weight).sum())
    }
}
