//! The stream that carries a snapshot to a peer. It shares the connection with the AppendEntries stream, so that heartbeats do not
//! wait for the snapshot.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use raftlog_core::NodeInput;
use raftlog_model::ids::MemberId;
use raftlog_proto::v1::install_snapshot_request::Part;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;
use tonic::transport::Channel;

use crate::handle::NodeCoreHandle;
use crate::peers::header;
use crate::wire;

/// Maximum number of messages queued for the connection: more than the node has in flight to a follower.
const QUEUED_MESSAGES_MAX: usize = 32;

/// Bytes of snapshot data in a message.
pub(crate) fn data_bytes(request: &v1::InstallSnapshotRequest) -> u64 {
    match &request.part {
        Some(Part::Data(part)) => part.data.len() as u64,
        _ => 0,
    }
}

/// Sends snapshots to a peer over one connection.
pub(crate) struct PeerSnapshotStream {
    peer: MemberId,
    core: NodeCoreHandle,
    timeout: Duration,
    client: RaftClient<Channel>,
    requests: Option<mpsc::Sender<v1::InstallSnapshotRequest>>,
    /// The task that receives responses, at most one. Dropping this ends it.
    tasks: JoinSet<()>,
}

impl PeerSnapshotStream {
    /// Uses the connection of `client`. Opening a stream may take at most `timeout`.
    pub(crate) fn new(
        peer: MemberId,
        core: NodeCoreHandle,
        client: RaftClient<Channel>,
        timeout: Duration,
    ) -> Self {
        Self {
            peer,
            core,
            timeout,
            client,
            requests: None,
            tasks: JoinSet::new(),
        }
    }

    /// Queues a message; false if there is no space. An offer starts a new stream and ends the previous
    /// stream.
    pub(crate) fn send(&mut self, request: v1::InstallSnapshotRequest) -> bool {
        if matches!(request.part, Some(Part::Offer(_))) {
            self.open();
        }
        self.requests
            .as_ref()
            .is_some_and(|requests| requests.try_send(request).is_ok())
    }

    fn open(&mut self) {
        self.tasks.abort_all();
        while self.tasks.try_join_next().is_some() {}
        let (requests, outgoing) = mpsc::channel(QUEUED_MESSAGES_MAX);
        self.requests = Some(requests);
        let receiver = SnapshotResponseReader {
            peer: self.peer,
            core: self.core.clone(),
        };
        self.tasks
            .spawn(receiver.run(self.client.clone(), outgoing, self.timeout));
    }
}

/// Receives the responses of the peer.
struct SnapshotResponseReader {
    peer: MemberId,
    core: NodeCoreHandle,
}

impl SnapshotResponseReader {
    async fn run(
        self,
        client: RaftClient<Channel>,
        outgoing: mpsc::Receiver<v1::InstallSnapshotRequest>,
        timeout: Duration,
    ) {
        if let Err(why) = self.receive(client, outgoing, timeout).await {
            tracing::debug!("snapshot to member {}: {why}", self.peer);
        }
        self.core.input(NodeInput::SnapshotStreamBroken(self.peer)).await;
    }

    async fn receive(
        &self,
        mut client: RaftClient<Channel>,
        outgoing: mpsc::Receiver<v1::InstallSnapshotRequest>,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let opening = client.install_snapshot(Request::new(ReceiverStream::new(outgoing)));
        let mut responses = match tokio::time::timeout(timeout, opening).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => bail!(super::connect::describe(&status)),
            Err(_) => bail!("no stream within {timeout:?}"),
        };
        loop {
            let response = responses
                .message()
                .await
                .map_err(|status| anyhow!(super::connect::describe(&status)))?;
            let response = response.context("the stream ended")?;
            let own = self.core.published();
            let from = header::check(response.header.as_ref(), own.cluster_id, own.member_id)
                .ok()
                .filter(|&from| from == self.peer)
                .context("a response of another member or cluster")?;
            let response = wire::snapshot_response_from_wire(from, own.member_id, response)?;
            self.core
                .input(NodeInput::InstallSnapshotResponse(response))
                .await;
        }
    }
}
