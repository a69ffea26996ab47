//! Distinguishes fields that a user has removed from fields that an older CRD has pruned, as after `helm rollback`.
//!
//! Pruning does not change the generation of a spec, but a later edit does. So a field counts as removed only with evidence, and otherwise
//! as lost. While a field is lost, the operator changes nothing but the labels of pods. Neither its removal nor its loss turns
//! `retention.all` off.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;
use serde_json::{Value, json};

use super::{ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem, labels};
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::crd::prunable::PRUNABLE;
use crate::resources::feature_levels::has_released_defaults;
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::meta::{CONFIRM_LOST_FIELDS, digest};
use crate::resources::pod::RETAIN_ALL_VARIABLES;
use crate::resources::record::BootstrapRestoreState;

/// Reason: fields of the spec have disappeared.
pub const FIELDS_LOST: &str = "FieldsLost";
/// The field of `--retain-all`, as stored records name it.
const RETAIN_ALL: &str = "replicator.retention.all";
const RETENTION: &str = "replicator.retention";
/// The annotation in which `kubectl apply` and Argo CD keep the manifest as it was sent.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The fields that a user has removed from the spec since `last`, provided that the CRD has them now, which the caller checks. `is_witness`
/// says whether this process has followed the spec since `last`. If it has not, an older CRD may have come and gone, and only a single edit
/// that changed nothing else proves a removal.
pub fn removed(last: &SpecFieldPresenceRecord, cluster: &RaftCluster, is_witness: bool) -> BTreeSet<String> {
    let edits = generation(cluster).saturating_sub(last.generation);
    let spec = json!(cluster.spec);
    let is_only_change = |without: &String| edits == 1 && *without == digest(&spec);
    let gone = last.present.iter().filter(|(field, _)| is_missing(field, &spec));
    gone.filter(|(_, without)| edits > 0 && (is_witness || is_only_change(without)))
        .map(|(field, _)| field.clone())
        .collect()
}

/// The record for the present spec. `removed` are the fields that a user has removed since `last`.
pub fn next(
    last: &SpecFieldPresenceRecord,
    cluster: &RaftCluster,
    observed: &ObservedRaftCluster,
    removed: &BTreeSet<String>,
) -> SpecFieldPresenceRecord {
    let spec = json!(cluster.spec);
    let is_restore_due =
        matches!(observed.record.restore, None | Some(BootstrapRestoreState::Due)) && !observed.is_formed();
    let counts = |field: &str| !is_for_restore(field) || is_restore_due;
    let present = PRUNABLE
        .iter()
        .map(String::as_str)
        .filter(|field| is_set(field, &spec) && counts(field));
    let known = last.present.keys().filter(|field| !removed.contains(*field));
    // A restore happens when the cluster is created. If its field was pruned then, the operator has never seen it, and only the manifest
    // that was applied shows it.
    let sent = PRUNABLE
        .iter()
        .filter(|field| is_for_restore(field) && was_applied(field, cluster));
    let lost = known.chain(&last.lost).chain(sent);
    let lost = lost.filter(|field| is_missing(field, &spec) && counts(field));
    let mut record = SpecFieldPresenceRecord {
        generation: generation(cluster),
        present: present
            .map(|field| (field.to_owned(), digest_without(&spec, field)))
            .collect(),
        lost: lost.cloned().collect(),
        lost_at: last.lost_at,
        retains_all: retains_all(last.retains_all, cluster, observed),
        restored: last.restored.clone(),
    };
    if !record.lost.is_subset(&last.lost) {
        record.lost_at = record.generation;
    }
    if cluster.annotations().get(CONFIRM_LOST_FIELDS) == Some(&record.confirmation()) {
        record.lost.clear();
    }
    record
}

/// Whether the field counts only until the restore is over, and has no effect afterwards.
fn is_for_restore(field: &str) -> bool {
    field.starts_with("bootstrap.")
}

/// Whether the pods get `--retain-all`; `None` if they never did. Once they do, only a cap in the spec ends that. Without a `last` value,
/// nodes of 0.5.0 decide: they may remember the flag from an earlier RaftCluster, and a new member would drop operations without it.
fn retains_all(last: Option<bool>, cluster: &RaftCluster, observed: &ObservedRaftCluster) -> Option<bool> {
    let retention = &cluster.spec.replicator.retention;
    if retention.retains_all() {
        return Some(true);
    }
    let mut variables = cluster.spec.env.iter();
    let is_by_variable = variables.any(|variable| RETAIN_ALL_VARIABLES.contains(&variable.name.as_str()));
    let mut nodes = observed.statuses();
    let is_remembered = !is_by_variable
        && nodes.any(|status| status.retain_all && has_released_defaults(status.feature_level_max));
    let last = last.or(is_remembered.then_some(true))?;
    Some(last && !retention.has_cap())
}

/// Fills in `retention.all` if the record has it. A cap is never filled in: it ends when it is removed from the spec.
pub fn complete(cluster: &mut RaftCluster, record: &SpecFieldPresenceRecord) {
    let retention = &mut cluster.spec.replicator.retention;
    if record.retains_all == Some(true) {
        retention.all = Some(true);
    }
}

/// The whole plan while fields are lost. The leader's Service still follows the leader.
pub(super) fn halt_plan(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ClusterReconcilePlan> {
    let record = observed.lost_fields()?;
    let fields: Vec<String> = record.lost.iter().map(|field| format!("spec.{field}")).collect();
    let message = format!(
        "the RaftCluster has lost {}, as happens when a rollback installs an older CRD, so its pods stay as they are: install the CRD of \
         this operator and apply your manifest again; to go on without what is lost, run kubectl annotate raft {} --overwrite \
         {CONFIRM_LOST_FIELDS}={}",
        fields.join(", "),
        desired.cluster.name_any(),
        record.confirmation()
    );
    let set = observed.stateful_set.as_ref();
    Some(ClusterReconcilePlan {
        objects: vec![record.resource(desired.cluster)],
        housekeeping: labels::labels(desired, observed, raft),
        problem: Some(ReconcilePlanProblem {
            reason: FIELDS_LOST,
            message,
        }),
        revision: set.and_then(|set| set.revision.clone()),
        ..ClusterReconcilePlan::default()
    })
}

fn was_applied(field: &str, cluster: &RaftCluster) -> bool {
    let applied = cluster.annotations().get(LAST_APPLIED);
    let applied = applied.and_then(|text| serde_json::from_str::<Value>(text).ok());
    // A spec leaves out a list that is empty.
    let has_effect = |given: &Value| {
        *given == true || given.is_object() || given.as_array().is_some_and(|list| !list.is_empty())
    };
    applied.is_some_and(|object| value(field, &object["spec"]).is_some_and(has_effect))
}

fn generation(cluster: &RaftCluster) -> i64 {
    cluster.metadata.generation.unwrap_or_default()
}

fn value<'a>(field: &str, spec: &'a Value) -> Option<&'a Value> {
    field.split('.').try_fold(spec, |parent, name| parent.get(name))
}

/// Whether the spec has the field. The value `false` does not count, because nothing is lost if it is pruned.
fn is_set(field: &str, spec: &Value) -> bool {
    value(field, spec).is_some_and(|value| *value != false)
}

/// Whether the spec has neither the field nor a choice that replaces it: a limit of the history, or another executor.
fn is_missing(field: &str, spec: &Value) -> bool {
    if field == RETAIN_ALL {
        return value(RETENTION, spec).is_none();
    }
    let executor = field.strip_prefix("replicator.executor.");
    let executor = executor.and_then(|rest| rest.split('.').next());
    let has_executor =
        executor.is_none_or(|name| value(&format!("replicator.executor.{name}"), spec).is_some());
    has_executor && value(field, spec).is_none()
}

/// The digest of the spec without the field.
fn digest_without(spec: &Value, field: &str) -> String {
    let mut spec = spec.clone();
    let mut names = field.split('.');
    let name = names.next_back().unwrap_or_default();
    let parent = names.try_fold(&mut spec, |parent, name| parent.get_mut(name));
    if let Some(parent) = parent.and_then(Value::as_object_mut) {
        parent.remove(name);
    }
    digest(&spec)
}
