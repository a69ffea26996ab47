//! The StatefulSet of a cluster, and which spec its template was made for.

use std::collections::BTreeMap;

use raftlog_net::home::NamespacedRaftClusterName;
use serde_json::Value;

use crate::crd::status::ClusterImages;
use crate::resources::home;
use crate::resources::meta::RESTARTED_AT;
use crate::resources::pod::{images_of, revision};
use crate::resources::pod_defaults::PodDefaultsVersion;
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::tls::has_certificates;

/// Annotation: the generation of the spec that the template was made for.
const GENERATION: &str = "raftlog.io/generation";
/// Annotation: the digest of that spec's fields about pods.
const SPEC_DIGEST: &str = "raftlog.io/asked-for";
/// Annotation: whether the spec or the operator changed the template last.
const CHANGED_BY: &str = "raftlog.io/changed-by";
const OPERATOR: &str = "operator";
const SPEC: &str = "spec";

/// A StatefulSet.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedStatefulSet {
    /// Its UID.
    pub uid: String,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The requested number of pods.
    pub replicas: u32,
    /// The revision of its template.
    pub revision: Option<String>,
    /// The RaftCluster that its template was made for.
    pub home: Option<NamespacedRaftClusterName>,
    /// The images of its template.
    pub images: ClusterImages,
    /// The defaults that its template was made with.
    pub pod_defaults: PodDefaultsVersion,
    /// Whether its pods read certificates.
    pub has_certificates: bool,
    /// The latest `kubectl rollout restart`.
    pub restarted_at: Option<String>,
    /// The size and the storage class that the PVCs of new pods request.
    pub claims: Option<ClaimTemplate>,
    /// The spec that the template was made for.
    pub origin: PodTemplateOrigin,
}

impl ObservedStatefulSet {
    /// The view of an API object.
    pub fn new(body: &Value) -> Self {
        let replicas = body.pointer("/spec/replicas").and_then(Value::as_u64);
        let text = |pointer: &str| body.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        Self {
            uid: text("/metadata/uid").unwrap_or_default(),
            deleting: text("/metadata/deletionTimestamp").is_some(),
            replicas: replicas
                .and_then(|replicas| u32::try_from(replicas).ok())
                .unwrap_or(1),
            revision: body
                .pointer("/spec/template")
                .and_then(revision)
                .map(str::to_owned),
            home: body.pointer("/spec/template").and_then(home::of_template),
            images: body.pointer("/spec/template").map_or_default(images_of),
            pod_defaults: PodDefaultsVersion::of_stateful_set(body),
            has_certificates: body.pointer("/spec/template").is_some_and(has_certificates),
            restarted_at: body
                .pointer("/spec/template/metadata/annotations")
                .and_then(|annotations| annotations.get(RESTARTED_AT)?.as_str())
                .map(str::to_owned),
            claims: ClaimTemplate::of_stateful_set(body),
            origin: PodTemplateOrigin::of(body),
        }
    }
}

/// The spec that a StatefulSet's template was made for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodTemplateOrigin {
    /// Its generation.
    pub generation: Option<i64>,
    /// The digest of its fields about pods.
    pub spec_digest: Option<String>,
    /// Whether a new version of the operator, and not the spec, changed the template last.
    pub by_operator: bool,
}

impl PodTemplateOrigin {
    /// Reads the origin from the annotations of a StatefulSet.
    pub fn of(body: &Value) -> Self {
        let annotations = body.pointer("/metadata/annotations");
        let text = |name: &str| annotations?.get(name)?.as_str();
        Self {
            generation: text(GENERATION).and_then(|text| text.parse().ok()),
            spec_digest: text(SPEC_DIGEST).map(str::to_owned),
            by_operator: text(CHANGED_BY) == Some(OPERATOR),
        }
    }

    /// Annotations that store it in the StatefulSet.
    pub fn annotations(&self) -> BTreeMap<&'static str, String> {
        let changed_by = if self.by_operator { OPERATOR } else { SPEC };
        let mut annotations = BTreeMap::from([(CHANGED_BY, changed_by.to_owned())]);
        annotations.extend(
            self.generation
                .map(|generation| (GENERATION, generation.to_string())),
        );
        annotations.extend(self.spec_digest.clone().map(|digest| (SPEC_DIGEST, digest)));
        annotations
    }
}
