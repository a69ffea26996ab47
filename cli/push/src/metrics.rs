//! The metrics of `raftctl deliver`. Their names differ from those of the leader, so that sums and alerts count no consumer twice.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use raftlog_health::{DeliverStatus, EndpointState};

/// Names and values of labels.
type PushMetricLabels<const N: usize> = [(&'static str, String); N];

raftlog_metrics::declare! {
    pub(crate) struct PushWorkerMetrics {
        /// Operations that this process has delivered, including repeats
        pub(crate) delivered: Counter = "raftlog_deliver_operations",
        /// Attempts of this process that have failed
        pub(crate) failures: Counter = "raftlog_deliver_failed_attempts",
        /// Duration of the attempts of this process
        pub(crate) seconds: Histogram = "raftlog_deliver_attempt_seconds" with Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        /// 1 while `/readyz` succeeds
        ready: Gauge = "raftlog_deliver_ready",
        /// 1 while the endpoint counts as down, and gets only probes
        down: Gauge = "raftlog_deliver_endpoint_down",
        /// By consumer, for all its workers: operations that are not done; absent while that is not known
        pending: Family<PushMetricLabels<1>, Gauge> = "raftlog_deliver_pending_operations",
        /// By consumer, for all its workers: operations that are not done and not in parked queues; absent while that is not known
        pending_unparked: Family<PushMetricLabels<1>, Gauge> = "raftlog_deliver_pending_unparked",
        /// By consumer, for autoscalers: operations outside parked and postponed queues, and at most as many as its limits let run at a time; absent while that is not known
        pending_runnable: Family<PushMetricLabels<1>, Gauge> = "raftlog_deliver_pending_runnable",
        /// By consumer, for all its workers: the age of the oldest operation that is not done; 0 if there is none, and absent while that is not known
        oldest_age: Family<PushMetricLabels<1>, Gauge> = "raftlog_deliver_oldest_pending_age_seconds",
        /// By consumer, for all its workers: open queues, by state `leased`, `waiting` or `parked`; absent while that is not known
        queues: Family<PushMetricLabels<2>, Gauge> = "raftlog_deliver_queues",
    }
}

impl PushWorkerMetrics {
    /// Sets the gauges. A figure that is not known is absent, because an autoscaler would believe a 0.
    pub(crate) fn update_gauges(&self, status: &DeliverStatus) {
        self.ready.set(status.problem.is_none().into());
        self.down.set((status.endpoint == EndpointState::Down).into());
        let figures = status.figures.as_ref();
        let consumer = || ("consumer", status.consumer.clone());
        let pending = figures.and_then(|figures| figures.pending);
        let age = figures.and_then(|figures| figures.oldest_pending_seconds);
        set(&self.pending, &[consumer()], pending);
        let unparked = figures.and_then(|figures| figures.pending_unparked);
        set(&self.pending_unparked, &[consumer()], unparked);
        let runnable = figures.and_then(|figures| figures.pending_runnable);
        set(&self.pending_runnable, &[consumer()], runnable);
        set(
            &self.oldest_age,
            &[consumer()],
            age.or(pending.filter(|pending| *pending == 0)),
        );
        for (state, queues) in [
            ("leased", figures.map(|figures| figures.leased)),
            ("waiting", figures.map(|figures| figures.waiting)),
            ("parked", figures.map(|figures| figures.parked)),
        ] {
            set(
                &self.queues,
                &[consumer(), ("state", state.to_owned())],
                queues.map(u64::from),
            );
        }
    }
}

fn set<const N: usize>(
    family: &Family<PushMetricLabels<N>, Gauge>,
    labels: &PushMetricLabels<N>,
    value: Option<u64>,
) {
    if let Some(value) = value {
        family
            .get_or_create(labels)
            .set(i64::try_from(value).unwrap_or(i64::MAX));
    } else {
        family.remove(labels);
    }
}
