//! The fields of a node's status that the API promises, for the OpenAPI document. The node makes the whole status, and its tests check
//! that it has these.

#[cfg(test)]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The status of a node. The same as /status on the port for metrics, which has many more fields.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Status"))]
pub struct PromisedStatusJson {
    /// The number of this node.
    node: u32,
    /// Its role in Raft, such as leader or follower.
    role: String,
    /// Its current term.
    term: u64,
    /// null while the node knows no leader.
    leader: Option<KnownLeaderJson>,
    /// The last operation that the node knows to be committed.
    commit_index: u64,
    /// Whether the node passes its readiness probe.
    ready: bool,
    /// Why the node is ready or not.
    reason: String,
    /// The feature level of the cluster, or null until it is formed.
    feature_level: Option<u8>,
    /// The version of the binary.
    version: String,
}

/// The leader, as a node knows it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(inline))]
struct KnownLeaderJson {
    /// The number of the leader's node.
    node: u32,
    /// The address of its client port.
    client_address: String,
    /// An object with all other fields.
    #[serde(flatten)]
    details: Value,
}
