//! The gRPC ports, each with its services, health and reflection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use raftlog_access::{Guard, GuardLayer};
use raftlog_http_api::{Api, ApiLayer};
use raftlog_net::listener::{self, BoundedListener, Connection};
use raftlog_proto::only_grpc::OnlyGrpcLayer;
use raftlog_proto::v1::cluster_server::{ClusterServer, SERVICE_NAME as CLUSTER};
use raftlog_proto::v1::operation_log_server::SERVICE_NAME as OPERATION_LOG;
use raftlog_proto::v1::operations_server::{OperationsServer, SERVICE_NAME as OPERATIONS};
use raftlog_proto::v1::raft_server::{RaftServer, SERVICE_NAME as RAFT};
use raftlog_proto::{DESCRIPTORS, MESSAGE_BYTES_MAX};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Error, Server};
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::server::Builder as Reflection;
use tower::layer::util::{Identity, Stack};

use crate::grpc::callers;
use crate::grpc::cluster::ClusterService;
use crate::grpc::health::Health;
use crate::grpc::operations::OperationsService;
use crate::grpc::parked::OnlyListParked;
use crate::grpc::raft::RaftService;
use crate::grpc::shortcut::ShortcutLayer;
use crate::grpc::traced::Traced;
use crate::peers::connect::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::relay::{self, Relay, RelayServer};

/// Maximum number of concurrent calls on a connection. Watches and reads leave room for others.
const STREAMS_PER_CONNECTION_MAX: u32 = relay::CALLS_MAX + 128;
/// Maximum number of calls on a connection that are cancelled before this node has seen them.
const CANCELLED_CALLS_MAX: usize = 4_096;
/// A connection is closed if a ping is not answered within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const PING_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct Services {
    pub(crate) operations: OperationsService,
    pub(crate) cluster: ClusterService,
    pub(crate) raft: RaftService,
    pub(crate) relay: Relay,
    pub(crate) health: Health,
    pub(crate) guard: Guard,
}

/// The services of a port, behind the guard.
type Router = tonic::transport::server::Router<
    Stack<ShortcutLayer, Stack<GuardLayer, Stack<OnlyGrpcLayer, Stack<ApiLayer, Identity>>>>,
>;

/// Serves until `drain` is cancelled, and then until every call has ended. Without `peers`, the port for clients serves everything;
/// with it, that port serves `Operations` and `OperationLog`, and the port for peers serves Raft, Cluster, and Operations that other nodes forward.
/// The port for clients also serves `api`.
pub(crate) async fn serve(
    services: Services,
    api: Option<Api>,
    clients: BoundedListener,
    peers: Option<BoundedListener>,
    drain: CancellationToken,
) -> Result<(), String> {
    let names: &[&str] = if peers.is_some() {
        &[OPERATIONS, OPERATION_LOG]
    } else {
        &[OPERATIONS, OPERATION_LOG, RAFT, CLUSTER]
    };
    let shared = Arc::new(services.operations);
    let layers = (&services.guard, &ShortcutLayer(Arc::clone(&shared)));
    // The shortcut passes by this interceptor, and repeats its check.
    let operations = InterceptedService::new(Traced(limited(shared)), callers::admit);
    let router = base(layers, api.clone(), &services.health.clients, names)?
        .add_service(operations.clone())
        .add_service(RelayServer::new(services.relay));
    let for_peers = |router: Router| {
        let raft = RaftServer::new(services.raft.clone())
            .accept_compressed(Gzip)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let cluster = ClusterServer::new(services.cluster.clone()).accept_compressed(Gzip);
        router
            .add_service(InterceptedService::new(raft, listener::identify))
            .add_service(InterceptedService::new(cluster, listener::manage))
    };
    let served = match peers {
        None => run(for_peers(router), api, clients, &drain).await,
        Some(peers) => {
            let second = for_peers(base(layers, None, &services.health.peers, &[RAFT, CLUSTER])?);
            let second = second.add_service(operations);
            let router = router.add_service(OnlyListParked(ClusterServer::new(services.cluster.clone())));
            tokio::try_join!(
                run(router, api, clients, &drain),
                run(second, None, peers, &drain)
            )
            .map(|_| ())
        }
    };
    served.map_err(|error| format!("serving gRPC failed: {}", raftlog_text::root_cause(&error)))
}

fn limited(operations: Arc<OperationsService>) -> OperationsServer<OperationsService> {
    OperationsServer::from_arc(operations)
        .accept_compressed(Gzip)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A router with health and reflection, which lists the services `names`.
fn base(
    (guard, shortcut): (&Guard, &ShortcutLayer),
    api: Option<Api>,
    health: &HealthReporter,
    names: &[&str],
) -> Result<Router, String> {
    let reflection = || {
        let reflection = Reflection::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(tonic_health::pb::health_server::SERVICE_NAME);
        names
            .iter()
            .fold(reflection, |reflection, name| reflection.with_service_name(*name))
    };
    let broken = |error: tonic_reflection::server::Error| {
        format!("the descriptors for reflection are broken: {error}")
    };
    Ok(Server::builder()
        .max_frame_size(raftlog_proto::FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        // A process that was paused sees all calls that were cancelled meanwhile at once, which must not close the connection.
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .layer(ApiLayer(api))
        .layer(OnlyGrpcLayer)
        .layer(GuardLayer(guard.clone()))
        .layer(shortcut.clone())
        .add_service(
            HealthServer::new(HealthService::from_health_reporter(health.clone()))
                .accept_compressed(Gzip)
                .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
        )
        .add_service(
            reflection()
                .build_v1()
                .map_err(broken)?
                .accept_compressed(Gzip)
                .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
        )
        .add_service(
            reflection()
                .build_v1alpha()
                .map_err(broken)?
                .accept_compressed(Gzip)
                .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
        ))
}

async fn run(
    router: Router,
    api: Option<Api>,
    listener: BoundedListener,
    drain: &CancellationToken,
) -> Result<(), Error> {
    type Incoming = Pin<Box<dyn Stream<Item = io::Result<Connection>> + Send>>;
    let serve =
        |incoming: Incoming| router.serve_with_incoming_shutdown(incoming, drain.clone().cancelled_owned());
    let Some(api) = api else {
        return serve(Box::pin(listener)).await;
    };
    let (http2, connections) = mpsc::channel(1);
    let http1 = async {
        api.serve(listener, http2, drain.clone()).await;
        Ok(())
    };
    let grpc = serve(Box::pin(ReceiverStream::new(connections).map(Ok)));
    tokio::try_join!(grpc, http1).map(|_| ())
}
