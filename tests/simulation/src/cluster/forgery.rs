//! Changes an operation in the log of a node, with valid checksums. Only a comparison with the running hashes of other nodes detects
//! this. The node must then stop, and no other node may stop.
//!
//! The fault affects only a member that lacks a committed entry, so that it cannot be elected, and an operation that its replicator has
//! already executed. Otherwise a quorum could not repair it.

use std::time::Duration;

use bytes::Bytes;
use raftlog_application::entry::{LogEntry, Payload};
use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, OperationIndex};
use raftlog_model::submission::{ChainedHashes, SubmissionOperations, running_hash};
use raftlog_planted::without_bug;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, Wal, WalAppend, WalOptions, WalReplayItem};
use rand::RngExt;

use super::processes::PodProcessKind;
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;

impl SimCluster {
    /// Stops a node, which later restarts with a forged log.
    pub(super) fn begin_forgery(&mut self, number: NodeNumber) {
        if self.pods[&number].forged.is_some() || !self.may_be_impaired(number) {
            return;
        }
        self.kill_node(number, false);
        self.pod(number).is_to_be_forged = true;
        self.start_one_soon(number, PodProcessKind::Node, Duration::from_mins(1));
    }

    /// Changes the log of a node before it starts, if this is scheduled and possible.
    pub(super) fn forge(&mut self, number: NodeNumber) {
        if !std::mem::take(&mut self.pod(number).is_to_be_forged) || self.has_healed() {
            return;
        }
        let committed = self.invariants.operations();
        let pod = self.pods.get_mut(&number).expect("the pod exists");
        let executed = pod
            .replicator
            .as_ref()
            .map(|replicator| replicator.progress().durable_executed_index);
        pod.node_disk.limit_to(self.options.volume_bytes);
        let Some((mut entries, state)) = read(&mut pod.node_disk.content) else {
            return;
        };
        let (Some(first), Some(last), Some(executed)) = (entries.first(), entries.last(), executed) else {
            return;
        };
        let last = (last.log_index, last.operation_index);
        if first.log_index != LogIndex(1)
            || last.1 >= committed
            || executed == OperationIndex(0)
            || executed > last.1
        {
            return;
        }
        let changed = OperationIndex(self.random.random_range(1..=executed.0));
        change(&mut entries, changed);
        write(&mut pod.node_disk.content, entries, state);
        pod.forged = Some(last.0);
        self.count(CoveragePoint::Forged);
        self.trace_line(|| format!("operation {changed} in the log of node {number} was forged"));
    }

    /// Observes a node with a forged log, for which the other invariants do not hold. Returns whether the log is still forged.
    pub(super) fn observe_forged(&mut self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        let (Some(through), Some(process)) = (pod.forged, &pod.node) else {
            return false;
        };
        let Some(raft) = process.node.raft() else {
            return false;
        };
        let log = raft.log();
        let last = raft.log().last();
        // The leader may have replaced the changed entries, because the terms in its log or snapshot differ.
        let is_right = log
            .running_hash_at(last.index)
            .is_some_and(|hash| self.invariants.running_hash(last) == Some(hash));
        if is_right || log.base().position.index >= through {
            // A snapshot may also cover all forged entries.
            self.pod(number).forged = None;
            return false;
        }
        let last = last.index;
        if last > through {
            let what = format!(
                "the log of node {number} was forged up to entry {through}, and continues to entry {last}"
            );
            self.record_check(violation("node with a forged log stops", what));
        }
        true
    }

    /// A node that is still running with a forged log, although the leader and a majority could detect it.
    pub(super) fn running_with_forged_log(&self) -> Option<NodeNumber> {
        let is_connected = |number| {
            let both_ways =
                |&other| !self.network.is_cut(other, number) && !self.network.is_cut(number, other);
            self.live_pods.iter().all(both_ways)
        };
        let forged = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.forged.is_some() && pod.node.is_some());
        forged
            .map(|(&number, _)| number)
            .find(|&number| is_connected(number) && self.belongs(number) && self.is_detectable(number))
    }

    /// Whether a majority still holds the entries of the forged log, and not only snapshots, which do not contain the running hash at
    /// its end.
    fn is_detectable(&self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        let process = pod.node.as_ref().and_then(|process| process.node.raft());
        let Some((raft, through)) = process.zip(pod.forged) else {
            return false;
        };
        let holds = |id: MemberId| {
            let pod = self.members.get(&id).and_then(|number| self.pods.get(number));
            let process = pod.and_then(|pod| pod.node.as_ref());
            let raft = process.filter(|process| process.node.member_id() == id);
            raft.and_then(|process| process.node.raft())
                .is_some_and(|raft| raft.log().term_at(through).is_some())
        };
        let own = raft.id();
        raft.configuration().is_quorum(|id| id != own && holds(id))
    }
}

/// Reads the entries and the last state of a log.
fn read(disk: &mut MemoryDisk) -> Option<(Vec<LogEntry>, Bytes)> {
    let identity = DataDirectoryIdentity::load(disk).ok()??;
    let options = WalOptions::new(identity.log_owner().get());
    let mut entries = Vec::<LogEntry>::new();
    let mut state = Bytes::new();
    let opened = without_bug(|| {
        Wal::open(disk, options, &mut |visit| {
            match visit {
                WalReplayItem::Truncate(from) => entries.retain(|entry: &LogEntry| entry.log_index < from),
                WalReplayItem::Record(entry) => entries.push(entry),
                WalReplayItem::State(last) => state = last,
            }
            Ok(())
        })
    });
    let (_, recovery) = opened.ok()?;
    (!recovery.suspect_tail).then_some((entries, state))
}

/// Changes an operation, and the running hashes of all later entries.
fn change(entries: &mut [LogEntry], changed: OperationIndex) {
    let mut hashes = ChainedHashes::default();
    for entry in entries {
        let after = entry.operation_index - entry.operation_count();
        match &mut entry.payload {
            Payload::Operation(operation) => {
                if entry.operation_index == changed {
                    operation.data = "forged".into();
                }
                hashes.running =
                    running_hash(hashes.running, entry.operation_index, entry.term, &operation.data);
            }
            Payload::Submission(submission) => {
                let operations: Vec<_> = (after + 1)
                    .through(entry.operation_index)
                    .zip(submission.operations.iter())
                    .map(|(index, (envelope, data))| {
                        (envelope, if index == changed { "forged".into() } else { data })
                    })
                    .collect();
                submission.operations = SubmissionOperations::new(&operations).expect("they are small");
                if operations.len() > 1 {
                    submission.before = hashes;
                }
                hashes = submission
                    .hashes(after, entry.term, hashes)
                    .last()
                    .unwrap_or(hashes);
            }
            Payload::Noop
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => {}
        }
        entry.running_hash = hashes.running;
    }
}

fn write(disk: &mut MemoryDisk, entries: Vec<LogEntry>, state: Bytes) {
    let identity = DataDirectoryIdentity::load(disk)
        .ok()
        .flatten()
        .expect("the identity was read before");
    for file in disk.names() {
        if file.to_string().starts_with("log-") {
            disk.remove(file);
        }
    }
    let options = WalOptions::new(identity.log_owner().get());
    let created = without_bug(|| Wal::open(disk, options, &mut |_| Ok(())));
    let (mut wal, _) = created.expect("a new log can be created");
    wal.append(WalAppend {
        truncate_from: None,
        records: entries,
        state: Some(state),
    });
    while let Some((id, op)) = wal.next_op() {
        let done = disk.execute(&op);
        wal.complete(id, done).expect("the earlier log had the same size");
    }
}
