//! A cap drops the oldest chunks: beside pending schedules, on full disks, and across an upgrade.

use std::collections::BTreeMap;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{self, ReleasedBinaries};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use raftlog_client::{Append, NewOperation, Options};

const MEBIBYTE: u64 = 1 << 20;
const CAP: &str = "--retain-operations=100";

/// Small volumes give the members short segments and small chunks.
fn on_volumes(nodes: u32, mebibytes: u32) -> (TestClusterConfig, BTreeMap<u32, TestVolume>) {
    let volumes = TestVolume::mount_each(nodes, mebibytes);
    let mut options = TestClusterConfig::quick()
        .of(nodes)
        .with_node_flags(&["--snapshot-every-operations=256"]);
    options.volumes = volume::directories(&volumes);
    (options, volumes)
}

/// One MiB of events that cannot be compressed, each with a subject of its own.
fn mebibyte() -> Append {
    Append::new((0..127).map(|_| {
        let mut data = vec![0_u8; 8 << 10];
        rand::fill(data.as_mut_slice());
        NewOperation::new(data).subject(format!("noise/{}", rand::random::<u64>()))
    }))
}

/// Returns the index of an event of the last MiB.
async fn append_mebibytes(cluster: &TestCluster, mebibytes: u64) -> u64 {
    let client = cluster.client(Options::default());
    let mut index = 0;
    for _ in 0..mebibytes {
        index = client.append(mebibyte()).await.unwrap().first_index;
        cluster.wait_until_executed(index).await;
    }
    index
}

async fn wait_for_first_index(cluster: &TestCluster, member: u32, holds: impl Fn(u64) -> bool) -> u64 {
    let first = |status: &raftlog_proto::v1::NodeStatus| status.replicator.as_ref().map(|it| it.first_index);
    let status = cluster.wait_for(member, "the first index of its replicator", |status| {
        first(status).is_some_and(&holds)
    });
    first(&status.await).unwrap()
}

async fn change_schedule(cluster: &TestCluster, change: &[&str]) {
    let arguments = [&["schedule"], change, &["--subject=reminders/1", "--name=due"]].concat();
    eventually("the schedule to change", async || {
        let changed = cluster.raftctl(&arguments).await;
        (changed.code == 0).then_some(()).ok_or(format!("{changed:?}"))
    })
    .await;
}

/// Stops the replicator, and checks that it refuses the cap. It is then started without.
async fn assert_cap_is_refused(cluster: &mut TestCluster) {
    let replicator = cluster.replicator(1);
    replicator.terminate().await;
    let files = volume::files(replicator.directory());
    replicator.add_argument(CAP);
    replicator.start();
    assert!(!replicator.process().wait().await.success());
    let lines = replicator.process().stderr();
    assert!(lines.last().unwrap().contains("pending schedule"), "{lines:?}");
    assert_eq!(volume::files(replicator.directory()), files);
    replicator.remove_argument(CAP);
    replicator.start();
    cluster.wait_until_ready().await;
}

#[test_support::test]
async fn a_replicator_refuses_a_cap_until_no_schedule_is_pending() {
    let (options, _volumes) = on_volumes(1, 256);
    let mut cluster = TestCluster::start(options).await;
    change_schedule(&cluster, &["set", "--after=1h", "call"]).await;
    assert_cap_is_refused(&mut cluster).await;

    // The setting moves into a chunk, and into a file of the index.
    append_mebibytes(&cluster, 36).await;
    let directory = cluster.replicator(1).directory().to_owned();
    eventually("a file of the index", async || {
        let files = format!("{:?}", volume::files(&directory));
        files.contains("subjects-").then_some(()).ok_or(files)
    })
    .await;
    assert_cap_is_refused(&mut cluster).await;

    change_schedule(&cluster, &["cancel"]).await;
    append_mebibytes(&cluster, 1).await;
    cluster.replicator(1).terminate().await;
    cluster.replicator(1).add_argument(CAP);
    cluster.replicator(1).start();
    wait_for_first_index(&cluster, 1, |first| first > 1).await;
}

#[test_support::test]
async fn a_cap_keeps_a_schedule_that_was_set_while_its_member_was_down() {
    let (options, _volumes) = on_volumes(3, 128);
    let mut cluster = TestCluster::prepare(options).await;
    cluster.replicator(3).add_argument(CAP);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let before = append_mebibytes(&cluster, 5).await;
    cluster.node(3).kill().await;
    cluster.replicator(3).kill().await;
    // Only a leader that has not heard from the member takes the schedule.
    for member in [1, 2] {
        cluster.node(member).kill().await;
        cluster.node(member).start();
    }
    change_schedule(&cluster, &["set", "--after=1h", "call"]).await;
    cluster.node(3).start();
    cluster.replicator(3).start();
    cluster.wait_until_ready().await;
    append_mebibytes(&cluster, 8).await;
    let first = wait_for_first_index(&cluster, 3, |first| first > 1).await;
    assert!(first <= before + 127, "{first} after {before}");

    cluster.replicator(3).kill().await;
    cluster.replicator(3).start();
    append_mebibytes(&cluster, 4).await;
    wait_for_first_index(&cluster, 3, |first| first <= before + 127).await;
    change_schedule(&cluster, &["cancel"]).await;
    wait_for_first_index(&cluster, 3, |first| first > before + 500).await;
}

#[test_support::test]
async fn a_cap_frees_a_disk_that_the_history_has_filled() {
    let (options, volumes) = on_volumes(1, 64);
    let mut cluster = TestCluster::start(options).await;
    let client = cluster.client(Options::default());
    let mut mebibytes = 0;
    while client.append(mebibyte()).await.is_ok() {
        mebibytes += 1;
        assert!(mebibytes < 64, "the disk never fills");
    }
    // The space that the node leaves for its replicator is taken too.
    volumes[&1].fill(4 << 10);
    cluster
        .wait_for(1, "a full disk", |status| status.disk_full)
        .await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).add_argument("--retain-all=false");
    cluster.replicator(1).start();
    // Before that, the node's own snapshot may free space for a moment.
    wait_for_first_index(&cluster, 1, |first| first > 1).await;
    cluster
        .wait_for(1, "free space", |status| !status.disk_full)
        .await;
    append_mebibytes(&cluster, 64).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_backlog_is_sealed_on_a_nearly_full_disk_and_dropped_again_after_a_rollback() {
    let release = ReleasedBinaries::unpack();
    let (options, volumes) = on_volumes(1, 256);
    let mut cluster = release.start(options).await;
    append_mebibytes(&cluster, 56).await;
    // The node leaves 48 MiB free. The rest is for the reserve, and for the chunks of one old segment.
    let spare = volumes[&1].path().join("spare");
    std::fs::write(&spare, vec![1; 88 << 20]).unwrap();
    volumes[&1].fill(4 << 10);
    std::fs::remove_file(spare).unwrap();
    released::upgrade_at_once(&mut cluster).await;
    let last = append_mebibytes(&cluster, 4).await;
    cluster
        .wait_for(1, "the backlog to be sealed", |status| {
            status
                .history
                .as_ref()
                .and_then(|history| history.kept)
                .is_some_and(|kept| kept.sealed_through > last - 2_000)
        })
        .await;
    volumes[&1].free_space();
    append_mebibytes(&cluster, 24).await;
    wait_for_first_index(&cluster, 1, |first| first == 1).await;

    release.roll_back_at_once(&mut cluster).await;
    append_mebibytes(&cluster, 4).await;
    let first = wait_for_first_index(&cluster, 1, |first| first > 1).await;
    released::upgrade_at_once(&mut cluster).await;
    append_mebibytes(&cluster, 8).await;
    wait_for_first_index(&cluster, 1, |now| (first..last).contains(&now)).await;
}

/// The largest size of the replicator's directory in each half of 160 MiB, and the number of events that it has in the end.
async fn peaks_and_events(cluster: &mut TestCluster) -> ([u64; 2], u64) {
    let mut peaks = [0; 2];
    let mut last = 0;
    for peak in &mut peaks {
        for _ in 0..80 {
            last = append_mebibytes(cluster, 1).await;
            *peak = volume::used(cluster.replicator(1).directory()).max(*peak);
        }
    }
    let first = wait_for_first_index(cluster, 1, |first| first > 1).await;
    (peaks, (last + 127).saturating_sub(first))
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_small_cap_keeps_no_more_than_in_the_last_release() {
    let release = ReleasedBinaries::unpack();
    for cap in [CAP, "--retain-bytes=2MiB", "--retain-bytes=16MiB"] {
        let (options, _volumes) = on_volumes(1, 256);
        let mut cluster = release.start(options.with_replicator_flags(&[cap])).await;
        let ([_, released_peak], _) = peaks_and_events(&mut cluster).await;
        cluster.kill_all().await;

        let (options, _volumes) = on_volumes(1, 256);
        let mut cluster = TestCluster::start(options.with_replicator_flags(&[cap])).await;
        let ([before, after], events) = peaks_and_events(&mut cluster).await;
        let sizes = format!(
            "{cap}: {before} and {after} bytes with {events} events; the release has {released_peak}"
        );
        eprintln!("{sizes}");
        assert!(
            after <= before + 4 * MEBIBYTE && after <= released_peak,
            "{sizes}"
        );
        assert!(events >= 100, "{sizes}");
    }
}
