//! The task of one RaftCluster. It observes the cluster, plans the next step, applies it and reports, after every change.

mod access;
mod certificates;
mod fields;
mod files;
mod hibernation;
mod steps;

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::core::DynamicObject;
use tokio::sync::Notify;

use self::fields::SpecWatchContinuity;
use super::apply::applier::ReconcileStepApplier;
use super::apply::certificates::CertificateManager;
use super::apply::consumer_owners::ConsumerOwnerAssigner;
use super::apply::failures::ReconcileFailureTracker;
use super::consumer_registry::RaftConsumerRegistry;
use super::observe::access::{AccessRulesRolloutPoller, AccessRulesRolloutState};
use super::observe::archiver::ArchiverPoller;
use super::observe::cache::KubeObjectCache;
use super::observe::dialer::PodDialer;
use super::observe::listener::NamespacedName;
use super::observe::replicator_versions::ReplicatorVersionPoller;
use super::observe::spec_check::ClusterSpecValidationCache;
use super::observe::stored::CustomResourceRejection;
use super::observe::watches::CANNOT_WATCH;
use super::plan::lost_volumes::VolumeLossTracker;
use super::plan::{self, ClusterReconcilePlan, DesiredRaftCluster, claim_template};
use super::report::events::KubeEventRecorder;
use super::report::metrics::OperatorMetrics;
use super::report::reporter::ClusterStatusReporter;
use super::rollout_lock::RolloutLock;
use super::supervisor::ResourceController;
use super::view::ObservedRaftCluster;
use super::view::node_readiness::NodeReadinessTracker;
use super::view::observer::RaftClusterObserver;
use super::view::pod::ObservedKubePod;
use super::view::raft::raft_of;
use super::view::results::{DivergenceCheckLimiter, DivergenceMonitor};
use crate::crd::RaftCluster;
use crate::crd::status::{ClusterImages, RaftClusterStatus};
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::names;

/// Changes within this time are reconciled together.
pub(super) const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// Requeue delay after a step: by then its effect may be visible.
pub(super) const REQUEUE_AFTER_STEP: Duration = Duration::from_millis(200);
/// Requeue delay while the plan waits for something that wakes no task, such as the passing of time.
const REQUEUE_WHILE_WAITING: Duration = Duration::from_secs(1);
/// Requeue delay while there is no leader: changes of pods and nodes wake the task.
const REQUEUE_WHILE_LEADERLESS: Duration = Duration::from_secs(5);
/// Requeue delay while nothing is to be done: only indexes change.
const REQUEUE_WHILE_SETTLED: Duration = Duration::from_secs(10);
/// Requeue delay until the cache shows the latest writes, or nodes have responded for the first time.
const REQUEUE_WHILE_STALE: Duration = Duration::from_millis(200);
/// Requeue delay after a spec could not be checked. A newer spec wakes the task.
const REQUEUE_WHILE_UNCHECKED: Duration = Duration::from_secs(2);
/// A new task decides nothing before all nodes have responded, or this time has passed.
const FIRST_RESPONSES_TIMEOUT: Duration = Duration::from_secs(4);

/// The parts that all tasks share.
#[derive(Clone)]
pub struct ControllerContext {
    /// Calls the API server.
    pub client: Client,
    /// API objects.
    pub cache: Arc<KubeObjectCache>,
    /// Publishes Events.
    pub events: KubeEventRecorder,
    /// Counters.
    pub metrics: OperatorMetrics,
    /// Images of RaftClusters that name none.
    pub default_images: ClusterImages,
    /// Whether clusters whose spec does not mention TLS have certificates: new clusters from the start, others from the next restart of
    /// their pods on.
    pub certificates_by_default: bool,
    /// Limits rollouts for a new version of the operator to one cluster at a time.
    pub rollout_lock: RolloutLock,
    /// Limits comparisons of results to a few clusters at a time.
    pub comparisons: DivergenceCheckLimiter,
    /// The RaftConsumers of all clusters.
    pub consumer_registry: RaftConsumerRegistry,
}

impl ResourceController for ControllerContext {
    const KIND: &'static str = "RaftCluster";

    async fn run(&self, key: NamespacedName, wake: Arc<Notify>) {
        Box::pin(ClusterReconciler::new(self.clone(), key, wake).run()).await;
    }

    fn exists(&self, key: &NamespacedName) -> bool {
        self.cache.cluster(key).is_some()
    }
}

/// Reconciles one RaftCluster, in a task of its own.
pub struct ClusterReconciler {
    shared: ControllerContext,
    key: NamespacedName,
    wake: Arc<Notify>,
    spec_check: ClusterSpecValidationCache,
    observer: RaftClusterObserver,
    results: DivergenceMonitor,
    archiver: ArchiverPoller,
    access: AccessRulesRolloutPoller,
    consumer_owners: ConsumerOwnerAssigner,
    replicator_versions: ReplicatorVersionPoller,
    node_readiness: NodeReadinessTracker,
    applier: ReconcileStepApplier,
    dialer: PodDialer,
    to_replicators: PodDialer,
    certificates: CertificateManager,
    reporter: ClusterStatusReporter,
    failures: ReconcileFailureTracker,
    generation: Option<i64>,
    started: Instant,
    /// Since when no leader is known.
    leaderless_since: Option<Instant>,
    volume_losses: VolumeLossTracker,
    rejected_size: Option<String>,
    /// The record of the spec's fields; none before this task has seen the spec.
    fields: Option<SpecFieldPresenceRecord>,
    /// Whether the spec that this task saw last had `retention.all: true`.
    asks_to_retain_all: bool,
    continuity: SpecWatchContinuity,
}

impl ClusterReconciler {
    /// Creates the task of the RaftCluster `key`. `wake` is notified of changes.
    pub fn new(shared: ControllerContext, key: NamespacedName, wake: Arc<Notify>) -> Self {
        let client = shared.client.clone();
        let cache = Arc::clone(&shared.cache);
        let dialer = PodDialer::default();
        let to_replicators = PodDialer::default();
        Self {
            spec_check: ClusterSpecValidationCache::default(),
            observer: RaftClusterObserver::new(
                client.clone(),
                dialer.clone(),
                cache,
                key.clone(),
                Arc::clone(&wake),
            ),
            results: DivergenceMonitor::new(shared.comparisons.clone(), to_replicators.clone()),
            archiver: ArchiverPoller::default(),
            access: AccessRulesRolloutPoller::default(),
            consumer_owners: ConsumerOwnerAssigner::default(),
            replicator_versions: ReplicatorVersionPoller::default(),
            node_readiness: NodeReadinessTracker::default(),
            applier: ReconcileStepApplier::new(client.clone(), key.namespace.clone(), String::new()),
            dialer,
            to_replicators,
            certificates: CertificateManager::new(client.clone(), key.namespace.clone(), String::new()),
            reporter: ClusterStatusReporter::new(
                client,
                shared.events.clone(),
                &shared.metrics.conditions,
                key.clone(),
            ),
            shared,
            key,
            wake,
            failures: ReconcileFailureTracker::default(),
            generation: None,
            started: Instant::now(),
            leaderless_since: None,
            volume_losses: VolumeLossTracker::default(),
            rejected_size: None,
            fields: None,
            asks_to_retain_all: false,
            continuity: SpecWatchContinuity::Interrupted,
        }
    }

    /// Runs until the RaftCluster no longer exists.
    pub async fn run(mut self) {
        while let Some(object) = self.shared.cache.cluster(&self.key) {
            self.shared.metrics.reconciliations.inc();
            let pause = self.reconcile(&object).await;
            // `Notify` keeps a notification that arrives during the reconciliation.
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
            tokio::time::sleep(BATCH_WINDOW).await;
        }
        self.shared.rollout_lock.release(&self.key);
        self.set_expiry_metric(None);
    }

    /// Returns the pause until the next reconciliation, unless a change wakes the task.
    async fn reconcile(&mut self, object: &DynamicObject) -> Duration {
        if object.metadata.deletion_timestamp.is_some() {
            self.shared.rollout_lock.release(&self.key);
            self.reporter.report_deletion(object, &mut self.failures).await;
            return REQUEUE_WHILE_SETTLED;
        }
        // This comes first: the last written status may be that of an earlier RaftCluster of the same name.
        self.reset_after_change(&object.metadata);
        let last_status = self.reporter.last_status(object);
        match Box::pin(self.try_reconcile(object, &last_status)).await {
            Ok(pause) => pause,
            Err(rejection) => {
                self.continuity = self.continuity.min(SpecWatchContinuity::Interrupted);
                self.shared.rollout_lock.release(&self.key);
                self.reporter
                    .report_rejection(object, &rejection, &mut self.failures, &last_status)
                    .await;
                REQUEUE_WHILE_SETTLED
            }
        }
    }

    /// Failures of an earlier RaftCluster of the same name, or of an earlier spec, must not delay the current
    /// RaftCluster.
    fn reset_after_change(&mut self, metadata: &ObjectMeta) {
        let uid = metadata.uid.clone().unwrap_or_default();
        if self.applier.owner() != uid {
            let client = self.shared.client.clone();
            self.applier = ReconcileStepApplier::new(client.clone(), self.key.namespace.clone(), uid.clone());
            self.certificates = CertificateManager::new(client, self.key.namespace.clone(), uid.clone());
            self.applier.dialer = self.dialer.clone();
            self.observer.reset(uid);
            self.results.reset();
            self.archiver = ArchiverPoller::default();
            self.consumer_owners = ConsumerOwnerAssigner::default();
            self.reporter.reset();
            self.failures.clear();
            self.leaderless_since = None;
            self.volume_losses = VolumeLossTracker::default();
            self.rejected_size = None;
            self.fields = None;
            self.continuity = SpecWatchContinuity::Interrupted;
        }
        if self.generation != metadata.generation {
            self.generation = metadata.generation;
            self.failures.clear();
            self.rejected_size = None;
            self.observer.spec_changed();
            self.reporter.spec_changed();
        }
    }

    async fn try_reconcile(
        &mut self,
        object: &DynamicObject,
        last_status: &RaftClusterStatus,
    ) -> Result<Duration, CustomResourceRejection> {
        let watch_failure = self.shared.cache.failure();
        self.note_watches(watch_failure.is_some());
        let Some(mut cluster) = self
            .spec_check
            .complete(&self.shared.client, &self.key, object)
            .await?
        else {
            return Ok(REQUEUE_WHILE_UNCHECKED);
        };

        if let Some(message) = watch_failure.clone().filter(|_| !self.shared.cache.is_complete()) {
            let reason = CANNOT_WATCH;
            return Err(CustomResourceRejection { reason, message });
        }
        if watch_failure.is_none() && !self.applier.sees_own_writes(&self.shared.cache) {
            return Ok(REQUEUE_WHILE_STALE);
        }
        let observed_at = Instant::now();
        let mut observed = self.observer.observe(&cluster.spec, last_status).await?;
        self.replicator_versions.mark_mismatches(&mut observed.pods);
        self.node_readiness.update(&mut observed.pods, observed_at);
        self.follow_fields(&mut cluster, &mut observed).await?;
        self.follow_access(&mut cluster, &mut observed);
        if cluster.spec.hibernates() {
            self.observe_other_pods(&mut observed);
        }
        if observed.stops_members() {
            self.archiver = ArchiverPoller::default();
        }
        let watch_failure = watch_failure.as_deref();
        Ok(self
            .serve(&cluster, observed, last_status, observed_at, watch_failure)
            .await)
    }

    /// Plans, applies the plan and reports.
    async fn serve(
        &mut self,
        cluster: &RaftCluster,
        mut observed: ObservedRaftCluster,
        last_status: &RaftClusterStatus,
        observed_at: Instant,
        watch_failure: Option<&str>,
    ) -> Duration {
        let default_images = self.shared.default_images.clone();
        let mut desired = DesiredRaftCluster {
            cluster,
            default_images: &default_images,
            rollout_lock_holder: self.shared.rollout_lock.other_holder(&self.key),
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
        let is_pending = |pod: &ObservedKubePod| pod.node.is_none() && !pod.unreachable;
        let is_unasked = observed
            .access
            .values()
            .any(|applied| *applied == AccessRulesRolloutState::Pending);
        if self.started.elapsed() < FIRST_RESPONSES_TIMEOUT
            && (is_unasked || observed.pods.values().any(is_pending))
        {
            return REQUEUE_WHILE_STALE;
        }
        let raft = raft_of(&observed.pods, desired.liveness_timeout());
        if may_write {
            self.assign_consumer_owners(cluster, &observed, &raft);
        }
        let has_leader = raft.leader.is_some();
        let lost_seconds =
            self.volume_losses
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
        let has_archiver = cluster.spec.archive.is_some() && !observed.stops_members();
        observed.archive = has_archiver.then(|| {
            let NamespacedName { namespace, name } = &self.key;
            let host = format!("{}.{namespace}.svc", names::archive(name));
            let committed = raft.leader.map(|(_, leader)| leader.commit_index);
            self.archiver.update(&host, committed, Instant::now())
        });
        observed.leaderless_seconds = self.leaderless_seconds(has_leader, &observed);
        if let Some(size) = claim_template::rejected_size(&observed) {
            self.rejected_size = Some(size.to_owned());
        }
        observed.rejected_size.clone_from(&self.rejected_size);
        observed.growth_rejection = self.failures.growth_rejection();
        let mut plan = plan::plan(&desired, &observed);
        let held_back = self.suppress_step(&mut plan, &observed, watch_failure.is_some());
        let has_lock = self.acquire_lock(cluster, &plan, &observed);
        if !has_lock && plan.wants_rollout && desired.rollout_lock_holder.is_none() {
            let other = self.shared.rollout_lock.other_holder(&self.key);
            desired.rollout_lock_holder = Some(other.unwrap_or_else(|| "another cluster".into()));
            plan = plan::plan(&desired, &observed);
        }
        let changed = if cluster.spec.paused {
            plan.waiting_for = None;
            plan.step = None;
            false
        } else {
            !held_back && self.apply_plan(cluster, &plan, &observed, observed_at).await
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
        let waits = plan.waiting_for.is_some() || plan.problem.is_some() || self.reporter.is_undecided();
        match (changed, has_leader, waits) {
            (true, _, _) => REQUEUE_AFTER_STEP,
            _ if self.awaits_files(cluster, &observed) => REQUEUE_WHILE_WAITING,
            (false, false, _) => REQUEUE_WHILE_LEADERLESS,
            (false, true, true) => REQUEUE_WHILE_WAITING,
            (false, true, false) => REQUEUE_WHILE_SETTLED,
        }
    }

    /// The time for which no leader has been known; 0 before the cluster is formed, and while it hibernates or wakes.
    fn leaderless_seconds(&mut self, has_leader: bool, observed: &ObservedRaftCluster) -> u64 {
        self.leaderless_since = if has_leader || !observed.expects_leader() {
            None
        } else {
            self.leaderless_since.or_else(|| Some(Instant::now()))
        };
        self.leaderless_since.map_or(0, |since| since.elapsed().as_secs())
    }

    /// Whether the cluster may roll out pods for a new version of the operator now. A paused cluster does not take the lock.
    fn acquire_lock(
        &self,
        cluster: &RaftCluster,
        plan: &ClusterReconcilePlan,
        observed: &ObservedRaftCluster,
    ) -> bool {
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
    fn suppress_step(
        &self,
        plan: &mut ClusterReconcilePlan,
        observed: &ObservedRaftCluster,
        watch_fails: bool,
    ) -> bool {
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
            plan.waiting_for = waits;
            // Other clusters need not wait for this cluster.
            plan.wants_rollout = false;
        }
        held_back
    }
}
