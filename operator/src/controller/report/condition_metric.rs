//! The conditions of all RaftClusters as a metric. As in kube-state-metrics, each condition has a series for each status it can have,
//! and the present status has the value 1.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};

use crate::controller::observe::listener::NamespacedName;

/// Values of the label `status`, and the status of a condition that each stands for.
const STATUSES: [(&str, &str); 3] = [("true", "True"), ("false", "False"), ("unknown", "Unknown")];

/// The type and status of each condition, by RaftCluster.
type ConditionsByCluster = BTreeMap<NamespacedName, Vec<(String, String)>>;

/// The conditions of all RaftClusters. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct StatusConditionMetric(Arc<Mutex<ConditionsByCluster>>);

impl StatusConditionMetric {
    /// The conditions of the RaftCluster `key`.
    pub fn of(&self, key: NamespacedName) -> StatusConditionMetricGuard {
        StatusConditionMetricGuard {
            metric: self.clone(),
            key,
        }
    }

    fn clusters(&self) -> MutexGuard<'_, ConditionsByCluster> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TypedMetric for StatusConditionMetric {
    const TYPE: MetricType = MetricType::Gauge;
}

impl EncodeMetric for StatusConditionMetric {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (NamespacedName { namespace, name }, conditions) in &*self.clusters() {
            for (condition, present) in conditions {
                for (status, meaning) in STATUSES {
                    let labels = [
                        ("namespace", namespace.as_str()),
                        ("raftcluster", name),
                        ("condition", condition),
                        ("status", status),
                    ];
                    let value = i64::from(present == meaning);
                    encoder.encode_family(&labels)?.encode_gauge(&value)?;
                }
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }

    fn is_empty(&self) -> bool {
        self.clusters().is_empty()
    }
}

/// The conditions of one RaftCluster, which the metric shows until this is dropped.
#[derive(Debug)]
pub struct StatusConditionMetricGuard {
    metric: StatusConditionMetric,
    key: NamespacedName,
}

impl StatusConditionMetricGuard {
    /// Replaces the conditions.
    pub fn set(&self, conditions: &[Condition]) {
        let conditions = conditions.iter();
        let conditions = conditions.map(|condition| (condition.type_.clone(), condition.status.clone()));
        self.metric
            .clusters()
            .insert(self.key.clone(), conditions.collect());
    }
}

impl Drop for StatusConditionMetricGuard {
    fn drop(&mut self) {
        self.metric.clusters().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;
    use prometheus_client::registry::Registry;
    use raftlog_telemetry::exposition::{MetricsFormat, encode};

    use super::super::condition::{StatusConditionValue, with_transition_times};
    use super::*;

    fn key(name: &str) -> NamespacedName {
        NamespacedName {
            namespace: "shop".into(),
            name: name.into(),
        }
    }

    fn conditions(all: &[(&'static str, Option<bool>)]) -> Vec<Condition> {
        let states = all.iter().map(|(kind, is)| StatusConditionValue {
            is_true: *is,
            ..StatusConditionValue::new(kind, true, "Reason", "message")
        });
        with_transition_times(states.collect(), &[], Some(1), Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn each_condition_is_shown_until_its_cluster_is_gone() {
        let metric = StatusConditionMetric::default();
        let mut registry = Registry::default();
        registry.register("raftlog_condition", "Conditions", metric.clone());
        let samples = || {
            let text = encode(&registry, MetricsFormat::Text).unwrap();
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            lines.map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(samples(), [""; 0]);

        let demo = metric.of(key("demo"));
        let other = metric.of(key("other"));
        demo.set(&conditions(&[("Ready", Some(false))]));
        demo.set(&conditions(&[("Ready", Some(true)), ("Degraded", None)]));
        other.set(&conditions(&[("Ready", Some(false))]));
        let of = |cluster: &str, condition: &str, values: [u8; 3]| {
            let values = ["true", "false", "unknown"].into_iter().zip(values);
            let line = |(status, value): (&str, u8)| {
                format!(
                    "raftlog_condition{{namespace=\"shop\",raftcluster=\"{cluster}\",condition=\"{condition}\",status=\"{status}\"}} \
                     {value}"
                )
            };
            values.map(line).collect::<Vec<_>>()
        };
        let of_other = of("other", "Ready", [0, 1, 0]);
        let all = [
            of("demo", "Ready", [1, 0, 0]),
            of("demo", "Degraded", [0, 0, 1]),
            of_other.clone(),
        ];
        assert_eq!(samples(), all.concat());
        drop(demo);
        assert_eq!(samples(), of_other);
    }
}
