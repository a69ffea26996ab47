//! The task of one RaftConsumer. It observes, plans, applies and reports, after every change and at least every ten seconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::core::DynamicObject;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use tokio::sync::Notify;

use super::blocker::ConsumerStatusContext;
use super::observe::{ConsumerObserver, ObservedRaftConsumer};
use super::plan::{APPLY, ConsumerReconcilePlan, plan};
use super::{ConsumerController, raft_consumers, status};
use crate::controller::apply::applier::ReconcileStepApplier;
use crate::controller::apply::failures::ReconcileFailureTracker;
use crate::controller::consumer_registry::RegisteredRaftConsumer;
use crate::controller::observe::listener::NamespacedName;
use crate::controller::observe::stored::{self, CustomResourceRejection};
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::plan::step::ReconcileStep;
use crate::controller::report::debounce::StateDebouncer;
use crate::controller::report::memory::ReportedOomKills;
use crate::controller::report::outcomes::ReconcileOutcomeRecorder;
use crate::controller::report::reporter::{CACHED_WITHIN, STATUS, apply_status, record_status_write};
use crate::controller::task::{BATCH_WINDOW, REQUEUE_AFTER_STEP};
use crate::controller::view::memory::OomKill;
use crate::crd::RaftConsumer;
use crate::crd::consumer::RaftConsumerStatus;
use crate::resources::consumer::{cluster_of, name_in_cluster, owner};

/// Requeue delay while a blocker is new, or a CA is on its way to a pod.
const REQUEUE_WHILE_WAITING: Duration = Duration::from_secs(2);
/// Requeue delay at all other times. The task has to poll, because neither the consumer's statistics nor a change of the cluster wake it.
const REQUEUE_WHILE_SETTLED: Duration = Duration::from_secs(10);

pub(super) struct ConsumerReconciler<'a> {
    controller: &'a ConsumerController,
    key: &'a NamespacedName,
    generation: Option<i64>,
    observer: ConsumerObserver,
    applier: ReconcileStepApplier,
    failures: ReconcileFailureTracker,
    /// The reason of the present blocker.
    blocker: StateDebouncer<String>,
    kills: ReportedOomKills,
    written: Option<(RaftConsumerStatus, Instant)>,
}

impl<'a> ConsumerReconciler<'a> {
    fn new(controller: &'a ConsumerController, key: &'a NamespacedName, uid: String) -> Self {
        Self {
            controller,
            key,
            generation: None,
            observer: ConsumerObserver::default(),
            applier: ReconcileStepApplier::new(controller.shared.client.clone(), key.namespace.clone(), uid),
            failures: ReconcileFailureTracker::default(),
            blocker: StateDebouncer::default(),
            kills: ReportedOomKills::default(),
            written: None,
        }
    }

    /// Runs until the RaftConsumer no longer exists. Kubernetes deletes its objects, and the consumer stays in the cluster.
    pub(super) async fn run(controller: &'a ConsumerController, key: &'a NamespacedName, wake: &Notify) {
        let mut task = Self::new(controller, key, String::new());
        while let Some(object) = controller.get(key) {
            let uid = object.uid().unwrap_or_default();
            if task.applier.owner() != uid {
                task = Self::new(controller, key, uid);
            }
            let pause = task.reconcile(&object).await;
            // `Notify` keeps a notification that arrives during the reconciliation.
            let _ = tokio::time::timeout(pause, wake.notified()).await;
            tokio::time::sleep(BATCH_WINDOW).await;
        }
        controller.shared.consumer_registry.remove(key);
    }

    /// Returns the pause until the next reconciliation, unless a change wakes the task.
    async fn reconcile(&mut self, object: &DynamicObject) -> Duration {
        if object.metadata.deletion_timestamp.is_some() {
            self.controller.shared.consumer_registry.remove(self.key);
            return REQUEUE_WHILE_SETTLED;
        }
        if self.generation != object.metadata.generation {
            self.generation = object.metadata.generation;
            self.failures.clear();
            self.blocker = StateDebouncer::default();
        }
        let last = match &self.written {
            Some((written, at)) if at.elapsed() < CACHED_WITHIN => written.clone(),
            _ => stored::parse_status(object),
        };
        let (status, pause) = self.serve(object, &last).await.unwrap_or_else(|rejection| {
            let status = status::rejected(&rejection, self.generation, &last, Timestamp::now());
            (status, REQUEUE_WHILE_SETTLED)
        });
        self.report(object, &last, status).await;
        pause
    }

    /// Tells the cluster's task about the RaftConsumer. A hibernation does not wait for a pod on a dead Kubernetes node.
    fn register(&self, consumer: &RaftConsumer, observed: &ObservedRaftConsumer) {
        let (namespace, name) = cluster_of(consumer);
        let mut workers = observed.workers.iter();
        let registered = RegisteredRaftConsumer {
            cluster: NamespacedName {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            },
            name: name_in_cluster(consumer),
            owner: owner(consumer),
            has_pods: workers.any(|worker| worker.pod.overdue_seconds == 0),
        };
        self.controller
            .shared
            .consumer_registry
            .insert(self.key.clone(), registered);
    }

    async fn report_oom_kills(&mut self, consumer: &RaftConsumer) {
        let shared = &self.controller.shared;
        let pods = shared.cache.workers(self.key);
        let kills: Vec<_> = pods
            .iter()
            .flat_map(|pod| OomKill::all_of(pod, Timestamp::now()))
            .collect();
        self.kills
            .publish(&kills, &consumer.object_ref(&()), &shared.events)
            .await;
    }

    /// Returns the status and the pause.
    async fn serve(
        &mut self,
        object: &DynamicObject,
        last: &RaftConsumerStatus,
    ) -> Result<(RaftConsumerStatus, Duration), CustomResourceRejection> {
        let consumer: RaftConsumer = stored::parse(object)?;
        let (namespace, _) = cluster_of(&consumer);
        if let Some(message) = self.controller.watch_failure(namespace) {
            let reason = CANNOT_WATCH;
            return Err(CustomResourceRejection { reason, message });
        }
        if !self.controller.is_complete(namespace)
            || !self.applier.sees_own_writes(&self.controller.shared.cache)
        {
            return Ok((last.clone(), REQUEUE_AFTER_STEP));
        }
        let observed = self.observer.observe(self.controller, self.key, &consumer).await;
        self.register(&consumer, &observed);
        let plan = plan(&consumer, &observed, &self.controller.shared.default_images.node);
        let changed = self.apply_plan(&consumer, &plan, &observed).await;
        self.report_oom_kills(&consumer).await;
        let context = ConsumerStatusContext {
            consumer: &consumer,
            observed: &observed,
            plan: &plan,
            failures: &self.failures,
        };
        let blocker = context.blocker();
        let reasons = blocker.iter().map(|blocker| blocker.reason.clone());
        let has_lasted = self.blocker.update(reasons, Instant::now()).is_some()
            || blocker
                .as_ref()
                .is_some_and(|blocker| status::reports_blocker(last, self.generation, blocker));
        let is_halfway = context.current().any(|worker| worker.pod.files.is_halfway());
        let pause = if changed {
            REQUEUE_AFTER_STEP
        } else if is_halfway || (blocker.is_some() && !has_lasted) {
            REQUEUE_WHILE_WAITING
        } else {
            REQUEUE_WHILE_SETTLED
        };
        let status = status::status(context, blocker.as_ref(), has_lasted, last, Timestamp::now());
        Ok((status, pause))
    }

    /// Returns whether anything was changed.
    async fn apply_plan(
        &mut self,
        consumer: &RaftConsumer,
        plan: &ConsumerReconcilePlan,
        observed: &ObservedRaftConsumer,
    ) -> bool {
        let objects = plan.objects.iter().map(ToString::to_string);
        let subjects: Vec<String> = objects
            .chain(plan.housekeeping.iter().map(ReconcileStep::subject))
            .collect();
        self.failures
            .retain(|subject| subject == STATUS || subjects.iter().any(|wanted| wanted == subject));
        let about = consumer.object_ref(&());
        let mut outcomes = ReconcileOutcomeRecorder {
            about: &about,
            failures: &mut self.failures,
            metrics: &self.controller.shared.metrics,
            events: &self.controller.shared.events,
        };
        let mut changed = false;
        for resource in &plan.objects {
            let subject = resource.to_string();
            if outcomes.failures.may_try(&subject, Instant::now()) {
                let result = self
                    .applier
                    .apply_object(resource, observed.object(resource.kind))
                    .await;
                changed |= outcomes.record(APPLY, subject.clone(), result, None).await;
            }
            // Pods must not trust the CA in a ConfigMap of somebody else.
            if outcomes.failures.reason(&subject).is_some() {
                return changed;
            }
        }
        for step in &plan.housekeeping {
            if outcomes.failures.may_try(&step.subject(), Instant::now()) {
                let result = self.applier.apply_step(step, &BTreeMap::new()).await;
                changed |= outcomes
                    .record(step.label(), step.subject(), result.map(|()| true), None)
                    .await;
            }
        }
        changed
    }

    /// Writes the status if it has changed, and publishes the Events for that change.
    async fn report(
        &mut self,
        object: &DynamicObject,
        last: &RaftConsumerStatus,
        status: RaftConsumerStatus,
    ) {
        let now = Instant::now();
        if status == *last || !self.failures.may_try(STATUS, now) {
            return;
        }
        let shared = &self.controller.shared;
        let resource = raft_consumers();
        let written = apply_status(
            &shared.client,
            &resource,
            self.key,
            Some(self.applier.owner()),
            json!(status),
        )
        .await;
        if !record_status_write(written, self.key, &mut self.failures, now) {
            return;
        }
        let about = object.object_ref(&resource);
        for (kind, reason, message) in status::events(last, &status) {
            // The Event is published even if it repeats a recent one. Otherwise the latest Event would contradict the status.
            shared.events.forget(&about, reason, message);
            shared.events.report(&about, kind, reason, message).await;
        }
        self.written = Some((status, now));
    }
}
