//! Reactions to stalled and full disks, and to replicators that do not execute. A member whose disk completes no writes does not campaign,
//! and a leader whose disk lags behind those of a quorum transfers leadership to another voter. If all disks are slow, or there is only one
//! disk, the leader stays: no other member would do better, and an election costs more writes. The same holds for full disks and logs: a
//! leader without space transfers leadership to a member with space, and rejects proposals if no quorum has any.
//!
//! Clients wait for results of the leader's replicator. So a leader whose replicator does not execute transfers leadership to a member
//! whose replicator does. If all fail, for example at the same operation, the leader stays.

use raftlog_model::ids::MemberId;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::health::{EXECUTION_FAILURE_TIMEOUT, EXECUTION_TRANSFER_INTERVAL, ExhaustedStorageKind};
use super::leader::ReadOnlyLeaderState;
use super::{FollowerProgress, Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::RaftNotice;
use crate::log::RaftLogState;
use crate::message::NO_SNAPSHOT_HELPS;

const DISK_BEHIND: &str = "its own disk is behind those of a majority";
const DISK_FULL: &str = "its own disk is full";
const LOG_FULL: &str = "its own log is full, as its replicator does not execute";
const EXECUTION_FAILS: &str = "its own replicator does not execute";
const REPLICATOR_UNAVAILABLE: &str = "clients need its replicator, which is away or stops";

impl<A: RaftApplication> Raft<A> {
    /// Whether the disk has pending writes and has completed none for longer than the minimum election timeout. A
    /// working disk never pauses that long.
    pub fn disk_stalled(&self) -> bool {
        self.health.stalled_since.is_some()
    }

    /// Since when the oldest entries that this member's disk has not written have been committed, as a quorum's disks were faster. A leader
    /// then transfers leadership, and steps down once this exceeds the maximum election timeout.
    pub fn disk_behind_since(&self) -> Option<MonotonicTime> {
        self.durability.committed_unwritten_since()
    }

    /// When pending writes count as a stall.
    pub(super) fn stall_deadline(&self) -> MonotonicTime {
        match (self.health.stalled_since, self.durability.waiting_since()) {
            (None, Some(since)) => since + self.config.election_timeout_min,
            _ => MonotonicTime::NEVER,
        }
    }

    /// When a leader with a lagging disk acts next: transfers leadership, tries again, or steps down.
    pub(super) fn disk_behind_deadline(&self) -> MonotonicTime {
        plant!(StalledLeaderStays, return MonotonicTime::NEVER);
        let timeout = if self.is_transferring() {
            self.config.election_timeout_max
        } else {
            self.config.election_timeout_min
        };
        self.disk_behind_since()
            .map_or(MonotonicTime::NEVER, |since| since + timeout)
    }

    /// Notices a stall of the disk, and lets a leader whose disk lags transfer leadership or step down.
    pub(super) fn watch_disk(&mut self, now: MonotonicTime) {
        if now >= self.stall_deadline() {
            self.health.stalled_since = self.durability.waiting_since();
            self.notice(RaftNotice::DiskStalled {
                node: self.own_node(),
                stalled_for: self.config.election_timeout_min,
            });
        }
        if !self.is_leader() {
            return;
        }
        let lagging_since = self.disk_behind_since();
        plant!(StalledLeaderStays, let lagging_since = None);
        if lagging_since.is_some_and(|since| now >= since + self.config.election_timeout_max) {
            self.step_down(now, DISK_BEHIND);
        } else if now >= self.disk_behind_deadline() {
            self.transfer_or_step_down(now, DISK_BEHIND);
        }
    }

    /// Ends a stall after the disk has completed a write.
    pub(super) fn end_disk_stall(&mut self, now: MonotonicTime) {
        if let Some(since) = self.health.stalled_since.take() {
            self.notice(RaftNotice::DiskRecovered {
                node: self.own_node(),
                after: now - since,
            });
        }
    }

    /// Transfers leadership from a full member to a member with space, if that lets the cluster accept proposals, or from a member whose
    /// replicator does not execute to a member whose replicator does, or to a member with entries that a follower needs. Repeated with
    /// every heartbeat.
    pub(super) fn transfer_leadership_if_impaired(&mut self, now: MonotonicTime) {
        let Some(leading) = self.leader_view() else { return };
        let target = || {
            self.choose_target(None)
                .ok()
                .filter(|&target| leading.has_space(now, target))
        };
        if self.health.full.shortage().is_some() && leading.quorum_has_space(now) {
            let why = if self.health.full.disk {
                DISK_FULL
            } else {
                LOG_FULL
            };
            if let Some(target) = target() {
                self.start_transfer(now, None, target, Some(why));
            }
        } else if leading.is_execution_transfer_due(now)
            && let Some(target) = target().filter(|&target| leading.can_execute(target))
            && let RoleState::Leader(leader_state) = &mut self.role
        {
            // A target that does not take over would otherwise be tried again at once, and each attempt blocks proposals.
            leader_state.next_execution_transfer = now + EXECUTION_TRANSFER_INTERVAL;
            self.health.next_unfit_transfer = self
                .health
                .next_unfit_transfer
                .map(|_| now + EXECUTION_FAILURE_TIMEOUT);
            self.plan_transfer(now, target, EXECUTION_FAILS);
        }
        self.transfer_leadership_for_history(now);
    }

    /// Reports that clients need the leader's replicator, and that this member's replicator will not serve them soon. A leader then
    /// transfers leadership without the usual delays, if a voter would do better. The runtime repeats the report for as long as it holds.
    ///
    /// Leadership cannot go round in circles: a successor whose executor fails is chosen only if its replicator is connected and the local
    /// one is not.
    pub fn transfer_leadership_for_replicator(&mut self, now: MonotonicTime) {
        self.expire(now);
        let is_due =
            |leading: &ReadOnlyLeaderState<'_, A::State>| now >= leading.state.next_replicator_transfer;
        let Some(leading) = self.leader_view().filter(is_due) else {
            return;
        };
        let is_disconnected = self.health.replicator_level.is_none();
        let does_better = |&id: &MemberId| {
            let has_replicator = leading.peer(id).is_some_and(FollowerProgress::has_replicator);
            leading.has_space(now, id) && has_replicator && (is_disconnected || leading.can_execute(id))
        };
        if let Some(target) = self.choose_target(None).ok().filter(does_better)
            && let RoleState::Leader(leader_state) = &mut self.role
        {
            leader_state.next_replicator_transfer = now + EXECUTION_FAILURE_TIMEOUT;
            self.plan_transfer(now, target, REPLICATOR_UNAVAILABLE);
        }
    }

    /// Updates the smallest reserve that a voter has reported.
    pub(super) fn find_smallest_reserve(&mut self) {
        let smallest = self.leader_view().map(|leading| leading.smallest_reserve());
        if let (Some(smallest), RoleState::Leader(leader_state)) = (smallest, &mut self.role) {
            leader_state.smallest_reserve = smallest;
        }
    }

    /// Updates the claim on the reserves: the weight of the committed entries that a quorum of members with space still lacks. It is due
    /// whenever the commit index or a match index may have advanced.
    pub(super) fn count_claims_on_reserves(&mut self, now: MonotonicTime) {
        let claimed = self
            .leader_view()
            .map(|leading| leading.claimed_reserve(now, self.persisted_index()));
        if let (Some(claimed), RoleState::Leader(leader_state)) = (claimed, &mut self.role) {
            leader_state.claimed_reserve = claimed;
        }
    }
}

impl<S: RaftLogState> ReadOnlyLeaderState<'_, S> {
    /// The reason why this leader rejects proposals for lack of space, if it does: its own disk or log is full; no
    /// quorum has space; or the remaining members with space do not keep up, so that a follower with a full log would
    /// have to store new entries.
    pub(super) fn shortage(&self, now: MonotonicTime) -> Option<ExhaustedStorageKind> {
        let own = self.health.full.shortage();
        let full_members = &self.state.full_members;
        if own.is_some() || full_members.is_empty() {
            return own;
        }
        if self.quorum_has_space(now) {
            let (_, full_follower) = full_members.iter().find(|(id, full)| {
                full.log && !self.keeps_history(**id) && !self.is_paused_while_full(now, **id)
            })?;
            return full_follower.shortage();
        }
        let disk = full_members.values().find(|full| full.disk);
        disk.or(full_members.values().next())?.shortage()
    }

    /// Whether to send a follower no entries because its log is full and a quorum commits without it. It gets a
    /// snapshot instead, or has space again once its replicator executes. A member that responds but does not keep up,
    /// because its disk is slow or it has just restarted, does not count for that quorum. A follower that keeps its
    /// whole log needs all entries anyway, and can use a snapshot only once it has them. A follower whose replicator must execute every
    /// operation is not left behind as long as it responds.
    pub(super) fn is_paused_while_full(&self, now: MonotonicTime, id: MemberId) -> bool {
        let full = self.full(id);
        let commits = |id| self.has_space(now, id) && (id == self.config.id || self.is_caught_up(now, id));
        full.log
            && !(full.executes_all && self.is_responsive(now, id))
            && !self.keeps_history(id)
            && self.successor != Some(id)
            && self.log.configuration().is_quorum(commits)
    }

    /// Whether proposals are accepted, and no follower's log is so nearly full that this may end soon.
    pub(super) fn has_spare_space(&self, now: MonotonicTime) -> bool {
        let has_spare_space = |id| {
            self.has_space(now, id)
                && self
                    .peer(id)
                    .is_none_or(|progress| progress.reported.wants_snapshot_after.is_none())
        };
        // Such a follower is not left behind when its log is full.
        let must_execute_all = |(&id, progress): (&MemberId, &FollowerProgress)| {
            progress.reported.wants_snapshot_after == Some(NO_SNAPSHOT_HELPS) && self.is_responsive(now, id)
        };
        self.shortage(now).is_none()
            && self.log.configuration().is_quorum(has_spare_space)
            && !self.state.peers.iter().any(must_execute_all)
    }

    pub(super) fn quorum_has_space(&self, now: MonotonicTime) -> bool {
        self.log.configuration().is_quorum(|id| self.has_space(now, id))
    }

    /// Whether that member has space on its disk and in its log. A follower that does not respond counts as full.
    pub(super) fn has_space(&self, now: MonotonicTime, id: MemberId) -> bool {
        if id == self.config.id {
            return self.health.full.shortage().is_none();
        }
        !self.state.full_members.contains_key(&id) && self.is_responsive(now, id)
    }

    fn is_execution_transfer_due(&self, now: MonotonicTime) -> bool {
        if let Some(due) = self.health.next_unfit_transfer {
            return now >= due;
        }
        let fails = |since: MonotonicTime| now >= since + EXECUTION_FAILURE_TIMEOUT;
        self.health.execution_fails_since.is_some_and(fails) && now >= self.state.next_execution_transfer
    }
}
