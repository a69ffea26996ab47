//! The operator's record of the fields that a spec has had. It is needed because the API server silently removes fields that its CRD lacks.
//!
//! It has a ConfigMap of its own: an older operator, which comes back together with an older CRD, rewrites all objects that it knows.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::meta::{KubeAppComponent, digest, metadata};
use super::record::BootstrapRestoreReport;
use super::{DesiredKubeObject, KubeObjectKind, names};
use crate::crd::RaftCluster;

/// The key with the record.
const KEY: &str = "fields.json";

/// The record. Fields are named by their path below `spec`, with dots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SpecFieldPresenceRecord {
    /// The generation of the spec that had the fields of `present`.
    pub generation: i64,
    /// Fields that some CRD lacks, each with the digest that the spec would have without it.
    pub present: BTreeMap<String, String>,
    /// Fields that no user is known to have removed. None of them is in `present`.
    pub lost: BTreeSet<String>,
    /// The generation at which the last of them was missed.
    pub lost_at: i64,
    /// Whether the pods get `--retain-all`: false once a cap has ended that, and none if they never did.
    pub retains_all: Option<bool>,
    /// A copy of the report of the restore, which operators up to 0.5.0 have stored. It shows whether `bootstrap.archive.erase` was
    /// applied, if the cluster's record has lost that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<BootstrapRestoreReport>,
}

impl SpecFieldPresenceRecord {
    /// Parses the ConfigMap; none if it is corrupt.
    pub fn parse(config_map: &Value) -> Option<Self> {
        serde_json::from_str(config_map.get("data")?.get(KEY)?.as_str()?).ok()
    }

    /// Whether there is nothing to remember.
    pub fn is_empty(&self) -> bool {
        self.present.is_empty()
            && self.lost.is_empty()
            && self.retains_all.is_none()
            && self.restored.is_none()
    }

    /// The value of the annotation that confirms the loss of the fields. An annotation that stays on the object confirms no later loss.
    pub fn confirmation(&self) -> String {
        digest(&json!([self.lost_at, self.lost]))
    }

    /// ConfigMap `demo-fields`.
    pub fn resource(&self, cluster: &RaftCluster) -> DesiredKubeObject {
        let name = names::fields(&cluster.name_any());
        let body = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": metadata(cluster, KubeAppComponent::Node, &name),
            "data": {KEY: json!(self).to_string()},
        });
        DesiredKubeObject::new(KubeObjectKind::ConfigMap, name, Some(body))
    }
}
