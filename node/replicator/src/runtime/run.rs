//! Wires the parts of the process together.

use std::sync::Arc;

use anyhow::anyhow;
use prometheus_client::registry::Registry;
use raftlog_access::AccessGuard;
use raftlog_executors::{ExecutorProcessResources, ExecutorRuntime, ExecutorSetup};
use raftlog_net::listener::{self, ConnectionLimiter};
use raftlog_process::memory;
use raftlog_process::signals::ShutdownSignals;
use raftlog_process::volume::VolumeMonitor;
use raftlog_reads::chunks::ChunkReader;
use raftlog_reads::committed::CommittedLog as _;
use raftlog_reads::reader::OperationReader;
use raftlog_reads::subjects::MemtableLimits;
use raftlog_storage::FileSystemDiskBackend;
use raftlog_telemetry::logging::LoggingHandle;
use raftlog_telemetry::rate_limited_log::{RateLimitedLogger, SuppressedLogLineMetrics};
use raftlog_telemetry::{http, process};
use tokio::runtime::Handle as Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tonic_health::server::HealthReporter;
use tracing::warn;

use super::config::{ReadCacheSizes, ReplicatorConfig};
use super::consumers::{ConsumerControlForwarder, ConsumerRuntime, QueuePoolSize};
use super::directory::{self, RecoveredCore};
use super::driver::{ChunkBackgroundTasks, ReplicatorDriver, ReplicatorProgressLoggers};
use super::grpc::serve::{self, PortServices};
use super::grpc::shared::ReplicatorGrpcState;
use super::grpc::watchers::WatcherRegistry;
use super::handle::{self, ReplicatorCoreHandle};
use super::listen::TcpOrUnixListener;
use super::listeners::ReplicatorListeners;
use super::tasks::{ReplicatorTasks, ShutdownOrder};
use super::telemetry::metrics::ReplicatorMetrics;
use super::telemetry::probe::ReplicatorProbe;

/// The file in the data directory with the latest keys for tokens of clients.
const TOKEN_KEYS: &str = "token-keys.json";

/// Runs until a signal or an error. The error is one line. With `stop`, it ends when that is sent or dropped, and not at a signal.
pub(super) async fn run(
    config: ReplicatorConfig,
    logging: &LoggingHandle,
    stop: Option<oneshot::Receiver<()>>,
) -> anyhow::Result<()> {
    let guard = AccessGuard::open(config.security.clone(), config.data_dir.join(TOKEN_KEYS))
        .map_err(anyhow::Error::msg)?;
    // Signals end the process directly until it has locked the directory.
    let mut disk = directory::open_directory(&config).await?;
    // Another process may wait for this lock, and needs the ports and sockets as well. So it is released last.
    let _lock = disk.lock();
    let mut signals =
        ShutdownSignals::listen().map_err(|error| anyhow!("cannot listen to signals: {error}"))?;
    // A port in use ends the process before it writes anything. During a long recovery, the ports stay closed, so
    // that clients go elsewhere.
    drop(ReplicatorListeners::bind(&config).await?);
    let mut recovered = directory::recover(&config, &mut disk)?;
    let listeners = ReplicatorListeners::bind(&config).await?;
    if let Some(port) = listeners.client_port() {
        recovered.core.set_client_port(port);
    }
    let mut warnings = std::mem::take(&mut recovered.warnings);
    warnings.extend(guard.warnings());
    let (tasks, shutdown) = start(&config, logging, guard, disk, recovered, listeners)?;

    // After the line with the ports, which scripts read first.
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        warn!("{notice}");
    }
    for warning in warnings {
        warn!("Node {}: its replicator {warning}", config.node);
    }
    let asked_to_stop = async {
        let Some(stop) = stop else {
            return signals.next().await;
        };
        let _ = stop.await;
        "request"
    };
    tasks.supervise(config.node, shutdown, asked_to_stop).await
}

/// Starts the tasks: the readers, the core with its executor, and then the servers.
fn start(
    config: &ReplicatorConfig,
    logging: &LoggingHandle,
    guard: AccessGuard,
    disk: FileSystemDiskBackend,
    RecoveredCore { core, execution, .. }: RecoveredCore,
    listeners: ReplicatorListeners,
) -> anyhow::Result<(ReplicatorTasks, ShutdownOrder)> {
    let mut registry = Registry::default();
    let (metrics, suppressed) = register_process(config, logging, &mut registry);
    let descriptors = listener::raise_descriptor_limit();
    let connections_max = listener::connections_max(descriptors);
    let watchers = WatcherRegistry::new(config.watchers_max, connections_max);
    watchers.register(&mut registry);
    let connections = ConnectionLimiter::new(connections_max);
    connections.register(&mut registry);
    guard.register(&mut registry);
    tokio::spawn(guard.clone().watch_files());

    let stopping = CancellationToken::new();
    let caches = config.read_caches(memory::limit(), descriptors);
    let chunks = ChunkReader::new(config.data_dir.clone(), caches.open_chunks);
    chunks.register(&mut registry);
    let (handle, inbox, ready) = handle::channels(core.status(), Arc::clone(&chunks), stopping.clone());
    let volume = VolumeMonitor::of(&config.data_dir).map_err(|error| {
        anyhow!(
            "cannot measure the volume of {}: {error}",
            config.data_dir.display()
        )
    })?;
    let readers = LogReaders::start(config, caches, &handle, &volume, &mut registry);
    listeners
        .announce(config, &core.status())
        .map_err(|error| anyhow!("cannot determine the listening addresses: {error}"))?;
    let shutdown = ShutdownOrder {
        executor: stopping.child_token(),
        consumers: Arc::clone(&readers.consumers),
        rest: stopping.clone(),
    };
    let setup = ExecutorSetup {
        executor: &config.executor,
        config: execution,
        data_dir: &config.data_dir,
        logging,
        suppressed: &suppressed,
        compacted: core.status().compacted_through,
        host: ExecutorProcessResources {
            source: Arc::new(handle.clone()),
            cluster: handle.cluster(),
            stopping: shutdown.executor.clone(),
        },
    };
    let executor = ExecutorRuntime::start(setup, &core, &mut registry)?;
    let (disk, lost_files) = directory::start_disk_thread(disk, volume.clone(), chunks)
        .map_err(|error| anyhow!("cannot start the disk's thread: {error}"))?;

    let shared = ReplicatorGrpcState {
        volume: volume.clone(),
        data_dir: config.data_dir.clone(),
        handle: handle.clone(),
        reader: Arc::clone(&readers.reader),
        watchers: watchers.clone(),
        hashes: executor.hashes(),
        subjects: readers.reader.index().clone(),
        consumers: Arc::clone(&readers.consumers),
        connections: connections.clone(),
        guard: guard.clone(),
    };
    let probe = ReplicatorProbe {
        node: config.node,
        name: config.name.clone(),
        handle,
        executor: executor.task_status(),
        metrics: metrics.clone(),
        watchers,
        consumers: readers.consumers,
        volume,
        registry,
        guard,
    };
    let loggers = ReplicatorProgressLoggers {
        replicate_log: RateLimitedLogger::new(&suppressed, Runtime::current()),
        commit: RateLimitedLogger::new(&suppressed, Runtime::current()),
    };
    let background = ChunkBackgroundTasks::new(readers.reader);
    let driver = ReplicatorDriver::new(
        config,
        core,
        inbox,
        disk,
        executor,
        readers.forwarder,
        background,
        loggers,
        metrics,
    );
    let tasks = ReplicatorTasks {
        driver: tokio::spawn(driver.run(stopping.clone())),
        lost_files,
        index: readers.index_task,
        consumers: readers.consumer_task,
        grpc: serve_grpc(listeners.grpc, &shared, &ready, &stopping)?,
        http: tokio::spawn(http::serve(
            connections.bound("http", listeners.http),
            Arc::new(probe),
        )),
    };
    Ok((tasks, shutdown))
}

/// Registers the metrics that belong to no part.
fn register_process(
    config: &ReplicatorConfig,
    logging: &LoggingHandle,
    registry: &mut Registry,
) -> (ReplicatorMetrics, SuppressedLogLineMetrics) {
    let metrics = ReplicatorMetrics::default();
    metrics.register(registry);
    metrics.configured(config.executor.kind(), config.execute_on);
    let suppressed = SuppressedLogLineMetrics::default();
    suppressed.register(registry);
    logging.lines().register(registry);
    process::register(registry);
    raftlog_trace::register(registry);
    (metrics, suppressed)
}

/// The parts that read the log: the reader with its index of subjects, and the consumers.
struct LogReaders {
    reader: Arc<OperationReader>,
    index_task: JoinHandle<()>,
    consumers: Arc<ConsumerRuntime>,
    consumer_task: JoinHandle<()>,
    forwarder: ConsumerControlForwarder,
}

impl LogReaders {
    fn start(
        config: &ReplicatorConfig,
        caches: ReadCacheSizes,
        handle: &ReplicatorCoreHandle,
        volume: &VolumeMonitor,
        registry: &mut Registry,
    ) -> Self {
        let (index, maintenance) =
            handle.open_index(&config.data_dir, MemtableLimits::default(), caches.index_bytes);
        index.register(registry);
        let reader = OperationReader::new(handle.clone(), index, caches.operation_bytes);
        reader.register(registry);
        let pool_size = QueuePoolSize::new(config.open_queues_max, memory::limit(), volume.space().bytes);
        let (consumers, forwarder, serving) =
            ConsumerRuntime::new(config.node, handle.clone(), Arc::clone(&reader), pool_size);
        consumers.register(registry);
        Self {
            reader,
            index_task: tokio::spawn(maintenance),
            consumers,
            consumer_task: tokio::spawn(serving),
            forwarder,
        }
    }
}

fn serve_grpc(
    listeners: Vec<(TcpOrUnixListener, PortServices)>,
    shared: &ReplicatorGrpcState,
    ready: &watch::Receiver<bool>,
    stopping: &CancellationToken,
) -> anyhow::Result<JoinSet<Result<(), String>>> {
    let mut servers = JoinSet::new();
    for (listener, services) in listeners {
        let health = HealthReporter::new();
        let routes = serve::routes(services, shared, &health)
            .map_err(|error| anyhow!("cannot serve reflection: {error}"))?;
        tokio::spawn(serve::report_health(services, health, ready.clone()));
        let server = serve::serve(listener, services, shared.clone(), routes, stopping.clone());
        servers.spawn(async { server.await.map_err(|error| error.to_string()) });
    }
    Ok(servers)
}
