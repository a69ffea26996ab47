//! Feature levels in consensus (see [`crate::feature`]). A leader raises the level once all members and their replicators have supported
//! a higher level for a while, and have just confirmed that. A member that does not support the level reports that, and ignores messages
//! of that level. A cluster that keeps all operations also needs a command to go beyond [`FeatureLevel::AUTOMATIC_WITH_HISTORY`].

use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::leader::{PlannedFeatureLevelRaise, ReadOnlyLeaderState};
use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::config::RaftConfig;
use crate::effect::RaftNotice;
use crate::feature::{FeatureLevel, FeatureLevelBlocker, FeatureLevelRange};
use crate::ids::{LogIndex, MemberId};
use crate::log::{ControlPayload, RaftEntry, RaftLog, RaftLogState};
use crate::membership::RaftMember;
use crate::message::RaftMessageBody;

/// The state about feature levels that a member has in any role.
#[derive(Debug)]
pub(super) struct FeatureLevelState {
    /// A level in use by others that this member does not support.
    pub(super) unsupported: Option<FeatureLevel>,
    /// Set if this process has taken part in the bootstrap of its cluster, and knows of no older version in it. There is then no upgrade
    /// that anyone could want to undo, so the level is raised without the delay. Clients wait for that until this time.
    pub(super) bootstrap_until: Option<MonotonicTime>,
}

impl FeatureLevelState {
    pub(super) fn new(config: &RaftConfig, log: &RaftLog<impl RaftLogState>, now: MonotonicTime) -> Self {
        let is_founder = log.last().index == LogIndex(0) && log.configuration().is_voter(config.id);
        Self {
            unsupported: None,
            bootstrap_until: is_founder.then(|| now + config.bootstrap_wait),
        }
    }
}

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
        self.levels.unsupported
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

    /// The time until which clients of a new cluster wait for its feature level; `None` if they do not.
    pub fn bootstrap_wait_until(&self, now: MonotonicTime) -> Option<MonotonicTime> {
        let until = self.levels.bootstrap_until?;
        let level = self.committed_feature_level();
        (now < until && level == FeatureLevel::FIRST && level < self.config.supported_levels.max())
            .then_some(until)
    }

    /// Whether this leader's log raises the level with an uncommitted entry. Until the commit, the upgrade can still be undone, so no entry
    /// of the new level is appended: an old version could not read it, even after a truncation.
    pub(super) fn is_raising(&self) -> bool {
        self.is_leader() && self.feature_level() != self.committed_feature_level()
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
        Some(match (leading.common_level(now), leading.state.raising) {
            (Err(blocker), _) => blocker,
            (Ok(_), Some(raising)) if self.permitted_level(raising) <= self.feature_level() => {
                FeatureLevelBlocker::Command
            }
            (Ok(_), Some(PlannedFeatureLevelRaise { due, .. })) if now < due => {
                FeatureLevelBlocker::Delay(due - now)
            }
            (Ok(_), _) => FeatureLevelBlocker::Raising,
        })
    }

    /// The level that this leader may append after the delay.
    fn permitted_level(&self, raising: PlannedFeatureLevelRaise) -> FeatureLevel {
        let keeps_history = self.config.retain_all
            || self
                .progress()
                .any(|(_, progress)| progress.reported.history_after.is_some());
        if keeps_history && !raising.is_approved {
            raising.level.min(FeatureLevel::AUTOMATIC_WITH_HISTORY)
        } else {
            raising.level
        }
    }

    /// Ends the delay before the feature level is raised, and the wait for a command, if all members support a higher level.
    pub fn end_feature_level_delay(&mut self, now: MonotonicTime) {
        self.expire(now);
        self.raise_feature_level(now);
        if let RoleState::Leader(leader_state) = &mut self.role
            && let Some(raising) = &mut leader_state.raising
        {
            raising.due = raising.due.min(now);
            raising.is_approved = true;
        }
        self.raise_feature_level(now);
    }

    /// Raises the level to the highest that all members support, if that is due.
    pub(super) fn raise_feature_level(&mut self, now: MonotonicTime) {
        let level = self.feature_level();
        if self.config.supported_levels.max() <= level {
            return;
        }
        let Some(common) = self.leader_view().map(|leading| leading.common_level(now)) else {
            return;
        };
        if matches!(
            common,
            Err(FeatureLevelBlocker::OldNode(_) | FeatureLevelBlocker::OldReplicator(_))
        ) {
            self.levels.bootstrap_until = None;
        }
        let is_founding = self.levels.bootstrap_until.is_some() && level == FeatureLevel::FIRST;

        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let Ok(common) = common else {
            leader_state.raising = None;
            return;
        };
        let due = if is_founding {
            now
        } else {
            now + self.config.feature_level_delay
        };
        // Each level has a delay of its own, because it excludes other versions.
        leader_state.raising.take_if(|raising| raising.level != common);
        let mut raising = *leader_state.raising.get_or_insert(PlannedFeatureLevelRaise {
            level: common,
            due,
            is_approved: is_founding,
            round: None,
        });
        let permitted = self.permitted_level(raising);
        if now < raising.due || permitted <= level {
            return;
        }
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let round = *raising.round.get_or_insert_with(|| leader_state.request_round());
        leader_state.raising = Some(raising);
        let is_confirmed = self
            .progress()
            .all(|(_, progress)| progress.acknowledged.round >= round);
        plant!(LevelRaisedEarly, let is_confirmed = true);
        // The next leader raises the level itself.
        if !is_confirmed || !self.term_has_commit() || self.is_transferring() {
            return;
        }
        if let RoleState::Leader(leader_state) = &mut self.role {
            leader_state.raising = None;
        }
        self.append_control(ControlPayload::FeatureLevel(permitted));
        self.notice(RaftNotice::FeatureLevelRaised {
            node: self.own_node(),
            from: level,
            to: permitted,
        });
    }

    /// Whether this member supports the feature level of a message. If not, it neither responds, nor votes, nor appends
    /// entries, as its own rules may be wrong for them.
    pub(super) fn supports_message(&mut self, level: FeatureLevel, body: &RaftMessageBody<A::Entry>) -> bool {
        let level = highest_level(level, body);
        let supports = self.config.supported_levels;
        if level <= supports.max() {
            return true;
        }
        if self.levels.unsupported != Some(level) {
            self.levels.unsupported = Some(level);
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
                Err(old @ (FeatureLevelBlocker::OldNode(_) | FeatureLevelBlocker::OldReplicator(_))) => {
                    return Err(old);
                }
                Err(blocker) => common = common.and(Err(blocker)),
            }
        }
        common
    }

    /// The highest level that a member and its replicator support, if that is above the cluster's.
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
        // The rehearsed level does not concern replicators.
        if current >= FeatureLevel::LATEST {
            return Ok(highest);
        }
        plant!(LevelWithoutReplicator, return Ok(highest));
        match progress.map_or(self.health.replicator_level, |progress| {
            progress.reported.replicator_level
        }) {
            None => Err(FeatureLevelBlocker::NoReplicator(node)),
            Some(level) if level <= current || !level.is_used() => {
                Err(FeatureLevelBlocker::OldReplicator(node))
            }
            Some(level) if level < FeatureLevel::LATEST => Ok(highest.min(level)),
            Some(_) => Ok(highest),
        }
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
