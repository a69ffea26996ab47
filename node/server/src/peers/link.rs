//! The link to one peer: one task with one connection, which carries a stream of AppendEntries, a stream for a snapshot if
//! necessary, and unary calls. The task connects when there is something to send, or in advance to a voter with TLS, reconnects with
//! backoff, and looks for the peer at every connect.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use raftlog_core::NodeInput;
use raftlog_model::member::RaftMember;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_time::{ExponentialBackoff, jitter};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use crate::handle::NodeCoreHandle;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::calls::{PeerRpcResult, compare_hash, request_vote, timeout_now};
use crate::peers::connect::RECONNECT_BACKOFF;
use crate::peers::snapshot_stream::{self, PeerSnapshotStream};
use crate::peers::{header, reach};
use crate::telemetry::metrics::{NodeMetrics, PeerLabel};
use crate::wire;

/// Maximum number of concurrent unary calls to a peer: votes are requested one at a time.
const CALLS_MAX: usize = 4;
/// A connection on which nothing is sent for this many minimum election timeouts, several heartbeats, is closed: this member no
/// longer leads.
const IDLE_TIMEOUTS: u32 = 10;

/// A message to a peer.
pub(crate) enum OutgoingRaftRequest {
    AppendEntries(v1::AppendEntriesRequest),
    RequestVote(v1::RequestVoteRequest),
    TimeoutNow(v1::TimeoutNowRequest),
    CompareHash(v1::CompareHashRequest),
    InstallSnapshot(v1::InstallSnapshotRequest),
}

/// How a connection ended.
enum PeerDisconnectReason {
    /// There was nothing to send for a while, or the outbox dropped the link.
    Idle,
    /// The configuration lists the peer at another address now, or this node does not trust the peer's certificate any more. Messages in
    /// flight may be lost.
    Moved,
    /// The connection failed for this reason. Messages in flight may be lost.
    Broken(String),
}

/// The task that sends messages to a peer.
pub(super) struct PeerMessageSenderTask {
    /// The peer when the link was created. Its address may have changed.
    pub(super) peer: RaftMember,
    /// The peer as the configuration lists it.
    pub(super) listed: watch::Receiver<RaftMember>,
    pub(super) addresses: Arc<PeerAddressBook>,
    pub(super) core: NodeCoreHandle,
    pub(super) metrics: NodeMetrics,
    /// Timeout of connection attempts, of opening streams, and of calls.
    pub(super) timeout: Duration,
}

impl PeerMessageSenderTask {
    /// Runs until the outbox drops the queue.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<OutgoingRaftRequest>) {
        let mut backoff = RECONNECT_BACKOFF;
        loop {
            let stays_open = self.stays_open();
            let first = if stays_open {
                None
            } else {
                self.first_message(&mut queue).await
            };
            if first.is_none() && (!stays_open || queue.is_closed()) {
                return;
            }
            let listed = self.listed.borrow().clone();
            let dialer = &self.addresses.dialer;
            let settings = dialer.settings();
            let uses_tls = dialer.uses_tls();
            let end = match reach::reach(&self.core, &self.addresses, &listed, self.timeout).await {
                Ok((channel, address)) => {
                    self.metrics.peer_connects.get_or_create(&self.label()).inc();
                    if first.is_none() {
                        self.addresses.clear(self.peer.id);
                    }
                    tokio::select! {
                        end = self.connected(channel, first, &mut queue, &mut backoff) => end,
                        () = self.moved(&listed.peer_address, &address) => PeerDisconnectReason::Moved,
                        () = dialer.wait_for_ca_removal(settings), if uses_tls => PeerDisconnectReason::Moved,
                    }
                }
                Err(why) => PeerDisconnectReason::Broken(why.to_string()),
            };
            let why = match end {
                PeerDisconnectReason::Idle => continue,
                PeerDisconnectReason::Moved => None,
                PeerDisconnectReason::Broken(why) => Some(why),
            };
            // Queued messages were meant for the broken connection.
            while queue.try_recv().is_ok() {}
            self.core.input(NodeInput::PeerStreamBroken(self.peer.id)).await;
            if let Some(why) = why {
                self.metrics.peer_breaks.get_or_create(&self.label()).inc();
                tracing::debug!(
                    peer = listed.node,
                    "connection to Node {} at {}: {why}",
                    listed.node,
                    listed.peer_address
                );
                self.addresses.failed(&listed, &why);
                tokio::time::sleep(jitter(backoff.fail(), rand::random())).await;
            }
        }
    }

    /// Waits for the next message after a connection ended. If there is none for a while, nothing tries to reach the peer, so that it no
    /// longer counts as unreachable. Returns `None` only when the outbox has dropped the queue.
    async fn first_message(
        &self,
        queue: &mut mpsc::Receiver<OutgoingRaftRequest>,
    ) -> Option<OutgoingRaftRequest> {
        let soon = tokio::time::timeout(self.timeout * IDLE_TIMEOUTS, queue.recv()).await;
        if let Ok(message) = soon {
            return message;
        }
        self.addresses.clear(self.peer.id);
        queue.recv().await
    }

    /// Whether the connection is made before there is a message, and stays open: with TLS, for voters.
    fn stays_open(&self) -> bool {
        self.listed.borrow().voter && self.addresses.dialer.uses_tls()
    }

    /// Records that the peer has responded, which ends the backoff.
    fn responded(&self, backoff: &mut ExponentialBackoff) {
        if backoff.failures() > 0 {
            self.addresses.clear(self.peer.id);
            backoff.reset();
        }
    }

    /// Waits until the configuration lists the peer at an address that is neither `before`, nor `connected`, where the connection leads.
    async fn moved(&self, before: &str, connected: &str) {
        let mut listed = self.listed.clone();
        let has_moved = |peer: &RaftMember| ![before, connected].contains(&&*peer.peer_address);
        if listed.wait_for(has_moved).await.is_err() {
            // The outbox has dropped the link, whose queue ends.
            std::future::pending::<()>().await;
        }
    }

    fn label(&self) -> PeerLabel {
        PeerLabel { node: self.peer.node }
    }

    async fn connected(
        &self,
        channel: Channel,
        first: Option<OutgoingRaftRequest>,
        queue: &mut mpsc::Receiver<OutgoingRaftRequest>,
        backoff: &mut ExponentialBackoff,
    ) -> PeerDisconnectReason {
        let client = RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let mut stream = None;
        let mut calls = JoinSet::new();
        let mut snapshots =
            PeerSnapshotStream::new(self.peer.id, self.core.clone(), client.clone(), self.timeout);
        let mut next = first;
        loop {
            match next.take() {
                Some(OutgoingRaftRequest::AppendEntries(mut request)) => {
                    if stream.is_none() {
                        match self.open(client.clone()).await {
                            Ok(opened) => stream = Some(opened),
                            Err(why) => return PeerDisconnectReason::Broken(why.to_string()),
                        }
                        request.bootstrap = self.bootstrap();
                    }
                    let Some(PeerAppendEntriesStream { requests, responses }) = &mut stream else {
                        continue;
                    };
                    if let Err(why) = self.append(requests, responses, request, backoff).await {
                        return PeerDisconnectReason::Broken(why.to_string());
                    }
                }
                Some(OutgoingRaftRequest::InstallSnapshot(request)) => {
                    self.send_snapshot(&mut snapshots, request);
                }
                Some(call) => self.start_call(&mut calls, client.clone(), &call),
                None => {}
            }
            tokio::select! {
                message = queue.recv() => match message {
                    Some(message) => next = Some(message),
                    None => return PeerDisconnectReason::Idle,
                },
                response = receive(&mut stream) => {
                    if let Err(why) = self.handle_response(response, backoff).await {
                        return PeerDisconnectReason::Broken(why.to_string());
                    }
                }
                Some(call) = calls.join_next() => match call {
                    Ok(Ok(inputs)) => {
                        for input in inputs {
                            self.responded(backoff);
                            self.core.input(input).await;
                        }
                    }
                    Ok(Err(why)) => return PeerDisconnectReason::Broken(why.to_string()),
                    Err(error) => return PeerDisconnectReason::Broken(error.to_string()),
                },
                () = tokio::time::sleep(self.timeout * IDLE_TIMEOUTS), if !self.stays_open() => return PeerDisconnectReason::Idle,
            }
        }
    }

    fn send_snapshot(&self, snapshots: &mut PeerSnapshotStream, request: v1::InstallSnapshotRequest) {
        let bytes = snapshot_stream::data_bytes(&request);
        if snapshots.send(request) {
            self.metrics
                .snapshot_bytes_sent
                .get_or_create(&self.label())
                .inc_by(bytes);
        } else {
            self.metrics.messages_dropped.get_or_create(&self.label()).inc();
        }
    }

    /// Starts a unary call, or drops it if too many are in progress.
    fn start_call(
        &self,
        calls: &mut JoinSet<PeerRpcResult>,
        client: RaftClient<Channel>,
        call: &OutgoingRaftRequest,
    ) {
        match *call {
            OutgoingRaftRequest::RequestVote(request) if calls.len() < CALLS_MAX => {
                calls.spawn(request_vote(client, request, self.timeout));
            }
            OutgoingRaftRequest::CompareHash(request) if calls.len() < CALLS_MAX => {
                calls.spawn(compare_hash(client, request, self.timeout));
            }
            OutgoingRaftRequest::TimeoutNow(request) if calls.len() < CALLS_MAX => {
                calls.spawn(timeout_now(client, request, self.timeout));
            }
            _ => {
                self.metrics.messages_dropped.get_or_create(&self.label()).inc();
            }
        }
    }

    /// The members that the cluster was formed with, for a peer that may not know yet that it belongs to the cluster.
    fn bootstrap(&self) -> Vec<v1::Member> {
        let own = self.core.published();
        let bootstrap = own.bootstrap.as_deref();
        bootstrap.map_or_else(Vec::new, |bootstrap| wire::members_to_wire(bootstrap.members()))
    }

    async fn open(&self, mut client: RaftClient<Channel>) -> anyhow::Result<PeerAppendEntriesStream> {
        let (requests, outgoing) = mpsc::channel(1);
        let opening = client.append_entries(Request::new(ReceiverStream::new(outgoing)));
        match tokio::time::timeout(self.timeout, opening).await {
            Ok(Ok(response)) => Ok(PeerAppendEntriesStream {
                requests,
                responses: response.into_inner(),
            }),
            Ok(Err(status)) => Err(anyhow!(super::connect::describe(&status))),
            Err(_) => Err(anyhow!("no stream within {:?}", self.timeout)),
        }
    }

    /// Sends a request as soon as the connection has space, and handles responses meanwhile.
    async fn append(
        &self,
        requests: &mpsc::Sender<v1::AppendEntriesRequest>,
        responses: &mut Streaming<v1::AppendEntriesResponse>,
        request: v1::AppendEntriesRequest,
        backoff: &mut ExponentialBackoff,
    ) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                permit = requests.reserve() => {
                    permit.map_err(|_| anyhow!("the stream ended"))?.send(request);
                    return Ok(());
                }
                response = responses.message() => self.handle_response(response, backoff).await?,
            }
        }
    }

    async fn handle_response(
        &self,
        response: Result<Option<v1::AppendEntriesResponse>, tonic::Status>,
        backoff: &mut ExponentialBackoff,
    ) -> anyhow::Result<()> {
        let response = match response {
            Ok(Some(response)) => response,
            Ok(None) => bail!("the stream ended"),
            Err(status) => bail!(super::connect::describe(&status)),
        };
        let own = self.core.published();
        let from = header::check(response.header.as_ref(), own.cluster_id, own.member_id)
            .ok()
            .filter(|&from| from == self.peer.id)
            .context("a response of another member or cluster")?;
        if let Some(size) = response.affordable_pool_size {
            let is_member = |id| own.configuration.member(id).is_some();
            self.core.pool_capacity().follower_reported(from, size, is_member);
        }
        let message = wire::append_response_from_wire(from, own.member_id, response);
        self.responded(backoff);
        self.core.input(NodeInput::Message(message?)).await;
        Ok(())
    }
}

struct PeerAppendEntriesStream {
    requests: mpsc::Sender<v1::AppendEntriesRequest>,
    responses: Streaming<v1::AppendEntriesResponse>,
}

/// The next response; waits forever without a stream.
async fn receive(
    stream: &mut Option<PeerAppendEntriesStream>,
) -> Result<Option<v1::AppendEntriesResponse>, tonic::Status> {
    match stream {
        Some(stream) => stream.responses.message().await,
        None => std::future::pending().await,
    }
}
