//! Membership changes on the leader (Raft 6; thesis 4). Only one change is open at a time. A change of voters goes
//! through a joint configuration, which the leader leaves as soon as it is committed.

use std::collections::BTreeSet;

use raftlog_model::ids::{LogIndex, MemberId, RequestId};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::{FollowerProgress, Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::{MembershipSummary, RaftEffect, RaftNotice};
use crate::log::ControlPayload;
use crate::membership::MembershipConfig;
use crate::membership::change::{MembershipChange, MembershipChangeRejection};

/// Limit on requests that wait for one change; they are repetitions of the same request.
const WAITING_MAX: usize = 64;

/// How to handle a requested change.
enum MembershipChangePlan {
    /// The change is already in effect.
    Done,
    /// Change the committed, simple configuration to this configuration.
    Change(MembershipConfig),
    /// The same change is already in progress.
    Wait,
}

impl<A: RaftApplication> Raft<A> {
    /// Starts a membership change. The response is [`RaftEffect::MembershipChanged`], once the last configuration of the
    /// change is committed.
    pub fn change_membership(&mut self, now: MonotonicTime, change: &MembershipChange) {
        self.expire(now);
        let id = change.id;
        let target = match self.plan(now, change) {
            Err(rejection) => Err(rejection),
            Ok(MembershipChangePlan::Wait) if !change.dry_run => return self.wait_for_change(id),
            Ok(MembershipChangePlan::Wait | MembershipChangePlan::Done) => {
                Ok(self.configuration().leave_joint(self.configuration().version))
            }
            Ok(MembershipChangePlan::Change(target)) if change.dry_run => Ok(target),
            Ok(MembershipChangePlan::Change(target)) => return self.begin_change(now, id, &target),
        };
        self.effects.push(RaftEffect::MembershipChanged(id, target));
    }

    fn plan(
        &self,
        now: MonotonicTime,
        change: &MembershipChange,
    ) -> Result<MembershipChangePlan, MembershipChangeRejection> {
        let Some(leading) = self.leader_view() else {
            return Err(MembershipChangeRejection::NotLeader {
                leader: self.known_leader(),
            });
        };
        if !self.term_has_commit() {
            // A change that an earlier leader began may still turn out to be committed or not (thesis 4.1).
            return Err(MembershipChangeRejection::TemporarilyUnavailable(
                "the leader has not committed anything in its term yet",
            ));
        }
        let configuration = self.configuration();
        let open = self.is_changing();
        let target = configuration.with_changes(&change.changes);
        if target.as_ref() == Ok(&configuration.leave_joint(configuration.version)) {
            return Ok(if open {
                MembershipChangePlan::Wait
            } else {
                MembershipChangePlan::Done
            });
        }
        plant!(ChangeDuringChange, let open = false);
        if open {
            return Err(MembershipChangeRejection::TemporarilyUnavailable(
                "another change is in progress",
            ));
        }
        if self.is_transferring() {
            return Err(MembershipChangeRejection::TemporarilyUnavailable(
                "leadership is being handed over",
            ));
        }
        if change.expected_version != configuration.version {
            return Err(MembershipChangeRejection::VersionMismatch(configuration.version));
        }
        let target = target.map_err(MembershipChangeRejection::Invalid)?;
        // A dry run with `force` also judges learners that the client has not added yet.
        if !(change.force && change.dry_run) {
            self.check_new_voters(&target, |id| self.holds_configuration(id))?;
        }
        if !change.force {
            self.check_new_voters(&target, |id| leading.is_caught_up(now, id))?;
            check_quorum(&target, |id| {
                id == self.config.id || leading.is_responsive(now, id)
            })?;
        }
        Ok(MembershipChangePlan::Change(target))
    }

    /// Whether a change of the configuration is not complete yet.
    fn is_changing(&self) -> bool {
        let configuration = self.configuration();
        configuration.is_joint() || configuration.version > self.log.committed()
    }

    /// Lists a member at the addresses to which it has moved. Does nothing if this member does not lead or cannot change
    /// the configuration now: the member announces its addresses until the configuration lists them.
    pub fn change_addresses(
        &mut self,
        now: MonotonicTime,
        id: MemberId,
        peer_address: &str,
        client_address: &str,
    ) {
        self.expire(now);
        if !self.is_leader() || !self.term_has_commit() || self.is_changing() || self.is_transferring() {
            return;
        }
        let target = self
            .configuration()
            .with_addresses(id, peer_address, client_address);
        if let Some(target) = target {
            self.notice(RaftNotice::MemberMoved {
                node: self.own_node(),
                member: self.node_of(id),
                peer_address: peer_address.to_owned(),
                client_address: client_address.to_owned(),
            });
            let next = self.configuration().next_toward(&target, self.next_index());
            self.append_configuration(now, next);
        }
    }

    /// Rejects a change with a new voter that is not ready. A new voter that is far behind would delay commits
    /// that need it (thesis 4.2.1).
    fn check_new_voters(
        &self,
        target: &MembershipConfig,
        is_ready: impl Fn(MemberId) -> bool,
    ) -> Result<(), MembershipChangeRejection> {
        let missing = target
            .voters()
            .map(|member| member.id)
            .filter(|&id| !self.configuration().is_voter(id))
            .find(|&id| !is_ready(id));
        missing.map_or(Ok(()), |id| Err(MembershipChangeRejection::NotCaughtUp(id)))
    }

    /// Whether that member has the current configuration on disk. A member that does not know that it belongs to the
    /// cluster may reject all candidates, or discard its ID at its next start because an earlier configuration removed
    /// it. If a quorum needed its vote, the cluster could never elect a leader again.
    fn holds_configuration(&self, id: MemberId) -> bool {
        let progress = self.leader_view().and_then(|leading| leading.peer(id));
        progress.is_some_and(|progress| progress.match_index >= self.configuration().version)
    }

    fn begin_change(&mut self, now: MonotonicTime, id: RequestId, target: &MembershipConfig) {
        self.notice(RaftNotice::MembershipChangeStarted {
            node: self.own_node(),
            before: MembershipSummary::of(self.configuration()),
            after: MembershipSummary::of(target),
        });
        let next = self.configuration().next_toward(target, self.next_index());
        self.append_configuration(now, next);
        self.wait_for_change(id);
    }

    fn wait_for_change(&mut self, id: RequestId) {
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        if leader_state.pending_changes.len() < WAITING_MAX {
            leader_state.pending_changes.push(id);
        } else {
            let busy = MembershipChangeRejection::TemporarilyUnavailable(
                "too many requests wait for the change in progress",
            );
            self.effects.push(RaftEffect::MembershipChanged(id, Err(busy)));
        }
    }

    fn next_index(&self) -> LogIndex {
        self.log.last().index + 1
    }

    /// Appends a configuration, which takes effect at once: new members receive the log from now on.
    fn append_configuration(&mut self, now: MonotonicTime, configuration: MembershipConfig) {
        let members: Vec<MemberId> = configuration.members().iter().map(|member| member.id).collect();
        let last = self.append_control(ControlPayload::Configuration(configuration));
        let me = self.config.id;
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        for id in members.into_iter().filter(|&id| id != me) {
            let new = || FollowerProgress::new(last, now);
            leader_state.peers.entry(id).or_insert_with(new);
        }
    }

    /// Continues the open change, even if an earlier leader began it, after the commit index has advanced from
    /// `before`.
    pub(super) fn advance_membership(&mut self, now: MonotonicTime, before: LogIndex) {
        let configuration = self.configuration();
        let version = configuration.version;
        if version > self.log.committed() {
            return;
        }
        if configuration.is_joint() {
            let last = configuration.leave_joint(self.next_index());
            self.append_configuration(now, last);
        } else if version > before {
            self.finish_change();
            if self.is_leader_without_vote() {
                self.resign(now);
            }
        }
    }

    /// Persists the commit index at once if a configuration was committed. Otherwise the next entries would carry it to
    /// disk, and a removed member receives no more entries.
    pub(super) fn persist_committed_configuration(&mut self, before: LogIndex) {
        let version = self.configuration().version;
        if before < version && version <= self.log.committed() {
            self.unwritten.hard_state_changed = true;
        }
    }

    fn finish_change(&mut self) {
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let waiting = std::mem::take(&mut leader_state.pending_changes);
        let configuration = self.configuration().clone();
        self.notice(RaftNotice::MembershipChangeCommitted {
            node: self.own_node(),
            version: configuration.version,
            members: MembershipSummary::of(&configuration),
        });
        for id in waiting {
            self.effects
                .push(RaftEffect::MembershipChanged(id, Ok(configuration.clone())));
        }
    }

    /// Whether this member leads but is no voter of the committed configuration, as it led through the joint
    /// configuration.
    pub(super) fn is_leader_without_vote(&self) -> bool {
        let configuration = self.configuration();
        self.is_leader() && configuration.version <= self.log.committed() && !self.is_voter()
    }

    /// Drops removed members that know that their removal is committed, or that do not respond. Until then the leader
    /// sends them the log, so that they learn of their removal and stop campaigning.
    pub(super) fn drop_removed_members(&mut self, now: MonotonicTime) {
        let commit = self.log.committed();
        let version = self.configuration().version;
        let within = self.config.election_timeout_max;
        let members: BTreeSet<MemberId> = self
            .configuration()
            .members()
            .iter()
            .map(|member| member.id)
            .collect();
        if let RoleState::Leader(leader_state) = &mut self.role {
            leader_state.peers.retain(|id, progress| {
                let is_notified = version <= commit
                    && progress.match_index >= version
                    && progress.pacing.commit_sent >= version;
                members.contains(id) || !is_notified && now < progress.acknowledged.at + within
            });
        }
    }
}

/// Checks that the voters for which `counts` holds are a quorum of `target`.
fn check_quorum(
    target: &MembershipConfig,
    counts: impl Fn(MemberId) -> bool,
) -> Result<(), MembershipChangeRejection> {
    if target.is_quorum(&counts) {
        return Ok(());
    }
    Err(MembershipChangeRejection::WouldLoseQuorum {
        responsive: target.voters().filter(|member| counts(member.id)).count(),
        voters: target.voters().count(),
    })
}
