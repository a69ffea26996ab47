//! Metrics of the operator.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::condition_metric::StatusConditionMetric;
use crate::api::ApiCallCounters;
use crate::controller::view::results::DivergenceCheckResultLabel;

/// Label `step`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReconcileStepLabel {
    /// The kind of step.
    pub step: &'static str,
}

/// Labels `step` and `reason`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReconcileStepErrorLabel {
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

raftlog_metrics::declare! {
    /// The metrics of reconciliation and leadership.
    pub struct OperatorMetrics {
        /// Calls to the API server by verb
        pub calls: ApiCallCounters = "raftlog_operator_api_calls",
        /// Successful steps
        pub steps: Family<ReconcileStepLabel, Counter> = "raftlog_operator_steps",
        /// Failed steps by reason
        pub errors: Family<ReconcileStepErrorLabel, Counter> = "raftlog_operator_step_errors",
        /// Reconciliations of all clusters
        pub reconciliations: Counter = "raftlog_operator_reconciliations",
        /// Comparisons of the state machines of a cluster by result: equal, different, allowed (the application declares that results may
        /// differ) or unknown
        pub comparisons: Family<DivergenceCheckResultLabel, Counter> = "raftlog_operator_state_comparisons",
        /// When the first certificate of a RaftCluster expires, in seconds since 1970
        pub certificates: Family<ClusterLabel, Gauge> = "raftlog_operator_certificate_expiry_seconds",
        /// 1 for the present status of each condition of a RaftCluster, which is true, false or unknown, and 0 for the others
        pub conditions: StatusConditionMetric = "raftlog_operator_cluster_condition",
        /// RaftClusters that the operator manages
        pub clusters: Gauge = "raftlog_operator_clusters",
        /// RaftConsumers that the operator manages
        pub consumers: Gauge = "raftlog_operator_consumers",
        /// 1 while this process is the active operator
        pub leads: Gauge = "raftlog_operator_leads",
    }
}
