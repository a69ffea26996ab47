//! Epochs and checkpoints of consumers.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTableDelta, TableGroup};
use raftlog_replicate_log::ConsumerCheckpoint;
use raftlog_replicate_log::proposal::ProposedChange;
use raftlog_time::UnixMicros;

use super::epoch_message::EpochMessage::{self, Begin, Committed, Full, Load, LogTime};
use super::node::{TestNode, config, empty_disk, proposed};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use super::saved_snapshot::{member, random, start_restored};
use crate::{
    FromReplicator, NodeConfig, NodeInput, OfflineMember, ReplicatorStreamEvent, SnapshotPolicy,
    VerifiedSnapshotBackup,
};

const SECOND: Duration = Duration::from_secs(1);

/// Replaces a group by one of this many values of 50,000 bytes. Their keys are those of queues, which use no feature of level 6.
pub(super) fn replace_group(name: &str, values: u8) -> Arc<ReplicatedKvTableDelta> {
    let group: TableGroup = (0..values)
        .map(|key| (vec![b'q', key].into(), vec![key; 50_000].into()))
        .collect();
    Arc::new(ReplicatedKvTableDelta(vec![KvTableGroupChange::replacing(
        &name.into(),
        &group,
    )]))
}

pub(super) fn checkpoint(epoch: u64, changes: Arc<ReplicatedKvTableDelta>) -> FromReplicator {
    proposed(
        epoch,
        ProposedChange::Checkpoint(ConsumerCheckpoint {
            changes,
            is_last: false,
        }),
    )
}

pub(super) fn last_checkpoint(epoch: u64, changes: Arc<ReplicatedKvTableDelta>) -> FromReplicator {
    proposed(
        epoch,
        ProposedChange::Checkpoint(ConsumerCheckpoint {
            changes,
            is_last: true,
        }),
    )
}

pub(super) fn received(message: FromReplicator) -> NodeInput {
    NodeInput::Replicator(ReplicatorStreamEvent::Received(message))
}

pub(super) fn groups(node: &TestNode) -> Vec<String> {
    let table = node.node.committed_table().unwrap().table;
    table.groups().map(|(name, _)| name.to_string()).collect()
}

/// Shows messages without the values of the table.
#[track_caller]
pub(super) fn assert_controls(told: &[EpochMessage], expected: &[EpochMessage]) {
    let short = |control: &EpochMessage| match control {
        Load(part) => format!("Load of {} groups", part.0.len()),
        other => format!("{other:?}"),
    };
    assert!(
        told == expected,
        "{:?}",
        told.iter().map(short).collect::<Vec<_>>()
    );
}

fn every_bytes(bytes: u64) -> SnapshotPolicy {
    SnapshotPolicy {
        every_operations: SnapshotPolicy::DEFAULT_OPERATIONS,
        every_bytes: Some(bytes),
    }
}

impl NodeReplicatorFixture {
    /// The messages about consumers that the node has sent since the last call.
    fn sent_controls_with_times(&mut self) -> Vec<EpochMessage> {
        self.settle();
        std::mem::take(&mut self.replicator.consumers)
    }

    pub(super) fn sent_controls(&mut self) -> Vec<EpochMessage> {
        let mut told = self.sent_controls_with_times();
        told.retain(|control| !matches!(control, LogTime(..)));
        told
    }

    /// A pod in its first epoch, with one operation.
    pub(super) fn in_epoch(config: NodeConfig) -> Self {
        let mut replicator = MockReplicator::with_state_bytes(10);
        replicator.keeps_history = config.retain_all;
        let mut pod = Self::start(config, empty_disk(), replicator).unwrap();
        pod.submit_many(1);
        assert_controls(&pod.sent_controls(), &[Begin(1)]);
        pod
    }

    pub(super) fn checkpoint(&mut self, epoch: u64, name: &str, values: u8) -> Vec<EpochMessage> {
        self.send(checkpoint(epoch, replace_group(name, values)));
        self.sent_controls()
    }
}

#[test]
fn next_epoch_begins_with_the_committed_table_and_ignores_earlier_checkpoints() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    assert_controls(&pod.checkpoint(1, "a", 1), &[Committed]);
    pod.connect();
    assert_controls(&pod.sent_controls(), &[Load(replace_group("a", 1)), Begin(2)]);
    assert_controls(&pod.checkpoint(1, "late", 1), &[]);
    assert_controls(&pod.checkpoint(2, "b", 1), &[Committed]);
    assert_eq!(groups(&pod.node), ["a", "b"]);
    let status = pod.status();
    assert_eq!(
        (status.consumers.count, status.consumers.checkpoints.appended),
        (2, 2)
    );
    assert_eq!(
        (status.last_index, pod.replicator.last.index),
        (OperationIndex(1), OperationIndex(1))
    );
}

#[test]
fn large_table_is_loaded_part_by_part() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    for name in ["a", "b", "c"] {
        pod.checkpoint(1, name, 11);
    }
    let mut pod = pod.restart().unwrap();
    assert_controls(&pod.sent_controls(), &[Load(replace_group("a", 11))]);
    pod.node.run(SECOND);
    assert_controls(&pod.sent_controls(), &[]);
    pod.event(ReplicatorStreamEvent::LoadTaken);
    assert_controls(&pod.sent_controls(), &[Load(replace_group("b", 11))]);
    pod.connect();
    assert_controls(&pod.sent_controls(), &[Load(replace_group("a", 11))]);
    pod.event(ReplicatorStreamEvent::LoadTaken);
    pod.event(ReplicatorStreamEvent::LoadTaken);
    assert_controls(
        &pod.sent_controls(),
        &[
            Load(replace_group("b", 11)),
            Load(replace_group("c", 11)),
            Begin(1),
        ],
    );
}

#[test]
fn violation_of_the_protocol_closes_the_stream() {
    let valid = || checkpoint(1, replace_group("a", 1));
    for (messages, why) in [
        (
            vec![valid(), valid()],
            "before the previous checkpoint is committed",
        ),
        (vec![checkpoint(2, replace_group("a", 1))], "has not begun"),
        (vec![checkpoint(1, Arc::default())], "is empty"),
        (vec![checkpoint(1, replace_group("a", 21))], "beyond the limits"),
    ] {
        let mut pod = NodeReplicatorFixture::in_epoch(config(1));
        for message in messages {
            pod.node.handle(received(message));
        }
        pod.node.run(SECOND);
        assert_controls(&pod.sent_controls(), &[]);
        assert!(
            pod.replicator.closed.concat().contains(why),
            "{:?}",
            pod.replicator.closed
        );
        assert_eq!(groups(&pod.node), [""; 0]);
    }
}

#[test]
fn log_of_checkpoints_is_compacted_without_operations() {
    for retain_all in [false, true] {
        let mut pod = NodeReplicatorFixture::in_epoch(NodeConfig {
            snapshots: every_bytes(1 << 20),
            retain_all,
            ..config(1)
        });
        for round in 0..100 {
            assert_controls(&pod.checkpoint(1, ["a", "b"][round % 2], 2), &[Committed]);
        }
        let kept = pod.status().retention;
        assert!(kept.log_bytes < 5 << 19, "{kept:?}");
        pod.submit_many(1);
        let before = pod.node.node.committed_table();
        pod.replicator = MockReplicator::with_state_bytes(10);
        pod.replicator.keeps_history = retain_all;
        let pod = pod.restart().unwrap();
        assert!(pod.node.node.committed_table() == before);
        assert_eq!(
            (pod.replicator.executed.index, pod.replicator.restored),
            (OperationIndex(2), u32::from(!retain_all))
        );
    }
}

/// With 20 values, a single checkpoint is larger than the log may be.
#[test]
fn checkpoint_waits_while_the_log_is_nearly_full_and_operations_do_not() {
    for values in [1, 20] {
        let mut pod = NodeReplicatorFixture::in_epoch(NodeConfig {
            snapshots: every_bytes(300_000),
            ..config(1)
        });
        pod.replicator.is_stuck = true;
        pod.submit_many(1);
        let last = (0..100)
            .map(|_| pod.checkpoint(1, "a", values))
            .find(|told| told != &[Committed]);
        assert_controls(&last.unwrap(), &[Full(true), Committed]);
        assert_controls(&pod.checkpoint(1, "held", 1), &[]);
        pod.submit_many(20);
        let status = pod.status();
        assert!(status.consumers.is_full && !status.retention.log_full && status.consumers.count == 1);
        pod.replicator.is_stuck = false;
        for message in pod.replicator.execute() {
            pod.send(message);
        }
        assert_controls(&pod.sent_controls(), &[Full(false), Committed]);
        assert_eq!(groups(&pod.node), ["a", "held"]);
    }
}

#[test]
fn checkpoint_waits_while_the_volume_is_nearly_full() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    let measure = |pod: &mut NodeReplicatorFixture, free_bytes| {
        let bytes = 1 << 30;
        pod.node.handle(NodeInput::VolumeMeasured { bytes, free_bytes });
        pod.node.run(Duration::ZERO);
    };
    measure(&mut pod, 63 << 20);
    assert_controls(&pod.checkpoint(1, "a", 1), &[Full(true)]);
    pod.submit_many(1);
    measure(&mut pod, 64 << 20);
    assert_controls(&pod.sent_controls(), &[Full(false), Committed]);
}

/// The second backup has the same operations as the first.
#[test]
fn backup_and_recovery_keep_the_latest_table() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    pod.save(&path);
    pod.checkpoint(1, "a", 1);
    let taken = pod.save(&path);
    assert_eq!(pod.save(&path), taken, "nothing has changed since");

    let mut disk = empty_disk();
    let saved = VerifiedSnapshotBackup::open(&path, &mut |_| {}).unwrap();
    saved.restore(&mut disk, member(1), &mut random()).unwrap();
    assert_controls(
        &start_restored(disk, 10).sent_controls(),
        &[Load(replace_group("a", 1)), Begin(1)],
    );

    let offline = OfflineMember::open(&mut pod.node.disk).unwrap();
    offline
        .force_new_cluster(&mut pod.node.disk, &mut random())
        .unwrap();
    assert_controls(
        &pod.restart().unwrap().sent_controls(),
        &[Load(replace_group("a", 1)), Begin(1)],
    );
}

#[test]
fn time_of_the_log_precedes_the_epoch_and_is_repeated_only_while_there_are_consumers() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    let time = UnixMicros(1_700_000_000_000_000);
    pod.node.handle(NodeInput::WallClock(time));
    pod.connect();
    assert_controls(&pod.sent_controls_with_times(), &[LogTime(time), Begin(2)]);
    pod.node.run(60 * SECOND);
    assert_controls(&pod.sent_controls_with_times(), &[]);
    pod.send(checkpoint(2, replace_group("a", 1)));
    assert_controls(
        &pod.sent_controls_with_times(),
        &[LogTime(time + 60 * SECOND), Committed],
    );
    pod.node.run(4 * SECOND);
    assert_controls(&pod.sent_controls_with_times(), &[]);
    pod.node.run(3 * SECOND);
    let told = pod.sent_controls_with_times();
    assert!(
        matches!(told[..], [LogTime(next)] if next >= time + 65 * SECOND),
        "{told:?}"
    );
}

#[test]
fn time_of_the_log_is_sent_ten_times_a_second_only_while_a_consumer_has_a_delay() {
    let mut pod = NodeReplicatorFixture::in_epoch(config(1));
    let group = TableGroup::from_iter([("d".into(), vec![1; 8].into())]);
    let delayed = Arc::new(ReplicatedKvTableDelta(vec![KvTableGroupChange::replacing(
        &"a".into(),
        &group,
    )]));
    for (changes, reports) in [(delayed, 20), (replace_group("a", 1), 0)] {
        pod.send(checkpoint(1, changes));
        pod.sent_controls_with_times();
        pod.node.run(2 * SECOND);
        assert_eq!(pod.sent_controls_with_times().len(), reports);
    }
}
