//! Admission of proposals: order within a stream, and limits.

use super::*;

#[test]
fn rejected_operation_ends_its_stream() {
    let mut cluster = RaftTestCluster::new(1);
    let leader = cluster.elect();
    let mut submit = |request, data: &'static str| {
        let operation = PlainOperation {
            data: data.into(),
            session: None,
        };
        let now = cluster.now;
        cluster
            .raft(leader)
            .submit(now, plain(request, Some(5), operation));
        cluster.flush(leader);
        cluster.responses[&request].clone()
    };
    assert!(submit(1, "a").is_ok());
    assert!(matches!(
        submit(2, ""),
        Err(ProposalRejection::InvalidOperation(_))
    ));
    assert!(matches!(submit(3, "c"), Err(ProposalRejection::NotAppended(_))));
}

#[test]
fn uncommitted_bytes_are_bounded() {
    let mut cluster = RaftTestCluster::with(3, |config| config.uncommitted_bytes_max = 500);
    let leader = cluster.elect();
    cluster.isolated.extend(&cluster.followers(leader));
    for request in 1..=20 {
        cluster.submit(leader, request);
    }
    assert_eq!(cluster.responses[&20], Err(ProposalRejection::Backpressure));
    assert!(cluster.members[&leader].log().uncommitted_bytes() < 700);
}

#[test]
fn entries_that_wait_for_the_leaders_disk_are_bounded() {
    let mut cluster = RaftTestCluster::with(3, |config| {
        config.uncommitted_bytes_max = 1_000;
        config.recent_bytes_max = 1_000;
    });
    let leader = cluster.elect();
    cluster.stall(leader);
    for request in 1..=100 {
        cluster.submit(leader, request);
    }
    assert!(cluster.responses[&1].is_ok());
    assert_eq!(cluster.responses[&100], Err(ProposalRejection::Backpressure));
    assert!(cluster.members[&leader].log().recent_bytes() < 2_200);
    cluster.resume_disk(leader);
    cluster.submit(leader, 101);
    assert!(cluster.responses[&101].is_ok());
}

#[test]
fn leader_rejects_proposals_while_its_disk_is_full() {
    let mut cluster = RaftTestCluster::new(1);
    let leader = cluster.elect();
    let now = cluster.now;
    cluster.raft(leader).set_disk_full(now, true);
    cluster.submit(leader, 1);
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::DiskFull));
    cluster.raft(leader).set_disk_full(now, false);
    cluster.submit(leader, 2);
    assert_eq!(cluster.index_of(2), 1);
}

#[test]
fn leader_rejects_proposals_while_its_log_is_full() {
    let mut cluster = RaftTestCluster::new(1);
    let leader = cluster.elect();
    let now = cluster.now;
    cluster.raft(leader).set_log_full(now, true);
    cluster.submit(leader, 1);
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::LogFull));
    cluster.raft(leader).set_log_full(now, false);
    cluster.submit(leader, 2);
    assert_eq!(cluster.index_of(2), 1);
}
