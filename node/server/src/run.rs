//! Starts all parts of a node, runs them until a signal arrives, and stops them gracefully.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::anyhow;
use prometheus_client::registry::Registry;
use raftlog_access::AccessGuard;
use raftlog_core::{HANDOVER_WAIT_MAX, LeaderTransferError, NodeConfig, NodeCore, NodeLimits};
use raftlog_http_api::HttpApi;
use raftlog_model::ids::OperationIndex;
use raftlog_net::listener;
use raftlog_net::listener::{BoundedListener, ConnectionLimiter, PortSockets};
use raftlog_process::clock;
use raftlog_process::signals::ShutdownSignals;
use raftlog_process::volume::VolumeMonitor;
use raftlog_storage::retain_all::RetainAllSetting;
use raftlog_storage::{
    DiskCallbacks, DiskCompletion, DiskIoOp, DiskThread, FileSystemDiskBackend, FilesLostError,
    LOCK_WAIT_MAX, StorageOpenError, quarantine,
};
use raftlog_telemetry::http;
use raftlog_telemetry::logging::LoggingHandle;
use raftlog_telemetry::process;
use raftlog_telemetry::rate_limited_log::SuppressedLogLineMetrics;
use raftlog_tls::{PortAudience, TlsReloader};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::net::TcpListener;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle as Task;
use tokio_util::sync::CancellationToken;

use crate::clone_guard;
use crate::config::NodeServerConfig;
use crate::driver::core_task::{NodeCoreIoHandles, NodeCoreTask};
use crate::driver::formation::ClusterFormationClient;
use crate::grpc::cluster::ClusterService;
use crate::grpc::cluster::download::DOWNLOADS_MAX;
use crate::grpc::consumers::ConsumerRouter;
use crate::grpc::erasures::ErasureService;
use crate::grpc::forward::LeaderForwarder;
use crate::grpc::health::GrpcHealthReporters;
use crate::grpc::limits::RequestMemoryLimits;
use crate::grpc::member_status::MemberStatusClient;
use crate::grpc::operations::OperationsService;
use crate::grpc::query_forward::StateMachineQueryForwarder;
use crate::grpc::raft::{RaftService, VERIFICATIONS_MAX};
use crate::grpc::serve::{self, NodeGrpcServices};
use crate::handle::{COMMANDS_MAX, NodeCoreHandle};
use crate::http_api::NodeHttpBackend;
use crate::lifecycle::ShutdownTokens;
use crate::peers::addresses::PeerAddressBook;
use crate::peers::announce::AddressAnnouncer;
use crate::peers::connect::PeerDialer;
use crate::peers::dns_refresh;
use crate::peers::outbox::PeerOutbox;
use crate::relay::{LogReadRelay, ReplicatorHttp2Client};
use crate::replicator::comparison::DivergenceCheckTask;
use crate::replicator::copier::HistoryCopyClient;
use crate::replicator::hashes::{OperationHashClient, OptionalReplicatorClient};
use crate::replicator::link::ReplicatorConnectionTask;
use crate::replicator::member_cutoffs;
use crate::replicator::member_history::HistoryRequestRouter;
use crate::replicator::results::ExecutionResultWaiters;
use crate::replicator::schedule_outcomes::ScheduleOutcomeReader;
use crate::replicator::subjects::SubjectLookupClient;
use crate::replicator::verdict_file::DivergenceVerdictFile;
use crate::telemetry::lines::RateLimitedRequestLogs;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::prefix_warnings::PrefixConditionWarningLimiter;
use crate::telemetry::probe::NodeMonitoringEndpoints;
use crate::telemetry::waiting;

/// The file in the data directory with the latest keys for tokens of clients.
const TOKEN_KEYS: &str = "token-keys.json";
/// How long the leader of a new cluster waits for all members and their replicators before it serves.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);
/// How long a stopping node still forwards requests: clients and load balancers need time to notice.
const FORWARDING_AFTER_SIGNAL: Duration = Duration::from_secs(2);
/// Time for calls in progress, and then for the disk, to finish at the end.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// Maximum number of completions queued for the core. It exceeds the queue of the disk thread, so that thread never waits for the core.
const COMPLETIONS_MAX: usize = 1_024;

struct NodeListeners {
    clients: BoundedListener,
    peers: Option<BoundedListener>,
    http: BoundedListener,
    connections: ConnectionLimiter,
}

/// Runs until a signal arrives; the error is one line for the user.
pub(crate) async fn run(config: NodeServerConfig, logging: &LoggingHandle) -> anyhow::Result<()> {
    let mut signals =
        ShutdownSignals::listen().map_err(|error| anyhow!("cannot listen for signals: {error}"))?;
    let config = Arc::new(config);
    let (security, guard) = open_guard(&config)?;
    let (node, disk) = tokio::select! {
        opened = open_unless_cloned(&config, &security) => opened?,
        // Recovery only reads, and makes only repairs that the next start would repeat.
        _ = signals.next() => return Ok(()),
    };
    // A previous process that is still stopping releases its ports before it releases the data directory.
    let mut clients = PortSockets::from(http::bind("--listen", config.listen)?);
    if config.security.listens_on_localhost() {
        clients = clients.with_localhost()?;
    }
    let listeners = bind(&config, &security, clients)?;
    let warnings = guard.warnings();
    let mut running = start(&config, guard, security, node, disk, listeners, logging)?;
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        tracing::warn!("{notice}");
    }
    for warning in warnings {
        tracing::warn!("Node {} {warning}", config.node);
    }
    let stopped = tokio::select! {
        signal = signals.next() => Ok(signal),
        ended = running.ended() => Err(ended),
    };
    let result = match stopped {
        Err(why) => Err(why),
        Ok(signal) => {
            tracing::info!("Node {} stops: {signal}", config.node);
            tokio::select! {
                stopped = running.stop_gracefully() => stopped,
                () = signals.forced() => Ok(()),
            }
        }
    };
    running.finish().await;
    result
}

/// Serves clients at `clients` until `stop` is sent or dropped. The node has no successor to wait for, so it then ends as soon as
/// the leases of consumers are stored.
pub(crate) async fn run_embedded(
    config: NodeServerConfig,
    clients: TcpListener,
    logging: &LoggingHandle,
    stop: oneshot::Receiver<()>,
) -> anyhow::Result<()> {
    let config = Arc::new(config);
    let (security, guard) = open_guard(&config)?;
    let (node, disk) = open(Arc::clone(&config)).await?;
    let listeners = bind(&config, &security, clients.into())?;
    let mut running = start(&config, guard, security, node, disk, listeners, logging)?;
    let result = tokio::select! {
        _ = stop => Ok(()),
        ended = running.ended() => Err(ended),
    };
    if result.is_ok() {
        let _ = tokio::time::timeout(HANDOVER_WAIT_MAX, running.shared.core.prepare_shutdown()).await;
    }
    running.finish().await;
    result
}

/// Reads certificates and access rules.
fn open_guard(config: &NodeServerConfig) -> anyhow::Result<(TlsReloader, AccessGuard)> {
    let guard = AccessGuard::open(config.security.clone(), config.data_dir.join(TOKEN_KEYS))?;
    Ok((guard.shared_security(), guard))
}

fn bind(
    config: &NodeServerConfig,
    security: &TlsReloader,
    clients: PortSockets,
) -> anyhow::Result<NodeListeners> {
    let connections = ConnectionLimiter::new(listener::connections_max(listener::raise_descriptor_limit()));
    let clients = connections.bound_with_reserve("clients", clients);
    let audience = if config.peer_listen.is_some() {
        PortAudience::Clients
    } else {
        PortAudience::Both
    };
    let clients = clients.secured(security.clone(), audience);
    let peers = match config.peer_listen {
        None => None,
        Some(address) => {
            let listener = http::bind("--peer-listen", address)?;
            let peers = connections.bound_with_reserve("peers", listener);
            Some(peers.secured(security.clone(), PortAudience::Administration))
        }
    };
    let http = connections.bound("http", http::bind("--http-listen", config.http_listen)?);
    Ok(NodeListeners {
        clients,
        peers,
        http,
        connections,
    })
}

/// Opens the node, unless its data are a copy or a second cluster, or its cluster could not reach it.
async fn open_unless_cloned(
    config: &Arc<NodeServerConfig>,
    security: &TlsReloader,
) -> anyhow::Result<(NodeCore, FileSystemDiskBackend)> {
    let (mut node, mut disk) = open(Arc::clone(config)).await?;
    if let Some(why) = node.recall_caller(&mut disk, clock::now())? {
        return Err(anyhow!(why));
    }
    let dialer = PeerDialer::new(security.clone());
    let opened = node.status(clock::now());
    config.check_stored_members(opened.configuration.members())?;
    clone_guard::reject_cloned_data(config, &opened, &mut disk, &dialer).await?;
    Ok((node, disk))
}

/// Opens the data directory and the node on a thread for blocking work: recovery reads the whole log.
async fn open(config: Arc<NodeServerConfig>) -> anyhow::Result<(NodeCore, FileSystemDiskBackend)> {
    let opening = tokio::task::spawn_blocking(move || {
        let node_config = NodeConfig {
            node: config.node,
            peer_address: config.peer_address.clone(),
            client_address: config.client_address.clone(),
            initial_peers: config.peers.clone(),
            was_removed: false,
            formation_wait: config.formation_wait.unwrap_or_default(),
            election_timeout_min: config.election_timeout_min,
            election_timeout_max: config.election_timeout_max,
            heartbeat_interval: config.heartbeat_interval,
            snapshots: config.snapshots,
            lease_reads: config.lease_reads,
            limits: NodeLimits::default(),
            supports: config.supports,
            bootstrap_wait: BOOTSTRAP_WAIT,
            expiry: crate::expiry_file::initial_policy(&config),
            retain_all: false,
        };
        open_directory(&config.data_dir, &node_config, config.retain_all)
    });
    opening
        .await
        .map_err(|error| anyhow!("opening the data directory failed: {error}"))?
}

/// Opens the node in its data directory. A node that was removed from its cluster starts as a new member: its old data is moved aside
/// first. The directory decides `was_removed` of the configuration, and `retain_all` unless there is a flag for it.
fn open_directory(
    directory: &Path,
    config: &NodeConfig,
    retain_all: Option<bool>,
) -> anyhow::Result<(NodeCore, FileSystemDiskBackend)> {
    let cannot_move = |error| {
        anyhow!(
            "cannot move the data of the removed member aside in {}: {error}; it may be the only copy of some operations, so delete \
             nothing: move it away by hand and start the node again",
            directory.display()
        )
    };
    let lock = || {
        let waits = |error: &StorageOpenError| {
            let seconds = LOCK_WAIT_MAX.as_secs();
            let error = error.log_text();
            tracing::info!("Node {} waits {seconds} s at most: {error}", config.node);
        };
        FileSystemDiskBackend::open_within(directory, LOCK_WAIT_MAX, waits)
    };
    let open_in = |mut disk: FileSystemDiskBackend| {
        let random = ChaCha8Rng::from_rng(&mut rand::rng());
        let was_removed = quarantine::holds_removed(directory)
            .map_err(|error| anyhow!("cannot list {}: {error}", directory.display()))?;
        let retain_all = RetainAllSetting::load(&mut disk, retain_all)?;
        let decided = NodeConfig {
            was_removed,
            retain_all: retain_all.is_on(),
            ..config.clone()
        };
        let node = NodeCore::open(decided, &mut disk, clock::now(), random)?;
        if let Some(warning) = retain_all.store(&mut disk)? {
            tracing::warn!("Node {} {warning}", config.node);
        }
        anyhow::Ok((node, disk))
    };
    let disk = lock()?;
    quarantine::resume(directory).map_err(cannot_move)?;
    let (node, disk) = open_in(disk)?;
    if node.removed_by().is_none() {
        return Ok((node, disk));
    }
    let member = node.member_id();
    drop((node, disk));
    // The files are closed while they are moved.
    let disk = lock()?;
    let aside = quarantine::move_aside(directory, &member).map_err(cannot_move)?;
    tracing::info!(
        "Node {} was removed from its cluster as member {member}: its data are in {} now",
        config.node,
        aside.display()
    );
    open_in(disk)
}

/// The tasks of a running node.
struct RunningNodeTasks {
    shared: NodeRuntimeContext,
    engine: CoreAndDiskTasks,
    serving: Task<anyhow::Result<()>>,
    others: Vec<Task<()>>,
}

/// The values that almost every part needs. Clones share them.
#[derive(Clone)]
struct NodeRuntimeContext {
    guard: AccessGuard,
    config: Arc<NodeServerConfig>,
    core: NodeCoreHandle,
    addresses: Arc<PeerAddressBook>,
    lifecycle: ShutdownTokens,
    metrics: NodeMetrics,
    request_logs: RateLimitedRequestLogs,
    upstream: ReplicatorHttp2Client,
    history: Arc<HistoryRequestRouter>,
    divergence_checker: Arc<DivergenceCheckTask>,
}

/// The core task and the disk thread.
struct CoreAndDiskTasks {
    task: Task<anyhow::Result<()>>,
    stop: CancellationToken,
    disk_thread: JoinHandle<()>,
}

fn start(
    config: &Arc<NodeServerConfig>,
    guard: AccessGuard,
    security: TlsReloader,
    node: NodeCore,
    disk: FileSystemDiskBackend,
    listeners: NodeListeners,
    logging: &LoggingHandle,
) -> anyhow::Result<RunningNodeTasks> {
    let mut registry = Registry::default();
    process::register(&mut registry);
    raftlog_trace::register(&mut registry);
    logging.lines().register(&mut registry);
    listeners.connections.register(&mut registry);
    guard.register(&mut registry);
    let suppressed = SuppressedLogLineMetrics::default();
    suppressed.register(&mut registry);
    let metrics = NodeMetrics::default();
    metrics.register(&mut registry);

    let addresses = Arc::new(PeerAddressBook::new(
        config.peers.clone(),
        PeerDialer::new(security),
    ));
    let (connected, replicator) = watch::channel(None);
    let (engine, core) = start_engine(config, node, disk, &addresses, replicator, &metrics)?;
    let shared = NodeRuntimeContext {
        divergence_checker: DivergenceCheckTask::new(
            core.clone(),
            guard.clone(),
            addresses.dialer.clone(),
            connected.subscribe(),
        ),
        history: HistoryRequestRouter::new(
            core.clone(),
            config.data_dir.clone(),
            guard.clone(),
            addresses.dialer.clone(),
            connected.subscribe(),
        ),
        guard,
        config: Arc::clone(config),
        core,
        upstream: ReplicatorHttp2Client::new(addresses.dialer.clone(), &config.replicator),
        addresses,
        lifecycle: ShutdownTokens::default(),
        metrics,
        request_logs: RateLimitedRequestLogs::new(&suppressed, &Runtime::current()),
    };
    let (executed, executed_watch) = watch::channel(OperationIndex(0));
    let health = GrpcHealthReporters::new(config.peer_listen.is_some());
    let results = ExecutionResultWaiters::new(shared.metrics.results_waiting.clone());
    let services = services(
        &shared,
        executed_watch,
        connected.subscribe(),
        results.clone(),
        health.clone(),
        listeners.connections.max(),
    );
    services.relay.register(&mut registry);
    services.consumers.register(&mut registry);
    let api_metrics = raftlog_http_api::HttpApiMetrics::default();
    api_metrics.register(&mut registry);
    let probe = Arc::new(probe(&shared, registry));
    let api = config.http_api.clone().map(|settings| {
        let backend = NodeHttpBackend {
            operations: services.operations.clone(),
            consumers: Arc::clone(&services.consumers),
            erasures: services.erasures.clone(),
            relay: services.relay.clone(),
            probe: Arc::clone(&probe),
        };
        HttpApi::new(Box::new(backend), shared.guard.clone(), settings, api_metrics)
    });
    let drain = shared.lifecycle.drain.clone();
    let serving = tokio::spawn(serve::serve(
        services,
        api,
        listeners.clients,
        listeners.peers,
        drain,
    ));
    let others = vec![
        tokio::spawn(replicator_link(&shared, executed, results, connected).run()),
        tokio::spawn(health.report(
            shared.core.clone(),
            shared.lifecycle.clone(),
            config.replicator_name.clone(),
        )),
        tokio::spawn(shared.guard.clone().watch_files()),
        tokio::spawn(
            Arc::clone(&shared.divergence_checker).run(DivergenceVerdictFile::in_directory(&config.data_dir)),
        ),
        tokio::spawn(announcer(&shared).run()),
        tokio::spawn(crate::forecast::run(shared.core.clone())),
        tokio::spawn(crate::expiry_file::run(Arc::clone(config), shared.core.clone())),
        tokio::spawn(member_cutoffs::run(
            shared.core.clone(),
            Arc::clone(&shared.history),
            shared.addresses.dialer.clone(),
        )),
        tokio::spawn(dns_refresh::run(
            shared.core.clone(),
            Arc::clone(&shared.addresses),
        )),
        tokio::spawn(http::serve(listeners.http, probe)),
        tokio::spawn({
            let config = Arc::clone(config);
            let status = shared.core.watch();
            async move { waiting::report(&config, status).await }
        }),
    ];
    Ok(RunningNodeTasks {
        shared,
        engine,
        serving,
        others,
    })
}

fn start_engine(
    config: &NodeServerConfig,
    node: NodeCore,
    disk: FileSystemDiskBackend,
    addresses: &Arc<PeerAddressBook>,
    replicator: watch::Receiver<OptionalReplicatorClient>,
    metrics: &NodeMetrics,
) -> anyhow::Result<(CoreAndDiskTasks, NodeCoreHandle)> {
    let (completed, completions) = mpsc::channel(COMPLETIONS_MAX);
    let (report_loss, lost) = oneshot::channel();
    let disk = start_disk_thread(disk, completed, report_loss, metrics)
        .map_err(|error| anyhow!("cannot start the disk thread: {error}"))?;
    let (commands, inputs) = mpsc::channel(COMMANDS_MAX);
    let (published, watch) = watch::channel(Arc::new(node.status(clock::now())));
    let volume = VolumeMonitor::of(&config.data_dir).map_err(|error| {
        anyhow!(
            "cannot measure the volume of {}: {error}",
            config.data_dir.display()
        )
    })?;
    let core = NodeCoreHandle::new(commands, watch, volume.clone());
    let edges = NodeCoreIoHandles {
        pool_capacity: core.pool_capacity().clone(),
        disk: disk.operations,
        peers: PeerOutbox::new(
            core.clone(),
            Arc::clone(addresses),
            metrics.clone(),
            config.election_timeout_min,
        ),
        formation: ClusterFormationClient::new(core.clone(), addresses.dialer.clone()),
        subjects: SubjectLookupClient::start(core.clone(), replicator.clone(), metrics.clone()),
        copier: HistoryCopyClient::new(core.clone(), addresses.dialer.clone()),
        hashes: OperationHashClient::start(core.clone(), replicator, metrics.clone()),
        published,
        leader_commit: core.leader_commit().clone(),
        timings: core.timings().clone(),
        metrics: metrics.clone(),
        volume,
    };
    let stop = CancellationToken::new();
    let run = NodeCoreTask::new(node, edges).run(inputs, completions, stop.clone());
    let run = async {
        tokio::select! {
            ended = run => ended,
            Ok(lost) = lost => Err(lost.into()),
        }
    };
    Ok((
        CoreAndDiskTasks {
            task: tokio::spawn(run),
            stop,
            disk_thread: disk.thread,
        },
        core,
    ))
}

fn start_disk_thread(
    disk: FileSystemDiskBackend,
    completed: mpsc::Sender<DiskCompletion>,
    report_loss: oneshot::Sender<FilesLostError>,
    metrics: &NodeMetrics,
) -> io::Result<DiskThread> {
    let queued_ops = metrics.queued_disk_ops.clone();
    let metrics = metrics.clone();
    let callbacks = DiskCallbacks {
        executed: move |op: &DiskIoOp, took: Duration| metrics.observe_disk(op, took),
        completed: move |completion: DiskCompletion| {
            queued_ops.dec();
            // Once the core has ended, it receives no completions, but queued operations are still executed.
            let _ = completed.blocking_send(completion);
            ControlFlow::Continue(())
        },
        lost: move |files: FilesLostError| drop(report_loss.send(files)),
    };
    DiskThread::start(disk, callbacks)
}

fn services(
    shared: &NodeRuntimeContext,
    executed: watch::Receiver<OperationIndex>,
    replicator: watch::Receiver<OptionalReplicatorClient>,
    results: ExecutionResultWaiters,
    health: GrpcHealthReporters,
    connections_max: usize,
) -> NodeGrpcServices {
    let NodeRuntimeContext {
        guard,
        config,
        core,
        history,
        divergence_checker,
        addresses,
        lifecycle,
        metrics,
        request_logs,
        upstream,
    } = shared.clone();
    let relay = LogReadRelay::new(
        upstream.clone(),
        core.clone(),
        guard.clone(),
        lifecycle.clone(),
        connections_max,
    );
    let timeout = config.election_timeout_min;
    let leader = core.watch_leader();
    let new_forwarder = || {
        LeaderForwarder::new(
            core.clone(),
            leader.clone(),
            addresses.dialer.clone(),
            guard.clone(),
            timeout,
        )
    };
    let forwarder = Arc::new(new_forwarder());
    let of_consumers = new_forwarder();
    let operations = OperationsService {
        config: Arc::clone(&config),
        core: core.clone(),
        forwarder: Arc::clone(&forwarder),
        members: Arc::new(MemberStatusClient::new(
            core.clone(),
            addresses.dialer.clone(),
            &metrics,
        )),
        queries: Arc::new(StateMachineQueryForwarder::new(
            core.clone(),
            addresses.dialer.clone(),
            timeout,
            metrics.clone(),
        )),
        limits: RequestMemoryLimits::new(&metrics),
        schedule_outcomes: Arc::new(ScheduleOutcomeReader::new(Arc::clone(&history))),
        prefix_warnings: PrefixConditionWarningLimiter::default(),
        metrics: metrics.clone(),
        request_logs,
        executed,
        results,
        lifecycle: lifecycle.clone(),
        guard: guard.clone(),
    };
    let consumers = ConsumerRouter::new(
        operations.clone(),
        of_consumers,
        upstream,
        leader,
        connections_max,
    );
    let cluster = ClusterService {
        exports: Arc::default(),
        members: Arc::clone(&operations.members),
        config,
        core: core.clone(),
        addresses: Arc::clone(&addresses),
        lifecycle: lifecycle.clone(),
        metrics: metrics.clone(),
        downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
        replicator,
        forwarder,
        guard: guard.clone(),
    };
    let erasures = ErasureService::new(operations.clone(), Arc::clone(&history));
    let raft = RaftService {
        heeds_other_clusters: operations.config.formation_wait.is_some(),
        core,
        addresses,
        metrics,
        lifecycle,
        timeout,
        verifications: Arc::new(Semaphore::new(VERIFICATIONS_MAX)),
        history,
        divergence_checker,
        operations: operations.clone(),
    };
    NodeGrpcServices {
        operations,
        consumers: Arc::new(consumers),
        erasures,
        cluster,
        raft,
        relay,
        health,
        guard,
    }
}

fn replicator_link(
    shared: &NodeRuntimeContext,
    executed: watch::Sender<OperationIndex>,
    results: ExecutionResultWaiters,
    connected: watch::Sender<OptionalReplicatorClient>,
) -> ReplicatorConnectionTask {
    let NodeRuntimeContext {
        config,
        core,
        addresses,
        metrics,
        request_logs,
        ..
    } = shared.clone();
    ReplicatorConnectionTask {
        config,
        core,
        dialer: addresses.dialer.clone(),
        guard: shared.guard.clone(),
        metrics,
        request_logs,
        executed,
        results,
        connected,
        upstream: shared.upstream.clone(),
        history: Arc::clone(&shared.history),
    }
}

fn announcer(shared: &NodeRuntimeContext) -> AddressAnnouncer {
    let NodeRuntimeContext {
        config,
        core,
        addresses,
        ..
    } = shared.clone();
    AddressAnnouncer {
        config,
        core,
        addresses,
    }
}

fn probe(shared: &NodeRuntimeContext, registry: Registry) -> NodeMonitoringEndpoints {
    let NodeRuntimeContext {
        guard,
        config,
        core,
        lifecycle,
        metrics,
        ..
    } = shared.clone();
    NodeMonitoringEndpoints {
        config,
        core,
        lifecycle,
        metrics,
        registry,
        guard,
    }
}

impl RunningNodeTasks {
    /// Waits until a task ends by itself, and returns the reason.
    async fn ended(&mut self) -> anyhow::Error {
        let (task, ended) = tokio::select! {
            ended = &mut self.engine.task => ("core", ended),
            ended = &mut self.serving => ("gRPC", ended),
        };
        match ended {
            Ok(Err(why)) => why,
            Ok(Ok(())) => anyhow!("the {task} task ended by itself"),
            Err(error) => anyhow!("the {task} task failed: {error}"),
        }
    }

    /// Stores the leases of consumers, transfers leadership, forwards requests for a while, and then waits for calls in progress.
    async fn stop_gracefully(&mut self) -> anyhow::Result<()> {
        self.shared.lifecycle.stopping.cancel();
        let forwarding_until = tokio::time::Instant::now() + FORWARDING_AFTER_SIGNAL;
        let node = self.shared.config.node;
        let longest = HANDOVER_WAIT_MAX + self.shared.config.election_timeout_min;
        match tokio::time::timeout(longest, self.shared.core.prepare_shutdown()).await {
            Ok(Ok(transferred)) => tracing::info!(
                peer = transferred.leader.node,
                term = transferred.term.0,
                "Node {node} handed leadership over to Node {}",
                transferred.leader.node
            ),
            Ok(Err(LeaderTransferError::NotLeader { .. })) => {}
            Ok(Err(rejected)) => {
                let why = crate::grpc::rejection::transfer(rejected);
                tracing::info!("Node {node} could not hand leadership over: {}", why.message());
            }
            Err(_) => tracing::info!("Node {node} found no successor in time"),
        }
        tokio::select! {
            () = tokio::time::sleep_until(forwarding_until) => {}
            // For example because the disk failed.
            why = self.ended() => return Err(why),
        }
        self.shared.lifecycle.drain.cancel();
        // Calls that take longer are cut off.
        let _ = tokio::time::timeout(DRAIN_MAX, &mut self.serving).await;
        Ok(())
    }

    /// Ends all tasks. Queued disk operations are still executed.
    async fn finish(mut self) {
        // These end first: the link to the replicator would report the end of the core as a broken connection.
        for task in &self.others {
            task.abort();
        }
        self.engine.stop.cancel();
        self.serving.abort();
        if !self.engine.task.is_finished() {
            let _ = (&mut self.engine.task).await;
        }
        self.shared.request_logs.flush();
        let thread = self.engine.disk_thread;
        let joined = tokio::task::spawn_blocking(move || thread.join());
        let _ = tokio::time::timeout(DRAIN_MAX, joined).await;
    }
}
