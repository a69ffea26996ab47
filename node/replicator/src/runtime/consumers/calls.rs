//! Takes the call of a client to the core, and returns its response. Two things that need the log are added on the way: the index of a start,
//! and how much of the retention a consumer has used.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftlog_consumer_model::calls::{ConsumerRejection, Request, Response, start_of};
use raftlog_consumers::{
    ConsumerApiCall, ConsumerCallId, ConsumerStartSearch, OperationSelection, SubjectSelection,
};
use raftlog_model::ids::OperationIndex;
use raftlog_process::clock;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller, ConsumerStall};
use raftlog_time::UnixMicros;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::events::{ConsumerCallResponder, ConsumerTaskEvent, ConsumerTaskReply, PullCancelGuard};
use super::history::LogQueryError;
use super::metrics::AckActionCounts;
use super::{ConsumerEpochReadiness, ConsumerRuntime};

/// A call waits this long for an epoch, because a node leads a moment before its epoch begins.
const EPOCH_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to look up a start, for which other members may have to be asked.
const START_WAIT: Duration = Duration::from_secs(8);
/// Maximum time that a pull waits for the erasures of earlier leaders.
const ERASURES_WAIT: Duration = Duration::from_secs(3);
const MAY_LACK_ERASURES: ConsumerRejection =
    ConsumerRejection::Busy("the leader's replicator is catching up, and may lack an erasure: try again");
/// Maximum time that a scrape waits for the status of consumers.
const SCRAPE_WAIT: Duration = Duration::from_secs(2);
const START_LOOKUP_FAILED: ConsumerRejection =
    ConsumerRejection::Busy("the operation to start with cannot be looked up now: try again");
const START_DAMAGED: ConsumerRejection = ConsumerRejection::Busy(
    "the search for the operation to start with needs a damaged chunk: see 'raftctl explain'",
);

/// What the node knows about its log, as far as a call needs it.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::runtime) struct NodeLogHints {
    /// If the start of the request is a time, the operations up to this one are earlier.
    pub(in crate::runtime) before_start: Option<OperationIndex>,
    /// No earlier leader has appended an `$erase` after this operation.
    pub(in crate::runtime) last_possible_erasure: Option<OperationIndex>,
}

impl ConsumerRuntime {
    /// Serves a call that arrived at the leader when its commit index was `commit`.
    pub(in crate::runtime) async fn call(
        &self,
        caller: ConsumerCaller,
        request: Request,
        commit: OperationIndex,
        hints: NodeLogHints,
    ) -> Result<Response, ConsumerRejection> {
        let actions = AckActionCounts::of(&request);
        let mut call = new_call(caller, request, commit);
        // A start is looked up only if the core asks for it, which it does at most once. Most declarations find that their consumer
        // exists, and ignore the start.
        let mut response = loop {
            match self.call_core(call, hints).await? {
                ConsumerTaskReply::Response(answer) => break answer.take()?,
                ConsumerTaskReply::StartNeeded(search) => {
                    let found = timeout(START_WAIT, self.look_up_start(&search, hints.before_start)).await;
                    call = search.call;
                    call.start = Some(found.unwrap_or(Err(START_LOOKUP_FAILED)));
                }
            }
        };
        self.metrics.count_acknowledgements(&actions);
        self.add_retention(&mut response).await?;
        Ok(response)
    }

    /// Updates the metrics of each consumer. They are removed unless the node confirms, after the status was taken, that it is in contact
    /// with its cluster. A node that hangs cannot end the epoch, so its replicator would otherwise show outdated metrics.
    pub(in crate::runtime) async fn gather_metrics(&self) {
        let list = async {
            self.has_epoch().then_some(())?;
            let request = v1::ListConsumersRequest::default();
            let commit = *self.history.commits().borrow();
            let listed = self
                .call(
                    administrator(),
                    Request::List(request),
                    commit,
                    NodeLogHints::default(),
                )
                .await;
            match listed.ok()? {
                Response::List(list) if !list.consumers.is_empty() => {
                    self.handle.read_index().await.ok()?.ok()?;
                    self.has_epoch().then_some(list.consumers)
                }
                _ => None,
            }
        };
        let consumers = timeout(SCRAPE_WAIT, list).await.ok().flatten();
        self.metrics.publish(consumers.unwrap_or_default(), clock::wall());
    }

    pub(super) fn next_call(&self) -> ConsumerCallId {
        ConsumerCallId(self.last_call.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Waits briefly for an epoch. If none begins in time, the core rejects the call.
    async fn await_epoch(&self) {
        let state = *self.epoch.borrow();
        let may_begin = match state {
            ConsumerEpochReadiness::Awaited => true,
            ConsumerEpochReadiness::Begun => false,
            // A call that has just missed its epoch belongs to the next leader, and must not be blocked here.
            ConsumerEpochReadiness::Ended(at) => at.elapsed() >= EPOCH_WAIT,
        };
        if may_begin {
            let mut states = self.epoch.subscribe();
            let _ = timeout(
                EPOCH_WAIT,
                states.wait_for(|state| *state == ConsumerEpochReadiness::Begun),
            )
            .await;
        }
    }

    /// Holds a pull back until this replicator has the erasures from before its epoch. The leader responds to later erasures only once
    /// this replicator has them, so only the first pulls of an epoch wait.
    ///
    /// It does not wait for other operations: a full disk may take none until consumers have finished some, so that those can expire.
    async fn await_earlier_erasures(
        &self,
        commit: OperationIndex,
        hints: NodeLogHints,
    ) -> Result<(), ConsumerRejection> {
        let earlier = self.first_pull_commit.fetch_min(commit.0, Ordering::AcqRel);
        let last_erasure = hints.last_possible_erasure.unwrap_or(commit);
        let needed = commit.min(OperationIndex(earlier)).min(last_erasure);
        if *self.history.commits().borrow() >= needed || !self.handle.may_lack_erasure() {
            return Ok(());
        }
        match timeout(ERASURES_WAIT, self.history.wait_for_commit(needed)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ConsumerRejection::NotLeading),
            Err(_elapsed) => Err(MAY_LACK_ERASURES),
        }
    }

    /// Sends a call to the task, and waits for its reply.
    async fn call_core(
        &self,
        call: Box<ConsumerApiCall>,
        hints: NodeLogHints,
    ) -> Result<ConsumerTaskReply, ConsumerRejection> {
        let slot = Arc::clone(&self.arriving).try_acquire_owned();
        let slot = slot.map_err(|_| {
            ConsumerRejection::Busy("too many calls about consumers are arriving: try again later")
        })?;
        self.await_epoch().await;
        let id = self.next_call();
        let (reply, replied) = oneshot::channel();
        let pulled = match &call.request {
            Request::Pull(pull) => Some(pull.name.clone()),
            _ => None,
        };
        if pulled.is_some() {
            self.await_earlier_erasures(call.commit, hints).await?;
        }
        let cancel = PullCancelGuard::new(&self.events, pulled.is_some().then_some(id));
        let _ = self.events.send(ConsumerTaskEvent::Call(
            id,
            call,
            ConsumerCallResponder { reply, pulled },
            slot,
        ));
        let reply = replied.await;
        cancel.disarm();
        reply.map_err(|_task_has_ended| ConsumerRejection::NotLeading)
    }

    /// Finds the index of a call's start: the first operation at or after a time, or for "first" the oldest that any member keeps. A
    /// redelivery starts at its subject's first operation from its index on.
    async fn look_up_start(
        &self,
        ConsumerStartSearch { call, tags }: &ConsumerStartSearch,
        before_start: Option<OperationIndex>,
    ) -> Result<OperationIndex, ConsumerRejection> {
        if let Request::Redeliver(request) = &call.request {
            let selection = OperationSelection {
                subjects: SubjectSelection::Subject(request.subject.as_str().into()),
                tags: tags.clone(),
            };
            let from = OperationIndex(request.from_index);
            return self.first_redelivered(&selection, from, call.commit).await;
        }
        let time = match start_of(&call.request) {
            Some(At::TimeMicros(time)) => Some(UnixMicros(time)),
            _ => None,
        };
        match self
            .history
            .first_since(time.unwrap_or_default(), call.commit)
            .await
        {
            Ok(index) => Ok(index),
            // The operations that are gone do not matter if the start is "first", or if they are all earlier than the time.
            Err(LogQueryError::Gone { first }) if time.is_none() || Some(first - 1) <= before_start => {
                Ok(first)
            }
            Err(LogQueryError::Gone { first }) => Err(ConsumerRejection::OutOfRange {
                from: first - 1,
                first,
            }),
            Err(LogQueryError::Damaged) => Err(START_DAMAGED),
            Err(LogQueryError::Failed) => Err(START_LOOKUP_FAILED),
        }
    }

    async fn first_redelivered(
        &self,
        selection: &OperationSelection,
        from: OperationIndex,
        commit: OperationIndex,
    ) -> Result<OperationIndex, ConsumerRejection> {
        match self.history.first_selected(selection, from, commit).await {
            Ok(first) => first.ok_or(ConsumerRejection::NothingToRedeliver(from)),
            Err(LogQueryError::Gone { first }) => Err(ConsumerRejection::NotRetained(first)),
            Err(LogQueryError::Damaged) => Err(START_DAMAGED),
            Err(LogQueryError::Failed) => Err(START_LOOKUP_FAILED),
        }
    }

    /// Fills in `retention_used`, which only the log knows.
    async fn add_retention(&self, response: &mut Response) -> Result<(), ConsumerRejection> {
        let consumers = match response {
            Response::Declare(v1::DeclareConsumerResponse { consumer, .. })
            | Response::Get(v1::GetConsumerResponse { consumer })
            | Response::Pause(v1::PauseConsumerResponse { consumer })
            | Response::Resume(v1::ResumeConsumerResponse { consumer })
            | Response::Reset(v1::ResetConsumerResponse { consumer }) => consumer.as_mut_slice(),
            Response::List(list) => list.consumers.as_mut_slice(),
            _ => return Ok(()),
        };
        let now = clock::wall();
        let (oldest, behind): (Vec<_>, Vec<_>) = consumers
            .iter_mut()
            .filter_map(|consumer| Some((oldest_needed(consumer, now)?, consumer.status.as_mut()?)))
            .unzip();
        if behind.is_empty() || self.handle.status().retain_all {
            return Ok(());
        }
        let used = self.handle.retention_used(oldest).await;
        for (status, used) in behind
            .into_iter()
            .zip(used.map_err(|_| ConsumerRejection::NotLeading)?)
        {
            status.retention_used = if status.stalled() == ConsumerStall::OutOfRange {
                1.0
            } else {
                used
            };
        }
        Ok(())
    }
}

/// The index and the age of the oldest operation that is pending, scheduled or postponed. Retention counts the age from the operation's own time.
fn oldest_needed(consumer: &v1::Consumer, now: UnixMicros) -> Option<(OperationIndex, Duration)> {
    let status = consumer.status.as_ref()?;
    let delay = Duration::from_millis(consumer.settings.as_ref()?.delay_milliseconds());
    let pending = (status.oldest_pending_index, status.oldest_pending_time_micros);
    let scheduled = (status.next_scheduled_index, status.next_due_time_micros);
    let postponed = match status.oldest_postponed_time_micros {
        0 => (status.oldest_postponed_index, 0),
        time => (status.oldest_postponed_index, (UnixMicros(time) + delay).0),
    };
    let (index, due_time) = [pending, scheduled, postponed]
        .into_iter()
        .filter(|(index, _)| *index > 0)
        .min()?;
    let age = match due_time {
        // The time is unknown.
        0 => Duration::ZERO,
        due_time => now + delay - UnixMicros(due_time),
    };
    Some((OperationIndex(index), age))
}

pub(super) fn new_call(
    caller: ConsumerCaller,
    request: Request,
    commit: OperationIndex,
) -> Box<ConsumerApiCall> {
    Box::new(ConsumerApiCall {
        caller,
        request,
        commit,
        time: clock::wall(),
        start: None,
    })
}

/// The caller of the calls that this process makes itself.
pub(super) fn administrator() -> ConsumerCaller {
    ConsumerCaller {
        admin: true,
        views_all: true,
        ..Default::default()
    }
}
