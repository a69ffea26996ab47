//! The running processes of a demo: starts them, starts them again after they ended, and stops them in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use super::{
    child::{self, Event, Order},
    plan::Process,
    restart::{Cause, RecentEnds},
};

/// The child processes, by their position in the plan. Processes must be started on the main thread, because the kernel kills them
/// when the thread that started them ends.
pub(super) struct Children {
    binary: PathBuf,
    processes: Vec<Process>,
    orders: watch::Sender<Order>,
    events: mpsc::Sender<Event>,
    running: BTreeSet<usize>,
    started: Vec<Instant>,
    ends: Vec<RecentEnds>,
    /// When processes that ended are started again.
    restarts: BTreeMap<usize, Instant>,
}

impl Children {
    pub(super) fn new(binary: PathBuf, processes: Vec<Process>, events: mpsc::Sender<Event>) -> Self {
        let (orders, _) = watch::channel(Order::Run);
        Self {
            binary,
            orders,
            events,
            running: BTreeSet::new(),
            started: vec![Instant::now(); processes.len()],
            ends: vec![RecentEnds::default(); processes.len()],
            restarts: BTreeMap::new(),
            processes,
        }
    }

    pub(super) fn processes(&self) -> &[Process] {
        &self.processes
    }

    pub(super) fn start(&mut self, place: usize) -> io::Result<()> {
        self.restarts.remove(&place);
        let process = &self.processes[place];
        let child = child::spawn(&self.binary, process)?;
        tokio::spawn(child::supervise(
            place,
            process.role.stop_order(),
            child,
            self.orders.subscribe(),
            self.events.clone(),
        ));
        self.started[place] = Instant::now();
        self.running.insert(place);
        Ok(())
    }

    /// Records that a process ended.
    pub(super) fn ended(&mut self, place: usize) {
        self.running.remove(&place);
    }

    /// Schedules the next start of a process that ended, and returns the delay until then; `None` if it keeps failing.
    pub(super) fn schedule_restart(&mut self, place: usize, cause: Cause) -> Option<Duration> {
        let delay = self.ends[place].record(cause, self.started[place].elapsed())?;
        self.restarts.insert(place, Instant::now() + delay);
        Some(delay)
    }

    /// Waits until a process has to be started again, and returns its position.
    pub(super) async fn next_restart(&self) -> usize {
        match self.restarts.iter().min_by_key(|(_, at)| **at) {
            Some((&place, &at)) => {
                tokio::time::sleep_until(at).await;
                place
            }
            None => std::future::pending().await,
        }
    }

    pub(super) fn are_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Stops the next group of processes. Processes stop before those that they use, so that they log no connection errors.
    pub(super) fn stop_next(&self) {
        let Some(turn) = self
            .running
            .iter()
            .map(|&place| self.processes[place].role.stop_order())
            .min()
        else {
            return;
        };
        self.orders.send_if_modified(|order| {
            let next = if *order == Order::Kill {
                Order::Kill
            } else {
                Order::Stop(turn)
            };
            std::mem::replace(order, next) != next
        });
    }

    pub(super) fn kill(&self) {
        let _ = self.orders.send(Order::Kill);
    }

    pub(super) fn are_killed(&self) -> bool {
        *self.orders.borrow() == Order::Kill
    }
}
