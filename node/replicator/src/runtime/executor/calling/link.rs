//! Messages between the driver and the executors `http` and `exec`, other than runs.

use raftlog_raft::ids::{OperationIndex, Term};
use tokio::sync::mpsc;

use crate::core::Operation;
use crate::runtime::executor::held_runs::Lease;
use crate::scheduler::{Command, CommandId, Report, Takeover};

/// Messages that the driver has not taken. The executor begins nothing while the queue is full.
const REPORTS_MAX: usize = 64;

/// A message of the driver.
#[derive(Debug)]
pub(in crate::runtime) enum Order {
    /// Begin to execute. It precedes the first run that has the same lease.
    TakeOver {
        takeover: Takeover,
        leader_term: Option<Term>,
        lease: Lease,
    },
    /// Whether the store takes further operations.
    MayPark(bool),
    Command {
        id: CommandId,
        command: Command,
    },
    /// The command is durable.
    Confirmed(CommandId),
    /// The answer to [`FromCalling::Load`]: those of the operations that are still parked.
    Loaded(Vec<Operation>),
}

/// A message of the executor.
#[derive(Debug)]
pub(in crate::runtime) enum FromCalling {
    Report(Report),
    /// Read these parked operations. No other load follows before [`Order::Loaded`] or [`Order::TakeOver`].
    Load {
        indexes: Vec<OperationIndex>,
    },
}

/// The driver's end.
#[derive(Debug)]
pub(in crate::runtime) struct Calling {
    /// Bounded by the commands that the driver admits, and by one load.
    pub(in crate::runtime) orders: mpsc::UnboundedSender<Order>,
    pub(in crate::runtime) reports: mpsc::Receiver<FromCalling>,
}

/// The executor's end.
#[derive(Debug)]
pub(super) struct ToDriver {
    pub(super) orders: mpsc::UnboundedReceiver<Order>,
    pub(super) reports: mpsc::Sender<FromCalling>,
}

pub(super) fn channels() -> (Calling, ToDriver) {
    let (orders, order_queue) = mpsc::unbounded_channel();
    let (report_sender, reports) = mpsc::channel(REPORTS_MAX);
    let to_driver = ToDriver {
        orders: order_queue,
        reports: report_sender,
    };
    (Calling { orders, reports }, to_driver)
}
