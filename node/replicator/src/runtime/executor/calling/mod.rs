//! The runtime of the [scheduler](crate::scheduler), for executors that call an [`Endpoint`].

mod attempt;
mod dead_letters;
mod endpoint;
mod link;
mod metrics;
mod reporter;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_time::Time;
use rand::{Rng, RngExt as _};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::held_runs::Lease;
use super::{Link, Run};
use crate::core::Operation;
use crate::runtime::handle::Handle;
use crate::runtime::query::{self, Query};
use crate::scheduler::{
    self, AttemptId, BatchLimit, Effect, Event, Failure, Refused, Report, Scheduler, Takeover,
};
pub(in crate::runtime) use crate::scheduler::{Answer, Executed, Failed, Kind, Outcome, RETRY_AFTER_MAX};
use attempt::Attempt;
pub(in crate::runtime) use dead_letters::{BYTES_MIN as DEAD_LETTERS_MIN, DeadLetters};
pub(in crate::runtime) use endpoint::{Call, Endpoint, printable_line};
use link::ToDriver;
pub(in crate::runtime) use link::{Calling, FromCalling, Order};
pub(in crate::runtime) use metrics::CallMetrics;
use reporter::Reporter;

/// How long the current attempts may take when the process stops: an attempt that succeeds is not repeated
/// after the restart.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// Bytes of operations that are read at a time beyond the window.
const LOOKAHEAD_BYTES: usize = 1 << 20;

/// Everything that the executor needs in addition to its endpoint and its link.
pub(in crate::runtime) struct CallingSetup {
    pub(in crate::runtime) attempt_timeout: Duration,
    pub(in crate::runtime) schedule: scheduler::Config,
    /// Present where the policy is to skip operations, unless the files cannot be used.
    pub(in crate::runtime) dead_letters: Option<DeadLetters>,
    /// Directory and size limit, to open the dead letters again after an error.
    pub(in crate::runtime) dead_letters_at: (PathBuf, u64),
    pub(in crate::runtime) metrics: CallMetrics,
    /// Source of the jitter of waits.
    pub(in crate::runtime) random: Box<dyn Rng + Send>,
    pub(in crate::runtime) handle: Handle,
}

pub(super) struct CallingExecutor<E> {
    /// Makes no attempts: the other endpoints are made from it.
    model: E,
    /// The last has been used last.
    idle: Vec<E>,
    tasks: JoinSet<Finished<E>>,
    /// Absent while this replicator does not execute.
    tenure: Option<Tenure>,
    link: Link,
    driver: ToDriver,
    reporter: Reporter,
    setup: CallingSetup,
    /// Time 0 of the scheduler.
    started: Instant,
}

/// A period in which this replicator executes without interruption.
struct Tenure {
    scheduler: Scheduler,
    leader_term: Option<Term>,
    /// Ends the attempts. It is cancelled with the lease, or before.
    abort: CancellationToken,
    _lease: Lease,
}

/// The result of a task.
enum Finished<E> {
    /// An attempt that was aborted has no answer.
    Attempt(AttemptId, E, Option<Answer>),
    LookAhead(Vec<Operation>),
}

impl<E: Endpoint> CallingExecutor<E> {
    pub(super) fn new(endpoint: E, link: Link, setup: CallingSetup) -> (Self, Calling) {
        let (calling, driver) = link::channels();
        let whose = (link.node, endpoint.to_string());
        let executor = Self {
            reporter: Reporter::new(whose, &setup.schedule, link.status.clone(), setup.metrics.clone()),
            model: endpoint,
            idle: Vec::new(),
            tasks: JoinSet::new(),
            tenure: None,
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
        tokio::spawn(refuse(queries, self.link.status.borrow().kind.clone()));
        self.execute_all().await;
        self.end_tenure().await;
        self.link.ended.cancel();
        // The driver may have sent more runs, and now takes them back.
        while self.link.runs.recv().await.is_some() {}
    }

    async fn execute_all(&mut self) {
        let stop = self.setup.handle.stopping.clone();
        let mut grace_ends = None;
        loop {
            if stop.is_cancelled() {
                grace_ends.get_or_insert_with(|| Instant::now() + STOP_GRACE);
                self.handle(Event::Stop);
            }
            let wake_at = self.carry_out().await;
            if grace_ends.is_some_and(|end| self.tasks.is_empty() || end <= Instant::now()) {
                return;
            }
            let wake_at = [wake_at, grace_ends, self.reporter.due()]
                .into_iter()
                .flatten()
                .min();
            let abort = self.tenure.as_ref().map(|tenure| &tenure.abort);
            tokio::select! {
                biased;
                Some(()) = async { abort?.cancelled().await; Some(()) } => {
                    self.end_tenure().await;
                    // Another leader's replicator is responsible for the operations now.
                    self.reporter.clear();
                }
                Some(order) = self.driver.orders.recv() => self.take_order(order).await,
                run = self.link.runs.recv() => match run {
                    Some(run) => self.take_run(run).await,
                    None => return,
                },
                Some(finished) = self.tasks.join_next() => self.take_finished(finished),
                () = stop.cancelled(), if grace_ends.is_none() => {}
                Some(()) = async { sleep_until(wake_at?).await; Some(()) } => {}
            }
            // The more the scheduler knows, the fuller its batches and the fewer its reports.
            while let Some(finished) = self.tasks.try_join_next() {
                self.take_finished(finished);
            }
            while let Ok(run) = self.link.runs.try_recv() {
                self.take_run(run).await;
            }
        }
    }

    fn now(&self) -> Time {
        Time::default() + self.started.elapsed()
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        if let Some(tenure) = &mut self.tenure {
            tenure.scheduler.handle(now, event);
        }
    }

    async fn take_order(&mut self, order: Order) {
        match order {
            Order::TakeOver {
                takeover,
                leader_term,
                lease,
            } => self.begin_tenure(takeover, leader_term, lease).await,
            Order::MayPark(may_park) => self.handle(Event::MayPark(may_park)),
            Order::Command { id, .. } if self.tenure.is_none() => {
                let answers = vec![(id, Err(Refused::NotExecuting))];
                let report = Report {
                    answers,
                    ..Report::default()
                };
                self.send(FromCalling::Report(report)).await;
            }
            Order::Command { id, command } => self.handle(Event::Command(id, command)),
            Order::Confirmed(id) => self.handle(Event::Confirmed(id)),
            Order::Loaded(operations) => self.handle(Event::Loaded(operations)),
        }
    }

    async fn take_run(&mut self, run: Run) {
        // Orders that were sent before the run may have arrived after the last look.
        while let Ok(order) = self.driver.orders.try_recv() {
            self.take_order(order).await;
        }
        if run.revoked().is_cancelled() {
            return;
        }
        match &mut self.tenure {
            Some(tenure) => tenure.leader_term = run.leader_term,
            None => {
                self.begin_tenure(Takeover::default(), run.leader_term, run.lease)
                    .await;
            }
        }
        self.handle(Event::Committed(run.operations));
    }

    fn take_finished(&mut self, finished: Result<Finished<E>, JoinError>) {
        match finished.expect("no task is aborted, and none panics") {
            Finished::Attempt(id, endpoint, answer) => {
                self.idle.push(endpoint);
                if let Some(answer) = answer {
                    let random = self.setup.random.random();
                    self.handle(Event::Answered { id, answer, random });
                }
            }
            Finished::LookAhead(operations) => self.handle(Event::LookedAhead(operations)),
        }
    }

    async fn begin_tenure(&mut self, takeover: Takeover, leader_term: Option<Term>, lease: Lease) {
        self.end_attempts().await;
        let batch_limit = BatchLimit {
            bytes: E::batch_bytes,
            bytes_max: E::BATCH_BYTES_MAX,
        };
        self.tenure = Some(Tenure {
            scheduler: Scheduler::new(self.setup.schedule, batch_limit, takeover),
            leader_term,
            abort: lease.revoked().child_token(),
            _lease: lease,
        });
    }

    /// Ends the tenure and its attempts. Returns it, so that the caller decides when its lease ends.
    async fn end_attempts(&mut self) -> Option<Tenure> {
        let tenure = self.tenure.take()?;
        tenure.abort.cancel();
        while let Some(finished) = self.tasks.join_next().await {
            self.take_finished(finished);
        }
        Some(tenure)
    }

    /// Ends everything that runs, and then the lease.
    async fn end_tenure(&mut self) {
        let _tenure = self.end_attempts().await;
        let endings = self
            .idle
            .drain(..)
            .map(|mut endpoint| async move { endpoint.end().await });
        endings.collect::<JoinSet<()>>().join_all().await;
    }

    async fn send(&mut self, message: FromCalling) {
        // Fails only where the driver has ended.
        let _ = self.driver.reports.send(message).await;
    }

    /// Carries out effects until there are none, and reports the progress. Returns when the scheduler has more to do.
    async fn carry_out(&mut self) -> Option<Instant> {
        loop {
            let now = self.now();
            // The next leader decides whether operations are given up.
            let tenure = self
                .tenure
                .as_mut()
                .filter(|tenure| !tenure.abort.is_cancelled())?;
            let (effects, report) = (tenure.scheduler.effects(now), tenure.scheduler.report());
            let wake_at = tenure.scheduler.wake_at(now);
            // A load may ask for an operation that only this report parks.
            let (loads, effects): (Vec<_>, Vec<_>) = effects
                .into_iter()
                .partition(|effect| matches!(effect, Effect::Load(_)));
            let mut has_recorded = false;
            for effect in effects {
                has_recorded |= matches!(effect, Effect::Record { .. });
                self.act(effect).await;
            }
            // The status changes first: whoever sees the progress also sees that a failure is over.
            self.reporter
                .show(self.tenure.as_ref()?.scheduler.status(), report.as_ref());
            if let Some(report) = report {
                self.send(FromCalling::Report(report)).await;
            }
            for load in loads {
                self.act(load).await;
            }
            if !has_recorded {
                return wake_at.map(|time| self.started + (time - Time::default()));
            }
        }
    }

    async fn act(&mut self, effect: Effect) {
        match effect {
            Effect::Attempt {
                id,
                operations,
                number,
            } => self.begin_attempt(id, operations, number),
            Effect::Load(indexes) => self.send(FromCalling::Load { indexes }).await,
            Effect::LookAhead(from) => {
                let handle = self.setup.handle.clone();
                self.tasks.spawn(async move {
                    let fetched = handle
                        .fetch(from, OperationIndex(u64::MAX), LOOKAHEAD_BYTES)
                        .await;
                    let operations = fetched
                        .ok()
                        .and_then(Result::ok)
                        .map(|(operations, _)| operations);
                    Finished::LookAhead(operations.unwrap_or_default())
                });
            }
            Effect::Record { operation, failure } => {
                let index = operation.index;
                let result = self.record(operation, failure).await;
                self.handle(Event::Recorded { index, result });
            }
            Effect::Notice(notice) => {
                let leader_term = self.tenure.as_ref().and_then(|tenure| tenure.leader_term);
                self.reporter.note(&notice, leader_term);
            }
        }
    }

    fn begin_attempt(&mut self, id: AttemptId, operations: Vec<Operation>, number: u64) {
        let tenure = self.tenure.as_ref().expect("only a tenure has effects");
        let attempt = Attempt {
            node: self.link.node,
            cluster: *self.link.cluster.borrow(),
            operations,
            number,
            is_batch: self.setup.schedule.batch.is_some(),
            leader_term: tenure.leader_term,
            timeout: self.setup.attempt_timeout,
        };
        let mut endpoint = self.idle.pop().unwrap_or_else(|| self.model.another());
        let (abort, metrics) = (tenure.abort.clone(), self.setup.metrics.clone());
        self.tasks.spawn(async move {
            let answer = tokio::select! {
                biased;
                () = abort.cancelled() => None,
                answer = attempt.make(&mut endpoint, &metrics) => Some(answer),
            };
            if answer.is_none() {
                endpoint.end().await;
            }
            Finished::Attempt(id, endpoint, answer)
        });
    }

    /// Records a dead letter.
    async fn record(&mut self, operation: Operation, failure: Failure) -> Result<(), String> {
        let letters = self.setup.dead_letters.take();
        let (directory, bytes_max) = self.setup.dead_letters_at.clone();
        let recording = spawn_blocking(move || {
            let mut letters = match letters {
                Some(letters) => letters,
                None => DeadLetters::open(&directory, bytes_max)?,
            };
            let deletes_oldest = letters.record(&operation, failure.attempts, &failure.failed.why)?;
            Ok::<_, std::io::Error>((letters, deletes_oldest))
        });
        let recorded = recording.await.map_err(|error| error.to_string())?;
        let (letters, deletes_oldest) = recorded.map_err(|error| error.to_string())?;
        self.setup.dead_letters = Some(letters);
        if deletes_oldest {
            self.reporter.dead_letters_dropped();
        }
        Ok(())
    }
}

/// Refuses all queries: endpoints and commands have no state to query.
async fn refuse(mut queries: mpsc::Receiver<Query>, kind: String) {
    while let Some(query) = queries.recv().await {
        let executed = query.executed;
        let why = format!(
            "the executor {kind} answers no queries: query the application that it calls, or use --executor state-machine"
        );
        let result = Err(query::Refused::Invalid(why));
        query.asker.answer(query::Answer { executed, result });
    }
}
