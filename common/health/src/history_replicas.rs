//! Counts the replicas of a cluster's history, and decides whether a member may leave, or abandon missing history.
//!
//! A member has the *whole* history if its own is intact, begins no later than that of any other member, and reaches the logs of all nodes.
//! Without the last rule, an empty new member would count as a replica.

use raftlog_proto::v1::{HistoryState, Member, NodeStatus};

use crate::history;

/// The members of a configuration, each with its status if it has responded.
#[derive(Debug)]
pub struct MemberLogHistoryStatuses<'a> {
    members: Vec<(&'a Member, Option<&'a NodeStatus>)>,
}

/// Why a member must not abandon the history that it lacks. The numbers are those of nodes.
#[derive(Debug, PartialEq, Eq)]
pub enum HistoryLossRejection {
    /// The member lacks nothing before its node's log, or is making progress in copying it.
    NotLacking,
    /// These members have that history.
    HeldBy(Vec<u32>),
    /// These members may have it, or have most of it.
    MaybeHeldBy(Vec<u32>),
}

impl<'a> MemberLogHistoryStatuses<'a> {
    /// Statuses of nodes that the configuration does not list are ignored.
    pub fn new(configuration: &'a [Member], statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Self {
        let statuses: Vec<&NodeStatus> = statuses.into_iter().collect();
        let members = configuration.iter().map(|member| {
            let status = statuses
                .iter()
                .find(|status| status.member_id == member.member_id);
            (member, status.copied())
        });
        Self {
            members: members.collect(),
        }
    }

    fn statuses(&self) -> impl Iterator<Item = &'a NodeStatus> {
        self.members.iter().filter_map(|(_, status)| *status)
    }

    /// The statuses of the members that keep all operations.
    fn keeping_history(&self) -> impl Iterator<Item = &'a NodeStatus> {
        self.statuses().filter(|status| history::state(status).is_some())
    }

    /// Whether a reachable member relies on its replicator for old operations.
    pub fn has_moved(&self) -> bool {
        self.statuses().any(history::has_moved)
    }

    /// The first operation of the whole history; `None` if no reachable member keeps all operations.
    pub fn first_index(&self) -> Option<u64> {
        let counts = |status: &&NodeStatus| {
            self.reaches_all_logs(status) || history::has_moved(status) && status.commit_index > 0
        };
        self.keeping_history()
            .filter(counts)
            .map(|status| status.first_index)
            .min()
    }

    fn reaches_all_logs(&self, status: &NodeStatus) -> bool {
        self.keeping_history().all(|other| reaches_log_of(status, other))
    }

    fn holders(&self) -> impl Iterator<Item = &'a NodeStatus> {
        let first = self.first_index();
        // While every log begins at index 1, even a member without operations reaches them all.
        let is_history_empty = self.keeping_history().all(|status| status.commit_index == 0);
        self.keeping_history()
            .filter(move |status| is_history_empty || status.last_index > 0)
            .filter(move |status| {
                history::is_intact(status)
                    && Some(status.first_index) == first
                    && self.reaches_all_logs(status)
            })
    }

    /// The node numbers of the members that are known to have the whole history.
    pub fn whole(&self) -> Vec<u32> {
        self.holders().map(|status| status.node).collect()
    }

    /// The node numbers of the members that do not respond, or whose replicators do not.
    pub fn unknown(&self) -> Vec<u32> {
        let unknown = self
            .members
            .iter()
            .filter(|(_, status)| status.is_none_or(is_unknown));
        unknown.map(|(member, _)| member.node).collect()
    }

    /// Whether a member lacks history or has a damaged chunk, and no member is known to have the whole history.
    pub fn is_lost(&self) -> bool {
        let is_harmed = |status| history::is_lacking(status) || history::is_damaged(status);
        self.statuses().any(is_harmed) && self.holders().next().is_none()
    }

    /// Whether several members have damaged chunks, so that each may have the operations that another lacks.
    pub(crate) fn may_complete_each_other(&self) -> bool {
        self.statuses()
            .filter(|status| history::is_damaged(status))
            .count()
            > 1
    }

    /// Whether the members with these IDs may be removed. A whole replica has to remain, unless they have nothing that the others need.
    pub fn can_remove(&self, leaving: &[u64]) -> bool {
        let mut removed = self
            .members
            .iter()
            .filter(|(member, _)| leaving.contains(&member.member_id));
        let have_nothing = removed.all(|(member, status)| match status {
            Some(status) => {
                // A voter that copies the operations which it has missed may be the only source of earlier ones.
                let has_begun =
                    history::kept(status).is_some_and(|kept| kept.kept_through >= status.first_index);
                let only_receives = history::is_copying(status) && !(member.voter && has_begun);
                history::state(status).is_none()
                    || only_receives
                    || status.last_index == 0
                    || self.is_covered(status, leaving)
            }
            // Otherwise a failed attempt to add a member could not be undone.
            None => !member.voter,
        });
        !self.has_moved() || have_nothing || self.holders().any(|status| !leaving.contains(&status.member_id))
    }

    /// Whether a member that stays has all operations of this intact one. It need not have the whole history, because the histories of an
    /// upgraded cluster begin at different indexes.
    fn is_covered(&self, status: &NodeStatus, leaving: &[u64]) -> bool {
        let mut staying = self
            .statuses()
            .filter(|other| !leaving.contains(&other.member_id));
        history::is_intact(status)
            && staying.any(|other| {
                other.last_index > 0
                    && lasting_first_index(other).is_some_and(|first| first <= status.first_index)
                    && self.reaches_all_logs(other)
            })
    }

    /// Checks that no member can give `own` the history that it lacks. The administrator has declared the members with the IDs `lost` to
    /// be without it, which counts unless they are known to have it.
    pub fn check_loss(&self, own: &NodeStatus, lost: &[u64]) -> Result<(), HistoryLossRejection> {
        if !history::can_begin_later(own) {
            return Err(HistoryLossRejection::NotLacking);
        }
        // Members that have accepted the loss begin later.
        let begins_in_time = |status: &NodeStatus| status.first_index <= own.first_index;
        let holders = self.statuses().filter(|status| {
            history::is_intact(status) && begins_in_time(status) && reaches_log_of(status, own)
        });
        let holders: Vec<u32> = holders.map(|status| status.node).collect();
        if !holders.is_empty() {
            return Err(HistoryLossRejection::HeldBy(holders));
        }
        let may_hold = |status: &NodeStatus| {
            begins_in_time(status) && history::is_in_doubt(status) && !history::is_lacking(status)
        };
        let doubtful = self
            .members
            .iter()
            .filter(|(member, status)| !lost.contains(&member.member_id) && status.is_none_or(may_hold));
        let doubtful: Vec<u32> = doubtful.map(|(member, _)| member.node).collect();
        if doubtful.is_empty() {
            Ok(())
        } else {
            Err(HistoryLossRejection::MaybeHeldBy(doubtful))
        }
    }
}

/// The first of the operations that a member is known to have and will keep. A member of 0.5.0 that drops operations reports no cap, and
/// keeps those of its replicator from its upgrade on.
fn lasting_first_index(status: &NodeStatus) -> Option<u64> {
    if history::state(status).is_some() {
        return history::is_intact(status).then_some(status.first_index);
    }
    let replicator = status.replicator.as_ref()?;
    (replicator.connected && replicator.cap.is_none() && replicator.first_index > 0)
        .then_some(replicator.first_index)
}

fn is_unknown(status: &NodeStatus) -> bool {
    matches!(
        history::state(status),
        Some(HistoryState::Unknown | HistoryState::Unspecified)
    )
}

/// Whether the log of the other node continues the member's operations. After a restart, the replicator may know a later commit.
fn reaches_log_of(status: &NodeStatus, other: &NodeStatus) -> bool {
    let kept_through = history::kept(status).map_or(0, |kept| kept.kept_through);
    status.commit_index.max(kept_through) >= history::node_first_index(other).saturating_sub(1)
}
