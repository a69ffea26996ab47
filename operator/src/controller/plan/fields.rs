//! Distinguishes fields that a user has removed from fields that an older CRD has pruned, as after `helm rollback`.
//!
//! Pruning does not change the generation of a spec, but a later edit does. So a field counts as removed only with evidence, and otherwise
//! as lost. While a field is lost, the operator changes nothing but the labels of pods. Neither its removal nor its loss turns
//! `retention.all` off.

use std::collections::BTreeSet;

use anyhow::ensure;
use kube::ResourceExt as _;
use raftlog_health::RaftStatusView;
use serde_json::{Value, json};

use super::{ClusterReconcilePlan, DesiredRaftCluster, ReconcilePlanProblem, labels};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::stateful_set::PodTemplateOrigin;
use crate::crd::RaftCluster;
use crate::crd::executor::{ExecutorSpec, NoopExecutorSpec};
use crate::crd::prunable::PRUNABLE;
use crate::resources::fields::SpecFieldPresenceRecord;
use crate::resources::meta::{CONFIRM_LOST_FIELDS, digest};
use crate::resources::pod::RETAIN_ALL_VARIABLES;
use crate::resources::record::{BootstrapRestoreReport, BootstrapRestoreState};
use crate::resources::tls::has_files_of_spec;

/// Reason: fields of the spec have disappeared.
pub const FIELDS_LOST: &str = "FieldsLost";
/// The field that makes a cluster keep every operation.
pub const RETAIN_ALL: &str = "replicator.retention.all";
const RETENTION: &str = "replicator.retention";
const EXECUTOR_NONE: &str = "replicator.executor.none";
const ERASE: &str = "bootstrap.archive.erase";
const IGNORE_ERASURES: &str = "bootstrap.archive.ignoreErasures";
const IGNORE_EXPIRY: &str = "bootstrap.archive.ignoreExpiry";
/// The fields that count only until the restore is over, and have no effect afterwards.
const RESTORE_FIELDS: [&str; 3] = [ERASE, IGNORE_ERASURES, IGNORE_EXPIRY];
/// The fields that are never recorded, so that their loss only stops expiry or wakes the cluster. Released operators halt at every recorded
/// field that they miss, which would leave pods stopped, or deleting operations by rules that nobody can see or change.
const UNRECORDED: [&str; 2] = ["expire", "hibernate"];
/// The annotation in which `kubectl apply` and Argo CD keep the manifest as it was sent.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The flags of the replicator that show a field of an earlier spec.
const FLAGS: [(&str, &str); 5] = [
    ("--retain-all", RETAIN_ALL),
    ("--http-ca=", "replicator.executor.http.caConfigMapName"),
    ("--http-headers=", "replicator.executor.http.headersSecretName"),
    (
        "--http-signing-secret-file=",
        "replicator.executor.http.signingSecretName",
    ),
    ("--http-token-file=", "replicator.executor.http.tokenSecretName"),
];

/// The record of a cluster that only released operators have managed, as far as its objects show the fields.
pub fn infer_legacy_record(
    set: &Value,
    good_template: Option<&Value>,
    access_file: Option<&Value>,
    has_archiver: bool,
) -> SpecFieldPresenceRecord {
    let origin = PodTemplateOrigin::of(set);
    // An older operator rewrites the template first. The last template that worked stays until it has restarted all pods.
    let earlier = good_template.filter(|_| origin.by_operator);
    let templates = || set.pointer("/spec/template").into_iter().chain(earlier);
    let arguments: Vec<&str> = templates()
        .filter_map(|template| template.pointer("/spec/containers")?.as_array())
        .flatten()
        .filter(|container| container["name"] == "replicator")
        .filter_map(|container| container["args"].as_array())
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    let has_flag = |flag: &str| arguments.iter().any(|argument| argument.starts_with(flag));
    let of_flags = FLAGS.iter().filter(|(flag, _)| has_flag(flag));
    // A spec without `tls` has the mode allow, and the mode require alone restricts access.
    let clients_are = |mode: &str| access_file.is_some_and(|file| file["clients"] == mode);
    let has_tls = clients_are("off") || clients_are("require") || templates().any(has_files_of_spec);
    let is_restricted = access_file.is_some_and(|file| file.get("anonymous").is_some());
    let others = [
        has_tls.then_some("tls"),
        (is_restricted && !clients_are("require")).then_some("access"),
        has_archiver.then_some("archive"),
    ];
    let fields = of_flags
        .map(|(_, field)| *field)
        .chain(others.into_iter().flatten());
    SpecFieldPresenceRecord {
        generation: origin.generation.unwrap_or_default(),
        present: fields.map(|field| (field.to_owned(), String::new())).collect(),
        retains_all: has_flag("--retain-all").then_some(true),
        ..SpecFieldPresenceRecord::default()
    }
}

/// Repairs an `executor` that is empty. Every CRD rejects an empty one, so its content was pruned. If that was `none`, it is put back,
/// because `none` has no settings that could be lost. For any other executor this fails: a guess could count operations as executed that
/// were to be delivered.
pub fn restore_executor(cluster: &mut RaftCluster, last: &SpecFieldPresenceRecord) -> anyhow::Result<()> {
    let executor = cluster.spec.replicator.executor.as_mut();
    if let Some(executor) = executor.filter(|executor| **executor == ExecutorSpec::default()) {
        ensure!(
            last.present.contains_key(EXECUTOR_NONE),
            "spec.replicator.executor must name exactly one executor, but is empty, as happens when a rollback installs an older CRD: \
             install the CRD of this operator, and apply your manifest again"
        );
        executor.none = Some(NoopExecutorSpec {});
    }
    Ok(())
}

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
    let counts =
        |field: &str| !UNRECORDED.contains(&field) && (!RESTORE_FIELDS.contains(&field) || is_restore_due);
    let present = PRUNABLE
        .iter()
        .map(String::as_str)
        .filter(|field| is_set(field, &spec) && counts(field));
    let known = last.present.keys().filter(|field| !removed.contains(*field));
    // A restore happens when the cluster is created. If its field was pruned then, the operator has never seen it, and only the manifest
    // that was applied shows it.
    let sent = RESTORE_FIELDS
        .into_iter()
        .filter(|field| was_applied(field, cluster));
    let sent: Vec<String> = sent.map(str::to_owned).collect();
    let lost = known.chain(&last.lost).chain(&sent);
    let lost = lost.filter(|field| is_missing(field, &spec) && counts(field));
    let mut record = SpecFieldPresenceRecord {
        generation: generation(cluster),
        present: present
            .map(|field| (field.to_owned(), digest_without(&spec, field)))
            .collect(),
        lost: lost.cloned().collect(),
        lost_at: last.lost_at,
        retains_all: retains_all(last.retains_all, cluster, observed),
        restored: complete_restore_report(observed)
            .or(last.restored.as_ref())
            .cloned(),
    };
    if !record.lost.is_subset(&last.lost) {
        record.lost_at = record.generation;
    }
    if cluster.annotations().get(CONFIRM_LOST_FIELDS) == Some(&record.confirmation()) {
        record.lost.clear();
    }
    record
}

/// The report of the restore, unless an older version has left out what it erased.
fn complete_restore_report(observed: &ObservedRaftCluster) -> Option<&BootstrapRestoreReport> {
    match &observed.record.restore {
        Some(BootstrapRestoreState::Done(restored)) if !restored.owner.is_empty() => Some(restored),
        _ => None,
    }
}

/// Whether the cluster keeps every operation; `None` if it never did. Once it does, only `all: false` or a limit in the spec ends that.
/// Without a `last` value the nodes' reports decide, because nodes remember the setting too, for example on the volumes of an earlier
/// RaftCluster.
fn retains_all(last: Option<bool>, cluster: &RaftCluster, observed: &ObservedRaftCluster) -> Option<bool> {
    let retention = &cluster.spec.replicator.retention;
    if retention.keeps_all() {
        return Some(true);
    }
    let mut variables = cluster.spec.env.iter();
    let is_by_variable = variables.any(|variable| RETAIN_ALL_VARIABLES.contains(&variable.name.as_str()));
    let mut nodes = observed.statuses();
    let is_remembered = !is_by_variable && nodes.any(|status| status.retain_all);
    let last = last.or(is_remembered.then_some(true))?;
    Some(last && !retention.drops())
}

/// If the spec has no `retention`, fills in the recorded value of `retention.all`.
pub fn complete(cluster: &mut RaftCluster, record: &SpecFieldPresenceRecord) {
    let retention = &mut cluster.spec.replicator.retention;
    if !retention.keeps_all() && !retention.drops() {
        retention.all = record.retains_all;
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

/// The digest of the spec without the field. A spec leaves out a `retention` that is empty.
fn digest_without(spec: &Value, field: &str) -> String {
    let mut spec = spec.clone();
    let mut names = if field == RETAIN_ALL { RETENTION } else { field }.split('.');
    let name = names.next_back().unwrap_or_default();
    let parent = names.try_fold(&mut spec, |parent, name| parent.get_mut(name));
    if let Some(parent) = parent.and_then(Value::as_object_mut) {
        parent.remove(name);
    }
    digest(&spec)
}
