//! Full disks.

use bytes::Bytes;
use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_storage::{DataFileName, DiskBackend as _, DiskIoOp, DiskOpOutcome, FileSystemDiskBackend};
use std::collections::BTreeMap;
use tokio::task::JoinSet;
use tonic::Code;

const VOLUME_MEBIBYTES: u32 = 64;
const OPERATION_BYTES: usize = 256 << 10;

/// Returns a unique operation of [`OPERATION_BYTES`].
fn operation(number: usize) -> Vec<u8> {
    let mut operation = format!("{number} ").into_bytes();
    operation.resize(OPERATION_BYTES, b'.');
    operation
}

/// Submits `operation(number)` in a session, so that a retry after a timeout appends nothing twice.
async fn submit_once(cluster: &TestCluster, number: usize) -> Result<(), String> {
    let response =
        api::submit_in_session(cluster.port(1), "load", number as u64 + 1, operation(number)).await;
    response.map(drop).map_err(|status| status.to_string())
}

/// Checks that each replicator has exactly the `accepted` operations. A full disk makes it drop none.
async fn assert_logs_are(cluster: &TestCluster, accepted: &[Vec<u8>]) {
    for (node, log) in cluster.settled_logs(&cluster.numbers()).await {
        assert!(
            log.iter().map(|logged| &logged.data).eq(accepted),
            "replicator {node} has {} operations instead of these {}",
            log.len(),
            accepted.len()
        );
    }
}

/// Starts a cluster whose first node is on `volume`. No snapshot is taken during a test, so that a follower that lagged
/// behind gets all entries.
async fn start_on(volume: &TestVolume) -> TestCluster {
    TestCluster::start(TestClusterConfig {
        volumes: BTreeMap::from([(1, volume.path().to_owned())]),
        ..TestClusterConfig::quick()
            .of(3)
            .with_node_flags(&["--snapshot-every-bytes", "16MiB"])
    })
    .await
}

#[test_support::test]
async fn a_majority_with_full_disks_refuses_operations_and_recovers() {
    let volumes = TestVolume::mount_each(2, VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::start(TestClusterConfig {
        volumes: volume::directories(&volumes),
        // Node 3 has to stay the leader, also while a busy host fills two volumes.
        ..TestClusterConfig::with_timings("2s..4s", "100ms").of(3)
    })
    .await;
    // The leader has space, and learns from the others that their disks are full.
    cluster.make_leader(3).await;
    for volume in volumes.values() {
        volume.fill(0);
    }
    let mut accepted = Vec::new();
    let rejected = eventually("the error for full disks", async || {
        let next = operation(accepted.len());
        match cluster.submit(1, next.clone()).await {
            Ok(response) => {
                assert_eq!(response.index, accepted.len() as u64 + 1);
                accepted.push(next);
                Err(format!("{} accepted", accepted.len()))
            }
            Err(status) => Ok(status),
        }
    })
    .await;
    let told = (rejected.code(), reason_of(&rejected));
    assert_eq!(
        told,
        (Code::ResourceExhausted, Some(reason::DISK_FULL.into())),
        "{rejected:?}"
    );
    let through_a_follower = cluster
        .submit(2, "through a follower")
        .await
        .expect_err("no majority has room");
    assert_eq!(
        reason_of(&through_a_follower).as_deref(),
        Some(reason::DISK_FULL),
        "{through_a_follower:?}"
    );
    cluster.raftctl(&["submit", "by hand"]).await.expect(3, &["full"]);
    let told = cluster.readiness(3).await.expect("it runs");
    assert!(told.body.contains("submissions are refused"), "{told:?}");

    // Space on a majority of disks is enough.
    volumes[&2].free_space();
    let last = operation(accepted.len());
    eventually("operations to be accepted again", async || {
        cluster
            .submit(2, last.clone())
            .await
            .map_err(|status| status.to_string())
    })
    .await;
    accepted.push(last);
    volumes[&1].free_space();
    cluster.wait_until_ready().await;
    assert_logs_are(&cluster, &accepted).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_leader_with_a_full_disk_transfers_leadership() {
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let mut cluster = start_on(&volume).await;
    cluster.make_leader(1).await;
    volume.fill(0);
    let port = cluster.port(1);
    let mut load = 0;
    // More than the disk can hold. Each operation is retried until it is acknowledged, because the leader changes
    // meanwhile.
    while load < 80 {
        let index = eventually("an operation to be appended", async || {
            let response = api::submit_in_session(port, "load", load + 1, operation(0)).await;
            response
                .map(|response| response.index)
                .map_err(|status| status.to_string())
        })
        .await;
        load += 1;
        assert_eq!(index, load, "appended once");
    }
    assert_ne!(cluster.leader().await, 1);
    assert!(cluster.status(1).await.expect("it runs").disk_full);
    volume.free_space();
    cluster.wait_until_ready().await;
    assert_logs_are(&cluster, &vec![operation(0); 80]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_follower_with_a_full_disk_delays_no_commit() {
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let mut cluster = start_on(&volume).await;
    cluster.make_leader(2).await;
    volume.fill(0);
    // More than fits into the follower's preallocated segment.
    let count = 80;
    for number in 0..count {
        cluster
            .submit(2, operation(number))
            .await
            .expect("two of three have room");
    }
    volume.free_space();
    cluster.wait_until_ready().await;
    assert_logs_are(&cluster, &(0..count).map(operation).collect::<Vec<_>>()).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn reads_survive_failovers_after_a_burst_has_filled_all_disks() {
    read_after_failovers(&[1, 2, 3], 256).await;
}

/// The leader has a larger volume, for which it would keep more operations uncommitted.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn reads_survive_failovers_after_a_burst_has_filled_the_disks_of_the_followers() {
    read_after_failovers(&[2, 3], VOLUME_MEBIBYTES).await;
}

async fn read_after_failovers(full: &[u32], mebibytes: u32) {
    let mount = |&node: &u32| (node, TestVolume::mount(mebibytes));
    let volumes: BTreeMap<u32, TestVolume> = full.iter().map(mount).collect();
    let mut options = TestClusterConfig::quick().of(3);
    options.volumes = volume::directories(&volumes);
    let mut cluster = TestCluster::start(options).await;
    cluster.make_leader(1).await;
    cluster.submit(1, "first").await.expect("the disks have space");
    for volume in volumes.values() {
        volume.fill(0);
    }
    eventually("a burst to be refused", async || {
        let mut burst = JoinSet::new();
        for _ in 0..16 {
            burst.spawn(api::submit(cluster.port(1), vec![b'.'; 900_000]));
        }
        let responses = burst.join_all().await;
        let mut errors = responses.iter().filter_map(|response| response.as_ref().err());
        let is_rejected = errors.any(|error| reason_of(error).as_deref() == Some(reason::DISK_FULL));
        is_rejected.then_some(()).ok_or_else(|| format!("{responses:?}"))
    })
    .await;

    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.node(leader).kill().await;
        for node in cluster.others(&[leader]) {
            assert_history_is_readable(&cluster, node).await;
        }
        cluster.node(leader).start();
    }
    cluster.kill_all().await;
    cluster.start_all();
    for node in 1..=3 {
        assert_history_is_readable(&cluster, node).await;
    }
    eventually("the full disks to be named first", async || {
        let problems = cluster.raftctl(&["explain", "-o", "raw"]).await.text();
        problems.starts_with("disk-full\n").then_some(()).ok_or(problems)
    })
    .await;
    for volume in volumes.values() {
        volume.free_space();
    }
    cluster.raftctl(&["submit", "again"]).await.expect(0, &[]);
}

async fn assert_history_is_readable(cluster: &TestCluster, node: u32) {
    let log = eventually("a linearizable read", async || {
        let log = api::read_log(cluster.replicator_port(node)).await;
        log.map_err(|status| format!("replicator {node}: {status}"))
    })
    .await;
    assert_eq!(log.first().map(|first| &first.data[..]), Some(&b"first"[..]));
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_cluster_starts_on_full_disks() {
    start_on_full_disks("ext4", 64).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_cluster_starts_on_full_btrfs_disks() {
    start_on_full_disks("btrfs", 256).await;
}

/// Kills everything while all disks are full and logs are compacted. The cluster elects a leader without any space.
async fn start_on_full_disks(kind: &str, mebibytes: u32) {
    let volumes: BTreeMap<_, _> = (1..=3)
        .map(|node| (node, TestVolume::mount_file_system(kind, mebibytes)))
        .collect();
    let mut cluster = TestCluster::start(TestClusterConfig {
        volumes: volume::directories(&volumes),
        ..TestClusterConfig::quick()
            .of(3)
            .with_node_flags(&["--snapshot-every-operations", "10"])
    })
    .await;
    let mut accepted = 0;
    eventually("compacted logs", async || {
        submit_once(&cluster, accepted).await?;
        accepted += 1;
        for node in 1..=3 {
            let status = cluster.status(node).await.map_err(|status| status.to_string())?;
            if api::node_first_index(&status) <= 1 {
                return Err(format!("node {node} holds all of {accepted} operations"));
            }
        }
        Ok(())
    })
    .await;
    cluster.wait_until_executed(accepted as u64).await;
    cluster.kill_all().await;
    for volume in volumes.values() {
        volume.fill(0);
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    for volume in volumes.values() {
        volume.free_space();
    }
    eventually("an operation to be accepted", async || {
        submit_once(&cluster, accepted).await
    })
    .await;
    assert_logs_are(&cluster, &(0..=accepted).map(operation).collect::<Vec<_>>()).await;
}

/// As on ZFS, preallocated files hold no space. An empty disk reserve file keeps the node from allocating its reserve segment again.
#[test_support::test]
async fn a_ballast_holds_the_reserve_where_preallocation_does_not() {
    test_support::requirements::binary("fallocate");
    let volumes = TestVolume::mount_each(1, 2 * VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::start(TestClusterConfig {
        volumes: volume::directories(&volumes),
        // Without a cap, the node refuses appends before it needs its reserve.
        ..TestClusterConfig::quick().of(1).with_cap()
    })
    .await;
    submit_once(&cluster, 0).await.unwrap();
    cluster.kill_all().await;
    let reserve = cluster.node(1).directory().join("reserve-segment");
    let length = reserve.metadata().unwrap().len();
    std::fs::File::create(&reserve).unwrap().set_len(length).unwrap();
    let segment = reserve.with_file_name("log-0000000000000001");
    let dug = std::process::Command::new("fallocate")
        .arg("--dig-holes")
        .arg(segment)
        .status();
    assert!(dug.unwrap().success());
    let ballast = std::fs::File::create(reserve.with_file_name("reserve-ballast")).unwrap();
    let held = || ballast.metadata().unwrap().len();
    cluster.start_all();
    eventually("an accepted operation", async || submit_once(&cluster, 1).await).await;
    assert!(held() >= length, "{} of {length}", held());

    volumes[&1].fill(0);
    let mut number = 2;
    let rejection = loop {
        match api::submit_in_session(cluster.port(1), "load", number as u64 + 1, operation(number)).await {
            Ok(_) => number += 1,
            Err(status) => break status,
        }
    };
    assert_eq!(
        reason_of(&rejection).as_deref(),
        Some(reason::DISK_FULL),
        "{rejection}"
    );
    assert!((1..length).contains(&held()), "{} of {length}", held());

    volumes[&1].free_space();
    eventually("an accepted operation", async || {
        submit_once(&cluster, number).await
    })
    .await;
    assert!(held() >= length, "{} of {length}", held());
}

/// btrfs writes changed blocks to a new location, unless the file was created for that.
#[test_support::test]
fn files_on_a_full_btrfs_can_be_overwritten_and_replaced() {
    const OLD: DataFileName = DataFileName::named("old");
    const NEW: DataFileName = DataFileName::named("new");
    let volume = TestVolume::mount_file_system("btrfs", 256);
    let directory = volume.path().join("data");
    let mut disk = FileSystemDiskBackend::open(&directory).expect("it can be opened");
    let content: Vec<u8> = (0..1_u32 << 20).flat_map(u32::to_le_bytes).collect();
    // As an earlier version has created it.
    std::fs::write(directory.join(OLD.to_string()), &content).expect("there is room");
    assert!(!disk.is_overwritten_in_place(OLD));
    disk.overwrite_in_place(OLD).expect("there is room");
    assert!(disk.is_overwritten_in_place(OLD));
    let mut execute = |op: DiskIoOp| disk.execute(&op).expect("there is room");
    execute(DiskIoOp::Create {
        file: NEW,
        head: Bytes::new(),
        length: 4 << 20,
    });
    let small = |byte: u8| DiskIoOp::Replace {
        file: DataFileName::named("small"),
        // Shorter files are stored with the metadata.
        data: vec![byte; 64 << 10].into(),
    };
    execute(small(1));
    volume.fill(0);
    for file in [OLD, NEW] {
        for offset in (0..4 << 20).step_by(64 << 10) {
            execute(DiskIoOp::Write {
                file,
                offset,
                data: vec![Bytes::from_static(&[7; 512])],
            });
        }
    }
    execute(small(2));
    let DiskOpOutcome::Data(read) = execute(DiskIoOp::Read {
        file: OLD,
        offset: 0,
        length: content.len(),
    }) else {
        panic!("expected data");
    };
    let is_kept = |(at, byte): (usize, &u8)| at % (64 << 10) < 512 || content[at] == *byte;
    assert!(read.len() == content.len() && read.iter().enumerate().all(is_kept));
}

/// The `log` executor has executed an operation once its line is written.
#[test_support::test]
async fn a_log_executor_waits_while_its_output_disk_is_full() {
    let volume = TestVolume::mount(1);
    let file = volume.path().join("log");
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    cluster.replicator(1).start_logging_to(&file);
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    volume.fill(0);
    // Some lines may still fit into the last block.
    let mut submitted = 0;
    let failure = eventually("the executor to fail", async || {
        cluster
            .submit(1, format!("{submitted} {}", "x".repeat(200)))
            .await
            .map_err(|status| status.to_string())?;
        submitted += 1;
        let status = cluster.status(1).await.map_err(|status| status.to_string())?;
        let executor = status.replicator.and_then(|replicator| replicator.executor);
        let failure = executor.and_then(|executor| executor.failure);
        failure.ok_or_else(|| format!("{submitted} submitted"))
    })
    .await;
    assert!(
        failure.message.contains("cannot write to stdout") && failure.index <= submitted,
        "{failure:?}"
    );
    let readiness = cluster.replicator_readiness(1).await.expect("it runs");
    assert!(
        readiness.status == 200 && readiness.body.contains("cannot write"),
        "{readiness:?}"
    );
    volume.free_space();
    cluster.wait_until_executed(submitted).await;
    let written = std::fs::read_to_string(&file).expect("it can be read");
    let executed: Vec<&str> = written
        .lines()
        .filter_map(|line| line.split_once(" executes op=")?.1.split(' ').next())
        .collect();
    let expected: Vec<String> = (0..submitted).map(|number| number.to_string()).collect();
    assert_eq!(executed, expected);
    let told = cluster.replicator(1).process().stderr().join(" ");
    assert!(told.contains("writes are retried"), "{told}");
}
