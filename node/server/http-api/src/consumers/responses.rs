//! Consumers, queues and leases in JSON.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use raftlog_proto::v1::{self, consumer_answer::Response as ConsumerResponse};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::json;

use super::values::{ConsumerStartJson, DurationJson};
use crate::json::{self, TimestampJson};

/// The settings and the status of a consumer in one object, as the HTTP API and `raftctl` show them.
#[derive(Debug, Clone, Copy)]
pub struct ConsumerJson<'a>(pub &'a v1::Consumer);

/// An open queue, as the HTTP API and `raftctl` show it.
#[derive(Debug, Clone, Copy)]
pub struct QueueJson<'a>(pub &'a v1::Queue);

/// How far a consumer is with one subject, as the HTTP API and `raftctl` show it.
#[derive(Debug, Clone, Copy)]
pub struct SubjectProgressJson<'a>(pub &'a v1::SubjectProgress);

struct OperationJson<'a>(&'a v1::LoggedOperation);

#[derive(Serialize)]
struct LeaseJson<'a> {
    token: &'a str,
    subject: &'a str,
    attempt: u32,
    lease_timeout: DurationJson,
    operations: Vec<OperationJson<'a>>,
}

#[derive(Serialize)]
struct FilterJson<'a> {
    subjects: &'a [String],
    prefixes: &'a [String],
}

/// The responses that have lists. Unlike `json!`, they keep the order of members, and copy nothing.
#[derive(Serialize)]
#[serde(untagged)]
enum ConsumerListJson<'a> {
    Consumers {
        consumers: Vec<ConsumerJson<'a>>,
    },
    Leases {
        leases: Vec<LeaseJson<'a>>,
    },
    Queues {
        queues: Vec<QueueJson<'a>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        more: Option<bool>,
    },
}

pub(super) fn response(answer: &ConsumerResponse) -> Response {
    let ok = StatusCode::OK;
    let consumer = |status, consumer: &Option<v1::Consumer>| {
        json::response(status, &consumer.as_ref().map(ConsumerJson))
    };
    let list = match answer {
        ConsumerResponse::Declare(it) if it.created => return consumer(StatusCode::CREATED, &it.consumer),
        ConsumerResponse::Declare(it) => return consumer(ok, &it.consumer),
        ConsumerResponse::Get(it) => return consumer(ok, &it.consumer),
        ConsumerResponse::Reset(it) => return consumer(ok, &it.consumer),
        ConsumerResponse::Pause(it) => return consumer(ok, &it.consumer),
        ConsumerResponse::Resume(it) => return consumer(ok, &it.consumer),
        ConsumerResponse::Delete(_) => return StatusCode::NO_CONTENT.into_response(),
        ConsumerResponse::Acknowledge(it) => return json::response(ok, &json!({"lost": it.lost})),
        ConsumerResponse::Retry(it) => return json::response(ok, &json!({"queues": it.queues})),
        ConsumerResponse::Drop(it) => return json::response(ok, &json!({"queues": it.queues})),
        ConsumerResponse::Redeliver(it) => return json::response(ok, &json!({"queues": it.queues})),
        ConsumerResponse::List(it) => ConsumerListJson::Consumers {
            consumers: it.consumers.iter().map(ConsumerJson).collect(),
        },
        ConsumerResponse::Pull(it) => ConsumerListJson::Leases {
            leases: it
                .leases
                .iter()
                .map(|lease| LeaseJson::of(lease, DurationJson(it.lease_timeout_milliseconds)))
                .collect(),
        },
        ConsumerResponse::Queues(it) => ConsumerListJson::Queues {
            queues: it.queues.iter().map(QueueJson).collect(),
            more: it.more.then_some(true),
        },
    };
    json::response(ok, &list)
}

impl<'a> LeaseJson<'a> {
    fn of(lease: &'a v1::Lease, lease_timeout: DurationJson) -> Self {
        Self {
            token: &lease.token,
            subject: &lease.subject,
            attempt: lease.attempt,
            lease_timeout,
            operations: lease.operations.iter().map(OperationJson).collect(),
        }
    }
}

impl Serialize for OperationJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("id", &format_args!("{}-{}", self.0.index, self.0.time_micros))?;
        json::add_operation(&mut object, self.0)?;
        object.end()
    }
}

impl Serialize for ConsumerJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let settings = self.0.settings.clone().unwrap_or_default();
        let status = self.0.status.unwrap_or_default();
        let order = match settings.order() {
            v1::ConsumerOrder::Log => "log",
            v1::ConsumerOrder::Subject | v1::ConsumerOrder::Unspecified => "subject",
        };
        let stalled = match status.stalled() {
            v1::ConsumerStall::Unspecified => status.chunk_damaged.then_some("CHUNK_DAMAGED"),
            v1::ConsumerStall::OutOfRange => Some("OUT_OF_RANGE"),
            v1::ConsumerStall::TooManyQueues => Some("TOO_MANY_QUEUES"),
        };
        let filter = settings.filter.clone().unwrap_or_default();
        let attempt_timeout = settings
            .attempt_timeout_milliseconds
            .filter(|timeout| *timeout > 0);
        let delay = settings.delay_milliseconds.filter(|delay| *delay > 0);
        let causes = self.0.causes.clone().unwrap_or_default();
        let unserved = causes.unserved.as_ref().map(|entries| FilterJson {
            subjects: &entries.subjects,
            prefixes: &entries.prefixes,
        });
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("name", &self.0.name)?;
        object.serialize_entry("subjects", &filter.subjects)?;
        object.serialize_entry("prefixes", &filter.prefixes)?;
        object.serialize_entry("order", order)?;
        object.serialize_entry("start", &settings.start.and_then(ConsumerStartJson::of))?;
        object.serialize_entry(
            "lease_timeout",
            &DurationJson(settings.lease_timeout_milliseconds()),
        )?;
        object.serialize_entry("backoff_min", &DurationJson(settings.backoff_min_milliseconds()))?;
        object.serialize_entry("backoff_max", &DurationJson(settings.backoff_max_milliseconds()))?;
        object.serialize_entry("max_attempts", &settings.max_attempts())?;
        object.serialize_entry("attempt_timeout", &attempt_timeout.map(DurationJson))?;
        object.serialize_entry("delay", &delay.map(DurationJson))?;
        object.serialize_entry("owner", settings.owner())?;
        object.serialize_entry("position", &status.position)?;
        object.serialize_entry("pending", &status.pending)?;
        object.serialize_entry("pending_unparked", &status.pending_unparked)?;
        let oldest = Some(status.oldest_pending_index).filter(|index| *index > 0);
        object.serialize_entry("oldest_pending_index", &oldest)?;
        object.serialize_entry(
            "oldest_pending_time",
            &TimestampJson(status.oldest_pending_time_micros),
        )?;
        object.serialize_entry("ready", &status.ready)?;
        object.serialize_entry("leased", &status.leased)?;
        object.serialize_entry("waiting", &status.waiting)?;
        object.serialize_entry("parked", &status.parked)?;
        object.serialize_entry("waiting_pulls", &status.waiting_pulls)?;
        object.serialize_entry("last_pull_time", &TimestampJson(status.last_pull_time_micros))?;
        object.serialize_entry("stalled", &stalled)?;
        object.serialize_entry("failing", &status.failing)?;
        object.serialize_entry("oldest_failing", &causes.oldest_failing.as_ref().map(QueueJson))?;
        object.serialize_entry("longest_leased", &causes.longest_leased.as_ref().map(QueueJson))?;
        object.serialize_entry("unserved_queues", &status.unserved_queues)?;
        object.serialize_entry("unserved", &unserved)?;
        object.serialize_entry("scheduled", &status.scheduled)?;
        object.serialize_entry("next_due_time", &TimestampJson(status.next_due_time_micros))?;
        object.serialize_entry(
            "requested_delay",
            &status.requested_delay_milliseconds.map(DurationJson),
        )?;
        object.serialize_entry("paused", &status.paused)?;
        if let Some(queue) = &self.0.queue {
            object.serialize_entry("queue", &SubjectProgressJson(queue))?;
        }
        object.end()
    }
}

impl Serialize for QueueJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let state = match self.0.state() {
            v1::QueueState::Ready => "ready",
            v1::QueueState::Leased => "leased",
            v1::QueueState::Waiting => "waiting",
            v1::QueueState::Parked => "parked",
            // A state of a later version.
            v1::QueueState::Unspecified => "unknown",
        };
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("subject", &self.0.subject)?;
        object.serialize_entry("index", &self.0.index)?;
        object.serialize_entry("state", state)?;
        object.serialize_entry("attempts", &self.0.attempts)?;
        object.serialize_entry("error", &self.0.error)?;
        object.serialize_entry("worker", &unless_empty(&self.0.worker))?;
        object.serialize_entry("leased_since", &TimestampJson(self.0.leased_since_micros))?;
        object.serialize_entry("waits_for", &unless_empty(&self.0.waits_for))?;
        object.serialize_entry("suspect", &self.0.suspect)?;
        if self.0.out_of_range {
            object.serialize_entry("out_of_range", &true)?;
        }
        object.end()
    }
}

impl SubjectProgressJson<'_> {
    /// The value of the field `state`.
    pub fn state_name(&self) -> &'static str {
        match self.0.state() {
            v1::SubjectState::Ready => "ready",
            v1::SubjectState::Leased => "leased",
            v1::SubjectState::Waiting => "waiting",
            v1::SubjectState::Parked => "parked",
            v1::SubjectState::Done => "done",
            v1::SubjectState::Scheduled => "scheduled",
            v1::SubjectState::Behind => "behind",
            // A state of a later version.
            v1::SubjectState::Unspecified => "unknown",
        }
    }
}

impl Serialize for SubjectProgressJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("state", self.state_name())?;
        object.serialize_entry("index", &Some(self.0.index).filter(|index| *index > 0))?;
        object.serialize_entry("attempts", &self.0.attempts)?;
        object.serialize_entry("error", &self.0.error)?;
        object.serialize_entry("worker", &unless_empty(&self.0.worker))?;
        object.serialize_entry("due_time", &TimestampJson(self.0.due_time_micros))?;
        object.serialize_entry("out_of_range", &self.0.out_of_range)?;
        object.end()
    }
}

fn unless_empty(name: &str) -> Option<&str> {
    (!name.is_empty()).then_some(name)
}
