//! Starts, kills and connects processes.

use std::time::Duration;

use raftlog_core::{NodeConfig, NodeCore, NodeInput, ReadIndexCounts, ReplicatorStreamEvent, SnapshotPolicy};
use raftlog_executors::{ExecutionConfig, ExecutorPlacement};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::NodeNumber;
use raftlog_replicate_log::{ConsumersControl, NodeHandshake};
use raftlog_replicator::core::{
    ReplicatorCore, ReplicatorCoreConfig, ReplicatorCoreEvent, ReplicatorStreamId,
};
use raftlog_time::MonotonicTime;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::observe::observe_restart;
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::disk::SimDiskCorruption;
use crate::event::{SimEvent, SimEventTarget};
use crate::options::SimRetentionMode;
use crate::pod::{SimNodeProcess, SimReplicatorStream};
use crate::violation::malformed_message;

/// The smallest size of a segment.
const SHORT_SEGMENT_BYTES: u64 = 2 << 20;

/// A process of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PodProcessKind {
    Node,
    Replicator,
}

pub(super) fn address(number: NodeNumber) -> String {
    format!("node{number}:5001")
}

impl SimCluster {
    /// Schedules the start of both processes of a pod.
    pub(super) fn start_soon(&mut self, number: NodeNumber, max: Duration) {
        for process in [PodProcessKind::Node, PodProcessKind::Replicator] {
            self.start_one_soon(number, process, max);
        }
    }

    pub(super) fn start_one_soon(&mut self, number: NodeNumber, process: PodProcessKind, max: Duration) {
        let at = self.soon(max);
        let target = match process {
            PodProcessKind::Node => SimEventTarget::Node(number, None),
            PodProcessKind::Replicator => SimEventTarget::Replicator(number, None),
        };
        self.event_queue.add(at, target, SimEvent::Start);
    }

    pub(super) fn start_node(&mut self, number: NodeNumber) {
        let now = self.pod_time(number);
        if self.pods[&number].node.is_some() || self.pods[&number].is_abandoned {
            return;
        }
        self.forge(number);
        let config = self.node_config(number);
        let random = ChaCha8Rng::from_rng(&mut self.random);
        let pod = self.pod(number);
        let corruption = pod.node_disk.corruption;
        let forged = pod.forged.is_some();
        match NodeCore::open(config, &mut pod.node_disk.content, now, random) {
            Ok(node) => {
                if let Some(version) = node.removed_by() {
                    return self.restart_removed_node(number, version);
                }
                pod.node_incarnation += 1;
                let suspect = node.raft().is_some_and(|raft| raft.is_suspect());
                let member = node.member_id();
                let waits = node.raft().is_none() && pod.has_formed;
                pod.member = Some(member);
                pod.node = Some(SimNodeProcess {
                    node,
                    tick_at: MonotonicTime::NEVER,
                    was_suspect: suspect,
                    reads: ReadIndexCounts::default(),
                    responses_forgotten: 0,
                    subjects: 0,
                    started: now,
                });
                self.count(CoveragePoint::NodeStarted);
                if suspect {
                    self.count(CoveragePoint::NodeSuspect);
                }
                if waits {
                    self.count(CoveragePoint::NodeWaits);
                }
                self.trace_line(|| {
                    format!(
                        "node {number} starts as member {member}{}",
                        if suspect { ", suspect" } else { "" }
                    )
                });
                self.members.insert(member, number);
                self.read_history_start(number);
                let supports = self.pods[&number].supports;
                self.invariants.runs_version(member, supports);
                let is_aware = match corruption {
                    SimDiskCorruption::None => false,
                    SimDiskCorruption::Detectable => suspect,
                    SimDiskCorruption::LooksUnwritten => true,
                };
                if self.pods[&number].forged.is_none() {
                    self.node_restarted(number, is_aware);
                }
                self.report_wall_clock(number);
                self.settle(number);
                self.crash_again(number);
            }
            Err(error) if self.is_too_old(number, &error.to_string()) => {
                self.trace_line(|| format!("node {number} refuses its directory: {error}"));
                self.upgrade_soon(number);
            }
            // A forged log may contradict a snapshot.
            Err(error) if corruption > SimDiskCorruption::None || forged => {
                self.node_rejected(number, &error.to_string());
            }
            Err(error) => self.could_not_start(number, PodProcessKind::Node, &error.to_string()),
        }
    }

    pub(super) fn node_config(&mut self, number: NodeNumber) -> NodeConfig {
        let mut timeout = self.options.election_timeout;
        if self.options.uneven_timeouts && self.one_in(2) {
            timeout = timeout * 2 / 3;
        }
        // Spares have no initial peers. A node that restarts as a new member knows all pods.
        let is_initial = number <= self.options.nodes;
        let all = if self.pods[&number].has_formed {
            self.numbers()
        } else {
            1..=self.options.nodes
        };
        let peers = all.filter(|_| is_initial);
        NodeConfig {
            node: number,
            peer_address: address(number),
            client_address: address(number),
            initial_peers: peers.map(|number| (number, address(number))).collect(),
            formation_wait: Duration::ZERO,
            was_removed: self.pods[&number].removed.is_some(),
            election_timeout_min: timeout,
            election_timeout_max: if self.options.narrow_timeouts {
                timeout * 5 / 4
            } else {
                timeout * 2
            },
            heartbeat_interval: timeout * 2 / 3,
            snapshots: SnapshotPolicy {
                every_operations: self.options.snapshot_every,
                every_bytes: Some(self.options.snapshot_bytes).filter(|bytes| *bytes > 0),
            },
            lease_reads: self.options.lease_reads,
            supports: self.pods[&number].supports,
            limits: self.options.bounds,
            bootstrap_wait: self.options.founding_wait,
            // A version below the level of expiry has no rules.
            expiry: if self.pods[&number].supports.max() >= FeatureLevel::EXPIRY {
                self.expiry_policy()
            } else {
                raftlog_core::ExpiryPolicy::default()
            },
            retain_all: self.pods[&number].retain_all.contains(&PodProcessKind::Node),
        }
    }

    /// Whether `why` is the error of a node whose version is too old for its cluster or its directory.
    pub(super) fn is_too_old(&mut self, number: NodeNumber, why: &str) -> bool {
        let supports = self.pods[&number].supports;
        // An upgraded cluster stays at the lower of these levels until a command raises it.
        let levels = [FeatureLevel::SERVED_MIN, FeatureLevel::LATEST];
        let mut rejections = levels.into_iter().filter_map(|level| supports.check(level).err());
        let is_too_old = rejections.any(|rejection| why.contains(&rejection.to_string()));
        if is_too_old {
            self.count(CoveragePoint::VersionRejected);
        }
        is_too_old
    }

    fn node_restarted(&mut self, number: NodeNumber, is_aware: bool) {
        let Some(process) = &self.pods[&number].node else {
            return;
        };
        let Some(raft) = process.node.raft() else { return };
        let member = process.node.member_id();
        let known = self.invariants.known(process.node.member_id()).0;
        if raft.log().last().index < known {
            self.coverage.count(CoveragePoint::LogShortened);
        }
        let verdict = observe_restart(&mut self.invariants, member, raft, is_aware);
        self.record_check(verdict);
    }

    fn node_rejected(&mut self, number: NodeNumber, why: &str) {
        self.count(CoveragePoint::NodeRejected);
        self.trace_line(|| format!("node {number} refuses its directory: {why}"));
        self.discard_directory(number);
    }

    /// Replaces a corrupt directory with an empty directory, or leaves the pod stopped.
    pub(super) fn discard_directory(&mut self, number: NodeNumber) {
        if self.random.random_bool(0.5) && !self.has_healed() {
            self.wipe_node(number);
            self.start_one_soon(number, PodProcessKind::Node, Duration::from_secs(30));
        } else {
            self.pod(number).is_abandoned = true;
        }
    }

    /// Retries the start if the disk is full. Any other error is a violation.
    fn could_not_start(&mut self, number: NodeNumber, process: PodProcessKind, why: &str) {
        if why.contains("(Full)") {
            self.start_one_soon(number, process, Duration::from_secs(5));
        } else {
            let what = format!("{process:?} {number} does not start: {why}");
            self.record_check(violation("processes restart", what));
        }
    }

    pub(super) fn replicator_config(&self, number: NodeNumber) -> ReplicatorCoreConfig {
        let bytes_max = self.options.replicator_bytes_max;
        let pod = &self.pods[&number];
        let segment_bytes = (self.options.history == SimRetentionMode::Short).then_some(SHORT_SEGMENT_BYTES);
        let chunk_operations = self.options.chunk_operations;
        let executing_operations_max = self.options.executing_max;
        let parks = self.options.parks;
        let execute_on = if self.options.execute_on_leader {
            ExecutorPlacement::Leader
        } else {
            ExecutorPlacement::EveryNode
        };
        ReplicatorCoreConfig {
            log: ReplicatorLogConfig {
                cache_bytes: bytes_max / 2,
                unpersisted_bytes_max: bytes_max,
                cap: pod.cap,
                trailing_bytes: Some(self.options.volume_bytes / 16),
                segment_bytes,
                chunk_operations,
                // So that small files with parked operations are rewritten.
                write_bytes: if parks { bytes_max.min(1 << 20) } else { 1 << 20 },
                ..ReplicatorLogConfig::new(number)
            },
            execution: ExecutionConfig {
                execute_on,
                executor: self.options.executor(),
                executing_operations_max,
                parks,
                ..ExecutionConfig::new(number)
            },
            retain_all: pod.retain_all.contains(&PodProcessKind::Replicator),
            starts_from_snapshot: !self.options.replays,
            // The other runs test the flow control of the stream.
            deferred_bytes_max: if self.options.expires { 64 << 20 } else { 0 },
            ..ReplicatorCoreConfig::new(number)
        }
    }

    pub(super) fn start_replicator(&mut self, number: NodeNumber) {
        if self.pods[&number].replicator.is_some() || self.pods[&number].is_abandoned {
            return;
        }
        let mut random = ChaCha8Rng::from_rng(&mut self.random);
        let config = self.replicator_config(number);
        let pod = self.pod(number);
        let corrupt = pod.replicator_disk.is_corrupt();
        match ReplicatorCore::open(config, &mut pod.replicator_disk.content, &mut random) {
            Ok(replicator) => {
                pod.replicator_incarnation += 1;
                pod.replicator = Some(replicator);
                self.count(CoveragePoint::ReplicatorStarted);
                self.settle(number);
                self.attach_soon(number, Duration::from_millis(500));
            }
            Err(error) if corrupt => {
                self.count(CoveragePoint::ReplicatorRejected);
                self.trace_line(|| format!("replicator {number} refuses its directory: {error}"));
                self.wipe_replicator(number);
                self.start_one_soon(number, PodProcessKind::Replicator, Duration::from_secs(5));
            }
            Err(error) => self.could_not_start(number, PodProcessKind::Replicator, &error.to_string()),
        }
    }

    /// Kills a node and breaks its connections.
    pub(super) fn kill_node(&mut self, number: NodeNumber, power_fails: bool) {
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        if pod.node.take().is_none() && !power_fails {
            return;
        }
        self.to_inspect.insert(number);
        if pod.node_disk.abandon(power_fails, &mut self.random) {
            self.coverage.count(CoveragePoint::SectorsDisordered);
        }
        self.close_stream(number);
        for other in self.numbers().filter(|&other| other != number) {
            self.break_link(number, other);
        }
    }

    pub(super) fn kill_replicator(&mut self, number: NodeNumber, power_fails: bool) {
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        if pod.replicator.take().is_none() && !power_fails {
            return;
        }
        self.to_inspect.insert(number);
        if pod.replicator_disk.abandon(power_fails, &mut self.random) {
            self.coverage.count(CoveragePoint::SectorsDisordered);
        }
        self.abort_execution(number);
        self.close_stream(number);
    }

    /// Kills both processes of a pod, and loses data that were not fsynced.
    pub(super) fn power_fails(&mut self, number: NodeNumber) {
        self.kill_node(number, true);
        self.kill_replicator(number, true);
        let shown = MonotonicTime(self.random.random_range(1..10_000_000_000));
        let rate = self.any_rate();
        let now = self.now;
        let pod = self.pod(number);
        pod.suspended = None;
        // The clock of a pod starts with its host.
        pod.clock = crate::clock::SimClock::new(now, shown, rate);
    }

    /// Ends the stream between node and replicator, and notifies the processes that are running.
    pub(super) fn close_stream(&mut self, number: NodeNumber) {
        let now = self.pod_time(number);
        let pod = self.pod(number);
        let SimReplicatorStream { id, .. } = std::mem::take(&mut pod.stream);
        if let Some(stream) = id {
            self.invariants.leadership_ended(number);
            self.control_consumers(number, ConsumersControl::End);
            let pod = self.pod(number);
            if let Some(process) = &mut pod.node {
                process
                    .node
                    .handle(now, NodeInput::Replicator(ReplicatorStreamEvent::Closed));
            }
            if let Some(replicator) = &mut pod.replicator {
                replicator.handle(ReplicatorCoreEvent::NodeClosed { stream });
            }
            self.settle(number);
        }
    }

    /// Breaks the connection between two nodes.
    pub(super) fn break_link(&mut self, one: NodeNumber, other: NodeNumber) {
        let known_at = self.soon(self.options.election_timeout / 4);
        self.network.break_link(one, other, known_at);
        for (number, peer) in [(one, other), (other, one)] {
            let pod = &self.pods[&number];
            if pod.node.is_some() {
                let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
                self.event_queue.add(known_at, target, SimEvent::LinkBroken(peer));
            }
        }
    }

    /// Opens the stream from a node to its replicator.
    pub(super) fn connect(&mut self, number: NodeNumber) {
        self.last_stream += 1;
        let stream = ReplicatorStreamId(self.last_stream);
        let now = self.pod_time(number);
        let pod = self.pod(number);
        pod.stream.connecting = false;
        let (None, Some(process), Some(replicator)) = (pod.stream.id, &mut pod.node, &mut pod.replicator)
        else {
            return;
        };
        let Some(cluster) = process.node.cluster_id() else {
            return;
        };
        let hello = NodeHandshake {
            cluster_id: cluster,
            member_id: process.node.member_id(),
            node: number,
            parent: None,
            log_start: None,
        };
        let hello = match NodeHandshake::decode(&hello.encode()) {
            Ok(hello) => hello,
            Err(malformed) => return self.record_check(malformed_message(number, malformed)),
        };
        pod.stream.id = Some(stream);
        process
            .node
            .handle(now, NodeInput::Replicator(ReplicatorStreamEvent::Opened));
        replicator.handle(ReplicatorCoreEvent::NodeOpened { stream, hello });
    }

    /// Carries out the outputs of both processes of a pod until there are none.
    pub(super) fn settle(&mut self, number: NodeNumber) {
        loop {
            let now = self.pod_time(number);
            let pod = self.pod(number);
            let outputs = pod
                .node
                .as_mut()
                .map_or_default(|process| process.node.outputs(now));
            let effects = pod.replicator.as_mut().map_or_default(ReplicatorCore::effects);
            self.observe(number);
            self.observe_history(number);
            self.observe_replicator_log(number);
            if outputs.is_empty() && effects.is_empty() {
                break;
            }
            // An output may stop the process.
            let lives = self.incarnations(number);
            for output in outputs {
                if self.incarnations(number).0 == lives.0 {
                    self.handle_node_output(number, output);
                }
            }
            for effect in effects {
                if self.incarnations(number).1 == lives.1 {
                    self.handle_replicator_effect(number, effect);
                }
            }
        }
        self.schedule(number);
    }

    fn incarnations(&self, number: NodeNumber) -> (Option<u64>, Option<u64>) {
        let pod = &self.pods[&number];
        (
            pod.node.as_ref().map(|_| pod.node_incarnation),
            pod.replicator.as_ref().map(|_| pod.replicator_incarnation),
        )
    }

    fn schedule(&mut self, number: NodeNumber) {
        let now = self.now;
        let pod = self.pod(number);
        let Some(process) = &mut pod.node else { return };
        let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
        let deadline = pod.clock.true_time_of(process.node.deadline()).max(now);
        let is_earlier = deadline < process.tick_at;
        if is_earlier {
            process.tick_at = deadline;
        }
        let repaired = process.was_suspect && process.node.raft().is_some_and(|raft| !raft.is_suspect());
        process.was_suspect &= !repaired;
        let connects = process.node.cluster_id().is_some()
            && pod.replicator.is_some()
            && pod.stream.id.is_none()
            && !pod.stream.connecting;
        pod.stream.connecting |= connects;
        if is_earlier {
            self.event_queue.add(deadline, target, SimEvent::Tick);
        }
        if repaired {
            self.count(CoveragePoint::NodeRepaired);
        }
        if connects {
            let at = self.soon(Duration::from_millis(50));
            self.event_queue.add(at, target, SimEvent::Connect);
        }
    }
}
