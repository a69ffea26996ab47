//! Delivers events to nodes, and carries out their outputs.

use std::time::Duration;

use bytes::Bytes;
use raftlog_application::consensus::{ReplicaAppendEntries, ReplicaMessage, ReplicaMessageBody};
use raftlog_core::{
    NodeDiagnosticNotice, NodeInput, NodeOutput, PeerBootstrapState, Proposal, ReplicatorStreamCloseReason,
    ReplicatorStreamEvent, RequestId, StateMachineQuery,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_raft::effect::{ElectionCause, RaftNotice};
use raftlog_raft::message::VoteResponse;
use raftlog_replicate_log::{
    ConsumersControl, ExecutorSnapshotDescriptor, ReplicatorStartAction, ToReplicator,
};
use raftlog_storage::DiskIoOp;
use raftlog_time::MonotonicTime;

use super::lookups::LOOKUP_WAIT;
use super::processes::{PodProcessKind, address};
use super::{SimCluster, violation};
use crate::coverage::CoveragePoint;
use crate::disk::SimDiskCompletion;
use crate::event::{SimEvent, SimEventTarget, SimSnapshotTransferMessage, SimSubjectLookup};
use crate::invariants::InvariantChecker;
use crate::latency_matrix::LatencyMatrix;
use crate::violation::malformed_message;

/// Time limit for the response to a query.
const QUERY_WAIT: Duration = Duration::from_secs(5);

impl SimCluster {
    pub(super) fn handle_node_event(&mut self, number: NodeNumber, happening: SimEvent) {
        if matches!(happening, SimEvent::Start) {
            return self.start_node(number);
        }
        self.report_wall_clock(number);
        let true_time = self.now;
        let now = self.pod_time(number);
        let Some(process) = &mut self.pod(number).node else {
            return;
        };
        let node = &mut process.node;
        let is_new = node.cluster_id().is_none();
        match happening {
            // An earlier tick has replaced this one, which would otherwise schedule ticks of its own for the rest of the run.
            SimEvent::Tick if true_time < process.tick_at => return,
            SimEvent::Tick => {
                process.tick_at = MonotonicTime::NEVER;
                if node.deadline() <= now {
                    node.handle(now, NodeInput::Tick);
                }
                self.observe_disk(number);
                self.observe_bounds(number);
                self.observe_history_holders(number);
                self.observe_whole_history(number);
            }
            SimEvent::Message {
                from,
                epoch,
                cluster,
                message,
            } if node.cluster_id() == Some(cluster) && node.member_id() == message.to => {
                self.receive(number, from, epoch, NodeInput::Message(message));
            }
            SimEvent::Snapshot {
                from,
                epoch,
                cluster,
                message,
            } if node.cluster_id() == Some(cluster) && node.member_id() == message.to() => {
                self.receive(number, from, epoch, message.input());
            }
            SimEvent::Message { cluster, message, .. }
                if is_new
                    && node.member_id() == message.to
                    && matches!(message.body, ReplicaMessageBody::AppendEntries(_)) =>
            {
                self.invite(number, cluster, message.level);
            }
            SimEvent::Removed(member, version) if node.member_id() == member => {
                node.handle(now, NodeInput::Removed { version });
                self.count(CoveragePoint::ToldOfRemoval);
            }
            SimEvent::LinkBroken(other) => {
                let ids = self.members.iter().filter(|(_, number)| **number == other);
                let ids: Vec<_> = ids.map(|(&id, _)| id).collect();
                if let Some(process) = &mut self.pod(number).node {
                    for id in ids {
                        process.node.handle(now, NodeInput::PeerStreamBroken(id));
                    }
                }
            }
            SimEvent::Disk => self.node_disk_done(number),
            SimEvent::StatusRequest {
                by,
                incarnation: life,
            } => self.send_status(number, by, life),
            SimEvent::StatusResponse(peer, report) => {
                node.handle(now, NodeInput::PeerReport { node: peer, report });
            }
            SimEvent::Bootstrap(cluster_id, to_member, members) => {
                let bootstrap = NodeInput::Bootstrap {
                    id: 0,
                    cluster_id,
                    to_member,
                    members,
                };
                node.handle(now, bootstrap);
            }
            SimEvent::StreamMessage => {
                if let Some(event) = self.pod(number).stream.to_node.pop_front()
                    && let Some(process) = &mut self.pod(number).node
                {
                    process.node.handle(now, NodeInput::Replicator(event));
                }
            }
            SimEvent::CopyRequested(call) => self.copy_requested(number, *call),
            SimEvent::Copied(id, operations) => node.handle(now, NodeInput::HistoryCopied { id, operations }),
            SimEvent::Connect => self.connect(number),
            SimEvent::Submit(id) => self.submit(number, id),
            SimEvent::Append(ids) => self.append(number, &ids),
            SimEvent::LookUp(lookup) => self.look_up(number, lookup),
            SimEvent::Found(id, found) => self.subjects_found(number, id, found),
            SimEvent::Read(id) => {
                let query = StateMachineQuery {
                    id,
                    query: Bytes::from_static(b"last"),
                    allow_stale: false,
                    until: now + QUERY_WAIT,
                };
                node.handle(now, NodeInput::Query(query));
            }
            _ => {}
        }
        self.settle(number);
    }

    /// Reports the wall clock to a node.
    pub(super) fn report_wall_clock(&mut self, number: NodeNumber) {
        let now = self.pod_time(number);
        let wall_clock = self.wall_clocks.local_time(number, self.now);
        let pod = self.pod(number);
        if let Some(process) = &mut pod.node {
            process.node.handle(now, NodeInput::WallClock(wall_clock));
        }
    }

    /// Invites a new member to the cluster when the first message of a leader arrives.
    fn invite(&mut self, number: NodeNumber, cluster_id: ClusterId, level: FeatureLevel) {
        self.count(CoveragePoint::Invited);
        let now = self.pod_time(number);
        let bootstrap = self.bootstrap.clone();
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(
                now,
                NodeInput::Invited {
                    cluster_id,
                    bootstrap,
                    level,
                },
            );
        }
    }

    fn receive(&mut self, number: NodeNumber, from: NodeNumber, epoch: u64, input: NodeInput) {
        let now = self.pod_time(number);
        if !self.network.is_current(from, number, epoch) {
            return self.count(CoveragePoint::MessageLost);
        }
        self.count(CoveragePoint::MessageDelivered);
        if let NodeInput::Message(message) = &input
            && matches!(message.body, ReplicaMessageBody::RequestVote(_))
        {
            self.report_removal(number, from, message.from);
        }
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(now, input);
        }
    }

    fn node_disk_done(&mut self, number: NodeNumber) {
        self.search_next_write(number, PodProcessKind::Node);
        let now = self.now;
        let shown = self.pod_time(number);
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        match pod.node_disk.complete(now, &mut self.random) {
            SimDiskCompletion::Done(id, result) => {
                if let Some(process) = &mut pod.node {
                    process.node.handle(shown, NodeInput::Disk(id, result));
                }
            }
            SimDiskCompletion::Later(at) => {
                let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
                self.event_queue.add(at, target, SimEvent::Disk);
            }
            SimDiskCompletion::Nothing => {}
        }
    }

    fn submit(&mut self, number: NodeNumber, id: RequestId) {
        let now = self.pod_time(number);
        let proposal = self.requests.get(&id).and_then(|request| {
            Some(Proposal {
                submitter: request.submitter(),
                ..request.proposal(id)?
            })
        });
        if let (Some(proposal), Some(process)) = (proposal, &mut self.pod(number).node) {
            process.node.handle(
                now,
                NodeInput::Submit(raftlog_core::ProposalBatch::of([proposal])),
            );
        }
    }

    fn append(&mut self, number: NodeNumber, ids: &[RequestId]) {
        let now = self.pod_time(number);
        let request = self.appends(ids);
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(
                now,
                NodeInput::Submit(raftlog_core::ProposalBatch {
                    ..raftlog_core::ProposalBatch::of(request)
                }),
            );
        }
    }

    pub(super) fn handle_node_output(&mut self, number: NodeNumber, output: NodeOutput) {
        match output {
            NodeOutput::Disk(id, op) => {
                self.observe_history_start(number, &op);
                match &op {
                    DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } => {
                        self.count(CoveragePoint::EntriesReadBack);
                    }
                    DiskIoOp::Create { file, .. } if !file.to_string().starts_with("map-") => {
                        self.count(CoveragePoint::SegmentBegun);
                    }
                    DiskIoOp::Rename { to, .. } if to.to_string().starts_with("log-") => {
                        self.count(CoveragePoint::SegmentRecycled);
                    }
                    _ => {}
                }
                let latency = self.disk_latency();
                let now = self.now;
                let pod = self.pod(number);
                let at = pod.node_disk.submit(id, op, now, latency);
                let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
                self.event_queue.add(at, target, SimEvent::Disk);
            }
            NodeOutput::Send(message) => self.send(number, &message),
            NodeOutput::InstallSnapshot(piece) => {
                self.send_snapshot(number, &SimSnapshotTransferMessage::Piece(piece));
            }
            NodeOutput::InstallSnapshotResponse(answer) => {
                self.send_snapshot(number, &SimSnapshotTransferMessage::Response(answer));
            }
            NodeOutput::ProposalResponse { id, result } => self.send_response(id, result),
            NodeOutput::Transferred { result, .. } => self.count(match result {
                Ok(_) => CoveragePoint::TransferDone,
                Err(_) => CoveragePoint::TransferRejected,
            }),
            NodeOutput::QueryResponse { id, result } => {
                self.read_ready(
                    id,
                    result.ok().map(|answer| answer.index),
                    CoveragePoint::ReadByNode,
                );
            }
            NodeOutput::ProbePeer { node, .. } => {
                let life = self.pods[&number].node_incarnation;
                self.transmit(
                    number,
                    node,
                    None,
                    SimEvent::StatusRequest {
                        by: number,
                        incarnation: life,
                    },
                );
            }
            NodeOutput::SendBootstrap {
                node,
                cluster_id,
                to_member,
                members,
                ..
            } => self.transmit(
                number,
                node,
                None,
                SimEvent::Bootstrap(cluster_id, to_member, members),
            ),
            NodeOutput::Replicator(message) => self.send_to_replicator(number, message),
            NodeOutput::LookUpSubjects {
                id,
                through,
                conditions,
                filters,
            } => {
                let until = self.now + LOOKUP_WAIT;
                self.look_up(
                    number,
                    SimSubjectLookup {
                        id,
                        through,
                        conditions,
                        filters,
                        until,
                    },
                );
            }
            NodeOutput::CopyHistory(request) => self.request_copy(number, *request),
            NodeOutput::HashOperation { id, index } => self.hash_submission(number, id, index),
            NodeOutput::EndReplicatorStream(end) => self.end_replicator_stream(number, &end),
            NodeOutput::Notice(notice) => self.handle_notice(number, &notice),
            NodeOutput::Stop(why) => self.node_stops(number, &why),
            NodeOutput::MembershipChanged { result, .. } => self.count(match result {
                Ok(_) => CoveragePoint::ChangeDone,
                Err(_) => CoveragePoint::ChangeRejected,
            }),
            // The simulation sends no such requests.
            NodeOutput::Bootstrapped { .. }
            | NodeOutput::CommitIndex { .. }
            | NodeOutput::SnapshotTaken { .. }
            | NodeOutput::SnapshotRead { .. } => {}
        }
    }

    fn send(&mut self, from: NodeNumber, message: &ReplicaMessage) {
        self.count_message(message);
        if self.options.prints_messages {
            let to = self.members.get(&message.to).copied().unwrap_or_default();
            self.trace_line(|| {
                format!(
                    "{from} -> {to} in term {}: {}",
                    message.term,
                    describe(&message.body)
                )
            });
        }
        self.send_on_link(from, message.to, |epoch, cluster| SimEvent::Message {
            from,
            epoch,
            cluster,
            message: message.clone(),
        });
    }

    fn send_snapshot(&mut self, from: NodeNumber, message: &SimSnapshotTransferMessage) {
        self.count(match message {
            SimSnapshotTransferMessage::Piece(_) => CoveragePoint::SnapshotPieceSent,
            SimSnapshotTransferMessage::Response(_) => CoveragePoint::SnapshotPieceAnswered,
        });
        self.send_on_link(from, message.to(), |epoch, cluster| SimEvent::Snapshot {
            from,
            epoch,
            cluster,
            message: message.clone(),
        });
    }

    /// Sends a message on the connection between two nodes, unless it is broken.
    fn send_on_link(
        &mut self,
        from: NodeNumber,
        to: MemberId,
        happening: impl Fn(u64, ClusterId) -> SimEvent,
    ) {
        let Some(&to) = self.members.get(&to) else {
            return;
        };
        let Some(cluster) = self.formed else { return };
        let Some(epoch) = self.network.epoch(from, to, self.now) else {
            return self.count(CoveragePoint::MessageLost);
        };
        let times = if self.one_in(self.options.duplicated_of) {
            self.count(CoveragePoint::MessageDuplicated);
            2
        } else {
            1
        };
        for _ in 0..times {
            self.transmit(from, to, None, happening(epoch, cluster));
        }
    }

    /// Schedules the arrival of a message, unless it is lost.
    pub(super) fn transmit(
        &mut self,
        from: NodeNumber,
        to: NodeNumber,
        life: Option<u64>,
        happening: SimEvent,
    ) {
        if self.network.is_cut(from, to) {
            return self.count(CoveragePoint::MessageCut);
        }
        if self.one_in(self.options.lost_of) {
            return self.count(CoveragePoint::MessageLost);
        }
        let mut max = self.options.delay_max;
        if self.one_in(self.options.late_of) {
            self.count(CoveragePoint::MessageLate);
            max *= 20;
        }
        let distance = self.options.latency_matrix.as_ref();
        let at = match distance.map(|distances| distances.one_way(from, to)) {
            Some(latency) => self.now + latency,
            None => self.soon(max),
        };
        let at = at + self.stale_leader_delay(to);
        self.event_queue
            .add(at, SimEventTarget::Node(to, life), happening);
    }

    /// Latency of the next disk operation.
    pub(super) fn disk_latency(&mut self) -> Duration {
        match self.options.latency_matrix.as_ref().map(LatencyMatrix::sync) {
            Some(latency) => latency,
            None => self.random_duration(self.options.disk_max),
        }
    }

    fn count_message(&mut self, message: &ReplicaMessage) {
        match &message.body {
            ReplicaMessageBody::Vote {
                pre_vote: true,
                response: VoteResponse::Rejected,
            } => self.count(CoveragePoint::PreVoteRejected),
            ReplicaMessageBody::Vote {
                pre_vote: false,
                response: answer,
            } => self.count(match answer {
                VoteResponse::Granted => CoveragePoint::VoteGranted,
                VoteResponse::GrantedIfAll => CoveragePoint::VoteGrantedIfAll,
                VoteResponse::Rejected => CoveragePoint::VoteRejected,
            }),
            ReplicaMessageBody::CompareHashResponse(_) => self.count(CoveragePoint::Compared),
            ReplicaMessageBody::AppendEntriesResponse(response) if response.conflict.is_some() => {
                self.count(CoveragePoint::Conflicted);
            }
            ReplicaMessageBody::AppendEntriesResponse(response) if response.full.log => {
                self.count(CoveragePoint::LogFull);
            }
            _ => {}
        }
    }

    fn send_status(&mut self, number: NodeNumber, by: NodeNumber, life: u64) {
        let now = self.pod_time(number);
        let Some(process) = &self.pods[&number].node else {
            return;
        };
        let status = process.node.status(now);
        let report = match (status.cluster_id, &status.bootstrap) {
            (Some(cluster_id), Some(bootstrap)) => PeerBootstrapState::Formed {
                cluster_id,
                member_ids: status
                    .configuration
                    .members()
                    .iter()
                    .map(|member| member.id)
                    .collect(),
                bootstrap: bootstrap.members().to_vec(),
            },
            _ if status.was_removed => PeerBootstrapState::WasRemoved,
            _ => PeerBootstrapState::Unformed {
                member_id: status.member_id,
                peer_address: address(number),
                client_address: address(number),
            },
        };
        self.transmit(number, by, Some(life), SimEvent::StatusResponse(number, report));
    }

    fn end_replicator_stream(&mut self, number: NodeNumber, end: &ReplicatorStreamCloseReason) {
        match end {
            ReplicatorStreamCloseReason::Restart { .. } => {
                self.count(CoveragePoint::StartedOver);
                self.close_stream(number);
            }
            ReplicatorStreamCloseReason::Close { .. } if self.pods[&number].forged.is_some() => {
                self.close_stream(number);
            }
            ReplicatorStreamCloseReason::Close { why } => {
                let what = format!("node {number} closes the stream to its replicator: {why}");
                self.record_check(violation("node and replicator agree", what));
            }
        }
    }

    /// Soon tells a node that the stream to its replicator has taken a message.
    fn report_taken(&mut self, number: NodeNumber, event: ReplicatorStreamEvent) {
        let at = self.soon(Duration::from_millis(1));
        let pod = self.pod(number);
        pod.stream.to_node.push_back(event);
        let target = SimEventTarget::Node(number, Some(pod.node_incarnation));
        self.event_queue.add(at, target, SimEvent::StreamMessage);
    }

    /// The message is encoded and decoded, as on its way through a socket.
    fn send_to_replicator(&mut self, number: NodeNumber, message: raftlog_core::ToReplicator) {
        if let ToReplicator::Copied(operations) = &message {
            self.check_copied(number, operations);
        }
        let message = match ToReplicator::decode(message.encode()) {
            Ok(message) => message,
            Err(malformed) => return self.record_check(malformed_message(number, malformed)),
        };
        if let ToReplicator::Start {
            action:
                action @ (ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, .. })
                | ReplicatorStartAction::BeginAfter(position)),
            ..
        } = &message
        {
            let verdict = self.invariants.restores(number, position.index);
            self.record_check(verdict);
            if matches!(action, ReplicatorStartAction::Restore(_)) {
                self.check_snapshot(*position);
            }
            self.record_check(
                self.invariants
                    .submissions
                    .position_at(position.index, position.attributes_hash),
            );
        }
        match &message {
            ToReplicator::Start { action, .. } => self.count(match action {
                ReplicatorStartAction::ResumeFrom(_) => CoveragePoint::Resumed,
                ReplicatorStartAction::WaitUntil(_) => CoveragePoint::Waits,
                ReplicatorStartAction::Restore(_) => CoveragePoint::Restored,
                ReplicatorStartAction::BeginAfter(_) => CoveragePoint::CopyBeginsLater,
            }),
            ToReplicator::StateSnapshot(index) => self.observe_state_snapshot(number, *index),
            ToReplicator::TakeSnapshot { .. } => self.count(CoveragePoint::SnapshotOrdered),
            ToReplicator::Restore { .. } => self.report_taken(number, ReplicatorStreamEvent::RestoreTaken),
            ToReplicator::Consumers(ConsumersControl::Load(_)) => {
                self.report_taken(number, ReplicatorStreamEvent::LoadTaken);
            }
            ToReplicator::Leading(leading) => {
                if leading.leads.is_some() && leading.execute_after > OperationIndex(0) {
                    self.count(CoveragePoint::ExecutionMarked);
                }
            }
            ToReplicator::Feed(_)
            | ToReplicator::Answer(_)
            | ToReplicator::Copied(_)
            | ToReplicator::SealHistory { .. }
            | ToReplicator::FeatureLevel(_)
            | ToReplicator::Cutoffs(_)
            | ToReplicator::Parking(_)
            | ToReplicator::Query { .. }
            | ToReplicator::ReadIndexResponse { .. }
            | ToReplicator::Consumers(_)
            | ToReplicator::ResultsWanted { .. }
            | ToReplicator::OutputsWanted { .. }
            | ToReplicator::SnapshotKept { .. } => {}
        }
        let at = self.soon(Duration::from_millis(1));
        let pod = self.pod(number);
        if pod.stream.id.is_some() {
            pod.stream.to_replicator.push_back(message);
            let target = SimEventTarget::Replicator(number, Some(pod.replicator_incarnation));
            self.event_queue.add(at, target, SimEvent::StreamMessage);
        }
    }

    fn handle_notice(&mut self, number: NodeNumber, notice: &NodeDiagnosticNotice) {
        self.trace_line(|| notice.to_string());
        match notice {
            NodeDiagnosticNotice::Formed { cluster, .. } => {
                self.count(CoveragePoint::ClusterFormed);
                self.check_cluster_id(number, *cluster);
            }
            NodeDiagnosticNotice::SnapshotTaken { .. } => self.count(CoveragePoint::SnapshotTaken),
            NodeDiagnosticNotice::Consensus(RaftNotice::BecameLeader { by, .. }) => {
                self.count(match by {
                    ElectionCause::Election => CoveragePoint::Elected,
                    ElectionCause::Transfer => CoveragePoint::ElectedByTransfer,
                });
                self.check_leases(number);
                self.leader_elected(number);
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::CampaignStarted { .. }) => {
                self.count(CoveragePoint::Campaigned);
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::SteppedDown { why, .. }) => {
                self.count(CoveragePoint::SteppedDown);
                if why.contains("disk") {
                    self.count(CoveragePoint::SteppedDownByDisk);
                } else if why.contains("majority") {
                    self.count(CoveragePoint::SteppedDownByQuorum);
                }
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::TransferStarted { why: Some(why), .. }) => {
                if why.contains("disk") {
                    self.count(CoveragePoint::MadeWayForDisk);
                } else if why.starts_with("its own replicator") {
                    self.count(CoveragePoint::MadeWayForExecution);
                } else if why.contains("no voter") {
                    self.count(CoveragePoint::LeaderRemoved);
                }
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::DiskStalled { .. }) => {
                self.count(CoveragePoint::StallNoticed);
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::FeatureLevelRaised { .. }) => {
                self.raised_level(number);
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::FeatureLevelUnsupported { .. }) => {
                self.count(CoveragePoint::LeftBehind);
                self.upgrade_soon(number);
            }
            // A new node of the earlier version does not join a cluster of the later version.
            NodeDiagnosticNotice::Warning { what, .. } if self.is_too_old(number, what) => {
                self.upgrade_soon(number);
            }
            NodeDiagnosticNotice::Consensus(RaftNotice::EntriesRejected { .. })
                if self.pods[&number].forged.is_none() =>
            {
                self.record_check(violation("log matching", notice.to_string()));
            }
            _ => {}
        }
    }

    fn check_leases(&mut self, elected: NodeNumber) {
        let raft = |number| self.pods[&number].node.as_ref()?.node.raft();
        let Some(term) = raft(elected).map(|raft| raft.term()) else {
            return;
        };
        let lease = |number| {
            let raft = raft(number).filter(|raft| raft.has_lease(self.pod_time(number)))?;
            Some((number, raft.term()))
        };
        let others = self.numbers().filter(|&number| number != elected);
        let holders: Vec<_> = others.filter_map(lease).collect();
        self.record_check(InvariantChecker::elected_beside_leases((elected, term), &holders));
    }

    /// Checks that all nodes join the same cluster.
    fn check_cluster_id(&mut self, number: NodeNumber, cluster: ClusterId) {
        let first = *self.formed.get_or_insert(cluster);
        if first != cluster {
            let what = format!("node {number} is in cluster {cluster}, others are in {first}");
            return self.record_check(violation("one cluster", what));
        }
        let Some(process) = &self.pods[&number].node else {
            return;
        };
        let status = process.node.status(self.pod_time(number));
        if let Some(bootstrap) = status.bootstrap {
            self.bootstrap = bootstrap.members().to_vec();
        }
    }

    /// Handles a node that stops itself. This is a violation unless its disk has failed, its log differs from the others, or its version
    /// is too old.
    fn node_stops(&mut self, number: NodeNumber, why: &str) {
        self.trace_line(|| format!("node {number} stops: {why}"));
        if self.pods[&number].forged.is_some() && why.contains("raftctl member replace") {
            self.count(CoveragePoint::MinorityStopped);
            self.kill_node(number, false);
            return self.discard_directory(number);
        }
        let disk = &self.pods[&number].node_disk;
        if disk.has_failed || disk.is_corrupt() {
            self.count(CoveragePoint::NodeStopped);
            self.kill_node(number, false);
            self.start_one_soon(number, PodProcessKind::Node, Duration::from_secs(5));
        } else if self.is_too_old(number, why) {
            self.kill_node(number, false);
            self.upgrade_soon(number);
        } else {
            let what = format!("node {number} stops: {why}");
            self.record_check(violation("a process stops only with a cause", what));
        }
    }
}

/// Describes a message without the content of its entries.
fn describe(body: &ReplicaMessageBody) -> String {
    let ReplicaMessageBody::AppendEntries(request) = body else {
        return format!("{body:?}");
    };
    let entries = request.entries.len();
    let without_entries = ReplicaAppendEntries {
        entries: Vec::new().into(),
        ..request.clone()
    };
    format!("{entries} entries with {without_entries:?}")
}
