//! Disks that are smaller than the sum of all writes.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use rustix::process::Signal;
use std::collections::BTreeMap;
use tonic::Code;

const MEBIBYTE: u64 = 1 << 20;
const VOLUME_MEBIBYTES: u32 = 64;
/// Limit of a data directory. A snapshot is due after a 16th of the volume. A full log has three times that size, and half
/// as much again until all nodes know that it is full. Segments also have a 16th of the volume. The first and the last
/// are not full, one is preallocated, and two are kept for reuse. And a quarter of the others may be empty, because a
/// batch of up to 1 MiB is not split between segments.
const DIRECTORY_BYTES_MAX: u64 = (6 + 5) * 4 * MEBIBYTE;
const OPERATION_BYTES: usize = 40 << 10;
/// The number of operations in a batch of 8 MiB.
const BATCH: usize = 200;
/// The number of batches, which are half as large again as a volume.
const BATCHES: usize = 12;

/// Starts a cluster with a cap, and a node on each of these volumes.
async fn start_on(volumes: &BTreeMap<u32, TestVolume>) -> TestCluster {
    let nodes = u32::try_from(volumes.len()).expect("there are few volumes");
    let flags = ["--snapshot-every-operations", "1000000"];
    TestCluster::start(TestClusterConfig {
        volumes: volume::directories(volumes),
        ..TestClusterConfig::quick()
            .of(nodes)
            .with_cap()
            .with_node_flags(&flags)
    })
    .await
}

fn assert_bounded(cluster: &mut TestCluster) {
    for number in cluster.numbers() {
        let node = cluster.node(number).directory().to_owned();
        for directory in [node, cluster.replicator(number).directory().to_owned()] {
            let bytes = volume::used(&directory);
            assert!(
                bytes <= DIRECTORY_BYTES_MAX,
                "{} takes {bytes} bytes of at most {DIRECTORY_BYTES_MAX}: {:#?}",
                directory.display(),
                volume::files(&directory)
            );
        }
    }
}

/// Returns unique printable operations, each on its own line.
fn lines(batch: usize) -> Vec<u8> {
    let mut lines = Vec::with_capacity(BATCH * (OPERATION_BYTES + 1));
    for number in 0..BATCH {
        let line = format!("{batch}-{number} ");
        lines.extend_from_slice(line.as_bytes());
        lines.resize(lines.len() + OPERATION_BYTES - line.len(), b'.');
        lines.push(b'\n');
    }
    lines
}

/// Writes more than a disk can hold, and then kills all processes. Each directory stays within its limit, and all logs are
/// equal.
#[test_support::test]
async fn directories_stay_small_when_more_is_written_than_a_disk_holds() {
    let volumes = TestVolume::mount_each(5, VOLUME_MEBIBYTES);
    let mut cluster = start_on(&volumes).await;
    for batch in 0..BATCHES {
        let submitted = cluster.raftctl_with(&["submit", "--stdin"], &lines(batch)).await;
        submitted.expect(0, &[]);
        assert_bounded(&mut cluster);
    }
    let all = (BATCHES * BATCH) as u64;
    let settled = async |cluster: &TestCluster| {
        eventually(
            "all nodes and replicators to hold and execute the same",
            async || {
                let mut hashes = BTreeMap::new();
                for node in 1..=5 {
                    let status = cluster.status(node).await.map_err(|error| error.to_string())?;
                    let executed = api::executed_index(&status);
                    if (status.last_index, status.commit_index, executed) != (all, all, all) {
                        return Err(format!(
                            "node {node} is at {}, executed {executed}",
                            status.last_index
                        ));
                    }
                    if status.first_index < all / 2 {
                        return Err(format!("node {node} still holds {}", status.first_index));
                    }
                    hashes.insert(node, status.running_hash);
                }
                let first = hashes.values().next().copied();
                assert!(hashes.values().all(|hash| Some(*hash) == first), "{hashes:?}");
                Ok(first)
            },
        )
        .await
    };
    let before = settled(&cluster).await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(settled(&cluster).await, before);
    assert_bounded(&mut cluster);
}

/// A replicator is stopped while more is written than its disk can hold. Its node replaces its log by snapshots from
/// the leader, and the replicator is restored from a snapshot when it continues.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_stopped_replicator_does_not_fill_the_disk_of_its_node() {
    let volumes = TestVolume::mount_each(3, VOLUME_MEBIBYTES);
    let mut cluster = start_on(&volumes).await;
    let leader = cluster.leader().await;
    let stuck = cluster.others(&[leader])[0];
    let first = cluster.raftctl_with(&["submit", "--stdin"], &lines(0)).await;
    first.expect(0, &[]);
    cluster.replicator(stuck).process().signal(Signal::STOP);
    for batch in 1..BATCHES {
        let submitted = cluster.raftctl_with(&["submit", "--stdin"], &lines(batch)).await;
        submitted.expect(0, &[]);
        assert_bounded(&mut cluster);
    }
    let all = (BATCHES * BATCH) as u64;
    eventually(
        "its node to have all operations, and a compacted log",
        async || {
            let status = cluster.status(stuck).await.map_err(|error| error.to_string())?;
            if status.commit_index == all && status.first_index > all / 2 && !status.log_full {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        },
    )
    .await;

    cluster.replicator(stuck).process().signal(Signal::CONT);
    eventually("its replicator to be restored and to continue", async || {
        let status = cluster.status(stuck).await.map_err(|error| error.to_string())?;
        let executed = api::executed_index(&status);
        if executed == all {
            Ok(())
        } else {
            Err(format!("{executed} of {all}"))
        }
    })
    .await;
    let one_more = cluster.raftctl(&["submit", "one more"]).await;
    one_more.expect(0, &[]);
    cluster.wait_until_ready().await;
    cluster.raftctl(&["verify"]).await.expect(0, &[]);
    assert_bounded(&mut cluster);
}

/// Stopped replicators prevent the compaction of logs. The leader rejects operations before its disk is full, and
/// accepts them again once the replicators continue.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn operations_are_refused_while_a_full_log_cannot_be_compacted() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3).with_node_flags(&[
        "--snapshot-every-operations",
        "1000000",
        "--snapshot-every-bytes",
        "4MiB",
    ]))
    .await;
    for node in cluster.numbers() {
        cluster.replicator(node).process().signal(Signal::STOP);
    }
    let mut accepted = 0_usize;
    let rejected = eventually("the error for a full log", async || {
        let leader = cluster.leader().await;
        match cluster.submit(leader, vec![b'.'; 100 << 10]).await {
            Ok(_) => {
                accepted += 1;
                Err(format!("{accepted} accepted"))
            }
            Err(status) => Ok(status),
        }
    })
    .await;
    let told = (rejected.code(), reason_of(&rejected));
    let expected = (Code::ResourceExhausted, Some(reason::BACKPRESSURE.into()));
    assert_eq!(told, expected, "{rejected:?}");
    let options = raftlog_client::Options {
        timeout: std::time::Duration::from_secs(2),
        ..raftlog_client::Options::default()
    };
    eventually("advice about executors, and none about the rate", async || {
        let response = cluster
            .client(options)
            .submit(raftlog_client::Submission::new(vec![b'.'; 100 << 10]))
            .await;
        let told = response.map_or_else(|error| error.to_string(), |_| "accepted".to_owned());
        let is_right = told.contains("which executor") && !told.contains(" rate");
        is_right.then_some(()).ok_or(told)
    })
    .await;
    assert!(
        (100..150).contains(&accepted),
        "12 MiB are {accepted} operations of 100 KiB"
    );
    for node in cluster.numbers() {
        cluster.replicator(node).process().signal(Signal::CONT);
    }
    eventually("operations to be accepted again", async || {
        let leader = cluster.leader().await;
        let response = cluster.submit(leader, "more").await;
        response.map(|_| ()).map_err(|status| status.to_string())
    })
    .await;
}
