//! Leadership transfer (thesis 3.10).

use super::*;

#[test]
fn t3_10_transfer_needs_no_election_timeout() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    let target = cluster.followers(leader)[1];
    let now = cluster.now;
    cluster
        .raft(leader)
        .transfer_leadership(now, 7, Some(NodeNumber::try_from(target).unwrap()));
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(cluster.now, now);
    assert_eq!(cluster.leader(), Some(target));
    assert_eq!(
        cluster.members[&target].elected_by(),
        Some(ElectionCause::Transfer)
    );
    assert_eq!(cluster.transferred[&7], Ok(id(target)));
}

#[test]
fn t3_10_transfer_to_an_unreachable_member_is_given_up() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let target = cluster.followers(leader)[0];
    cluster.isolated.insert(target);
    let now = cluster.now;
    cluster
        .raft(leader)
        .transfer_leadership(now, 7, Some(NodeNumber::try_from(target).unwrap()));
    cluster.submit(leader, 1);
    assert!(matches!(
        cluster.responses[&1],
        Err(ProposalRejection::NotAppended(_))
    ));
    cluster.run(Duration::from_millis(1_500));
    assert_eq!(
        cluster.transferred[&7],
        Err(LeadershipTransferRejection::TimedOut)
    );
    cluster.submit(leader, 2);
    assert_eq!(cluster.index_of(2), 1);
    let now = cluster.now;
    cluster.raft(leader).transfer_leadership(now, 8, Some(9));
    cluster.flush(leader);
    assert_eq!(
        cluster.transferred[&8],
        Err(LeadershipTransferRejection::NoTarget)
    );
}
