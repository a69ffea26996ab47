//! Reports on one RaftCluster: writes its status, and publishes Events, each of them also as a log line.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::events::EventType;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use raftlog_health::ClusterHealth;
use serde_json::{Value, json};

use super::condition_metric::{StatusConditionMetric, StatusConditionMetricGuard};
use super::conditions::ClusterStatusContext;
use super::disks;
use super::election::ElectionKubeEventDeferrer;
use super::events::KubeEventRecorder;
use super::executors::FailingExecutors;
use super::findings::HealthFindingTracker;
use super::lag::ExecutionLagTracker;
use super::memory::ReportedOomKills;
use super::missing_nodes::MissingNodeTracker;
use super::stall::DiskStallTracker;
use super::status;
use super::transitions::{self, transitions};
use super::waits::ReconcileWaitEventDebouncer;
use crate::api::{KubeApiError, call};
use crate::controller::apply::failures::{FailedReconcileStepAttempt, ReconcileFailureTracker};
use crate::controller::observe::listener::NamespacedName;
use crate::controller::observe::stored::{self, CustomResourceRejection, raft_clusters};
use crate::controller::plan::{ClusterReconcilePlan, DesiredRaftCluster};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::raft::{observations, raft_of};
use crate::crd::status::RaftClusterStatus;
use crate::resources::meta::MANAGER;

/// Subject of failures to write the status.
pub const STATUS: &str = "status";
/// The cache shows a written status after this time at the latest.
pub const CACHED_WITHIN: Duration = Duration::from_secs(10);

const STATE_MACHINE_ADDED: &str = "the added state machine applies the whole history from operation 1, and its outputs for old operations \
     are appended and delivered once its pod leads: unless that is wanted, return to the previous spec, and emit only for later operations";

/// Whether the spec has a state machine that a pod with operations lacks.
fn adds_state_machine(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    desired.cluster.spec.replicator.executor().state_machine.is_some()
        && observed
            .responding()
            .any(|(pod, status)| pod.state_machine.is_none() && status.commit_index > 0)
}

/// Reports on one RaftCluster.
pub struct ClusterStatusReporter {
    client: Client,
    events: KubeEventRecorder,
    key: NamespacedName,
    conditions: StatusConditionMetricGuard,
    lag: ExecutionLagTracker,
    stall: DiskStallTracker,
    findings: HealthFindingTracker,
    missing_nodes: MissingNodeTracker,
    executors: FailingExecutors,
    election: ElectionKubeEventDeferrer,
    waits: ReconcileWaitEventDebouncer,
    /// The Event about an added state machine is published.
    adds_state_machine: bool,
    kills: ReportedOomKills,
    written: Option<(RaftClusterStatus, Instant)>,
}

impl ClusterStatusReporter {
    /// Creates the reporter of the RaftCluster `key`.
    pub fn new(
        client: Client,
        events: KubeEventRecorder,
        conditions: &StatusConditionMetric,
        key: NamespacedName,
    ) -> Self {
        Self {
            client,
            events,
            conditions: conditions.of(key.clone()),
            key,
            lag: ExecutionLagTracker::default(),
            stall: DiskStallTracker::default(),
            findings: HealthFindingTracker::default(),
            missing_nodes: MissingNodeTracker::default(),
            executors: FailingExecutors::default(),
            election: ElectionKubeEventDeferrer::default(),
            waits: ReconcileWaitEventDebouncer::default(),
            adds_state_machine: false,
            kills: ReportedOomKills::default(),
            written: None,
        }
    }

    /// Resets the state for a new RaftCluster of the same name.
    pub fn reset(&mut self) {
        self.written = None;
        self.lag = ExecutionLagTracker::default();
        self.stall = DiskStallTracker::default();
        self.findings = HealthFindingTracker::default();
        self.missing_nodes = MissingNodeTracker::default();
        self.executors = FailingExecutors::default();
        self.election = ElectionKubeEventDeferrer::default();
        self.waits.clear();
    }

    /// Handles a new spec, for which waits are reported again.
    pub fn spec_changed(&mut self) {
        self.waits.clear();
    }

    /// Whether a missing node, a missing leader or an executor is about to be reported, or an executor to count as recovered.
    pub fn is_undecided(&self) -> bool {
        self.executors.is_undecided() || self.missing_nodes.is_undecided() || self.election.is_undecided()
    }

    /// The status that was written last, by this or an earlier process. The cached status may be older.
    pub fn last_status(&self, object: &DynamicObject) -> RaftClusterStatus {
        match &self.written {
            Some((written, at)) if at.elapsed() < CACHED_WITHIN => written.clone(),
            _ => stored::parse_status(object),
        }
    }

    /// Writes the status if it is due, and publishes the changes and the condition that the cluster waits
    /// for.
    pub async fn report(
        &mut self,
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        plan: &ClusterReconcilePlan,
        watch_failure: Option<&str>,
        failures: &mut ReconcileFailureTracker,
        last: &RaftClusterStatus,
    ) {
        let now = Instant::now();
        let clock = Timestamp::now();
        let raft = raft_of(&observed.pods, desired.liveness_timeout());
        let disks = disks::disks(&observed.pods, last);
        let nodes = observations(&observed.pods, &raft);
        let health = ClusterHealth::new(&nodes);
        let finding = self.findings.update(&health, &self.key.name, last, now);
        let context = ClusterStatusContext {
            now: clock,
            desired,
            observed,
            raft: &raft,
            health: &health,
            plan,
            failures,
            watch_failure,
            lagging: self.lag.update(&observed.pods, now),
            is_stalled: self.stall.update(&health, now),
            finding: finding.as_ref(),
            disks: &disks,
            missing: self.missing_nodes.update(desired, observed, &raft, last, now),
            failing: self.executors.update(&observed.pods, last, now, clock),
        };
        let status = status::status(&context, last, clock);
        let change = self
            .election
            .update(last, &status, desired.liveness_timeout(), now);
        let about = desired.cluster.object_ref(&());
        if self
            .write_status(desired.cluster.uid(), last, status, failures)
            .await
            || change.has_deferred
        {
            for (kind, reason, message) in transitions(&change.from, &change.to) {
                // Each of these is a real change of the status, so its Event is published even if it repeats a recent one. Otherwise the
                // latest Event would contradict the status.
                self.events.forget(&about, &reason, &message);
                self.publish(&about, kind, &reason, &message).await;
            }
        }
        self.kills
            .publish(&observed.oom_kills, &about, &self.events)
            .await;
        let adds = adds_state_machine(desired, observed);
        if !std::mem::replace(&mut self.adds_state_machine, adds) && adds {
            self.publish(
                &about,
                EventType::Warning,
                "StateMachineAdded",
                STATE_MACHINE_ADDED,
            )
            .await;
        }
        if let Some(message) = self.waits.update(plan.waiting_for.as_deref(), Instant::now()) {
            self.publish(&about, EventType::Normal, "Waiting", &message).await;
        }
    }

    /// Reports that the operator cannot serve the RaftCluster.
    pub async fn report_rejection(
        &mut self,
        object: &DynamicObject,
        rejection: &CustomResourceRejection,
        failures: &mut ReconcileFailureTracker,
        last: &RaftClusterStatus,
    ) {
        let status = status::rejected(rejection, object.metadata.generation, last, Timestamp::now());
        let is_new = transitions::is_new_rejection(last, rejection);
        if self.write_status(object.uid(), last, status, failures).await && is_new {
            let about = object.object_ref(&raft_clusters());
            self.publish(&about, EventType::Warning, rejection.reason, &rejection.message)
                .await;
        }
    }

    /// Reports that finalizers keep a deleted RaftCluster.
    pub async fn report_deletion(&mut self, object: &DynamicObject, failures: &mut ReconcileFailureTracker) {
        let finalizers = object.metadata.finalizers.as_deref().unwrap_or_default();
        if finalizers.is_empty() {
            return;
        }
        let message = format!(
            "the RaftCluster was deleted, and Kubernetes deletes its objects; it remains until {} is removed from its finalizers",
            finalizers.join(", ")
        );
        let last = self.last_status(object);
        let status = status::deleted(&message, &last, Timestamp::now());
        self.write_status(object.uid(), &last, status, failures).await;
    }

    /// Publishes an Event and logs it.
    pub async fn publish(&self, about: &ObjectReference, kind: EventType, reason: &str, message: &str) {
        self.events.report(about, kind, reason, message).await;
    }

    /// Writes the status if it is due; returns whether it was written. The metric of conditions needs no API server.
    async fn write_status(
        &mut self,
        uid: Option<String>,
        last: &RaftClusterStatus,
        status: RaftClusterStatus,
        failures: &mut ReconcileFailureTracker,
    ) -> bool {
        self.conditions.set(&status.conditions);
        let now = Instant::now();
        let written_at = self.written.as_ref().map(|(_, at)| *at);
        if !status::is_due(last, &status, written_at, now) || !failures.may_try(STATUS, now) {
            return false;
        }
        let client = &self.client;
        let key = &self.key;
        let resource = raft_clusters();
        let written = apply_status(client, &resource, key, uid.as_deref(), json!(status)).await;
        let is_written = record_status_write(written, key, failures, now);
        if is_written {
            self.written = Some((status, now));
        }
        is_written
    }
}

/// Replaces the status of the resource with that UID.
pub async fn apply_status(
    client: &Client,
    resource: &ApiResource,
    key: &NamespacedName,
    uid: Option<&str>,
    status: Value,
) -> Result<(), KubeApiError> {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &key.namespace, resource);
    let patch = Patch::Apply(json!({
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": {"name": key.name, "uid": uid},
        "status": status,
    }));
    let parameters = PatchParams::apply(MANAGER).force();
    // A tool that has restored the status owns its fields too, so an apply does not remove them. It may also leave a part of a former
    // member behind, which the API server then rejects as incomplete.
    let outdated = match call(api.patch_status(&key.name, &parameters, &patch)).await {
        Ok(written) => outdated_fields(&written.data["status"], &status),
        Err(error) if error.lacks_field_below("status.members") => vec!["members".to_owned()],
        Err(error) => return Err(error),
    };
    if outdated.is_empty() {
        return Ok(());
    }
    let nulls: Value = outdated.into_iter().map(|field| (field, Value::Null)).collect();
    let removal = Patch::Merge(json!({"metadata": {"uid": uid}, "status": nulls}));
    call(api.patch_status(&key.name, &PatchParams::default(), &removal)).await?;
    call(api.patch_status(&key.name, &parameters, &patch)).await?;
    Ok(())
}

/// The fields of a stored status that the applied status lacks, and the members if there are more than it has.
fn outdated_fields(stored: &Value, applied: &Value) -> Vec<String> {
    let members = |status: &Value| status["members"].as_array().map_or(0, Vec::len);
    let has_former_members = members(stored) > members(applied);
    let fields = stored.as_object().into_iter().flat_map(|fields| fields.keys());
    fields
        .filter(|field| applied.get(field).is_none() || (*field == "members" && has_former_members))
        .cloned()
        .collect()
}

/// Records the result of [`apply_status`]; returns whether the status was written.
pub fn record_status_write(
    written: Result<(), KubeApiError>,
    key: &NamespacedName,
    failures: &mut ReconcileFailureTracker,
    now: Instant,
) -> bool {
    let Err(error) = written else {
        failures.succeeded(STATUS);
        return true;
    };
    let message = format!(
        "cannot write the status of {}/{}: {error}",
        key.namespace, key.name
    );
    let attempt = FailedReconcileStepAttempt {
        step: STATUS,
        reason: "StatusFailed",
        message: message.clone(),
        transient: error.is_stale(),
    };
    if failures.failed(STATUS.into(), attempt, now) {
        tracing::warn!("{message}");
    }
    false
}
