//! Creates, repairs and removes the objects of a cluster.

use std::time::Instant;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::{DeleteParams, Patch, PostParams};
use kube::core::DynamicObject;
use serde_json::{Value, json};

use super::applier::{ReconcileStepApplier, forced_apply, merge, same_uid};
use super::drift::{self, AppliedManifestDigests, DriftAction};
use super::error::ReconcileStepError;
use super::expectations::WrittenKubeObjectKey;
use crate::api::{KubeApiError, call};
use crate::controller::observe::ownership;
use crate::resources::meta::{APPLIED, MANAGER, may_be_inherited};
use crate::resources::names::{self, PODS_MAX};
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::{DesiredKubeObject, KubeObjectKind};

impl ReconcileStepApplier {
    fn objects(&self, kind: KubeObjectKind) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &kind.api())
    }

    /// Brings the object into the wanted state; returns whether that changed anything. `observed` is the cached object.
    pub async fn apply_object(
        &mut self,
        resource: &DesiredKubeObject,
        observed: Option<&Value>,
    ) -> Result<bool, ReconcileStepError> {
        let key = (resource.kind, resource.name.clone());
        match drift::drift_action(resource, observed, &self.owner, self.applied.get(&key)) {
            DriftAction::Keep => Ok(false),
            DriftAction::Foreign => Err(foreign(resource)),
            DriftAction::Remove => self.remove(resource, observed).await.map(|()| true),
            DriftAction::Apply if observed.is_some() && self.is_contested(&key, resource) => {
                Err(ReconcileStepError::Contested {
                    object: resource.to_string(),
                })
            }
            DriftAction::Apply => {
                if observed.is_none() {
                    self.check_name(resource).await?;
                }
                let result = self.apply(resource, observed).await?;
                let version = |object: &Value| object.pointer("/metadata/resourceVersion").cloned();
                let changed = observed.and_then(version) != version(&result);
                let target = WrittenKubeObjectKey::Object(resource.kind, resource.name.clone());
                let version = version(&result);
                let version = version.as_ref().and_then(Value::as_str);
                self.expectations.written(target, version, Instant::now());
                if let Some(body) = &resource.body {
                    self.applied
                        .insert(key, AppliedManifestDigests::new(body, &result));
                    // If the plan has changed since the deletion, the PVC template that it was for has not been tried.
                    if let Some(created) = ClaimTemplate::of_stateful_set(body).filter(|_| observed.is_none())
                    {
                        self.replaced_for.take_if(|claims| !claims.is_like(&created));
                    }
                }
                Ok(changed)
            }
        }
    }

    /// Whether the same manifest had to be restored too often of late.
    fn is_contested(&mut self, key: &(KubeObjectKind, String), resource: &DesiredKubeObject) -> bool {
        let applied = self.applied.get(key).zip(resource.body.as_ref());
        let is_repair = applied.is_some_and(|(applied, body)| applied.matches_manifest(body));
        is_repair && self.repairs.is_contested(key, Instant::now())
    }

    /// Fails if the name is taken. The cache holds the operator's own objects only.
    async fn check_name(&self, resource: &DesiredKubeObject) -> Result<(), ReconcileStepError> {
        let api = self.objects(resource.kind);
        let existing = call(api.get_opt(&resource.name)).await;
        let existing = existing.map_err(|source| failed("look for", resource, source))?;
        match existing {
            Some(object) if !ownership::is_ours(&json!(object), &self.owner) => Err(foreign(resource)),
            _ if resource.kind == KubeObjectKind::StatefulSet => self.check_claims(resource).await,
            _ => Ok(()),
        }
    }

    /// Fails if a PVC's name is taken: a StatefulSet adopts every PVC of its names, regardless of its
    /// origin.
    async fn check_claims(&self, resource: &DesiredKubeObject) -> Result<(), ReconcileStepError> {
        let body = resource.body.as_ref();
        let wanted = body.and_then(|body| body.pointer("/spec/volumeClaimTemplates/0/metadata/labels"));
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.namespace);
        for node in 1..=PODS_MAX {
            let name = names::claim(&resource.name, node);
            let claim = call(api.get_metadata_opt(&name)).await;
            let claim = claim.map_err(|source| failed("look for the PVCs of", resource, source))?;
            let labels = claim.map(|claim| json!(claim.metadata.labels));
            if labels.is_some_and(|labels| !wanted.is_some_and(|wanted| drift::contains(&labels, wanted))) {
                let wanted = wanted.and_then(Value::as_object).into_iter().flatten();
                let labels =
                    wanted.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
                return Err(ReconcileStepError::ForeignClaim {
                    claim: name,
                    labels: labels.collect::<Vec<_>>().join(" "),
                });
            }
        }
        Ok(())
    }

    /// Fails if the StatefulSet could not be created again after its deletion, or not with that PVC template. The API server checks
    /// a StatefulSet of another name without storing it.
    pub(super) async fn check_successor(
        &self,
        successor: &DesiredKubeObject,
        claims: &ClaimTemplate,
    ) -> Result<(), ReconcileStepError> {
        let resized = || ReconcileStepError::Resized {
            object: successor.to_string(),
            claims: claims.to_string(),
        };
        // The StatefulSet is replaced only once for each PVC template. Otherwise another client could cause endless replacements.
        if self.replaced_for.as_ref() == Some(claims) {
            return Err(resized());
        }
        self.check_claims(successor).await?;
        let mut body = successor.body.clone().unwrap_or_default();
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("name");
            metadata.insert("generateName".into(), json!(format!("{}-", successor.name)));
        }
        let object = serde_json::from_value(body).map_err(|error| ReconcileStepError::Node {
            action: format!("cannot replace {successor}"),
            message: error.to_string(),
        })?;
        let parameters = PostParams {
            dry_run: true,
            field_manager: Some(MANAGER.into()),
        };
        let created = call(self.objects(successor.kind).create(&parameters, &object)).await;
        let created = json!(created.map_err(|source| failed("replace", successor, source))?);
        if ClaimTemplate::of_stateful_set(&created).is_some_and(|created| created.is_like(claims)) {
            Ok(())
        } else {
            Err(resized())
        }
    }

    async fn apply(
        &self,
        resource: &DesiredKubeObject,
        observed: Option<&Value>,
    ) -> Result<Value, ReconcileStepError> {
        let mut body = resource.body.clone().unwrap_or_default();
        body["metadata"]["annotations"][APPLIED] = json!(drift::request_digest(&body));
        // Fails if another object has replaced the observed object.
        if let Some(uid) = observed.and_then(|observed| observed.pointer("/metadata/uid")) {
            body["metadata"]["uid"] = uid.clone();
        }
        let api = self.objects(resource.kind);
        if resource.kind == KubeObjectKind::ConfigMap {
            return self.write_record(&api, resource, observed, body).await;
        }
        let patch = Patch::Apply(&body);
        let mut applied = call(api.patch(&resource.name, &forced_apply(), &patch)).await;
        if observed.is_some() && is_invalid(&applied) && resource.kind == KubeObjectKind::Service {
            // Ports of other managers stay in the merged list and may conflict with the wanted ports: the list is replaced
            // first.
            let ports = json!({"metadata": {"uid": body["metadata"]["uid"]}, "spec": {"ports": body["spec"]["ports"]}});
            let merged = call(api.patch(&resource.name, &merge(), &Patch::Merge(&ports))).await;
            merged.map_err(|source| failed("repair", resource, source))?;
            applied = call(api.patch(&resource.name, &forced_apply(), &patch)).await;
        }
        let applied = applied.map_err(|source| failed("apply", resource, source))?;
        Ok(as_cached(&applied))
    }

    /// Replaces the record only at the observed version, and creates it only if there is none: two operators at once would otherwise
    /// form two clusters.
    async fn write_record(
        &self,
        api: &Api<DynamicObject>,
        resource: &DesiredKubeObject,
        observed: Option<&Value>,
        mut body: Value,
    ) -> Result<Value, ReconcileStepError> {
        let written = if let Some(observed) = observed {
            body["metadata"]["resourceVersion"] = observed["metadata"]["resourceVersion"].clone();
            call(api.patch(&resource.name, &forced_apply(), &Patch::Apply(&body))).await
        } else {
            // The record is created without inherited labels, and gets them with its next change. Server-side apply could not remove them
            // later otherwise, because it removes only the labels that it has added.
            if let Some(labels) = body["metadata"]["labels"].as_object_mut() {
                labels.retain(|key, _| !may_be_inherited(key));
            }
            let object = serde_json::from_value(body.clone()).map_err(|error| ReconcileStepError::Node {
                action: format!("cannot create {resource}"),
                message: error.to_string(),
            })?;
            let parameters = PostParams {
                field_manager: Some(MANAGER.into()),
                ..PostParams::default()
            };
            match call(api.create(&parameters, &object)).await {
                Err(source) if source.code() == Some(409) => {
                    return self.restore_labels(api, resource, &body, source).await;
                }
                created => created,
            }
        };
        let written = written.map_err(|source| failed("write", resource, source))?;
        Ok(as_cached(&written))
    }

    /// Restores the labels by which the watch selects an object. An object of the operator that exists but is not in the cache has lost
    /// them.
    async fn restore_labels(
        &self,
        api: &Api<DynamicObject>,
        resource: &DesiredKubeObject,
        body: &Value,
        conflict: KubeApiError,
    ) -> Result<Value, ReconcileStepError> {
        let existing = call(api.get(&resource.name)).await;
        let existing = existing.map_err(|source| failed("look for", resource, source))?;
        if !ownership::is_ours(&json!(existing), &self.owner) {
            return Err(failed("write", resource, conflict));
        }
        let labels =
            json!({"metadata": {"uid": existing.metadata.uid, "labels": body["metadata"]["labels"]}});
        let labelled = call(api.patch(&resource.name, &merge(), &Patch::Merge(&labels))).await;
        let labelled = labelled.map_err(|source| failed("repair", resource, source))?;
        Ok(as_cached(&labelled))
    }

    async fn remove(
        &mut self,
        resource: &DesiredKubeObject,
        observed: Option<&Value>,
    ) -> Result<(), ReconcileStepError> {
        let uid = observed.and_then(|observed| observed.pointer("/metadata/uid")?.as_str());
        let uid = uid.unwrap_or_default();
        let parameters = DeleteParams::background().preconditions(same_uid(uid));
        let removed = call(self.objects(resource.kind).delete(&resource.name, &parameters)).await;
        removed.map_err(|source| failed("delete", resource, source))?;
        let target = WrittenKubeObjectKey::Object(resource.kind, resource.name.clone());
        self.expectations.deleted(target, uid, Instant::now());
        Ok(())
    }
}

fn is_invalid<T>(response: &Result<T, KubeApiError>) -> bool {
    response.as_ref().is_err_and(|error| error.code() == Some(422))
}

/// The object in the form that the cache holds.
fn as_cached(object: &DynamicObject) -> Value {
    let mut object = json!(object);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    object
}

fn foreign(resource: &DesiredKubeObject) -> ReconcileStepError {
    let body = resource.body.as_ref();
    let kind = body.and_then(|body| body.pointer("/metadata/ownerReferences/0/kind")?.as_str());
    ReconcileStepError::Foreign {
        object: resource.to_string(),
        kind: kind.unwrap_or("resource").to_owned(),
    }
}

fn failed(verb: &str, resource: &DesiredKubeObject, source: KubeApiError) -> ReconcileStepError {
    ReconcileStepError::Call {
        action: format!("cannot {verb} {resource}"),
        source,
    }
}
