//! Starts all parts of the process, and shuts them down in order.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use prometheus_client::registry::Registry;
use raftlog_access::AccessGuard;
use raftlog_executors::{ExecutorProcessResources, ExecutorRuntime, ExecutorSetup};
use raftlog_history::{
    OfflineReplicatorLog, RecoveryReexecutionPolicy, ReplicatorLogConfig, TruncateAtForkOutcome, fork,
};
use raftlog_net::listener::{self, ConnectionLimiter, PortSockets};
use raftlog_process::signals::ShutdownSignals;
use raftlog_process::volume::VolumeMonitor;
use raftlog_reads::committed::CommittedLog as _;
use raftlog_reads::reader::OperationReader;
use raftlog_reads::subjects::{MemtableLimits, oldest_pending_schedule};
use raftlog_storage::retain_all::{RetainAllSetting, RetainAllWarning};
use raftlog_storage::{
    DiskCallbacks, DiskCompletion, DiskIoOp, DiskThread, FileSystemDiskBackend, FilesLostError,
    LOCK_WAIT_MAX, StorageOpenError,
};
use raftlog_telemetry::logging::LoggingHandle;
use raftlog_telemetry::rate_limited_log::{RateLimitedLogger, SuppressedLogLineMetrics};
use raftlog_telemetry::{http, process};
use tokio::runtime::Handle as Runtime;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic_health::server::HealthReporter;
use tracing::info;

use super::config::ReplicatorConfig;
use super::consumers::ConsumerRuntime;
use super::driver::{ChunkBackgroundTasks, DiskChannels, ReplicatorDriver, ReplicatorProgressLoggers};
use super::executor_record;
use super::grpc::serve::{self, PortServices};
use super::grpc::shared::ReplicatorGrpcState;
use super::grpc::watchers::WatcherRegistry;
use super::handle;
use super::listen::{self, ListenAddress, TcpOrUnixListener};
use super::telemetry::metrics::ReplicatorMetrics;
use super::telemetry::probe::ReplicatorProbe;
use crate::core::{self, ReplicatorCore};

/// The file in the data directory with the latest keys for tokens of clients.
const TOKEN_KEYS: &str = "token-keys.json";
/// Maximum time for servers to end after their calls.
const SERVERS_END_MAX: Duration = Duration::from_secs(1);

/// Runs until a signal or an error. The error is one line. With `stop`, it ends when that is sent or dropped, and not at a signal.
pub(super) async fn run(
    config: ReplicatorConfig,
    logging: &LoggingHandle,
    stop: Option<oneshot::Receiver<()>>,
) -> anyhow::Result<()> {
    let guard = AccessGuard::open(config.security.clone(), config.data_dir.join(TOKEN_KEYS))
        .map_err(anyhow::Error::msg)?;
    // Signals end the process directly until it has locked the directory.
    let mut disk = open_directory(&config).await?;
    // Another process may wait for this lock, and needs the ports and sockets as well. So it is released
    // last.
    let _lock = disk.lock();
    let mut signals =
        ShutdownSignals::listen().map_err(|error| anyhow!("cannot listen to signals: {error}"))?;
    // A port in use ends the process before it writes anything. During a long recovery, the ports stay closed, so
    // that clients go elsewhere.
    drop(ReplicatorListeners::bind(&config).await?);
    // A quarantine would move the record aside.
    executor_record::check(&config.data_dir, &config.executor)?;
    resume_quarantine(&config, &mut disk)?;
    if config.cap.is_some() {
        check_no_pending_schedule(&config, &mut disk)?;
    }
    let retain_all = RetainAllSetting::load(&mut disk, config.retain_all).map_err(anyhow::Error::msg)?;
    let core_config = core_config(&config, retain_all);
    let execution = core_config.execution.clone();
    let mut core =
        ReplicatorCore::open(core_config, &mut disk, &mut rand::rng()).map_err(anyhow::Error::msg)?;
    let warning = retain_all.store(&mut disk).map_err(anyhow::Error::msg)?;
    // The driver prints that warning once the promise has ended.
    let warning = warning.filter(|warning| *warning != RetainAllWarning::Ended || !core.status().retain_all);
    let unrecorded = executor_record::store(&mut disk, config.executor.kind())?;
    let listeners = ReplicatorListeners::bind(&config).await?;
    if let Some((clients, _)) = listeners.grpc.first()
        && let Ok(ListenAddress::Tcp(address)) = clients.address()
    {
        core.set_client_port(address.port());
    }

    let metrics = ReplicatorMetrics::default();
    let suppressed = SuppressedLogLineMetrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    metrics.configured(config.executor.kind(), config.execute_on);
    let connections_max = listener::connections_max(listener::raise_descriptor_limit());
    let watchers = WatcherRegistry::new(config.watchers_max, connections_max);
    watchers.register(&mut registry);
    suppressed.register(&mut registry);
    logging.lines().register(&mut registry);
    process::register(&mut registry);
    raftlog_trace::register(&mut registry);
    let connections = ConnectionLimiter::new(connections_max);
    connections.register(&mut registry);
    guard.register(&mut registry);
    tokio::spawn(guard.clone().watch_files());

    let stopping = CancellationToken::new();
    let (handle, inbox, ready) = handle::channels(core.status(), stopping.clone());
    let (subjects, upkeep) = handle.open_index(&config.data_dir, MemtableLimits::default());
    subjects.register(&mut registry);
    let cache_bytes = config.read_cache_size(raftlog_process::memory::limit());
    let reader = OperationReader::new(handle.clone(), subjects.clone(), cache_bytes);
    reader.register(&mut registry);
    let upkeep = tokio::spawn(upkeep);
    let volume = VolumeMonitor::of(&config.data_dir).map_err(|error| {
        anyhow!(
            "cannot measure the volume of {}: {error}",
            config.data_dir.display()
        )
    })?;
    let pool_size = super::consumers::QueuePoolSize::new(
        config.open_queues_max,
        raftlog_process::memory::limit(),
        volume.space().bytes,
    );
    let (consumers, link, consuming) =
        ConsumerRuntime::new(config.node, handle.clone(), Arc::clone(&reader), pool_size);
    consumers.register(&mut registry);
    let consuming = tokio::spawn(consuming);
    listeners
        .announce(&config, &core.status())
        .map_err(|error| anyhow!("cannot determine the listening addresses: {error}"))?;
    // The executor stops at the signal, and everything else after the consumers.
    let executor_stopping = stopping.child_token();
    let host = ExecutorProcessResources {
        source: Arc::new(handle.clone()),
        cluster: handle.cluster(),
        stopping: executor_stopping.clone(),
    };
    let setup = ExecutorSetup {
        executor: &config.executor,
        config: execution,
        data_dir: &config.data_dir,
        logging,
        suppressed: &suppressed,
        compacted: core.status().compacted_through,
        host,
    };
    let executor = ExecutorRuntime::start(setup, &core, &mut registry)?;
    let executor_status = executor.task_status();
    let hashes = executor.hashes();
    let (disk, lost) = start_disk_thread(disk, volume.clone())
        .map_err(|error| anyhow!("cannot start the disk's thread: {error}"))?;

    let stories = ReplicatorProgressLoggers {
        replicate_log: RateLimitedLogger::new(&suppressed, Runtime::current()),
        commit: RateLimitedLogger::new(&suppressed, Runtime::current()),
    };

    let driver = ReplicatorDriver::new(
        &config,
        core,
        inbox,
        disk,
        executor,
        link,
        ChunkBackgroundTasks::new(Arc::clone(&reader)),
        stories,
        metrics.clone(),
    );
    let mut driver = tokio::spawn(driver.run(stopping.clone()));

    let mut servers = JoinSet::new();
    let shared = ReplicatorGrpcState {
        volume: volume.clone(),
        data_dir: config.data_dir.clone(),
        handle: handle.clone(),
        reader,
        watchers: watchers.clone(),
        hashes,
        subjects,
        consumers: Arc::clone(&consumers),
        connections: connections.clone(),
        guard: guard.clone(),
    };
    for (listener, services) in listeners.grpc {
        let health = HealthReporter::new();
        let routes = serve::routes(services, &shared, &health)
            .map_err(|error| anyhow!("cannot serve reflection: {error}"))?;
        tokio::spawn(serve::report_health(services, health, ready.clone()));
        let server = serve::serve(listener, services, shared.clone(), routes, stopping.clone());
        servers.spawn(async { server.await.map_err(|error| error.to_string()) });
    }
    // After the line with the ports, which scripts read first.
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        tracing::warn!("{notice}");
    }
    let node = config.node;
    let name = config.name;
    if let Some(warning) = warning {
        tracing::warn!("Node {node}: its replicator {warning}");
    }
    for warning in unrecorded.into_iter().chain(guard.warnings()) {
        tracing::warn!("Node {node}: its replicator {warning}");
    }
    let probe = ReplicatorProbe {
        node,
        name,
        handle,
        executor: executor_status,
        metrics,
        watchers,
        consumers: Arc::clone(&consumers),
        volume,
        registry,
        guard,
    };
    let mut http = tokio::spawn(http::serve(
        connections.bound("http", listeners.http),
        Arc::new(probe),
    ));

    let asked_to_stop = async {
        let Some(stop) = stop else {
            return signals.next().await;
        };
        let _ = stop.await;
        "request"
    };
    let ended = tokio::select! {
        ended = &mut driver => ended,
        Ok(lost) = lost => bail!("{lost}"),
        Err(error) = upkeep => bail!("the task of the index of subjects ended: {error}"),
        Err(error) = consuming => bail!("the task of consumers ended: {error}"),
        // A replicator without its ports is useless. A restart may be able to bind them again.
        Some(ended) = servers.join_next() => bail!("a gRPC server ended: {ended:?}"),
        ended = &mut http => bail!("the HTTP server ended: {ended:?}"),
        signal = asked_to_stop => {
            info!(%signal, "Node {node}: its replicator stops on {signal}");
            executor_stopping.cancel();
            consumers.stop().await;
            stopping.cancel();
            driver.await
        }
    };
    stopping.cancel();
    // Connections that are still open are closed by the exit.
    let all_ended = async { while servers.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(SERVERS_END_MAX, all_ended).await;
    servers.shutdown().await;
    http.abort();
    let _ = http.await;
    ended.map_err(|error| anyhow!("the core's task ended: {error}"))?
}

/// Starts the disk thread, which measures the volume whenever the log takes more space. The returned receiver is told if files vanish from
/// the data directory.
fn start_disk_thread(
    disk: FileSystemDiskBackend,
    volume: VolumeMonitor,
) -> io::Result<(DiskChannels, oneshot::Receiver<FilesLostError>)> {
    let (completed, completions) = mpsc::channel(DiskThread::QUEUED_OPS_MAX);
    let (report_loss, lost) = oneshot::channel();
    let space = volume.changes();
    let callbacks = DiskCallbacks {
        executed: move |op: &DiskIoOp, _: Duration| {
            if matches!(op, DiskIoOp::Create { .. } | DiskIoOp::Fill { .. }) {
                volume.measure();
            }
        },
        completed: move |completion: DiskCompletion| match completed.blocking_send(completion) {
            Ok(()) => ControlFlow::Continue(()),
            // The driver has ended.
            Err(_) => ControlFlow::Break(()),
        },
        lost: move |files: FilesLostError| drop(report_loss.send(files)),
    };
    let channels = DiskChannels {
        operations: DiskThread::start(disk, callbacks)?.operations,
        completions,
        space,
    };
    Ok((channels, lost))
}

fn core_config(config: &ReplicatorConfig, retain_all: RetainAllSetting) -> core::ReplicatorCoreConfig {
    core::ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cap: config.cap,
            scrub_interval: config.scrub_interval,
            ..ReplicatorLogConfig::new(config.node)
        },
        execution: config.executor.execution(config.node, config.execute_on),
        retain_all: retain_all.is_on(),
        starts_from_snapshot: !config.replay,
        ..core::ReplicatorCoreConfig::new(config.node)
    }
}

/// Refuses a cap for a directory that has kept its history and has a pending schedule. It changes no file.
fn check_no_pending_schedule(
    config: &ReplicatorConfig,
    disk: &mut FileSystemDiskBackend,
) -> anyhow::Result<()> {
    // The core reports a directory that cannot be opened.
    let log = OfflineReplicatorLog::open(disk).ok().flatten();
    let Some(mut log) = log.filter(|log| log.node == config.node && log.has_promised()) else {
        return Ok(());
    };
    if let Some(setting) = oldest_pending_schedule(&mut log, &config.data_dir)? {
        bail!(
            "a cap could drop the pending schedule at index {setting}: start this replicator without its --retain flags, and set the \
             cap once 'raftctl schedule list' is empty"
        );
    }
    Ok(())
}

/// Opens the data directory. Another process that uses it may be about to end, so this waits.
async fn open_directory(config: &ReplicatorConfig) -> anyhow::Result<FileSystemDiskBackend> {
    let node = config.node;
    let directory = config.data_dir.clone();
    let waits = move |error: &StorageOpenError| {
        let seconds = LOCK_WAIT_MAX.as_secs();
        let error = error.log_text();
        info!(%error, "Node {node}: its replicator waits {seconds} s at most: {error}");
    };
    let opening = tokio::task::spawn_blocking(move || {
        FileSystemDiskBackend::open_within(&directory, LOCK_WAIT_MAX, waits)
    });
    let opened = opening
        .await
        .map_err(|error| anyhow!("opening the data directory failed: {error}"))?;
    opened
        .map(|disk| disk.allocating().releasing_pages())
        .map_err(anyhow::Error::msg)
}

/// Completes a quarantine that the previous process began, before anything else reads the directory.
fn resume_quarantine(config: &ReplicatorConfig, disk: &mut FileSystemDiskBackend) -> anyhow::Result<()> {
    let directory = config.data_dir.display();
    let moved = fork::move_aside(&config.data_dir).map_err(|error| {
        anyhow!(
            "cannot move data aside in {directory}: {error}; they may be the only copy of some operations, so delete nothing: move the \
             data away by hand and start it again"
        )
    })?;
    let node = config.node;
    let execution = config.executor.execution(node, config.execute_on);
    let executions = if execution.executor.has_state() || execution.parks {
        RecoveryReexecutionPolicy::Repeated
    } else {
        RecoveryReexecutionPolicy::Kept
    };
    let forked = fork::complete(&config.data_dir, disk, executions).map_err(|error| {
        anyhow!(
            "cannot take the shared history back from {directory}/removed-...: {error}; it may be the only copy, so delete nothing: \
             correct the cause, and start the replicator again"
        )
    })?;
    match (forked, moved) {
        (Some((aside, TruncateAtForkOutcome::Through(index))), _) => info!(
            directory = %aside.display(),
            index = index.0,
            "Node {node}: its replicator keeps the operations up to index {index} for the recovered cluster; all its earlier data are in {}",
            aside.display()
        ),
        (Some((aside, TruncateAtForkOutcome::Nothing)), _) => tracing::warn!(
            directory = %aside.display(),
            "Node {node}: its replicator begins anew, because it lacks the operation at which the cluster was recovered; keep {}, which \
             may be the only copy of the history, and see docs/operating/recovery.md",
            aside.display()
        ),
        (None, Some(aside)) => info!(
            directory = %aside.display(),
            "Node {node}: its replicator begins anew, what it held of another cluster is in {} now",
            aside.display()
        ),
        (Some((_, TruncateAtForkOutcome::AlreadyComplete)), _) | (None, None) => {}
    }
    Ok(())
}

/// All listeners. They are bound before the log announces them.
struct ReplicatorListeners {
    /// The first is that of `--listen`.
    grpc: Vec<(TcpOrUnixListener, PortServices)>,
    http: tokio::net::TcpListener,
}

impl ReplicatorListeners {
    async fn bind(config: &ReplicatorConfig) -> anyhow::Result<Self> {
        let mut clients =
            PortSockets::from(http::bind("--listen", config.listen).map_err(anyhow::Error::msg)?);
        if config.security.listens_on_localhost() {
            clients = clients.with_localhost()?;
        }
        let own = config.replicate_listen.as_ref();
        let mut grpc = vec![(
            TcpOrUnixListener::Tcp(clients),
            PortServices {
                operation_log: true,
                replicator: own.is_none(),
            },
        )];
        if let Some(address) = own {
            let listener = listen::bind("--replicate-listen", address).await?;
            grpc.push((
                listener,
                PortServices {
                    operation_log: false,
                    replicator: true,
                },
            ));
        }
        let http = http::bind("--http-listen", config.http_listen).map_err(anyhow::Error::msg)?;
        Ok(Self { grpc, http })
    }

    /// Prints one line with the name, the addresses and the state of the log.
    fn announce(&self, config: &ReplicatorConfig, status: &core::ReplicatorCoreStatus) -> io::Result<()> {
        let mut serves = Vec::new();
        for (listener, services) in &self.grpc {
            let who = match (services.operation_log, services.replicator) {
                (true, true) => "clients and its node",
                (true, false) => "clients",
                (false, _) => "its node",
            };
            serves.push(format!("{who} on {}", listener.address()?));
        }
        info!(
            last_index = status.commit.index.0,
            commit_index = status.commit.index.0,
            executed_index = status.executed.index.0,
            "Node {}: its replicator {} serves {}, HTTP on {}, from {}: total entries={}, commitIndex={}, executed={}",
            config.node,
            config.name,
            serves.join(", "),
            self.http.local_addr()?,
            config.data_dir.display(),
            status.commit.index,
            status.commit.index,
            status.executed.index
        );
        Ok(())
    }
}
