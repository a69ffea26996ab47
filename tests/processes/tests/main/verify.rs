//! `raftctl verify`: logs that differ although all checksums are valid.

use std::path::Path;

use bytes::{Buf, Bytes};
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_history::OperationRecord;
use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::running_hash;

use crate::forged;

const OPERATIONS: u64 = 40;
const FORGED: u64 = 17;
/// Offset of the positions in a replicator's state at feature level 3, the first of which is the commit position.
const POSITIONS: usize = 34;

/// Changes an operation in the log of a stopped replicator, and all later hashes and checksums to match, so
/// that the replicator itself cannot detect it.
fn forge(directory: &Path, index: u64, change: fn(&mut OperationRecord)) {
    forged::rewrite(directory, |operations: &mut Vec<OperationRecord>, state| {
        let mut hash = 0;
        let mut attributes_hash = 0;
        for record in operations.iter_mut() {
            if record.0.index == OperationIndex(index) {
                change(record);
            }
            let operation = &mut record.0;
            hash = running_hash(hash, operation.index, operation.term, &operation.data);
            operation.running_hash = hash;
            let attributes = operation.attributes.as_mut().expect("feature level 3");
            attributes_hash = attributes.expected_hash(attributes_hash);
            attributes.hash = attributes_hash;
        }
        let committed = state.slice(POSITIONS..).get_u64_le();
        assert!(committed >= index, "it is committed there");
        *state = with_hashes_of(operations, state);
    });
}

/// The replicator's state has three positions, each an index, a term, a running hash and an attributes hash.
fn with_hashes_of(operations: &[OperationRecord], state: &Bytes) -> Bytes {
    let head = state.slice(..POSITIONS);
    let mut rest = state.slice(POSITIONS..);
    let mut forged = head.to_vec();
    for _ in 0..3 {
        let [index, term, _, _] = [(); 4].map(|()| rest.get_u64_le());
        let (hash, attributes_hash) = operations
            .iter()
            .find(|OperationRecord(operation)| operation.index == OperationIndex(index))
            .and_then(|OperationRecord(operation)| {
                Some((operation.running_hash, operation.attributes.as_ref()?.hash))
            })
            .unwrap_or_default();
        for number in [index, term, hash, attributes_hash] {
            forged.extend(number.to_le_bytes());
        }
    }
    forged.extend(rest);
    forged.into()
}

#[test_support::test]
async fn verify_reports_the_first_different_operation() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let lines: Vec<String> = (1..=OPERATIONS)
        .map(|number| format!("number {number}"))
        .collect();
    let lines = lines.join("\n");
    let submitted = cluster
        .raftctl_with(&["submit", "--stdin"], lines.as_bytes())
        .await;
    submitted.expect(0, &[]);
    cluster.settled_logs(&cluster.numbers()).await;
    let equal = cluster.raftctl(&["verify"]).await;
    equal.expect(0, &[]);
    assert_eq!(
        equal.text().trim(),
        "equal up to index 40 on 3 of 3 replicators; 3 of 3 nodes agree\nall chunks of nodes 1, 2 and 3 are intact"
    );

    cluster.replicator(2).kill().await;
    let address = cluster.replicator_address(2).to_string();
    let incomplete = cluster.raftctl(&["verify"]).await;
    incomplete.expect(1, &["not everything", &address]);
    assert!(
        incomplete.text().contains("on 2 of 3 replicators"),
        "{incomplete:?}"
    );
    cluster.replicator(2).start();

    // A graceful stop records the commit index. The node would replace operations that are not known to be committed.
    cluster.replicator(3).terminate().await;
    forge(cluster.replicator(3).directory(), FORGED, |record| {
        record.0.data = "forged".into();
    });
    cluster.replicator(3).start();
    cluster.wait_until_unready(3, &["q4node3 is not connected"]).await;
    cluster.wait_until_nodes_are_ready(&[1, 2]).await;
    eventually("the error of node 3", async || {
        let said = cluster.node(3).outputs().concat();
        let told = said
            .iter()
            .any(|line| line.contains("other operations up to index 40") && line.contains("raftctl verify"));
        told.then_some(()).ok_or_else(|| format!("{said:#?}"))
    })
    .await;
    let different = eventually("the replicator to serve its log", async || {
        let verified = cluster.raftctl(&["verify"]).await;
        if verified.text().contains("forged") {
            Ok(verified)
        } else {
            Err(format!("{verified:?}"))
        }
    })
    .await;
    different.expect(
        1,
        &["from index 17 on", "minority: 3", "replicator of node 3, move"],
    );
    for part in ["on 2 of 3 replicators", "3 of 3 nodes agree", "number 17"] {
        assert!(different.text().contains(part), "{part}: {different:?}");
    }
    let told = cluster.raftctl(&["verify", "-o", "json"]).await;
    told.expect(1, &["index 17"]);
    let told: serde_json::Value = serde_json::from_slice(&told.stdout).expect("JSON");
    assert_eq!(told["differences"][0]["index"], FORGED, "{told}");
    assert_eq!(told["differences"][0]["sides"][1]["nodes"][0], 3, "{told}");

    cluster.replicator(3).kill().await;
    cluster.replicator(3).delete_directory();
    cluster.replicator(3).start();
    cluster.wait_until_ready().await;
    cluster.settled_logs(&cluster.numbers()).await;
    cluster.raftctl(&["verify"]).await.expect(0, &[]);

    // The running hash does not cover a subject.
    cluster.replicator(3).terminate().await;
    forge(cluster.replicator(3).directory(), 9, |record| {
        record.0.attributes.as_mut().unwrap().envelope = EncodedSubjectAndHeaders::new("forged", []).unwrap();
    });
    cluster.replicator(3).start();
    let different = eventually("the other subject to be found", async || {
        let verified = cluster.raftctl(&["verify"]).await;
        if verified.text().contains("subject forged") {
            Ok(verified)
        } else {
            Err(format!("{verified:?}"))
        }
    })
    .await;
    different.expect(1, &["from index 9 on", "minority: 3"]);
}
