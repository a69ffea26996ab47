//! The driver's side of the executors `http` and `exec`.

use super::Driver;
use crate::core::Event;
use crate::runtime::executor::{Calling, FromCalling, Order};
use crate::scheduler::Report;

impl Driver {
    pub(super) fn take_from_calling(&mut self, message: FromCalling) {
        match message {
            FromCalling::Report(report) => self.take_report(report),
            FromCalling::Load { indexes } => self.core.handle(Event::LoadParked(indexes)),
        }
    }

    /// Takes the messages that are already queued.
    pub(super) fn take_all_from_calling(&mut self) {
        while let Some(calling) = &mut self.executor.calling
            && let Ok(message) = calling.reports.try_recv()
        {
            self.take_from_calling(message);
        }
    }

    fn take_report(&mut self, mut report: Report) {
        let results = std::mem::take(&mut report.results);
        for to_node in self.streams.values_mut() {
            to_node.wanted.check(results.iter().map(|(index, _)| *index));
        }
        self.executor.results.finish(results, report.executed);
        let executed = report.executed;
        if !report.changes.is_empty() || !report.answers.is_empty() {
            self.note_changes(&report.changes);
            self.core.handle(Event::Report(report));
        }
        if let Some(through) = executed {
            self.advance_executed(through);
        }
    }

    pub(super) fn order(&self, order: Order) {
        if let Some(calling) = &self.executor.calling {
            // Fails only where the executor has ended.
            let _ = calling.orders.send(order);
        }
    }
}

/// The next message of the executor; never returns for other executors.
pub(super) async fn next_message(calling: &mut Option<Calling>) -> Option<FromCalling> {
    match calling {
        Some(calling) => calling.reports.recv().await,
        None => std::future::pending().await,
    }
}
