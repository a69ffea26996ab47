//! Finds out whether the Kubernetes node of a volume still exists and responds. Types and fields call a Kubernetes node a machine, to tell
//! it from a node of the cluster. Some volumes are on a local disk and cannot move. The API server is asked rarely, and only about volumes
//! of pods that do not run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::api::{CallError, call};
use crate::text::excerpt;

/// The label by which volumes select their Kubernetes node.
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The taints with which autoscalers drain a Kubernetes node.
pub const DRAIN_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];
/// The same question is asked again only after this time.
const INTERVAL: Duration = Duration::from_secs(10);

/// Answers that are older are forgotten.
const OUTDATED: Duration = Duration::from_mins(1);
/// Maximum length of the list of usable Kubernetes nodes.
const USABLE_MAX: u32 = 500;

/// The Kubernetes node of a volume that cannot move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Machine {
    /// Kubernetes has no node with this hostname.
    Gone(String),
    /// The kubelet of this node has been silent since then.
    Silent(String, Timestamp),
    /// The kubelet of this node responds.
    Responds(String),
}

/// Whether a volume is tied to a Kubernetes node, according to the latest answer of the API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeBinding {
    /// It cannot leave this Kubernetes node.
    Bound {
        /// That Kubernetes node.
        machine: Machine,
        /// Whether it has a cordon, or the taint of a drain.
        is_cordoned: bool,
    },
    /// It can move.
    Movable,
    /// The API server does not say, for this reason.
    Unknown(String),
}

/// The volumes of pods that do not run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Question {
    /// Their names.
    pub volumes: Vec<String>,
    /// The labels of Kubernetes nodes that new pods could use, if these matter.
    pub usable: Option<BTreeMap<String, String>>,
}

/// The API server's answer to a [`Question`]: where the volumes are, and where new pods could run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placements {
    /// The Kubernetes node of each volume.
    pub by_volume: BTreeMap<String, VolumeBinding>,
    /// Names of Kubernetes nodes that new pods could use.
    pub usable: Vec<String>,
}

/// Asks in a task of its own: an API server that does not answer delays no other step.
#[derive(Debug)]
pub struct Machines {
    wake: Arc<Notify>,
    /// At most one task.
    lookup: JoinSet<Placements>,
    asked: Question,
    answers: Placements,
    answered_at: Option<Instant>,
}

impl Machines {
    /// `wake` is notified of answers.
    pub fn new(wake: Arc<Notify>) -> Self {
        Self {
            wake,
            lookup: JoinSet::new(),
            asked: Question::default(),
            answers: Placements::default(),
            answered_at: None,
        }
    }

    /// Asks again if the answers are old or belong to another question; returns the latest answers.
    pub fn update(&mut self, client: &Client, question: &Question, now: Instant) -> &Placements {
        if let Some(answers) = self.lookup.try_join_next() {
            self.answers = answers.unwrap_or_default();
            self.answered_at = Some(now);
        }
        if self.lookup.is_empty() && self.is_due(question, now) {
            self.asked = question.clone();
            let client = client.clone();
            let asked = question.clone();
            let wake = Arc::clone(&self.wake);
            self.lookup.spawn(async move {
                let answers = ask(&client, &asked).await;
                wake.notify_one();
                answers
            });
        }
        if self.age(now).is_none_or(|age| age >= OUTDATED) {
            self.answers = Placements::default();
        }
        let volumes = &question.volumes;
        self.answers
            .by_volume
            .retain(|volume, _| volumes.contains(volume));
        &self.answers
    }

    fn age(&self, now: Instant) -> Option<Duration> {
        self.answered_at.map(|at| now.saturating_duration_since(at))
    }

    fn is_due(&self, question: &Question, now: Instant) -> bool {
        let is_old = self.age(now).is_none_or(|age| age >= INTERVAL);
        !question.volumes.is_empty() && (is_old || self.asked != *question)
    }
}

async fn ask(client: &Client, question: &Question) -> Placements {
    let mut answers = Placements::default();
    for volume in &question.volumes {
        let answer = match binding(client, volume).await {
            Ok(binding) => binding,
            Err(error) => VolumeBinding::Unknown(excerpt(&error.to_string())),
        };
        let failed = matches!(answer, VolumeBinding::Unknown(_));
        answers.by_volume.insert(volume.clone(), answer);
        if failed {
            // The API server does not answer, so asking about the other volumes might only take more timeouts.
            return answers;
        }
    }
    if let Some(labels) = &question.usable {
        // Without an answer, no Kubernetes node is known to be usable.
        answers.usable = usable(client, labels).await.unwrap_or_default();
    }
    answers
}

/// Names of Kubernetes nodes with these labels that a new pod could use.
async fn usable(client: &Client, labels: &BTreeMap<String, String>) -> Result<Vec<String>, CallError> {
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

async fn binding(client: &Client, volume: &str) -> Result<VolumeBinding, CallError> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = call(volumes.get_opt(volume)).await?;
    let Some(hostname) = volume.as_ref().and_then(only_hostname) else {
        return Ok(VolumeBinding::Movable);
    };
    let nodes: Api<Node> = Api::all(client.clone());
    let labelled = ListParams::default()
        .labels(&format!("{HOSTNAME}={hostname}"))
        .limit(1);
    let found = call(nodes.list(&labelled)).await?;
    Ok(VolumeBinding::Bound {
        machine: state(hostname, found.items.first()),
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
fn state(hostname: &str, node: Option<&Node>) -> Machine {
    let Some(node) = node else {
        return Machine::Gone(hostname.to_owned());
    };
    let status = node.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref());
    let mut conditions = conditions.unwrap_or_default().iter();
    let silent = conditions.find(|condition| condition.type_ == "Ready" && condition.status == "Unknown");
    match silent.and_then(|condition| condition.last_transition_time.as_ref()) {
        Some(since) => Machine::Silent(node.name_any(), since.0),
        None => Machine::Responds(node.name_any()),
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
            (None, Machine::Gone("worker-2".into())),
            (Some(node("Unknown")), Machine::Silent("node-2".into(), since)),
            // Its kubelet reports a problem.
            (Some(node("False")), Machine::Responds("node-2".into())),
            (Some(node("True")), Machine::Responds("node-2".into())),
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

    /// The API server answers only after the test has allowed it.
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
        let question = |volumes: &[&str]| Question {
            volumes: volumes.iter().map(|volume| (*volume).to_owned()).collect(),
            usable: None,
        };
        let mut machines = Machines::new(Arc::clone(&wake));
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(
            *machines.update(&client, &question(&["a"]), start),
            Placements::default()
        );
        allowed.notify_one();
        wake.notified().await;
        let answers = loop {
            let answers = machines.update(&client, &question(&["a"]), start).clone();
            if answers != Placements::default() {
                break answers;
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(
            answers.by_volume,
            BTreeMap::from([("a".to_owned(), VolumeBinding::Movable)])
        );
        for (volumes, seconds, expected) in [
            (&["a"][..], 9, false),
            (&["a"], 10, true),
            (&["a", "b"], 1, true),
            (&[], 60, false),
        ] {
            let due = machines.is_due(&question(volumes), after(seconds));
            assert_eq!(due, expected, "{volumes:?} after {seconds} s");
        }
        let outdated = machines.update(&client, &question(&["a"]), after(60));
        assert_eq!(*outdated, Placements::default());
    }
}
