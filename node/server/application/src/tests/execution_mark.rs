//! Execution progress marks (`executeOn: leader`).

use super::*;
use crate::OwnEntry;

impl RaftTestCluster {
    /// Reports that a member's replicator has executed `through`; returns whether the member appends a mark.
    fn mark(&mut self, n: u64, through: u64) -> bool {
        let now = self.now;
        let raft = self.raft(n);
        let before = raft.log().last();
        let through = OperationIndex(through);
        let marks = raft
            .append_own(
                now,
                OwnEntry::Mark {
                    through,
                    parked: None,
                },
            )
            .is_ok()
            && raft.log().last() != before;
        self.flush(n);
        self.deliver();
        marks
    }

    fn marks(&self) -> Vec<u64> {
        self.members
            .values()
            .map(|raft| raft.execution_mark().0)
            .collect()
    }
}

#[test]
fn mark_counts_once_committed_and_covers_committed_operations_only() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    for request in 1..=3 {
        cluster.submit(leader, request);
    }
    assert!(!cluster.mark(leader, 4), "operation 4 is not committed");
    assert!(!cluster.mark(follower, 1), "a follower appends no mark");
    assert!(cluster.mark(leader, 2));
    assert!(!cluster.mark(leader, 2), "the log already has that mark");
    assert!(!cluster.mark(leader, 1));
    assert_eq!(cluster.marks(), [2; 3]);
    // Only one mark is uncommitted at a time.
    cluster.isolated = cluster.followers(leader).into_iter().collect();
    assert!(cluster.mark(leader, 3));
    assert_eq!(cluster.members[&leader].execution_mark(), OperationIndex(2));
    assert!(cluster.members[&leader].is_marking_execution());
    cluster.submit(leader, 4);
    assert!(!cluster.mark(leader, 3));
    cluster.isolated.clear();
    cluster.run(SECOND);
    assert_eq!(cluster.marks(), [3; 3]);
    assert!(cluster.mark(leader, 4));
}

#[test]
fn next_leader_continues_after_the_committed_mark() {
    let mut cluster = RaftTestCluster::new(3);
    let old = cluster.elect();
    for request in 1..=3 {
        cluster.submit(old, request);
    }
    assert!(cluster.mark(old, 1));
    // The partitioned leader's mark is truncated.
    cluster.isolated.insert(old);
    let term = cluster.members[&old].term();
    assert!(cluster.mark(old, 3) && cluster.members[&old].is_marking_execution());
    let new = cluster.elect();
    assert_eq!(
        cluster.members[&old].executes_in(),
        None,
        "the old leader has no quorum"
    );
    assert_eq!(
        (
            cluster.marks(),
            cluster.members[&new].executes_in().is_some_and(|t| t > term)
        ),
        (vec![1; 3], true)
    );
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    let replicated_state = cluster.members[&old].log().replicated_state();
    assert_eq!(replicated_state.executed_through, OperationIndex(1), "rewound");
    // Marks survive a restart of all members.
    for n in 1..=3 {
        cluster.restart(n);
    }
    cluster.elect();
    assert_eq!(cluster.marks(), [1; 3]);
}

#[test]
fn leader_executes_only_after_a_commit_and_not_during_a_transfer() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    assert!(cluster.members[&leader].executes_in().is_some());
    assert!(
        cluster
            .members
            .values()
            .filter(|raft| raft.executes_in().is_some())
            .count()
            == 1
    );
    // The new leader commits nothing yet.
    cluster.lost = |message| matches!(message.body, ReplicaMessageBody::AppendEntriesResponse(_));
    let target = cluster.followers(leader)[0];
    let now = cluster.now;
    let node = NodeNumber::try_from(target).unwrap();
    cluster.raft(leader).transfer_leadership(now, 9, Some(node));
    assert_eq!(
        cluster.members[&leader].executes_in(),
        None,
        "a transfer is in progress"
    );
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(target));
    assert_eq!(cluster.members[&target].executes_in(), None);
    cluster.lost = |_| false;
    cluster.run(SECOND);
    assert!(cluster.members[&target].executes_in().is_some());
}
