//! The fields of a node's status that the API promises.

#[cfg(test)]
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// The status of a node. The same as /status on the port for metrics, which has many more fields.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Status"))]
pub struct NodeStatusJson<'a> {
    /// The number of this node.
    pub node: u32,
    /// Its role in Raft, such as leader or follower.
    pub role: String,
    /// Its current term.
    pub term: u64,
    /// null while the node knows no leader.
    pub leader: Option<KnownLeaderJson<'a>>,
    /// The last operation that the node knows to be committed.
    pub commit_index: u64,
    /// Whether the node passes its readiness probe.
    pub ready: bool,
    /// Why the node is ready or not.
    pub reason: &'a str,
    /// The feature level of the cluster, or null until it is formed.
    pub feature_level: Option<u8>,
    /// The version of the binary.
    pub version: &'a str,
}

/// The leader, as a node knows it.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(inline))]
pub struct KnownLeaderJson<'a> {
    /// The number of the leader's node.
    pub node: u32,
    /// The address of its client port.
    pub client_address: &'a str,
    /// An object with all other fields.
    #[serde(flatten)]
    pub details: Value,
}
