//! Carries out steps: with the API server, and by gRPC with nodes.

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

use super::drift::Applied;
use super::error::StepError;
use super::expectations::{Expectations, Seen, Target};
use super::membership;
use super::repairs::Repairs;
use crate::api::{CallError, call};
use crate::controller::observe::cache::Cache;
use crate::controller::observe::dialer::Dialer;
use crate::controller::plan::step::Step;
use crate::resources::Kind;
use crate::resources::meta::{CLUSTER_ID, FILES, HOME, KEPT, LARGEST_REQUEST, MANAGER, ROLE};
use crate::resources::stateful_set::ClaimTemplate;

/// Carries out the steps of one RaftCluster or RaftConsumer.
pub struct Applier {
    pub(super) client: Client,
    pub(super) namespace: String,
    pub(super) owner: String,
    pub(super) applied: BTreeMap<(Kind, String), Applied>,
    pub(super) repairs: Repairs,
    /// The PVC template for which the StatefulSet was replaced last.
    pub(super) replaced_for: Option<ClaimTemplate>,
    /// Connects to nodes.
    pub dialer: Dialer,
    /// Writes that the cache does not show yet.
    pub expectations: Expectations,
}

impl Applier {
    /// Creates the applier of the resource with the UID `owner`.
    pub fn new(client: Client, namespace: String, owner: String) -> Self {
        Self {
            client,
            namespace,
            owner,
            applied: BTreeMap::new(),
            repairs: Repairs::default(),
            replaced_for: None,
            dialer: Dialer::default(),
            expectations: Expectations::default(),
        }
    }

    /// UID of the resource.
    pub fn owner(&self) -> &str {
        &self.owner
    }

    /// Whether the cache shows all writes so far. A decision on an older view could repeat a step.
    pub fn sees_own_writes(&mut self, cache: &Cache) -> bool {
        let namespace = &self.namespace;
        self.expectations.are_met(Instant::now(), |target| match target {
            Target::Object(kind, name) => cache
                .object(*kind, namespace, name)
                .map(|object| Seen::new(&object.metadata)),
            Target::Pod(name) => cache.pod(namespace, name).map(|pod| Seen::new(&pod.metadata)),
            Target::Claim(name) => cache
                .claim(namespace, name)
                .map(|claim| Seen::new(&claim.metadata)),
        })
    }

    /// Carries out the step. `ips` are the addresses of pods by node number.
    pub async fn carry_out(&mut self, step: &Step, ips: &BTreeMap<u32, String>) -> Result<(), StepError> {
        let action = step.subject();
        let failed = |source| StepError::Call {
            action: action.clone(),
            source,
        };
        let refused = |error: anyhow::Error| StepError::Node {
            action: action.clone(),
            message: format!("{error:#}"),
        };
        let ip = |node: &u32| {
            ips.get(node).ok_or_else(|| StepError::NoAddress {
                action: action.clone(),
            })
        };
        match step {
            Step::Label {
                pod,
                uid,
                role,
                selector,
            } => self.label(pod, uid, role, selector).await.map_err(failed),
            Step::RefreshFiles { pod, uid, annotation } => {
                self.annotate_files(pod, uid, annotation).await.map_err(failed)
            }
            Step::AnnotateClaim {
                claim,
                uid,
                cluster_id,
            } => {
                let change = json!({"metadata": {"uid": uid, "annotations": {CLUSTER_ID: cluster_id}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            Step::AnnotateHome { claim, uid, home } => {
                let change = json!({"metadata": {"uid": uid, "annotations": {HOME: home.to_string()}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            Step::AnnotateRequest { claim, uid, largest } => {
                let value = json!(largest).to_string();
                let change = json!({"metadata": {"uid": uid, "annotations": {LARGEST_REQUEST: value}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            Step::KeepClaim { claim, uid, kept } => {
                let value = kept.then_some("true");
                let change = json!({"metadata": {"uid": uid, "annotations": {KEPT: value}}});
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            Step::OwnClaim { claim, uid, owner } => {
                self.own_claim(claim, uid, owner.as_ref()).await.map_err(failed)
            }
            Step::GrowClaim { claim, uid, size } => {
                let change = json!({
                    "metadata": {"uid": uid},
                    "spec": {"resources": {"requests": {"storage": size}}},
                });
                self.patch_claim(claim, &change).await.map_err(failed)
            }
            Step::ReplaceStatefulSet {
                name,
                uid,
                claims,
                successor,
            } => {
                self.check_successor(successor, claims).await?;
                let target = Target::Object(Kind::StatefulSet, name.clone());
                let deleted = self.delete::<StatefulSet>(name, uid, target, DeleteParams::orphan());
                deleted.await.map_err(failed)?;
                self.replaced_for = Some(claims.clone());
                Ok(())
            }
            Step::ReplaceVolume {
                claim,
                claim_uid,
                pod,
                pod_uid,
                force,
                ..
            } => {
                let target = Target::Claim(claim.clone());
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
                self.delete::<Pod>(pod, pod_uid, Target::Pod(pod.clone()), parameters)
                    .await
                    .map_err(failed)
            }
            Step::DeleteClaim { claim, uid } => {
                let target = Target::Claim(claim.clone());
                self.delete::<PersistentVolumeClaim>(claim, uid, target, DeleteParams::default())
                    .await
                    .map_err(failed)
            }
            Step::DeletePod { pod, uid, .. } => {
                let target = Target::Pod(pod.clone());
                self.delete::<Pod>(pod, uid, target, DeleteParams::default())
                    .await
                    .map_err(failed)
            }
            Step::EvictPod { budget, pod, uid, .. } => self.evict_pod(budget, pod, uid).await.map_err(failed),
            Step::Bootstrap { node, request } => membership::bootstrap(&self.dialer, ip(node)?, request)
                .await
                .map_err(refused),
            Step::ChangeMembership { leader, request, .. } => {
                membership::change(&self.dialer, ip(leader)?, request)
                    .await
                    .map_err(refused)
            }
            Step::Transfer { leader, to, .. } => membership::transfer(&self.dialer, ip(leader)?, *to)
                .await
                .map_err(refused),
        }
    }

    async fn label(
        &mut self,
        pod: &str,
        uid: &str,
        role: &str,
        selector: &BTreeMap<String, String>,
    ) -> Result<(), CallError> {
        let mut body = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": pod, "uid": uid, "labels": selector},
        });
        body["metadata"]["labels"][ROLE] = json!(role);
        let target = Target::Pod(pod.to_owned());
        self.patch::<Pod>(pod, target, &forced_apply(), &Patch::Apply(&body))
            .await
    }

    async fn annotate_files(&mut self, pod: &str, uid: &str, annotation: &str) -> Result<(), CallError> {
        let change = json!({"metadata": {"uid": uid, "annotations": {FILES: annotation}}});
        self.patch::<Pod>(pod, Target::Pod(pod.to_owned()), &merge(), &Patch::Merge(&change))
            .await
    }

    /// Server-side apply replaces only the operator's own entry in the list of owners.
    async fn own_claim(&mut self, claim: &str, uid: &str, owner: Option<&Value>) -> Result<(), CallError> {
        let body = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": claim, "uid": uid, "ownerReferences": owner.into_iter().collect::<Vec<_>>()},
        });
        let target = Target::Claim(claim.to_owned());
        self.patch::<PersistentVolumeClaim>(claim, target, &forced_apply(), &Patch::Apply(&body))
            .await
    }

    async fn patch_claim(&mut self, claim: &str, change: &Value) -> Result<(), CallError> {
        let target = Target::Claim(claim.to_owned());
        self.patch::<PersistentVolumeClaim>(claim, target, &merge(), &Patch::Merge(change))
            .await
    }

    async fn patch<K>(
        &mut self,
        name: &str,
        target: Target,
        parameters: &PatchParams,
        patch: &Patch<&Value>,
    ) -> Result<(), CallError>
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
        target: Target,
        parameters: DeleteParams,
    ) -> Result<(), CallError>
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

    async fn evict_pod(&mut self, budget: &str, pod: &str, uid: &str) -> Result<(), CallError> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.namespace);
        let parameters = EvictParams {
            delete_options: Some(DeleteParams::default().preconditions(same_uid(uid))),
            ..EvictParams::default()
        };
        let target = Target::Pod(pod.to_owned());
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
    /// If the operator ends in between, the request is cancelled, and the budget refuses every eviction for two minutes, even of the same
    /// pod.
    async fn is_eviction_admitted(&self, budget: &str, pod: &str) -> Result<bool, CallError> {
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
