//! Check-quorum: a leader without a quorum steps down (thesis 6.2).

use super::*;

#[test]
fn t6_2_leader_without_a_quorum_steps_down() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    cluster.isolated.extend(&cluster.followers(leader)[..3]);
    cluster.submit(leader, 1);
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::LeadershipLost));
    let now = cluster.now;
    assert!(!cluster.members[&leader].has_live_leader(now));
    cluster.submit(leader, 2);
    assert_eq!(
        cluster.responses[&2],
        Err(ProposalRejection::NotLeader { leader: None })
    );
}

#[test]
fn t6_2_leader_steps_down_first_after_a_suspension() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.now = cluster.now + Duration::from_secs(10);
    cluster.submit(leader, 1);
    assert_eq!(
        cluster.responses[&1],
        Err(ProposalRejection::NotLeader { leader: None }),
        "before any timer has run"
    );
}
