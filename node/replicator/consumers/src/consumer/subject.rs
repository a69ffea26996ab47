//! Tells how far the consumer is with one subject. Unless its queue is leased or has failed, that takes a search in the log for the
//! subject's first operation that is not done.

use std::sync::Arc;

use raftlog_proto::v1::{QueueState, SubjectProgress, SubjectState};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

use super::Consumer;
use super::queue::Queue;
use super::reading::ONE_OPERATION_BYTES;
use super::status::state_of;
use crate::Context;
use crate::api::CallId;
use crate::read::{Found, Purpose, Read, Selection};
use crate::settings::Order;
use crate::worker_name::WorkerName;

/// The next step of a question about a subject.
#[derive(Debug)]
pub(crate) enum Search {
    Ended(SubjectProgress),
    Needs(Read),
}

impl Consumer {
    /// Begins to answer a call for the operations up to `commit`.
    pub(crate) fn search(&self, call: CallId, subject: &Arc<str>, commit: OperationIndex) -> Search {
        let own = self
            .queues
            .all()
            .get(subject)
            .filter(|_| self.settings.order == Order::Subject);
        if let Some(queue) =
            own.filter(|queue| queue.is_leased() || queue.has_failed() || queue.gone.is_some())
        {
            return Search::Ended(progress_of(queue, queue.shown_index()));
        }
        let from = self.first_not_done(subject);
        if from > commit {
            return Search::Ended(progress(SubjectState::Done, OperationIndex(0)));
        }
        let selection = Selection::Subject(Arc::clone(subject));
        Search::Needs(self.read_of(
            Purpose::Subject(call),
            selection,
            from,
            Some(commit),
            ONE_OPERATION_BYTES,
        ))
    }

    /// Whether a result will arrive for this read.
    pub(crate) fn awaits(&self, read: &Read) -> bool {
        read.generation == self.generation
    }

    /// Takes the result of the search's read. Returns `None` if the read has failed.
    pub(crate) fn continue_search(
        &self,
        subject: &str,
        read: &Read,
        found: &Found,
        context: &Context,
    ) -> Option<Search> {
        let first_not_done = self.first_not_done(subject);
        let searched = match found {
            Found::Operations { operations, through } => {
                // Workers have gone on during the read.
                if let Some(first) = operations.iter().find(|it| it.index >= first_not_done.0) {
                    let time = UnixMicros(first.time_micros);
                    return Some(Search::Ended(self.progress_at(
                        subject,
                        OperationIndex(first.index),
                        time,
                        context,
                    )));
                }
                *through
            }
            Found::Gone { first } if *first <= first_not_done => *first - 1,
            Found::Gone { .. } => {
                return Some(Search::Ended(SubjectProgress {
                    out_of_range: true,
                    ..progress(SubjectState::Behind, read.from)
                }));
            }
            Found::Count(_) | Found::Due { .. } | Found::Damaged | Found::Failed => return None,
        };
        let from = first_not_done.max(searched + 1);
        Some(if Some(from) > read.to {
            Search::Ended(progress(SubjectState::Done, OperationIndex(0)))
        } else {
            Search::Needs(Read { from, ..read.clone() })
        })
    }

    /// The subject's operations before this index are done, and no others.
    fn first_not_done(&self, subject: &str) -> OperationIndex {
        let queue = self.queues.all().get(self.settings.queue_of(subject));
        queue.map_or(self.ahead.position() + 1, |queue| queue.next)
    }

    /// The progress of a subject whose first operation that is not done has this index and time.
    fn progress_at(
        &self,
        subject: &str,
        index: OperationIndex,
        time: UnixMicros,
        context: &Context,
    ) -> SubjectProgress {
        let is_at_operation = |queue: &&Queue| match self.settings.order {
            Order::Subject => index <= queue.last,
            Order::Log => {
                let mut leased = queue
                    .running_lease()
                    .into_iter()
                    .flat_map(|lease| &lease.operations);
                index == queue.next || leased.any(|(leased, _)| *leased == index)
            }
        };
        let queue = self.queues.all().get(self.settings.queue_of(subject));
        match queue.filter(is_at_operation) {
            Some(queue) if queue.is_leased() || queue.has_failed() => progress_of(queue, index),
            _ if time > self.due_through(context) => SubjectProgress {
                due_time_micros: self.due_time(time).0,
                ..progress(SubjectState::Scheduled, index)
            },
            Some(queue) => progress_of(queue, index),
            None => progress(SubjectState::Behind, index),
        }
    }
}

fn progress(state: SubjectState, index: OperationIndex) -> SubjectProgress {
    SubjectProgress {
        state: state.into(),
        index: index.0,
        ..SubjectProgress::default()
    }
}

fn progress_of(queue: &Queue, index: OperationIndex) -> SubjectProgress {
    let state = match state_of(queue) {
        QueueState::Leased => SubjectState::Leased,
        QueueState::Waiting => SubjectState::Waiting,
        QueueState::Parked => SubjectState::Parked,
        QueueState::Ready | QueueState::Unspecified => SubjectState::Ready,
    };
    let worker = match queue.running_lease() {
        Some(lease) => lease.terms.worker.as_str(),
        None => queue.failed_worker.as_ref().map_or("", WorkerName::as_str),
    };
    SubjectProgress {
        attempts: queue.failures,
        error: queue.error.clone(),
        worker: worker.to_owned(),
        out_of_range: queue.gone.is_some(),
        ..progress(state, index)
    }
}
