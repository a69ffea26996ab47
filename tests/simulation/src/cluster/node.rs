//! Delivers events to nodes, and carries out their outputs.

use std::time::Duration;

use bytes::Bytes;
use raftlog_application::consensus::{ReplicaAppendEntries, ReplicaMessage, ReplicaMessageBody};
use raftlog_core::{
    FeedCloseReason, NodeInput, NodeLogNotice, NodeOutput, PeerFormationState, Proposal, ReplicatorEvent,
    RequestId, StateMachineQuery,
};
use raftlog_raft::effect::{ElectionCause, RaftNotice};
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_raft::message::VoteResponse;
use raftlog_replicate_log::{
    ConsumersControl, ReplicatorStartAction, StateSnapshot, ToReplicator, unpack_feed,
};
use raftlog_storage::DiskIoOp;
use raftlog_time::MonotonicTime;

use super::lookups::LOOKUP_WAIT;
use super::processes::{Process, address};
use super::{Cluster, violation};
use crate::coverage::Seen;
use crate::disk::Completion;
use crate::distances::Distances;
use crate::happening::{Happening, Lookup, SnapshotMessage, Target};
use crate::invariants::Invariants;
use crate::verdict::malformed_message;

/// Time limit for the answer to a query.
const QUERY_WAIT: Duration = Duration::from_secs(5);

impl Cluster {
    pub(super) fn happen_to_node(&mut self, number: NodeNumber, happening: Happening) {
        if matches!(happening, Happening::Start) {
            return self.start_node(number);
        }
        self.show_wall_clock(number);
        let true_time = self.now;
        let now = self.shown(number);
        let Some(process) = &mut self.pod(number).node else {
            return;
        };
        let node = &mut process.node;
        let is_new = node.cluster_id().is_none();
        match happening {
            // An earlier tick has replaced it. It would otherwise schedule ticks of its own for the rest of the run.
            Happening::Tick if true_time < process.tick_at => return,
            Happening::Tick => {
                process.tick_at = MonotonicTime::NEVER;
                if node.deadline() <= now {
                    node.handle(now, NodeInput::Tick);
                }
                self.observe_disk(number);
                self.observe_bounds(number);
                self.observe_history_holders(number);
            }
            Happening::Message {
                from,
                epoch,
                cluster,
                message,
            } if node.cluster_id() == Some(cluster) && node.member_id() == message.to => {
                self.receive(number, from, epoch, NodeInput::Message(message));
            }
            Happening::Snapshot {
                from,
                epoch,
                cluster,
                message,
            } if node.cluster_id() == Some(cluster) && node.member_id() == message.to() => {
                self.receive(number, from, epoch, message.input());
            }
            Happening::Message { cluster, message, .. }
                if is_new
                    && node.member_id() == message.to
                    && matches!(message.body, ReplicaMessageBody::AppendEntries(_)) =>
            {
                self.invite(number, cluster, message.level);
            }
            Happening::Removed(member, version) if node.member_id() == member => {
                node.handle(now, NodeInput::Removed { version });
                self.count(Seen::ToldOfRemoval);
            }
            Happening::LinkBroken(other) => {
                let ids = self.members.iter().filter(|(_, number)| **number == other);
                let ids: Vec<_> = ids.map(|(&id, _)| id).collect();
                if let Some(process) = &mut self.pod(number).node {
                    for id in ids {
                        process.node.handle(now, NodeInput::PeerStreamBroken(id));
                    }
                }
            }
            Happening::Disk => self.node_disk_done(number),
            Happening::StatusRequest { by, life } => self.send_status(number, by, life),
            Happening::StatusResponse(peer, report) => {
                node.handle(now, NodeInput::PeerReport { node: peer, report });
            }
            Happening::Bootstrap(cluster_id, to_member, members) => {
                let bootstrap = NodeInput::Bootstrap {
                    id: 0,
                    cluster_id,
                    to_member,
                    members,
                };
                node.handle(now, bootstrap);
            }
            Happening::Said => {
                if let Some(event) = self.pod(number).stream.to_node.pop_front()
                    && let Some(process) = &mut self.pod(number).node
                {
                    process.node.handle(now, NodeInput::Replicator(event));
                }
            }
            Happening::CopyRequested(call) => self.copy_requested(number, *call),
            Happening::Copied(id, operations) => {
                node.handle(now, NodeInput::HistoryCopied { id, operations })
            }
            Happening::Connect => self.connect(number),
            Happening::Submit(id) => self.submit(number, id),
            Happening::Append(ids) => self.append(number, &ids),
            Happening::LookUp(lookup) => self.look_up(number, lookup),
            Happening::Found(id, found) => self.subjects_found(number, id, found),
            Happening::Read(id) => {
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

    /// Reports the wall clock to a node, unless it is of the earlier version, whose messages have none.
    pub(super) fn show_wall_clock(&mut self, number: NodeNumber) {
        let now = self.shown(number);
        let wall_clock = self.wall_clocks.shown(number, self.now);
        let pod = self.pod(number);
        if let Some(process) = &mut pod.node
            && pod.supports.max() >= FeatureLevel::ATTRIBUTES
        {
            process.node.handle(now, NodeInput::WallClock(wall_clock));
        }
    }

    /// Invites a new member to the cluster when the first message of a leader arrives.
    fn invite(&mut self, number: NodeNumber, cluster_id: ClusterId, level: FeatureLevel) {
        self.count(Seen::Invited);
        let now = self.shown(number);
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
        let now = self.shown(number);
        if !self.network.is_current(from, number, epoch) {
            return self.count(Seen::MessageLost);
        }
        self.count(Seen::MessageDelivered);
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
        self.search_next_write(number, Process::Node);
        let now = self.now;
        let shown = self.shown(number);
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        match pod.node_disk.complete(now, &mut self.random) {
            Completion::Done(id, result) => {
                if let Some(process) = &mut pod.node {
                    process.node.handle(shown, NodeInput::Disk(id, result));
                }
            }
            Completion::Later(at) => {
                let target = Target::Node(number, Some(pod.node_life));
                self.agenda.add(at, target, Happening::Disk);
            }
            Completion::Nothing => {}
        }
    }

    fn submit(&mut self, number: NodeNumber, id: RequestId) {
        let now = self.shown(number);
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
        let now = self.shown(number);
        let request = self.appends(ids);
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(
                now,
                NodeInput::Submit(raftlog_core::ProposalBatch {
                    needs_attributes: true,
                    ..raftlog_core::ProposalBatch::of(request)
                }),
            );
        }
    }

    pub(super) fn carry_out(&mut self, number: NodeNumber, output: NodeOutput) {
        match output {
            NodeOutput::Disk(id, op) => {
                match &op {
                    DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } => self.count(Seen::EntriesReadBack),
                    DiskIoOp::Create { file, .. } if !file.to_string().starts_with("map-") => {
                        self.count(Seen::SegmentBegun);
                    }
                    DiskIoOp::Rename { to, .. } if to.to_string().starts_with("log-") => {
                        self.count(Seen::SegmentRecycled);
                    }
                    _ => {}
                }
                let latency = self.disk_takes();
                let now = self.now;
                let pod = self.pod(number);
                let at = pod.node_disk.submit(id, op, now, latency);
                let target = Target::Node(number, Some(pod.node_life));
                self.agenda.add(at, target, Happening::Disk);
            }
            NodeOutput::Send(message) => self.send(number, &message),
            NodeOutput::InstallSnapshot(piece) => self.send_snapshot(number, &SnapshotMessage::Piece(piece)),
            NodeOutput::InstallSnapshotResponse(answer) => {
                self.send_snapshot(number, &SnapshotMessage::Answer(answer));
            }
            NodeOutput::ProposalResponse { id, result } => self.send_response(id, result),
            NodeOutput::Transferred { result, .. } => self.count(match result {
                Ok(_) => Seen::TransferDone,
                Err(_) => Seen::TransferRefused,
            }),
            NodeOutput::QueryResponse { id, result } => {
                self.read_ready(id, result.ok().map(|answer| answer.index), Seen::ReadByNode);
            }
            NodeOutput::ProbePeer { node, .. } => {
                let life = self.pods[&number].node_life;
                self.transmit(number, node, None, Happening::StatusRequest { by: number, life });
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
                Happening::Bootstrap(cluster_id, to_member, members),
            ),
            NodeOutput::Replicator(message) => self.send_to_replicator(number, message),
            NodeOutput::LookUpSubjects {
                id,
                through,
                conditions,
            } => {
                let until = self.now + LOOKUP_WAIT;
                self.look_up(
                    number,
                    Lookup {
                        id,
                        through,
                        conditions,
                        until,
                    },
                );
            }
            NodeOutput::CopyHistory(request) => self.request_copy(number, *request),
            NodeOutput::HashOperation { id, index } => self.hash_submission(number, id, index),
            NodeOutput::EndReplicatorStream(end) => self.end_replicator_stream(number, &end),
            NodeOutput::Notice(notice) => self.notice(number, &notice),
            NodeOutput::Stop(why) => self.node_stops(number, &why),
            NodeOutput::MembershipChanged { result, .. } => self.count(match result {
                Ok(_) => Seen::ChangeDone,
                Err(_) => Seen::ChangeRefused,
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
            self.tell(|| {
                format!(
                    "{from} -> {to} in term {}: {}",
                    message.term,
                    describe(&message.body)
                )
            });
        }
        self.send_on_link(from, message.to, |epoch, cluster| Happening::Message {
            from,
            epoch,
            cluster,
            message: message.clone(),
        });
    }

    fn send_snapshot(&mut self, from: NodeNumber, message: &SnapshotMessage) {
        self.count(match message {
            SnapshotMessage::Piece(_) => Seen::SnapshotPieceSent,
            SnapshotMessage::Answer(_) => Seen::SnapshotPieceAnswered,
        });
        self.send_on_link(from, message.to(), |epoch, cluster| Happening::Snapshot {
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
        happening: impl Fn(u64, ClusterId) -> Happening,
    ) {
        let Some(&to) = self.members.get(&to) else {
            return;
        };
        let Some(cluster) = self.formed else { return };
        let Some(epoch) = self.network.epoch(from, to, self.now) else {
            return self.count(Seen::MessageLost);
        };
        let times = if self.one_in(self.options.duplicated_of) {
            self.count(Seen::MessageDuplicated);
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
        happening: Happening,
    ) {
        if self.network.is_cut(from, to) {
            return self.count(Seen::MessageCut);
        }
        if self.one_in(self.options.lost_of) {
            return self.count(Seen::MessageLost);
        }
        let mut max = self.options.delay_max;
        if self.one_in(self.options.late_of) {
            self.count(Seen::MessageLate);
            max *= 20;
        }
        let distance = self.options.distances.as_ref();
        let at = match distance.map(|distances| distances.one_way(from, to)) {
            Some(latency) => self.now + latency,
            None => self.soon(max),
        };
        let at = at + self.ambush_delay(to);
        self.agenda.add(at, Target::Node(to, life), happening);
    }

    /// Latency of the next disk operation.
    pub(super) fn disk_takes(&mut self) -> Duration {
        match self.options.distances.as_ref().map(Distances::sync) {
            Some(latency) => latency,
            None => self.span(self.options.disk_max),
        }
    }

    fn count_message(&mut self, message: &ReplicaMessage) {
        match &message.body {
            ReplicaMessageBody::Vote {
                pre_vote: true,
                response: VoteResponse::Rejected,
            } => self.count(Seen::PreVoteRefused),
            ReplicaMessageBody::Vote {
                pre_vote: false,
                response: answer,
            } => self.count(match answer {
                VoteResponse::Granted => Seen::VoteGranted,
                VoteResponse::GrantedIfAll => Seen::VoteGrantedIfAll,
                VoteResponse::Rejected => Seen::VoteRefused,
            }),
            ReplicaMessageBody::CompareHashResponse(_) => self.count(Seen::Compared),
            ReplicaMessageBody::AppendEntriesResponse(response) if response.conflict.is_some() => {
                self.count(Seen::Conflicted);
            }
            ReplicaMessageBody::AppendEntriesResponse(response) if response.full.log => {
                self.count(Seen::LogFull)
            }
            _ => {}
        }
    }

    fn send_status(&mut self, number: NodeNumber, by: NodeNumber, life: u64) {
        let now = self.shown(number);
        let Some(process) = &self.pods[&number].node else {
            return;
        };
        let status = process.node.status(now);
        let report = match (status.cluster_id, &status.bootstrap) {
            (Some(cluster_id), Some(bootstrap)) => PeerFormationState::Formed {
                cluster_id,
                member_ids: status
                    .configuration
                    .members()
                    .iter()
                    .map(|member| member.id)
                    .collect(),
                bootstrap: bootstrap.members().to_vec(),
            },
            _ if status.was_removed => PeerFormationState::WasRemoved,
            _ => PeerFormationState::Unformed {
                member_id: status.member_id,
                peer_address: address(number),
                client_address: address(number),
            },
        };
        self.transmit(number, by, Some(life), Happening::StatusResponse(number, report));
    }

    fn end_replicator_stream(&mut self, number: NodeNumber, end: &FeedCloseReason) {
        match end {
            FeedCloseReason::Restart { .. } => {
                self.count(Seen::StartedOver);
                self.close_stream(number);
            }
            FeedCloseReason::Close { .. } if self.pods[&number].forged.is_some() => self.close_stream(number),
            FeedCloseReason::Close { .. } if self.has_outdated_replicator(number) => {
                self.count(Seen::ReplicatorTooOld);
                self.close_stream(number);
                self.upgrade_soon(number);
            }
            FeedCloseReason::Close { why } => {
                let what = format!("node {number} closes the stream to its replicator: {why}");
                self.judge(violation("node and replicator agree", what));
            }
        }
    }

    fn has_outdated_replicator(&self, number: NodeNumber) -> bool {
        let pod = &self.pods[&number];
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        raft.is_some_and(|raft| raft.feature_level() > pod.replicator_level)
    }

    /// Checks that a replicator of the earlier version gets no attributes, which it would drop.
    fn judge_version(&mut self, number: NodeNumber, message: &ToReplicator) {
        let has_attributes = match message {
            ToReplicator::Feed { operations, .. } => {
                operations.last().is_some_and(|last| last.attributes.is_some())
            }
            ToReplicator::Start {
                action: ReplicatorStartAction::Restore(of),
                ..
            } => of.position.attributes_hash != 0,
            _ => false,
        };
        let pod = &self.pods[&number];
        if has_attributes && pod.stream.id.is_some() && pod.replicator_level < FeatureLevel::ATTRIBUTES {
            let what = format!("node {number} sends attributes to a replicator of the earlier version");
            self.judge(violation("the version supports the feature level", what));
        }
    }

    /// Soon tells a node that the stream to its replicator has taken a message.
    fn report_taken(&mut self, number: NodeNumber, event: ReplicatorEvent) {
        let at = self.soon(Duration::from_millis(1));
        let pod = self.pod(number);
        pod.stream.to_node.push_back(event);
        let target = Target::Node(number, Some(pod.node_life));
        self.agenda.add(at, target, Happening::Said);
    }

    /// The message is encoded and decoded, as on its way through a socket.
    fn send_to_replicator(&mut self, number: NodeNumber, message: raftlog_core::ToReplicator) {
        if let ToReplicator::Copied(operations) = &message {
            self.judge_copied(number, operations);
        }
        let mut request = message.encode();
        if self.pods[&number].replicator_level < FeatureLevel::LATEST {
            unpack_feed(&mut request);
        }
        let message = match ToReplicator::decode(request) {
            Ok(message) => message,
            Err(malformed) => return self.judge(malformed_message(number, malformed)),
        };
        if let ToReplicator::Start {
            action:
                ReplicatorStartAction::Restore(StateSnapshot { position, .. })
                | ReplicatorStartAction::BeginAfter(position),
            ..
        } = &message
        {
            let verdict = self.invariants.restores(number, position.index);
            self.judge(verdict);
            self.judge_snapshot(*position);
        }
        self.judge_version(number, &message);
        match &message {
            ToReplicator::Start { action, .. } => self.count(match action {
                ReplicatorStartAction::ResumeFrom(_) => Seen::Resumed,
                ReplicatorStartAction::TruncateTo(_) => Seen::Cut,
                ReplicatorStartAction::WaitUntil(_) => Seen::Waits,
                ReplicatorStartAction::Restore(_) => Seen::Restored,
                ReplicatorStartAction::BeginAfter(_) => Seen::CopyBeginsLater,
            }),
            ToReplicator::TakeSnapshot { .. } => self.count(Seen::SnapshotOrdered),
            ToReplicator::Restore { .. } => self.report_taken(number, ReplicatorEvent::RestoreTaken),
            ToReplicator::Consumers(ConsumersControl::Load(_)) => {
                self.report_taken(number, ReplicatorEvent::LoadTaken);
            }
            ToReplicator::Leading(leading) => {
                if leading.leads.is_some() && leading.execute_after > OperationIndex(0) {
                    self.count(Seen::ExecutionMarked);
                }
            }
            ToReplicator::Feed { .. }
            | ToReplicator::Copied(_)
            | ToReplicator::SealHistory { .. }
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
            let target = Target::Replicator(number, Some(pod.replicator_life));
            self.agenda.add(at, target, Happening::Said);
        }
    }

    fn notice(&mut self, number: NodeNumber, notice: &NodeLogNotice) {
        self.tell(|| notice.to_string());
        match notice {
            NodeLogNotice::Formed { cluster, .. } => {
                self.count(Seen::ClusterFormed);
                self.judge_cluster(number, *cluster);
            }
            NodeLogNotice::SnapshotTaken { .. } => self.count(Seen::SnapshotTaken),
            NodeLogNotice::Consensus(RaftNotice::BecameLeader { by, .. }) => {
                self.count(match by {
                    ElectionCause::Election => Seen::Elected,
                    ElectionCause::Transfer => Seen::ElectedByTransfer,
                });
                self.judge_leases(number);
                self.leader_elected(number);
            }
            NodeLogNotice::Consensus(RaftNotice::CampaignStarted { .. }) => self.count(Seen::Campaigned),
            NodeLogNotice::Consensus(RaftNotice::SteppedDown { why, .. }) => {
                self.count(Seen::SteppedDown);
                if why.contains("disk") {
                    self.count(Seen::SteppedDownByDisk);
                } else if why.contains("majority") {
                    self.count(Seen::SteppedDownByQuorum);
                }
            }
            NodeLogNotice::Consensus(RaftNotice::TransferStarted { why: Some(why), .. }) => {
                if why.contains("disk") {
                    self.count(Seen::MadeWayForDisk);
                } else if why.starts_with("its own replicator") {
                    self.count(Seen::MadeWayForExecution);
                } else if why.contains("no voter") {
                    self.count(Seen::LeaderRemoved);
                }
            }
            NodeLogNotice::Consensus(RaftNotice::DiskStalled { .. }) => self.count(Seen::StallNoticed),
            NodeLogNotice::Consensus(RaftNotice::FeatureLevelRaised { .. }) => self.raised_level(number),
            NodeLogNotice::Consensus(RaftNotice::FeatureLevelUnsupported { .. }) => {
                self.count(Seen::LeftBehind);
                self.upgrade_soon(number);
            }
            // A new node of the earlier version does not join a cluster of the later version.
            NodeLogNotice::Warning { what, .. } if self.is_too_old(number, what) => self.upgrade_soon(number),
            NodeLogNotice::Consensus(RaftNotice::EntriesRejected { .. })
                if self.pods[&number].forged.is_none() =>
            {
                self.judge(violation("log matching", notice.to_string()));
            }
            _ => {}
        }
    }

    fn judge_leases(&mut self, elected: NodeNumber) {
        let raft = |number| self.pods[&number].node.as_ref()?.node.raft();
        let Some(term) = raft(elected).map(|raft| raft.term()) else {
            return;
        };
        let lease = |number| {
            let raft = raft(number).filter(|raft| raft.has_lease(self.shown(number)))?;
            Some((number, raft.term()))
        };
        let others = self.numbers().filter(|&number| number != elected);
        let holders: Vec<_> = others.filter_map(lease).collect();
        self.judge(Invariants::elected_beside_leases((elected, term), &holders));
    }

    /// Checks that all nodes join the same cluster.
    fn judge_cluster(&mut self, number: NodeNumber, cluster: ClusterId) {
        let first = *self.formed.get_or_insert(cluster);
        if first != cluster {
            let what = format!("node {number} is in cluster {cluster}, others are in {first}");
            return self.judge(violation("one cluster", what));
        }
        let Some(process) = &self.pods[&number].node else {
            return;
        };
        let status = process.node.status(self.shown(number));
        if let Some(bootstrap) = status.bootstrap {
            self.bootstrap = bootstrap.members().to_vec();
        }
    }

    /// Handles a node that stops itself. This is a violation unless its disk has failed, its log differs from the others, or its version
    /// is too old.
    fn node_stops(&mut self, number: NodeNumber, why: &str) {
        self.tell(|| format!("node {number} stops: {why}"));
        if self.pods[&number].forged.is_some() && why.contains("raftctl member replace") {
            self.count(Seen::MinorityStopped);
            self.kill_node(number, false);
            return self.give_up_directory(number);
        }
        let disk = &self.pods[&number].node_disk;
        if disk.has_failed || disk.is_corrupt() {
            self.count(Seen::NodeStopped);
            self.kill_node(number, false);
            self.start_one_soon(number, Process::Node, Duration::from_secs(5));
        } else if self.is_too_old(number, why) {
            self.kill_node(number, false);
            self.upgrade_soon(number);
        } else {
            let what = format!("node {number} stops: {why}");
            self.judge(violation("a process stops only with a cause", what));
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
