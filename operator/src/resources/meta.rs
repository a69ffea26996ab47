//! Labels, annotations and owner references of objects.

use std::collections::BTreeMap;

use kube::{Resource, ResourceExt as _};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::crd::RaftCluster;

/// The field manager of server-side apply, and the value of the managed-by label.
pub const MANAGER: &str = "raft-operator";
/// Selects all objects that the operator creates.
pub const SELECTOR: &str =
    "app.kubernetes.io/name=raft-log-replicator,app.kubernetes.io/managed-by=raft-operator";
const NAME: &str = "app.kubernetes.io/name";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Label: the name of the RaftCluster or RaftConsumer.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Label: the component that an object belongs to.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Label of a pod: leader or follower. It may be outdated.
pub const ROLE: &str = "raftlog.io/role";
/// The role that the leader's Service selects.
pub const LEADER: &str = "leader";
/// The role of all other pods.
pub const FOLLOWER: &str = "follower";
/// Annotation of a pod: the digest of its template.
pub const REVISION: &str = "raftlog.io/revision";
/// Annotation of a template, and of the pods that were created from it: the time of the latest `kubectl rollout restart`.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// Annotation of an object: the digest of the manifest that was applied last.
pub const APPLIED: &str = "raftlog.io/applied";
/// Annotation of a PVC that is retained after its member has left.
pub const KEPT: &str = "raftlog.io/kept";
/// Annotation of a PVC: its largest request, by which the operator notices that a user has lowered it.
pub const LARGEST_REQUEST: &str = "raftlog.io/largest-request";
/// Annotation of a PVC: the ID of the cluster whose data it holds.
pub const CLUSTER_ID: &str = "raftlog.io/cluster-id";
/// Annotation of a PVC, and of the objects of a RaftConsumer: the owner that they were made for, such as `shop/demo`. A copy keeps it.
pub const HOME: &str = "raftlog.io/home";
/// Annotation of a RaftCluster: certificates from before this time are renewed, such as 2027-01-31T12:00:00Z.
pub const RENEW: &str = "raftlog.io/renew-certificates";
/// Annotation of a RaftCluster: like [`RENEW`], but clients get no time to learn the new CA, and the old CA is withdrawn at once.
pub const REVOKE: &str = "raftlog.io/revoke-certificates";
/// Annotation of a RaftCluster: its value, which the condition Stalled gives, confirms that the cluster goes on without its lost fields.
pub const CONFIRM_LOST_FIELDS: &str = "raftlog.io/confirm-lost-fields";
/// Annotation of a pod: the version of the certificates and access rules that its kubelet was made to fetch.
pub const FILES: &str = "raftlog.io/files";
/// Annotation of the archiver's pod: the digest of the settings of its ServiceAccount.
pub const ACCOUNT: &str = "raftlog.io/service-account";

/// The component that an object belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KubeAppComponent {
    /// Pods of nodes, and the objects that they need.
    Node,
    /// The test client.
    Client,
    /// The web UI.
    Console,
    /// The archiver.
    Archive,
    /// The workers of a RaftConsumer.
    Consumer,
}

impl KubeAppComponent {
    /// The value of the label [`COMPONENT`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Client => "client",
            Self::Console => "console",
            Self::Archive => "archive",
            Self::Consumer => "consumer",
        }
    }
}

/// Labels that select pods. They must never change: selectors are immutable.
pub fn selector(owner: &impl Resource, component: KubeAppComponent) -> BTreeMap<String, String> {
    [
        (NAME, "raft-log-replicator"),
        (INSTANCE, &owner.name_any()),
        (COMPONENT, component.name()),
        (MANAGED_BY, MANAGER),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// Metadata of a pod template: the labels that select it, and for nodes and the archiver the labels and annotations of the spec.
pub fn pod_metadata(cluster: &RaftCluster, component: KubeAppComponent) -> Value {
    let mut labels = cluster.spec.pod_labels.clone();
    match component {
        KubeAppComponent::Node => {}
        // Anti-affinity works both ways: with such a label, the archiver would need a Kubernetes node of its own.
        KubeAppComponent::Archive => labels.retain(|key, _| !separates_nodes(cluster, key)),
        KubeAppComponent::Client | KubeAppComponent::Console | KubeAppComponent::Consumer => {
            return json!({"labels": selector(cluster, component)});
        }
    }
    template_metadata(cluster, component, labels, &cluster.spec.pod_annotations)
}

/// Metadata of a pod template with a user's labels and annotations. The operator's labels win, so that the pod cannot pass for another
/// component at a Service or a NetworkPolicy.
pub(super) fn template_metadata(
    owner: &impl Resource,
    component: KubeAppComponent,
    mut labels: BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) -> Value {
    labels.extend(selector(owner, component));
    json!({"labels": labels, "annotations": annotations})
}

/// Whether a required anti-affinity of the spec selects pods by this label.
fn separates_nodes(cluster: &RaftCluster, key: &str) -> bool {
    let anti = cluster
        .spec
        .affinity
        .iter()
        .filter_map(|affinity| affinity.pod_anti_affinity.as_ref());
    let terms = anti.flat_map(|anti| {
        anti.required_during_scheduling_ignored_during_execution
            .iter()
            .flatten()
    });
    terms
        .filter_map(|term| term.label_selector.as_ref())
        .any(|selector| {
            selector
                .match_labels
                .iter()
                .any(|labels| labels.contains_key(key))
                || selector
                    .match_expressions
                    .iter()
                    .flatten()
                    .any(|expression| expression.key == key)
        })
}

/// The labels that select pods, in the form of `kubectl --selector`.
pub fn selector_text(owner: &impl Resource, component: KubeAppComponent) -> String {
    let pairs: Vec<String> = selector(owner, component)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    pairs.join(",")
}

/// Domains of labels by which Kubernetes, the operator or deployment tools act on objects.
const DOMAINS_OF_TOOLS: [&str; 9] = [
    "argoproj.io",
    "cattle.io",
    "fluxcd.io",
    "helm.sh",
    "k14s.io",
    "k8s.io",
    "kubernetes.io",
    "raftlog.io",
    "velero.io",
];
/// The domain of labels that only describe objects.
const DESCRIPTIVE: &str = "app.kubernetes.io";

/// Labels of the owner that its objects inherit. Pods do not: selectors of other objects could then match them, and a change would
/// restart them. They have `spec.podLabels`. PVCs do not, as tools could delete them, with their data. Other clients may change these
/// labels: they are no reason to write an object.
pub fn inherited(owner: &impl Resource) -> BTreeMap<String, String> {
    let labels = owner.labels().iter();
    labels
        .filter(|(key, _)| may_be_inherited(key))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Whether objects may inherit a label with that key.
pub fn may_be_inherited(key: &str) -> bool {
    const OWN: [&str; 4] = [NAME, INSTANCE, COMPONENT, MANAGED_BY];
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    let of_tool = |tool: &&str| {
        let rest = domain.strip_suffix(*tool);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    !OWN.contains(&key) && (domain == DESCRIPTIVE || !DOMAINS_OF_TOOLS.iter().any(of_tool))
}

/// Metadata of an object that the RaftCluster or RaftConsumer controls.
pub fn metadata(owner: &impl Resource<DynamicType = ()>, component: KubeAppComponent, name: &str) -> Value {
    let mut labels = inherited(owner);
    labels.extend(selector(owner, component));
    json!({
        "name": name,
        "namespace": owner.namespace().unwrap_or_default(),
        "labels": labels,
        "ownerReferences": [controller(owner)],
    })
}

/// The controlling owner. Kubernetes deletes the object with it, whether the operator runs or not.
fn controller<K: Resource<DynamicType = ()>>(owner: &K) -> Value {
    json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "name": owner.name_any(),
        "uid": owner.uid().unwrap_or_default(),
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

/// A non-controlling owner, for an object that may have other owners. Kubernetes deletes it with the last of them.
pub fn shared_owner(cluster: &RaftCluster) -> Value {
    json!({
        "apiVersion": RaftCluster::api_version(&()),
        "kind": RaftCluster::kind(&()),
        "name": cluster.name_any(),
        "uid": cluster.uid().unwrap_or_default(),
    })
}

/// The digest of a manifest: 16 hex digits. Maps are ordered, so equal manifests have equal digests.
pub fn digest(body: &Value) -> String {
    format!("{:016x}", xxh3_64(body.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::super::record::OperatorClusterRecord;
    use super::super::tests::{cluster, images};
    use super::super::{pod, stateful_set, supporting};

    #[test]
    fn objects_inherit_labels_except_those_of_the_operator_and_of_tools() {
        let mut cluster = cluster(
            "testClient: {enabled: true}\nconsole: {enabled: true}\narchive: {url: 's3://backups'}\nnetworkPolicy: {enabled: true}",
        );
        let given = [
            ("team", Some("x")),
            ("example.com/cost-center", Some("x")),
            ("notkubernetes.io/a", Some("x")),
            ("app.kubernetes.io/part-of", Some("x")),
            ("app.kubernetes.io/instance", Some("demo")),
            ("raftlog.io/role", None),
            ("argocd.argoproj.io/instance", None),
            ("applyset.kubernetes.io/part-of", None),
            ("kustomize.toolkit.fluxcd.io/name", None),
        ];
        cluster.metadata.labels = Some(given.map(|(key, _)| (key.to_owned(), "x".to_owned())).into());
        let template = pod::template(&cluster, &images());
        let mut objects = supporting(&cluster, &images(), false);
        objects.push(stateful_set::build(
            &cluster,
            &template,
            3,
            &stateful_set::ClaimTemplate::of(&cluster),
        ));
        objects.push(OperatorClusterRecord::default().resource(&cluster));
        for object in objects {
            let body = object.body.as_ref().unwrap();
            for (key, expected) in given {
                assert_eq!(
                    body["metadata"]["labels"][key].as_str(),
                    expected,
                    "{key} of {object}"
                );
            }
            let pods = body.pointer("/spec/template/metadata/labels");
            assert_eq!(
                pods.and_then(|labels| labels.get("team")),
                None,
                "pods of {object}"
            );
            // The PVC template of a StatefulSet is immutable, and so are selectors.
            let fixed = ["/spec/volumeClaimTemplates/0/metadata/labels", "/spec/selector"];
            for labels in fixed.iter().filter_map(|pointer| body.pointer(pointer)) {
                assert!(!labels.to_string().contains("team"), "{object}");
            }
        }
    }
}
