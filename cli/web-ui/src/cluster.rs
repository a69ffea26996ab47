//! The state of a cluster, as the web UI reads it.

use std::collections::BTreeMap;

use serde::Serialize;

/// The state of a cluster at a moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiClusterState {
    /// The name by which the user knows the cluster, if any.
    pub name: Option<String>,
    /// The cluster's ID; `None` if no member responds.
    pub id: Option<String>,
    /// Submissions wait or are rejected, or no majority of the voters is ready.
    pub unavailable: bool,
    /// Node number; `None` without a leader.
    pub leader: Option<u32>,
    /// The latest term that a member knows.
    pub term: u64,
    /// Number of voters.
    pub voters: usize,
    /// Duration of a read that includes all acknowledged operations; `None` if there was no response in time.
    pub read_microseconds: Option<u64>,
    /// By node number.
    pub members: Vec<UiMember>,
    /// The latest committed operations, the newest first.
    pub operations: Vec<UiOperation>,
    /// The reason if operations cannot be read, such as a missing permission.
    pub unreadable: Option<String>,
    /// By name.
    pub consumers: Vec<UiConsumer>,
    /// A sentence without its period, if the consumers could not be checked.
    pub consumers_unchecked: Option<String>,
    /// The problems, the most important first.
    pub findings: Vec<UiHealthFinding>,
}

/// A consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiConsumer {
    /// Its name.
    pub name: String,
    /// Its status in one line.
    pub summary: String,
    /// Whether a finding is about it.
    pub has_problem: bool,
    /// Number of its parked queues.
    pub parked: u32,
    /// The oldest of them.
    pub parked_queues: Vec<UiParkedQueue>,
    /// A line for each other thing that blocks it, such as its oldest failing queue. The lines have text of users.
    pub causes: Vec<String>,
}

/// A parked queue of a consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiParkedQueue {
    /// Empty if it has none.
    pub subject: String,
    /// Its next operation.
    pub index: u64,
    /// Failed attempts of that operation.
    pub attempts: u32,
    /// The error that the worker has reported; empty if that is not known.
    pub error: String,
}

/// A member of the cluster, or an address that does not respond. All indexes are operation indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiMember {
    /// HOST:PORT for clients.
    pub address: String,
    /// Why there is no status; `None` if the member responds. Without a status, all later fields are empty.
    pub error: Option<String>,
    /// It has no status only because it cannot be reached from here: nothing shows that it is down.
    pub hidden: bool,
    /// Node number; `None` if it is not known.
    pub node: Option<u32>,
    /// Such as `leader` or `pre-candidate`.
    pub role: String,
    /// Its latest term.
    pub term: u64,
    /// Milliseconds since its last response to the leader; `None` for the leader, and without a leader.
    pub contact_milliseconds: Option<u64>,
    /// Whether it can serve requests.
    pub ready: bool,
    /// Why it is ready or not.
    pub reason: String,
    /// The last operation in its log.
    pub last: u64,
    /// The last operation on its disk.
    pub persisted: u64,
    /// The last operation that it knows to be committed.
    pub committed: u64,
    /// The last operation that its replicator has executed; `None` while the replicator is not connected.
    pub executed: Option<u64>,
    /// False while its replicator leaves execution to that of the leader: then `executed` is the progress of that replicator.
    pub executes: bool,
    /// Operations that its replicator has skipped since it started. `executed` passes them.
    pub skipped: u64,
    /// Operations that its replicator holds as parked. `executed` passes them.
    pub parked: u64,
    /// The batches of operations that its process has committed as leader.
    pub committed_batches: u64,
    /// The sum of their times from append to commit.
    pub commit_microseconds: u64,
    /// Size of the volume with its data, and the free bytes on it; 0 if they are not known.
    pub disk_bytes: u64,
    /// Free bytes on that volume.
    pub disk_free_bytes: u64,
    /// Version of the binary.
    pub version: String,
}

/// A committed operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiOperation {
    /// Its index.
    pub index: u64,
    /// The term in which it was appended.
    pub term: u64,
    /// Its size.
    pub bytes: usize,
    /// The beginning of its content.
    pub text: String,
    /// Empty if it has none.
    pub subject: String,
    /// In RFC 3339; `None` before feature level 3.
    pub time: Option<String>,
    /// As in [`UiOperationDetails::state`].
    pub state: String,
    /// It is a tombstone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub erased: bool,
    /// It has expired, so its data and attributes are gone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expired: bool,
}

/// All that is known about an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiOperationDetails {
    /// Its index.
    pub index: u64,
    /// A name for scripts, such as `committed`.
    pub state: String,
    /// The state in a few sentences.
    pub explanation: String,
    /// Numbers of the nodes that have it on disk.
    pub persisted_on: Vec<u32>,
    /// Numbers of the nodes whose replicators have executed it.
    pub executed_on: Vec<u32>,
    /// Numbers of the nodes whose replicators have skipped it.
    pub skipped_on: Vec<u32>,
    /// Numbers of the nodes whose replicators hold it as parked.
    pub parked_on: Vec<u32>,
    /// Numbers of the nodes whose replicators do not know what became of it.
    pub unknown_on: Vec<u32>,
    /// The term in which it was appended; `None` if no replicator has the operation, as for all later fields.
    pub term: Option<u64>,
    /// Its size.
    pub bytes: Option<usize>,
    /// Its content, or the beginning of it.
    pub content: Option<String>,
    /// As in [`UiOperation::time`].
    pub time: Option<String>,
    /// Empty if it has none.
    pub subject: Option<String>,
    /// Empty for an anonymous client.
    pub submitter: Option<String>,
    /// By name.
    pub headers: Option<BTreeMap<String, String>>,
    /// It is a tombstone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub erased: bool,
    /// It has expired, so its data and attributes are gone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expired: bool,
}

/// Something that is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UiHealthFinding {
    /// A name for scripts.
    pub problem: String,
    /// The cause.
    pub cause: String,
    /// Its consequence.
    pub consequence: String,
    /// The next step.
    pub next: String,
}
