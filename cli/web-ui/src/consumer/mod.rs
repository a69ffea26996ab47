//! The data of the page of a consumer: its status, its lag, its groups, its open queues, and the actions on them.

mod error_groups;
mod lag;
mod routes;
mod search;

use serde::{Deserialize, Serialize};

use crate::{cluster::UiHealthFinding, request::UiRequestError};
pub(crate) use routes::{ConsumerPageService, router};

/// Calls the leader about consumers.
pub trait UiConsumerSource: Send + Sync + 'static {
    /// Returns the name and the lag of each consumer.
    fn lags(&self) -> impl Future<Output = Result<Vec<(String, UiConsumerLag)>, UiRequestError>> + Send;

    /// Returns the settings and the status of a consumer.
    fn details(&self, name: &str) -> impl Future<Output = Result<UiConsumerDetails, UiRequestError>> + Send;

    /// Returns a page of the groups whose oldest pending operation is after this index.
    fn groups(
        &self,
        name: &str,
        after: u64,
    ) -> impl Future<Output = Result<UiGroupPage, UiRequestError>> + Send;

    /// Returns a page of open queues. It may also have queues in other states than the range asks for.
    fn queues(
        &self,
        range: &UiQueueRange,
    ) -> impl Future<Output = Result<UiQueuePage, UiRequestError>> + Send;

    /// Carries out an action, and returns the number of queues that it has changed. Must have a time limit.
    fn act(
        &self,
        name: &str,
        action: UiConsumerAction,
    ) -> impl Future<Output = Result<u32, UiRequestError>> + Send;
}

/// Whether visitors may change consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UiActionPolicy {
    /// Every action is rejected.
    ReadOnly,
    /// Every visitor acts with the permissions of the source.
    Allowed,
}

/// A change of a consumer. It names each of its queues, so it affects none that the visitor has not seen.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
pub enum UiConsumerAction {
    /// Resumes queues that are parked or wait.
    Retry {
        /// The queues.
        subjects: Vec<String>,
    },
    /// Counts operations as done.
    Drop {
        /// The next operation of each queue, as it was shown.
        indexes: Vec<u64>,
    },
    /// Delivers operations of a subject again.
    Redeliver {
        /// The queue.
        subject: String,
        /// The first index that comes again.
        from: u64,
    },
    /// Gives no new leases.
    Pause,
    /// Ends a pause.
    Resume,
}

/// The settings and the status of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiConsumerDetails {
    /// The object of the HTTP API.
    pub consumer: serde_json::Value,
    /// When a worker has last pulled, in words.
    pub last_pull: String,
    /// Its problems, the most important first.
    pub findings: Vec<UiHealthFinding>,
    /// Its present lag.
    pub lag: UiConsumerLag,
}

/// How far a consumer or a group is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiConsumerLag {
    /// Operations that are due and not done; `None` until they are counted.
    pub pending: Option<u64>,
    /// The age of the oldest of them: 0 if there is none, and `None` if its time is unknown.
    pub age_milliseconds: Option<u64>,
}

/// Groups with pending operations, by the oldest of these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UiGroupPage {
    /// The groups.
    pub groups: Vec<UiConsumerGroup>,
    /// The index after which the list continues; `None` at its end.
    pub next: Option<u64>,
}

/// A group with pending operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UiConsumerGroup {
    /// The text with which its subjects begin; empty for the subjects that are too short for that.
    pub name: String,
    /// Higher ones go first.
    pub priority: i32,
    /// How far it is behind.
    #[serde(flatten)]
    pub lag: UiConsumerLag,
    /// Its oldest pending operation.
    pub oldest_pending_index: u64,
    /// The number of its leases that run.
    pub leased: u32,
    /// The reason why it waits, as in the HTTP API.
    pub wait: Option<&'static str>,
}

/// Selects the queues of one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UiQueueRange {
    /// The name of the consumer.
    pub consumer: String,
    /// `None` for all.
    pub state: Option<UiQueueState>,
    /// Only queues with a higher next index.
    pub after: u64,
    /// The number of queues.
    pub limit: u32,
}

/// The state of an open queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UiQueueState {
    /// It waits for a worker.
    #[default]
    Ready,
    /// A worker has it.
    Leased,
    /// It waits for its next attempt, and is not postponed.
    Waiting,
    /// A worker has asked it to wait. The API counts it as waiting.
    Postponed,
    /// It waits for a retry or a drop.
    Parked,
}

/// Open queues, by their next index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiQueuePage {
    /// The queues.
    pub queues: Vec<UiOpenQueue>,
    /// The index after which the list continues; `None` at its end.
    pub next: Option<u64>,
}

/// An open queue. Its times are Unix times in microseconds, or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiOpenQueue {
    /// Empty if it has none.
    pub subject: String,
    /// Its next operation.
    pub index: u64,
    /// Its state.
    pub state: UiQueueState,
    /// Failed attempts of that operation.
    pub attempts: u32,
    /// Postponements since its last progress.
    pub postponements: u32,
    /// Empty if none is known.
    pub error: String,
    /// The worker that has its lease, if that has a name.
    pub worker: String,
    /// When the lease began.
    pub leased_since_micros: u64,
    /// When its wait ends.
    pub next_attempt_micros: u64,
}
