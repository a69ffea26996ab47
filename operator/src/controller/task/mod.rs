//! The task of one RaftCluster. It observes the cluster, plans the next step, carries it out and reports, after every change.

mod certificates;
mod fields;
mod files;
mod steps;

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::core::DynamicObject;
use tokio::sync::Notify;

use self::fields::Witness;
use super::apply::applier::Applier;
use super::apply::certificates::CertificateKeeper;
use super::apply::failures::Failures;
use super::observe::access::{AccessWatch, Applied};
use super::observe::archiver::ArchiverWatch;
use super::observe::cache::Cache;
use super::observe::dialer::Dialer;
use super::observe::listener::Key;
use super::observe::spec_check::SpecCheck;
use super::observe::stored::Refusal;
use super::observe::watches::CANNOT_WATCH;
use super::plan::lost_volumes::Losses;
use super::plan::{self, Desired, Plan, claim_template};
use super::report::events::Events;
use super::report::metrics::Metrics;
use super::report::reporter::Reporter;
use super::rollout_lock::RolloutLock;
use super::supervisor::Work;
use super::view::Observed;
use super::view::observer::Observer;
use super::view::pod::PodView;
use super::view::raft::raft_of;
use super::view::results::{Comparisons, ResultWatch};
use crate::crd::RaftCluster;
use crate::crd::status::{Images, RaftClusterStatus};
use crate::resources::fields::FieldRecord;
use crate::resources::names;

/// Changes within this time are reconciled together.
pub(super) const BATCH: Duration = Duration::from_millis(50);
/// Pause after a step: by then its effect may be visible.
pub(super) const AFTER_STEP: Duration = Duration::from_millis(200);
/// Pause while the plan waits for something that wakes no task, such as the passing of time.
const WHILE_WAITING: Duration = Duration::from_secs(1);
/// Pause while there is no leader: changes of pods and nodes wake the task.
const WHILE_LEADERLESS: Duration = Duration::from_secs(5);
/// Pause while nothing is to be done: only indexes change.
const WHILE_SETTLED: Duration = Duration::from_secs(10);
/// Pause until the cache shows the latest writes, or nodes have responded for the first time.
const WHILE_UNSEEN: Duration = Duration::from_millis(200);
/// Pause after a spec could not be checked. A newer spec wakes the task.
const WHILE_UNCHECKED: Duration = Duration::from_secs(2);
/// A new task decides nothing before all nodes have responded, or this time has passed.
const FIRST_RESPONSES: Duration = Duration::from_secs(4);

/// The parts that all tasks share.
#[derive(Clone)]
pub struct Shared {
    /// Calls the API server.
    pub client: Client,
    /// API objects.
    pub cache: Arc<Cache>,
    /// Publishes Events.
    pub events: Events,
    /// Counters.
    pub metrics: Metrics,
    /// Images of RaftClusters that name none.
    pub default_images: Images,
    /// Whether clusters whose spec does not mention TLS have certificates: new clusters from the start, others from the next restart of
    /// their pods on.
    pub certificates_by_default: bool,
    /// Limits rollouts for a new version of the operator to one cluster at a time.
    pub rollout_lock: RolloutLock,
    /// Limits comparisons of results to a few clusters at a time.
    pub comparisons: Comparisons,
}

impl Work for Shared {
    const KIND: &'static str = "RaftCluster";

    async fn run(&self, key: Key, wake: Arc<Notify>) {
        Box::pin(Task::new(self.clone(), key, wake).run()).await;
    }

    fn exists(&self, key: &Key) -> bool {
        self.cache.cluster(key).is_some()
    }
}

/// The task.
pub struct Task {
    shared: Shared,
    key: Key,
    wake: Arc<Notify>,
    spec_check: SpecCheck,
    observer: Observer,
    results: ResultWatch,
    archiver: ArchiverWatch,
    access: AccessWatch,
    applier: Applier,
    dialer: Dialer,
    to_replicators: Dialer,
    certificates: CertificateKeeper,
    reporter: Reporter,
    failures: Failures,
    generation: Option<i64>,
    started: Instant,
    /// Since when no leader is known.
    leaderless_since: Option<Instant>,
    losses: Losses,
    refused_size: Option<String>,
    /// The record of the spec's fields; none before this task has seen the spec.
    fields: Option<FieldRecord>,
    witness: Witness,
}

impl Task {
    /// Creates the task of the RaftCluster `key`. `wake` is notified of changes.
    pub fn new(shared: Shared, key: Key, wake: Arc<Notify>) -> Self {
        let client = shared.client.clone();
        let cache = Arc::clone(&shared.cache);
        let dialer = Dialer::default();
        let to_replicators = Dialer::default();
        Self {
            spec_check: SpecCheck::default(),
            observer: Observer::new(
                client.clone(),
                dialer.clone(),
                cache,
                key.clone(),
                Arc::clone(&wake),
            ),
            results: ResultWatch::new(shared.comparisons.clone(), to_replicators.clone()),
            archiver: ArchiverWatch::default(),
            access: AccessWatch::default(),
            applier: Applier::new(client.clone(), key.namespace.clone(), String::new()),
            dialer,
            to_replicators,
            certificates: CertificateKeeper::new(client.clone(), key.namespace.clone(), String::new()),
            reporter: Reporter::new(
                client,
                shared.events.clone(),
                &shared.metrics.conditions,
                key.clone(),
            ),
            shared,
            key,
            wake,
            failures: Failures::default(),
            generation: None,
            started: Instant::now(),
            leaderless_since: None,
            losses: Losses::default(),
            refused_size: None,
            fields: None,
            witness: Witness::Absent,
        }
    }

    /// Runs until the RaftCluster no longer exists.
    pub async fn run(mut self) {
        while let Some(object) = self.shared.cache.cluster(&self.key) {
            self.shared.metrics.reconciliations.inc();
            let pause = self.reconcile(&object).await;
            // `Notify` keeps a notification that arrives during the reconciliation.
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
            tokio::time::sleep(BATCH).await;
        }
        self.shared.rollout_lock.release(&self.key);
        self.count_expiry(None);
    }

    /// Returns the pause until the next reconciliation, unless a change wakes the task.
    async fn reconcile(&mut self, object: &DynamicObject) -> Duration {
        if object.metadata.deletion_timestamp.is_some() {
            self.shared.rollout_lock.release(&self.key);
            self.reporter.report_deletion(object, &mut self.failures).await;
            return WHILE_SETTLED;
        }
        // This comes first: the last written status may be that of an earlier RaftCluster of the same name.
        self.reset_after_change(&object.metadata);
        let last_status = self.reporter.last_status(object);
        match Box::pin(self.try_reconcile(object, &last_status)).await {
            Ok(pause) => pause,
            Err(refusal) => {
                self.witness = self.witness.min(Witness::Absent);
                self.shared.rollout_lock.release(&self.key);
                self.reporter
                    .report_refusal(object, &refusal, &mut self.failures, &last_status)
                    .await;
                WHILE_SETTLED
            }
        }
    }

    /// Failures of an earlier RaftCluster of the same name, or of an earlier spec, must not delay the current
    /// RaftCluster.
    fn reset_after_change(&mut self, metadata: &ObjectMeta) {
        let uid = metadata.uid.clone().unwrap_or_default();
        if self.applier.owner() != uid {
            let client = self.shared.client.clone();
            self.applier = Applier::new(client.clone(), self.key.namespace.clone(), uid.clone());
            self.certificates = CertificateKeeper::new(client, self.key.namespace.clone(), uid.clone());
            self.applier.dialer = self.dialer.clone();
            self.observer.reset(uid);
            self.results.reset();
            self.archiver = ArchiverWatch::default();
            self.reporter.reset();
            self.failures.clear();
            self.leaderless_since = None;
            self.losses = Losses::default();
            self.refused_size = None;
            self.fields = None;
            self.witness = Witness::Absent;
        }
        if self.generation != metadata.generation {
            self.generation = metadata.generation;
            self.failures.clear();
            self.refused_size = None;
            self.observer.spec_changed();
            self.reporter.spec_changed();
        }
    }

    async fn try_reconcile(
        &mut self,
        object: &DynamicObject,
        last_status: &RaftClusterStatus,
    ) -> Result<Duration, Refusal> {
        let watch_failure = self.shared.cache.failure();
        self.note_watches(watch_failure.is_some());
        let Some(mut cluster) = self
            .spec_check
            .complete(&self.shared.client, &self.key, object)
            .await?
        else {
            return Ok(WHILE_UNCHECKED);
        };

        if let Some(message) = watch_failure.clone().filter(|_| !self.shared.cache.is_complete()) {
            let reason = CANNOT_WATCH;
            return Err(Refusal { reason, message });
        }
        if watch_failure.is_none() && !self.applier.sees_own_writes(&self.shared.cache) {
            return Ok(WHILE_UNSEEN);
        }
        let observed_at = Instant::now();
        let mut observed = self.observer.observe(&cluster.spec, last_status).await?;
        self.follow_fields(&mut cluster, &mut observed).await?;
        let watch_failure = watch_failure.as_deref();
        Ok(self
            .serve(&cluster, observed, last_status, observed_at, watch_failure)
            .await)
    }

    /// Plans, carries out the plan and reports.
    async fn serve(
        &mut self,
        cluster: &RaftCluster,
        mut observed: Observed,
        last_status: &RaftClusterStatus,
        observed_at: Instant,
        watch_failure: Option<&str>,
    ) -> Duration {
        let default_images = self.shared.default_images.clone();
        let mut desired = Desired {
            cluster,
            default_images: &default_images,
            rollout_of: self.shared.rollout_lock.other_holder(&self.key),
            new_cluster_id: rand::random_range(1..=u64::MAX),
            certificates_by_default: self.shared.certificates_by_default,
        };
        // Without certificates, some nodes would not respond.
        let may_write = !cluster.spec.paused
            && watch_failure.is_none()
            && observed.leftover.is_none()
            && observed.lost_fields().is_none();
        observed.certificates = self.maintain_certificates(&desired, &observed, may_write).await;
        self.observe_files(cluster, &mut observed);
        let is_pending = |pod: &PodView| pod.node.is_none() && !pod.unreachable;
        let is_unasked = observed
            .access
            .values()
            .any(|applied| *applied == Applied::Unasked);
        if self.started.elapsed() < FIRST_RESPONSES && (is_unasked || observed.pods.values().any(is_pending))
        {
            return WHILE_UNSEEN;
        }
        let raft = raft_of(&observed.pods, desired.patience());
        let has_leader = raft.leader.is_some();
        let lost_seconds = self
            .losses
            .update(&observed, &raft, watch_failure.is_none(), Instant::now());
        observed.lost_seconds = lost_seconds;
        let results = if cluster.spec.replicator.executor().state_machine.is_some() {
            self.results.update(&observed.pods, &raft, Instant::now())
        } else {
            self.results.reset();
            None
        };
        observed.results = results;
        observed.restarts = self.results.restarts();
        observed.archive = cluster.spec.archive.as_ref().map(|_| {
            let Key { namespace, name } = &self.key;
            let host = format!("{}.{namespace}.svc", names::archive(name));
            let committed = raft.leader.map(|(_, leader)| leader.commit_index);
            self.archiver.update(&host, committed, Instant::now())
        });
        observed.leaderless_seconds = self.leaderless_seconds(has_leader, &observed);
        if let Some(size) = claim_template::refused_size(&observed) {
            self.refused_size = Some(size.to_owned());
        }
        observed.refused_size.clone_from(&self.refused_size);
        observed.growth_refusal = self.failures.growth_refusal();
        let mut plan = plan::plan(&desired, &observed);
        let held_back = self.hold_back(&mut plan, &observed, watch_failure.is_some());
        let has_lock = self.acquire_lock(cluster, &plan, &observed);
        if !has_lock && plan.wants_rollout && desired.rollout_of.is_none() {
            let other = self.shared.rollout_lock.other_holder(&self.key);
            desired.rollout_of = Some(other.unwrap_or_else(|| "another cluster".into()));
            plan = plan::plan(&desired, &observed);
        }
        let changed = if cluster.spec.paused {
            plan.waits = None;
            plan.step = None;
            false
        } else {
            !held_back && self.carry_out(cluster, &plan, &observed, observed_at).await
        };
        self.reporter
            .report(
                &desired,
                &observed,
                &plan,
                watch_failure,
                &mut self.failures,
                last_status,
            )
            .await;
        let waits = plan.waits.is_some() || plan.trouble.is_some() || self.reporter.is_undecided();
        match (changed, has_leader, waits) {
            (true, _, _) => AFTER_STEP,
            _ if self.awaits_files(cluster, &observed) => WHILE_WAITING,
            (false, false, _) => WHILE_LEADERLESS,
            (false, true, true) => WHILE_WAITING,
            (false, true, false) => WHILE_SETTLED,
        }
    }

    /// The time for which no leader has been known; 0 before the cluster is formed.
    fn leaderless_seconds(&mut self, has_leader: bool, observed: &Observed) -> u64 {
        self.leaderless_since = if has_leader || !observed.is_formed() {
            None
        } else {
            self.leaderless_since.or_else(|| Some(Instant::now()))
        };
        self.leaderless_since.map_or(0, |since| since.elapsed().as_secs())
    }

    /// Whether the cluster may roll out pods for a new version of the operator now. A paused cluster does not take the lock.
    fn acquire_lock(&self, cluster: &RaftCluster, plan: &Plan, observed: &Observed) -> bool {
        let rollout_lock = &self.shared.rollout_lock;
        if plan.wants_rollout && !cluster.spec.paused {
            let set = observed.stateful_set.as_ref();
            let has_begun = set.is_some_and(|set| set.origin.by_operator && set.revision == plan.revision);
            return rollout_lock.acquire(&self.key, has_begun, Instant::now());
        }
        rollout_lock.release(&self.key);
        false
    }

    /// Removes the step from the plan if a watch fails, or if objects of an earlier RaftCluster still exist; returns whether it did.
    fn hold_back(&self, plan: &mut Plan, observed: &Observed, watch_fails: bool) -> bool {
        let leftover = plan.objects.iter().find(|resource| {
            let object = self.observer.object(resource.kind, &resource.name);
            object.is_some_and(|object| self.observer.is_of_predecessor(&object))
        });
        let waits = match (leftover, &observed.leftover) {
            (Some(resource), _) => Some(format!(
                "waits until {resource} of a deleted RaftCluster of the same name is gone"
            )),
            (None, Some(leftover)) => Some(format!("waits until {leftover}")),
            (None, None) => None,
        };
        let held_back = watch_fails || waits.is_some();
        if held_back {
            plan.step = None;
            plan.waits = waits;
            // Other clusters need not wait for this cluster.
            plan.wants_rollout = false;
        }
        held_back
    }
}
