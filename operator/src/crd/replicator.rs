//! How committed operations are executed, and how many of them replicators keep.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration::DurationText;
use super::executor::ExecutorSpec;

/// How committed operations are executed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "!has(self.executor) || !has(self.executor.stateMachine) || !has(self.executeOn) || self.executeOn != 'leader'"
).message(
    "replicator.executeOn: leader cannot be combined with stateMachine, as every replica has a state of its own: write everyNode, or \
     leave it out"
))]
#[serde(rename_all = "camelCase")]
pub struct ReplicatorSpec {
    /// The executor: exactly one of log, none, http, exec and stateMachine. Without it, replicators print no data of an event with
    /// a subject. To end http, exec or stateMachine, name another executor, such as none.
    // The schema has no default: the API server would store it, and it would stay next to the executor of a later `kubectl apply`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ExecutorSpec", extend("x-kubernetes-map-type" = "atomic"))]
    pub executor: Option<ExecutorSpec>,
    /// everyNode executes operations at every replicator. leader executes them only at the leader's replicator, so that an endpoint is not
    /// called by every node.
    #[serde(default)]
    pub execute_on: ExecutingReplicatorsSpec,
    /// A cap on the history. By default there is none, and every operation is kept. Of several limits, the one that is reached first
    /// applies. A cap excludes schedules, expiry and erasure.
    #[serde(default, skip_serializing_if = "HistoryRetentionSpec::is_empty")]
    pub retention: HistoryRetentionSpec,
}

impl ReplicatorSpec {
    /// The executor of the spec. It has no field if the spec names none.
    pub fn executor(&self) -> ExecutorSpec {
        self.executor.clone().unwrap_or_default()
    }
}

/// The replicators that execute operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum ExecutingReplicatorsSpec {
    #[default]
    EveryNode,
    Leader,
}

impl ExecutingReplicatorsSpec {
    /// The value of the replicator's flag.
    pub fn name(self) -> &'static str {
        match self {
            Self::EveryNode => "every-node",
            Self::Leader => "leader",
        }
    }
}

/// How many executed operations replicators retain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "!has(self.all) || !self.all || !(has(self.operations) || has(self.age) || has(self.bytes))"
).message(
    "replicator.retention.all keeps every operation, and cannot be combined with a limit: remove operations, age and bytes"
))]
#[serde(rename_all = "camelCase")]
pub struct HistoryRetentionSpec {
    /// false caps the history at a quarter of the volume, at most 4 GiB. true keeps every operation, as the default does, and also makes
    /// the executor of a new member execute all of them. Only false, or a limit, ends true: removing the field does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub all: Option<bool>,
    /// The number of operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000_000_i64))]
    pub operations: Option<i64>,
    /// The age of operations, such as 24h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s')").message(
        "replicator.retention.age must be at least 1s"
    ))]
    #[x_kube(validation = super::slips::age("replicator.retention.age", "360s for six minutes"))]
    pub age: Option<DurationText>,
    /// The total size of operations, such as 256Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 20))]
    #[x_kube(validation = Rule::new("self.matches('^[1-9][0-9]{0,14}(Ki|Mi|Gi)?$')").message(
        "replicator.retention.bytes must be a whole number of bytes, or of Ki, Mi or Gi: write 1536Mi instead of 1.5Gi"
    ))]
    pub bytes: Option<String>,
}

impl HistoryRetentionSpec {
    /// Whether pods get the flag `--retain-all`.
    pub fn retains_all(&self) -> bool {
        self.all == Some(true)
    }

    /// Whether it asks for old operations to be dropped, by `all: false` or by a limit.
    pub fn has_cap(&self) -> bool {
        !self.retains_all() && !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
