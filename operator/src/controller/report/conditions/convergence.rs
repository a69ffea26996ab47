//! Conditions Reconciling and Stalled, by which kstatus tells progress from failure. Flux and Helm 4 stop waiting at Stalled, so it leaves
//! out problems that are usually transient, such as a pod that waits for a new Kubernetes node.

use super::degraded::START_SECONDS;
use super::restore::{ERASURES_NOT_IGNORED, EXPIRY_NOT_IGNORED, NOT_ERASED, RESTORE_FAILED, RESTORE_SKIPPED};
use super::{ClusterStatusContext, word};
use crate::controller::apply::error::PERMANENT_REASONS;
use crate::controller::observe::missing_pods::PodCreationError;
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::report::condition::{RECONCILING, STALLED, StatusConditionValue};

impl ClusterStatusContext<'_> {
    /// The condition Reconciling. It is like Progressing, but is never true together with Stalled: kstatus takes the first of both that it
    /// finds. It is also true while a watch fails, because the operator may not have applied the spec then.
    pub(super) fn reconciling(&self) -> StatusConditionValue {
        if self.stalled().is_true == Some(true) {
            return StatusConditionValue::new(
                RECONCILING,
                false,
                STALLED,
                "Stalled is true: its message says what to do",
            );
        }
        let progressing = self.progressing();
        StatusConditionValue {
            kind: RECONCILING,
            is_true: progressing
                .is_true
                .map(|is| is || progressing.reason == CANNOT_WATCH),
            ..progressing
        }
    }

    pub(super) fn stalled(&self) -> StatusConditionValue {
        if let Some(message) = self.watch_failure {
            return StatusConditionValue::unknown(STALLED, CANNOT_WATCH, message);
        }
        let trouble = self.plan.problem.as_ref();
        self.rejection()
            .map(|(reason, message)| stalled(reason, message))
            .or_else(|| trouble.map(|trouble| stalled(trouble.reason, &trouble.message)))
            .or_else(|| Some(self.resize_unsupported()).filter(|resize| resize.is_true == Some(true)))
            .or_else(|| self.rejected_step())
            .or_else(|| self.rejected_pods())
            .or_else(|| self.not_restored(RESTORE_FAILED))
            .or_else(|| self.not_restored(NOT_ERASED))
            .or_else(|| self.not_restored(ERASURES_NOT_IGNORED))
            .or_else(|| self.not_restored(EXPIRY_NOT_IGNORED))
            .or_else(|| self.not_restored(RESTORE_SKIPPED))
            .or_else(|| self.failing_container())
            .map_or_else(
                || {
                    StatusConditionValue::new(
                        STALLED,
                        false,
                        "NoObstacle",
                        "the spec needs no help to take effect",
                    )
                },
                |cause| stalled(&cause.reason, cause.message),
            )
    }

    fn rejected_step(&self) -> Option<StatusConditionValue> {
        let mut failures = self.failures.reported();
        let failure = failures.find(|failure| PERMANENT_REASONS.contains(&failure.reason))?;
        Some(stalled(failure.reason, self.with_remedy(failure)))
    }

    fn rejected_pods(&self) -> Option<StatusConditionValue> {
        let is_rejected = matches!(self.observed.creation_error, Some(PodCreationError::Warning(_)));
        self.pods_not_created().filter(|_| is_rejected)
    }

    /// The condition Stalled for a container that does not start. Only pods with the present template count, because an earlier template
    /// says nothing about a corrected spec.
    fn failing_container(&self) -> Option<StatusConditionValue> {
        self.wanted_pods().find_map(|(_, pod)| {
            let pod =
                pod.filter(|pod| pod.age_seconds >= START_SECONDS && pod.revision == self.plan.revision)?;
            let of_machine = pod.state_machine.iter().flat_map(|machine| &machine.problem);
            let problem = pod
                .problem
                .iter()
                .chain(of_machine)
                .find(|problem| problem.of_container)?;
            let message = format!(
                "pod {}: {}; correct the spec, or the object that the message mentions",
                pod.name, problem.message
            );
            Some(stalled(&word(&problem.reason), message))
        })
    }
}

fn stalled(reason: &str, message: impl Into<String>) -> StatusConditionValue {
    StatusConditionValue::new(STALLED, true, reason, message)
}
