//! A cap drops the oldest chunks: beside pending schedules, on full disks, and across an upgrade.

use std::collections::BTreeMap;
use std::path::Path;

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

/// The space that the files of a replicator take.
#[derive(Debug, Clone, Copy, Default)]
struct ReplicatorDiskUse {
    bytes: u64,
    /// Without the segments beyond the current one and the next, whose number depends on how late sealing has ever been.
    bytes_besides_spares: u64,
    segments: usize,
    bytes_besides_segments: u64,
    /// The end of the newest chunk.
    sealed_through: Option<u64>,
}

impl ReplicatorDiskUse {
    fn of(directory: &Path) -> Self {
        let mut used = Self::default();
        let mut segment_bytes = 0;
        for (path, bytes) in volume::files(directory) {
            let name = path.file_name().unwrap().to_str().unwrap();
            used.bytes += bytes;
            let chunk_end = name
                .strip_prefix("chunk-")
                .and_then(|range| range.split_once('-'));
            let chunk_end = chunk_end.and_then(|(_, last)| u64::from_str_radix(last, 16).ok());
            used.sealed_through = used.sealed_through.max(chunk_end);
            if name
                .strip_prefix("log-")
                .is_some_and(|it| u64::from_str_radix(it, 16).is_ok())
            {
                used.segments += 1;
                segment_bytes = bytes.max(segment_bytes);
            } else {
                used.bytes_besides_segments += bytes;
            }
        }
        used.bytes_besides_spares = used.bytes_besides_segments + 2 * segment_bytes;
        used
    }
}

/// Appends 80 MiB, and returns the largest value of `measure`. After each MiB, it measures, and then waits until sealing has caught up
/// and `has_settled` holds, because the replicator seals and drops in the background.
async fn peak_of_80_mebibytes(
    cluster: &mut TestCluster,
    measure: fn(ReplicatorDiskUse) -> u64,
    has_settled: impl Fn(ReplicatorDiskUse) -> bool,
) -> u64 {
    let directory = cluster.replicator(1).directory().to_owned();
    let mut peak = 0;
    for _ in 0..80 {
        let index = append_mebibytes(cluster, 1).await;
        peak = measure(ReplicatorDiskUse::of(&directory)).max(peak);
        eventually("the directory to shrink", async || {
            let used = ReplicatorDiskUse::of(&directory);
            // Less than 3 MiB may wait for a chunk to become complete.
            let has_sealed = used.sealed_through.is_none_or(|sealed| sealed + 2 * 127 >= index);
            (has_sealed && has_settled(used))
                .then_some(())
                .ok_or(format!("{used:?}"))
        })
        .await;
    }
    peak
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_small_cap_keeps_no_more_than_in_the_last_release() {
    /// The current segment, the next, and two spares. A spare is added at any time at which sealing is late, so that is no growth.
    const SEGMENTS_MAX: usize = 4;
    let release = ReleasedBinaries::unpack();
    for cap in [CAP, "--retain-bytes=2MiB", "--retain-bytes=16MiB"] {
        let (options, _volumes) = on_volumes(1, 256);
        let mut cluster = release.start(options.with_replicator_flags(&[cap])).await;
        append_mebibytes(&cluster, 80).await;
        let released_peak = peak_of_80_mebibytes(&mut cluster, |it| it.bytes, |_| true).await;
        cluster.kill_all().await;

        let (options, _volumes) = on_volumes(1, 256);
        let mut cluster = TestCluster::start(options.with_replicator_flags(&[cap])).await;
        let has_few_segments = |used: ReplicatorDiskUse| used.segments <= SEGMENTS_MAX;
        let before =
            peak_of_80_mebibytes(&mut cluster, |it| it.bytes_besides_segments, has_few_segments).await;
        let has_not_grown =
            |used| has_few_segments(used) && used.bytes_besides_segments <= before + 4 * MEBIBYTE;
        let peak = peak_of_80_mebibytes(&mut cluster, |it| it.bytes_besides_spares, has_not_grown).await;
        let last = append_mebibytes(&cluster, 1).await;
        let first = wait_for_first_index(&cluster, 1, |first| first > 1).await;
        let events = (last + 127).saturating_sub(first);
        let sizes = format!("{cap}: {peak} bytes with {events} events; the release has {released_peak}");
        eprintln!("{sizes}");
        assert!(peak <= released_peak && events >= 100, "{sizes}");
    }
}
