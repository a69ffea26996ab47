//! Reports the consumer's progress for one subject. Unless its queue is leased or has failed, that takes a search in the log for the
//! subject's first operation that is not done.

use std::sync::Arc;

use raftlog_consumer_model::settings::{DeliveryOrder, ValidatedConsumerSettings};
use raftlog_consumer_model::stored::QueueWaitCause;
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{GroupWait, QueueState, SubjectProgress, SubjectState};
use raftlog_time::UnixMicros;

use super::groups::GroupWaitView;
use super::status::{next_attempt_time, state_of};
use crate::ConsumerContext;
use crate::api::ConsumerCallId;
use crate::consumer::budget::ONE_OPERATION_BYTES;
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::queue::OpenQueue;
use crate::consumer::parts::reads::ConsumerReadState;
use crate::consumer::{Consumer, delay};
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, SubjectSelection};

/// The next step of a query about a subject.
#[derive(Debug)]
pub(crate) enum SubjectProgressQueryStep {
    Ended(SubjectProgress),
    NeedsRead(ConsumerReadRequest),
}

pub(crate) struct SubjectProgressView<'a> {
    settings: &'a ValidatedConsumerSettings,
    backlog: &'a DeliveryBacklog,
    reads: &'a ConsumerReadState,
}

impl<'a> SubjectProgressView<'a> {
    pub(crate) fn of(consumer: &'a Consumer) -> Self {
        Self {
            settings: &consumer.settings,
            backlog: &consumer.backlog,
            reads: &consumer.reads,
        }
    }

    /// Begins the search for a call, among the operations up to `commit`.
    pub(crate) fn search(
        &self,
        call: ConsumerCallId,
        subject: &Arc<str>,
        commit: OperationIndex,
        context: &ConsumerContext,
    ) -> SubjectProgressQueryStep {
        let own = self
            .backlog
            .queues
            .find(subject)
            .filter(|_| self.settings.order == DeliveryOrder::Subject);
        if let Some(queue) = own
            .as_deref()
            .filter(|queue| queue.is_leased() || queue.has_failed() || queue.retained_from.is_some())
        {
            return SubjectProgressQueryStep::Ended(progress_of(
                queue,
                queue.reported_index(),
                self.settings,
                context,
            ));
        }
        let from = self.first_not_done(subject);
        if from > commit {
            return SubjectProgressQueryStep::Ended(progress(SubjectState::Done, OperationIndex(0)));
        }
        let selection = self
            .settings
            .selection_among(SubjectSelection::Subject(Arc::clone(subject)));
        SubjectProgressQueryStep::NeedsRead(self.reads.request(
            ConsumerReadPurpose::Subject(call),
            selection,
            from,
            Some(commit),
            ONE_OPERATION_BYTES,
        ))
    }

    /// Adds the subject's group to the result of a search.
    pub(crate) fn add_group(&self, subject: &str, progress: &mut SubjectProgress) {
        progress.group = self.settings.group_of(subject).map(str::to_owned);
        if let Some(name) = &progress.group
            && matches!(progress.state(), SubjectState::Ready | SubjectState::Behind)
        {
            let wait = GroupWaitView::of(self.backlog).wait_of(name);
            // Priorities order only first attempts.
            let is_retry = progress.attempts > 0 || progress.postponements > 0;
            if !is_retry || wait == GroupWait::Limit {
                progress.set_group_wait(wait);
            }
        }
    }

    /// Whether a result will arrive for this read.
    pub(crate) fn awaits(&self, read: &ConsumerReadRequest) -> bool {
        self.reads.awaits(read)
    }

    /// Takes the result of the search's read. Returns `None` if the read has failed.
    pub(crate) fn continue_search(
        &self,
        subject: &str,
        read: &ConsumerReadRequest,
        found: &ConsumerReadResult,
        context: &ConsumerContext,
    ) -> Option<SubjectProgressQueryStep> {
        let first_not_done = self.first_not_done(subject);
        let searched = match found {
            ConsumerReadResult::Operations { operations, through } => {
                // Workers have made progress during the read.
                if let Some(first) = operations.iter().find(|it| it.index >= first_not_done.0) {
                    let time = UnixMicros(first.time_micros);
                    return Some(SubjectProgressQueryStep::Ended(self.progress_at(
                        subject,
                        OperationIndex(first.index),
                        time,
                        context,
                    )));
                }
                *through
            }
            ConsumerReadResult::Gone { first } if *first <= first_not_done => *first - 1,
            ConsumerReadResult::Gone { .. } => {
                return Some(SubjectProgressQueryStep::Ended(SubjectProgress {
                    out_of_range: true,
                    ..progress(SubjectState::Behind, read.from)
                }));
            }
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Survey { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => return None,
        };
        let from = first_not_done.max(searched + 1);
        Some(if Some(from) > read.to {
            SubjectProgressQueryStep::Ended(progress(SubjectState::Done, OperationIndex(0)))
        } else {
            SubjectProgressQueryStep::NeedsRead(ConsumerReadRequest { from, ..read.clone() })
        })
    }

    /// The subject's operations before this index are done, and no others.
    fn first_not_done(&self, subject: &str) -> OperationIndex {
        let queue = self.backlog.queues.find(self.settings.queue_of(subject));
        queue.map_or(self.backlog.position_of(subject) + 1, |queue| queue.next)
    }

    /// The progress of a subject whose first operation that is not done has this index and time.
    fn progress_at(
        &self,
        subject: &str,
        index: OperationIndex,
        time: UnixMicros,
        context: &ConsumerContext,
    ) -> SubjectProgress {
        let is_at_operation = |queue: &&OpenQueue| match self.settings.order {
            DeliveryOrder::Subject => index <= queue.last,
            DeliveryOrder::Log => {
                let mut leased = queue
                    .running_lease()
                    .into_iter()
                    .flat_map(|lease| &lease.operations);
                index == queue.next || leased.any(|(leased, _)| *leased == index)
            }
        };
        let queue = self.backlog.queues.find(self.settings.queue_of(subject));
        match queue.as_deref().filter(is_at_operation) {
            Some(queue) if queue.is_leased() || queue.has_failed() => {
                progress_of(queue, index, self.settings, context)
            }
            _ if time > delay::due_through(self.settings, context) => SubjectProgress {
                due_time_micros: delay::due_time(self.settings, time).0,
                ..progress(SubjectState::Scheduled, index)
            },
            Some(queue) => progress_of(queue, index, self.settings, context),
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

fn progress_of(
    queue: &OpenQueue,
    index: OperationIndex,
    settings: &ValidatedConsumerSettings,
    context: &ConsumerContext,
) -> SubjectProgress {
    let state = match state_of(queue) {
        QueueState::Leased => SubjectState::Leased,
        QueueState::Waiting => SubjectState::Waiting,
        QueueState::Parked => SubjectState::Parked,
        QueueState::Ready | QueueState::Unspecified => SubjectState::Ready,
    };
    let worker = match queue.running_lease() {
        Some(lease) => lease.grant.worker.as_str(),
        None => queue.failed_worker.as_ref().map_or("", WorkerName::as_str),
    };
    SubjectProgress {
        attempts: queue.failures,
        error: queue.error.clone(),
        worker: worker.to_owned(),
        out_of_range: queue.retained_from.is_some(),
        deferred: queue.wait_cause != QueueWaitCause::Failure,
        postponed: queue.is_postponed(),
        postponements: queue.postponements,
        next_attempt_time_micros: next_attempt_time(queue, settings, context).0,
        ..progress(state, index)
    }
}
