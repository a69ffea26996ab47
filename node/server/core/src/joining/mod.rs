//! The state of a node that belongs to no cluster yet. Such a node does not vote, campaign or acknowledge entries. It asks its initial
//! peers, or is bootstrapped, and stores its membership on disk before it acts as a member.

pub(super) mod formation;

use raftlog_model::ids::{ClusterId, LogIndex, MemberId, RequestId};
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use raftlog_time::MonotonicTime;

use super::api::BootstrapRejection;
use formation::ClusterFormationState;

#[derive(Debug)]
pub(super) struct ClusterJoinState {
    pub(super) formation: ClusterFormationState,
    /// The membership that is being stored.
    pub(super) pending: Option<UnpersistedClusterJoin>,
    /// Why the node declined an invitation.
    pub(super) declined: Option<String>,
    /// When writes to a full disk are tried again.
    pub(super) retry_full_disk: MonotonicTime,
    /// The log has its first batch, but the disk had no space for the identity file.
    pub(super) identity_waits: bool,
}

/// Membership of a cluster that is not on disk yet.
#[derive(Debug)]
pub(super) struct UnpersistedClusterJoin {
    pub(super) cluster: ClusterId,
    pub(super) members: Vec<RaftMember>,
    /// This node forms the cluster: it bootstraps the other members once its own membership is on disk.
    pub(super) is_founder: bool,
    /// Bootstrap requests that get their response once the membership is on disk.
    pub(super) requests: Vec<RequestId>,
}

impl UnpersistedClusterJoin {
    /// Membership of a cluster that another node has formed.
    pub(super) fn of_formed(cluster: ClusterId, members: Vec<RaftMember>) -> Self {
        Self {
            cluster,
            members,
            is_founder: false,
            requests: Vec::new(),
        }
    }
}

impl ClusterJoinState {
    pub(super) fn new(formation: ClusterFormationState) -> Self {
        Self {
            formation,
            pending: None,
            declined: None,
            retry_full_disk: MonotonicTime::NEVER,
            identity_waits: false,
        }
    }

    /// While a membership is being stored, only a full disk needs a timer.
    pub(super) fn deadline(&self) -> MonotonicTime {
        if self.pending.is_some() {
            self.retry_full_disk
        } else {
            self.formation.due()
        }
    }

    /// A human-readable reason why the node has not joined a cluster.
    pub(super) fn waiting_for(&self) -> String {
        let declined = self.declined.clone();
        declined.unwrap_or_else(|| self.formation.waiting_for())
    }

    /// Checks a bootstrap request. A pending membership counts as if it were on disk.
    pub(super) fn bootstrap(
        &mut self,
        own_id: MemberId,
        id: RequestId,
        cluster: ClusterId,
        members: Vec<RaftMember>,
    ) -> Result<Option<UnpersistedClusterJoin>, BootstrapRejection> {
        check_members(own_id, &members)?;
        match &mut self.pending {
            Some(pending) if is_same_cluster(pending.cluster, &pending.members, cluster, &members) => {
                pending.requests.push(id);
                Ok(None)
            }
            Some(pending) => Err(BootstrapRejection::AlreadyFormed(pending.cluster)),
            None => Ok(Some(UnpersistedClusterJoin {
                requests: vec![id],
                ..UnpersistedClusterJoin::of_formed(cluster, members)
            })),
        }
    }
}

/// Whether two bootstrap requests form the same cluster. The order of the members does not matter.
pub(super) fn is_same_cluster(
    cluster: ClusterId,
    members: &[RaftMember],
    other: ClusterId,
    others: &[RaftMember],
) -> bool {
    let sorted = |members: &[RaftMember]| MembershipConfig::new(LogIndex(0), members.to_vec());
    cluster == other && sorted(members) == sorted(others)
}

fn check_members(own_id: MemberId, members: &[RaftMember]) -> Result<(), BootstrapRejection> {
    let invalid = |why: String| Err(BootstrapRejection::Invalid(why));
    let configuration = MembershipConfig::new(LogIndex(0), members.to_vec());
    if configuration.members().len() != members.len() {
        return invalid("two members have the same member ID".to_owned());
    }
    if members
        .iter()
        .any(|member| members.iter().filter(|other| other.node == member.node).count() > 1)
    {
        return invalid("two members have the same node number".to_owned());
    }
    match configuration.member(own_id) {
        Some(member) if member.voter => Ok(()),
        Some(_) => invalid(format!(
            "member {own_id} is listed as a learner; all initial members must be voters"
        )),
        None => invalid(format!(
            "this node is member {own_id}, which is not among the initial members"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, node: u32) -> RaftMember {
        let address = format!("node{node}:5001");
        let id = MemberId::new(id).unwrap();
        RaftMember {
            id,
            node,
            peer_address: address.clone(),
            client_address: address,
            voter: true,
        }
    }

    #[test]
    fn bootstrap_refuses_invalid_lists_of_members() {
        let own_id = MemberId::new(1).unwrap();
        let learner = RaftMember {
            voter: false,
            ..member(1, 1)
        };
        let cases = [
            ("valid", vec![member(2, 2), member(1, 1)], true),
            ("own member missing", vec![member(2, 2)], false),
            ("empty", vec![], false),
            ("own member a learner", vec![learner, member(2, 2)], false),
            ("duplicate member ID", vec![member(1, 1), member(1, 2)], false),
            ("duplicate node number", vec![member(1, 1), member(2, 1)], false),
        ];
        for (name, members, accepted) in cases {
            assert_eq!(check_members(own_id, &members).is_ok(), accepted, "{name}");
        }
    }

    #[test]
    fn clusters_are_compared_without_the_order_of_members() {
        let one = ClusterId::new(1).unwrap();
        let two = ClusterId::new(2).unwrap();
        let ab = [member(1, 1), member(2, 2)];
        let ba = [member(2, 2), member(1, 1)];
        assert!(is_same_cluster(one, &ab, one, &ba));
        assert!(!is_same_cluster(one, &ab, two, &ab));
        assert!(!is_same_cluster(one, &ab, one, &ab[..1]));
    }
}
