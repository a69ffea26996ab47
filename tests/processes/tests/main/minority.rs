//! A node whose log differs from that of the majority stops by itself, and rejoins by `raftctl member replace`.

use std::path::Path;

use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;

use crate::forged;

/// Changes an operation in the log of a stopped node, and all later running hashes and checksums to match, so that the
/// node itself cannot detect it. Returns the last running hash.
fn forge(directory: &Path, index: u64) -> u64 {
    let mut last = 0;
    forged::rewrite(directory, |entries: &mut Vec<LogEntry>, _| {
        let mut replicated_state = ReplicatedState::default();
        for entry in entries.iter_mut() {
            let mut payload = entry.payload.clone();
            if let (true, Payload::Submission(submission)) =
                (entry.operation_index == OperationIndex(index), &mut payload)
            {
                submission.operations =
                    SubmissionOperations::new(&[(EncodedSubjectAndHeaders::default(), "forged".into())])
                        .unwrap();
            }
            *entry = replicated_state.next_entry(entry.log_index, entry.term, payload);
            replicated_state.apply(entry);
        }
        last = replicated_state.running_hash;
    });
    last
}

async fn submit(cluster: &TestCluster, operations: std::ops::RangeInclusive<u32>) {
    let lines: Vec<String> = operations.map(|number| format!("number {number}")).collect();
    let lines = lines.join("\n");
    let submitted = cluster
        .raftctl_with(&["submit", "--stdin"], lines.as_bytes())
        .await;
    submitted.expect(0, &[]);
}

#[test_support::test]
async fn a_node_with_a_different_log_stops_and_rejoins_by_replacement() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    submit(&cluster, 1..=40).await;
    cluster.settled_logs(&cluster.numbers()).await;
    let leader = cluster.leader().await;
    let corrupt = cluster.others(&[leader])[0];
    let healthy = cluster.others(&[corrupt]);
    for more in [false, true] {
        // In the second round, operations are written while the node is down.
        cluster.node(corrupt).terminate().await;
        let forged = forge(cluster.node(corrupt).directory(), 17);
        if more {
            submit(&cluster, 41..=80).await;
        }
        let right = cluster.status(leader).await.expect("it runs");
        cluster.node(corrupt).start();
        let ended = cluster.node(corrupt).process().wait().await;
        assert_eq!(ended.code(), Some(1));
        let said = cluster.node(corrupt).process().stderr();
        let line = said.last().expect("it prints the reason");
        let replace = format!("raftctl member replace {corrupt}");
        for part in [
            "up to index 40",
            "running hash",
            &format!("{forged:016x}"),
            &replace,
        ] {
            assert!(line.contains(part), "no {part} in {line}");
        }
        if !more {
            let hash = right.commit_hash.expect("all is committed");
            assert!(line.contains(&format!("{hash:016x}")), "{line}");
        }
        cluster.wait_until_nodes_are_ready(&healthy).await;
    }

    cluster.node(corrupt).delete_directory();
    cluster.node(corrupt).start();
    cluster
        .wait_until_unready(corrupt, &["does not list member"])
        .await;
    let replaced = cluster
        .raftctl(&["member", "replace", &corrupt.to_string()])
        .await;
    replaced.expect(0, &[]);
    cluster.wait_until_ready().await;
    submit(&cluster, 81..=100).await;
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert!(logs.values().all(|log| log.len() == 100));
    cluster.raftctl(&["verify"]).await.expect(0, &[]);
}
