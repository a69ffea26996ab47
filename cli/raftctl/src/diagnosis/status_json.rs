//! The status of nodes as scripts get it, with the field names of the gRPC API. Released fields keep their names and their order.

use raftlog_health::{
    ClusterHealth, NodeObservation,
    history::HistoryStatusJson,
    member,
    volume::{self, VolumeForecastJson},
};
use raftlog_proto::v1::{
    ExecutorStatus, FeatureLevelWait, FeatureLevelWaitKind, NodeStatus, Role, VolumeForecast,
};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::terminal::text;

/// Fields in the order in which they were added, which a [`Value`] does not keep.
#[derive(Default)]
pub(crate) struct OrderedJsonObject(Vec<(&'static str, OrderedJsonValue)>);

#[derive(Serialize)]
#[serde(untagged)]
enum OrderedJsonValue {
    Value(Value),
    Object(OrderedJsonObject),
    List(Vec<OrderedJsonObject>),
}

impl Serialize for OrderedJsonObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, field)| (name, field)))
    }
}

impl OrderedJsonObject {
    /// Adds a field, unless it is `None`.
    fn field(mut self, name: &'static str, field: Option<OrderedJsonValue>) -> Self {
        self.0.extend(field.map(|field| (name, field)));
        self
    }

    /// Adds a value, which is `null` for `None`.
    fn with(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.optional(name, Some(value))
    }

    fn optional(self, name: &'static str, value: Option<impl Into<Value>>) -> Self {
        self.field(name, value.map(|value| OrderedJsonValue::Value(value.into())))
    }

    fn list(self, name: &'static str, objects: impl Iterator<Item = Self>) -> Self {
        self.field(name, Some(OrderedJsonValue::List(objects.collect())))
    }
}

/// The response of an endpoint.
pub(crate) fn node(node: &NodeObservation) -> OrderedJsonObject {
    let object = OrderedJsonObject::default()
        .with("endpoint", node.endpoint.as_str())
        .optional("unreachable", node.unreachable_reason().map(|_| node.error()))
        .optional("unreachable_node", node.unreachable_node)
        .optional("through", node.relayed_by.as_deref())
        .optional(
            "hidden",
            node.liveness_evidence.map(|hidden| serde_json::json!(hidden)),
        );
    node.status.iter().fold(object, with_status)
}

fn with_status(object: OrderedJsonObject, status: &NodeStatus) -> OrderedJsonObject {
    let voters = member::configuration(status).iter().filter(|member| member.voter);
    let unreachable = status.unreachable.iter().map(|other| {
        OrderedJsonObject::default()
            .with("node", other.node)
            .with("member_id", text::id(other.member_id))
            .with("peer_address", other.peer_address.as_str())
            .with("message", other.message.as_str())
    });
    let snapshot_failure = status.snapshot_failure.as_ref().map(|failure| {
        OrderedJsonObject::default()
            .with("message", failure.message.as_str())
            .with("attempts", failure.attempts)
    });
    let wait = status.feature_level_wait.as_ref().map(level_wait);
    let followers = member::followers(status).map(|follower| {
        OrderedJsonObject::default()
            .with("node", follower.node)
            .with("feature_level_min", follower.feature_level_min)
            .with("feature_level_max", follower.feature_level_max)
            .with(
                "replicator_feature_level",
                known(follower.replicator_feature_level),
            )
            .with("retain_all", follower.retain_all)
            .with("clock_offset_micros", follower.clock_offset_micros)
    });
    object
        .with("node", status.node)
        .with("cluster_id", text::id(status.cluster_id))
        .with("member_id", text::id(status.member_id))
        .with("role", role(status))
        .with("term", status.term)
        .with("leader", member::leader(status))
        .with("commit_index", status.commit_index)
        .with("last_index", status.last_index)
        .with("persisted_index", status.persisted_index)
        .with("executed_index", member::executed_index(status))
        .field(
            "executor",
            member::executor(status)
                .map(executor)
                .map(OrderedJsonValue::Object),
        )
        .with("voters", voters.count())
        .with("ready", status.ready)
        .with("reason", status.reason.as_str())
        .list("unreachable_members", unreachable)
        .with("disk_full", status.disk_full)
        .with("lacks_room", status.lacks_room)
        .with("committed_batches", status.committed_batches)
        .with("commit_microseconds", status.commit_microseconds)
        .with("first_index", status.first_index)
        .with("snapshot_index", status.snapshot_index)
        .with("snapshot_bytes", status.snapshot_bytes)
        .with("log_full", status.log_full)
        .field("snapshot_failure", snapshot_failure.map(OrderedJsonValue::Object))
        .with("disk_stalled", status.disk_stalled)
        .with("tls_peers", status.tls_peers.as_str())
        .with("tls_clients", status.tls_clients.as_str())
        .with("certificate_expires", status.certificate_expires)
        .with("access_rules", status.access_rules)
        .optional("security_problem", known(status.security_problem.as_str()))
        .with("feature_level", status.feature_level)
        .with("feature_level_min", status.feature_level_min)
        .with("feature_level_max", status.feature_level_max)
        .field(
            "feature_level_wait",
            Some(wait.map_or(OrderedJsonValue::Value(Value::Null), OrderedJsonValue::Object)),
        )
        .with(
            "replicator_feature_level",
            member::replicator_feature_level(status),
        )
        .with("attributes_from", known(status.attributes_from))
        .with("history_from", member::history_from(status))
        .with("retain_all", status.retain_all)
        .with("replicator_retain_all", member::replicator_keeps_history(status))
        .list("followers", followers)
        .with("log_time_offset_micros", status.log_time_offset_micros)
        .with("client_address", status.client_address.as_str())
        .with("peer_address", status.peer_address.as_str())
        .with("replicator_address", member::replicator_address(status))
        .with("version", status.version.as_str())
        .with("git_commit", status.git_commit.as_str())
        .with("disk_bytes", status.disk_bytes)
        .with("disk_free_bytes", status.disk_free_bytes)
        .with(
            "history",
            serde_json::json!(status.history.map(HistoryStatusJson::from)),
        )
        .with("volume", forecast(status.volume.as_ref()))
        .with("replicator_volume", forecast(volume::of_replicator(status)))
        .with("replicator_cap", cap(status))
}

/// The copies of the history; `None` if no member that responds keeps all operations.
pub(crate) fn copies(health: &ClusterHealth<'_>) -> Option<OrderedJsonObject> {
    let copies = health.history_replicas();
    let whole = copies.whole();
    let object = OrderedJsonObject::default()
        .with("first_index", copies.first_index()?)
        .with("members", health.configuration.len())
        .with("whole_copies", whole.len())
        .with("whole_nodes", whole)
        .with("unknown_nodes", copies.unknown());
    Some(object)
}

/// The cap in the flags of the node's replicator, or null.
fn cap(status: &NodeStatus) -> Value {
    let cap = status.replicator.as_ref().and_then(|replicator| replicator.cap);
    cap.map_or(Value::Null, |cap| {
        serde_json::json!({"operations": cap.operations, "age_milliseconds": cap.age_milliseconds, "bytes": cap.bytes})
    })
}

fn forecast(volume: Option<&VolumeForecast>) -> Value {
    serde_json::json!(volume.copied().map(VolumeForecastJson::from))
}

fn executor(executor: &ExecutorStatus) -> OrderedJsonObject {
    let failure = executor.failure.as_ref().map(|failure| {
        OrderedJsonObject::default()
            .with("index", failure.index)
            .with("message", failure.message.as_str())
            .with("attempts", failure.attempts)
    });
    let restore = executor.restore.map(|restore| {
        OrderedJsonObject::default()
            .with("index", restore.index)
            .with("received_bytes", restore.received_bytes)
            .with("total_bytes", restore.total_bytes)
    });
    let parking = executor.parking.as_ref().map(|parking| {
        OrderedJsonObject::default()
            .with("operations", parking.operations)
            .with("given_up", parking.given_up)
            .with("bytes", parking.bytes)
            .with("first_index", parking.first_index)
            .with("full", parking.full)
            .with("unavailable", parking.unavailable.as_str())
    });
    OrderedJsonObject::default()
        .with("kind", executor.kind.as_str())
        .with("connected", executor.connected)
        .with("stopped", executor.stopped)
        .with("skipped_operations", executor.skipped_operations)
        .with("on_leader", executor.on_leader)
        .field("failure", failure.map(OrderedJsonValue::Object))
        .field("restore", restore.map(OrderedJsonValue::Object))
        .field("parking", parking.map(OrderedJsonValue::Object))
}

/// Why a leader does not raise the feature level.
pub(crate) fn level_wait(wait: &FeatureLevelWait) -> OrderedJsonObject {
    let kind = match wait.kind() {
        FeatureLevelWaitKind::Unspecified => "unknown",
        FeatureLevelWaitKind::NoAnswer => "no-answer",
        FeatureLevelWaitKind::OldNode => "old-node",
        FeatureLevelWaitKind::NoReplicator => "no-replicator",
        FeatureLevelWaitKind::OldReplicator => "old-replicator",
        FeatureLevelWaitKind::Delay => "delay",
        FeatureLevelWaitKind::Command => "command",
        FeatureLevelWaitKind::Raising => "raising",
    };
    OrderedJsonObject::default()
        .with("kind", kind)
        .with("node", known(wait.node))
        .with("remaining_milliseconds", wait.remaining_milliseconds)
        .with("message", wait.message.as_str())
}

/// The name of a node's role, in tables too.
pub(crate) fn role(status: &NodeStatus) -> &'static str {
    match status.role() {
        Role::Unspecified => "unknown",
        Role::Unformed => "unformed",
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

/// 0 and the empty text stand for an unknown value.
pub(crate) fn known<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{executor, failure, healthy, unreachable};

    #[test]
    fn response_of_an_endpoint_is_converted() {
        let status = NodeStatus {
            node: 1,
            cluster_id: 0xc1,
            role: Role::Leader.into(),
            ..NodeStatus::default()
        };
        let json = serde_json::json!(node(&NodeObservation::responded(
            "127.0.0.1:5001".to_owned(),
            status
        )));
        assert_eq!(json["role"], "leader");
        assert_eq!(json["cluster_id"], "00000000000000c1");
        assert_eq!(json.get("executed_index"), Some(&Value::Null));
    }

    #[test]
    fn json_has_no_nested_status() {
        let json = serde_json::to_value(node(&healthy(1))).unwrap();
        assert_eq!(json["node"], 1);
        assert_eq!(json["leader"], 1);
        assert!(json.get("unreachable").is_none());
        let json = serde_json::to_value(node(&unreachable(1))).unwrap();
        assert!(json.get("node").is_none());
        assert!(json["unreachable"].is_string());
    }

    #[test]
    fn fields_keep_their_order_in_json_and_yaml() {
        let object = node(&executor(2, |executor| executor.failure = Some(failure(7))));
        let json = serde_json::to_string(&object).unwrap();
        assert!(
            json.starts_with(r#"{"endpoint":"127.0.0.1:5002","node":2,"cluster_id":"#),
            "{json}"
        );
        assert!(
            json.contains(r#""failure":{"index":7,"message":"status 503","attempts":4}},"voters":5"#),
            "{json}"
        );
        let yaml = serde_saphyr::to_string(&object).unwrap();
        for lines in [
            "\nexecuted_index: 9\nexecutor:\n  kind: http\n",
            "\nfeature_level_wait: null\n",
            "\nfollowers: []\n",
        ] {
            assert!(yaml.contains(lines), "{yaml}");
        }
    }
}
