//! The gRPC ports, each with its services, health and reflection.

use std::sync::Arc;

use anyhow::anyhow;
use raftlog_access::{AccessGuard, AccessGuardLayer};
use raftlog_http_api::{HttpApi, HttpApiLayer};
use raftlog_net::listener::{self, BoundedListener};
use raftlog_proto::only_grpc::OnlyGrpcLayer;
use raftlog_proto::v1::cluster_server::{ClusterServer, SERVICE_NAME as CLUSTER};
use raftlog_proto::v1::consumers_server::SERVICE_NAME as CONSUMERS;
use raftlog_proto::v1::erasures_server::{ErasuresServer, SERVICE_NAME as ERASURES};
use raftlog_proto::v1::operation_log_server::SERVICE_NAME as OPERATION_LOG;
use raftlog_proto::v1::operations_server::{OperationsServer, SERVICE_NAME as OPERATIONS};
use raftlog_proto::v1::raft_server::{RaftServer, SERVICE_NAME as RAFT};
use raftlog_proto::{DESCRIPTORS, MESSAGE_BYTES_MAX};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::server::Builder as Reflection;
use tower::ServiceBuilder;

use crate::grpc::cluster::ClusterService;
use crate::grpc::consumers::{ConsumerRouter, ConsumersServer};
use crate::grpc::erasures::ErasureService;
use crate::grpc::fast_path::GrpcFastPathLayer;
use crate::grpc::health::GrpcHealthReporters;
use crate::grpc::operations::OperationsService;
use crate::grpc::parked::ListParkedOperationsServer;
use crate::grpc::raft::RaftService;
use crate::grpc::traced::TracedGrpcService;
use crate::http2::{self, Http2WindowPool};
use crate::relay::{LogReadRelay, ReadRelayServer};

pub(crate) struct NodeGrpcServices {
    pub(crate) operations: OperationsService,
    pub(crate) consumers: Arc<ConsumerRouter>,
    pub(crate) erasures: ErasureService,
    pub(crate) cluster: ClusterService,
    pub(crate) raft: RaftService,
    pub(crate) relay: LogReadRelay,
    pub(crate) health: GrpcHealthReporters,
    pub(crate) guard: AccessGuard,
}

/// Serves until `drain` is cancelled, and then until every call has ended. Without `peers`, the port for clients serves everything;
/// with it, that port serves `Operations`, `OperationLog`, `Consumers` and `Erasures`, and the port for peers serves Raft, Cluster, and
/// the calls that other nodes forward. The port for clients also serves `api`.
pub(crate) async fn serve(
    services: NodeGrpcServices,
    api: Option<HttpApi>,
    clients: BoundedListener,
    peers: Option<BoundedListener>,
    drain: CancellationToken,
) -> anyhow::Result<()> {
    let names: &[&str] = if peers.is_some() {
        &[OPERATIONS, OPERATION_LOG, CONSUMERS, ERASURES]
    } else {
        &[OPERATIONS, OPERATION_LOG, CONSUMERS, ERASURES, RAFT, CLUSTER]
    };
    let shared = Arc::new(services.operations);
    let port = SharedGrpcServerSettings {
        guard: services.guard,
        fast_path: GrpcFastPathLayer {
            operations: Arc::clone(&shared),
            consumers: TracedGrpcService(ConsumersServer(services.consumers)),
        },
        pool: Http2WindowPool(shared.metrics.leased_window_bytes.clone()),
        drain,
    };
    let operations = TracedGrpcService(operations_server(shared));
    let erasures = ErasuresServer::new(services.erasures)
        .accept_compressed(Gzip)
        .max_decoding_message_size(raftlog_proto::OPERATION_BYTES_MAX);
    let router = base_router(&services.health.clients, names)?
        .add_service(operations.clone())
        .add_service(erasures.clone())
        .add_service(ReadRelayServer::new(services.relay));
    let for_peers = |router: Routes| {
        let raft = RaftServer::new(services.raft.clone())
            .accept_compressed(Gzip)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let cluster = ClusterServer::new(services.cluster.clone()).accept_compressed(Gzip);
        router
            .add_service(InterceptedService::new(raft, listener::mark_internal))
            .add_service(InterceptedService::new(cluster, listener::mark_management))
    };
    match peers {
        None => port.run(for_peers(router), api, clients).await,
        Some(peers) => {
            let second = for_peers(base_router(&services.health.peers, &[RAFT, CLUSTER])?);
            let operations = InterceptedService::new(operations, super::forward::mark_peer_port);
            let second = second.add_service(operations).add_service(erasures);
            let router = router.add_service(ListParkedOperationsServer(ClusterServer::new(
                services.cluster.clone(),
            )));
            tokio::join!(port.run(router, api, clients), port.run(second, None, peers));
        }
    }
    Ok(())
}

fn operations_server(operations: Arc<OperationsService>) -> OperationsServer<OperationsService> {
    OperationsServer::from_arc(operations)
        .accept_compressed(Gzip)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A router with health and reflection, which lists the services `names`.
fn base_router(health: &HealthReporter, names: &[&str]) -> anyhow::Result<Routes> {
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
        anyhow!("the descriptors for reflection are broken: {error}")
    };
    Ok(Routes::default()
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

/// The layers and settings that the port for clients and the port for peers share.
struct SharedGrpcServerSettings {
    guard: AccessGuard,
    fast_path: GrpcFastPathLayer,
    pool: Http2WindowPool,
    drain: CancellationToken,
}

impl SharedGrpcServerSettings {
    async fn run(&self, router: Routes, api: Option<HttpApi>, listener: BoundedListener) {
        let service = ServiceBuilder::new()
            .layer(HttpApiLayer(api.clone()))
            .layer(OnlyGrpcLayer)
            .layer(AccessGuardLayer(self.guard.clone()))
            .layer(self.fast_path.clone())
            .service(router.prepare());
        let Self { pool, drain, .. } = self;
        let Some(api) = api else {
            return http2::serve(listener.filter_map(Result::ok), service, pool, drain).await;
        };
        let (others, connections) = mpsc::channel(1);
        tokio::join!(
            api.serve(listener, others, drain.clone()),
            http2::serve(ReceiverStream::new(connections), service, pool, drain)
        );
    }
}
