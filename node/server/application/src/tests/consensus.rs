//! The duties that consensus leaves to its application. The scenarios of consensus rely on a toy application for them.

use raftlog_raft::log::RaftEntry as _;
use raftlog_raft::membership::change::MemberChangeStep;

use super::*;

#[test]
fn leader_without_a_quorum_gives_up_its_proposals() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.isolated.extend(cluster.followers(leader));
    cluster.submit(leader, 1);
    cluster.run(3 * SECOND);
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::LeadershipLost));
    cluster.submit(leader, 2);
    assert_eq!(
        cluster.responses[&2],
        Err(ProposalRejection::NotLeader { leader: None })
    );
}

#[test]
fn leader_refuses_proposals_after_a_suspension_before_any_timer_has_run() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.now = cluster.now + 10 * SECOND;
    cluster.submit(leader, 1);
    assert_eq!(
        cluster.responses[&1],
        Err(ProposalRejection::NotLeader { leader: None })
    );
}

#[test]
fn leader_refuses_proposals_while_it_hands_over() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let target = cluster.followers(leader)[0];
    cluster.isolated.insert(target);
    let now = cluster.now;
    cluster
        .raft(leader)
        .transfer_leadership(now, 7, Some(voter_config(target).node));
    cluster.submit(leader, 1);
    assert!(matches!(
        cluster.responses[&1],
        Err(ProposalRejection::NotAppended(_))
    ));
    cluster.run(2 * SECOND);
    cluster.submit(leader, 2);
    assert_eq!(cluster.index_of(2), 1);
}

#[test]
fn uncommitted_configuration_is_in_force_until_it_is_truncated() {
    let mut cluster = RaftTestCluster::new(3);
    let old = cluster.elect();
    cluster.isolated.insert(old);
    cluster.change(old, 1, &[MemberChangeStep::AddLearner(voter_config(4))]);
    cluster.submit(old, 1);
    assert_eq!(cluster.membership_summary(old), "voters 1, 2, 3 and learners 4");
    assert_eq!(cluster.members[&old].committed_configuration(), &configuration(3));
    let new = cluster.elect();
    cluster.submit(new, 2);
    cluster.isolated.clear();
    cluster.run(3 * SECOND);
    let state = |n: u64| cluster.members[&n].log().replicated_state();
    assert_eq!(state(old).configuration, configuration(3));
    assert_eq!(state(old), state(new));
}

#[test]
fn follower_takes_over_the_state_in_a_snapshot() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let lagging = cluster.followers(leader)[0];
    cluster.isolated.insert(lagging);
    cluster.submit(leader, 1);
    let snapshot = cluster.compact(leader);
    cluster.submit(leader, 2);
    cluster.isolated.clear();
    cluster.run(SECOND);
    assert_eq!(
        cluster.install(lagging, snapshot),
        Some(raftlog_raft::SnapshotInstallOutcome::LogReplaced)
    );
    let state = |n: u64| cluster.members[&n].log().replicated_state();
    assert_eq!(state(lagging), state(leader));
}

#[test]
fn entry_with_other_data_or_another_index_is_not_intact_and_not_appended() {
    let mut log = ReplicaLog::new(ReplicatedState::new(configuration(3)), 1 << 20);
    let payload = |data: &'static str| {
        Payload::Operation(PlainOperation {
            data: data.into(),
            session: None,
        })
    };
    let entry = log
        .replicated_state()
        .next_entry(LogIndex(1), Term(1), payload("op"));
    for damaged in [
        LogEntry {
            payload: payload("oq"),
            ..entry.clone()
        },
        LogEntry {
            running_hash: 1,
            ..entry.clone()
        },
        LogEntry {
            operation_index: OperationIndex(9),
            ..entry.clone()
        },
    ] {
        assert!(!damaged.is_intact(log.base(), None), "{damaged:?}");
        assert!(log.append(damaged).is_err());
    }
    assert!(entry.is_intact(log.base(), None));
    assert_eq!(log.append(entry), Ok(()));
}
