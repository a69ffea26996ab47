//! Applies steps, by calls to the API server and gRPC calls to nodes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Api, Client};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::drift::AppliedManifestDigests;
use super::error::ReconcileStepError;
use super::expectations::{CachedKubeObjectState, KubeCacheExpectations, WrittenKubeObjectKey};
use super::membership;
use super::repairs::DriftRepairCounter;
use crate::api::{KubeApiError, call};
use crate::controller::observe::cache::KubeObjectCache;
use crate::controller::observe::dialer::PodDialer;
use crate::controller::plan::step::ReconcileStep;
use crate::resources::KubeObjectKind;
use crate::resources::meta::{CLUSTER_ID, FILES, HOME, KEPT, LARGEST_REQUEST, MANAGER, ROLE};
use crate::resources::stateful_set::ClaimTemplate;

/// Applies the steps of one RaftCluster or RaftConsumer.
pub struct ReconcileStepApplier {
    pub(super) client: Client,
    pub(super) namespace: String,
    pub(super) owner: String,
    pub(super) applied: BTreeMap<(KubeObjectKind, String), AppliedManifestDigests>,
    pub(super) repairs: DriftRepairCounter,
    /// The PVC template for which the StatefulSet was replaced last.
    pub(super) replaced_for: Option<ClaimTemplate>,
    /// Connects to nodes.
    pub dialer: PodDialer,
    /// Writes that the cache does not show yet.
    pub expectations: KubeCacheExpectations,
}

impl ReconcileStepApplier {
    /// Creates the applier of the resource with the UID `owner`.
    pub fn new(client: Client, namespace: String, owner: String) -> Self {
        Self {
            client,
            namespace,
            owner,
            applied: BTreeMap::new(),
            repairs: DriftRepairCounter::default(),
            replaced_for: None,
            dialer: PodDialer::default(),
            expectations: KubeCacheExpectations::default(),
        }
    }

    /// UID of the resource.
    pub fn owner(&self) -> &str {
        &self.owner
    }

    /// Whether the cache shows all writes so far. A decision on an older view could repeat a step.
    pub fn sees_own_writes(&mut self, cache: &KubeObjectCache) -> bool {
        let namespace = &self.namespace;
        self.expectations.are_met(Instant::now(), |target| match target {
            WrittenKubeObjectKey::Object(kind, name) => cache
                .object(*kind, namespace, name)
                .map(|object| CachedKubeObjectState::new(&object.metadata)),
            WrittenKubeObjectKey::Pod(name) => cache
                .pod(namespace, name)
                .map(|pod| CachedKubeObjectState::new(&pod.metadata)),
            WrittenKubeObjectKey::Claim(name) => cache
                .claim(namespace, name)
                .map(|claim| CachedKubeObjectState::new(&claim.metadata)),
        })
    }

    /// Applies the step. `ips` are the addresses of pods by node number.
    pub async fn apply_step(
        &mut self,
        step: &ReconcileStep,
        ips: &BTreeMap<u32, String>,
    ) -> Result<(), ReconcileStepError> {
        let action = step.subject();
        let failed = |source| ReconcileStepError::Call {
            action: action.clone(),
            source,
        };
        let rejected = |error: anyhow::Error| ReconcileStepError::Node {
            action: action.clone(),
            message: format!("{error:#}"),
        };
        let ip = |node: &u32| {
            ips.get(node).ok_or_else(|| ReconcileStepError::NoAddress {
                action: action.clone(),
            })
        };
        match step {
            ReconcileStep::Label {
                pod,
                uid,
                role,
                selector,
            } => self.label(pod, uid, role, selector).await.map_err(failed),
            ReconcileStep::RefreshFiles { pod, uid, annotation } => {
                self.annotate_files(pod, uid, annotation).await.map_err(failed)
            }
            ReconcileStep::AnnotateClaim {
                claim,
                uid,
                cluster_id,
            } => {
                let change = json!({"metadata": {"uid": uid, "annotations": {CLUSTER_ID: cluster_id}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            ReconcileStep::AnnotateHome { claim, uid, home } => {
                let change = json!({"metadata": {"uid": uid, "annotations": {HOME: home.to_string()}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            ReconcileStep::AnnotateRequest { claim, uid, largest } => {
                let value = json!(largest).to_string();
                let change = json!({"metadata": {"uid": uid, "annotations": {LARGEST_REQUEST: value}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            ReconcileStep::KeepClaim { claim, uid, kept } => {
                let value = kept.then_some("true");
                let change = json!({"metadata": {"uid": uid, "annotations": {KEPT: value}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            ReconcileStep::OwnClaim { claim, uid, owner } => {
                self.own_claim(claim, uid, owner.as_ref()).await.map_err(failed)
            }
            ReconcileStep::GrowClaim { claim, uid, size } => {
                let change = json!({
                    "metadata": {"uid": uid},
                    "spec": {"resources": {"requests": {"storage": size}}},
                });
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            ReconcileStep::ReplaceStatefulSet {
                name,
                uid,
                claims,
                successor,
            } => {
                self.check_successor(successor, claims).await?;
                let target = WrittenKubeObjectKey::Object(KubeObjectKind::StatefulSet, name.clone());
                let deleted = self.delete::<StatefulSet>(name, uid, target, DeleteParams::orphan());
                deleted.await.map_err(failed)?;
                self.replaced_for = Some(claims.clone());
                Ok(())
            }
            ReconcileStep::ReplaceVolume {
                claim,
                claim_uid,
                pod,
                pod_uid,
                force,
                ..
            } => {
                let target = WrittenKubeObjectKey::Claim(claim.clone());
                let parameters = DeleteParams::default();
                let deleted = self.delete::<PersistentVolumeClaim>(claim, claim_uid, target, parameters);
                match deleted.await {
                    // An earlier attempt has deleted the PVC, but not the pod.
                    Err(error) if error.code() == Some(404) => {}
                    deleted => deleted.map_err(failed)?,
                }
                let parameters = if *force {
                    DeleteParams::default().grace_period(0)
                } else {
                    DeleteParams::default()
                };
                self.delete::<Pod>(pod, pod_uid, WrittenKubeObjectKey::Pod(pod.clone()), parameters)
                    .await
                    .map_err(failed)
            }
            ReconcileStep::DeleteClaim { claim, uid } => {
                let target = WrittenKubeObjectKey::Claim(claim.clone());
                self.delete::<PersistentVolumeClaim>(claim, uid, target, DeleteParams::default())
                    .await
                    .map_err(failed)
            }
            ReconcileStep::DeletePod { pod, uid, .. } => {
                let target = WrittenKubeObjectKey::Pod(pod.clone());
                self.delete::<Pod>(pod, uid, target, DeleteParams::default())
                    .await
                    .map_err(failed)
            }
            ReconcileStep::EvictPod { budget, pod, uid, .. } => {
                self.evict_pod(budget, pod, uid).await.map_err(failed)
            }
            ReconcileStep::Bootstrap { node, request } => {
                membership::bootstrap(&self.dialer, ip(node)?, request)
                    .await
                    .map_err(rejected)
            }
            ReconcileStep::ChangeMembership { leader, request, .. } => {
                membership::change(&self.dialer, ip(leader)?, request)
                    .await
                    .map_err(rejected)
            }
            ReconcileStep::TransferLeadership { leader, to, .. } => {
                membership::transfer(&self.dialer, ip(leader)?, *to)
                    .await
                    .map_err(rejected)
            }
        }
    }

    async fn label(
        &mut self,
        pod: &str,
        uid: &str,
        role: &str,
        selector: &BTreeMap<String, String>,
    ) -> Result<(), KubeApiError> {
        let mut body = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": pod, "uid": uid, "labels": selector},
        });
        body["metadata"]["labels"][ROLE] = json!(role);
        let target = WrittenKubeObjectKey::Pod(pod.to_owned());
        self.patch::<Pod>(pod, target, &forced_apply(), &Patch::Apply(&body))
            .await
    }

    async fn annotate_files(&mut self, pod: &str, uid: &str, annotation: &str) -> Result<(), KubeApiError> {
        let change = json!({"metadata": {"uid": uid, "annotations": {FILES: annotation}}});
        self.patch::<Pod>(
            pod,
            WrittenKubeObjectKey::Pod(pod.to_owned()),
            &merge(),
            &Patch::Merge(&change),
        )
        .await
    }

    /// Server-side apply replaces only the operator's own entry in the list of owners.
    async fn own_claim(&mut self, claim: &str, uid: &str, owner: Option<&Value>) -> Result<(), KubeApiError> {
        let body = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": claim, "uid": uid, "ownerReferences": owner.into_iter().collect::<Vec<_>>()},
        });
        let target = WrittenKubeObjectKey::Claim(claim.to_owned());
        self.patch::<PersistentVolumeClaim>(claim, target, &forced_apply(), &Patch::Apply(&body))
            .await
    }

    async fn patch_claim(&mut self, claim: &str, change: &Value) -> Result<(), KubeApiError> {
        let target = WrittenKubeObjectKey::Claim(claim.to_owned());
        self.patch::<PersistentVolumeClaim>(claim, target, &merge(), &Patch::Merge(change))
            .await
    }

    async fn patch<K>(
        &mut self,
        name: &str,
        target: WrittenKubeObjectKey,
        parameters: &PatchParams,
        patch: &Patch<&Value>,
    ) -> Result<(), KubeApiError>
    where
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + Debug,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), &self.namespace);
        let patched = call(api.patch_metadata(name, parameters, patch)).await?;
        let version = patched.metadata.resource_version.as_deref();
        self.expectations.written(target, version, Instant::now());
        Ok(())
    }

    async fn delete<K>(
        &mut self,
        name: &str,
        uid: &str,
        target: WrittenKubeObjectKey,
        parameters: DeleteParams,
    ) -> Result<(), KubeApiError>
    where
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + Debug,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), &self.namespace);
        call(api.delete(name, &parameters.preconditions(same_uid(uid)))).await?;
        self.expectations.deleted(target, uid, Instant::now());
        Ok(())
    }

    async fn evict_pod(&mut self, budget: &str, pod: &str, uid: &str) -> Result<(), KubeApiError> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.namespace);
        let parameters = EvictParams {
            delete_options: Some(DeleteParams::default().preconditions(same_uid(uid))),
            ..EvictParams::default()
        };
        let target = WrittenKubeObjectKey::Pod(pod.to_owned());
        match call(api.evict(pod, &parameters)).await {
            Ok(_) => self.expectations.deleted(target, uid, Instant::now()),
            Err(error) if error.code() == Some(429) && self.is_eviction_admitted(budget, pod).await? => {
                self.delete::<Pod>(pod, uid, target, DeleteParams::default())
                    .await?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the PodDisruptionBudget already counts the pod as evicted. The API server first charges the budget and then deletes the pod.
    /// If the operator ends in between, the request is cancelled, and the budget rejects every eviction for two minutes, even of the same
    /// pod.
    async fn is_eviction_admitted(&self, budget: &str, pod: &str) -> Result<bool, KubeApiError> {
        let api: Api<PodDisruptionBudget> = Api::namespaced(self.client.clone(), &self.namespace);
        let budget = call(api.get_opt(budget)).await?;
        let disrupted = budget.and_then(|budget| budget.status?.disrupted_pods);
        Ok(disrupted.is_some_and(|pods| pods.contains_key(pod)))
    }
}

/// Parameters of a server-side apply that takes fields over from other managers.
pub(super) fn forced_apply() -> PatchParams {
    PatchParams::apply(MANAGER).force()
}

pub(in crate::controller) fn merge() -> PatchParams {
    PatchParams {
        field_manager: Some(MANAGER.into()),
        ..PatchParams::default()
    }
}

/// Deletes the object only if it is still the same object.
pub(super) fn same_uid(uid: &str) -> Preconditions {
    Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    }
}
