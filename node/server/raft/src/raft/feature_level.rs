//! Feature levels in consensus (see [`raftlog_model::feature`]). A leader raises the level for one of two reasons:
//!
//! - The cluster is new, or a command asks for it. The leader appends the highest level that all members support, once they have just
//!   confirmed that.
//! - The level is below [`FeatureLevel::SERVED_MIN`]. The leader appends that level without asking anybody, and admits nothing until it is
//!   committed.
//!
//! A member that does not support the level reports that, and ignores messages of that level.

use raftlog_model::feature::{FeatureLevel, FeatureLevelBlocker, FeatureLevelRange};
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::leader::ReadOnlyLeaderState;
use super::planned_raise::{PlannedRaise, RaiseCause};
use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::RaftNotice;
use crate::log::{ControlPayload, RaftEntry, RaftLogState};
use crate::message::RaftMessageBody;

impl<A: RaftApplication> Raft<A> {
    /// The feature level for the next entry of the log. Rules for entries check this level.
    pub fn feature_level(&self) -> FeatureLevel {
        self.log.state().feature_level()
    }

    /// The committed feature level, which can no longer be rewound. Messages and everything else outside the log follow
    /// this level.
    pub fn committed_feature_level(&self) -> FeatureLevel {
        self.log.state().committed_feature_level()
    }

    /// The feature level that other members use and this member does not support, if any.
    pub fn unsupported_feature_level(&self) -> Option<FeatureLevel> {
        self.unsupported_level
    }

    /// The feature levels that a member supports: this member, or a follower that has responded to this leader.
    pub fn supported_by(&self, id: MemberId) -> Option<FeatureLevelRange> {
        if id == self.config.id {
            return Some(self.config.supported_levels);
        }
        self.leader_state()?.peers.get(&id)?.reported.supports
    }

    /// Reports the highest feature level that the local replicator supports; `None` while it is not connected. That only gates raising the
    /// level: a member without a replicator still votes and appends.
    pub fn set_replicator_level(&mut self, now: MonotonicTime, level: Option<FeatureLevel>) {
        if self.health.replicator_level == level {
            return;
        }
        self.health.replicator_level = level;
        if self.committed_feature_level() < self.config.supported_levels.max() {
            self.report_to_leader();
        }
        self.raise_feature_level(now);
    }

    /// The cluster's level, as far as this member knows. It is above the committed level of a member that has yet to receive a raise.
    pub fn cluster_feature_level(&self) -> FeatureLevel {
        self.committed_feature_level().max(self.heard_level)
    }

    /// Whether the committed level is one at which a cluster serves.
    pub fn has_served_level(&self) -> bool {
        self.committed_feature_level() >= self.lowest_served_level()
    }

    /// Every binary supports [`FeatureLevel::SERVED_MIN`]. Tests make the data of earlier levels with members that do not.
    fn lowest_served_level(&self) -> FeatureLevel {
        FeatureLevel::SERVED_MIN.min(self.config.supported_levels.max())
    }

    /// Whether this leader is below the levels at which a cluster serves, or its log raises the level with an uncommitted entry. Until the
    /// commit, the upgrade can still be undone, so no entry of the new level is appended: the previous version could not read it, even after
    /// a truncation.
    pub(super) fn is_raising(&self) -> bool {
        self.is_leader()
            && (!self.has_served_level() || self.feature_level() != self.committed_feature_level())
    }

    /// Why this leader's committed feature level is below the highest of its version; `None` if it is not, and on other members.
    pub fn feature_level_blocker(&self, now: MonotonicTime) -> Option<FeatureLevelBlocker> {
        let leading = self.leader_view()?;
        if self.is_raising() {
            return Some(FeatureLevelBlocker::Raising);
        }
        if self.feature_level() >= self.config.supported_levels.max() {
            return None;
        }
        Some(match (leading.common_level(now), leading.state.planned_raise) {
            (Err(blocker), _) => blocker,
            (Ok(_), Some(_)) => FeatureLevelBlocker::Raising,
            (Ok(_), None) => FeatureLevelBlocker::Command,
        })
    }

    /// Plans the raise of a new cluster, if this member has just become the leader of one. The log shows that, so it survives restarts.
    pub(super) fn plan_founding_raise(&mut self, now: MonotonicTime) {
        let is_empty = self.log.operation_index_at(self.log.last().index) == OperationIndex(0);
        if is_empty && self.feature_level() == FeatureLevel::FIRST {
            let waits_until = now + self.config.bootstrap_wait;
            self.plan_raise(RaiseCause::Founding { waits_until });
        }
    }

    /// Raises the feature level as far as all members support it. The request lapses as soon as one of them blocks it.
    pub fn request_feature_level_raise(&mut self, now: MonotonicTime) {
        self.expire(now);
        self.plan_raise(RaiseCause::Command);
        self.raise_feature_level(now);
    }

    fn plan_raise(&mut self, cause: RaiseCause) {
        if let RoleState::Leader(leader_state) = &mut self.role {
            let plan = PlannedRaise { cause, round: None };
            leader_state.planned_raise.get_or_insert(plan);
        }
    }

    /// Appends a raise of the level, if one is due.
    pub(super) fn raise_feature_level(&mut self, now: MonotonicTime) {
        let level = self.feature_level();
        if self.config.supported_levels.max() <= level {
            return;
        }
        let confirmed = self.advance_planned_raise(now);
        // The next leader raises the level itself.
        if !self.is_leader() || !self.term_has_commit() || self.is_transferring() {
            return;
        }
        let Some(to) = confirmed.or_else(|| self.forced_level(now)) else {
            return;
        };
        if confirmed.is_some()
            && let RoleState::Leader(leader_state) = &mut self.role
        {
            leader_state.planned_raise = None;
        }
        self.append_control(ControlPayload::FeatureLevel(to));
        self.notice(RaftNotice::FeatureLevelRaised {
            node: self.own_node(),
            from: level,
            to,
        });
    }

    /// Asks the members to confirm the planned raise, or drops the plan if one of them blocks it. Returns the level once all have confirmed.
    fn advance_planned_raise(&mut self, now: MonotonicTime) -> Option<FeatureLevel> {
        let leading = self.leader_view()?;
        let mut plan = leading.state.planned_raise?;
        let common = leading.common_level(now);
        let RoleState::Leader(leader_state) = &mut self.role else {
            return None;
        };
        let Ok(level) = common else {
            // A founder that is late may still come.
            let lapses =
                plan.cause == RaiseCause::Command || matches!(common, Err(FeatureLevelBlocker::OldNode(_)));
            plan.round = None;
            leader_state.planned_raise = (!lapses).then_some(plan);
            return None;
        };
        let round = *plan.round.get_or_insert_with(|| leader_state.request_round());
        leader_state.planned_raise = Some(plan);
        let is_confirmed = self
            .progress()
            .all(|(_, progress)| progress.acknowledged.round >= round);
        plant!(LevelRaisedEarly, let is_confirmed = true);
        is_confirmed.then_some(level)
    }

    /// The level that this leader has to append in order to serve, unless the planned raise is about to get there.
    fn forced_level(&self, now: MonotonicTime) -> Option<FeatureLevel> {
        let is_near = |plan: PlannedRaise| {
            plan.cause != RaiseCause::Command && (plan.round.is_some() || !plan.is_overdue(now))
        };
        let is_planned = self.leader_state()?.planned_raise.is_some_and(is_near);
        let lowest = self.lowest_served_level();
        (self.feature_level() < lowest && !is_planned).then_some(lowest)
    }

    /// Whether this member supports the feature level of a message. If not, it neither responds, nor votes, nor appends
    /// entries, as its own rules may be wrong for them.
    pub(super) fn supports_message(&mut self, level: FeatureLevel, body: &RaftMessageBody<A::Entry>) -> bool {
        let level = highest_level(level, body);
        let supports = self.config.supported_levels;
        if level <= supports.max() {
            return true;
        }
        if self.unsupported_level != Some(level) {
            self.unsupported_level = Some(level);
            let node = self.own_node();
            self.notice(RaftNotice::FeatureLevelUnsupported {
                node,
                level,
                supports,
            });
        }
        false
    }
}

impl<S: RaftLogState> ReadOnlyLeaderState<'_, S> {
    /// The highest level that all members support, if that is above the cluster's. Learners and leaving members count, as each of them has
    /// to follow the log. An old version is reported before a member that may only be restarting.
    fn common_level(&self, now: MonotonicTime) -> Result<FeatureLevel, FeatureLevelBlocker> {
        let mut common = Ok(self.config.supported_levels.max());
        plant!(LevelRaisedEarly, return common);
        for member in self.log.configuration().members() {
            match self.level_of(now, member) {
                Ok(level) => common = common.map(|common| common.min(level)),
                Err(old @ FeatureLevelBlocker::OldNode(_)) => return Err(old),
                Err(blocker) => common = common.and(Err(blocker)),
            }
        }
        common
    }

    /// The highest level that a member supports, if that is above the cluster's. A replicator that is connected has the version of its node.
    fn level_of(&self, now: MonotonicTime, member: &RaftMember) -> Result<FeatureLevel, FeatureLevelBlocker> {
        let node = member.node;
        let current = self.log.state().feature_level();
        let progress = self.peer(member.id);
        let is_silent = progress
            .is_some_and(|progress| now > progress.acknowledged.at + self.config.election_timeout_max);
        let supports = progress
            .map_or(Some(self.config.supported_levels), |progress| {
                progress.reported.supports
            })
            .filter(|_| !is_silent);
        let highest = supports.ok_or(FeatureLevelBlocker::Unresponsive(node))?.max();
        if highest <= current || !highest.is_used() {
            return Err(FeatureLevelBlocker::OldNode(node));
        }
        let replicator_level = progress.map_or(self.health.replicator_level, |progress| {
            progress.reported.replicator_level
        });
        // A late replicator of a new cluster has nothing to go back to.
        let is_overdue = self.state.planned_raise.is_some_and(|plan| plan.is_overdue(now));
        if replicator_level.is_none() && !is_overdue {
            return Err(FeatureLevelBlocker::NoReplicator(node));
        }
        Ok(highest)
    }
}

/// The highest feature level in a message of level `level`, as its entries may raise it.
fn highest_level(level: FeatureLevel, body: &RaftMessageBody<impl RaftEntry>) -> FeatureLevel {
    match body {
        RaftMessageBody::AppendEntries(append) => append
            .entries
            .iter()
            .filter_map(RaftEntry::raised_level)
            .fold(level, Ord::max),
        _ => level,
    }
}
