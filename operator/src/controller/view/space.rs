//! Whether the leader accepts submissions: it refuses them while too many disks or logs are full.

use std::collections::BTreeMap;

use raftlog_proto::v1::{Configuration, Member, NodeStatus};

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

/// Whether a majority of voters responds, but no majority has room on its disks. This needs no leader: disks that are full may
/// store neither a vote nor the first entry of a term, so that no leader is elected or becomes ready.
pub fn majority_needs_disk_space(pods: &BTreeMap<u32, PodView>, raft: &Raft<'_>) -> bool {
    let Some(configuration) = raft.configuration().or_else(|| newest_configuration(pods)) else {
        return false;
    };
    let voters = configuration.members.iter().filter(|member| member.voter);
    let is_majority = |count: usize| count > voters.clone().count() / 2;
    // A member may respond to the leader, and not to the operator.
    let responds = |member: &&Member| status_of(pods, member).is_some() || raft.is_live(member.member_id);
    let is_full = |member: &&Member| status_of(pods, member).is_some_and(|status| status.disk_full);
    let responding = voters.clone().filter(responds).count();
    is_majority(responding) && !is_majority(responding - voters.clone().filter(is_full).count())
}

/// None if the nodes belong to different clusters, which is the more urgent problem.
fn newest_configuration(pods: &BTreeMap<u32, PodView>) -> Option<&Configuration> {
    let statuses = pods.values().filter_map(|pod| pod.node.as_ref());
    let mut formed = statuses.filter(|status| status.cluster_id != 0);
    let configurations = formed.clone().filter_map(|status| status.configuration.as_ref());
    let cluster_id = formed.next()?.cluster_id;
    let newest = configurations.max_by_key(|configuration| configuration.version);
    newest.filter(|_| formed.all(|status| status.cluster_id == cluster_id))
}

fn status_of<'a>(pods: &'a BTreeMap<u32, PodView>, member: &Member) -> Option<&'a NodeStatus> {
    let status = pods.get(&member.node)?.node.as_ref();
    status.filter(|status| status.member_id == member.member_id)
}

/// Why submissions are refused, if that is for lack of room. This follows the leader's own rule: its disk and log, and those of a
/// majority, need room. A follower with a full log gets nothing new only while the others keep up.
pub fn refusal(pods: &BTreeMap<u32, PodView>, raft: &Raft<'_>) -> Option<Lack> {
    if majority_needs_disk_space(pods, raft) {
        return Some(Lack::Disk);
    }
    let (_, leader) = raft.leader?;
    let lack_of = |member: &Member| lack(status_of(pods, member)?);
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
        let cases: [(&str, Change, Option<Lack>); 10] = [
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
                "two disks, while a follower responds only to the leader",
                |world| {
                    (2..=3).for_each(|node| world.status(node, |status| status.disk_full = true));
                    world.pod(4).node = None;
                },
                None,
            ),
            (
                "all disks, without a leader and with the data of another cluster",
                |world| {
                    (1..=5).for_each(|node| world.status(node, |status| status.disk_full = true));
                    world.status(1, |status| status.set_role(raftlog_proto::v1::Role::Follower));
                    world.status(5, |status| status.cluster_id += 1);
                },
                None,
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
