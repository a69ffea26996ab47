//! Consumers, queues, groups and leases in JSON, as the HTTP API and `raftctl` show them.

use std::collections::BTreeMap;
use std::ops::Not;

#[cfg(test)]
use schemars::JsonSchema;
use serde::Serialize;

use super::consumer_values::{ConsumerStartJson, DurationJson};
use super::operations::LoggedOperationJson;
use crate::json::TimestampJson;
#[cfg(test)]
use crate::openapi::schemas;

/// The settings and the status of a consumer. ready, leased, waiting, parked, failing and `unserved_queues` are numbers of open queues.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ConsumerInfo"))]
pub struct ConsumerJson<'a> {
    /// The name of the consumer.
    pub name: &'a str,
    #[serde(flatten)]
    pub(crate) filter: ConsumerFilterJson<'a>,
    pub(crate) order: &'a str,
    #[cfg_attr(test, schemars(with = "ConsumerStartJson"))]
    pub(crate) start: Option<ConsumerStartJson>,
    pub(crate) lease_timeout: DurationJson,
    pub(crate) backoff_min: DurationJson,
    pub(crate) backoff_max: DurationJson,
    pub(crate) max_attempts: u32,
    /// null without a limit.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) attempt_timeout: Option<DurationJson>,
    /// null without a delay.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) delay: Option<DurationJson>,
    /// null without a limit.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) max_leases: Option<u32>,
    /// null without a limit.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) max_rate: Option<&'a str>,
    pub(crate) owner: &'a str,
    /// Operations up to this index are done, except those in open queues and in the backlogs of groups.
    pub(crate) position: u64,
    /// The number of operations that are due and not done; null until they are counted.
    pub(crate) pending: Option<u64>,
    /// As pending, without the operations of parked queues.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) pending_unparked: Option<u64>,
    /// The figure for autoscalers: as `pending_unparked`, without postponed queues, and at most what the limits let run at a time.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) pending_runnable: Option<u64>,
    /// The limit that holds operations back: null, `max_leases`, `max_rate` or `max_leases_per_group`. Expect further values.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) limited_by: Option<&'a str>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) oldest_pending_index: Option<u64>,
    /// When it became due; null without a pending operation, or if its time is unknown.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    pub(crate) oldest_pending_time: TimestampJson,
    pub(crate) ready: u32,
    pub(crate) leased: u32,
    pub(crate) waiting: u32,
    pub(crate) parked: u32,
    /// The number of waiting queues that are postponed.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponed: u32,
    /// The postponed queue with the lowest index.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) oldest_postponed: Option<ConsumerQueueJson<'a>>,
    /// The queue with the lowest index that waits after a nack with a delay and without an error.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) oldest_delayed: Option<ConsumerQueueJson<'a>>,
    pub(crate) waiting_pulls: u32,
    /// null if nobody has pulled from this leader.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    pub(crate) last_pull_time: TimestampJson,
    /// null, `OUT_OF_RANGE`, `CHUNK_DAMAGED` or `TOO_MANY_QUEUES`. Expect further values.
    pub(crate) stalled: Option<&'a str>,
    /// Queues that are not parked, and have attempts, an error or `waits_for`.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) failing: u32,
    /// The failing queue with the lowest index.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) oldest_failing: Option<ConsumerQueueJson<'a>>,
    /// The queue whose lease has run longest.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) longest_leased: Option<ConsumerQueueJson<'a>>,
    /// Ready queues that none of the present workers has in its filter.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) unserved_queues: u32,
    /// The places that this consumer takes in the pool of open queues, beyond its share. It may take four fifths of the pool.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) pooled_queues: u32,
    /// The places that all consumers take in the pool.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) pool_used: u32,
    /// The places that the pool has; 0 while it is closed.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) pool_size: u32,
    /// The entries of the filter that none of the present workers has; null if there are none, or no workers.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) unserved: Option<ConsumerFilterJson<'a>>,
    /// The number of operations that wait for the delay; null until they are counted.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) scheduled: Option<u64>,
    /// When the first scheduled operation is due. It may be null while others are pending.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) next_due_time: TimestampJson,
    /// A shorter delay that waits for the end of a deployment.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) requested_delay: Option<DurationJson>,
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) paused: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<ConsumerSubjectProgressJson<'a>>,
    /// The alternatives of tags, of which an operation has to match one; absent if the consumer has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Vec<Vec<&'a str>>,
    /// The number of segments that the subjects of a group share; 0 without groups.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) group_depth: u32,
    /// The priorities of groups, by prefix.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) priorities: &'a BTreeMap<String, i32>,
    /// 0 without a limit.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) max_leases_per_group: u32,
    /// The number of groups with a backlog that the position has passed.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) backlogged_groups: u32,
    /// There is no room for a further group, so later groups wait, whatever their priority. Nothing is lost.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) too_many_groups: bool,
}

/// Entries of the filter of a consumer.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "FilterEntries"))]
pub(crate) struct ConsumerFilterJson<'a> {
    pub(crate) subjects: &'a [String],
    pub(crate) prefixes: &'a [String],
}

/// An open queue.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "OpenQueue"))]
pub struct ConsumerQueueJson<'a> {
    pub(crate) subject: &'a str,
    /// Its next operation.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) index: u64,
    /// ready, leased, waiting or parked. Expect further values.
    pub(crate) state: &'a str,
    /// Failed attempts.
    pub(crate) attempts: u32,
    /// The error of the last failed attempt, or what blocks its worker, or empty.
    pub(crate) error: &'a str,
    /// Of a leased queue: the name of its worker, if that has one.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) worker: Option<&'a str>,
    /// Of a leased queue: when the lease began.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) leased_since: TimestampJson,
    /// A worker whose lease was ended by `attempt_timeout` or by force. Until it reports on that lease, only others get the queue.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) waits_for: Option<&'a str>,
    /// Its leases have expired at least twice in a row, so its operation may kill workers.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) suspect: bool,
    /// The queue waits because a worker has postponed it.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponed: bool,
    /// The number of postponements since the queue last made progress or was retried.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponements: u32,
    /// Of a waiting queue: when its wait ends.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) next_attempt_time: TimestampJson,
    /// true if no member has its next operation; otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) out_of_range: bool,
}

/// How far a consumer is with the subject that the request names.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "SubjectProgress"))]
pub struct ConsumerSubjectProgressJson<'a> {
    /// done, scheduled, behind, ready, leased, waiting or parked. Expect further values.
    pub state: &'static str,
    /// The first operation that is not done.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) index: Option<u64>,
    pub(crate) attempts: u32,
    pub(crate) error: &'a str,
    /// The worker that has the lease, or whose attempt has failed last.
    pub(crate) worker: Option<&'a str>,
    /// When a scheduled operation is due.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    pub(crate) due_time: TimestampJson,
    /// The queue waits because a worker has postponed it.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponed: bool,
    /// The number of postponements since the queue last made progress or was retried.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponements: u32,
    /// Of a waiting queue: when its wait ends.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) next_attempt_time: TimestampJson,
    /// No member keeps the operations from the index on.
    pub(crate) out_of_range: bool,
    /// The group of the subject; absent if the consumer has no groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<&'a str>,
    /// The reason why the group waits: limit or priority; otherwise absent. Expect further values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group_wait: Option<&'static str>,
}

/// A group of subjects that has pending operations.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ConsumerGroup"))]
pub(crate) struct ConsumerGroupJson<'a> {
    /// The segments that its subjects share, such as jobs/acme/; empty for the subjects that have fewer than `group_depth`.
    pub(crate) group: &'a str,
    pub(crate) priority: i32,
    /// The number of its operations that the position of the consumer has passed, and that are not done; null until they are counted.
    pub(crate) pending: Option<u64>,
    pub(crate) oldest_pending_index: u64,
    /// When that operation became due; null if its time is not known yet.
    #[cfg_attr(test, schemars(schema_with = "TimestampJson::json_schema"))]
    pub(crate) oldest_pending_time: TimestampJson,
    /// The number of its leases that run.
    pub(crate) leased: u32,
    /// The reason why the group waits, besides the turns of others: null, limit or priority. Expect further values.
    pub(crate) wait: Option<&'static str>,
}

/// The next operations of a queue, which one worker may handle.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Lease"))]
pub(crate) struct ConsumerLeaseJson<'a> {
    pub(crate) token: &'a str,
    /// The queue; empty for operations without a subject, and with the order log.
    pub(crate) subject: &'a str,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) attempt: u32,
    /// The number of postponements since the queue last made progress or was retried.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) postponements: u32,
    /// The lease expires after this time, unless it is extended.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) lease_timeout: DurationJson,
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) operations: Vec<LoggedOperationJson<'a>>,
}

/// The consumers, by name.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ConsumerList"))]
pub(crate) struct ConsumerListJson<'a> {
    pub(crate) consumers: Vec<ConsumerJson<'a>>,
}

/// The leases of a pull.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "LeaseList"))]
pub(crate) struct ConsumerLeaseListJson<'a> {
    pub(crate) leases: Vec<ConsumerLeaseJson<'a>>,
}

/// A page of open queues.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "QueueList"))]
pub(crate) struct ConsumerQueueListJson<'a> {
    pub(crate) queues: Vec<ConsumerQueueJson<'a>>,
    /// true if further queues follow the last index; otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) more: bool,
}

/// A page of groups.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "GroupList"))]
pub struct ConsumerGroupListJson<'a> {
    pub(crate) groups: Vec<ConsumerGroupJson<'a>>,
    /// Whether further groups follow the last `oldest_pending_index`.
    pub(crate) more: bool,
}

/// The tokens of the acknowledgements that had no effect.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "LostTokens"))]
pub(crate) struct LostLeaseTokensJson<'a> {
    pub(crate) lost: &'a [String],
    /// false if the postponements of the request have counted as failed attempts, as a leader of version 0.5.0 may do; otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) postponed: Option<bool>,
}

/// The effect of a command.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "QueueCount"))]
pub(crate) struct AffectedQueueCountJson {
    /// The number of queues that the command has changed.
    pub(crate) queues: u32,
}
