//! Metrics of the process itself, with the usual names of Prometheus.

use std::fs;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;

raftlog_metrics::declare! {
    struct ProcessMetrics {
        /// Resident memory size in bytes
        memory: ResidentMemoryGauge = "process_resident_memory_bytes",
    }
}

/// Adds `process_resident_memory_bytes`, which is read at each scrape, on systems with `/proc`.
pub fn register(registry: &mut Registry) {
    ProcessMetrics::default().register(registry);
}

/// Resident memory in bytes; `None` without `/proc`.
pub fn resident_memory_bytes() -> Option<u64> {
    let pages = fs::read_to_string("/proc/self/statm")
        .ok()?
        .split_whitespace()
        .nth(1)?
        .parse::<u64>()
        .ok()?;
    let page_bytes = u64::try_from(rustix::param::page_size()).ok()?;
    pages.checked_mul(page_bytes)
}

#[derive(Debug, Clone, Default)]
struct ResidentMemoryGauge;

impl TypedMetric for ResidentMemoryGauge {
    const TYPE: MetricType = MetricType::Gauge;
}

impl EncodeMetric for ResidentMemoryGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        resident_memory_bytes().map_or(Ok(()), |bytes| encoder.encode_gauge(&bytes))
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }

    fn is_empty(&self) -> bool {
        resident_memory_bytes().is_none()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_reported() {
        assert!(resident_memory_bytes().is_some_and(|bytes| bytes > 100_000));
        let mut registry = Registry::default();
        register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
    }
}
