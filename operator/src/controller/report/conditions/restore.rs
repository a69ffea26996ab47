//! Condition Restored: what became of `spec.bootstrap`.

use kube::ResourceExt as _;

use super::{ClusterStatusContext, degraded_by};
use crate::controller::report::condition::{RESTORED, StatusConditionValue};
use crate::controller::view::restore::{RestoreContainerOutcome, RestoreDataLossWarning};
use crate::resources::bootstrap::{self, CONFIRM_REWIND};
use crate::resources::record::{BootstrapRestoreReport, BootstrapRestoreState};

/// Reason: volumes had data. A rule of the CRD depends on this word.
pub const RESTORE_SKIPPED: &str = "RestoreSkipped";
/// Reason: the restore has not erased what the spec asks for. A rule of the CRD depends on this word.
pub const NOT_ERASED: &str = "NotErased";
/// Reason: the restore has not undone the erasures and the expiry that the spec names. A rule of the CRD depends on this word.
pub const ERASURES_NOT_IGNORED: &str = "ErasuresNotIgnored";
/// Reason: the restore has applied expiry, although the spec now says to ignore it.
pub const EXPIRY_NOT_IGNORED: &str = "ExpiryNotIgnored";
/// Reason: the latest attempt failed.
pub const RESTORE_FAILED: &str = "RestoreFailed";

/// The longest line that is taken from a pod.
const LINE_CHARS_MAX: usize = 1_000;

impl ClusterStatusContext<'_> {
    pub(super) fn restored(&self) -> StatusConditionValue {
        let state = |is, reason, message: &str| StatusConditionValue::new(RESTORED, is, reason, message);
        let Some(archive) = bootstrap::origin(self.desired.cluster) else {
            return state(false, "NoBootstrap", "spec.bootstrap has no archive");
        };
        let url = &archive.url;
        let record = &self.observed.record;
        match &record.restore {
            Some(BootstrapRestoreState::Done(restored)) => self.done(url, restored),
            Some(BootstrapRestoreState::Skipped) => {
                let erased = if archive.erase.is_some() {
                    ", in which only an earlier restore can have erased anything"
                } else {
                    ""
                };
                let message = format!(
                    "the restore of spec.bootstrap was skipped, and the cluster runs with the data that its volumes already \
                     had{erased}. To keep the data, remove spec.bootstrap. {}",
                    self.how_to_restore_again(url)
                );
                state(false, RESTORE_SKIPPED, &message)
            }
            None if record.is_restored => {
                let message = "the cluster was formed without a record of the origin of its data";
                StatusConditionValue::unknown(RESTORED, "NotRecorded", message)
            }
            None | Some(BootstrapRestoreState::Due) => match self.restore_failure() {
                Some(message) => state(false, RESTORE_FAILED, &message),
                None => state(
                    false,
                    "Restoring",
                    &format!("waits until the first pod has read {url}"),
                ),
            },
        }
    }

    fn how_to_restore_again(&self, url: &str) -> String {
        format!(
            "A new restore would lose every operation that is not in {url} up to the target, such as all that were appended since an \
             earlier restore. Only if you can give these up, delete this RaftCluster and its PVCs data-{}-N, and create it again",
            self.desired.cluster.name_any()
        )
    }

    /// The condition, unless the restore has erased what the spec asks for. The spec may have changed since the first pod started.
    fn unconfirmed_erasure(
        &self,
        url: &str,
        restored: &BootstrapRestoreReport,
    ) -> Option<StatusConditionValue> {
        let digest = bootstrap::erasure(self.desired.cluster)?;
        if restored.erased.is_some() && restored.owner.ends_with(&digest) {
            return None;
        }
        if restored.owner.is_empty() {
            let message = format!(
                "the cluster began with {url}, but has no record of an erasure, so it may have the data: read the \
                 operations of spec.bootstrap.archive.erase to find out"
            );
            return Some(StatusConditionValue::unknown(RESTORED, "NotRecorded", message));
        }
        let message = format!(
            "the cluster began with {url}, but without the present spec.bootstrap.archive.erase, so it may have the data. {}",
            self.how_to_restore_again(url)
        );
        Some(StatusConditionValue::new(RESTORED, false, NOT_ERASED, message))
    }

    /// The condition, unless the restore has undone the erasures that the spec names.
    fn not_undone(&self, url: &str, restored: &BootstrapRestoreReport) -> Option<StatusConditionValue> {
        let is_missing = |digest: String| !restored.owner.contains(&digest);
        let (field, reason) = if bootstrap::ignored_erasures(self.desired.cluster).is_some_and(is_missing) {
            ("ignoreErasures", ERASURES_NOT_IGNORED)
        } else if bootstrap::ignored_expiry(self.desired.cluster).is_some_and(is_missing) {
            ("ignoreExpiry", EXPIRY_NOT_IGNORED)
        } else {
            return None;
        };
        let message = format!(
            "the cluster began with {url}, but without the present spec.bootstrap.archive.{field}, so it may lack the data. {}",
            self.how_to_restore_again(url)
        );
        Some(StatusConditionValue::new(RESTORED, false, reason, message))
    }

    fn done(&self, url: &str, recorded: &BootstrapRestoreReport) -> StatusConditionValue {
        let copy = self
            .observed
            .fields
            .as_ref()
            .and_then(|fields| fields.restored.as_ref());
        let restored = copy.filter(|_| recorded.owner.is_empty()).unwrap_or(recorded);
        if let Some(unconfirmed) = self.unconfirmed_erasure(url, restored) {
            return unconfirmed;
        }
        if let Some(not_ignored) = self.not_undone(url, restored) {
            return not_ignored;
        }
        let end = restored.index.map(|index| format!(" up to operation {index}"));
        let erased = restored.erased.map(|count| match count {
            1 => "erased 1 operation".to_owned(),
            _ => format!("erased {count} operations"),
        });
        let parts = [
            Some(format!("restored {url}{}", end.unwrap_or_default())),
            erased,
            self.delivery(restored),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        StatusConditionValue::new(RESTORED, true, RESTORED, parts.join("; "))
    }

    /// The delivery state of the executor `http` or `exec`. A restore that says nothing of it has not checked it.
    fn delivery(&self, restored: &BootstrapRestoreReport) -> Option<String> {
        if let Some(line) = &restored.delivery {
            return Some(raftlog_text::one_line(line, LINE_CHARS_MAX));
        }
        let executor = self.desired.cluster.spec.replicator.executor();
        let http = executor.http.as_ref().map(|_| "--http-url URL");
        let destination = http.or(executor.exec.as_ref().map(|_| "-- COMMAND"))?;
        Some(format!(
            "operations from 1 on may not have been delivered, and count as executed: the restore has not reported how far the executor \
             had got. To deliver them, run 'raftctl deliver undelivered --start first {destination}' with the destination and the \
             credentials of the executor"
        ))
    }

    /// The message for a restore that has failed. Only a pod with the present template counts, because an earlier template says nothing
    /// about a corrected spec.
    fn restore_failure(&self) -> Option<String> {
        let pod = self
            .observed
            .pods
            .get(&1)
            .filter(|pod| pod.revision == self.plan.revision)?;
        let line = match pod.restore.as_ref()? {
            RestoreContainerOutcome::Failed(line) => line,
            RestoreContainerOutcome::Rejected(rewind) => return Some(self.rejected_rewind(rewind)),
            RestoreContainerOutcome::Restored(_) | RestoreContainerOutcome::Skipped => return None,
        };
        let name = &pod.name;
        Some(format!(
            "pod {name}: container restore: {line}; correct spec.bootstrap, or its Secret"
        ))
    }

    fn rejected_rewind(&self, rewind: &RestoreDataLossWarning) -> String {
        let why = match rewind {
            RestoreDataLossWarning::Loses(line) => format!(
                "{}. To keep them, give spec.bootstrap.archive the url, endpoint and secretName of spec.archive, that clusterId, and no \
                 target. To give them up",
                raftlog_text::one_line(line, LINE_CHARS_MAX)
            ),
            RestoreDataLossWarning::Unchecked(error) => format!(
                "the restore would lose any newer operations in spec.archive, which cannot be read: {}. Correct spec.archive, or its \
                 Secret. To restore without this check",
                raftlog_text::one_line(error, LINE_CHARS_MAX)
            ),
        };
        let cluster = self.desired.cluster;
        format!(
            "nothing was restored: {why}, run kubectl annotate raft {} --overwrite {CONFIRM_REWIND}={}",
            cluster.name_any(),
            cluster.uid().unwrap_or_default()
        )
    }

    /// The condition Degraded, if the condition Restored has this reason.
    pub(super) fn not_restored(&self, reason: &str) -> Option<StatusConditionValue> {
        let restored = self.restored();
        (restored.reason == reason).then(|| degraded_by(reason, restored.message))
    }
}
