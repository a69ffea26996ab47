//! Whether the leader accepts submissions: it refuses them while too many disks or logs are full.

use std::collections::BTreeMap;

use raftlog_proto::v1::{Member, NodeStatus};

use super::pod::PodView;
use super::raft::Raft;

/// The resource that a node lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// Its disk is full.
    Disk,
    /// Its log has reached its maximum size, as its replicator does not execute.
    Log,
}

/// The resource that the node lacks, if any.
pub fn lack(status: &NodeStatus) -> Option<Lack> {
    match (status.disk_full, status.log_full) {
        (true, _) => Some(Lack::Disk),
        (false, true) => Some(Lack::Log),
        (false, false) => None,
    }
}

/// Why the leader refuses submissions, if it does. This follows the leader's own rule: its disk and log, and those of a majority, need
/// room. A follower with a full log gets nothing new only while the others keep up.
pub fn refusal(pods: &BTreeMap<u32, PodView>, raft: &Raft<'_>) -> Option<Lack> {
    let (_, leader) = raft.leader?;
    let lack_of = |member: &Member| {
        let status = pods.get(&member.node)?.node.as_ref()?;
        lack(status).filter(|_| status.member_id == member.member_id)
    };
    if let Some(own) = lack(leader) {
        return Some(own);
    }
    let lacks: Vec<Lack> = raft.voters().filter_map(lack_of).collect();
    let counts = |member: &&Member| {
        lack_of(member).is_none()
            && if lacks.contains(&Lack::Log) {
                raft.is_caught_up(member.member_id)
            } else {
                raft.is_live(member.member_id)
            }
    };
    let with_room = raft.voters().filter(counts).count();
    lacks
        .into_iter()
        .min()
        .filter(|_| with_room <= raft.voters().count() / 2)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::controller::fixture::World;

    #[test]
    fn submissions_need_room_on_the_leader_and_on_a_majority() {
        type Change = fn(&mut World);
        let cases: [(&str, Change, Option<Lack>); 8] = [
            ("room everywhere", |_| {}, None),
            (
                "the leader's disk",
                |world| world.status(1, |status| status.disk_full = true),
                Some(Lack::Disk),
            ),
            (
                "the leader's log",
                |world| world.status(1, |status| status.log_full = true),
                Some(Lack::Log),
            ),
            (
                "one follower's disk",
                |world| world.status(2, |status| status.disk_full = true),
                None,
            ),
            (
                "the disks of a majority",
                |world| {
                    for node in 3..=5 {
                        world.status(node, |status| status.disk_full = true);
                    }
                },
                Some(Lack::Disk),
            ),
            (
                "a follower's disk while two others are down",
                |world| {
                    world.status(2, |status| status.disk_full = true);
                    world.disconnect(4);
                    world.disconnect(5);
                },
                Some(Lack::Disk),
            ),
            (
                "a follower's log while two others do not keep up",
                |world| {
                    world.status(2, |status| status.log_full = true);
                    for progress in &mut world.leader().unwrap().progress {
                        progress.caught_up = progress.node < 4;
                    }
                },
                Some(Lack::Log),
            ),
            (
                "no leader",
                |world| {
                    world.status(1, |status| {
                        status.disk_full = true;
                        status.set_role(raftlog_proto::v1::Role::Follower);
                    });
                },
                None,
            ),
        ];
        for (name, change, expected) in cases {
            let mut world = World::formed(5);
            change(&mut world);
            let raft = Raft::new(&world.observed.pods, Duration::from_secs(3));
            assert_eq!(refusal(&world.observed.pods, &raft), expected, "{name}");
        }
    }
}
