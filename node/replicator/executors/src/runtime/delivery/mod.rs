//! The runtime of the [scheduler](crate::scheduler), for executors that call a [`DeliveryEndpoint`].

mod attempt;
mod dead_letters;
mod link;
mod metrics;
mod reporter;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use raftlog_delivery::{BATCH_BYTES_MAX, DeliveryAttemptOutcomes, DeliveryEndpoint};
use raftlog_model::attributes::OperationAttributes;
use raftlog_model::ids::{NodeNumber, OperationIndex, Term};
use raftlog_replicate_log::{LogOperation, QueryRejectionKind};
use raftlog_time::MonotonicTime;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::config::DeliveryExecutorConfig;
use super::link::ExecutorTaskContext;
use super::query::{PendingExecutorQuery, rejection};
use super::run_tracker::{ExecutionPermit, RevocableExecutionBatch};
use crate::effect::ExecutorEvent;
use crate::scheduler::{
    DeliveryAttemptId, DeliveryBatchByteLimit, DeliveryProgressReport, DeliveryScheduler,
    DeliverySchedulerEffect, DeliverySchedulerEvent, ExecutorCommandRejection, OnFailure,
    OperationDeliveryFailure, SchedulerTakeover,
};
use attempt::ExecutionAttempt;
use dead_letters::DeadLetterFiles;
pub use dead_letters::has_dead_letters;
use link::DeliveryExecutorChannels;
pub(super) use link::{DeliveryExecutorHandle, DeliveryExecutorRequest};
use metrics::DeliveryExecutorMetrics;
use reporter::SchedulerStatusReporter;

/// How long the current attempts may take when the process stops: an attempt that succeeds is not repeated
/// after the restart.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// Bytes of operations that are read at a time beyond the window.
const LOOKAHEAD_BYTES: usize = 1 << 20;

/// Everything that the executor needs in addition to its endpoint and its link.
pub(super) struct DeliveryExecutorSetup {
    config: DeliveryExecutorConfig,
    runs_max: usize,
    /// Present where the policy is to skip operations, unless the files cannot be used.
    dead_letters: Option<DeadLetterFiles>,
    /// To open the dead letters again after an error.
    directory: PathBuf,
    metrics: DeliveryExecutorMetrics,
}

impl DeliveryExecutorSetup {
    pub(super) fn new(
        node: NodeNumber,
        config: DeliveryExecutorConfig,
        runs_max: usize,
        directory: &Path,
        registry: &mut Registry,
    ) -> Self {
        let skips = config.schedule.policy.on_failure == OnFailure::Skip;
        let dead_letters = skips.then(|| DeadLetterFiles::open(directory, config.dead_letters_bytes_max));
        // The replicator starts nevertheless: it can serve its operations until a dead letter has to be recorded.
        if let Some(Err(error)) = &dead_letters {
            error!(
                %error,
                "Node {node}: cannot open the dead letters in {}: {error}; make them writable, or move them away, before a \
                 dead letter has to be recorded",
                directory.display()
            );
        }
        let metrics = DeliveryExecutorMetrics::default();
        metrics.register(registry);
        Self {
            config,
            runs_max,
            dead_letters: dead_letters.and_then(Result::ok),
            directory: directory.to_owned(),
            metrics,
        }
    }
}

/// Starts the task.
pub(super) fn start(
    endpoint: impl DeliveryEndpoint,
    link: ExecutorTaskContext,
    setup: DeliveryExecutorSetup,
) -> DeliveryExecutorHandle {
    let (executor, calling) = DeliveryExecutor::new(endpoint, link, setup);
    tokio::spawn(executor.run());
    calling
}

pub(super) struct DeliveryExecutor<E> {
    /// This endpoint makes no attempts. The others are made from it.
    prototype: E,
    /// The endpoints that make no attempt now. The last is the one that was used most recently.
    idle: Vec<E>,
    tasks: JoinSet<DeliveryTaskResult<E>>,
    /// Absent while this replicator does not execute.
    epoch: Option<DeliveryExecutorEpoch>,
    link: ExecutorTaskContext,
    driver: DeliveryExecutorChannels,
    reporter: SchedulerStatusReporter,
    setup: DeliveryExecutorSetup,
    /// Time 0 of the scheduler.
    started: Instant,
}

/// A period in which this replicator executes without interruption, as in [`ParkedOperationsCore`](crate::ParkedOperationsCore).
struct DeliveryExecutorEpoch {
    scheduler: DeliveryScheduler,
    leader_term: Option<Term>,
    /// Ends the attempts. It is cancelled with the permit, or before.
    abort: CancellationToken,
    _permit: ExecutionPermit,
}

/// The result of a task.
enum DeliveryTaskResult<E> {
    /// An attempt that was aborted has no response.
    Attempt(DeliveryAttemptId, E, Option<DeliveryAttemptOutcomes>),
    LookAhead(Vec<LogOperation>),
}

impl<E: DeliveryEndpoint> DeliveryExecutor<E> {
    pub(super) fn new(
        endpoint: E,
        link: ExecutorTaskContext,
        setup: DeliveryExecutorSetup,
    ) -> (Self, DeliveryExecutorHandle) {
        let (calling, driver) = link::channels(setup.runs_max);
        let executor = Self {
            reporter: SchedulerStatusReporter::new(
                link.node,
                endpoint.to_string(),
                &setup.config.schedule,
                link.status.clone(),
                setup.metrics.clone(),
            ),
            prototype: endpoint,
            idle: Vec::new(),
            tasks: JoinSet::new(),
            epoch: None,
            link,
            driver,
            setup,
            started: Instant::now(),
        };
        (executor, calling)
    }

    /// Executes until the process stops, and then releases all runs that are not executed.
    pub(super) async fn run(mut self) {
        let (_, no_queries) = mpsc::channel(1);
        let queries = std::mem::replace(&mut self.link.queries, no_queries);
        tokio::spawn(reject_queries(queries, self.link.status.borrow().kind.clone()));
        self.execute_all().await;
        self.end_epoch().await;
        self.driver.ended.cancel();
        // The driver may have sent more runs, and now takes them back.
        while self.driver.runs.recv().await.is_some() {}
    }

    async fn execute_all(&mut self) {
        let stop = self.link.host.stopping.clone();
        let mut grace_ends = None;
        loop {
            if stop.is_cancelled() {
                grace_ends.get_or_insert_with(|| Instant::now() + STOP_GRACE);
                self.handle(DeliverySchedulerEvent::Stop);
            }
            let wake_at = self.apply_effects().await;
            if grace_ends.is_some_and(|end| self.tasks.is_empty() || end <= Instant::now()) {
                return;
            }
            let wake_at = [wake_at, grace_ends, self.reporter.due()]
                .into_iter()
                .flatten()
                .min();
            let abort = self.epoch.as_ref().map(|epoch| &epoch.abort);
            tokio::select! {
                biased;
                Some(()) = async { abort?.cancelled().await; Some(()) } => {
                    self.end_epoch().await;
                    // Another leader's replicator is responsible for the operations now.
                    self.reporter.clear();
                }
                Some(order) = self.driver.requests.recv() => self.handle_request(order).await,
                run = self.driver.runs.recv() => match run {
                    Some(run) => self.handle_run(run).await,
                    None => return,
                },
                Some(finished) = self.tasks.join_next() => self.handle_finished(finished),
                () = stop.cancelled(), if grace_ends.is_none() => {}
                Some(()) = async { sleep_until(wake_at?).await; Some(()) } => {}
            }
            // The more the scheduler knows, the fuller its batches and the fewer its reports.
            while let Some(finished) = self.tasks.try_join_next() {
                self.handle_finished(finished);
            }
            while let Ok(run) = self.driver.runs.try_recv() {
                self.handle_run(run).await;
            }
        }
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime::default() + self.started.elapsed()
    }

    fn handle(&mut self, event: DeliverySchedulerEvent) {
        let now = self.now();
        if let Some(epoch) = &mut self.epoch {
            epoch.scheduler.handle(now, event);
        }
    }

    async fn handle_request(&mut self, order: DeliveryExecutorRequest) {
        match order {
            DeliveryExecutorRequest::TakeOver {
                takeover,
                leader_term,
                permit,
            } => self.begin_epoch(takeover, leader_term, permit).await,
            DeliveryExecutorRequest::Event(DeliverySchedulerEvent::Command(id, _))
                if self.epoch.is_none() =>
            {
                let responses = vec![(id, Err(ExecutorCommandRejection::NotExecuting))];
                let report = DeliveryProgressReport {
                    responses,
                    ..DeliveryProgressReport::default()
                };
                self.send(ExecutorEvent::Report(report)).await;
            }
            DeliveryExecutorRequest::Event(event) => self.handle(event),
        }
    }

    async fn handle_run(&mut self, run: RevocableExecutionBatch) {
        // Requests that were sent before the run may have arrived since the last poll.
        while let Ok(order) = self.driver.requests.try_recv() {
            self.handle_request(order).await;
        }
        if run.revoked().is_cancelled() {
            return;
        }
        match &mut self.epoch {
            Some(epoch) => epoch.leader_term = run.leader_term,
            None => {
                self.begin_epoch(SchedulerTakeover::default(), run.leader_term, run.permit)
                    .await;
            }
        }
        self.handle(DeliverySchedulerEvent::Committed(run.operations));
    }

    fn handle_finished(&mut self, finished: Result<DeliveryTaskResult<E>, JoinError>) {
        match finished.expect("no task is aborted, and none panics") {
            DeliveryTaskResult::Attempt(id, endpoint, response) => {
                self.idle.push(endpoint);
                if let Some(response) = response {
                    let random = rand::random();
                    self.handle(DeliverySchedulerEvent::AttemptFinished {
                        id,
                        outcomes: response,
                        random,
                    });
                }
            }
            DeliveryTaskResult::LookAhead(operations) => {
                self.handle(DeliverySchedulerEvent::LookedAhead(operations));
            }
        }
    }

    async fn begin_epoch(
        &mut self,
        takeover: SchedulerTakeover,
        leader_term: Option<Term>,
        permit: ExecutionPermit,
    ) {
        self.end_attempts().await;
        let batch_limit = DeliveryBatchByteLimit {
            bytes: batch_bytes,
            bytes_max: BATCH_BYTES_MAX,
        };
        self.epoch = Some(DeliveryExecutorEpoch {
            scheduler: DeliveryScheduler::new(self.setup.config.schedule, batch_limit, takeover),
            leader_term,
            abort: permit.revoked().child_token(),
            _permit: permit,
        });
    }

    /// Ends the epoch and its attempts. Returns it, so that the caller decides when its permit ends.
    async fn end_attempts(&mut self) -> Option<DeliveryExecutorEpoch> {
        let epoch = self.epoch.take()?;
        epoch.abort.cancel();
        while let Some(finished) = self.tasks.join_next().await {
            self.handle_finished(finished);
        }
        Some(epoch)
    }

    /// Ends everything that runs, and then the permit.
    async fn end_epoch(&mut self) {
        let _epoch = self.end_attempts().await;
        let endings = self
            .idle
            .drain(..)
            .map(|mut endpoint| async move { endpoint.end().await });
        endings.collect::<JoinSet<()>>().join_all().await;
    }

    async fn send(&mut self, message: ExecutorEvent) {
        // Fails only where the driver has ended.
        let _ = self.driver.reports.send(message).await;
    }

    /// Carries out effects until there are none, and reports the progress. Returns when the scheduler has more to do.
    async fn apply_effects(&mut self) -> Option<Instant> {
        loop {
            let now = self.now();
            // The next leader decides whether operations fail permanently.
            let epoch = self.epoch.as_mut().filter(|epoch| !epoch.abort.is_cancelled())?;
            let effects = epoch.scheduler.effects(now);
            let report = epoch.scheduler.report();
            let wake_at = epoch.scheduler.wake_at(now);
            // A load may ask for an operation that only this report parks.
            let (loads, effects): (Vec<_>, Vec<_>) = effects
                .into_iter()
                .partition(|effect| matches!(effect, DeliverySchedulerEffect::Load(_)));
            let mut has_recorded = false;
            for effect in effects {
                has_recorded |= matches!(effect, DeliverySchedulerEffect::RecordDeadLetter { .. });
                self.apply_effect(effect).await;
            }
            // The status changes first, so that anybody who sees the progress also sees that a failure is over.
            self.reporter
                .show(self.epoch.as_ref()?.scheduler.status(), report.as_ref());
            if let Some(report) = report {
                self.send(ExecutorEvent::Report(report)).await;
            }
            for load in loads {
                self.apply_effect(load).await;
            }
            if !has_recorded {
                // Without a dead letter, the scheduler has had no new event, so it has no further effects.
                return wake_at.map(|time| self.started + (time - MonotonicTime::default()));
            }
        }
    }

    async fn apply_effect(&mut self, effect: DeliverySchedulerEffect) {
        match effect {
            DeliverySchedulerEffect::Attempt {
                id,
                operations,
                number,
            } => self.begin_attempt(id, operations, number),
            DeliverySchedulerEffect::Load(indexes) => self.send(ExecutorEvent::LoadParked(indexes)).await,
            DeliverySchedulerEffect::LookAhead(from) => {
                let source = Arc::clone(&self.link.host.source);
                self.tasks.spawn(async move {
                    let read = source.read(from, OperationIndex(u64::MAX), LOOKAHEAD_BYTES).await;
                    DeliveryTaskResult::LookAhead(read.and_then(Result::ok).unwrap_or_default())
                });
            }
            DeliverySchedulerEffect::RecordDeadLetter { operation, failure } => {
                let index = operation.index;
                let result = self.record(operation, failure).await;
                self.handle(DeliverySchedulerEvent::DeadLetterRecorded { index, result });
            }
            DeliverySchedulerEffect::Notice(notice) => {
                let leader_term = self.epoch.as_ref().and_then(|epoch| epoch.leader_term);
                self.reporter.note(&notice, leader_term);
            }
        }
    }

    fn begin_attempt(&mut self, id: DeliveryAttemptId, operations: Vec<LogOperation>, number: u64) {
        let epoch = self.epoch.as_ref().expect("only an epoch has effects");
        let attempt = ExecutionAttempt {
            node: self.link.node,
            cluster: *self.link.host.cluster.borrow(),
            operations,
            number,
            is_batch: self.setup.config.schedule.batch.is_some(),
            leader_term: epoch.leader_term,
            timeout: self.setup.config.attempt_timeout,
        };
        let mut endpoint = self.idle.pop().unwrap_or_else(|| self.prototype.new_instance());
        let abort = epoch.abort.clone();
        let metrics = self.setup.metrics.clone();
        self.tasks.spawn(async move {
            let response = tokio::select! {
                biased;
                () = abort.cancelled() => None,
                response = attempt.make(&mut endpoint, &metrics) => Some(response),
            };
            if response.is_none() {
                endpoint.end().await;
            }
            DeliveryTaskResult::Attempt(id, endpoint, response)
        });
    }

    /// Records a dead letter.
    async fn record(
        &mut self,
        operation: LogOperation,
        failure: OperationDeliveryFailure,
    ) -> anyhow::Result<()> {
        let letters = self.setup.dead_letters.take();
        let directory = self.setup.directory.clone();
        let bytes_max = self.setup.config.dead_letters_bytes_max;
        let recording = spawn_blocking(move || {
            let mut letters = match letters {
                Some(letters) => letters,
                None => DeadLetterFiles::open(&directory, bytes_max)?,
            };
            let deletes_oldest = letters.record(&operation, failure.attempts, &failure.failed.why)?;
            Ok::<_, std::io::Error>((letters, deletes_oldest))
        });
        let recorded = recording.await?;
        let (letters, deletes_oldest) = recorded?;
        self.setup.dead_letters = Some(letters);
        if deletes_oldest {
            self.reporter.dead_letters_dropped();
        }
        Ok(())
    }
}

fn batch_bytes(operation: &LogOperation) -> usize {
    let field_bytes = operation
        .attributes
        .as_ref()
        .map_or(0, OperationAttributes::weight);
    raftlog_delivery::batch_bytes(operation.data.len(), field_bytes)
}

/// Rejects all queries: endpoints and commands have no state to query.
async fn reject_queries(mut queries: mpsc::Receiver<PendingExecutorQuery>, kind: String) {
    while let Some(query) = queries.recv().await {
        let why = format!(
            "the executor {kind} answers no queries: query the application that it calls, or use --executor state-machine"
        );
        query.respond(Err(rejection(QueryRejectionKind::Invalid, why)));
    }
}
