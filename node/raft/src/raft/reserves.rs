//! The leader accepts no more than a quorum can store, so that full disks still elect a leader, and that leader commits and answers reads.
//!
//! A member that has not reported a full disk can store its reserve after the entries that it has acknowledged, and then the writes of
//! many elections. Invariant: a leader accepts a proposal only while the entries that a quorum of such members has not acknowledged weigh
//! less than the smallest reserve of a voter.

use super::{Raft, Role};
use crate::entry::Entry;
use crate::ids::LogIndex;
use raftlog_time::Time;

/// What a leader knows about the reserves of the other voters. Both values are weights of entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reserves {
    smallest: usize,
    /// Committed entries that a quorum of members with space still lacks, because full members have acknowledged them first.
    claimed: usize,
}

impl Reserves {
    pub(super) const UNKNOWN: Self = Self {
        smallest: usize::MAX,
        claimed: 0,
    };
}

impl Raft {
    /// Whether this member is a new leader that no quorum has told yet how much it can store.
    pub(super) fn awaits_reserves(&self) -> bool {
        self.is_leader() && !self.term_has_commit() && self.round_of_quorum() == 0
    }

    /// Limit on the weight of uncommitted entries.
    pub(super) fn uncommitted_bytes_max(&self) -> usize {
        self.config.uncommitted_bytes_max.min(self.reserves().smallest)
    }

    /// The part of [`Raft::uncommitted_bytes_max`] that is in use.
    pub(super) fn claimed_bytes(&self) -> usize {
        self.log
            .uncommitted_bytes()
            .saturating_add(self.reserves().claimed)
    }

    /// Whether this leader or every quorum has a full disk, so that new entries use up the space for elections.
    pub fn writes_into_reserves(&self) -> bool {
        self.leader_state().is_some_and(|leader_state| {
            let full_members = &leader_state.full_members;
            let has_space = |id| full_members.get(&id).is_none_or(|full| !full.disk);
            self.full.disk || !full_members.is_empty() && !self.configuration().is_quorum(has_space)
        })
    }

    fn reserves(&self) -> Reserves {
        self.leader_state()
            .map_or(Reserves::UNKNOWN, |leader_state| leader_state.reserves)
    }

    pub(super) fn find_smallest_reserve(&mut self) {
        let voters = self
            .progress()
            .filter(|(id, _)| self.configuration().is_voter(*id));
        let smallest = voters.filter_map(|(_, progress)| progress.reserved_bytes).min();
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.reserves.smallest = smallest.unwrap_or(usize::MAX);
        }
    }

    /// Call this whenever the commit index or a match index may have advanced.
    pub(super) fn count_claims_on_reserves(&mut self, now: Time) {
        let claimed = self.committed_beyond_members_with_space(now);
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.reserves.claimed = claimed;
        }
    }

    fn committed_beyond_members_with_space(&self, now: Time) -> usize {
        let Some(leader_state) = self.leader_state() else {
            return 0;
        };
        // If no quorum has space, all proposals are refused.
        if !leader_state.full_members.values().any(|full| full.disk) || !self.quorum_has_space(now) {
            return 0;
        }
        let stored = self
            .configuration()
            .quorum_value(|member| match leader_state.peers.get(&member.id) {
                _ if !self.has_space(now, member.id) => LogIndex(0),
                Some(progress) => progress.match_index,
                None => self.durability.persisted(),
            });
        if stored >= self.commit {
            return 0;
        }
        // The weight of entries that have left memory is unknown, so proposals wait until these members have caught up.
        let lacking = self.log.cached(stored + 1, self.commit, usize::MAX);
        lacking.map_or(usize::MAX, |entries| entries.map(Entry::weight).sum())
    }
}
