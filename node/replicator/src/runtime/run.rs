//! Starts all parts of the process, and shuts them down in order.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use raftlog_access::{AccessFiles, Guard};
use raftlog_net::listener::{self, Connections};
use raftlog_process::signals::Signals;
use raftlog_process::volume::Volume;
use raftlog_storage::retain_all::RetainAll;
use raftlog_storage::{FileDisk, IN_USE_MAX, OpenError, quarantine};
use raftlog_telemetry::http;
use raftlog_telemetry::logging::Logging;
use raftlog_telemetry::process;
use raftlog_telemetry::story::{Story, Suppressed};
use raftlog_tls::Security;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic_health::server::HealthReporter;
use tracing::{error, info};

use super::config::Config;
use super::driver::disk_thread::DiskThread;
use super::driver::{Driver, Stories};
use super::executor::{
    self, ByLines, CallMetrics, CallingSetup, DeadLetters, Executor, Http, Outcomes, PerOperation,
    StateMachine,
};
use super::executor_config::{CallingConfig, ExecutorConfig};
use super::executor_flags::ExecMode;
use super::flags::ExecuteOn;
use super::grpc::serve::{self, Services};
use super::grpc::watchers::Watchers;
use super::handle::{self, Handle};
use super::listen::{self, ListenAddress, Listener};
use super::subjects::SubjectIndex;
use super::telemetry::metrics::Metrics;
use super::telemetry::probe::ReplicatorProbe;
use crate::core::{self, Replicator};
use crate::scheduler::OnFailure;

/// The file in the data directory with the latest keys for tokens of clients.
const TOKEN_KEYS: &str = "token-keys.json";
/// Maximum time for servers to end after their calls.
const SERVERS_END_MAX: Duration = Duration::from_secs(1);

/// Runs until a signal or an error. The error is one line.
pub(super) async fn run(config: Config, logging: &Logging) -> Result<(), String> {
    let guard = open_guard(&config)?;
    // Signals end the process directly until it has locked the directory.
    let mut disk = open_directory(&config).await?;
    // Another process may wait for this lock, and needs the ports and sockets as well. So it is released
    // last.
    let _lock = disk.lock();
    let mut signals = Signals::listen().map_err(|error| format!("cannot listen to signals: {error}"))?;
    // A port in use ends the process before it writes anything. During a long recovery, the ports stay closed, so
    // that clients go elsewhere.
    drop(Listeners::bind(&config).await?);
    resume_quarantine(&config)?;
    let retain_all = RetainAll::load(&mut disk, config.retain_all).map_err(|error| error.to_string())?;
    let core_config = core_config(&config, retain_all);
    let runs_max = core_config.executing_operations_max;
    let core =
        Replicator::open(core_config, &mut disk, &mut rand::rng()).map_err(|error| error.to_string())?;
    let warning = retain_all.store(&mut disk).map_err(|error| error.to_string())?;
    let listeners = Listeners::bind(&config).await?;

    let (metrics, suppressed, mut registry) =
        (Metrics::default(), Suppressed::default(), Registry::default());
    metrics.register(&mut registry);
    metrics.configured(config.executor.kind(), config.execute_on.rule());
    let connections_max = listener::connections_max(listener::raise_descriptor_limit());
    let watchers = Watchers::new(config.watchers_max, connections_max);
    watchers.register(&mut registry);
    suppressed.register(&mut registry);
    logging.lines().register(&mut registry);
    process::register(&mut registry);
    raftlog_trace::register(&mut registry);
    let connections = Connections::new(connections_max);
    connections.register(&mut registry);
    guard.register(&mut registry);
    tokio::spawn(guard.clone().follow());

    let stopping = CancellationToken::new();
    let (handle, inbox, ready) = handle::channels(core.status(), stopping.clone());
    let (subjects, upkeep) = SubjectIndex::open(&config.data_dir, handle.clone());
    subjects.register(&mut registry);
    let upkeep = tokio::spawn(upkeep);
    listeners
        .announce(&config, &core.status())
        .map_err(|error| format!("cannot determine the listening addresses: {error}"))?;
    let executor = start_executor(&config, logging, &handle, &mut registry, runs_max, &core)?;
    let (executor_status, hashes) = (executor.status.clone(), executor.hashes.clone());
    let volume = Volume::of(&config.data_dir).map_err(|error| {
        format!(
            "cannot measure the volume of {}: {error}",
            config.data_dir.display()
        )
    })?;
    let (disk, completions, lost) = DiskThread::start(disk, volume.clone())
        .map_err(|error| format!("cannot start the disk's thread: {error}"))?;
    let disk = (disk, completions, volume.changes());
    let stories = Stories {
        replicate_log: Story::new(&suppressed, Runtime::current()),
        commit: Story::new(&suppressed, Runtime::current()),
    };
    let whose = (config.node, config.data_dir.clone());
    let driver = Driver::new(whose, core, inbox, disk, executor, stories, metrics.clone())
        .ticking(config.retention.tick_interval());
    let mut driver = tokio::spawn(driver.run(stopping.clone()));

    let mut servers = JoinSet::new();
    for (listener, services) in listeners.grpc {
        let health = HealthReporter::new();
        let routes = serve::routes(
            services,
            &handle,
            (&watchers, &hashes, &subjects),
            &health,
            &guard,
        )
        .map_err(|error| format!("cannot serve reflection: {error}"))?;
        tokio::spawn(serve::report_health(services, health, ready.clone()));
        let server = serve::serve(
            listener,
            services,
            (connections.clone(), watchers.calls_max()),
            guard.clone(),
            routes,
            stopping.clone(),
        );
        servers.spawn(async { server.await.map_err(|error| error.to_string()) });
    }
    // After the line with the ports, which scripts read first.
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        tracing::warn!("{notice}");
    }
    let (node, name) = (config.node, config.name);
    if let Some(warning) = warning {
        tracing::warn!("Node {node}: its replicator {warning}");
    }
    let probe = ReplicatorProbe {
        node,
        name,
        handle,
        executor: executor_status,
        metrics,
        watchers,
        volume,
        registry,
        guard,
    };
    let mut http = tokio::spawn(http::serve(
        connections.bound("http", listeners.http),
        Arc::new(probe),
    ));

    let ended = tokio::select! {
        ended = &mut driver => ended,
        Ok(lost) = lost => return Err(lost.to_string()),
        Err(error) = upkeep => return Err(format!("the task of the index of subjects ended: {error}")),
        // A replicator without its ports is useless. A restart may be able to bind them again.
        Some(ended) = servers.join_next() => return Err(format!("a gRPC server ended: {ended:?}")),
        ended = &mut http => return Err(format!("the HTTP server ended: {ended:?}")),
        signal = signals.next() => {
            info!(%signal, "Node {node}: its replicator stops on {signal}");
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
    ended.map_err(|error| format!("the core's task ended: {error}"))?
}

fn core_config(config: &Config, retain_all: RetainAll) -> core::Config {
    let mut core_config = core::Config {
        client_port: config.listen.port(),
        executor: config.executor.kind(),
        execute_on: config.execute_on.rule(),
        parks: config
            .executor
            .schedule()
            .is_some_and(crate::scheduler::Config::parks),
        retention: config.retention,
        retain_all: retain_all.is_on(),
        ..core::Config::new(config.node)
    };
    if let Some(schedule) = config
        .executor
        .schedule()
        .filter(|schedule| !schedule.is_serial())
    {
        core_config.feed_window(schedule.window, schedule.window_bytes);
    }
    core_config
}

/// Reads certificates and access rules.
fn open_guard(config: &Config) -> Result<Guard, String> {
    let security = Security::new(config.security.files(config.listen.ip()), config.security.modes());
    let files = AccessFiles {
        rules: config.security.access.clone(),
        token_keys: config.data_dir.join(TOKEN_KEYS),
        for_member: false,
    };
    Guard::open(security, files)
}

/// Opens the data directory. Another process that uses it may be about to end, so this waits.
async fn open_directory(config: &Config) -> Result<FileDisk, String> {
    let (node, directory) = (config.node, config.data_dir.clone());
    let waits = move |error: &OpenError| {
        let (seconds, error) = (IN_USE_MAX.as_secs(), error.logged());
        info!(%error, "Node {node}: its replicator waits {seconds} s at most: {error}");
    };
    let opening = tokio::task::spawn_blocking(move || FileDisk::open_within(&directory, IN_USE_MAX, waits));
    let opened = opening
        .await
        .map_err(|error| format!("opening the data directory failed: {error}"))?;
    opened
        .map(|disk| disk.allocating().releasing_pages())
        .map_err(|error| error.to_string())
}

/// Completes a quarantine that the previous process began, before anything else reads the directory.
fn resume_quarantine(config: &Config) -> Result<(), String> {
    let directory = config.data_dir.display();
    let moved = quarantine::resume(&config.data_dir).map_err(|error| {
        format!(
            "cannot move data aside in {directory}: {error}; move the data away by hand and start it again"
        )
    })?;
    if let Some(place) = moved {
        info!(
            directory = %place.display(),
            "Node {}: its replicator begins anew, what it held of another cluster is in {} now",
            config.node,
            place.display()
        );
    }
    Ok(())
}

/// All listeners. They are bound before the log announces them.
struct Listeners {
    grpc: Vec<(Listener, Services)>,
    http: tokio::net::TcpListener,
}

impl Listeners {
    async fn bind(config: &Config) -> Result<Self, String> {
        let clients = listen::bind("--listen", &ListenAddress::Tcp(config.listen)).await?;
        let own = config.replicate_listen.as_ref();
        let mut grpc = vec![(
            clients,
            Services {
                operation_log: true,
                replicator: own.is_none(),
            },
        )];
        if let Some(address) = own {
            let listener = listen::bind("--replicate-listen", address).await?;
            grpc.push((
                listener,
                Services {
                    operation_log: false,
                    replicator: true,
                },
            ));
        }
        let http = http::bind("--http-listen", config.http_listen).await?;
        Ok(Self { grpc, http })
    }

    /// Prints one line with the name, the addresses and the state of the log.
    fn announce(&self, config: &Config, status: &core::Status) -> io::Result<()> {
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
            last_index = status.last.index.0,
            commit_index = status.commit.index.0,
            executed_index = status.executed.index.0,
            "Node {}: its replicator {} serves {}, HTTP on {}, from {}: total entries={}, commitIndex={}, executed={}",
            config.node,
            config.name,
            serves.join(", "),
            self.http.local_addr()?,
            config.data_dir.display(),
            status.last.index,
            status.commit.index,
            status.executed.index
        );
        Ok(())
    }
}

fn start_executor(
    config: &Config,
    logging: &Logging,
    handle: &Handle,
    registry: &mut Registry,
    runs_max: usize,
    core: &Replicator,
) -> Result<Executor, String> {
    let status = core.status();
    let (compacted, executed) = (status.compacted_through, status.executed.index);
    let whose = (config.node, config.executor.kind());
    let kind = config.executor.kind();
    let may_skip = config.executor.skips()
        || core.parks()
        || status.parked.has_fates
        || (kind != core::ExecutorKind::StateMachine && DeadLetters::exist_in(&config.data_dir));
    let outcomes = Outcomes::new((kind, config.execute_on.rule()), may_skip, (compacted, executed));
    let (mut executor, link) = executor::link(whose, handle, runs_max, executed, outcomes);
    let on_leader = config.execute_on == ExecuteOn::Leader;
    link.status.send_modify(|status| status.on_leader = on_leader);
    executor.results.register(registry);
    executor.hashes.register(registry);
    let mut setup = |calling: &CallingConfig| calling_setup(config, calling, handle, registry);
    match &config.executor {
        ExecutorConfig::Log => {
            executor::start_log(link, logging.format(), logging.lines().clone(), handle.clone());
        }
        ExecutorConfig::Http {
            http: config,
            calling,
        } => executor.calling = Some(executor::start_calling(Http::new(config)?, link, setup(calling))),
        ExecutorConfig::Exec {
            mode,
            command,
            calling,
        } => {
            let (command, setup) = (command.clone(), setup(calling));
            executor.calling = Some(match mode {
                ExecMode::Operation => executor::start_calling(PerOperation::new(command), link, setup),
                ExecMode::Lines => executor::start_calling(ByLines::new(command), link, setup),
            });
        }
        ExecutorConfig::StateMachine { url } => {
            let (url, directory) = (url.clone(), config.data_dir.clone());
            let (task, machine) = StateMachine::new(link, url, directory, runs_max);
            executor.machine = Some(machine);
            tokio::spawn(task.run());
        }
    }
    Ok(executor)
}

/// The settings and state that an executor needs for its calls.
fn calling_setup(
    config: &Config,
    calling: &CallingConfig,
    handle: &Handle,
    registry: &mut Registry,
) -> CallingSetup {
    let directory = &config.data_dir;
    let dead_letters = match calling.schedule.policy.on_failure {
        OnFailure::Stop | OnFailure::Park => None,
        OnFailure::Skip => {
            let letters = DeadLetters::open(directory, calling.dead_letters_bytes_max);
            // The replicator starts nevertheless: it can serve its operations until a dead letter has to be
            // recorded.
            letters
                .inspect_err(|error| {
                    error!(
                        %error,
                        "Node {}: cannot open the dead letters in {}: {error}; make them writable, or move them away, before a \
                         dead letter has to be recorded",
                        config.node,
                        directory.display()
                    );
                })
                .ok()
        }
    };
    let metrics = CallMetrics::default();
    metrics.register(registry);
    CallingSetup {
        attempt_timeout: calling.attempt_timeout,
        schedule: calling.schedule,
        dead_letters,
        dead_letters_at: (directory.clone(), calling.dead_letters_bytes_max),
        metrics,
        random: Box::new(StdRng::from_rng(&mut rand::rng())),
        handle: handle.clone(),
    }
}
