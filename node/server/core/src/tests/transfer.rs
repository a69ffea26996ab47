//! Snapshots that a leader sends to a learner which needs compacted entries.

use std::time::Duration;

use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_raft::message::LogPosition;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{SnapshotChecksum, SnapshotLengthMode, StoredSnapshotManifest};
use raftlog_storage::{DiskBackend as _, DiskIoOp};
use rand::RngExt as _;

use super::node::{TestExecutionMode, TestNode, empty_disk, executed_through, proposal};
use super::pair::{
    LeaderLearnerFixture, STATE_BYTES, committed, compact, disk_with_cap, manifest, open, origin,
    pair_config, parts, raft, take_snapshot,
};
use crate::snapshot::contents::SnapshotContentsInfo;
use crate::{
    FromReplicator, InstallSnapshot, InstallSnapshotStatus, NodeConfig, NodeInput, NodeLimits, NodeOutput,
    OperationPosition, ProposalBatch, SnapshotId, SnapshotPart, SnapshotPolicy, ToReplicator,
};

#[test]
fn new_learner_starts_from_the_leaders_snapshot() {
    let mut pair = LeaderLearnerFixture::new(1);
    let last = take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.submit(3);
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    assert_eq!(raft(&pair.learner).log().base().position, last);
    assert!(pair.sent < STATE_BYTES as u64 + (1 << 20), "{} bytes", pair.sent);
    pair.restart_learner();
    assert_eq!(raft(&pair.learner).log().base().position, last);
    pair.submit(3);
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    assert!(pair.learner.status().is_member);
}

#[test]
fn own_snapshot_that_is_saved_during_the_transfer_of_the_same_entry_is_installed() {
    let mut pair = LeaderLearnerFixture::new(1);
    let (last, replicated_state) = committed(&pair.leader);
    assert_eq!(take_snapshot(&mut pair.leader, 1), last);
    compact(&mut pair.leader);
    pair.add_learner();
    // Its replicator's state is shorter than the leader's.
    let mut own = manifest(
        &pair.learner,
        last,
        &replicated_state,
        SnapshotChecksum::default(),
    );
    own.metadata = SnapshotContentsInfo {
        state_bytes: 2,
        ..SnapshotContentsInfo::of(parts(&mut pair.leader).1.snapshots.newest().unwrap()).unwrap()
    }
    .encode();
    let mut data = vec![9; 2];
    replicated_state.encode(&mut data);
    let snapshots = &mut parts(&mut pair.learner).1.snapshots;
    snapshots.begin(own, SnapshotLengthMode::Unknown).unwrap();
    snapshots.receive(0, &data).unwrap();
    snapshots.finish().unwrap();
    let learner = &mut pair.learner;
    let (id, rename) = loop {
        match learner
            .node
            .outputs(learner.now)
            .pop()
            .expect("the snapshot is written")
        {
            NodeOutput::Disk(id, op @ DiskIoOp::Rename { .. }) => break (id, op),
            NodeOutput::Disk(id, op) => learner
                .node
                .handle(learner.now, NodeInput::Disk(id, learner.disk.execute(&op))),
            _ => {}
        }
    };
    pair.run_until(Duration::from_secs(5), |pair| pair.sent > 0);
    let renamed = pair.learner.disk.execute(&rename);
    pair.learner.handle(NodeInput::Disk(id, renamed));
    pair.run_until(Duration::from_mins(1), LeaderLearnerFixture::is_caught_up);
}

#[test]
fn transfer_survives_message_faults_and_restarts_of_the_receiver() {
    let seeds = match std::env::var("RAFT_TEST_SEED") {
        Ok(seed) => vec![seed.parse().expect("RAFT_TEST_SEED is a number")],
        Err(_) => (0..20).collect(),
    };
    for seed in seeds {
        println!("replay with: RAFT_TEST_SEED={seed} cargo test -p raftlog-core --lib -- transfer_survives");
        let mut pair = LeaderLearnerFixture::new(seed);
        take_snapshot(&mut pair.leader, 1);
        compact(&mut pair.leader);
        pair.submit(3);
        pair.add_learner();
        pair.fault_rate = if seed % 4 == 0 {
            0
        } else {
            pair.random.random_range(3..30)
        };
        for _ in 0..pair.random.random_range(0..6) {
            let end = pair.leader.now + Duration::from_mins(10);
            for _ in 0..pair.random.random_range(0..80) {
                pair.step(end);
            }
            pair.restart_learner();
        }
        pair.run_until(Duration::from_mins(10), LeaderLearnerFixture::is_caught_up);
    }
}

/// The restart finds the leader's snapshot next to an older snapshot of the learner and a log that ends before
/// it.
#[test]
fn saved_snapshot_counts_after_a_restart_before_it_was_installed() {
    let mut pair = LeaderLearnerFixture::new(1);
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    let own = take_snapshot(&mut pair.learner, 9);
    let disk = std::mem::replace(&mut pair.learner.disk, MemoryDisk::new(1));
    // Another node takes the learner's place on the network, so that the leader does not reach it.
    pair.learner = open(3, empty_disk(), pair.learner.now);
    pair.submit(3);
    let last = take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.learner = open(2, disk, pair.learner.now);
    assert_eq!(raft(&pair.learner).log().last(), own);
    pair.run_until(Duration::from_secs(5), |pair| {
        let newest = pair.learner.node.store.snapshots.newest();
        newest.map(|newest| newest.index) == Some(last.index)
    });
    assert_eq!(
        raft(&pair.learner).log().last(),
        own,
        "the snapshot is not installed"
    );
    pair.restart_learner();
    assert_eq!(raft(&pair.learner).commit(), last.index);
    pair.submit(3);
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
}

#[test]
fn transfer_of_a_removed_snapshot_begins_again_with_the_newest() {
    let mut pair = LeaderLearnerFixture::new(1);
    take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.submit(3);
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), |pair| pair.sent > 1 << 20);
    let mut newest = LogPosition::default();
    for byte in 2..4 {
        pair.leader.run(Duration::ZERO);
        newest = take_snapshot(&mut pair.leader, byte);
        let first = 5_000 + u64::from(byte) * 10;
        let operations = (first..first + 3).map(|id| proposal(id, "x"));
        pair.leader
            .handle(NodeInput::Submit(ProposalBatch::of(operations)));
        pair.leader.run(Duration::ZERO);
        assert_eq!(raft(&pair.leader).term(), newest.term);
    }
    compact(&mut pair.leader);
    pair.run_until(Duration::from_secs(30), LeaderLearnerFixture::is_caught_up);
    assert_eq!(raft(&pair.learner).log().base().position, newest);
}

/// Sends a part of a snapshot to the learner, in the leader's name.
fn send(pair: &mut LeaderLearnerFixture, term: u64, part: SnapshotPart) {
    let from = pair.leader.id();
    let to = pair.learner.id();
    let message = InstallSnapshot {
        history: None,
        from,
        to,
        term: Term(term),
        part,
    };
    pair.learner.handle(NodeInput::InstallSnapshot(message));
}

#[test]
fn follower_refuses_invalid_offers() {
    let mut pair = LeaderLearnerFixture::new(1);
    pair.add_learner();
    pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    let term = raft(&pair.learner).term();
    let contents = SnapshotContentsInfo {
        position: OperationPosition {
            index: OperationIndex(50),
            term: Term(1),
            running_hash: 0,
            attributes_hash: 0,
        },
        state_bytes: 4,
        origin: origin(&pair.leader),
    };
    let offer = |index, metadata| StoredSnapshotManifest {
        index,
        term: Term(1),
        metadata,
        checksum: SnapshotChecksum { bytes: 9, crc: 1 },
    };
    let valid = contents.encode();
    let invalid = b"of another version".as_slice().into();
    for (name, term, manifest, is_rejected) in [
        (
            "earlier term",
            term - 1,
            offer(LogIndex(100), valid.clone()),
            true,
        ),
        (
            "impossible term",
            Term::MAX,
            offer(LogIndex(100), valid.clone()),
            true,
        ),
        ("invalid metadata", term, offer(LogIndex(100), invalid), true),
        (
            "impossible index",
            term,
            offer(LogIndex::MAX, valid.clone()),
            true,
        ),
        (
            "entries that are in the log",
            term,
            offer(LogIndex(1), valid.clone()),
            false,
        ),
    ] {
        send(&mut pair, term.0, SnapshotPart::Offer(manifest));
        let outputs = pair.learner.node.outputs(pair.learner.now);
        let responses: Vec<&InstallSnapshotStatus> = outputs
            .iter()
            .filter_map(|output| match output {
                NodeOutput::InstallSnapshotResponse(response) => Some(&response.status),
                _ => None,
            })
            .collect();
        assert!(
            matches!(
                (responses.as_slice(), is_rejected),
                ([InstallSnapshotStatus::Rejected(_)], true) | ([InstallSnapshotStatus::Installed], false)
            ),
            "{name}: {responses:?}"
        );
        assert_eq!(pair.learner.node.store.snapshots.incoming(), None, "{name}");
    }
    let without_offer = SnapshotPart::Data {
        id: SnapshotId {
            index: LogIndex(100),
            crc: 1,
        },
        offset: 0,
        data: vec![0; 9].into(),
    };
    send(&mut pair, term.0, without_offer);
    assert_eq!(pair.learner.node.store.snapshots.incoming(), None);
}

/// Bytes between two snapshots of the learner.
const EVERY_BYTES: u64 = 6_000;

/// The learner's log is nearly full, because its replicator does not execute. Committed entries are not kept in memory.
fn nearly_full_learner() -> LeaderLearnerFixture {
    let mut pair = LeaderLearnerFixture::new(1);
    let config = NodeConfig {
        snapshots: SnapshotPolicy {
            every_operations: 1_000_000,
            every_bytes: Some(EVERY_BYTES),
        },
        limits: NodeLimits {
            recent_bytes_max: 0,
            ..NodeLimits::default()
        },
        ..pair_config(2)
    };
    pair.learner = TestNode::open_at(config, disk_with_cap(), pair.leader.now).unwrap();
    pair.add_learner();
    nearly_fill(&mut pair);
    pair
}

fn nearly_fill(pair: &mut LeaderLearnerFixture) {
    // The leader would not send entries to a learner with a full log.
    while pair.learner.status().retention.log_bytes < EVERY_BYTES * 5 / 2 {
        pair.submit(1);
        pair.run_until(Duration::from_secs(5), LeaderLearnerFixture::is_caught_up);
    }
}

#[test]
fn leaders_snapshot_replaces_a_log_that_the_replicator_does_not_execute() {
    let mut pair = nearly_full_learner();
    let last = take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.submit(3);
    pair.run_until(Duration::from_secs(5), |pair| {
        raft(&pair.learner).log().base().position == last
    });
    let notices = &pair.learner.notices;
    let printed = notices
        .iter()
        .filter(|line| line.contains("in the place of its log"));
    assert_eq!(printed.count(), 1, "{notices:?}");
}

/// The replicator may be one that must execute every operation.
#[test]
fn restarted_node_waits_for_its_replicator_before_a_snapshot_replaces_its_log() {
    let mut pair = nearly_full_learner();
    let config = pair.learner.node.config.clone();
    let disk = std::mem::replace(&mut pair.learner.disk, MemoryDisk::new(1));
    pair.learner = TestNode::open_at(config, disk, pair.learner.now).unwrap();
    pair.network.clear();
    pair.leader.handle(NodeInput::PeerStreamBroken(pair.learner.id()));
    // After a restart, the size of the log is an estimate.
    nearly_fill(&mut pair);
    let last = take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.submit(3);
    pair.run(Duration::from_secs(20));
    assert_eq!(pair.sent, 0);
    pair.run_until(Duration::from_secs(20), |pair| {
        raft(&pair.learner).log().base().position == last
    });
}

/// The snapshot's last entry has left the learner's memory, so it is compared with the entry on disk.
#[test]
fn node_stops_if_a_snapshot_contradicts_its_log() {
    let mut pair = nearly_full_learner();
    let (last, mut replicated_state) = committed(&pair.leader);
    pair.submit(3);
    replicated_state.running_hash ^= 1;
    let mut data = vec![1; STATE_BYTES];
    replicated_state.encode(&mut data);
    let whole = SnapshotChecksum {
        bytes: data.len() as u64,
        crc: crc32fast::hash(&data),
    };
    let manifest = manifest(&pair.leader, last, &replicated_state, whole);
    let id = SnapshotId::of(&manifest);
    let term = raft(&pair.learner).term();
    let mut parts = vec![SnapshotPart::Offer(manifest)];
    let mut offset = 0;
    for chunk in data.chunks(1 << 20) {
        let data = chunk.to_vec().into();
        parts.push(SnapshotPart::Data { id, offset, data });
        offset += chunk.len() as u64;
    }
    for part in parts {
        send(&mut pair, term.0, part);
        pair.learner.run(Duration::ZERO);
    }
    let why = pair.learner.stopped.expect("the node stops");
    assert!(why.contains("contradicts the log"), "{why}");
}

#[test]
fn follower_takes_its_own_snapshot_if_the_sender_disappears() {
    let mut pair = nearly_full_learner();
    take_snapshot(&mut pair.leader, 1);
    compact(&mut pair.leader);
    pair.run_until(Duration::from_secs(5), |pair| {
        let incoming = pair.learner.node.store.snapshots.incoming();
        incoming.is_some_and(|(_, bytes)| bytes > 0)
    });
    pair.network.clear();
    let learner = &mut pair.learner;
    learner.run(Duration::from_mins(1));
    learner.connect_replicator(TestExecutionMode::EveryNode);
    let last = raft(learner).log().replicated_state().operation_index;
    learner.replicator_message(FromReplicator::Progress(executed_through(last.0, None)));
    learner.run(Duration::from_millis(100));
    let is_order = |message: &ToReplicator| matches!(message, ToReplicator::TakeSnapshot { .. });
    assert!(learner.to_replicator.iter().any(is_order));
}
