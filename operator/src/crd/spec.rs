//! The spec of a RaftCluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, LocalObjectReference, Toleration, TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{AccessSpec, PREFIX_RULES_ARE_OPEN, PREFIX_RULES_RESTRICT};
use super::bounds;
use super::clients::{ArchiveSpec, BootstrapSpec, ConsoleSpec};
use super::duration::{DurationText, default_range};
use super::expiry::{ExpiryRuleSpec, PREFIXES_DISJOINT};
use super::extras::{self, ExtraVolume};
use super::http_api::HttpApiSpec;
use super::pod_rules::{self, ANNOTATIONS_FIT, NO_RESERVED_KEYS};
use super::replicator::ReplicatorSpec;
use super::resources::ResourcesSpec;
use super::slips::{self, CheckedWrite};
use super::status::RaftClusterStatus;
use super::tls::TlsSpec;

/// A replicated operation log: Raft nodes, each with a replicator that executes committed operations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[kube(
    group = "raftlog.io",
    version = "v1alpha1",
    kind = "RaftCluster",
    plural = "raftclusters",
    shortname = "raft",
    namespaced,
    doc = "A replicated operation log: Raft nodes, each with a replicator that executes committed operations.",
    derive = "PartialEq",
    status = "RaftClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Term", type_ = "integer", json_path = ".status.term"),
    printcolumn(name = "Commit", type_ = "integer", json_path = ".status.commitIndex"),
    printcolumn(name = "Disk", type_ = "string", json_path = ".status.disk", priority = 1),
    printcolumn(name = "Level", type_ = "integer", json_path = ".status.featureLevel", priority = 1),
    printcolumn(name = "Hibernate", type_ = "boolean", json_path = ".spec.hibernate", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 40").message(
        "metadata.name has more than 40 characters, and names of pods and Services are derived from it: choose a shorter name"
    ),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(
        "metadata.name must start with a letter and consist of lower case letters, digits and '-' only, as Services have the same name"
    ),
    validation = Rule::new("!self.metadata.name.matches('-(leader|peers|client)$')").message(
        "metadata.name may not end in -leader, -peers or -client, as objects of other clusters have such names: choose another name"
    ),
    validation = Rule::new("!has(self.spec.bootstrap) || has(oldSelf.spec.bootstrap)").message(
        "bootstrap cannot be added, as it is for the first start: create a new RaftCluster"
    ),
    validation = Rule::new(PREFIX_RULES_RESTRICT).message(PREFIX_RULES_ARE_OPEN),
    validation = excludes_cap("allowErasure", "!self.spec.allowErasure"),
    validation = excludes_cap("expire", "self.spec.expire.size() == 0"),
    validation = slips::expiry_prefixes(CheckedWrite::First),
    validation = slips::expiry_prefixes(CheckedWrite::Change),
    validation = Rule::new(ERASURE_REACHES_ALL_COPIES).message(
        "allowErasure cannot be combined with the executors http, exec and stateMachine, as they keep copies that an erasure does not \
         reach: remove it, or set replicator.executor to none: {}"
    ),
    validation = Rule::new(bootstrap_update_rule()).message(
        "bootstrap cannot change once the cluster is formed, as it is for the first start: undo the change. A new restore would lose every \
         operation that the archive lacks: only if you can give these up, delete the RaftCluster and its PVCs and create it again"
    ),
    validation = Rule::new(SIZE_SUFFICES).message(
        "storage.size may not shrink below the size of the volumes (status.volumeSize), as volumes cannot: restore it, or \
         choose a larger size"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct RaftClusterSpec {
    /// The number of voting nodes: an odd number from 1 to 9. The cluster tolerates the failure of (replicas - 1) / 2 of them.
    #[serde(default = "replicas")]
    #[schemars(range(min = 1, max = 9))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message(
        "replicas must be odd (1, 3, 5, 7 or 9): an even number tolerates no more failures than the odd number below it"
    ))]
    pub replicas: i32,

    /// The container images. An omitted image is the operator's default at the first deployment, and does not change with a new operator;
    /// status.images has the images in use.
    #[serde(default)]
    pub image: ImageSpec,

    /// The volume of each pod.
    #[serde(default)]
    pub storage: StorageSpec,

    /// Timeouts and snapshots of the Raft protocol.
    #[serde(default)]
    pub raft: RaftSpec,

    /// How committed operations are executed.
    #[serde(default)]
    pub replicator: ReplicatorSpec,

    /// The HTTP API, which nodes serve next to gRPC on port 5001.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "HttpApiSpec")]
    pub http_api: Option<HttpApiSpec>,

    /// A client that submits operation-1, operation-2, ... to all nodes in turn.
    #[serde(default)]
    pub test_client: TestClientSpec,

    /// A web page that shows the cluster, on port 8080 of Service `NAME-console`.
    #[serde(default)]
    pub console: ConsoleSpec,

    /// The continuous archive of operations in an object store, from which clusters can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ArchiveSpec")]
    pub archive: Option<ArchiveSpec>,

    /// The first data of the cluster. It can be corrected until the cluster is formed. It is skipped if volumes have data: condition
    /// Restored reports which happened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "BootstrapSpec")]
    pub bootstrap: Option<BootstrapSpec>,

    /// Resource requests and limits of the containers.
    #[serde(default)]
    pub resources: ResourcesSpec,

    /// Additional environment variables of nodes, replicators, the archiver and the restore. Those of a state machine are in
    /// replicator.executor.stateMachine.env.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]),
        transform = bounds::known_variables
    )]
    #[x_kube(validation = Rule::new(extras::no_reserved_variables()).message(
        "env may not contain variables that the operator sets: use the field for that setting, such as log.level for RUST_LOG"
    ))]
    pub env: Vec<EnvVar>,

    /// Additional volumes, which all containers of the pods mount. A pod waits for a Secret or ConfigMap that is not optional.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    #[x_kube(validation = Rule::new(extras::MOUNT_PATHS_DISJOINT).message(
        "volumes must have different mountPaths, and none may hide /etc/raftlog, /run/raftlog, /tmp, /var/lib/raftlog, \
         /var/lib/state-machine, /proc and /sys: choose another directory"
    ))]
    pub volumes: Vec<ExtraVolume>,

    /// User and group of all containers, and the group of their volumes; 65532 by default. Assigned leaves them to `OpenShift`, which
    /// assigns them by namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "IntOrString")]
    #[x_kube(validation = Rule::new(
        "self == 'Assigned' || string(self).matches('^[1-9][0-9]{0,9}$') && int(self) <= 2147483647"
    ).message(
        "runAsUser must be a number from 1 to 2147483647, as root is not allowed, or Assigned"
    ))]
    pub run_as_user: Option<IntOrString>,

    /// Scheduling constraints of pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// How pods are spread. By default, they are spread over zones and hosts as evenly as possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["topologyKey", "whenUnsatisfiable"])
    )]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,

    /// Taints that pods tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// Labels that a Kubernetes node must have to run pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32), transform = bounds::label_values)]
    pub node_selector: BTreeMap<String, String>,

    /// The pods' PriorityClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,

    /// Additional labels of the pods of nodes and archiver. Labels of the operator cannot be replaced.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256), transform = bounds::label_values)]
    #[x_kube(validation = Rule::new(NO_RESERVED_KEYS).message(pod_rules::LABEL_IS_RESERVED))]
    pub pod_labels: BTreeMap<String, String>,

    /// Additional annotations of the pods of nodes and archiver.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256), transform = bounds::annotation_values)]
    #[x_kube(
        validation = Rule::new(NO_RESERVED_KEYS).message(pod_rules::ANNOTATION_IS_RESERVED),
        validation = Rule::new(ANNOTATIONS_FIT).message(pod_rules::ANNOTATIONS_ARE_TOO_LONG)
    )]
    pub pod_annotations: BTreeMap<String, String>,

    /// The `ServiceAccounts` of the cluster's pods and of the archiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "ServiceAccountSpec")]
    pub service_account: Option<ServiceAccountSpec>,

    /// The Service for clients.
    #[serde(default)]
    pub service: ServiceSpec,

    /// The PodDisruptionBudget, which allows the eviction of one pod at a time. A single replica has none.
    #[serde(default)]
    pub pod_disruption_budget: PodDisruptionBudgetSpec,

    /// A NetworkPolicy that allows only the cluster's own pods and the operator to connect to the peer port of nodes.
    #[serde(default)]
    pub network_policy: NetworkPolicySpec,

    /// mTLS between nodes, and TLS for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "TlsSpec")]
    pub tls: Option<TlsSpec>,

    /// Permissions of clients. Without this field and tls.clients: Require, every ServiceAccount of the cluster's namespace may submit, read
    /// and consume, and nobody else may do anything. A cluster that the operator has found open stays open until anonymous is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "AccessSpec")]
    pub access: Option<AccessSpec>,

    /// Whether clients can erase operations while the cluster runs. This excludes a cap in replicator.retention, and the executors http,
    /// exec and stateMachine. A client also needs the permission erase, unless the cluster is open. A change restarts the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub allow_erasure: Option<bool>,

    /// Rules that remove the operations of a prefix at an age. All other subjects are kept. This excludes a cap in
    /// replicator.retention. A change restarts no pod. A removed or longer rule applies within seconds, and a new or shorter one an hour
    /// later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new(PREFIXES_DISJOINT).message(
        "the prefixes in expire may not overlap, as jobs/ and jobs/mail/ do: give each subject at most one rule"
    ))]
    #[x_kube(validation = slips::expiry_ages(CheckedWrite::First))]
    #[x_kube(validation = slips::expiry_ages(CheckedWrite::Change))]
    pub expire: Vec<ExpiryRuleSpec>,

    /// Format and level of the logs of nodes and replicators.
    #[serde(default)]
    pub log: LoggingSpec,

    /// While this is true, the operator changes nothing but the status.
    #[serde(default)]
    pub paused: bool,

    /// While this is true, all pods are stopped, also those of the cluster's RaftConsumers. Volumes and members stay. The archiver catches
    /// up first, and the condition Hibernated reports the progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub hibernate: Option<bool>,
}

impl RaftClusterSpec {
    /// Whether all pods are to be stopped.
    pub fn hibernates(&self) -> bool {
        self.hibernate == Some(true)
    }

    /// Whether clients can erase operations.
    pub fn allows_erasure(&self) -> bool {
        self.allow_erasure == Some(true)
    }
}

/// A rule for a field whose feature nodes reject beside a cap. `is_off` says whether the field's value turns the feature off.
fn excludes_cap(field: &str, is_off: &str) -> kube::core::Rule {
    let retention = "self.spec.replicator.retention";
    let rule = format!(
        "!has(self.spec.{field}) || {is_off} || !has(self.spec.replicator) || !has({retention}) || \
         !(has({retention}.operations) || has({retention}.age) || has({retention}.bytes) || (has({retention}.all) && !{retention}.all))"
    );
    let message = format!(
        "{field} cannot be combined with a cap on the history: remove it, or remove replicator.retention"
    );
    kube::core::Rule::new(rule).message(message.as_str())
}

/// A rule for the executor of a cluster that allows erasure.
const ERASURE_REACHES_ALL_COPIES: &str = "!has(self.spec.allowErasure) || !self.spec.allowErasure || !has(self.spec.replicator) || \
                                          !has(self.spec.replicator.executor) || has(self.spec.replicator.executor.none) || \
                                          has(self.spec.replicator.executor.log)";

/// A rule for the size of a volume.
const WHOLE_SIZE: &str = "self.matches('^[1-9][0-9]{0,14}(k|M|G|T|Ki|Mi|Gi|Ti)?$')";

/// A size that volumes could not reach can be reverted.
const SIZE_SUFFICES: &str = "!isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || \
                             quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || \
                             (has(self.status) && has(self.status.volumeSize) && isQuantity(self.status.volumeSize) && \
                             quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0)";

/// A wrong target can be corrected until the cluster is formed. Later, a restore that was skipped can be abandoned. And `erase`,
/// `ignoreErasures` and `ignoreExpiry` can be added, and be corrected if they are not those that were applied:
/// condition Restored compares them with the report of the restore.
fn bootstrap_update_rule() -> String {
    const NEW: &str = "self.spec.bootstrap.archive";
    const OLD: &str = "oldSelf.spec.bootstrap.archive";
    let has_reason = |reason: &str| {
        format!(
            "has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == '{reason}')"
        )
    };
    let stays = |field: &str| {
        format!(
            "(has({NEW}.{field}) ? has({OLD}.{field}) && {NEW}.{field} == {OLD}.{field} : !has({OLD}.{field}))"
        )
    };
    let others_stay = [
        "url",
        "endpoint",
        "secretName",
        "clusterId",
        "targetIndex",
        "targetTime",
    ]
    .map(stays)
    .join(" && ");
    let may_return = |field: &str, reason: &str| {
        let is_wrong = has_reason(reason);
        format!(
            "(!has({OLD}.{field}) || (has({NEW}.{field}) && {NEW}.{field} == {OLD}.{field}) || ({is_wrong}))"
        )
    };
    let erase = may_return("erase", "NotErased");
    let ignored = may_return("ignoreErasures", "ErasuresNotIgnored");
    let expiry = may_return("ignoreExpiry", "ExpiryNotIgnored");
    let skipped = has_reason("RestoreSkipped");
    format!(
        "!has(oldSelf.spec.bootstrap) || !has(oldSelf.status) || !has(oldSelf.status.clusterId) || \
         (has(self.spec.bootstrap) ? self.spec.bootstrap == oldSelf.spec.bootstrap || \
         (has({NEW}) && has({OLD}) && {erase} && {ignored} && {expiry} && {others_stay}) : {skipped})"
    )
}

fn replicas() -> i32 {
    3
}

/// The container images.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImageSpec {
    /// Image with raft-node and raftctl.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub node: Option<String>,
    /// Image with raft-replicator, of the same version as the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub replicator: Option<String>,
    /// The pull policy of all containers.
    #[serde(default)]
    pub pull_policy: PullPolicy,
    /// Secrets for pulling images, in the RaftCluster's namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]),
        transform = bounds::secret_names
    )]
    pub pull_secrets: Vec<LocalObjectReference>,
}

/// When images are pulled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum PullPolicy {
    Always,
    #[default]
    IfNotPresent,
    Never,
}

impl PullPolicy {
    /// The value in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// The volume of each pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "!has(self.maxSize) || !isQuantity(self.maxSize) || !isQuantity(self.size) || \
     quantity(self.maxSize).compareTo(quantity(self.size)) >= 0"
).message("storage.maxSize may not be below storage.size: raise maxSize, or remove it"))]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// The size of each pod's volume, such as 1Gi; at least 32Mi. Volumes grow if their storage class allows it; otherwise only new volumes
    /// have a new size.
    #[serde(default = "StorageSpec::size")]
    #[schemars(length(max = 20))]
    #[x_kube(
        validation = Rule::new(WHOLE_SIZE).message(
            "storage.size must be a whole number of bytes, or of k, M, G, T, Ki, Mi, Gi or Ti: write 1536Mi instead of 1.5Gi, 1024Ti instead of 1Pi"
        ),
        validation = Rule::new("!isQuantity(self) || quantity(self).compareTo(quantity('32Mi')) >= 0").message(
            "storage.size must be at least 32Mi: the log needs room for segments and snapshots"
        )
    )]
    pub size: String,
    /// The size up to which volumes grow by themselves, such as 100Gi. When a volume is 70 % full, the operator doubles all of them, and
    /// leaves the field size as it is. The storage class has to allow expansion. By default, volumes grow only when you raise size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 20))]
    #[x_kube(validation = Rule::new(WHOLE_SIZE).message(
        "storage.maxSize must be a whole number of bytes, or of k, M, G, T, Ki, Mi, Gi or Ti: write 1536Mi instead of 1.5Gi"
    ))]
    pub max_size: Option<String>,
    /// The storage class. The default is that of the Kubernetes cluster. After a change, only new volumes have the new class: condition
    /// StorageResizeUnsupported has the commands that replace the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
    /// How long the Kubernetes node of a volume that cannot move has to be gone, or silent, before a new member with an empty volume takes
    /// the place of its member, such as 1h. By default, this never happens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('5m')").message(
        "storage.replaceLostAfter must be at least 5m, as a Kubernetes node may restart"
    ))]
    pub replace_lost_after: Option<DurationText>,
    /// Whether volumes are retained.
    #[serde(default)]
    pub retention: VolumeRetentionSpec,
}

impl StorageSpec {
    fn size() -> String {
        "1Gi".into()
    }
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            size: Self::size(),
            max_size: None,
            storage_class_name: None,
            replace_lost_after: None,
            retention: VolumeRetentionSpec::default(),
        }
    }
}

/// Whether volumes are retained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRetentionSpec {
    /// Whether volumes are retained when the RaftCluster is deleted. A new RaftCluster of the same name adopts retained volumes.
    #[serde(default = "VolumeRetentionSpec::when_deleted")]
    pub when_deleted: VolumeRetentionPolicy,
    /// Whether volumes of removed members are retained when the RaftCluster is scaled down.
    #[serde(default = "VolumeRetentionSpec::when_scaled")]
    pub when_scaled: VolumeRetentionPolicy,
}

impl VolumeRetentionSpec {
    fn when_deleted() -> VolumeRetentionPolicy {
        VolumeRetentionPolicy::Retain
    }

    fn when_scaled() -> VolumeRetentionPolicy {
        VolumeRetentionPolicy::Delete
    }
}

impl Default for VolumeRetentionSpec {
    fn default() -> Self {
        Self {
            when_deleted: Self::when_deleted(),
            when_scaled: Self::when_scaled(),
        }
    }
}

/// Retain or Delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum VolumeRetentionPolicy {
    Retain,
    Delete,
}

impl VolumeRetentionPolicy {
    /// The value in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Retain => "Retain",
            Self::Delete => "Delete",
        }
    }
}

/// Timeouts and snapshots of the Raft protocol.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("duration(self.heartbeatInterval) < duration(self.electionTimeout.min)").message(
    "raft.heartbeatInterval must be below raft.electionTimeout.min, at best a third of it: shorten it or raise the minimum"
))]
#[serde(rename_all = "camelCase")]
pub struct RaftSpec {
    /// A node that receives nothing from a leader for a random time in this range becomes a candidate.
    #[serde(default)]
    pub election_timeout: ElectionTimeout,
    /// The time between two heartbeats of a leader, such as 1s; at least 10ms.
    #[serde(default = "RaftSpec::heartbeat_interval")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('10ms')").message(
        "raft.heartbeatInterval must be at least 10ms"
    ))]
    pub heartbeat_interval: DurationText,
    /// When snapshots are taken.
    #[serde(default)]
    pub snapshot: SnapshotSpec,
}

impl RaftSpec {
    fn heartbeat_interval() -> DurationText {
        "1s".into()
    }
}

impl Default for RaftSpec {
    fn default() -> Self {
        Self {
            election_timeout: ElectionTimeout::default(),
            heartbeat_interval: Self::heartbeat_interval(),
            snapshot: SnapshotSpec::default(),
        }
    }
}

/// The range of the election timeout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("duration(self.min) < duration(self.max)").message(
        "raft.electionTimeout.min must be below max, at best half of it: lower min or raise max"
    ),
    validation = Rule::new("duration(self.min) >= duration('20ms') && duration(self.max) <= duration('1h')").message(
        "raft.electionTimeout must lie between 20ms and 60m"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct ElectionTimeout {
    /// The shortest time, such as 1500ms.
    #[serde(default = "ElectionTimeout::min")]
    pub min: DurationText,
    /// The longest time, such as 3s.
    #[serde(default = "ElectionTimeout::max")]
    pub max: DurationText,
}

default_range!(ElectionTimeout, "1500ms", "3s");

/// When snapshots are taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSpec {
    /// The number of committed entries after which a node takes a snapshot; 0 for no such limit.
    #[serde(default = "SnapshotSpec::every_operations")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub every_operations: i64,
    /// The size of committed entries after which a node takes a snapshot, such as 256Mi. The limit that is reached first applies. The
    /// default is a 16th of the volume, at most 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 20))]
    #[x_kube(
        validation = Rule::new("self.matches('^[1-9][0-9]{0,14}(Ki|Mi|Gi)?$')").message(
            "raft.snapshot.everyBytes must be a whole number of bytes, or of Ki, Mi or Gi: write 1536Mi instead of 1.5Gi"
        ),
        validation = Rule::new("!isQuantity(self) || quantity(self).compareTo(quantity('4Mi')) >= 0").message(
            "raft.snapshot.everyBytes must be at least 4Mi, as the largest operation has to fit between two snapshots"
        )
    )]
    pub every_bytes: Option<String>,
}

impl SnapshotSpec {
    fn every_operations() -> i64 {
        100_000
    }
}

impl Default for SnapshotSpec {
    fn default() -> Self {
        Self {
            every_operations: Self::every_operations(),
            every_bytes: None,
        }
    }
}

/// A client that submits operation-1, operation-2, ...
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TestClientSpec {
    /// Whether the test client runs.
    #[serde(default)]
    pub enabled: bool,
    /// The time between two operations.
    #[serde(default = "TestClientSpec::interval")]
    pub interval: DurationText,
}

impl TestClientSpec {
    fn interval() -> DurationText {
        "10s".into()
    }
}

impl Default for TestClientSpec {
    fn default() -> Self {
        Self {
            enabled: false,
            interval: Self::interval(),
        }
    }
}

/// The Service for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSpec {
    /// The type of the Service.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// Additional annotations, such as settings of a load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256), transform = bounds::annotation_values)]
    #[x_kube(
        validation = Rule::new(NO_RESERVED_KEYS).message(
            "service.annotations may not begin with raftlog.io/, which is reserved for the operator: choose another prefix"
        ),
        validation = Rule::new(ANNOTATIONS_FIT).message(
            "service.annotations have more than 256 KiB with their keys, which Kubernetes does not accept: shorten them"
        )
    )]
    pub annotations: BTreeMap<String, String>,
}

/// The `ServiceAccounts` of the cluster's pods and of the archiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ServiceAccountSpec {
    /// Additional annotations, such as the role of a cloud identity.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256), transform = bounds::annotation_values)]
    #[x_kube(
        validation = Rule::new(NO_RESERVED_KEYS).message(
            "serviceAccount.annotations may not begin with raftlog.io/, which is reserved for the operator: choose another prefix"
        ),
        validation = Rule::new(ANNOTATIONS_FIT).message(
            "serviceAccount.annotations have more than 256 KiB with their keys, which Kubernetes does not accept: shorten them"
        )
    )]
    pub annotations: BTreeMap<String, String>,
}

/// The type of a Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum ServiceType {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

impl ServiceType {
    /// The value in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

/// The PodDisruptionBudget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PodDisruptionBudgetSpec {
    /// Whether the cluster has a PodDisruptionBudget.
    #[serde(default = "enabled")]
    pub enabled: bool,
}

fn enabled() -> bool {
    true
}

impl Default for PodDisruptionBudgetSpec {
    fn default() -> Self {
        Self { enabled: true }
    }
}

/// The NetworkPolicy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NetworkPolicySpec {
    /// Whether the cluster has a NetworkPolicy.
    #[serde(default)]
    pub enabled: bool,
}

/// Format and level of the logs of nodes and replicators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoggingSpec {
    /// The format of log lines. json writes one object per line.
    #[serde(default)]
    pub format: LogFormat,
    /// A level, or a filter in the format of the variable `RUST_LOG`.
    #[serde(default = "LoggingSpec::level")]
    #[schemars(length(min = 1, max = 256))]
    pub level: String,
}

impl LoggingSpec {
    fn level() -> String {
        "info".into()
    }
}

impl Default for LoggingSpec {
    fn default() -> Self {
        Self {
            format: LogFormat::default(),
            level: Self::level(),
        }
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum LogFormat {
    #[default]
    Plain,
    Json,
}

impl LogFormat {
    /// The value of the command-line flag.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Json => "json",
        }
    }
}
