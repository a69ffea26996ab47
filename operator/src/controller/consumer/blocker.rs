//! The blockers that keep the spec of a RaftConsumer from taking effect, and the additions or changes that remove them. Pure.

use kube::ResourceExt as _;
use raftlog_health::{DeliverProblem, DeliverProblemKind};

use super::copy;
use super::observe::{ObservedConsumerPod, ObservedRaftConsumer, ReferencedCluster};
use super::plan::{APPLY, ConsumerReconcilePlan};
use crate::controller::apply::error::PERMANENT_REASONS;
use crate::controller::apply::failures::ReconcileFailureTracker;
use crate::controller::report::conditions::word;
use crate::crd::RaftConsumer;
use crate::resources::consumer::{WorkerTransport, cluster_of, name_in_cluster, owner, sources};
use crate::resources::{access, names, network_policy};
use crate::text::excerpt;

/// Reason: pods start or end, and nothing is wrong with them so far.
const ROLLING_OUT: &str = "RollingOut";

/// Why a RaftConsumer is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConsumerNotReadyReason {
    pub(super) reason: String,
    pub(super) message: String,
    /// Whether it ends only if somebody acts.
    pub(super) needs_intervention: bool,
}

fn permanent(reason: &str, message: String) -> ConsumerNotReadyReason {
    ConsumerNotReadyReason {
        reason: reason.to_owned(),
        message,
        needs_intervention: true,
    }
}

fn transient(reason: &str, message: String) -> ConsumerNotReadyReason {
    ConsumerNotReadyReason {
        needs_intervention: false,
        ..permanent(reason, message)
    }
}

/// The inputs for the status of one RaftConsumer.
#[derive(Clone, Copy)]
pub(super) struct ConsumerStatusContext<'a> {
    pub(super) consumer: &'a RaftConsumer,
    pub(super) observed: &'a ObservedRaftConsumer,
    pub(super) plan: &'a ConsumerReconcilePlan,
    pub(super) failures: &'a ReconcileFailureTracker,
}

impl ObservedConsumerPod {
    fn problem(&self) -> Option<&DeliverProblem> {
        self.status.as_ref()?.problem.as_ref()
    }

    /// Whether the cluster has accepted its declaration.
    fn works(&self) -> bool {
        self.pod.ready && self.problem().is_none()
    }
}

impl<'a> ConsumerStatusContext<'a> {
    /// The pods with the present spec.
    pub(super) fn current(self) -> impl Iterator<Item = &'a ObservedConsumerPod> {
        let workers = self.observed.workers.iter();
        workers.filter(move |worker| !worker.pod.deleting && worker.pod.revision == self.plan.revision)
    }

    /// The number of pods with the present spec that work for the consumer.
    pub(super) fn ready(self) -> usize {
        self.current().filter(|worker| worker.works()).count()
    }

    /// The first blocker; none if the spec is in effect. Causes are checked before their effects.
    pub(super) fn blocker(self) -> Option<ConsumerNotReadyReason> {
        self.copy_blocker()
            .or_else(|| self.cluster_blocker())
            .or_else(|| self.objects_blocker())
            .or_else(|| self.pods_blocker())
    }

    fn cluster(self) -> String {
        let (namespace, name) = cluster_of(self.consumer);
        format!("RaftCluster {namespace}/{name}")
    }

    fn copy_blocker(self) -> Option<ConsumerNotReadyReason> {
        let original = copy::original(self.consumer, self.observed)?;
        let message = format!(
            "this is a copy of RaftConsumer {original}, and stays stopped so that it does not deliver the operations of {} once more: \
             delete it, and create it again with a URL of its own, and with a clusterRef that names the copy of the cluster",
            self.cluster()
        );
        Some(permanent("CopyOfAnotherConsumer", message))
    }

    fn cluster_blocker(self) -> Option<ConsumerNotReadyReason> {
        let cluster = self.cluster();
        match &self.observed.cluster {
            ReferencedCluster::Unwatched => Some(permanent(
                "NamespaceNotWatched",
                format!(
                    "the operator does not manage the namespace of {cluster}: add {} to watchNamespaces of its chart",
                    cluster_of(self.consumer).0
                ),
            )),
            ReferencedCluster::Missing => Some(permanent(
                "ClusterNotFound",
                format!(
                    "{cluster} does not exist: create it, or create this RaftConsumer again with another clusterRef"
                ),
            )),
            ReferencedCluster::Rejected | ReferencedCluster::Found(..) => None,
        }
    }

    fn objects_blocker(self) -> Option<ConsumerNotReadyReason> {
        if self.observed.has_leftover(self.consumer) {
            let message = "waits until the objects of a deleted RaftConsumer of the same name are gone";
            return Some(transient(ROLLING_OUT, message.to_owned()));
        }
        if self.plan.objects.is_empty() {
            let message = format!(
                "{} has not published its CA yet: see its conditions",
                self.cluster()
            );
            return Some(transient("ClusterNotReady", message));
        }
        let failure = self.failures.reported().find(|failure| failure.step == APPLY)?;
        let kind = if PERMANENT_REASONS.contains(&failure.reason) {
            permanent
        } else {
            transient
        };
        Some(kind(failure.reason, failure.message.clone()))
    }

    fn pods_blocker(self) -> Option<ConsumerNotReadyReason> {
        if self.observed.cluster.hibernates() {
            return None;
        }
        let wanted = usize::try_from(self.consumer.spec.replicas).unwrap_or(0);
        // A pod on a dead Kubernetes node stays beyond its grace period.
        let workers = self.observed.workers.iter();
        let present = workers.filter(|worker| worker.pod.overdue_seconds == 0).count();
        let ready = self.ready();
        if ready == wanted && present == wanted {
            return None;
        }
        let rejected = self
            .observed
            .creation_error()
            .filter(|_| self.current().count() < wanted);
        let rejected = rejected.map(|error| {
            let account = &self.consumer.spec.service_account_name;
            let message =
                format!("Kubernetes refuses the pods: {error}; create ServiceAccount {account} if it is missing, or correct the spec");
            permanent("PodsNotCreated", message)
        });
        let rolling_out = || {
            let message = format!(
                "{ready} of {wanted} pods are ready with the present spec, and {present} exist: if that lasts, see the Events of Deployment {} \
                 and of its pods",
                names::consumer(&self.consumer.name_any())
            );
            transient(ROLLING_OUT, message)
        };
        let of_worker = || self.current().find_map(|worker| self.worker_blocker(worker));
        Some(rejected.or_else(of_worker).unwrap_or_else(rolling_out))
    }

    fn worker_blocker(self, worker: &ObservedConsumerPod) -> Option<ConsumerNotReadyReason> {
        let pod = &worker.pod.name;
        if let Some(problem) = &worker.pod.problem {
            let advice = match &self.consumer.spec.http.url_secret_name {
                Some(secret) if problem.of_container => {
                    format!("it needs Secret {secret} with the URL in the key url")
                }
                _ => "correct the spec, or the object that the message mentions".to_owned(),
            };
            let kind = if problem.of_container {
                permanent
            } else {
                transient
            };
            return Some(kind(
                &word(&problem.reason),
                format!("pod {pod}: {}; {advice}", problem.message),
            ));
        }
        let problem = worker.problem()?;
        let said = format!("pod {pod}: {}", excerpt(&problem.message));
        Some(match problem.reason {
            DeliverProblemKind::Connecting => return None,
            // This means that the cluster has rejected the creation of the consumer. If an existing consumer stalls, the pods report that
            // in their statistics instead.
            DeliverProblemKind::OutOfRange => permanent(
                "StartOutOfRange",
                format!(
                    "{} has dropped operations that may be later than the start, and refuses the consumer: create this RaftConsumer \
                     again with start: First",
                    self.cluster()
                ),
            ),
            DeliverProblemKind::Unreachable if self.is_blocked_by_network_policy() => permanent(
                "AccessDenied",
                format!(
                    "the NetworkPolicy of {} admits only the namespaces in its access rules: {}",
                    self.cluster(),
                    self.rule()
                ),
            ),
            DeliverProblemKind::Unreachable => transient(
                "ClusterUnreachable",
                format!(
                    "{said}; see the conditions of {}, and the NetworkPolicies of both namespaces",
                    self.cluster()
                ),
            ),
            DeliverProblemKind::InvalidFile => permanent(
                "InvalidFile",
                format!(
                    "{said}; it needs {}, and gets a change within 90 seconds",
                    sources(self.consumer).join(", ")
                ),
            ),
            DeliverProblemKind::Unauthenticated => {
                permanent("AccessDenied", format!("{said}; {}", self.rule()))
            }
            DeliverProblemKind::Forbidden => permanent(
                "AccessDenied",
                format!(
                    "{said}; the ServiceAccount has to own the consumer, and needs a rule: {}; if consumer {} has another owner, \
                     an administrator declares it with --owner {}",
                    self.rule(),
                    name_in_cluster(self.consumer),
                    owner(self.consumer)
                ),
            ),
            DeliverProblemKind::ConsumerDiffers => permanent(
                "ConsumerDiffers",
                format!(
                    "{said}; choose another name, or, if you can lose its position and pending work, delete the earlier consumer {} in the \
                     cluster",
                    name_in_cluster(self.consumer)
                ),
            ),
            DeliverProblemKind::TooManyConsumers => permanent("TooManyConsumers", said),
            DeliverProblemKind::FeatureUnavailable => transient("FeatureUnavailable", said),
            DeliverProblemKind::InvalidSettings => permanent("InvalidSettings", said),
            DeliverProblemKind::Refused => transient("ClusterRefuses", said),
        })
    }

    /// Whether the cluster's NetworkPolicy drops the connections of the pods, which then never learn that they lack a rule.
    fn is_blocked_by_network_policy(self) -> bool {
        let namespace = self.consumer.namespace().unwrap_or_default();
        matches!(&self.observed.cluster, ReferencedCluster::Found(cluster, _) if !network_policy::admits(cluster, &namespace))
    }

    fn rule(self) -> String {
        let connection = self
            .observed
            .config_map
            .as_ref()
            .and_then(WorkerTransport::of_config_map);
        let tls = match connection {
            Some(WorkerTransport::Plaintext) => {
                ", and set its spec.tls.clients to Allow, as a token needs TLS"
            }
            Some(WorkerTransport::Tls(_)) | None => "",
        };
        let spec = &self.consumer.spec;
        let filter: Vec<&String> = spec.subjects.iter().chain(&spec.prefixes).collect();
        let (is_open, default_rule) = match &self.observed.cluster {
            ReferencedCluster::Found(cluster, _) => (
                access::leaves_anonymous_to_default(cluster),
                access::advice_to_keep_default_rule(cluster),
            ),
            _ => (false, String::new()),
        };
        // The spec as it was written may lack `anonymous`, which rules with prefixes need.
        let (prefixes, list, anonymous) = if filter.is_empty() || is_open {
            (String::new(), "rules", "")
        } else {
            let prefixes = format!(", prefixes: {}", serde_json::json!(filter));
            (
                prefixes,
                "prefixRules",
                ", which needs spec.access.anonymous, such as []",
            )
        };
        format!(
            "add {{who: {{serviceAccount: {}/{}}}, may: [consume, read]{prefixes}}} to spec.access.{list} of {}{anonymous}{default_rule}{tls}",
            self.consumer.namespace().unwrap_or_default(),
            spec.service_account_name,
            self.cluster()
        )
    }
}
