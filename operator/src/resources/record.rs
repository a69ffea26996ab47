//! The operator's record of a cluster, in a ConfigMap that the RaftCluster owns: how it was formed, which template worked, and its
//! feature level. The ConfigMap also has the [rules of expiry](super::expiry).

use std::collections::BTreeMap;

use anyhow::anyhow;
use kube::ResourceExt as _;
use raftlog_tls::TlsMode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::access::AccessDefault;
use super::feature_levels::KnownFeatureLevels;
use super::hibernation::HibernationRecord;
use super::meta::{KubeAppComponent, metadata};
use super::pod_defaults::PodDefaultsVersion;
use super::{DesiredKubeObject, KubeObjectKind, expiry, names};
use crate::crd::RaftCluster;
use crate::crd::status::ClusterImages;

/// The key with the record.
const KEY: &str = "record.json";
/// This key exists once a cluster is formed that began with an archive.
pub const FORMED: &str = "formed";

/// The largest template in a record, in bytes: a ConfigMap holds 1 MiB.
const TEMPLATE_BYTES_MAX: usize = 1_000_000;

/// The formation of a cluster. It is recorded before the first Bootstrap call, so that a restarted operator continues with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", expecting = "struct Formation")]
pub struct ClusterFormationRecord {
    /// 16 hex digits.
    pub cluster_id: String,
    /// Member ID by node number, 16 hex digits each.
    pub members: BTreeMap<u32, String>,
}

/// The state that the operator persists for a cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", expecting = "struct Record")]
pub struct OperatorClusterRecord {
    /// The default images at the cluster's creation. They stay when the operator's defaults change.
    #[serde(default)]
    pub default_images: ClusterImages,
    /// The ID and the members with which the cluster is formed; none before that is decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formation: Option<ClusterFormationRecord>,
    /// The last template with which all pods became ready; none if it is too large, and then a failed rollout cannot be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub good_template: Option<Value>,
    /// The rollout that failed: it is not retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<FailedRollout>,
    /// While state machines have diverged: the revision of the template at which that began. Empty once another template is wanted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged_at: Option<String>,
    /// The `kubectl rollout restart` that was the latest when this field was first written: earlier versions of the operator ignored such
    /// requests, and it may be old. Empty if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignored_restart: Option<String>,
    /// Whether a cluster is formed that began with an archive: its first pod must not restore that again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// Whether `spec.storage.storageClassName` has ever changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_class_changed: bool,
    /// The state of the restore of `spec.bootstrap`; none without it, or if that was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<BootstrapRestoreState>,
    /// The TLS mode between nodes; none for a cluster without certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_tls: Option<TlsMode>,
    /// Whether the cluster is open while its spec leaves that to the default; none until that is first recorded. An operator of 0.5.0
    /// drops this field, and opens such a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_default: Option<AccessDefault>,
    /// The defaults of pods, for times without a StatefulSet; none until they are first recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_defaults: Option<PodDefaultsVersion>,
    /// The feature levels of the cluster and of its images.
    #[serde(default, skip_serializing_if = "KnownFeatureLevels::is_empty")]
    pub feature_levels: KnownFeatureLevels,
    /// The hibernation; none while the cluster is awake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernation: Option<HibernationRecord>,
    /// With `spec.tls.secretName`: when the first certificate expires that pods have last reported, in seconds since 1970. The operator
    /// does not read that Secret, and a hibernating cluster reports nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<i64>,
}

/// The state of the restore of the archive that a cluster was to begin with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "state",
    rename_all = "camelCase",
    expecting = "internally tagged enum Restore"
)]
pub enum BootstrapRestoreState {
    /// The first pod has yet to restore it.
    Due,
    /// The cluster began with it.
    Done(BootstrapRestoreReport),
    /// Volumes had data already.
    Skipped,
}

/// The report of `raftctl archive restore --first-start`. Stored records may lack any field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, expecting = "struct Restored")]
pub struct BootstrapRestoreReport {
    /// The last restored operation.
    pub index: Option<u64>,
    /// The delivery state of the executor `http` or `exec`, in one line for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<String>,
    /// The number of erased operations, if the restore was to erase any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased: Option<u64>,
    /// The `RAFTCTL_RESTORE_FOR` of the restore, which ends with the [digest](super::bootstrap::erasure) of what it has erased.
    #[serde(rename = "for", skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

#[cfg(test)]
impl BootstrapRestoreReport {
    pub(crate) fn up_to(index: u64) -> Self {
        Self {
            index: Some(index),
            ..Self::default()
        }
    }
}

/// A failed rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRollout {
    /// The revision of its template.
    pub revision: String,
    /// The cause, in one line.
    pub why: String,
}

/// The template, if a record has space for it.
pub fn if_it_fits(template: Value) -> Option<Value> {
    (template.to_string().len() <= TEMPLATE_BYTES_MAX).then_some(template)
}

impl OperatorClusterRecord {
    /// Parses the ConfigMap. A corrupt record is an error: without it, the operator could form a second cluster.
    pub fn parse(config_map: &Value) -> anyhow::Result<Self> {
        let text = config_map.get("data").and_then(|data| data.get(KEY));
        let text = text
            .and_then(Value::as_str)
            .ok_or_else(|| anyhow!("data.{KEY} is missing"))?;
        serde_json::from_str(text).map_err(|error| anyhow!("data.{KEY} cannot be parsed: {error}"))
    }

    /// ConfigMap `demo-record`.
    pub fn resource(&self, cluster: &RaftCluster) -> DesiredKubeObject {
        let name = names::record(&cluster.name_any());
        let mut body = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": metadata(cluster, KubeAppComponent::Node, &name),
            // Without rules, the key is empty and not absent: server-side apply cannot remove a key that the ConfigMap was created with.
            "data": {KEY: json!(self).to_string(), expiry::KEY: expiry::rules(cluster)},
        });
        if self.is_restored {
            body["data"][FORMED] = json!("true");
        }
        DesiredKubeObject::new(KubeObjectKind::ConfigMap, name, Some(body))
    }
}

#[cfg(test)]
mod tests {
    use super::super::feature_levels::MemberContainerKind;
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn a_record_is_parsed_as_it_was_written() {
        let mut feature_levels = KnownFeatureLevels::default();
        feature_levels.level = 3;
        feature_levels.record(MemberContainerKind::Replicator, "raft-replicator:2", 3);
        let record = OperatorClusterRecord {
            default_images: ClusterImages::default(),
            formation: Some(ClusterFormationRecord {
                cluster_id: "00000000000000ab".into(),
                members: BTreeMap::from([(1, "0000000000000001".into())]),
            }),
            good_template: Some(json!({"spec": {}})),
            failed: None,
            diverged_at: Some("abc".into()),
            ignored_restart: Some("2026-01-01T00:00:00Z".into()),
            is_restored: true,
            has_class_changed: true,
            hibernation: None,
            certificate_expires: Some(7),
            restore: Some(BootstrapRestoreState::Done(BootstrapRestoreReport::up_to(3))),
            peer_tls: Some(TlsMode::Prefer),
            access_default: Some(AccessDefault::Open),
            pod_defaults: Some(PodDefaultsVersion::FIRST),
            feature_levels,
        };
        let body = record.resource(&cluster("replicas: 1")).body.unwrap();
        assert_eq!(OperatorClusterRecord::parse(&body).unwrap(), record);
        let released = json!({"state": "done", "index": 3});
        assert_eq!(json!(record.restore), released);
        for (body, part) in [
            (json!({}), "data.record.json is missing"),
            (json!({"data": {"record.json": "{"}}), "cannot be parsed"),
        ] {
            assert!(
                OperatorClusterRecord::parse(&body)
                    .unwrap_err()
                    .to_string()
                    .contains(part)
            );
        }
    }
}
