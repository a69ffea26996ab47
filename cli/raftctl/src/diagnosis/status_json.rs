//! What `raftctl status` adds to the [`NodeStatusJson`] of each node. Released fields keep their names and their order.

use raftlog_health::{ClusterHealth, LivenessEvidence, NodeObservation, status_json::NodeStatusJson};
use serde::Serialize;

/// The response of an endpoint.
#[derive(Serialize)]
pub(crate) struct NodeObservationJson {
    endpoint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable_node: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    through: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<LivenessEvidence>,
    #[serde(flatten)]
    status: Option<NodeStatusJson>,
}

impl From<&NodeObservation> for NodeObservationJson {
    fn from(node: &NodeObservation) -> Self {
        Self {
            endpoint: node.endpoint.clone(),
            unreachable: node.unreachable_reason().map(|_| node.error().to_owned()),
            unreachable_node: node.unreachable_node,
            through: node.relayed_by.clone(),
            hidden: node.liveness_evidence,
            status: node.status.as_ref().map(Into::into),
        }
    }
}

/// The copies of the history.
#[derive(Serialize)]
pub(crate) struct HistoryCopiesJson {
    first_index: u64,
    members: usize,
    whole_copies: usize,
    whole_nodes: Vec<u32>,
    unknown_nodes: Vec<u32>,
}

impl HistoryCopiesJson {
    /// `None` if no member that responds keeps all operations.
    pub(crate) fn of(health: &ClusterHealth<'_>) -> Option<Self> {
        let copies = health.history_replicas();
        let whole_nodes = copies.whole();
        Some(Self {
            first_index: copies.first_index()?,
            members: health.configuration.len(),
            whole_copies: whole_nodes.len(),
            whole_nodes,
            unknown_nodes: copies.unknown(),
        })
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{NodeStatus, Role};
    use serde_json::Value;

    use super::*;
    use crate::fixture::{executor, failure, healthy, unreachable};

    fn node(node: &NodeObservation) -> NodeObservationJson {
        node.into()
    }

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
