//! The task of one RaftConsumer. It observes, plans, applies and reports, after every change and at least every ten seconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::core::DynamicObject;
use kube::{Resource as _, ResourceExt as _};
use tokio::sync::Notify;

use super::observe::{Observed, Observer};
use super::obstacle::Context;
use super::plan::{APPLY, Plan, plan};
use super::{ConsumerController, raft_consumers, status};
use crate::controller::apply::applier::Applier;
use crate::controller::apply::failures::Failures;
use crate::controller::observe::listener::Key;
use crate::controller::observe::stored::{self, Refusal};
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::plan::step::Step;
use crate::controller::report::debounce::Debounce;
use crate::controller::report::memory::ReportedKills;
use crate::controller::report::outcomes::Outcomes;
use crate::controller::report::reporter::{CACHED_WITHIN, STATUS, apply_status, note_status};
use crate::controller::task::{AFTER_STEP, BATCH};
use crate::controller::view::memory::MemoryKill;
use crate::crd::RaftConsumer;
use crate::crd::consumer::RaftConsumerStatus;
use crate::resources::consumer::cluster_of;

/// Pause while an obstacle is new, or a CA is on its way to a pod.
const WHILE_WAITING: Duration = Duration::from_secs(2);
/// The pause at all other times. The task has to poll, because neither the figures nor a change of the cluster wake it.
const WHILE_SETTLED: Duration = Duration::from_secs(10);

pub(super) struct Task<'a> {
    all: &'a ConsumerController,
    key: &'a Key,
    generation: Option<i64>,
    observer: Observer,
    applier: Applier,
    failures: Failures,
    /// The reason of the present obstacle.
    obstacle: Debounce<String>,
    kills: ReportedKills,
    written: Option<(RaftConsumerStatus, Instant)>,
}

impl<'a> Task<'a> {
    fn new(all: &'a ConsumerController, key: &'a Key, uid: String) -> Self {
        Self {
            all,
            key,
            generation: None,
            observer: Observer::default(),
            applier: Applier::new(all.shared.client.clone(), key.namespace.clone(), uid),
            failures: Failures::default(),
            obstacle: Debounce::default(),
            kills: ReportedKills::default(),
            written: None,
        }
    }

    /// Runs until the RaftConsumer no longer exists. Kubernetes deletes its objects, and the consumer stays in the cluster.
    pub(super) async fn run(all: &'a ConsumerController, key: &'a Key, wake: &Notify) {
        let mut task = Self::new(all, key, String::new());
        while let Some(object) = all.get(key) {
            let uid = object.uid().unwrap_or_default();
            if task.applier.owner() != uid {
                task = Self::new(all, key, uid);
            }
            let pause = task.reconcile(&object).await;
            // `Notify` keeps a notification that arrives during the reconciliation.
            let _ = tokio::time::timeout(pause, wake.notified()).await;
            tokio::time::sleep(BATCH).await;
        }
    }

    /// Returns the pause until the next reconciliation, unless a change wakes the task.
    async fn reconcile(&mut self, object: &DynamicObject) -> Duration {
        if object.metadata.deletion_timestamp.is_some() {
            return WHILE_SETTLED;
        }
        if self.generation != object.metadata.generation {
            self.generation = object.metadata.generation;
            self.failures.clear();
            self.obstacle = Debounce::default();
        }
        let last = match &self.written {
            Some((written, at)) if at.elapsed() < CACHED_WITHIN => written.clone(),
            _ => stored::parse_status(object),
        };
        let (status, pause) = self.serve(object, &last).await.unwrap_or_else(|refusal| {
            let status = status::refused(&refusal, self.generation, &last, Timestamp::now());
            (status, WHILE_SETTLED)
        });
        self.report(object, &last, status).await;
        pause
    }

    async fn report_memory_kills(&mut self, consumer: &RaftConsumer) {
        let shared = &self.all.shared;
        let pods = shared.cache.workers(self.key);
        let kills: Vec<_> = pods
            .iter()
            .flat_map(|pod| MemoryKill::all_of(pod, Timestamp::now()))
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
    ) -> Result<(RaftConsumerStatus, Duration), Refusal> {
        let consumer: RaftConsumer = stored::parse(object)?;
        let (namespace, _) = cluster_of(&consumer);
        if let Some(message) = self.all.watch_failure(namespace) {
            let reason = CANNOT_WATCH;
            return Err(Refusal { reason, message });
        }
        if !self.all.is_complete(namespace) || !self.applier.sees_own_writes(&self.all.shared.cache) {
            return Ok((last.clone(), AFTER_STEP));
        }
        let observed = self.observer.observe(self.all, self.key, &consumer).await;
        let plan = plan(&consumer, &observed, &self.all.shared.default_images.node);
        let changed = self.carry_out(&consumer, &plan, &observed).await;
        self.report_memory_kills(&consumer).await;
        let context = Context {
            consumer: &consumer,
            observed: &observed,
            plan: &plan,
            failures: &self.failures,
        };
        let obstacle = context.obstacle();
        let reasons = obstacle.iter().map(|obstacle| obstacle.reason.clone());
        let has_lasted = self.obstacle.update(reasons, Instant::now()).is_some()
            || obstacle
                .as_ref()
                .is_some_and(|obstacle| status::reports(last, self.generation, obstacle));
        let is_halfway = context.current().any(|worker| worker.pod.files.is_halfway());
        let pause = if changed {
            AFTER_STEP
        } else if is_halfway || (obstacle.is_some() && !has_lasted) {
            WHILE_WAITING
        } else {
            WHILE_SETTLED
        };
        let status = status::status(context, obstacle.as_ref(), has_lasted, last, Timestamp::now());
        Ok((status, pause))
    }

    /// Returns whether anything was changed.
    async fn carry_out(&mut self, consumer: &RaftConsumer, plan: &Plan, observed: &Observed) -> bool {
        let objects = plan.objects.iter().map(ToString::to_string);
        let subjects: Vec<String> = objects.chain(plan.chores.iter().map(Step::subject)).collect();
        self.failures
            .retain(|subject| subject == STATUS || subjects.iter().any(|wanted| wanted == subject));
        let about = consumer.object_ref(&());
        let mut outcomes = Outcomes {
            about: &about,
            failures: &mut self.failures,
            metrics: &self.all.shared.metrics,
            events: &self.all.shared.events,
        };
        let mut changed = false;
        for resource in &plan.objects {
            let subject = resource.to_string();
            if outcomes.failures.may_try(&subject, Instant::now()) {
                let result = self
                    .applier
                    .apply_object(resource, observed.object(resource.kind))
                    .await;
                changed |= outcomes.note(APPLY, subject.clone(), result, None).await;
            }
            // Pods must not trust the CA in a ConfigMap of somebody else.
            if outcomes.failures.reason(&subject).is_some() {
                return changed;
            }
        }
        for step in &plan.chores {
            if outcomes.failures.may_try(&step.subject(), Instant::now()) {
                let result = self.applier.carry_out(step, &BTreeMap::new()).await;
                changed |= outcomes
                    .note(step.label(), step.subject(), result.map(|()| true), None)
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
        let shared = &self.all.shared;
        let resource = raft_consumers();
        let written = apply_status(
            &shared.client,
            &resource,
            self.key,
            Some(self.applier.owner()),
            &status,
            &status.for_released_definitions(),
        )
        .await;
        if !note_status(written, self.key, &mut self.failures, now) {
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
