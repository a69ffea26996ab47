//! Members and configurations.

use raftlog_core::{LeaderInfo, MembershipChange, RequestId};
use raftlog_model::ids::{ClusterId, LogIndex, MemberId};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1;
use raftlog_raft::membership::change::{MEMBERS_MAX, MemberChangeStep};
use raftlog_raft::membership::{MembershipConfig, OldVoter};

use super::{MalformedMessageError, header};
use crate::config::is_address;

/// Maximum length of an address.
const ADDRESS_BYTES_MAX: usize = 512;

pub(crate) fn members_to_wire(members: &[RaftMember]) -> Vec<v1::Member> {
    members
        .iter()
        .map(|member| v1::Member {
            member_id: member.id.get(),
            node: member.node,
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
            voter: member.voter,
        })
        .collect()
}

/// The members that a cluster is formed with.
pub(crate) fn members_from_wire(members: Vec<v1::Member>) -> Result<Vec<RaftMember>, MalformedMessageError> {
    distinct_members(members, |left, right| {
        left.id == right.id || left.node == right.node
    })
}

fn distinct_members(
    members: Vec<v1::Member>,
    same: impl Fn(&RaftMember, &RaftMember) -> bool,
) -> Result<Vec<RaftMember>, MalformedMessageError> {
    if members.len() > MEMBERS_MAX {
        return Err(MalformedMessageError("members: too many"));
    }
    let members: Vec<RaftMember> = members
        .into_iter()
        .map(member_from_wire)
        .collect::<Result<_, _>>()?;
    for (at, member) in members.iter().enumerate() {
        if members.iter().skip(at + 1).any(|other| same(member, other)) {
            return Err(MalformedMessageError("members: listed twice"));
        }
    }
    Ok(members)
}

fn member_from_wire(member: v1::Member) -> Result<RaftMember, MalformedMessageError> {
    let bad_address = |address: &str| address.is_empty() || address.len() > ADDRESS_BYTES_MAX;
    if member.node == 0 {
        return Err(MalformedMessageError("member: node number"));
    }
    if bad_address(&member.peer_address) || bad_address(&member.client_address) {
        return Err(MalformedMessageError("member: address"));
    }
    Ok(RaftMember {
        id: MemberId::new(member.member_id).ok_or(MalformedMessageError("member: member_id"))?,
        node: member.node,
        peer_address: member.peer_address,
        client_address: member.client_address,
        voter: member.voter,
    })
}

/// The announcement of a member's own addresses to another member.
pub(crate) fn addresses_to_wire(
    cluster: ClusterId,
    from: MemberId,
    to: MemberId,
    peer_address: &str,
    client_address: &str,
) -> v1::AnnounceAddressesRequest {
    v1::AnnounceAddressesRequest {
        header: Some(header(cluster, from, to)),
        peer_address: peer_address.to_owned(),
        client_address: client_address.to_owned(),
    }
}

/// The addresses that a member announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AnnouncedAddresses {
    /// `HOST:PORT` for nodes.
    pub(crate) peer_address: String,
    /// `HOST:PORT` for clients.
    pub(crate) client_address: String,
}

/// The addresses that a member announces, which have to be valid in its flags, too.
pub(crate) fn addresses_from_wire(
    request: v1::AnnounceAddressesRequest,
) -> Result<AnnouncedAddresses, MalformedMessageError> {
    if !is_address(&request.peer_address) || !is_address(&request.client_address) {
        return Err(MalformedMessageError("announcement: address"));
    }
    Ok(AnnouncedAddresses {
        peer_address: request.peer_address,
        client_address: request.client_address,
    })
}

pub(crate) fn configuration_to_wire(configuration: &MembershipConfig) -> v1::Configuration {
    v1::Configuration {
        version: configuration.version.0,
        members: members_to_wire(configuration.members()),
        old_voters: configuration
            .old_voters()
            .iter()
            .map(|voter| v1::OldVoter {
                member_id: voter.id.get(),
                leaves: voter.leaves,
            })
            .collect(),
    }
}

pub(crate) fn configuration_from_wire(
    configuration: v1::Configuration,
) -> Result<MembershipConfig, MalformedMessageError> {
    let v1::Configuration {
        version,
        members,
        old_voters,
    } = configuration;
    // While a node that lost its disk is being replaced, two members have its number.
    let members = distinct_members(members, |left, right| left.id == right.id)?;
    if old_voters.is_empty() {
        return Ok(MembershipConfig::new(LogIndex(version), members));
    }
    let bad = MalformedMessageError("configuration: old_voters");
    let old_voters = old_voters
        .into_iter()
        .map(|voter| MemberId::new(voter.member_id).map(|id| (id, voter.leaves)))
        .map(|voter| voter.map(|(id, leaves)| OldVoter { id, leaves }))
        .collect::<Option<Vec<OldVoter>>>()
        .ok_or(bad.clone())?;
    MembershipConfig::joint(LogIndex(version), members, old_voters).ok_or(bad)
}

/// The change that a call of `ChangeMembership` requests, with the ID `id`.
pub(crate) fn membership_change_from_wire(
    id: RequestId,
    request: v1::ChangeMembershipRequest,
) -> Result<MembershipChange, MalformedMessageError> {
    Ok(MembershipChange {
        id,
        expected_version: LogIndex(request.expected_version),
        changes: changes_from_wire(request.changes)?,
        force: request.force,
        dry_run: request.dry_run,
    })
}

fn changes_from_wire(
    changes: Vec<v1::MembershipChange>,
) -> Result<Vec<MemberChangeStep>, MalformedMessageError> {
    if changes.is_empty() || changes.len() > MEMBERS_MAX {
        return Err(MalformedMessageError("changes: 1 to 64 of them"));
    }
    changes.into_iter().map(change_from_wire).collect()
}

fn change_from_wire(change: v1::MembershipChange) -> Result<MemberChangeStep, MalformedMessageError> {
    use v1::membership_change::Change as Wire;
    let id = |id| MemberId::new(id).ok_or(MalformedMessageError("change: member_id"));
    Ok(
        match change.change.ok_or(MalformedMessageError("change: kind"))? {
            Wire::AddLearner(member) => MemberChangeStep::AddLearner(member_from_wire(member)?),
            Wire::Promote(member) => MemberChangeStep::Promote(id(member)?),
            Wire::Demote(member) => MemberChangeStep::Demote(id(member)?),
            Wire::Remove(member) => MemberChangeStep::Remove(id(member)?),
        },
    )
}

pub(crate) fn leader_to_wire(leader: &LeaderInfo) -> v1::Leader {
    v1::Leader {
        member_id: leader.member_id.get(),
        node: leader.node,
        client_address: leader.client_address.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, node: u32) -> v1::Member {
        v1::Member {
            member_id: id,
            node,
            peer_address: "a:1".into(),
            client_address: "a:2".into(),
            voter: true,
        }
    }

    #[test]
    fn members_round_trip() {
        let wire = vec![member(1, 1), member(9, 2)];
        let core = members_from_wire(wire.clone()).unwrap();
        assert_eq!(members_to_wire(&core), wire);
    }

    #[test]
    fn only_valid_addresses_are_accepted_from_an_announcement() {
        let [from, to] = [1, 2].map(|id| MemberId::new(id).unwrap());
        let cluster = ClusterId::new(5).unwrap();
        for (peer, client, valid) in [
            ("a:1", "[::1]:2", true),
            ("", "a:1", false),
            ("a:1", "http://a:1", false),
            ("a:1", "a b:1", false),
            ("a", "a:1", false),
        ] {
            let request = addresses_to_wire(cluster, from, to, peer, client);
            let expected = valid.then(|| AnnouncedAddresses {
                peer_address: peer.to_owned(),
                client_address: client.to_owned(),
            });
            assert_eq!(addresses_from_wire(request).ok(), expected, "{peer} {client}");
        }
    }

    #[test]
    fn joint_configurations_round_trip_unless_they_are_invalid() {
        let old = |member_id, leaves| v1::OldVoter { member_id, leaves };
        let wire = v1::Configuration {
            version: 7,
            // Node 1 is replaced.
            members: vec![
                v1::Member {
                    voter: false,
                    ..member(1, 1)
                },
                member(2, 2),
                member(9, 1),
            ],
            old_voters: vec![old(1, true), old(2, false)],
        };
        let core = configuration_from_wire(wire.clone()).unwrap();
        assert!(core.is_joint());
        assert_eq!(configuration_to_wire(&core), wire);
        for old_voters in [vec![old(0, false)], vec![old(3, true)], vec![old(2, true)]] {
            let bad = v1::Configuration {
                old_voters,
                ..wire.clone()
            };
            assert!(configuration_from_wire(bad).is_err());
        }
    }

    #[test]
    fn changes_are_converted_unless_they_are_invalid() {
        use v1::membership_change::Change as Wire;
        let id = MemberId::new(5).unwrap();
        let single = |change| vec![v1::MembershipChange { change }];
        for (wire, core) in [
            (Wire::Promote(5), MemberChangeStep::Promote(id)),
            (Wire::Demote(5), MemberChangeStep::Demote(id)),
            (Wire::Remove(5), MemberChangeStep::Remove(id)),
            (
                Wire::AddLearner(member(5, 5)),
                MemberChangeStep::AddLearner(member_from_wire(member(5, 5)).unwrap()),
            ),
        ] {
            assert_eq!(changes_from_wire(single(Some(wire))), Ok(vec![core]));
        }
        for bad in [
            vec![],
            single(None),
            single(Some(Wire::Remove(0))),
            single(Some(Wire::AddLearner(member(0, 5)))),
            vec![v1::MembershipChange::default(); 65],
        ] {
            assert!(changes_from_wire(bad).is_err());
        }
    }

    #[test]
    fn malformed_members_are_refused() {
        let long = "x".repeat(ADDRESS_BYTES_MAX + 1);
        for (members, field) in [
            (vec![member(0, 1)], "member_id"),
            (vec![member(1, 0)], "node number"),
            (vec![member(1, 1), member(1, 2)], "twice"),
            (vec![member(1, 1), member(2, 1)], "twice"),
            (
                vec![v1::Member {
                    peer_address: String::new(),
                    ..member(1, 1)
                }],
                "address",
            ),
            (
                vec![v1::Member {
                    client_address: long,
                    ..member(1, 1)
                }],
                "address",
            ),
            ((1..=65).map(|id| member(u64::from(id), id)).collect(), "too many"),
        ] {
            let error = members_from_wire(members).unwrap_err().to_string();
            assert!(error.contains(field), "{error} should name {field}");
        }
    }
}
