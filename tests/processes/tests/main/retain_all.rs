//! Clusters that keep their whole history.

use std::collections::BTreeMap;

use processes::api;
use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig};
use processes::http;
use processes::released::ReleasedBinaries;
use processes::volume::{self, TestVolume};
use processes::wait::eventually;

/// Without the flag, the executor of each new member would start from a snapshot.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn history_survives_the_replacement_of_every_member() {
    let flags = ["--snapshot-every-operations", "100"];
    let options = TestClusterConfig::quick()
        .of(3)
        .with_retain_all()
        .with_node_flags(&flags);
    let mut cluster = TestCluster::start(options).await;
    let load = cluster.load("history", 4, 5);
    cluster
        .wait_for_all("all nodes to take several snapshots", |status| {
            status.snapshot_index >= 400
        })
        .await;

    for node in 1..=3 {
        cluster.node(node).kill().await;
        cluster.replicator(node).kill().await;
        cluster.node(node).delete_directory();
        cluster.replicator(node).delete_directory();
        cluster.start_all();
        cluster.wait_until_unready(node, &["does not list member"]).await;
        let replaced = cluster.raftctl(&["member", "replace", &node.to_string()]).await;
        replaced.expect(0, &[]);
        cluster.wait_until_nodes_are_ready(&[node]).await;
        load.wait_for_acknowledgements(200).await;
    }
    // A replicator that loses its directory gets the history from its node, also after a restart of that node.
    cluster.node(1).kill().await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).delete_directory();
    cluster.start_all();
    cluster.wait_until_ready().await;

    let acknowledged = load.stop().await;
    let log = cluster.check_history(&acknowledged).await;
    assert_eq!(log.first().map(|first| first.index), Some(1));
    for node in 1..=3 {
        let status = cluster.status(node).await.expect("it runs");
        let replicator = status.replicator.expect("it has a replicator");
        assert_eq!((status.retain_all, status.first_index), (true, 1));
        assert_eq!((replicator.retain_all, replicator.first_index), (true, 1));
        for (port, line) in [
            (cluster.http_port(node), "raftlog_node_retain_all 1"),
            (
                cluster.replicator_http_port(node),
                "raftlog_replicator_retain_all 1",
            ),
        ] {
            let metrics = http::get(port, "/metrics").await.expect("it runs").body;
            assert!(metrics.lines().any(|found| found == line), "{line}");
        }
    }
}

const FLAG: &str = "--retain-all";
/// A placeholder for the flag in the arguments, which changes nothing.
const NO_FLAG: &str = "--log-format=plain";

/// Members with the flag, one by default, each of which takes a snapshot every 10 operations.
fn with_flag(volumes: &BTreeMap<u32, TestVolume>) -> TestClusterConfig {
    let flags = [FLAG, "--snapshot-every-operations", "10"];
    let mut options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    options.replicator_flags.push(FLAG.to_owned());
    options.volumes = volume::directories(volumes);
    options
}

/// Restarts the node and its replicator after a change of each, which also gets the name of its binary.
async fn restart(cluster: &mut TestCluster, change: impl Fn(&mut RestartableProcess, &'static str)) {
    cluster.kill_all().await;
    change(cluster.node(1), "raft-node");
    change(cluster.replicator(1), "raft-replicator");
    cluster.start_all();
    cluster.wait_until_ready().await;
}

fn replace_flag(program: &mut RestartableProcess, old: &str, new: &str) {
    program.change_arguments(|argument| if argument == old { new } else { argument }.to_owned());
}

/// Whether the node and its replicator keep everything.
async fn settings(cluster: &TestCluster) -> (bool, bool) {
    let status = cluster.status(1).await.expect("it runs");
    (
        status.retain_all,
        status.replicator.expect("it is ready").retain_all,
    )
}

/// Whether the directories of the node and its replicator remember the flag.
fn files(cluster: &mut TestCluster) -> (bool, bool) {
    let has_file = |program: &RestartableProcess| program.directory().join("retain-all").exists();
    (has_file(cluster.node(1)), has_file(cluster.replicator(1)))
}

/// Submits until the node has taken three more snapshots, and returns the first index of its log.
async fn first_index_after_snapshots(cluster: &TestCluster) -> u64 {
    let before = cluster.status(1).await.expect("it runs").commit_index;
    eventually("three snapshots", async || {
        for _ in 0..10 {
            cluster
                .submit(1, "event")
                .await
                .map_err(|error| error.to_string())?;
        }
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        let is_done = status.snapshot_index > before + 30;
        is_done
            .then_some(status.first_index)
            .ok_or_else(|| format!("{status:?}"))
    })
    .await
}

#[test_support::test]
async fn flag_is_remembered_until_it_is_set_to_false() {
    let mut cluster = TestCluster::start(with_flag(&BTreeMap::new())).await;
    restart(&mut cluster, |program, _| replace_flag(program, FLAG, NO_FLAG)).await;
    assert_eq!(settings(&cluster).await, (true, true));
    assert_eq!(first_index_after_snapshots(&cluster).await, 1);
    assert_eq!(files(&mut cluster), (true, true));

    // The operator turns `--retain-all` off by environment variables.
    let variables = ["env", "RAFT_RETAIN_ALL=false", "REPLICATOR_RETAIN_ALL=false"];
    restart(&mut cluster, |program, _| {
        program.launch_with(variables.map(str::to_owned).to_vec());
    })
    .await;
    assert_eq!(settings(&cluster).await, (false, false));
    assert_eq!(files(&mut cluster), (false, false));
    assert!(first_index_after_snapshots(&cluster).await > 1);

    // Without any flag, the member keeps its history again, but only the flag writes the files.
    restart(&mut cluster, |program, _| program.launch_with(Vec::new())).await;
    assert_eq!(settings(&cluster).await, (true, true));
    assert_eq!(files(&mut cluster), (false, false));

    restart(&mut cluster, |program, _| replace_flag(program, NO_FLAG, FLAG)).await;
    assert_eq!(settings(&cluster).await, (true, true));
    assert_eq!(files(&mut cluster), (true, true));
    restart(&mut cluster, |program, _| {
        replace_flag(program, FLAG, "--retain-all=false");
    })
    .await;
    assert_eq!(settings(&cluster).await, (false, false));
}

/// Returns the index of the operation. The session lets it retry through an election.
async fn submit_once(cluster: &TestCluster, session: &str, data: Vec<u8>) -> u64 {
    eventually("an operation to be appended", async || {
        let response = api::submit_in_session(cluster.port(2), session, 1, data.clone()).await;
        response.map(|it| it.index).map_err(|status| status.to_string())
    })
    .await
}

/// The directories remember the flag, and the logs have continued in their reserves.
#[test_support::test]
async fn the_last_release_opens_the_directories_and_leaves_the_flag_remembered() {
    let released = ReleasedBinaries::unpack();
    let volumes = TestVolume::mount_each(1, 64);
    // A member alone would refuse the operation as soon as it has measured its volume. The other two accept it in any case.
    let mut cluster = released.start_upgraded(with_flag(&volumes).of(3)).await;
    cluster.make_leader(2).await;
    assert_eq!(first_index_after_snapshots(&cluster).await, 1);
    let reserve = cluster.node(1).directory().join("reserve-segment");
    assert!(reserve.exists());
    volumes[&1].fill(0);
    let last = submit_once(&cluster, "long", vec![b'.'; 1 << 20]).await;
    eventually("the log to continue in its reserve", async || {
        (!reserve.exists()).then_some(()).ok_or("it is unused".to_owned())
    })
    .await;
    cluster.wait_until_executed(last).await;
    cluster.kill_all().await;
    volumes[&1].free_space();

    restart(&mut cluster, |program, binary| {
        program.install_from(&released.path(binary));
    })
    .await;
    assert_eq!(first_index_after_snapshots(&cluster).await, 1);
    let end = submit_once(&cluster, "end", b"end".to_vec()).await;
    cluster.wait_until_executed(end).await;
    let history = api::read_log(cluster.replicator_port(1))
        .await
        .expect("it is ready");
    assert_eq!(history.len() as u64, end);

    restart(&mut cluster, |program, binary| {
        program.install(binary);
        replace_flag(program, FLAG, NO_FLAG);
    })
    .await;
    assert_eq!(settings(&cluster).await, (true, true));
    assert_eq!(
        api::read_log(cluster.replicator_port(1))
            .await
            .expect("it is ready"),
        history
    );
}
