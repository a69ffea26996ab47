//! The gRPC servers.

use std::sync::Arc;
use std::time::Duration;

use raftlog_access::AccessGuardLayer;
use raftlog_net::listener::{CallerConnection, CoalescingSocket, mark_internal};
use raftlog_net::streams;
use raftlog_proto::error::status;
use raftlog_proto::only_grpc::OnlyGrpcLayer;
use raftlog_proto::v1::operation_log_server::{OperationLogServer, SERVICE_NAME as OPERATION_LOG};
use raftlog_proto::v1::replicator_server::{ReplicatorServer, SERVICE_NAME as REPLICATOR};
use raftlog_proto::v1::result_log_server::{ResultLogServer, SERVICE_NAME as RESULT_LOG};
use raftlog_proto::{DESCRIPTORS, MESSAGE_BYTES_MAX, http2, reason};
use raftlog_replicate_log::relayed::PULLS_MAX;
use raftlog_tls::PortAudience;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{HealthServer, SERVICE_NAME as HEALTH};
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::server::Builder as Reflection;
use tower::util::MapResponseLayer;

use crate::runtime::grpc::operation_log::OperationLogService;
use crate::runtime::grpc::relayed::ReplicatorGrpcRouter;
use crate::runtime::grpc::replicate_log::ReplicatorService;
use crate::runtime::grpc::result_log::ResultLogService;
use crate::runtime::grpc::shared::ReplicatorGrpcState;
use crate::runtime::listen::TcpOrUnixListener;

/// An idle connection is pinged at this interval, so that dead clients do not keep their slots.
const KEEPALIVE_INTERVAL: Duration = Duration::from_mins(1);
/// A connection may have this many calls more than there are slots for readers. A client waits for a stream beyond that, instead of
/// getting a response.
const OTHER_STREAMS_MAX: u32 = 128;
/// The node's pulls wait on one connection. It gets as many streams again, so that some are left for acknowledgements and other calls.
const CONSUMER_STREAMS_MAX: u32 = 2 * PULLS_MAX;

/// The services of a port, in addition to health and reflection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::runtime) struct PortServices {
    /// The services for clients: `OperationLog` and `ResultLog`.
    pub(in crate::runtime) operation_log: bool,
    pub(in crate::runtime) replicator: bool,
}

impl PortServices {
    /// The name of the port in metrics and log lines.
    fn port(self) -> &'static str {
        if self.operation_log { "clients" } else { "node" }
    }

    fn audience(self) -> PortAudience {
        match (self.operation_log, self.replicator) {
            (true, false) => PortAudience::Clients,
            (false, true) => PortAudience::Members,
            _ => PortAudience::Both,
        }
    }

    fn for_clients(self) -> &'static [&'static str] {
        if self.operation_log {
            &[OPERATION_LOG, RESULT_LOG]
        } else {
            &[]
        }
    }

    fn for_node(self) -> Option<&'static str> {
        self.replicator.then_some(REPLICATOR)
    }
}

/// Serves until `stop` is cancelled. Open calls have to end by themselves.
pub(in crate::runtime) async fn serve(
    listener: TcpOrUnixListener,
    services: PortServices,
    shared: ReplicatorGrpcState,
    routes: Routes,
    stop: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let connections = shared.connections;
    let guard = shared.guard;
    let consumer_calls = if services.replicator {
        CONSUMER_STREAMS_MAX
    } else {
        0
    };
    let streams_max = shared.watchers.calls_max().max(consumer_calls) + OTHER_STREAMS_MAX;
    let server = http2::server()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(http2::PING_ANSWER_MAX))
        .max_frame_size(raftlog_proto::FRAME_BYTES_MAX)
        .max_concurrent_streams(streams_max)
        // The node relays the calls of many clients, and their cancellations must not close its connection.
        .http2_max_pending_accept_reset_streams(Some(http2::CANCELLED_CALLS_MAX.max(streams_max as usize)))
        .layer(OnlyGrpcLayer)
        .layer(AccessGuardLayer(guard.clone()))
        .layer(MapResponseLayer::new(streams::grpc::attach_body))
        .add_routes(routes);
    match listener {
        TcpOrUnixListener::Tcp(listener) => {
            // Clients must not keep the node from its replicator.
            let incoming = if services.replicator {
                connections.bound_with_reserve(services.port(), listener)
            } else {
                connections.bound(services.port(), listener)
            };
            let incoming = incoming.secured(guard.shared_security(), services.audience());
            let incoming = incoming.map(|accepted| accepted.map(CoalescingSocket::new));
            server
                .serve_with_incoming_shutdown(incoming, stop.cancelled())
                .await
        }
        TcpOrUnixListener::Unix(listener, _file) => {
            let incoming = UnixListenerStream::new(listener);
            let incoming = incoming.map(|accepted| accepted.map(CoalescingSocket::new));
            server
                .serve_with_incoming_shutdown(incoming, stop.cancelled())
                .await
        }
    }
}

/// The services of one port.
pub(in crate::runtime) fn routes(
    services: PortServices,
    shared: &ReplicatorGrpcState,
    health: &HealthReporter,
) -> Result<Routes, tonic_reflection::server::Error> {
    let ReplicatorGrpcState { handle, watchers, .. } = shared;
    let reflection = || {
        let mut reflection = Reflection::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(HEALTH);
        for name in services.for_clients().iter().copied().chain(services.for_node()) {
            reflection = reflection.with_service_name(name);
        }
        reflection
    };
    let mut routes = Routes::new(
        HealthServer::new(HealthService::from_health_reporter(health.clone()))
            .accept_compressed(Gzip)
            .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
    )
    .add_service(
        reflection()
            .build_v1()?
            .accept_compressed(Gzip)
            .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
    )
    .add_service(
        reflection()
            .build_v1alpha()?
            .accept_compressed(Gzip)
            .max_decoding_message_size(raftlog_proto::PUBLIC_REQUEST_BYTES_MAX),
    );
    let operation_log =
        OperationLogService::new(handle.clone(), watchers.clone(), Arc::clone(&shared.reader));
    let operation_log = OperationLogServer::new(operation_log).accept_compressed(Gzip);
    if services.operation_log {
        routes = routes.add_service(InterceptedService::new(operation_log.clone(), admit_client));
        let service = ResultLogService {
            handle: handle.clone(),
            hashes: shared.hashes.clone(),
            watchers: watchers.clone(),
        };
        let service = ResultLogServer::new(service).accept_compressed(Gzip);
        routes = routes.add_service(InterceptedService::new(service, admit_client));
    }
    if services.replicator {
        let service = ReplicatorServer::new(ReplicatorService::new(shared))
            .accept_compressed(Gzip)
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let service = ReplicatorGrpcRouter {
            replicator: service,
            operation_log,
            handle: handle.clone(),
            guard: shared.guard.clone(),
        };
        routes = routes.add_service(InterceptedService::new(service, mark_internal));
    }
    Ok(routes)
}

/// Rejects clients for whom the port has no connections left.
fn admit_client(request: Request<()>) -> Result<Request<()>, Status> {
    if CallerConnection::of(request.extensions()).is_none_or(CallerConnection::admit) {
        return Ok(request);
    }
    let message = "this replicator has too many connections: call another replicator, or close connections that are not needed";
    Err(status(Code::ResourceExhausted, reason::BACKPRESSURE, message))
}

/// Reports the health of a port (service "") and of its services by their full names. The port and the services for clients serve
/// while the replicator is ready. `Replicator` always serves, because the replicator needs its node to become ready.
pub(in crate::runtime) async fn report_health(
    services: PortServices,
    health: HealthReporter,
    mut ready: tokio::sync::watch::Receiver<bool>,
) {
    if let Some(service) = services.for_node() {
        health.set_service_status(service, ServingStatus::Serving).await;
    }
    loop {
        let status = if *ready.borrow_and_update() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        for service in [""].iter().chain(services.for_clients()) {
            health.set_service_status(service, status).await;
        }
        if ready.changed().await.is_err() {
            return;
        }
    }
}
