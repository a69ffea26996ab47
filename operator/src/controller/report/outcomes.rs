//! Records how steps end: in metrics, in Events, and in the failures that delay the next attempt.

use std::time::Instant;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::EventType;

use super::events::KubeEventRecorder;
use super::metrics::{OperatorMetrics, ReconcileStepErrorLabel, ReconcileStepLabel};
use crate::controller::apply::error::ReconcileStepError;
use crate::controller::apply::failures::{FailedReconcileStepAttempt, ReconcileFailureTracker};

/// Records the outcomes of the steps of one RaftCluster or RaftConsumer.
pub struct ReconcileOutcomeRecorder<'a> {
    /// The resource.
    pub about: &'a ObjectReference,
    /// Its failed steps.
    pub failures: &'a mut ReconcileFailureTracker,
    /// Counters.
    pub metrics: &'a OperatorMetrics,
    /// Publishes Events.
    pub events: &'a KubeEventRecorder,
}

impl ReconcileOutcomeRecorder<'_> {
    /// Records the result of a step, and publishes its Event or its failure; returns whether it changed anything.
    pub async fn record(
        &mut self,
        step: &'static str,
        subject: String,
        result: Result<bool, ReconcileStepError>,
        event: Option<(&'static str, String)>,
    ) -> bool {
        match result {
            Ok(changed) => {
                self.failures.succeeded(&subject);
                if changed {
                    self.metrics
                        .steps
                        .get_or_create(&ReconcileStepLabel { step })
                        .inc();
                    if let Some((reason, message)) = event {
                        self.events
                            .report(self.about, EventType::Normal, reason, &message)
                            .await;
                    }
                }
                changed
            }
            Err(error) => {
                let attempt = FailedReconcileStepAttempt::new(step, &error);
                let reason = attempt.reason;
                let message = attempt.message.clone();
                self.metrics
                    .errors
                    .get_or_create(&ReconcileStepErrorLabel { step, reason })
                    .inc();
                if self.failures.failed(subject, attempt, Instant::now()) {
                    self.events
                        .report(self.about, EventType::Warning, reason, &message)
                        .await;
                }
                false
            }
        }
    }
}
