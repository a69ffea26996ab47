//! A cluster of the last release without flags has dropped events, and the histories of its members begin at different indexes.

use std::collections::BTreeMap;
use std::time::Duration;

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::history::{AckedOperation, ObservedReplicatorOperation};
use processes::load::WriteWorkload;
use processes::released::{ReleasedBinaries, install_current, upgrade_at_once};
use processes::volume::{self, TestVolume};
use processes::wait::{eventually, holds_for};
use raftlog_client::{Append, NewOperation, Options};
use raftlog_proto::v1::{GetLogStatusRequest, HistoryState};

use super::{RELEASED_LEVEL, raise_by_command, steady};

/// The member with the longest history.
const OLDEST: u32 = 1;
const MIDDLE: u32 = 2;
/// The member with the shortest history.
const NEWEST: u32 = 3;

/// The first operation that a member's replicator serves.
async fn first_index(cluster: &TestCluster, member: u32) -> u64 {
    eventually("the status of a replicator", async || {
        let mut log = api::operation_log(cluster.replicator_address(member));
        let status = api::call(log.get_log_status(GetLogStatusRequest::default())).await;
        status.map(|it| it.first_index).map_err(|it| it.to_string())
    })
    .await
}

async fn first_indexes(cluster: &TestCluster) -> [u64; 3] {
    [
        first_index(cluster, OLDEST).await,
        first_index(cluster, MIDDLE).await,
        first_index(cluster, NEWEST).await,
    ]
}

/// Waits until a member is ready, and returns all that its replicator serves. Its node has to report the same first index.
async fn history(cluster: &mut TestCluster, member: u32) -> Vec<ObservedReplicatorOperation> {
    cluster.wait_until_nodes_are_ready(&[member]).await;
    eventually(&format!("the history of member {member}"), async || {
        let log = api::read_retained(cluster.replicator_address(member)).await;
        let log = log.map_err(|status| status.to_string())?;
        let status = cluster.status(member).await.map_err(|it| it.to_string())?;
        let first = log.first().ok_or("it is empty")?.index;
        // A node of the last release reports where its own log begins.
        if status.retain_all && status.first_index != first {
            return Err(format!("it begins at {first}, but the node says {status:?}"));
        }
        Ok(log)
    })
    .await
}

/// Checks that a member serves `expected` from `first` on, and nothing earlier.
async fn assert_history(
    cluster: &mut TestCluster,
    member: u32,
    first: u64,
    expected: &[ObservedReplicatorOperation],
) {
    let log = history(cluster, member).await;
    assert_eq!(log[0].index, first, "the first index of member {member}");
    let start = expected.partition_point(|operation| operation.index < first);
    assert!(
        log.starts_with(&expected[start..]),
        "member {member} has other operations"
    );
}

async fn stop(cluster: &mut TestCluster, member: u32) {
    assert!(cluster.node(member).terminate().await.success());
    assert!(cluster.replicator(member).terminate().await.success());
}

fn start(cluster: &mut TestCluster, member: u32) {
    cluster.replicator(member).start();
    cluster.node(member).start();
}

async fn empty_replicator(cluster: &mut TestCluster, member: u32) {
    cluster.replicator(member).kill().await;
    cluster.replicator(member).delete_directory();
    cluster.replicator(member).start();
}

async fn replace(cluster: &mut TestCluster, member: u32) {
    cluster.node(member).kill().await;
    cluster.node(member).delete_directory();
    empty_replicator(cluster, member).await;
    cluster.node(member).start();
    cluster
        .wait_until_unready(member, &["does not list member"])
        .await;
    let replace = ["member", "replace", &member.to_string(), "--timeout=80s"];
    cluster.raftctl(&replace).await.expect(0, &[]);
}

async fn add_member(cluster: &mut TestCluster) -> u32 {
    let member = cluster.prepare_new_node();
    start(cluster, member);
    cluster
        .wait_until_unready(member, &["waits to be bootstrapped or added"])
        .await;
    let address = cluster.address(member).to_string();
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    member
}

/// Appends one submission, and waits until these members have executed it, so that none falls behind the leader's log.
async fn append(
    cluster: &TestCluster,
    members: &[u32],
    operations: impl IntoIterator<Item = NewOperation>,
) -> u64 {
    let operations: Vec<_> = operations.into_iter().collect();
    let count = operations.len() as u64;
    let client = cluster.client(Options::default());
    let last = client.append(Append::new(operations)).await.unwrap().first_index + count - 1;
    for &member in members {
        cluster
            .wait_for(member, "the execution", |status| {
                api::executed_index(status) >= last
            })
            .await;
    }
    last
}

fn event(bytes: usize) -> NewOperation {
    let mut data = format!("{:016x} ", rand::random::<u64>()).into_bytes();
    data.resize(bytes, b'.');
    NewOperation::new(data).subject("orders/1")
}

async fn append_mebibytes(cluster: &TestCluster, mebibytes: u32) {
    for _ in 0..2 * mebibytes {
        append(cluster, &cluster.numbers(), (0..8).map(|_| event(64 << 10))).await;
    }
}

/// Appends until the nodes of these members have compacted all that was in their logs.
async fn compact(cluster: &TestCluster, members: &[u32]) {
    let last = append(cluster, members, [event(20)]).await;
    eventually("the nodes to compact their logs", async || {
        append(cluster, members, (0..5).map(|_| event(20))).await;
        for &member in members {
            let first = api::node_first_index(&cluster.status(member).await.unwrap());
            if first <= last {
                return Err(format!("the log of node {member} begins at {first}"));
            }
        }
        Ok(())
    })
    .await;
}

/// Lets the replicator of the last release begin after all that is in the log now.
async fn drop_history(cluster: &mut TestCluster, member: u32, running: &[u32]) {
    compact(cluster, running).await;
    empty_replicator(cluster, member).await;
    append(cluster, running, [event(20)]).await;
}

/// Starts three members of the last release. Each history begins after index 1, and before all logs of the nodes.
async fn start_staggered(release: &ReleasedBinaries) -> (TestCluster, [u64; 3]) {
    let options = steady(3).with_node_flags(&["--snapshot-every-operations=10"]);
    let mut cluster = release.start(options).await;
    let all = cluster.numbers();
    for member in [OLDEST, MIDDLE, NEWEST] {
        drop_history(&mut cluster, member, &all).await;
    }
    compact(&cluster, &all).await;
    let first = first_indexes(&cluster).await;
    assert!(
        1 < first[0] && first[0] < first[1] && first[1] < first[2],
        "{first:?}"
    );
    (cluster, first)
}

/// Restarts each member with other binaries. Returns what each had when it was stopped.
async fn restart_each(
    cluster: &mut TestCluster,
    load: &WriteWorkload,
    install: impl Fn(&mut TestCluster, u32),
) -> BTreeMap<u32, Vec<ObservedReplicatorOperation>> {
    let mut histories = BTreeMap::new();
    for member in cluster.numbers() {
        histories.insert(member, history(cluster, member).await);
        stop(cluster, member).await;
        install(cluster, member);
        start(cluster, member);
        cluster.wait_until_ready().await;
        load.wait_for_acknowledgements(10).await;
    }
    histories
}

async fn assert_kept(cluster: &mut TestCluster, histories: &BTreeMap<u32, Vec<ObservedReplicatorOperation>>) {
    for (&member, had) in histories {
        assert_history(cluster, member, had[0].index, had).await;
    }
}

/// Checks that all members end with the same operations, and that those are the acknowledged ones.
async fn assert_members_agree(cluster: &TestCluster, acknowledged: &[AckedOperation]) {
    let logs = cluster.retained_logs().await;
    let longest = logs.values().max_by_key(|log| log.len()).unwrap();
    assert!(logs.values().all(|log| longest.ends_with(log)));
    for told in acknowledged {
        let found = longest.iter().find(|operation| operation.index == told.index);
        assert!(
            found.map_or(told.index < longest[0].index, |it| it.data == told.data),
            "{told:?}"
        );
    }
    cluster.raftctl(&["verify"]).await.expect(0, &[]);
}

/// The last release keeps a quarter of each volume, so volumes of different sizes give different first indexes.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn an_upgrade_hides_nothing_and_survives_lost_volumes_and_a_rollback() {
    let release = ReleasedBinaries::unpack();
    let sizes = [(OLDEST, 160), (MIDDLE, 128), (NEWEST, 96)];
    let volumes = BTreeMap::from(sizes.map(|(member, mebibytes)| (member, TestVolume::mount(mebibytes))));
    let options = TestClusterConfig {
        volumes: volume::directories(&volumes),
        ..steady(3)
    };
    let mut cluster = release.start(options).await;
    eventually("all replicators to drop events", async || {
        append_mebibytes(&cluster, 2).await;
        let first = first_indexes(&cluster).await;
        let differ = 1 < first[0] && first[0] < first[1] && first[1] < first[2];
        differ.then_some(()).ok_or(format!("they begin at {first:?}"))
    })
    .await;
    let load =
        WriteWorkload::start_with_pauses("load", &cluster.addresses(), 2, 1, Duration::from_millis(100));

    let before = restart_each(&mut cluster, &load, install_current).await;
    assert_kept(&mut cluster, &before).await;
    // With this much more, the last release would drop on every member.
    append_mebibytes(&cluster, 16).await;
    assert_kept(&mut cluster, &before).await;
    cluster.raftctl(&["health", "--wait"]).await.expect(0, &[]);

    let oldest = &before[&OLDEST];
    cluster.make_leader(MIDDLE).await;
    replace(&mut cluster, NEWEST).await;
    assert_history(&mut cluster, NEWEST, oldest[0].index, oldest).await;
    empty_replicator(&mut cluster, OLDEST).await;
    assert_history(&mut cluster, OLDEST, oldest[0].index, oldest).await;

    restart_each(&mut cluster, &load, |cluster, member| {
        release.install(cluster, member);
    })
    .await;
    append_mebibytes(&cluster, 2).await;
    let before = restart_each(&mut cluster, &load, install_current).await;
    raise_by_command(&cluster, RELEASED_LEVEL).await;
    load.wait_for_acknowledgements(10).await;
    assert_kept(&mut cluster, &before).await;
    assert_members_agree(&cluster, &load.stop().await).await;
}

#[test_support::test]
async fn a_new_member_gets_the_oldest_events_of_any_member() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    let oldest = history(&mut cluster, OLDEST).await;
    upgrade_at_once(&mut cluster).await;
    compact(&cluster, &cluster.numbers()).await;
    assert_eq!(first_indexes(&cluster).await, first);

    cluster.make_leader(NEWEST).await;
    let added = add_member(&mut cluster).await;
    assert_history(&mut cluster, added, first[0], &oldest).await;
    cluster.promote(added).await;
    assert_members_agree(&cluster, &[]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_member_is_added_while_the_voter_with_the_oldest_events_is_down() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    let oldest = history(&mut cluster, OLDEST).await;
    upgrade_at_once(&mut cluster).await;
    cluster.make_leader(NEWEST).await;
    stop(&mut cluster, OLDEST).await;
    let added = add_member(&mut cluster).await;
    assert_history(&mut cluster, added, first[1], &oldest).await;

    start(&mut cluster, OLDEST);
    assert_history(&mut cluster, OLDEST, first[0], &oldest).await;
    assert_members_agree(&cluster, &[]).await;
}

/// The replicators of the others have the events that it has missed.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_member_that_was_down_while_the_last_release_compacted_keeps_its_history() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    let oldest = history(&mut cluster, OLDEST).await;
    stop(&mut cluster, OLDEST).await;
    compact(&cluster, &[MIDDLE, NEWEST]).await;
    for member in [MIDDLE, NEWEST] {
        stop(&mut cluster, member).await;
    }
    for member in cluster.numbers() {
        install_current(&mut cluster, member);
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_history(&mut cluster, OLDEST, first[0], &oldest).await;
    assert_members_agree(&cluster, &[]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn an_upgraded_member_catches_up_with_a_leader_of_the_last_release_that_has_compacted() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    let oldest = history(&mut cluster, OLDEST).await;
    stop(&mut cluster, OLDEST).await;
    compact(&cluster, &[MIDDLE, NEWEST]).await;
    install_current(&mut cluster, OLDEST);
    start(&mut cluster, OLDEST);
    append(&cluster, &cluster.numbers(), [event(20)]).await;
    assert_history(&mut cluster, OLDEST, first[0], &oldest).await;
    assert_members_agree(&cluster, &[]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_member_begins_later_if_nobody_has_the_events_that_it_has_missed() {
    let (mut cluster, _) = start_staggered(&ReleasedBinaries::unpack()).await;
    stop(&mut cluster, OLDEST).await;
    for member in [MIDDLE, NEWEST] {
        drop_history(&mut cluster, member, &[MIDDLE, NEWEST]).await;
    }
    compact(&cluster, &[MIDDLE, NEWEST]).await;
    let remaining = history(&mut cluster, MIDDLE).await;
    for member in [MIDDLE, NEWEST] {
        stop(&mut cluster, member).await;
    }
    for member in cluster.numbers() {
        install_current(&mut cluster, member);
    }
    cluster.start_all();
    append(&cluster, &cluster.numbers(), [event(20)]).await;
    assert_history(&mut cluster, OLDEST, remaining[0].index, &remaining).await;
    assert_members_agree(&cluster, &[]).await;
}

#[test_support::test]
async fn a_member_that_loses_the_only_copy_of_the_oldest_events_begins_later() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    let oldest = history(&mut cluster, OLDEST).await;
    upgrade_at_once(&mut cluster).await;
    compact(&cluster, &cluster.numbers()).await;
    empty_replicator(&mut cluster, OLDEST).await;
    append(&cluster, &cluster.numbers(), [event(20)]).await;
    assert_history(&mut cluster, OLDEST, first[1], &oldest).await;
    assert_members_agree(&cluster, &[]).await;
}

/// Empties the replicator with the only copy of the oldest events, and checks that its member waits for them.
async fn assert_loss_is_not_accepted(cluster: &mut TestCluster, first: u64) {
    compact(cluster, &cluster.numbers()).await;
    empty_replicator(cluster, OLDEST).await;
    cluster
        .wait_for(OLDEST, "a stalled copy", |status| {
            status
                .history
                .is_some_and(|it| it.state() == HistoryState::CopyStalled)
        })
        .await;
    cluster.wait_until_unready(OLDEST, &["lacks the history"]).await;
    holds_for(Duration::from_secs(10), "the first index", async || {
        let status = cluster.status(OLDEST).await.unwrap();
        (status.first_index == first)
            .then_some(())
            .ok_or(format!("{status:?}"))
    })
    .await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn no_member_begins_later_after_the_raise() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    upgrade_at_once(&mut cluster).await;
    raise_by_command(&cluster, RELEASED_LEVEL).await;
    assert_loss_is_not_accepted(&mut cluster, first[0]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn no_member_begins_later_with_retain_all() {
    let (mut cluster, first) = start_staggered(&ReleasedBinaries::unpack()).await;
    for member in cluster.numbers() {
        cluster.node(member).add_argument("--retain-all");
        cluster.replicator(member).add_argument("--retain-all");
    }
    upgrade_at_once(&mut cluster).await;
    assert_loss_is_not_accepted(&mut cluster, first[0]).await;
}
