//! A cluster with a cap stays small under continuous writes.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::streams::StreamingWorkload;
use processes::volume;
use processes::wait::eventually_within;
use std::time::Duration;

const MEBIBYTE: u64 = 1 << 20;
const OPERATIONS: u64 = 10_000_000;
const OPERATION_BYTES: usize = 100;
const STREAMS: u64 = 8;
/// Memory and disks are measured after each of these parts of the operations.
const STEPS: u64 = 20;
/// Time limit of a step, on a slow disk and without optimization.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);
/// A snapshot is taken after this much log, or after 100,000 entries.
const SNAPSHOT_MEBIBYTES: u64 = 16;
/// A log has at most three times the size between two snapshots. Up to five segments of 64 MiB are not full, and the
/// snapshots of a few sessions are small.
const DIRECTORY_BYTES_MAX: u64 = (3 * SNAPSHOT_MEBIBYTES + 5 * 64 + 1) * MEBIBYTE;
/// Memory that an allocator may keep, besides a tenth.
const MEMORY_SPARE: u64 = 16 * MEBIBYTE;

#[test_support::test]
async fn memory_and_disks_stay_small_during_ten_million_operations() {
    let snapshots = format!("{SNAPSHOT_MEBIBYTES}MiB");
    let options = TestClusterConfig::with_default_timings()
        .of(3)
        .with_replicator_flags(&["--retain-bytes=16MiB"])
        .with_node_flags(&["--snapshot-every-bytes", &snapshots]);
    let mut cluster = TestCluster::prepare(options).await;
    cluster.start_all_without_stdout();
    cluster.wait_until_ready().await;
    let mut streams =
        StreamingWorkload::start(&cluster.addresses(), STREAMS, OPERATIONS, OPERATION_BYTES).await;
    let mut memory = Vec::new();
    for step in 1..=STEPS {
        eventually_within(STEP_TIMEOUT, "the operations of a step", async || {
            let acknowledged = streams.acknowledged();
            let is_complete = acknowledged >= OPERATIONS / STEPS * step;
            is_complete
                .then_some(())
                .ok_or(format!("{acknowledged} are acknowledged"))
        })
        .await;
        memory.push(check_disks_and_measure_memory(&mut cluster));
    }
    cluster.wait_until_executed(OPERATIONS).await;
    memory.push(check_disks_and_measure_memory(&mut cluster));
    let quarter = memory.len() / 4;
    for (role, whose) in ["nodes", "replicators"].into_iter().enumerate() {
        let most = |steps: &[[u64; 2]]| steps.iter().map(|step| step[role]).fold(0, u64::max);
        let before = most(&memory[quarter..2 * quarter]);
        let after = most(&memory[memory.len() - quarter..]);
        assert!(
            after <= before + before / 10 + MEMORY_SPARE,
            "memory of {whose} grows: {before} bytes in the second quarter, {after} in the last"
        );
    }
}

/// Returns the most memory of any node, and of any replicator.
fn check_disks_and_measure_memory(cluster: &mut TestCluster) -> [u64; 2] {
    let [mut nodes, mut replicators] = [0, 0];
    for number in cluster.numbers() {
        nodes = nodes.max(cluster.node(number).process().resident_bytes());
        replicators = replicators.max(cluster.replicator(number).process().resident_bytes());
        let node = cluster.node(number).directory().to_owned();
        for directory in [node, cluster.replicator(number).directory().to_owned()] {
            let bytes = volume::used(&directory);
            assert!(
                bytes <= DIRECTORY_BYTES_MAX,
                "{} takes {bytes} bytes of at most {DIRECTORY_BYTES_MAX}",
                directory.display()
            );
        }
    }
    [nodes, replicators]
}
