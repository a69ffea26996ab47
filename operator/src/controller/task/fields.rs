//! Follows the fields of the spec from one reconciliation to the next: see [`fields`].

use std::collections::BTreeSet;
use std::mem;

use kube::api::{Patch, PatchParams};
use kube::core::DynamicObject;
use kube::runtime::events::EventType;
use kube::{Api, Resource as _};
use serde_json::{Value, json};

use super::ClusterReconciler;
use crate::api::call;
use crate::controller::observe::spec_check::ClusterSpecValidationCache;
use crate::controller::observe::stored::{CustomResourceRejection, raft_clusters};
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::plan::fields;
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::{KubeObjectKind, names};
use crate::text::excerpt;

/// The field manager of a request that is never stored. It owns no field, so the request removes none.
const DRY_RUN_MANAGER: &str = "raft-operator-dry-run";

/// Whether a task has followed the spec since its last record of fields. During a gap, an older CRD may have come and gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SpecWatchContinuity {
    /// A watch fails, so the cached spec may be outdated.
    WatchFailing,
    /// The task is new, or there was a gap.
    Interrupted,
    /// There was no gap.
    Continuous,
}

impl ClusterReconciler {
    /// Notes whether a watch fails. A watch counts as working before it has delivered what it missed, so the spec is checked again then.
    pub(super) fn note_watches(&mut self, has_failure: bool) {
        if has_failure {
            self.continuity = SpecWatchContinuity::WatchFailing;
        } else if self.continuity == SpecWatchContinuity::WatchFailing {
            self.continuity = SpecWatchContinuity::Interrupted;
            self.spec_check = ClusterSpecValidationCache::default();
        }
    }

    /// Adds the record of fields to `observed`, and completes the spec by it. The record in memory is ahead of its ConfigMap while the
    /// cluster is paused.
    pub(super) async fn follow_fields(
        &mut self,
        cluster: &mut RaftCluster,
        observed: &mut ObservedRaftCluster,
    ) -> Result<(), CustomResourceRejection> {
        let stored = self
            .observer
            .own_object(KubeObjectKind::ConfigMap, &names::fields(&self.key.name));
        let last = self.fields.clone();
        let last = last
            .or_else(|| SpecFieldPresenceRecord::parse(stored.as_ref()?))
            .unwrap_or_default();
        let mut removed = fields::removed(&last, cluster, self.continuity == SpecWatchContinuity::Continuous);
        if !removed.is_empty() && !self.crd_has(&removed).await? {
            removed.clear();
        }
        let record = fields::next(&last, cluster, observed, &removed);
        let retention = &cluster.spec.replicator.retention;
        let asked_to_retain_all = mem::replace(&mut self.asks_to_retain_all, retention.retains_all());
        if asked_to_retain_all && !retention.retains_all() && !retention.has_cap() {
            let message = "spec.replicator.retention.all was removed, and the cluster still keeps every operation: to drop old \
                           operations, set it to false, or set a limit";
            let about = cluster.object_ref(&());
            self.reporter
                .publish(&about, EventType::Warning, "HistoryKept", message)
                .await;
        }
        fields::complete(cluster, &record);
        observed.fields = (stored.is_some() || !record.is_empty()).then(|| record.clone());
        self.fields = Some(record);
        if self.continuity == SpecWatchContinuity::Interrupted {
            self.continuity = SpecWatchContinuity::Continuous;
        }
        Ok(())
    }

    /// Whether the CRD has all these fields. The operator may not read the CRD, but server-side apply rejects a field that it lacks, also
    /// in a dry run for the status.
    async fn crd_has(&self, fields: &BTreeSet<String>) -> Result<bool, CustomResourceRejection> {
        let resource = raft_clusters();
        let mut body = json!({
            "apiVersion": resource.api_version,
            "kind": resource.kind,
            "metadata": {"name": self.key.name},
        });
        for field in fields {
            let names = field.split('.');
            *names.fold(&mut body["spec"], |parent, name| &mut parent[name]) = Value::Null;
        }
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.shared.client.clone(), &self.key.namespace, &resource);
        let parameters = PatchParams::apply(DRY_RUN_MANAGER).force().dry_run();
        match call(api.patch_status(&self.key.name, &parameters, &Patch::Apply(&body))).await {
            Ok(_) => Ok(true),
            Err(error) if error.may_be_undeclared_field() => Ok(false),
            Err(error) => Err(CustomResourceRejection {
                reason: CANNOT_WATCH,
                message: format!(
                    "the operator cannot check whether the CRD has the fields that the spec no longer has, and changes nothing: {}; check \
                     the API server",
                    excerpt(&error.to_string())
                ),
            }),
        }
    }
}
