//! `raftctl health`, `explain` and the web UI agree with each other, and with what a client gets.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use serde_json::Value;

use crate::console;
use crate::explain::explained;

#[test_support::test]
async fn cluster_is_unavailable_while_all_disks_are_full() {
    let volumes = TestVolume::mount_each(3, 64);
    let mut options = TestClusterConfig::quick()
        .of(3)
        .with_node_flags(&["--snapshot-every-bytes", "16MiB"]);
    options.volumes = volume::directories(&volumes);
    let cluster = TestCluster::start(options).await;
    for volume in volumes.values() {
        volume.fill(0);
    }
    eventually("a refusal", async || {
        let operation = vec![b'.'; 512 << 10];
        let response = cluster
            .raftctl_with(&["submit", "--timeout", "1s", "--file", "-"], &operation)
            .await;
        let error = response.stderr.concat();
        (response.code == 3 && error.contains("disk"))
            .then_some(())
            .ok_or(error)
    })
    .await;
    cluster
        .raftctl(&["health", "--available"])
        .await
        .expect(1, &["unavailable", "full"]);
    let explanation = cluster.raftctl(&["explain"]).await.text();
    assert!(explanation.contains("refused with DISK_FULL"), "{explanation}");
    for volume in volumes.values() {
        volume.free_space();
    }
    cluster
        .raftctl(&["health", "--wait", "--available"])
        .await
        .expect(0, &[]);
}

#[test_support::test]
async fn killed_leader_is_not_named_while_its_followers_still_wait_for_it() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("5s..6s", "100ms").of(3)).await;
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0"]);
    let page = console::address_of_page(&mut ui).await;
    let leader = cluster.leader().await;
    cluster.node(leader).kill().await;
    let health = cluster.raftctl(&["health", "--available", "-o", "json"]).await;
    let report: Value = serde_json::from_str(&health.text()).expect("-o json is JSON");
    let state = console::state(&page).await.expect("the page answers");
    // On a busy host, the others may have elected a leader by now.
    for report in [&report, &state] {
        assert_ne!(report["leader"], leader, "{report}");
        let continues = report.to_string().contains("Writes continue");
        assert!(!continues || report["leader"].is_u64(), "{report}");
    }
    assert!(health.code == 1 || report["leader"].is_u64(), "{report}");
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn executor_that_hangs_is_reported() {
    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--executor",
        "exec",
        "--attempt-timeout",
        "1h",
        "--exec-command",
        r#"["sleep", "3600"]"#,
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let cluster = TestCluster::start(options).await;
    cluster
        .submit(1, "hangs")
        .await
        .expect("commits need no executor");
    cluster
        .submit(1, "waits")
        .await
        .expect("commits need no executor");
    explained(&cluster, &[], &["execution-stalled"]).await;
    cluster
        .raftctl(&["health"])
        .await
        .expect(1, &["degraded", "at operation 1"]);
}

#[test_support::test]
async fn replicators_with_different_settings_are_reported() {
    let mut options = TestClusterConfig::quick().of(3);
    options
        .replicator_flags
        .extend(["--execute-on", "leader"].map(str::to_owned));
    let mut cluster = TestCluster::prepare(options).await;
    cluster
        .replicator(3)
        .change_arguments(|flag| if flag == "leader" { "every-node" } else { flag }.to_owned());
    cluster.start_all();
    explained(&cluster, &[], &["executors-differ"]).await;
    cluster
        .raftctl(&["health"])
        .await
        .expect(1, &["every-node on node 3"]);
}
