//! Turns the responses of the service into those of the model.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use raftlog_proto::rate::OperationRate;
use raftlog_proto::v1::{self, consumer_answer::Response as ConsumerResponse};

use crate::json::{self, TimestampJson, unless_empty};
use crate::model::consumer_responses::{
    AffectedQueueCountJson, ConsumerFilterJson, ConsumerGroupJson, ConsumerGroupListJson, ConsumerJson,
    ConsumerLeaseJson, ConsumerLeaseListJson, ConsumerListJson, ConsumerQueueJson, ConsumerQueueListJson,
    ConsumerSubjectProgressJson, LostLeaseTokensJson,
};
use crate::model::consumer_values::{ConsumerStartJson, DurationJson};
use crate::model::endpoints;
use crate::model::operations::LoggedOperationJson;
use crate::model::route::TypedApiRoute;

/// `postponements` is their number in the request.
pub(super) fn response(response: &ConsumerResponse, postponements: usize) -> Response {
    let ok = StatusCode::OK;
    let count = |queues| AffectedQueueCountJson { queues };
    match response {
        ConsumerResponse::Declare(it) => {
            let status = if it.created { StatusCode::CREATED } else { ok };
            consumer(&endpoints::DECLARE_CONSUMER, status, it.consumer.as_ref())
        }
        ConsumerResponse::Get(it) => consumer(&endpoints::GET_CONSUMER, ok, it.consumer.as_ref()),
        ConsumerResponse::Reset(it) => consumer(&endpoints::RESET_CONSUMER, ok, it.consumer.as_ref()),
        ConsumerResponse::Pause(it) => consumer(&endpoints::PAUSE_CONSUMER, ok, it.consumer.as_ref()),
        ConsumerResponse::Resume(it) => consumer(&endpoints::RESUME_CONSUMER, ok, it.consumer.as_ref()),
        ConsumerResponse::Delete(_) => StatusCode::NO_CONTENT.into_response(),
        ConsumerResponse::Acknowledge(it) => {
            let postponed = (postponements > 0 && !it.postponed).then_some(false);
            endpoints::ACKNOWLEDGE_LEASES.response(
                ok,
                &LostLeaseTokensJson {
                    lost: &it.lost,
                    postponed,
                },
            )
        }
        ConsumerResponse::Retry(it) => endpoints::RETRY_QUEUES.response(ok, &count(it.queues)),
        ConsumerResponse::Drop(it) => endpoints::DROP_OPERATIONS.response(ok, &count(it.queues)),
        ConsumerResponse::Redeliver(it) => endpoints::REDELIVER.response(ok, &count(it.queues)),
        ConsumerResponse::List(it) => {
            let consumers = it.consumers.iter().map(ConsumerJson::of).collect();
            endpoints::LIST_CONSUMERS.response(ok, &ConsumerListJson { consumers })
        }
        ConsumerResponse::Pull(it) => {
            let timeout = DurationJson(it.lease_timeout_milliseconds);
            let leases = it
                .leases
                .iter()
                .map(|lease| ConsumerLeaseJson::of(lease, timeout))
                .collect();
            endpoints::PULL_LEASES.response(ok, &ConsumerLeaseListJson { leases })
        }
        ConsumerResponse::Queues(it) => {
            let list = ConsumerQueueListJson {
                queues: it.queues.iter().map(ConsumerQueueJson::of).collect(),
                more: it.more,
            };
            endpoints::LIST_QUEUES.response(ok, &list)
        }
        ConsumerResponse::Groups(it) => endpoints::LIST_GROUPS.response(ok, &ConsumerGroupListJson::of(it)),
    }
}

fn consumer<'a, B>(
    endpoint: &TypedApiRoute<B, ConsumerJson<'a>>,
    status: StatusCode,
    consumer: Option<&'a v1::Consumer>,
) -> Response {
    match consumer {
        Some(consumer) => endpoint.response(status, &ConsumerJson::of(consumer)),
        None => json::response(status, &()),
    }
}

impl<'a> ConsumerLeaseJson<'a> {
    fn of(lease: &'a v1::Lease, lease_timeout: DurationJson) -> Self {
        Self {
            token: &lease.token,
            subject: &lease.subject,
            attempt: lease.attempt,
            postponements: lease.postponements,
            lease_timeout,
            operations: lease.operations.iter().map(LoggedOperationJson::leased).collect(),
        }
    }
}

impl<'a> ConsumerFilterJson<'a> {
    fn of(filter: &'a v1::ConsumerFilter) -> Self {
        Self {
            subjects: &filter.subjects,
            prefixes: &filter.prefixes,
        }
    }
}

impl<'a> ConsumerJson<'a> {
    /// The JSON of a consumer.
    pub fn of(consumer: &'a v1::Consumer) -> Self {
        static NO_SETTINGS: LazyLock<v1::ConsumerSettings> = LazyLock::new(v1::ConsumerSettings::default);
        static NO_PRIORITIES: BTreeMap<String, i32> = BTreeMap::new();
        let settings = consumer.settings.as_ref().unwrap_or(&NO_SETTINGS);
        let status = consumer.status.unwrap_or_default();
        let causes = consumer.causes.as_ref();
        let alternatives = settings.tags.iter().flat_map(|tags| &tags.alternatives);
        let order = match settings.order() {
            v1::ConsumerOrder::Log => "log",
            v1::ConsumerOrder::Subject | v1::ConsumerOrder::Unspecified => "subject",
        };
        let stalled = match status.stalled() {
            v1::ConsumerStall::Unspecified => status.chunk_damaged.then_some("CHUNK_DAMAGED"),
            v1::ConsumerStall::OutOfRange => Some("OUT_OF_RANGE"),
            v1::ConsumerStall::TooManyQueues => Some("TOO_MANY_QUEUES"),
        };
        Self {
            name: &consumer.name,
            filter: settings.filter.as_ref().map_or_default(ConsumerFilterJson::of),
            order,
            start: settings.start.and_then(ConsumerStartJson::of),
            lease_timeout: DurationJson(settings.lease_timeout_milliseconds()),
            backoff_min: DurationJson(settings.backoff_min_milliseconds()),
            backoff_max: DurationJson(settings.backoff_max_milliseconds()),
            max_attempts: settings.max_attempts(),
            attempt_timeout: unless_zero(settings.attempt_timeout_milliseconds()).map(DurationJson),
            delay: unless_zero(settings.delay_milliseconds()).map(DurationJson),
            max_leases: settings.max_leases.filter(|slots| *slots > 0),
            max_rate: settings
                .max_rate
                .as_deref()
                .filter(|rate| *rate != OperationRate::UNLIMITED),
            owner: settings.owner(),
            position: status.position,
            pending: status.pending,
            pending_unparked: status.pending_unparked,
            pending_runnable: status.pending_runnable,
            limited_by: status.limited_by().setting(),
            oldest_pending_index: unless_zero(status.oldest_pending_index),
            oldest_pending_time: TimestampJson(status.oldest_pending_time_micros),
            ready: status.ready,
            leased: status.leased,
            waiting: status.waiting,
            parked: status.parked,
            postponed: status.postponed,
            oldest_postponed: causes
                .and_then(|it| it.oldest_postponed.as_ref())
                .map(ConsumerQueueJson::of),
            oldest_delayed: causes
                .and_then(|it| it.oldest_delayed.as_ref())
                .map(ConsumerQueueJson::of),
            waiting_pulls: status.waiting_pulls,
            last_pull_time: TimestampJson(status.last_pull_time_micros),
            stalled,
            failing: status.failing,
            oldest_failing: causes
                .and_then(|it| it.oldest_failing.as_ref())
                .map(ConsumerQueueJson::of),
            longest_leased: causes
                .and_then(|it| it.longest_leased.as_ref())
                .map(ConsumerQueueJson::of),
            unserved_queues: status.unserved_queues,
            pooled_queues: status.pooled_queues,
            pool_used: status.pool_used,
            pool_size: status.pool_size,
            unserved: causes
                .and_then(|it| it.unserved.as_ref())
                .map(ConsumerFilterJson::of),
            scheduled: status.scheduled,
            next_due_time: TimestampJson(status.next_due_time_micros),
            requested_delay: status.requested_delay_milliseconds.map(DurationJson),
            paused: status.paused,
            queue: consumer.queue.as_ref().map(ConsumerSubjectProgressJson::of),
            tags: alternatives.map(|tags| tags.split(',').collect()).collect(),
            group_depth: settings.group_depth(),
            priorities: settings
                .priorities
                .as_ref()
                .map_or(&NO_PRIORITIES, |it| &it.by_prefix),
            max_leases_per_group: settings.max_leases_per_group(),
            backlogged_groups: status.backlogged_groups,
            too_many_groups: status.too_many_groups,
        }
    }
}

impl<'a> ConsumerQueueJson<'a> {
    /// The JSON of an open queue.
    pub fn of(queue: &'a v1::Queue) -> Self {
        let state = match queue.state() {
            v1::QueueState::Ready => "ready",
            v1::QueueState::Leased => "leased",
            v1::QueueState::Waiting => "waiting",
            v1::QueueState::Parked => "parked",
            // A state of a later version.
            v1::QueueState::Unspecified => "unknown",
        };
        Self {
            subject: &queue.subject,
            index: queue.index,
            state,
            attempts: queue.attempts,
            error: &queue.error,
            worker: unless_empty(&queue.worker),
            leased_since: TimestampJson(queue.leased_since_micros),
            waits_for: unless_empty(&queue.waits_for),
            suspect: queue.suspect,
            postponed: queue.postponed,
            postponements: queue.postponements,
            next_attempt_time: TimestampJson(queue.next_attempt_time_micros),
            out_of_range: queue.out_of_range,
        }
    }
}

impl<'a> ConsumerSubjectProgressJson<'a> {
    /// The JSON of a consumer's progress with one subject.
    pub fn of(progress: &'a v1::SubjectProgress) -> Self {
        let state = match progress.state() {
            v1::SubjectState::Ready => "ready",
            v1::SubjectState::Leased => "leased",
            v1::SubjectState::Waiting => "waiting",
            v1::SubjectState::Parked => "parked",
            v1::SubjectState::Done => "done",
            v1::SubjectState::Scheduled => "scheduled",
            v1::SubjectState::Behind => "behind",
            // A state of a later version.
            v1::SubjectState::Unspecified => "unknown",
        };
        Self {
            state,
            index: unless_zero(progress.index),
            attempts: progress.attempts,
            error: &progress.error,
            worker: unless_empty(&progress.worker),
            due_time: TimestampJson(progress.due_time_micros),
            postponed: progress.postponed,
            postponements: progress.postponements,
            next_attempt_time: TimestampJson(progress.next_attempt_time_micros),
            out_of_range: progress.out_of_range,
            group: progress.group.as_deref(),
            group_wait: progress.group_wait().name(),
        }
    }
}

impl<'a> ConsumerGroupListJson<'a> {
    /// The JSON of a page of groups.
    pub fn of(page: &'a v1::ListGroupsResponse) -> Self {
        Self {
            groups: page.groups.iter().map(ConsumerGroupJson::of).collect(),
            more: page.more,
        }
    }
}

impl<'a> ConsumerGroupJson<'a> {
    fn of(group: &'a v1::Group) -> Self {
        Self {
            group: &group.name,
            priority: group.priority,
            pending: group.pending,
            oldest_pending_index: group.oldest_pending_index,
            oldest_pending_time: TimestampJson(group.oldest_pending_time_micros),
            leased: group.leased,
            wait: group.wait().name(),
        }
    }
}

fn unless_zero(number: u64) -> Option<u64> {
    (number > 0).then_some(number)
}
