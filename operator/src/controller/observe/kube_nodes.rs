//! Finds out whether the Kubernetes node of a volume still exists and responds. Some volumes are on a local disk and cannot move. The API
//! server is queried rarely, and only about volumes of pods that do not run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::api::{KubeApiError, call};
use crate::text::excerpt;

/// The label by which volumes select their Kubernetes node.
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The taints with which autoscalers drain a Kubernetes node.
pub const DRAIN_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];
/// The same query is repeated only after this time.
const INTERVAL: Duration = Duration::from_secs(10);

/// Older responses are discarded.
const RESPONSE_TTL: Duration = Duration::from_mins(1);
/// Maximum length of the list of usable Kubernetes nodes.
const USABLE_MAX: u32 = 500;

/// The Kubernetes node of a volume that cannot move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KubeNodeState {
    /// Kubernetes has no node with this hostname.
    Gone(String),
    /// The kubelet of this node has been unresponsive since then.
    Unresponsive(String, Timestamp),
    /// The kubelet of this node responds.
    Responsive(String),
}

/// Whether a volume is tied to a Kubernetes node, according to the latest response of the API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeKubeNodeAffinity {
    /// It cannot leave this Kubernetes node.
    Bound {
        /// That Kubernetes node.
        kube_node: KubeNodeState,
        /// Whether it has a cordon, or the taint of a drain.
        is_cordoned: bool,
    },
    /// It can move.
    Movable,
    /// The binding could not be read from the API server, for this reason.
    Unknown(String),
}

/// A query about the volumes of pods that do not run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePlacementQuery {
    /// Their names.
    pub volumes: Vec<String>,
    /// The labels of Kubernetes nodes that new pods could use, if these matter.
    pub usable: Option<BTreeMap<String, String>>,
}

/// The API server's response to a [`VolumePlacementQuery`]: where the volumes are, and where new pods could run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePlacements {
    /// The Kubernetes node of each volume.
    pub by_volume: BTreeMap<String, VolumeKubeNodeAffinity>,
    /// Names of Kubernetes nodes that new pods could use.
    pub usable: Vec<String>,
}

/// Queries the API server in a separate task, so that an unresponsive API server delays no other step.
#[derive(Debug)]
pub struct VolumePlacementPoller {
    wake: Arc<Notify>,
    /// At most one task.
    lookup: JoinSet<VolumePlacements>,
    last_query: VolumePlacementQuery,
    placements: VolumePlacements,
    responded_at: Option<Instant>,
}

impl VolumePlacementPoller {
    /// `wake` is notified of responses.
    pub fn new(wake: Arc<Notify>) -> Self {
        Self {
            wake,
            lookup: JoinSet::new(),
            last_query: VolumePlacementQuery::default(),
            placements: VolumePlacements::default(),
            responded_at: None,
        }
    }

    /// Starts a new query if the placements are old or belong to another query; returns the latest placements.
    pub fn update(
        &mut self,
        client: &Client,
        request: &VolumePlacementQuery,
        now: Instant,
    ) -> &VolumePlacements {
        if let Some(responses) = self.lookup.try_join_next() {
            self.placements = responses.unwrap_or_default();
            self.responded_at = Some(now);
        }
        if self.lookup.is_empty() && self.is_due(request, now) {
            self.last_query = request.clone();
            let client = client.clone();
            let asked = request.clone();
            let wake = Arc::clone(&self.wake);
            self.lookup.spawn(async move {
                let responses = query_placements(&client, &asked).await;
                wake.notify_one();
                responses
            });
        }
        if self.age(now).is_none_or(|age| age >= RESPONSE_TTL) {
            self.placements = VolumePlacements::default();
        }
        let volumes = &request.volumes;
        self.placements
            .by_volume
            .retain(|volume, _| volumes.contains(volume));
        &self.placements
    }

    fn age(&self, now: Instant) -> Option<Duration> {
        self.responded_at.map(|at| now.saturating_duration_since(at))
    }

    fn is_due(&self, request: &VolumePlacementQuery, now: Instant) -> bool {
        let is_old = self.age(now).is_none_or(|age| age >= INTERVAL);
        !request.volumes.is_empty() && (is_old || self.last_query != *request)
    }
}

async fn query_placements(client: &Client, request: &VolumePlacementQuery) -> VolumePlacements {
    let mut responses = VolumePlacements::default();
    for volume in &request.volumes {
        let response = match binding(client, volume).await {
            Ok(binding) => binding,
            Err(error) => VolumeKubeNodeAffinity::Unknown(excerpt(&error.to_string())),
        };
        let failed = matches!(response, VolumeKubeNodeAffinity::Unknown(_));
        responses.by_volume.insert(volume.clone(), response);
        if failed {
            // The API server does not respond, so querying the other volumes might only take more timeouts.
            return responses;
        }
    }
    if let Some(labels) = &request.usable {
        // Without a response, no Kubernetes node is known to be usable.
        responses.usable = usable(client, labels).await.unwrap_or_default();
    }
    responses
}

/// Names of Kubernetes nodes with these labels that a new pod could use.
async fn usable(client: &Client, labels: &BTreeMap<String, String>) -> Result<Vec<String>, KubeApiError> {
    let labels: Vec<String> = labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let nodes: Api<Node> = Api::all(client.clone());
    let labelled = ListParams::default().labels(&labels.join(",")).limit(USABLE_MAX);
    let found = call(nodes.list(&labelled)).await?.items;
    Ok(found
        .iter()
        .filter(|node| is_usable(node))
        .map(kube::ResourceExt::name_any)
        .collect())
}

/// Whether the node is ready, and has neither a cordon nor a taint that keeps pods away.
fn is_usable(node: &Node) -> bool {
    let spec = node.spec.as_ref();
    let status = node.status.as_ref();
    let mut conditions = status
        .and_then(|status| status.conditions.as_ref())
        .into_iter()
        .flatten();
    let mut taints = spec.and_then(|spec| spec.taints.as_ref()).into_iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && spec.is_none_or(|spec| spec.unschedulable != Some(true))
        && taints.all(|taint| taint.effect == "PreferNoSchedule")
}

fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| {
        let mut taints = spec.taints.iter().flatten();
        spec.unschedulable == Some(true) || taints.any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()))
    })
}

async fn binding(client: &Client, volume: &str) -> Result<VolumeKubeNodeAffinity, KubeApiError> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = call(volumes.get_opt(volume)).await?;
    let Some(hostname) = volume.as_ref().and_then(only_hostname) else {
        return Ok(VolumeKubeNodeAffinity::Movable);
    };
    let nodes: Api<Node> = Api::all(client.clone());
    let labelled = ListParams::default()
        .labels(&format!("{HOSTNAME}={hostname}"))
        .limit(1);
    let found = call(nodes.list(&labelled)).await?;
    Ok(VolumeKubeNodeAffinity::Bound {
        kube_node: state(hostname, found.items.first()),
        is_cordoned: found.items.iter().any(is_cordoned),
    })
}

/// The hostname of the only Kubernetes node that can use the volume, if there is only one. Volumes of a zone outlive its Kubernetes nodes.
fn only_hostname(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let [term] = affinity.required.as_ref()?.node_selector_terms.as_slice() else {
        return None;
    };
    let mut requirements = term.match_expressions.iter().flatten();
    let requirement = requirements.find(|requirement| requirement.key == HOSTNAME)?;
    match requirement.values.as_deref()? {
        [hostname] if requirement.operator == "In" => Some(hostname),
        _ => None,
    }
}

/// The state of the node with that hostname, if it exists.
fn state(hostname: &str, node: Option<&Node>) -> KubeNodeState {
    let Some(node) = node else {
        return KubeNodeState::Gone(hostname.to_owned());
    };
    let status = node.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref());
    let mut conditions = conditions.unwrap_or_default().iter();
    let silent = conditions.find(|condition| condition.type_ == "Ready" && condition.status == "Unknown");
    match silent.and_then(|condition| condition.last_transition_time.as_ref()) {
        Some(since) => KubeNodeState::Unresponsive(node.name_any(), since.0),
        None => KubeNodeState::Responsive(node.name_any()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_volume_of_a_single_machine_names_it() {
        let term = |key: &str, operator: &str, values: Value| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
        let here = || term(HOSTNAME, "In", json!(["worker-2"]));
        for (terms, expected) in [
            (json!([here()]), Some("worker-2")),
            (
                json!([term("topology.kubernetes.io/zone", "In", json!(["a"]))]),
                None,
            ),
            (json!([term(HOSTNAME, "NotIn", json!(["worker-2"]))]), None),
            (
                json!([term(HOSTNAME, "In", json!(["worker-1", "worker-2"]))]),
                None,
            ),
            (json!([here(), here()]), None),
            (json!([]), None),
        ] {
            let volume = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}});
            let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
            assert_eq!(only_hostname(&volume), expected, "{terms}");
        }
        let anywhere = serde_json::from_value(json!({"spec": {}})).unwrap();
        assert_eq!(only_hostname(&anywhere), None);
    }

    #[test]
    fn a_machine_is_silent_only_if_its_kubelet_is() {
        let node = |status: &str| {
            let condition =
                json!({"type": "Ready", "status": status, "lastTransitionTime": "1970-01-01T00:00:07Z"});
            let node = json!({"metadata": {"name": "node-2"}, "status": {"conditions": [condition]}});
            serde_json::from_value::<Node>(node).unwrap()
        };
        let since = Timestamp::from_second(7).unwrap();
        for (node, expected) in [
            (None, KubeNodeState::Gone("worker-2".into())),
            (
                Some(node("Unknown")),
                KubeNodeState::Unresponsive("node-2".into(), since),
            ),
            // Its kubelet reports a problem.
            (Some(node("False")), KubeNodeState::Responsive("node-2".into())),
            (Some(node("True")), KubeNodeState::Responsive("node-2".into())),
        ] {
            assert_eq!(state("worker-2", node.as_ref()), expected);
        }
    }

    #[test]
    fn new_pods_can_use_ready_machines_without_cordon_and_taints() {
        for (ready, spec, expected) in [
            ("True", json!({}), true),
            ("False", json!({}), false),
            ("Unknown", json!({}), false),
            ("True", json!({"unschedulable": true}), false),
            (
                "True",
                json!({"taints": [{"key": "a", "effect": "NoSchedule"}]}),
                false,
            ),
            (
                "True",
                json!({"taints": [{"key": "a", "effect": "PreferNoSchedule"}]}),
                true,
            ),
        ] {
            let node = json!({"spec": spec, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let node: Node = serde_json::from_value(node).unwrap();
            assert_eq!(is_usable(&node), expected, "{ready} {spec}");
        }
    }

    /// The API server responds only after the test has allowed it.
    #[tokio::test]
    async fn a_late_answer_delays_nothing_and_is_renewed_after_ten_seconds() {
        let wake = Arc::new(Notify::new());
        let allowed = Arc::new(Notify::new());
        let gate = Arc::clone(&allowed);
        let service = tower::service_fn(move |_: http::Request<kube::client::Body>| {
            let gate = Arc::clone(&gate);
            async move {
                gate.notified().await;
                let volume =
                    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "a"}});
                let body = kube::client::Body::from(volume.to_string().into_bytes());
                Ok::<_, tower::BoxError>(http::Response::new(body))
            }
        });
        let client = Client::new(service, "default");
        let request = |volumes: &[&str]| VolumePlacementQuery {
            volumes: volumes.iter().map(|volume| (*volume).to_owned()).collect(),
            usable: None,
        };
        let mut machines = VolumePlacementPoller::new(Arc::clone(&wake));
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(
            *machines.update(&client, &request(&["a"]), start),
            VolumePlacements::default()
        );
        allowed.notify_one();
        wake.notified().await;
        let responses = loop {
            let responses = machines.update(&client, &request(&["a"]), start).clone();
            if responses != VolumePlacements::default() {
                break responses;
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(
            responses.by_volume,
            BTreeMap::from([("a".to_owned(), VolumeKubeNodeAffinity::Movable)])
        );
        for (volumes, seconds, expected) in [
            (&["a"][..], 9, false),
            (&["a"], 10, true),
            (&["a", "b"], 1, true),
            (&[], 60, false),
        ] {
            let due = machines.is_due(&request(volumes), after(seconds));
            assert_eq!(due, expected, "{volumes:?} after {seconds} s");
        }
        let outdated = machines.update(&client, &request(&["a"]), after(60));
        assert_eq!(*outdated, VolumePlacements::default());
    }
}
