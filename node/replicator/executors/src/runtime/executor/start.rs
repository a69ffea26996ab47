//! Starts the task of the configured executor.

use std::collections::BTreeMap;
use std::path::Path;

use prometheus_client::registry::Registry;
use raftlog_delivery::{HttpDeliveryEndpoint, PerOperationSubprocessEndpoint, StreamingSubprocessEndpoint};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::QUERIES_MAX;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_telemetry::logging::LoggingHandle;
use raftlog_telemetry::rate_limited_log::{RateLimitedLogger, SuppressedLogLineMetrics};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::{ExecutionCoreAccess, ExecutorMetrics, ExecutorRuntime, ExecutorTaskHandle};
use crate::config::ExecutionConfig;
use crate::runtime::config::ExecutorConfig;
use crate::runtime::delivery::{self, DeliveryExecutorSetup, has_dead_letters};
use crate::runtime::flags::SubprocessInputMode;
use crate::runtime::link::{ExecutorProcessResources, ExecutorTaskContext};
use crate::runtime::log::StdoutExecutor;
use crate::runtime::log_query;
use crate::runtime::outcomes::ExecutionOutcomeTracker;
use crate::runtime::result_hashes::ApplyResultHashCache;
use crate::runtime::results::ExecutionResultCache;
use crate::runtime::run_tracker::ExecutionPermitTracker;
use crate::runtime::spans::ExecutionTracingSpans;
use crate::runtime::state_machine::StateMachineExecutor;

/// The settings and the surroundings with which an executor starts.
pub struct ExecutorSetup<'a> {
    /// Which executor.
    pub executor: &'a ExecutorConfig,
    /// The settings that the core has.
    pub config: ExecutionConfig,
    /// For dead letters, and copies of a state.
    pub data_dir: &'a Path,
    /// The output of the executor `log`.
    pub logging: &'a LoggingHandle,
    /// Counts the lines that the default executor leaves out.
    pub suppressed: &'a SuppressedLogLineMetrics,
    /// The log begins after this operation.
    pub compacted: OperationIndex,
    /// The process around it.
    pub host: ExecutorProcessResources,
}

impl ExecutorRuntime {
    /// Starts the task, which continues after the executed index of `core`.
    pub fn start(
        setup: ExecutorSetup<'_>,
        core: &impl ExecutionCoreAccess,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        let ExecutorSetup {
            executor,
            config,
            data_dir,
            logging,
            suppressed,
            compacted,
            host,
        } = setup;
        let node = config.node;
        let kind = config.executor;
        let may_skip = executor.skips()
            || config.parks
            || core.parking().counts().has_unexecuted
            || (!kind.has_state() && has_dead_letters(data_dir));
        let results = ExecutionResultCache::default();
        let hashes = ApplyResultHashCache::default();
        let metrics = ExecutorMetrics::default();
        metrics.register(registry);
        results.register(registry);
        hashes.register(registry);
        let (queries, query_queue) = mpsc::channel(QUERIES_MAX);
        let (status_sender, status) = watch::channel(ExecutorStatus {
            kind: kind.name().to_owned(),
            connected: !kind.has_state(),
            on_leader: config.is_on_leader(),
            ..ExecutorStatus::default()
        });
        let link = ExecutorTaskContext {
            node,
            host,
            queries: query_queue,
            status: status_sender,
        };
        // Every run has at least one operation, so a queue of this length holds all runs that the core hands out.
        let runs_max = config.executing_operations_max + 1;
        let mut setup = |calling| DeliveryExecutorSetup::new(node, calling, runs_max, data_dir, registry);
        let task = match executor {
            ExecutorConfig::Default | ExecutorConfig::Log => {
                let (runs, queue) = mpsc::channel(runs_max);
                let (printed, executed) = watch::channel(core.executed());
                let executor = StdoutExecutor {
                    node,
                    format: logging.format(),
                    lines: logging.lines().clone(),
                    status: link.status,
                    size_lines: (*executor == ExecutorConfig::Default)
                        .then(|| RateLimitedLogger::new(suppressed, Handle::current())),
                };
                tokio::spawn(executor.run(queue, printed));
                tokio::spawn(log_query::run(kind, link.host.source, link.queries));
                ExecutorTaskHandle::Log { runs, executed }
            }
            ExecutorConfig::None => {
                tokio::spawn(log_query::run(kind, link.host.source, link.queries));
                ExecutorTaskHandle::None
            }
            ExecutorConfig::Http {
                url,
                http,
                delivery: calling,
            } => ExecutorTaskHandle::Delivery(delivery::start(
                HttpDeliveryEndpoint::new((**url).clone(), http)?,
                link,
                setup(*calling),
            )),
            ExecutorConfig::Exec {
                mode,
                command,
                delivery: calling,
            } => ExecutorTaskHandle::Delivery(match mode {
                SubprocessInputMode::Operation => delivery::start(
                    PerOperationSubprocessEndpoint::new(command.clone()),
                    link,
                    setup(*calling),
                ),
                SubprocessInputMode::Lines => delivery::start(
                    StreamingSubprocessEndpoint::new(command.clone()),
                    link,
                    setup(*calling),
                ),
            }),
            ExecutorConfig::StateMachine { url } => {
                let (task, machine) = StateMachineExecutor::new(
                    link,
                    url.clone(),
                    data_dir.to_owned(),
                    runs_max,
                    results.clone(),
                    hashes.clone(),
                );
                tokio::spawn(task.run());
                ExecutorTaskHandle::Machine(machine)
            }
        };
        Ok(Self {
            ended: match &task {
                ExecutorTaskHandle::Delivery(calling) => Some(calling.ended.clone()),
                ExecutorTaskHandle::Log { .. }
                | ExecutorTaskHandle::None
                | ExecutorTaskHandle::Machine(_) => None,
            },
            task,
            run_tracker: ExecutionPermitTracker::default(),
            spans: ExecutionTracingSpans::new(kind),
            queries,
            status,
            has_status_changed: false,
            results,
            done: Vec::new(),
            outcomes: ExecutionOutcomeTracker::new(
                kind,
                config.execute_on,
                may_skip,
                compacted,
                core.executed(),
            ),
            hashes,
            spool: None,
            commands: BTreeMap::new(),
            last_command: 0,
            parking: Default::default(),
            parking_revision: 0,
            metrics,
            config,
        })
    }
}
