//! The channels between the [`Executor`](crate::Executor) and the task of the executors `http` and `exec`.

use raftlog_raft::ids::Term;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::effect::ExecutorEvent;
use crate::runtime::held_runs::{Permit, Run};
use crate::scheduler::{Event, Takeover};

/// Messages that the core has not taken. The executor begins nothing while the queue is full.
const REPORTS_MAX: usize = 64;

/// A message for the task, other than a run.
#[derive(Debug)]
pub(crate) enum ToCalling {
    /// Begin to execute. It precedes the first run that has the same permit.
    TakeOver {
        takeover: Takeover,
        leader_term: Option<Term>,
        permit: Permit,
    },
    /// For the scheduler.
    Event(Event),
}

/// The end next to the core.
#[derive(Debug)]
pub(crate) struct Calling {
    pub(crate) runs: mpsc::Sender<Run>,
    /// Bounded by the commands that the core admits, and by one load.
    pub(crate) orders: mpsc::UnboundedSender<ToCalling>,
    pub(crate) reports: mpsc::Receiver<ExecutorEvent>,
    /// Cancelled once the task executes nothing more.
    pub(crate) ended: CancellationToken,
}

/// The task's end.
#[derive(Debug)]
pub(super) struct ToDriver {
    pub(super) runs: mpsc::Receiver<Run>,
    pub(super) orders: mpsc::UnboundedReceiver<ToCalling>,
    pub(super) reports: mpsc::Sender<ExecutorEvent>,
    pub(super) ended: CancellationToken,
}

pub(super) fn channels(runs_max: usize) -> (Calling, ToDriver) {
    let (runs, run_queue) = mpsc::channel(runs_max);
    let (orders, order_queue) = mpsc::unbounded_channel();
    let (report_sender, reports) = mpsc::channel(REPORTS_MAX);
    let ended = CancellationToken::new();
    let to_driver = ToDriver {
        runs: run_queue,
        orders: order_queue,
        reports: report_sender,
        ended: ended.clone(),
    };
    (
        Calling {
            runs,
            orders,
            reports,
            ended,
        },
        to_driver,
    )
}
