//! Clusters whose replicators have the only copy of the history. Small volumes give them short segments, and so early chunks.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::orders::SampleOrderEvent;
use processes::released::{ReleasedBinaries, install_current};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use processes::{api, events, seed};
use raftlog_client::{Append, AppendError, Error};
use raftlog_proto::reason::DISK_FULL;
use raftlog_proto::v1::LoggedOperation;
use rand::RngExt as _;

const VOLUME_MEBIBYTES: u32 = 64;
/// An operation has this many orders, so that few operations fill a segment.
const ORDERS_PER_OPERATION: u64 = 30;

pub(crate) fn on_volumes(volumes: &BTreeMap<u32, TestVolume>) -> TestClusterConfig {
    let members = u32::try_from(volumes.len()).expect("a few");
    let mut options = TestClusterConfig::quick()
        .of(members)
        .with_node_flags(&["--snapshot-every-operations=100"]);
    options.volumes = volume::directories(volumes);
    options
}

/// Appends with about this many MiB of orders in all.
fn appends_of(mebibytes: u64) -> impl Iterator<Item = Append> {
    let orders = |number| {
        (0..ORDERS_PER_OPERATION)
            .map(|part| SampleOrderEvent::new(number * ORDERS_PER_OPERATION + part).data)
            .collect()
    };
    let quarter: Vec<String> = (0..25).map(orders).collect();
    // The check of a history takes equal data for a duplicate.
    let unique = |orders: &String| {
        let mut event = SampleOrderEvent::new(rand::random::<u32>().into());
        event.data.push_str(orders);
        event.into_operation()
    };
    (0..4 * mebibytes).map(move |_| Append::new(quarter.iter().map(unique)))
}

/// Appends about this many MiB of orders.
pub(crate) async fn fill(cluster: &TestCluster, mebibytes: u64) {
    let client = cluster.client(raftlog_client::Options::default());
    for append in appends_of(mebibytes) {
        client.append(append).await.expect("there is space");
    }
}

/// As [`fill`], on volumes that were nearly full a moment ago. A node limits its log by its latest measurement of the volume, so it may
/// refuse any of the appends until it has measured again.
async fn fill_freed_space(cluster: &TestCluster, mebibytes: u64) {
    let client = cluster.client(raftlog_client::Options::default());
    for append in appends_of(mebibytes) {
        eventually("the nodes to notice the freed space", async || {
            match client.append(append.clone()).await {
                Err(AppendError::NotAppended(Error::Refused { reason, message, .. }))
                    if reason == DISK_FULL =>
                {
                    Err(message)
                }
                other => Ok(other),
            }
        })
        .await
        .expect("only a full disk may refuse an append");
    }
}

async fn history(cluster: &TestCluster, node: u32) -> Vec<LoggedOperation> {
    let mut log = events::log(cluster.replicator_address(node)).await;
    // Only the last operation of each message has a token.
    for operation in &mut log {
        operation.resume_token.clear();
    }
    log
}

pub(crate) fn chunks(cluster: &mut TestCluster, node: u32) -> Vec<PathBuf> {
    replicator_files(cluster, node, "chunk-")
}

fn replicator_files(cluster: &mut TestCluster, node: u32, prefix: &str) -> Vec<PathBuf> {
    let files = volume::files(cluster.replicator(node).directory()).into_keys();
    files
        .filter(|file| {
            file.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
        })
        .collect()
}

/// Waits until neither process has its first segments, and the replicator has compressed all but its newest.
async fn wait_until_moved(cluster: &mut TestCluster, node: u32) {
    for directory in [
        cluster.node(node).directory().to_owned(),
        cluster.replicator(node).directory().to_owned(),
    ] {
        eventually("the log to be compacted", async || {
            let is_compacted = directory.join("log-start").exists();
            is_compacted
                .then_some(())
                .ok_or_else(|| format!("{:?}", volume::files(&directory)))
        })
        .await;
    }
    eventually("the old segments to be compressed", async || {
        let first = first_segment(cluster.replicator(node).directory());
        let files = replicator_files(cluster, node, "log-0");
        let (spares, segments): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| *file < first);
        // The log has the current segment, the one before it, and a preallocated one. It keeps up to two dropped ones for reuse.
        (segments.len() <= 3 && spares.len() <= 2)
            .then_some(())
            .ok_or_else(|| format!("segments {segments:?}, spares {spares:?}"))
    })
    .await;
}

/// The file of the first segment of a compacted log. The documentation of `raftlog_storage` has the format of `log-start`.
fn first_segment(directory: &Path) -> PathBuf {
    const SEQUENCE_BYTES: Range<usize> = 28..36;
    let log_start = fs::read(directory.join("log-start")).expect("the log is compacted");
    let sequence = u64::from_le_bytes(log_start[SEQUENCE_BYTES].try_into().expect("these are 8 bytes"));
    directory.join(format!("log-{sequence:016x}"))
}

/// The upgrade raises the feature level of a store without chunks, so its history moves.
async fn migrate(members: u32) {
    let (seed, mut random) = seed::announce("sealed_history");
    let released = ReleasedBinaries::unpack();
    let volumes = TestVolume::mount_each(members, VOLUME_MEBIBYTES);
    let mut cluster = released.start_at_level_4(on_volumes(&volumes)).await;
    fill(&cluster, 20).await;
    let before = history(&cluster, 1).await;
    cluster.kill_all().await;
    for volume in volumes.values() {
        let tenth = volume.path().join("tenth");
        fs::write(&tenth, vec![1; ((VOLUME_MEBIBYTES as usize) << 20) / 10]).expect("a tenth is free");
        volume.fill(0);
        fs::remove_file(tenth).expect("it exists");
    }
    assert!(chunks(&mut cluster, 1).is_empty());

    for member in cluster.numbers() {
        install_current(&mut cluster, member);
    }
    cluster.start_all();
    let load = cluster.load("migration", 2, seed);
    load.wait_for_acknowledgements(1).await;
    for _ in 0..4 {
        let node = random.random_range(1..=members);
        let victim = if random.random() {
            cluster.node(node)
        } else {
            cluster.replicator(node)
        };
        victim.kill().await;
        victim.start();
        load.wait_for_acknowledgements(random.random_range(1..20)).await;
    }
    let acknowledged = load.stop().await;
    for node in cluster.numbers() {
        wait_until_moved(&mut cluster, node).await;
    }
    // This would not have fitted before.
    fill_freed_space(&cluster, 8).await;
    for node in cluster.numbers() {
        assert!(history(&cluster, node).await.starts_with(&before), "node {node}");
    }
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert_eq!(processes::history::check(&acknowledged, &logs), Ok(()));
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_single_member_of_level_4_migrates_with_kills_on_a_nearly_full_volume() {
    migrate(1).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn three_members_of_level_4_migrate_with_kills_on_nearly_full_volumes() {
    migrate(3).await;
}

#[test_support::test]
async fn a_copy_takes_each_chunk_from_a_member_that_has_it_intact() {
    let volumes = TestVolume::mount_each(3, VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::start(on_volumes(&volumes)).await;
    fill(&cluster, 10).await;
    let before = history(&cluster, 3).await;
    for (node, damaged) in [(1, 0), (2, 2)] {
        let files = eventually("four chunks", async || {
            Some(chunks(&mut cluster, node))
                .filter(|files| files.len() > 3)
                .ok_or_else(|| "fewer".to_owned())
        })
        .await;
        cluster.replicator(node).kill().await;
        fs::write(&files[damaged], "damaged").expect("it exists");
        cluster.replicator(node).start();
        cluster.wait_until_ready().await;
        let error = api::read_log(cluster.replicator_port(node))
            .await
            .expect_err("a chunk is damaged");
        let name = files[damaged].file_name().expect("it has one").to_string_lossy();
        assert!(error.message().contains(&*name), "{error}");
    }

    eventually("the intact member to lead", async || {
        let leader = cluster.leader().await;
        (leader == 3).then_some(()).ok_or(format!("node {leader} does"))
    })
    .await;
    wait_until_moved(&mut cluster, 3).await;
    cluster.replicator(3).kill().await;
    cluster.replicator(3).delete_directory();
    cluster.replicator(3).start();
    assert!(history(&cluster, 3).await == before);
}

#[test_support::test]
async fn a_volume_holds_more_than_its_size_and_stays_readable_when_it_is_full() {
    let volumes = TestVolume::mount_each(1, VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::start(on_volumes(&volumes)).await;
    fill(&cluster, VOLUME_MEBIBYTES.into()).await;

    volumes[&1].fill(0);
    let mut last = 0;
    eventually("appends to stop", async || {
        match cluster.submit(1, vec![b'.'; 100_000]).await {
            Ok(response) => {
                last = response.index;
                Err("one was committed".to_owned())
            }
            Err(error) => error
                .message()
                .contains("disk")
                .then_some(())
                .ok_or(error.to_string()),
        }
    })
    .await;
    cluster.kill_all().await;
    cluster.start_all();
    assert!(history(&cluster, 1).await.len() as u64 >= last.max(100 * u64::from(VOLUME_MEBIBYTES)));

    volumes[&1].free_space();
    eventually("appends to resume", async || {
        cluster
            .submit(1, "again")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    fill(&cluster, 3).await;
}
