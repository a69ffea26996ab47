//! Shows the work of the scheduler in the log, the status and the metrics. An endpoint or command may repeat subjects
//! and data, so the status quotes them only with the default flags.

use std::time::Duration;

use raftlog_model::ids::{NodeNumber, Term};
use raftlog_proto::v1::{ExecutorFailure, ExecutorFailureKind, ExecutorStatus};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::metrics::DeliveryExecutorMetrics;
use crate::scheduler::{
    self, DeliveryProgressReport, DeliverySchedulerNotice, DeliverySchedulerStatus, OnFailure,
    OperationDeliveryFailure, SchedulerParkingChange,
};

/// The minimum time between updates of the number of completed operations, and between log lines that may be as frequent as attempts.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SchedulerStatusReporter {
    node: NodeNumber,
    /// The endpoint or command, as log lines name it.
    endpoint: String,
    is_serial: bool,
    skips: bool,
    status: watch::Sender<ExecutorStatus>,
    metrics: DeliveryExecutorMetrics,
    /// Operations that were executed or parked, and that the status does not count yet.
    completed: u64,
    counts: IntervalThrottle,
    failures: IntervalThrottle,
    recoveries: IntervalThrottle,
    parkings: IntervalThrottle,
}

/// Lets something happen once in [`INTERVAL`].
struct IntervalThrottle {
    next: Instant,
}

impl IntervalThrottle {
    fn new() -> Self {
        Self { next: Instant::now() }
    }

    fn allows(&mut self) -> bool {
        let now = Instant::now();
        let allows = self.next <= now;
        if allows {
            self.next = now + INTERVAL;
        }
        allows
    }
}

impl SchedulerStatusReporter {
    pub(super) fn new(
        node: NodeNumber,
        endpoint: String,
        config: &scheduler::DeliverySchedulerConfig,
        status: watch::Sender<ExecutorStatus>,
        metrics: DeliveryExecutorMetrics,
    ) -> Self {
        Self {
            node,
            endpoint,
            is_serial: config.is_serial(),
            skips: config.policy.on_failure == OnFailure::Skip,
            status,
            metrics,
            completed: 0,
            counts: IntervalThrottle::new(),
            failures: IntervalThrottle::new(),
            recoveries: IntervalThrottle::new(),
            parkings: IntervalThrottle::new(),
        }
    }

    /// When [`SchedulerStatusReporter::show`] has more to show.
    pub(super) fn due(&self) -> Option<Instant> {
        (self.completed > 0).then_some(self.counts.next)
    }

    pub(super) fn show(&mut self, now: DeliverySchedulerStatus<'_>, report: Option<&DeliveryProgressReport>) {
        let changes = report.map_or(&[][..], |report| &report.changes);
        let count = |is_counted: fn(&&SchedulerParkingChange) -> bool| {
            changes.iter().filter(is_counted).count() as u64
        };
        let parked = count(|change| matches!(change, SchedulerParkingChange::Parked { .. }));
        let executed = count(|change| matches!(change, SchedulerParkingChange::Executed(_)))
            + report.map_or(0, |report| report.results.len() as u64);
        self.metrics.parked.inc_by(parked);
        self.metrics.update(&now);
        self.show_failure(&now, executed > 0);
        self.show_parking_full(now.is_parking_full);
        // If operations complete in log order, the executed index counts them, and this count stays 0. The node relies on that: while it
        // is 0, the node asks for no outcomes ahead of the executed index.
        if !self.is_serial {
            self.completed += executed + parked;
        }
        if self.completed > 0 && self.counts.allows() {
            let completed = std::mem::take(&mut self.completed);
            self.status
                .send_modify(|status| status.completed_operations += completed);
        }
    }

    fn show_failure(&mut self, now: &DeliverySchedulerStatus<'_>, has_executed: bool) {
        let failure = now.failure.map(|failure| {
            let kind = if failure.failed.kind.has_response() {
                ExecutorFailureKind::Failed
            } else {
                ExecutorFailureKind::Unreachable
            };
            ExecutorFailure {
                kind: kind.into(),
                index: failure.index.0,
                // With the defaults, the status quotes the endpoint as that of version 0.5.0 does.
                message: if self.is_serial {
                    failure.failed.why.clone()
                } else {
                    failure.failed.for_status()
                },
                attempts: failure.attempts,
            }
        });
        let connected = !now.is_stopped
            && now
                .failure
                .is_none_or(|failure| failure.failed.kind.has_response());
        let has_changed = self.status.send_if_modified(|status| {
            let is_reached_again = has_executed && connected && !status.connected;
            let has_changed =
                status.failure != failure || status.stopped != now.is_stopped || is_reached_again;
            if has_changed {
                status.failure = failure;
                status.stopped = now.is_stopped;
                status.connected = connected;
            }
            has_changed
        });
        if has_changed
            && has_executed
            && now.failure.is_none()
            && (self.is_serial || self.recoveries.allows())
        {
            info!("Node {}: {} goes on", self.node, self.endpoint);
        }
    }

    fn show_parking_full(&mut self, is_full: bool) {
        let has_changed = self.status.send_if_modified(|status| {
            let has_changed = status.parking.as_ref().is_some_and(|parking| parking.full) != is_full;
            if has_changed {
                status.parking.get_or_insert_default().full = is_full;
            }
            has_changed
        });
        if has_changed && is_full && self.parkings.allows() {
            warn!(
                "Node {}: no further operation can be parked, so execution waits at the end of its window: retry parked operations (see \
                 raftctl parked list), or raise --parked-max; if they need never be executed, drop some, or give up the operation that \
                 does not fit with raftctl executor skip INDEX",
                self.node
            );
        }
    }

    /// This replicator no longer executes.
    pub(super) fn clear(&mut self) {
        self.metrics.update(&DeliverySchedulerStatus::default());
        let completed = std::mem::take(&mut self.completed);
        self.status.send_modify(|status| {
            status.connected = true;
            status.stopped = false;
            status.failure = None;
            status.parking = None;
            status.completed_operations += completed;
        });
    }

    pub(super) fn note(&mut self, notice: &DeliverySchedulerNotice, leader_term: Option<Term>) {
        let node = self.node;
        let endpoint = &self.endpoint;
        let failure = match notice {
            DeliverySchedulerNotice::Halved => {
                self.metrics.halved.inc();
                return;
            }
            DeliverySchedulerNotice::Fails(_) if !self.is_serial && !self.failures.allows() => return,
            DeliverySchedulerNotice::Fails(failure)
            | DeliverySchedulerNotice::Stopped(failure)
            | DeliverySchedulerNotice::Skipped(failure)
            | DeliverySchedulerNotice::Parks(failure) => failure,
        };
        let OperationDeliveryFailure {
            index,
            term,
            attempts,
            failed,
        } = failure;
        let why = &failed.why;
        match notice {
            DeliverySchedulerNotice::Halved => {}
            DeliverySchedulerNotice::Fails(_) => warn!(
                index = index.0,
                term = term.0,
                attempts,
                error = why,
                "Node {node}: {endpoint} fails at operation {index}: {why}"
            ),
            DeliverySchedulerNotice::Stopped(_) => {
                let until = if leader_term.is_some() {
                    "transfer leadership, or start this replicator again"
                } else {
                    "start this replicator again"
                };
                error!(
                    index = index.0,
                    term = term.0,
                    leader_term = leader_term.map(u64::from),
                    attempts,
                    error = why,
                    "Node {node}: nothing more is executed: {endpoint} fails at operation {index}, attempt {attempts}: {why}; correct the cause, and {until}"
                );
            }
            DeliverySchedulerNotice::Skipped(_) => {
                warn!(
                    index = index.0,
                    term = term.0,
                    attempts,
                    error = why,
                    "Node {node}: operation {index} is skipped and recorded as a dead letter, after attempt {attempts}: {why}"
                );
                self.metrics.skipped.inc();
                self.status.send_modify(|status| {
                    // An administrator's skip says nothing about the endpoint.
                    status.connected = failed.kind.has_response() || !self.skips;
                    status.failure = None;
                    status.stopped = false;
                    status.skipped_operations = status.skipped_operations.saturating_add(1);
                });
            }
            DeliverySchedulerNotice::Parks(_) => warn!(
                index = index.0,
                term = term.0,
                attempts,
                error = why,
                "Node {node}: operation {index} is parked with the later operations of its subject, or waits for room there, after attempt \
                 {attempts}: {why}; see raftctl parked list"
            ),
        }
    }

    pub(super) fn dead_letters_dropped(&self) {
        self.metrics.dead_letters_dropped.inc();
        warn!(
            "Node {}: the older half of the dead letters was deleted to make room: process dead letters sooner, or \
             raise --dead-letters-max",
            self.node
        );
    }
}
