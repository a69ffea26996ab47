//! Applies a plan: objects first, then housekeeping, then the step that changes the cluster.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kube::Resource as _;
use serde_json::Value;

use super::certificates::CERTIFICATES;
use super::{ClusterReconciler, ControllerContext};
use crate::controller::apply::drift;
use crate::controller::apply::error::{CONTESTED, ReconcileStepError};
use crate::controller::plan::ClusterReconcilePlan;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::report::outcomes::ReconcileOutcomeRecorder;
use crate::controller::report::reporter::STATUS;
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::resources::{DesiredKubeObject, KubeObjectKind, home};

/// A step is applied only if the view that it was decided on is younger than this.
const VIEW_AGE_MAX: Duration = Duration::from_secs(1);

/// The result of applying all objects.
struct ApplyObjectsOutcome {
    /// Whether all objects that the step depends on are in the wanted state.
    complete: bool,
    /// Whether anything was written.
    changed: bool,
}

impl ClusterReconciler {
    /// Returns whether anything was changed.
    pub(super) async fn apply_plan(
        &mut self,
        cluster: &RaftCluster,
        plan: &ClusterReconcilePlan,
        observed: &ObservedRaftCluster,
        observed_at: Instant,
    ) -> bool {
        let ApplyObjectsOutcome {
            complete,
            mut changed,
        } = self.apply_objects(cluster, &plan.objects).await;
        let mut subjects: BTreeSet<String> = plan.objects.iter().map(ToString::to_string).collect();
        subjects.extend(plan.postponed.iter().map(ReconcileStep::subject));
        let ips: BTreeMap<u32, String> = observed
            .pods
            .iter()
            .filter_map(|(node, pod)| Some((*node, pod.ip.clone()?)))
            .collect();
        let step = plan.step.as_ref().filter(|_| complete && !changed);
        for step in plan.housekeeping.iter().chain(step) {
            let subject = step.subject();
            subjects.insert(subject.clone());
            if plan.step.as_ref() == Some(step) && observed_at.elapsed() >= VIEW_AGE_MAX {
                // Housekeeping took long: the next reconciliation decides again.
                changed = true;
                continue;
            }
            if self.failures.may_try(&subject, Instant::now()) {
                let result = self.applier.apply_step(step, &ips).await;
                if result.is_ok() {
                    self.count_removed_member_restart(step, observed);
                    if let ReconcileStep::ReplaceStatefulSet { uid, .. } = step {
                        self.observer.expect_successor_of(uid);
                    }
                }
                let result = result.map(|()| true);
                changed |= self
                    .record_outcome(cluster, step.label(), subject, result, step.event())
                    .await;
            }
        }
        self.failures
            .retain(|subject| [STATUS, CERTIFICATES].contains(&subject) || subjects.contains(subject));
        changed
    }

    async fn apply_objects(
        &mut self,
        cluster: &RaftCluster,
        objects: &[DesiredKubeObject],
    ) -> ApplyObjectsOutcome {
        let mut applied = ApplyObjectsOutcome {
            complete: true,
            changed: false,
        };
        for resource in objects {
            let subject = resource.to_string();
            if !self.failures.may_try(&subject, Instant::now()) {
                let contested = self.failures.reason(&subject) == Some(CONTESTED);
                applied.complete &= contested && !is_prerequisite(resource.kind);
                continue;
            }
            let observed = self.observer.object(resource.kind, &resource.name);
            let resource = &safe_to_copy(resource, observed.as_ref());
            let result = self.applier.apply_object(resource, observed.as_ref()).await;
            applied.complete &= match &result {
                Ok(_) => true,
                Err(ReconcileStepError::Contested { .. }) => !is_prerequisite(resource.kind),
                Err(_) => false,
            };
            let label = if resource.body.is_some() {
                "apply"
            } else {
                "remove"
            };
            applied.changed |= self.record_outcome(cluster, label, subject, result, None).await;
        }
        applied
    }

    fn count_removed_member_restart(&mut self, step: &ReconcileStep, observed: &ObservedRaftCluster) {
        let ReconcileStep::DeletePod {
            pod,
            is_removed_member: true,
            ..
        } = step
        else {
            return;
        };
        let node = observed.pods.iter().find(|(_, view)| view.name == *pod);
        if let Some((node, _)) = node {
            self.observer.count_removed_member_restart(*node);
        }
    }

    /// Records the result of a step, and publishes its Event or its failure; returns whether it changed anything.
    pub(super) async fn record_outcome(
        &mut self,
        cluster: &RaftCluster,
        label: &'static str,
        subject: String,
        result: Result<bool, ReconcileStepError>,
        event: Option<(&'static str, String)>,
    ) -> bool {
        let about = cluster.object_ref(&());
        let ControllerContext { metrics, events, .. } = &self.shared;
        let mut outcomes = ReconcileOutcomeRecorder {
            about: &about,
            failures: &mut self.failures,
            metrics,
            events,
        };
        outcomes.record(label, subject, result, event).await
    }
}

/// Makes the addresses in a Deployment name the namespace in which its pods run, so that a copy does not reach the original cluster. A
/// Deployment of a released operator gets that when it changes anyway, because an upgrade of the operator restarts no pod.
fn safe_to_copy<'a>(resource: &'a DesiredKubeObject, observed: Option<&Value>) -> Cow<'a, DesiredKubeObject> {
    let mut resource = Cow::Borrowed(resource);
    if resource.kind == KubeObjectKind::Deployment
        && let Some(body) = &mut resource.to_mut().body
        && !observed.is_some_and(|observed| drift::was_applied(body, observed))
    {
        home::follow_pods(body);
    }
    resource
}

/// Whether pods are left alone until the object is in the wanted state.
fn is_prerequisite(kind: KubeObjectKind) -> bool {
    matches!(kind, KubeObjectKind::StatefulSet | KubeObjectKind::ConfigMap)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::meta::APPLIED;
    use crate::resources::test_client;
    use crate::resources::tests::{cluster, images};

    #[test]
    fn addresses_follow_pods_unless_only_that_would_restart_them() {
        let client = test_client::build(&cluster("testClient: {enabled: true}"), &images());
        let digest = drift::request_digest(client.body.as_ref().unwrap());
        let released = json!({"metadata": {"annotations": {APPLIED: digest}}});
        assert_eq!(*safe_to_copy(&client, Some(&released)), client);
        let new = json!(safe_to_copy(&client, None).body).to_string();
        assert!(!new.contains(".shop.svc"), "{new}");
    }
}
