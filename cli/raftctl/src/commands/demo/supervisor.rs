//! The running processes of a demo: starts them, starts them again after they ended, and stops them in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use super::{
    child::{self, ChildProcessEvent, DesiredChildState},
    plan::{DemoProcessRole, DemoProcessSpec},
    restart::{ProcessExitCause, RecentProcessExits},
};

/// The child processes, by their slot in the plan. Processes must be started on the main thread, because the kernel kills them
/// when the thread that started them ends.
pub(super) struct DemoSupervisor {
    binary: PathBuf,
    processes: Vec<DemoProcessSpec>,
    desired_state: watch::Sender<DesiredChildState>,
    events: mpsc::Sender<ChildProcessEvent>,
    running: BTreeSet<usize>,
    started: Vec<Instant>,
    exits: Vec<RecentProcessExits>,
    /// When processes that ended are started again.
    restarts: BTreeMap<usize, Instant>,
}

impl DemoSupervisor {
    pub(super) fn new(
        binary: PathBuf,
        processes: Vec<DemoProcessSpec>,
        events: mpsc::Sender<ChildProcessEvent>,
    ) -> Self {
        let (desired_state, _) = watch::channel(DesiredChildState::Run);
        Self {
            binary,
            desired_state,
            events,
            running: BTreeSet::new(),
            started: vec![Instant::now(); processes.len()],
            exits: vec![RecentProcessExits::default(); processes.len()],
            restarts: BTreeMap::new(),
            processes,
        }
    }

    /// The binary of raftctl.
    pub(super) fn binary(&self) -> &Path {
        &self.binary
    }

    pub(super) fn processes(&self) -> &[DemoProcessSpec] {
        &self.processes
    }

    pub(super) fn start(&mut self, slot: usize) -> io::Result<()> {
        self.restarts.remove(&slot);
        let process = &self.processes[slot];
        let child = child::spawn(&self.binary, process)?;
        tokio::spawn(child::supervise(
            slot,
            process.role.stop_order(),
            child,
            self.desired_state.subscribe(),
            self.events.clone(),
        ));
        self.started[slot] = Instant::now();
        self.running.insert(slot);
        Ok(())
    }

    pub(super) fn ended(&mut self, slot: usize) {
        self.running.remove(&slot);
    }

    /// Whether a process that has just ended was killed or stopped, or failed by itself.
    pub(super) fn cause_of_exit(
        &self,
        slot: usize,
        status: &io::Result<std::process::ExitStatus>,
    ) -> ProcessExitCause {
        if self.processes[slot].role == DemoProcessRole::StateMachine && child::is_success(status) {
            ProcessExitCause::of_successful_command(self.started[slot].elapsed())
        } else {
            child::cause_of_exit(status)
        }
    }

    /// Schedules the next start of a process that ended, and returns the delay until then; `None` if it keeps failing.
    pub(super) fn schedule_restart(&mut self, slot: usize, cause: ProcessExitCause) -> Option<Duration> {
        let delay = self.exits[slot].record(cause, self.started[slot].elapsed())?;
        self.restarts.insert(slot, Instant::now() + delay);
        Some(delay)
    }

    /// Waits until a process has to be started again, and returns its position.
    pub(super) async fn next_restart(&self) -> usize {
        match self.restarts.iter().min_by_key(|(_, at)| **at) {
            Some((&slot, &at)) => {
                tokio::time::sleep_until(at).await;
                slot
            }
            None => std::future::pending().await,
        }
    }

    pub(super) fn are_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Stops the next group of processes. Processes stop before those that they use, so that they log no connection errors.
    pub(super) fn stop_next(&self) {
        let Some(stopping) = self
            .running
            .iter()
            .map(|&slot| self.processes[slot].role.stop_order())
            .min()
        else {
            return;
        };
        self.desired_state.send_if_modified(|request| {
            let next = if *request == DesiredChildState::Kill {
                DesiredChildState::Kill
            } else {
                DesiredChildState::Stop(stopping)
            };
            std::mem::replace(request, next) != next
        });
    }

    pub(super) fn kill(&self) {
        let _ = self.desired_state.send(DesiredChildState::Kill);
    }

    pub(super) fn are_killed(&self) -> bool {
        *self.desired_state.borrow() == DesiredChildState::Kill
    }
}
