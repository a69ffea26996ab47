//! The core task, which alone owns the node. It takes commands and completed disk operations in batches, and carries out the node's
//! outputs after each batch. Between batches it sleeps until there is something to take, or until the node's deadline.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use anyhow::bail;
use raftlog_application::Replica;
use raftlog_application::consensus::{Body, Message};
use raftlog_process::clock;
use raftlog_process::volume::{VolumeMonitor, VolumeSpace};
use raftlog_proto::v1;
use raftlog_raft::Capacity;
use raftlog_raft::ids::{MemberId, NodeNumber};
use raftlog_raft::message::AppendEntriesResponse;
use raftlog_storage::{Completion, Op, OpId};
use raftlog_time::MonotonicTime;
use raftlog_trace::TraceContext;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::driver::formation::Formation;
use crate::driver::held::Held;
use crate::driver::leader_commit::LeaderCommit;
use crate::driver::requests::Requests;
use crate::driver::responses::Responses;
use crate::handle::{Command, Submit};
use crate::peers::link::Outgoing;
use crate::peers::outbox::{Outbox, Sent};
use crate::replicator::copier::Copier;
use crate::replicator::history::History;
use crate::replicator::subjects::Subjects;
use crate::telemetry::commits::{self, Commits};
use crate::telemetry::lines;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::timings::Timings;
use crate::wire::{self, Envelope};
use raftlog_core::{
    FromReplicator, Input, InstallSnapshot, InstallSnapshotResponse, LookupId, Node, Notice, Outline, Output,
    ReplicatorEvent, RequestId, Status, StreamEnd, ToReplicator,
};

/// Maximum number of commands in a batch.
const BATCH_INPUTS_MAX: usize = 1_024;
/// A batch waits for at most this many turns of the runtime's other tasks.
const GATHERING_YIELDS_MAX: usize = 8;
/// Minimum interval between published statuses in which only indexes, bytes or times changed.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(10);
/// After [`PUBLISH_INTERVAL`], the task waits this much longer before it wakes up only to publish. On a busy node, a batch comes first.
const PUBLISH_SLACK: Duration = Duration::from_millis(10);
/// The node gets a new reading of the wall clock and of the free space at this interval.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_millis(100);

/// The parts that carry out the node's outputs.
pub(crate) struct Edges {
    pub(crate) disk: SyncSender<(OpId, Op)>,
    pub(crate) peers: Outbox,
    pub(crate) formation: Formation,
    pub(crate) history: History,
    pub(crate) copier: Copier,
    pub(crate) subjects: Subjects,
    pub(crate) published: watch::Sender<Arc<Status>>,
    pub(crate) leader_commit: LeaderCommit,
    pub(crate) timings: Timings,
    pub(crate) metrics: Metrics,
    pub(crate) volume: VolumeMonitor,
}

/// The task's state.
pub(crate) struct Core {
    node: Node,
    edges: Edges,
    number: NodeNumber,
    /// The node's outline after the last batch.
    outline: Outline,
    /// The time at which a changed status was last published. `Command::Status` resets it, so that its batch publishes at once.
    published_at: MonotonicTime,
    /// True if the last batch came too soon after `published_at` to be published, so that the published status may be out of date.
    unpublished: bool,
    wall_clock_due: MonotonicTime,
    /// The ID that was assigned last. The first ID is 1, so no request has `PLACEHOLDER_ID`.
    next_request: RequestId,
    /// The callers of [`Command::Ask`].
    waiters: BTreeMap<RequestId, oneshot::Sender<Output>>,
    requests: Requests,
    held: Held<Command>,
    /// The trace contexts of requests that wait for a lookup of subjects.
    traced_lookups: BTreeMap<LookupId, Box<TraceContext>>,
    /// Inputs that resulted from carrying out outputs, for the next batch.
    follow_up: Vec<Input>,
    /// The streams for responses to AppendEntries.
    responses: Responses<v1::AppendEntriesResponse>,
    /// The streams for responses to InstallSnapshot.
    snapshot_responses: Responses<v1::InstallSnapshotResponse>,
    /// The calls that wait for this node's vote, by candidate and pre-vote.
    votes: BTreeMap<(MemberId, bool), oneshot::Sender<v1::RequestVoteResponse>>,
    /// The calls that wait for this node's running hash, by caller.
    comparisons: BTreeMap<MemberId, oneshot::Sender<v1::CompareHashResponse>>,
    replicator: Option<mpsc::Sender<Result<ToReplicator, StreamEnd>>>,
    /// Notified as soon as the node can take the next chunk of the replicator's snapshot.
    chunk_taken: Option<oneshot::Sender<()>>,
    stop_reason: Option<String>,
    commits: Commits,
    packer: wire::Packer,
}

impl Core {
    pub(crate) fn new(node: Node, edges: Edges) -> Self {
        let status = Arc::clone(&edges.published.borrow());
        edges.metrics.observe_status(&status, &status);
        Self {
            outline: node.outline(clock::now()),
            node,
            edges,
            number: status.node,
            published_at: MonotonicTime::default(),
            unpublished: true,
            wall_clock_due: MonotonicTime::default(),
            next_request: 0,
            waiters: BTreeMap::new(),
            requests: Requests::default(),
            held: Held::default(),
            traced_lookups: BTreeMap::new(),
            follow_up: Vec::new(),
            responses: Responses::default(),
            snapshot_responses: Responses::default(),
            votes: BTreeMap::new(),
            comparisons: BTreeMap::new(),
            replicator: None,
            chunk_taken: None,
            stop_reason: None,
            commits: Commits::default(),
            packer: wire::Packer::default(),
        }
    }

    /// Runs until `stop` is cancelled, or until the node must not continue: the error is the reason.
    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        mut completions: mpsc::Receiver<Completion>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut stopped = pin!(stop.cancelled());
        let mut done = Vec::new();
        let mut batch = Vec::new();
        let now = self.report_host(clock::now());
        self.carry_out(now);
        loop {
            let wake = self.wake_in();
            tokio::select! {
                biased;
                () = &mut stopped => return Ok(()),
                count = completions.recv_many(&mut done, BATCH_INPUTS_MAX) => {
                    if count == 0 {
                        bail!("the disk thread ended; see the lines before");
                    }
                }
                count = commands.recv_many(&mut batch, BATCH_INPUTS_MAX) => {
                    if count == 0 {
                        return Ok(());
                    }
                }
                () = tokio::time::sleep(wake) => {}
            }
            gather(&mut commands, &mut batch).await;
            while let Ok(completion) = completions.try_recv() {
                done.push(completion);
            }
            self.edges
                .metrics
                .batch_inputs
                .observe(as_sample(done.len() + batch.len()));
            self.edges
                .metrics
                .queued_inputs
                .set(u64::try_from(commands.len()).unwrap_or(u64::MAX));
            let now = clock::now();
            for (id, result) in done.drain(..) {
                self.node.handle(now, Input::Disk(id, result));
            }
            let now = self.report_host(now);
            self.take_all(now, batch.drain(..));
            if now >= self.node.deadline() {
                self.node.handle(now, Input::Tick);
            }
            self.carry_out(now);
            if let Some(why) = self.stop_reason.take() {
                bail!(why);
            }
        }
    }

    /// Passes the wall clock and the free space to the node if that is due, and returns the current time.
    ///
    /// A node that is no member yet ignores these inputs, and can become a member in any batch. So it gets them in every batch.
    fn report_host(&mut self, now: MonotonicTime) -> MonotonicTime {
        if now < self.wall_clock_due {
            return now;
        }
        // The wall clock is read first. If the process pauses between the two readings, operations then get an earlier time, never one in
        // the future.
        let wall_clock = clock::wall();
        let now = clock::now();
        self.node.handle(now, Input::WallClock(wall_clock));
        let VolumeSpace { bytes, free_bytes } = self.edges.volume.space();
        self.node.handle(now, Input::VolumeMeasured { bytes, free_bytes });
        if self.node.raft().is_some() {
            self.wall_clock_due = now + WALL_CLOCK_INTERVAL;
        }
        now
    }

    /// Time to sleep if nothing arrives.
    fn wake_in(&self) -> Duration {
        let mut deadline = self.node.deadline().min(self.held.deadline());
        if self.unpublished {
            deadline = deadline.min(self.published_at + PUBLISH_INTERVAL + PUBLISH_SLACK);
        }
        // The last outputs may have freed space.
        if !self.follow_up.is_empty() || self.held.fits(self.capacity().left) {
            return Duration::ZERO;
        }
        // A timer overflows if it is set too far in the future.
        (deadline - clock::now()).min(Duration::from_hours(1))
    }

    /// Takes the commands in their order, except that submissions wait for space in the log.
    fn take_all(&mut self, now: MonotonicTime, commands: impl Iterator<Item = Command>) {
        let mut capacity = self.capacity();
        for command in commands {
            // A submission counts as at most the whole capacity. A larger one would otherwise never fit, even with nothing uncommitted.
            match command.submitted_bytes().map(|bytes| bytes.min(capacity.max)) {
                Some(bytes) if self.held.is_empty() && bytes <= capacity.left => {
                    capacity.left -= bytes;
                    self.take(now, command);
                }
                Some(bytes) => self.held.push(now, command, bytes),
                // The core must not learn that a stream is closed while operations of that stream are still held.
                None if !self.held.is_empty()
                    && matches!(command, Command::Input(Input::StreamClosed(_))) =>
                {
                    self.held.push(now, command, 0);
                }
                None => self.take(now, command),
            }
        }
        // The commands above may have committed entries, which frees space for held submissions.
        while let Some(command) = self.held.pop(now, self.capacity().left) {
            self.take(now, command);
        }
        self.edges.metrics.held_bytes.set(self.held.bytes() as u64);
    }

    fn capacity(&self) -> Capacity {
        self.node
            .raft()
            .map_or(Capacity::UNLIMITED, |raft| raft.capacity())
    }

    fn take(&mut self, now: MonotonicTime, command: Command) {
        match command {
            Command::Submit(submit) => self.submit(now, submit),
            Command::Input(input @ Input::SubjectsFound { id, .. }) => {
                let trace = self.traced_lookups.remove(&id);
                self.handle_traced(now, input, trace);
            }
            Command::Input(input) => {
                if matches!(input, Input::Replicator(ReplicatorEvent::Closed)) {
                    self.replicator = None;
                }
                self.node.handle(now, input);
            }
            Command::Ask { input, answer } => {
                self.next_request += 1;
                self.waiters.insert(self.next_request, answer);
                self.node.handle(now, input(self.next_request));
            }
            Command::RequestVote { message, answer } => {
                if let Body::RequestVote(request) = &message.body {
                    self.votes.retain(|_, waiting| !waiting.is_closed());
                    self.votes.insert((message.from, request.pre_vote), answer);
                }
                self.node.handle(now, Input::Message(message));
            }
            Command::CompareHash { message, answer } => {
                self.comparisons.retain(|_, waiting| !waiting.is_closed());
                self.comparisons.insert(message.from, answer);
                self.node.handle(now, Input::Message(message));
            }
            Command::AppendStreamOpened { member, responses } => self.responses.open(member, responses),
            Command::SnapshotStreamOpened { member, responses } => {
                self.snapshot_responses.open(member, responses);
            }
            Command::ReplicatorOpened(sender) => {
                self.replicator = Some(sender);
                self.node.handle(now, Input::Replicator(ReplicatorEvent::Opened));
            }
            Command::ReplicatorSnapshot { chunk, taken } => {
                self.chunk_taken = Some(taken);
                let event = ReplicatorEvent::Received(FromReplicator::Snapshot(chunk));
                self.node.handle(now, Input::Replicator(event));
            }
            Command::Table(answer) => {
                // The caller may have given up.
                let _ = answer.send(self.node.committed_table());
            }
            Command::LastSnapshotBefore(time, answer) => {
                let _ = answer.send(self.node.last_snapshot_before(time));
            }
            Command::Status(answer) => {
                // The metrics must not be older than a status that the caller has seen.
                self.published_at = MonotonicTime::default();
                // The caller may have given up.
                let _ = answer.send(Arc::new(self.current_status(now)));
            }
        }
    }

    fn submit(&mut self, now: MonotonicTime, submit: Submit) {
        let Submit {
            mut request,
            reservation,
            recipient,
            trace,
        } = submit;
        let first = self.next_request + 1;
        let count = request.proposals.len();
        for proposal in &mut request.proposals {
            self.next_request += 1;
            proposal.id = self.next_request;
        }
        self.requests.begin(first, count, reservation, recipient);
        self.edges.metrics.proposals.inc_by(count as u64);
        self.handle_traced(now, Input::Submit(request), trace);
    }

    /// Passes on an input that may append the operations of a request with that trace context.
    fn handle_traced(&mut self, now: MonotonicTime, input: Input, trace: Option<Box<TraceContext>>) {
        let Some(context) = trace else {
            return self.node.handle(now, input);
        };
        let last_lookup = |node: &Node| node.raft().map(Replica::last_lookup);
        let first = commits::next_index(&self.node);
        let earlier_lookup = last_lookup(&self.node);
        self.node.handle(now, input);
        self.commits.trace(&self.node, first, &context);
        if let Some(lookup) = last_lookup(&self.node).filter(|&lookup| Some(lookup) != earlier_lookup) {
            self.traced_lookups.insert(lookup, context);
        }
    }

    /// Carries out the node's outputs and publishes its status.
    fn carry_out(&mut self, now: MonotonicTime) {
        for input in std::mem::take(&mut self.follow_up) {
            self.node.handle(now, input);
        }
        let outputs = self.node.outputs(now);
        let outline = self.node.outline(now);
        self.commits
            .observe(&self.outline, &outline, now, &self.edges.metrics.commit_seconds);
        self.edges.leader_commit.observe(&outline);
        self.edges.timings.observe(&outline, self.commits.times, now);
        self.edges
            .peers
            .set_configuration(&outline.standing.configuration);
        let is_urgent = outline.standing != self.outline.standing;
        self.outline = outline;
        for output in outputs {
            self.carry_out_one(output);
        }
        if let Some(taken) = self.chunk_taken.take_if(|_| self.node.takes_snapshot()) {
            // The stream may have ended.
            let _ = taken.send(());
        }
        self.unpublished = !is_urgent && now < self.published_at + PUBLISH_INTERVAL;
        if !self.unpublished {
            self.publish(now);
        }
    }

    /// Builds the status. If it has changed, publishes it and the metrics that follow from it.
    fn publish(&mut self, now: MonotonicTime) {
        let before = Arc::clone(&self.edges.published.borrow());
        let status = self.current_status(now);
        if status != *before {
            self.edges.metrics.observe_status(&before, &status);
            self.edges.published.send_replace(Arc::new(status));
            self.published_at = now;
        }
    }

    fn current_status(&self, now: MonotonicTime) -> Status {
        Status {
            unreachable: self.edges.peers.unreachable(),
            ..self.node.status(now)
        }
    }

    fn carry_out_one(&mut self, output: Output) {
        match output {
            Output::Disk(id, op) => {
                self.edges.metrics.queued_disk_ops.inc();
                if self.edges.disk.send((id, op)).is_err() {
                    self.stop_reason = Some("the disk thread ended; see the lines before".into());
                }
            }
            Output::Send(message) => self.send(message),
            Output::LookUpSubjects {
                id,
                through,
                conditions,
            } => {
                if !self.edges.subjects.ask(id, through, conditions) {
                    self.traced_lookups.remove(&id);
                    self.follow_up.push(Input::SubjectsFound { id, found: None });
                }
            }
            Output::InstallSnapshot(message) => self.install_snapshot(message),
            Output::InstallSnapshotResponse(response) => self.respond_to_snapshot(response),
            Output::Answer { id, result } => self.requests.answer(id, result),
            Output::Transferred { id, .. }
            | Output::MembershipChanged { id, .. }
            | Output::SnapshotTaken { id, .. }
            | Output::SnapshotRead { id, .. }
            | Output::Bootstrapped { id, .. }
            | Output::CommitIndex { id, .. }
            | Output::QueryAnswered { id, .. } => {
                if let Some(answer) = self.waiters.remove(&id) {
                    // The caller may have given up.
                    let _ = answer.send(output);
                }
            }
            Output::AskPeer { node, address } => self.edges.formation.ask(node, address),
            Output::SendBootstrap {
                node,
                address,
                cluster_id,
                to_member,
                members,
            } => {
                self.edges
                    .formation
                    .bootstrap(node, address, cluster_id, to_member, &members);
            }
            Output::Replicator(message) => self.send_to_replicator(Ok(message)),
            Output::CopyHistory(request) => self.edges.copier.ask(*request),
            Output::HashOperation { id, index } => {
                if !self.edges.history.ask(id, index) {
                    self.follow_up.push(Input::OperationHashed { id, hash: None });
                }
            }
            Output::EndReplicatorStream(end) => self.send_to_replicator(Err(end)),
            Output::Notice(notice) => {
                if let Notice::SnapshotTaken { took, .. } = &notice {
                    self.edges.metrics.observe_snapshot(*took);
                }
                let term = notice.term().or(self.node.raft().map(|raft| raft.term()));
                let term = term.map(u64::from);
                let index = notice.index().map(u64::from);
                if notice.is_warning() {
                    tracing::warn!(term, peer = notice.peer(), index, "{notice}");
                } else {
                    tracing::info!(term, peer = notice.peer(), index, "{notice}");
                }
            }
            Output::Stop(why) => self.stop_reason = Some(why),
        }
    }

    fn send(&mut self, message: Message) {
        let Some(cluster) = self.outline.standing.cluster_id else {
            return;
        };
        let Message {
            from,
            to,
            term,
            level,
            attachment: wall_clock,
            body,
        } = message;
        let envelope = Envelope {
            cluster,
            from,
            to,
            term,
            level,
            wall_clock,
        };
        let own = self.number;
        let receiver = lines::member_name(&self.outline.standing.configuration, to);
        match body {
            Body::RequestVote(vote) => {
                lines::sends_request_vote(own, receiver, term);
                let request = wire::request_vote_to_wire(envelope, vote);
                self.send_to_peer(to, Outgoing::RequestVote(request));
            }
            Body::AppendEntries(append) => {
                if append.heartbeat {
                    lines::sends_heartbeat(own, receiver, term);
                }
                let request = wire::append_entries_to_wire(envelope, append, &mut self.packer);
                self.send_to_peer(to, Outgoing::AppendEntries(request));
            }
            Body::TimeoutNow => {
                let request = wire::timeout_now_to_wire(envelope);
                self.send_to_peer(to, Outgoing::TimeoutNow(request));
            }
            Body::Vote { pre_vote, answer } => {
                if let Some(call) = self.votes.remove(&(to, pre_vote)) {
                    let mut vote = wire::vote_to_wire(envelope, pre_vote, answer);
                    vote.removed_by = self.removed_by(to);
                    let _ = call.send(vote);
                }
            }
            Body::AppendEntriesResponse(response) => self.respond(envelope, response),
            Body::Compare(own) => {
                let request = wire::compare_hash_to_wire(envelope, own);
                self.send_to_peer(to, Outgoing::CompareHash(request));
            }
            Body::Compared(own) => {
                if let Some(answer) = self.comparisons.remove(&to) {
                    let _ = answer.send(wire::compared_to_wire(envelope, own));
                }
            }
        }
    }

    fn install_snapshot(&mut self, message: InstallSnapshot) {
        let Some(cluster) = self.outline.standing.cluster_id else {
            return;
        };
        let to = message.to;
        let request = wire::install_snapshot_to_wire(cluster, message);
        // The core sends dropped parts again, until the follower has the snapshot.
        let _ = self.edges.peers.send(to, Outgoing::InstallSnapshot(request));
    }

    fn respond_to_snapshot(&mut self, response: InstallSnapshotResponse) {
        let Some(cluster) = self.outline.standing.cluster_id else {
            return;
        };
        let to = response.to;
        let response = wire::snapshot_response_to_wire(cluster, response);
        if !self.snapshot_responses.send(to, response) {
            self.edges.metrics.responses_dropped.inc();
        }
    }

    /// The version of the committed configuration if it does not list `member`; 0 otherwise.
    fn removed_by(&self, member: MemberId) -> u64 {
        let configuration = &self.outline.standing.configuration;
        let committed = configuration.version <= self.outline.commit_log_index;
        if committed && configuration.member(member).is_none() {
            configuration.version.0
        } else {
            0
        }
    }

    fn send_to_peer(&mut self, to: MemberId, outgoing: Outgoing) {
        match self.edges.peers.send(to, outgoing) {
            Sent::Queued | Sent::DroppedAgain => {}
            Sent::Dropped => self.follow_up.push(Input::PeerStreamBroken(to)),
        }
    }

    fn respond(&mut self, envelope: Envelope, response: AppendEntriesResponse) {
        let response = wire::append_response_to_wire(envelope, response);
        // A leader that reads too slowly gets another response after its next heartbeat.
        if !self.responses.send(envelope.to, response) {
            self.edges.metrics.responses_dropped.inc();
        }
    }

    fn send_to_replicator(&mut self, message: Result<ToReplicator, StreamEnd>) {
        let Some(sender) = &self.replicator else { return };
        if sender.try_send(message).is_err() {
            // Dropping the sender ends the stream, which the link reports as `Closed`.
            self.replicator = None;
        }
    }
}

/// Adds the queued commands to a batch. The submissions of a batch share one write and one message to each follower, so larger batches are
/// cheaper. The task therefore yields to other tasks for as long as they add submissions.
async fn gather(commands: &mut mpsc::Receiver<Command>, batch: &mut Vec<Command>) {
    let is_submission = |command: &Command| command.submitted_bytes().is_some();
    let mut seen = 0;
    for yields_left in (0..=GATHERING_YIELDS_MAX).rev() {
        let free = BATCH_INPUTS_MAX - batch.len();
        batch.extend(std::iter::from_fn(|| commands.try_recv().ok()).take(free));
        if yields_left == 0 || !batch.iter().skip(seen).any(is_submission) {
            return;
        }
        seen = batch.len();
        tokio::task::yield_now().await;
    }
}

fn as_sample(inputs: usize) -> f64 {
    u32::try_from(inputs).map_or(f64::MAX, f64::from)
}
