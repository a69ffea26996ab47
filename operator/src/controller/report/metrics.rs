//! Metrics of the operator.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::condition_metric::ConditionMetric;
use crate::api::Calls;
use crate::controller::observe::watches::WatchMetrics;
use crate::controller::view::results::ComparisonLabel;

/// Label `step`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StepLabel {
    /// The kind of step.
    pub step: &'static str,
}

/// Labels `step` and `reason`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ErrorLabel {
    /// The kind of step.
    pub step: &'static str,
    /// The reason of its failure.
    pub reason: &'static str,
}

/// Labels of a RaftCluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ClusterLabel {
    /// Its namespace.
    pub namespace: String,
    /// Its name. Many installations already use the label `cluster` for the Kubernetes cluster.
    pub raftcluster: String,
}

/// Counters and gauges. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    /// Calls to the API server.
    pub calls: Calls,
    /// Successful steps.
    pub steps: Family<StepLabel, Counter>,
    /// Failed steps.
    pub errors: Family<ErrorLabel, Counter>,
    /// Reconciliations of all clusters.
    pub reconciliations: Counter,
    /// Comparisons of the results of state machines.
    pub comparisons: Family<ComparisonLabel, Counter>,
    /// When the first certificate of a RaftCluster expires.
    pub certificates: Family<ClusterLabel, Gauge>,
    /// Conditions of all RaftClusters.
    pub conditions: ConditionMetric,
    /// RaftClusters that have a task.
    pub clusters: Gauge,
    /// 1 while this process is the active operator.
    pub leads: Gauge,
    /// Health of watches.
    pub watches: WatchMetrics,
}

impl Metrics {
    /// Adds all metrics to the registry.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("raftlog_operator");
        registry.register("api_calls", "Calls to the API server by verb", self.calls.clone());
        registry.register("steps", "Successful steps", self.steps.clone());
        registry.register("step_errors", "Failed steps by reason", self.errors.clone());
        registry.register(
            "reconciliations",
            "Reconciliations of all clusters",
            self.reconciliations.clone(),
        );
        registry.register(
            "state_comparisons",
            "Comparisons of the state machines of a cluster by result: equal, different, allowed (the program declares that results may \
             differ) or unknown",
            self.comparisons.clone(),
        );
        registry.register(
            "certificate_expiry_seconds",
            "When the first certificate of a RaftCluster expires, in seconds since 1970",
            self.certificates.clone(),
        );
        registry.register(
            "cluster_condition",
            "1 for the present status of each condition of a RaftCluster, which is true, false or unknown, and 0 for the others",
            self.conditions.clone(),
        );
        registry.register(
            "clusters",
            "RaftClusters that the operator manages",
            self.clusters.clone(),
        );
        registry.register(
            "leads",
            "1 while this process is the active operator",
            self.leads.clone(),
        );
        registry.register(
            "watches_failing",
            "Watches that fail now, by kind; after 30 s the operator changes nothing until they work",
            self.watches.failing.clone(),
        );
        registry.register(
            "watch_failures",
            "Failed attempts to list or watch",
            self.watches.failures.clone(),
        );
    }
}
