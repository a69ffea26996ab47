//! The stream to this node's own replicator. The link keeps it open while the node belongs to a cluster, and reconnects with backoff.

use std::sync::Arc;
use std::time::Duration;

use raftlog_access::AccessGuard;
use raftlog_core::{NodeInput, ReplicatorStreamCloseReason, ReplicatorStreamEvent, ToReplicator};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_net::dns::DialedChannel;
use raftlog_process::clock;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::consumers_control::Event;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as ReplicatorMessage;
use raftlog_proto::v1::{self, replicator_client::ReplicatorClient};
use raftlog_replicate_log::archivers;
use raftlog_replicate_log::relayed::{AFFORDABLE_POOL_SIZE, REJECTS_ERASURE, STAYS_OPEN};
use raftlog_replicate_log::version::{VERSION_KEY, VersionMismatch};
use raftlog_replicate_log::{FromReplicator, NodeHandshake, OperationResult};
use raftlog_time::{ExponentialBackoff, jitter};
use raftlog_version::VERSION;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Streaming};

use crate::config::NodeServerConfig;
use crate::handle::{NodeCoreCommand, NodeCoreHandle};
use crate::peers::connect::PeerDialer;
use crate::peers::connect::RECONNECT_BACKOFF;
use crate::relay::ReplicatorHttp2Client;
use crate::replicator::hashes::OptionalReplicatorClient;
use crate::replicator::member_history::HistoryRequestRouter;
use crate::replicator::results::{ExecutionResultWaiters, OperationExecutionOutcome};
use crate::telemetry::lines::{RateLimitedRequestLogs, SendToReplicatorLogLine};
use crate::telemetry::metrics::NodeMetrics;

/// Maximum number of messages queued for the replicator; the node bounds their bytes.
const QUEUED_MESSAGES_MAX: usize = 256;
/// Timeout of connection attempts, of opening the stream, and of pings.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time until the next attempt after the node has rejected its replicator: only the user can solve that.
const REJECTED_WAIT: Duration = Duration::from_secs(5);

/// Keeps the stream to the replicator open.
pub(crate) struct ReplicatorConnectionTask {
    pub(crate) config: Arc<NodeServerConfig>,
    pub(crate) core: NodeCoreHandle,
    pub(crate) dialer: PeerDialer,
    pub(crate) guard: AccessGuard,
    pub(crate) metrics: NodeMetrics,
    pub(crate) request_logs: RateLimitedRequestLogs,
    /// The last operation that the replicator has executed, for calls that wait for it.
    pub(crate) executed: watch::Sender<OperationIndex>,
    /// The results of operations, for calls that wait for them.
    pub(crate) results: ExecutionResultWaiters,
    /// The connection, for other calls than the stream.
    pub(crate) connected: watch::Sender<OptionalReplicatorClient>,
    /// For the watches and reads of clients.
    pub(crate) upstream: ReplicatorHttp2Client,
    /// For operations that the replicator lacks.
    pub(crate) history: Arc<HistoryRequestRouter>,
}

/// How a stream ended.
enum ReplicatorDisconnectReason {
    Broken(String),
    /// This node closed the stream: the replicator does not belong to it.
    Rejected(String),
    /// The replicator does not serve its node without TLS.
    NeedsTls,
    /// No stream has opened, because the replicator has another version.
    OtherVersion(VersionMismatch),
}

impl ReplicatorConnectionTask {
    /// Runs until the core ends.
    pub(crate) async fn run(self) {
        let mut backoff = RECONNECT_BACKOFF;
        let mut last_reason = String::new();
        let mut requires_tls = false;
        loop {
            let Some(cluster) = self.formed().await else {
                return;
            };
            let settings = self.dialer.settings();
            let uses_tls = self
                .dialer
                .tls_address(&self.config.replicator, requires_tls)
                .is_some();
            let end = tokio::select! {
                end = self.stream(cluster, requires_tls, &mut backoff) => end,
                () = self.dialer.wait_for_ca_removal(settings), if uses_tls => ReplicatorDisconnectReason::Broken("its authority may not be trusted any more".to_owned()),
            };
            self.connected.send_replace(None);
            self.core.forecaster().replicator_reported(None);
            self.upstream.close();
            let event = match &end {
                ReplicatorDisconnectReason::OtherVersion(mismatch) => {
                    ReplicatorStreamEvent::OtherVersion(mismatch.clone())
                }
                _ => ReplicatorStreamEvent::Closed,
            };
            self.core.input(NodeInput::Replicator(event)).await;
            let was_connected = backoff.failures() == 0;
            let (why, wait) = match end {
                ReplicatorDisconnectReason::Broken(why) => {
                    requires_tls = false;
                    (why, jitter(backoff.fail(), rand::random()))
                }
                ReplicatorDisconnectReason::OtherVersion(mismatch) => {
                    (mismatch.to_string(), jitter(backoff.fail(), rand::random()))
                }
                ReplicatorDisconnectReason::Rejected(why) => (format!("refused: {why}"), REJECTED_WAIT),
                ReplicatorDisconnectReason::NeedsTls => {
                    requires_tls = true;
                    continue;
                }
            };
            // A replicator that stays unreachable is reported once, not at every attempt.
            if was_connected || why != last_reason {
                let node = self.config.node;
                let name = &self.config.replicator_name;
                tracing::warn!(error = %why, "Node {node} has no connection to its replicator {name}: {why}");
                last_reason = why;
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Waits until the node belongs to a cluster; `None` once the core has ended.
    async fn formed(&self) -> Option<ClusterId> {
        let mut watch = self.core.watch();
        let status = watch.wait_for(|status| status.cluster_id.is_some()).await.ok()?;
        status.cluster_id
    }

    async fn stream(
        &self,
        cluster: ClusterId,
        requires_tls: bool,
        backoff: &mut ExponentialBackoff,
    ) -> ReplicatorDisconnectReason {
        let channel = match self
            .dialer
            .open_replicator(&self.config.replicator, requires_tls, TIMEOUT)
            .await
        {
            Ok(DialedChannel {
                channel,
                is_remembered: true,
            }) if !self.is_own(channel.clone()).await => {
                let why = "its name cannot be resolved, and its last address belongs to another server";
                return ReplicatorDisconnectReason::Broken(why.into());
            }
            Ok(connection) => connection.channel,
            Err(why) => return ReplicatorDisconnectReason::Broken(why.to_string()),
        };
        let mut client = ReplicatorClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (requests, outgoing) = mpsc::channel(1);
        let responses = match self.open(&mut client, outgoing, requires_tls).await {
            Ok(responses) => responses,
            Err(end) => return end,
        };
        let status = self.core.published();
        let hello = NodeHandshake {
            cluster_id: cluster,
            member_id: status.member_id,
            node: self.config.node,
            parent: status.parent,
            log_start: status.log_start,
        };
        if requests.send(hello.encode()).await.is_err() {
            return ReplicatorDisconnectReason::Broken("the stream ended".into());
        }
        let pool_size = responses.metadata().get(AFFORDABLE_POOL_SIZE);
        let pool_size = pool_size.and_then(|size| size.to_str().ok()?.parse().ok());
        self.core.pool_capacity().replicator_reported(pool_size);
        self.guard
            .report_replicator(responses.metadata().contains_key(STAYS_OPEN));
        self.metrics.replicator_connects.inc();
        self.connected.send_replace(Some(client));
        self.upstream.open(requires_tls);
        self.results.stream_opened();
        let (sender, messages) = mpsc::channel(QUEUED_MESSAGES_MAX);
        self.core.command(NodeCoreCommand::ReplicatorOpened(sender)).await;
        self.pump(messages, requests, responses.into_inner(), backoff)
            .await
    }

    /// Calls `ReplicateLog`, and checks the version in the headers of the response. No message is sent before that.
    async fn open(
        &self,
        client: &mut ReplicatorClient<Channel>,
        outgoing: mpsc::Receiver<v1::ReplicateLogRequest>,
        requires_tls: bool,
    ) -> Result<Response<Streaming<v1::ReplicateLogResponse>>, ReplicatorDisconnectReason> {
        let mut request = Request::new(ReceiverStream::new(outgoing));
        request
            .metadata_mut()
            .insert(VERSION_KEY, AsciiMetadataValue::from_static(VERSION));
        if !self.config.allow_erasure {
            request.metadata_mut().insert(REJECTS_ERASURE, 1.into());
        }
        match tokio::time::timeout(TIMEOUT, client.replicate_log(request)).await {
            Ok(Ok(responses)) => {
                check_version(responses.metadata())?;
                Ok(responses)
            }
            Ok(Err(status)) if status.code() == Code::Unauthenticated && !requires_tls => {
                Err(ReplicatorDisconnectReason::NeedsTls)
            }
            Ok(Err(status)) => {
                // An error without a version may come from a proxy, or from the connection.
                if status.metadata().contains_key(VERSION_KEY) {
                    check_version(status.metadata())?;
                }
                Err(ReplicatorDisconnectReason::Broken(status.message().to_owned()))
            }
            Err(_) => Err(ReplicatorDisconnectReason::Broken(format!(
                "no stream within {TIMEOUT:?}"
            ))),
        }
    }

    /// Whether the server at `channel` may be this node's replicator.
    async fn is_own(&self, channel: Channel) -> bool {
        let mut client = OperationLogClient::new(channel);
        let asking = client.get_log_status(v1::GetLogStatusRequest::default());
        match tokio::time::timeout(TIMEOUT, asking).await {
            Ok(Ok(status)) => status.get_ref().node == self.config.node,
            // A replicator with a separate port for its node does not serve `OperationLog` there, so it cannot be identified.
            Ok(Err(status)) => status.code() == Code::Unimplemented,
            Err(_) => false,
        }
    }

    async fn pump(
        &self,
        mut messages: mpsc::Receiver<Result<ToReplicator, ReplicatorStreamCloseReason>>,
        requests: mpsc::Sender<v1::ReplicateLogRequest>,
        mut responses: Streaming<v1::ReplicateLogResponse>,
        backoff: &mut ExponentialBackoff,
    ) -> ReplicatorDisconnectReason {
        let mut waiting: Option<v1::ReplicateLogRequest> = None;
        // Responses are not read until the node has taken a chunk of a snapshot, so that flow control slows the replicator down.
        let mut chunk: Option<oneshot::Receiver<()>> = None;
        let mut is_watched = false;
        loop {
            tokio::select! {
                permit = requests.reserve(), if waiting.is_some() => match (permit, waiting.take()) {
                    (Ok(permit), Some(request)) => {
                        let event = event_when_taken(&request);
                        permit.send(request);
                        if let Some(event) = event {
                            self.core.input(NodeInput::Replicator(event)).await;
                        }
                    }
                    _ => return ReplicatorDisconnectReason::Broken("the stream ended".into()),
                },
                () = self.results.wanted(), if waiting.is_none() => {
                    self.core.input(NodeInput::ExecutionAwaited).await;
                    let indexes = self.results.take_unrequested();
                    waiting = (!indexes.is_empty()).then(|| ToReplicator::ResultsWanted { indexes }.encode());
                }
                message = messages.recv(), if waiting.is_none() => match message {
                    Some(Ok(message)) => waiting = Some(self.request(message)),
                    Some(Err(ReplicatorStreamCloseReason::Restart { why })) => return ReplicatorDisconnectReason::Broken(why),
                    Some(Err(ReplicatorStreamCloseReason::Close { why })) => return ReplicatorDisconnectReason::Rejected(why),
                    // The core drops its end if the queue is full.
                    None => return ReplicatorDisconnectReason::Broken("the replicator reads too slowly; reconnecting".into()),
                },
                () = taken(&mut chunk), if chunk.is_some() => chunk = None,
                response = responses.message(), if chunk.is_none() => match response {
                    Ok(Some(response)) => {
                        // The replicator sends its position before it reads anything: only later messages show that the stream works.
                        if !matches!(response.message, Some(ReplicatorMessage::Position(_))) {
                            backoff.reset();
                        }
                        if let Some(ReplicatorMessage::Progress(progress)) = &response.message && progress.watched != is_watched {
                            is_watched = progress.watched;
                            self.core.input(NodeInput::Replicator(ReplicatorStreamEvent::Watched(is_watched))).await;
                        }
                        match self.handle_response(response).await {
                            Ok(untaken) => chunk = untaken,
                            Err(why) => return ReplicatorDisconnectReason::Broken(why.to_string()),
                        }
                    }
                    Ok(None) => return ReplicatorDisconnectReason::Broken("the stream ended".into()),
                    Err(status) => return ReplicatorDisconnectReason::Broken(status.message().to_owned()),
                },
            }
        }
    }

    fn request(&self, message: ToReplicator) -> v1::ReplicateLogRequest {
        let mut ends = None;
        if let ToReplicator::Feed(operations) = &message {
            ends = operations.ends();
            let replicator = self.config.replicator_name.as_str().into();
            self.request_logs.replicate.log(SendToReplicatorLogLine {
                node: self.config.node,
                replicator,
            });
        }
        let mut request = message.encode();
        if let (Some(Message::PackedFeed(feed)), Some(ends)) = (&mut request.message, ends) {
            feed.traces = raftlog_trace::operations::to_send(&ends, |(term, index)| (term.0, index.0));
        }
        request
    }

    /// Passes a message of the replicator to the core. For a chunk of a snapshot, returns a receiver that is notified once the node
    /// has taken the chunk.
    async fn handle_response(
        &self,
        response: v1::ReplicateLogResponse,
    ) -> anyhow::Result<Option<oneshot::Receiver<()>>> {
        if let Some(ReplicatorMessage::History(request)) = response.message {
            self.history.handle_request(request);
            return Ok(None);
        }
        if let Some(ReplicatorMessage::ArchiverCall(call)) = &response.message {
            let call = archivers::decode(clock::now(), call);
            self.core.input(NodeInput::ArchiverCalled(call)).await;
            return Ok(None);
        }
        if let Some(ReplicatorMessage::Volume(usage)) = response.message {
            self.core.forecaster().replicator_reported(Some(usage));
            return Ok(None);
        }
        let message = FromReplicator::decode(response)?;
        match message {
            FromReplicator::Results(results) => {
                for OperationResult {
                    index,
                    result,
                    skipped,
                    not_executed,
                } in results
                {
                    self.results.complete(
                        index,
                        &OperationExecutionOutcome {
                            result,
                            skipped,
                            not_executed,
                        },
                    );
                }
                return Ok(None);
            }
            FromReplicator::Progress(progress) => {
                self.executed.send_if_modified(|executed| {
                    std::mem::replace(executed, progress.executed_index) != progress.executed_index
                });
            }
            FromReplicator::Executor(ref status) => self.results.executor_reported(status.outcomes.clone()),
            FromReplicator::Position(position) => {
                self.executed.send_replace(position.executed.index);
            }
            FromReplicator::Snapshot(chunk) => {
                let (taken, until_taken) = oneshot::channel();
                self.core
                    .command(NodeCoreCommand::ReplicatorSnapshot { chunk, taken })
                    .await;
                return Ok(Some(until_taken));
            }
            _ => {}
        }
        self.core
            .input(NodeInput::Replicator(ReplicatorStreamEvent::Received(message)))
            .await;
        Ok(None)
    }
}

fn check_version(metadata: &MetadataMap) -> Result<(), ReplicatorDisconnectReason> {
    let stated = metadata
        .get(VERSION_KEY)
        .map(AsciiMetadataValue::as_encoded_bytes);
    VersionMismatch::check_replicator(VERSION, stated).map_err(ReplicatorDisconnectReason::OtherVersion)
}

/// The node queues the next part of a snapshot or of the table only after this event.
fn event_when_taken(request: &v1::ReplicateLogRequest) -> Option<ReplicatorStreamEvent> {
    match request.message.as_ref()? {
        Message::Restore(_) => Some(ReplicatorStreamEvent::RestoreTaken),
        Message::Consumers(control) if matches!(control.event, Some(Event::Load(_))) => {
            Some(ReplicatorStreamEvent::LoadTaken)
        }
        _ => None,
    }
}

/// Waits until the node has taken the chunk, or has ended.
async fn taken(chunk: &mut Option<oneshot::Receiver<()>>) {
    if let Some(chunk) = chunk {
        let _ = chunk.await;
    }
}
