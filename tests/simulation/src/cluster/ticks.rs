//! The deadlines of state machines, and the ticks that leaders append for them.

use std::time::Duration;

use raftlog_executors::ExecutorEvent;
use raftlog_model::ids::{LogIndex, NodeNumber};
use raftlog_replicator::core::ReplicatorCoreEvent;
use raftlog_time::UnixMicros;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::submissions::is_tick;
use crate::violation::check_invariant;

/// A run waits for a deadline that the slowest clock reaches within this time. Wrong clocks may have put others a year ahead.
const AWAITED_MAX: Duration = Duration::from_secs(10);

impl SimCluster {
    /// The driver passes on the deadline of its state machine.
    pub(super) fn report_deadline(&mut self, number: NodeNumber) {
        let has_timers = self.options.timers;
        let pod = self.pod(number);
        if let Some(replicator) = &mut pod.replicator {
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Deadline {
                after: pod.machine.state.applied,
                wake_at: pod.machine.state.wake_at().filter(|_| has_timers),
            }));
        }
    }

    /// Checks that the time of a leader advances steadily, and that it appends at most 100 ticks a second. Its entries after `known` are new.
    pub(super) fn observe_ticks(&mut self, number: NodeNumber, known: LogIndex) {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        let Some(raft) = raft.filter(|_| self.leads(number)) else {
            return;
        };
        let log = raft.log();
        let term = raft.term();
        let now = self.pod_time(number);
        let entries = (known + 1)
            .through(log.last().index)
            .filter_map(|index| log.entry(index));
        let submissions: Vec<(UnixMicros, bool)> = entries
            .filter(|entry| entry.term == term)
            .filter_map(|entry| entry.payload.submission())
            .map(|submission| (submission.time, is_tick(submission)))
            .collect();
        for (time, is_tick) in submissions {
            let timed = self.wall_clocks.timestamp(term, now, time);
            if let Some(before) = self.last_timestamps.insert(number, timed) {
                self.record_check(timed.follows(before));
            }
            if !is_tick {
                continue;
            }
            self.count(CoveragePoint::Tick);
            let before = self.last_ticks.insert(number, (term, now));
            let gap = before.filter(|(of, _)| *of == term).map(|(_, then)| now - then);
            let is_rare = gap.is_none_or(|gap| gap >= Duration::from_millis(10));
            self.record_check(check_invariant(is_rare, "at most 100 ticks a second", || {
                format!("node {number} appends a tick {gap:?} after the last")
            }));
        }
    }

    /// A deadline that has to fire before the run may end.
    pub(super) fn awaited_deadline(&self) -> Option<UnixMicros> {
        let reached = self.wall_clocks.earliest(self.now + AWAITED_MAX);
        let members = self
            .live_pods
            .iter()
            .filter(|&&number| self.options.timers && self.belongs(number));
        members
            .filter_map(|number| self.pods[number].machine.state.wake_at())
            .find(|&at| at <= reached)
    }
}
