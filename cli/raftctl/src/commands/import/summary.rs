//! The counts of an import, as its last lines and its JSON show them.

use raftlog_archive::schedule_count::PendingScheduleCount;
use serde::Serialize;

use super::{
    evidence::UnverifiedImportDuplicates, formats::ImportInputNotes, schedules::ImportScheduleCounts,
};
use crate::{operation::original_time::ORIGINAL_TIME, terminal::text};

#[derive(Debug, Default, Serialize)]
pub(super) struct ImportSummary {
    pub(super) dry_run: bool,
    /// The number of operations that this pass has appended, or would append.
    pub(super) imported: u64,
    /// Of those, the operations that had no room for another header.
    pub(super) without_original_time: u64,
    /// Of those, the lines that equal a copy, where one of the two has no time.
    pub(super) maybe_repeated: u64,
    pub(super) in_erased_subjects: u64,
    pub(super) older_than_a_day: u64,
    pub(super) already_imported: u64,
    /// Of those, the operations that were exported from this log.
    pub(super) originals: u64,
    /// Of those, the operations of which the log has only a tombstone.
    pub(super) erased_since: u64,
    pub(super) unproven: UnverifiedImportDuplicates,
    /// The sum of the next four.
    pub(super) skipped: u64,
    pub(super) skipped_reserved: u64,
    pub(super) skipped_stubs: u64,
    pub(super) skipped_deleted: u64,
    pub(super) skipped_repeats: u64,
    pub(super) schedules: ImportScheduleCounts,
    /// The skipped schedules that were pending at the end of the input.
    pub(super) pending_schedules: PendingScheduleCount,
    pub(super) first_index: Option<u64>,
    pub(super) last_index: Option<u64>,
    pub(super) seconds: f64,
    /// `None` if it is unknown.
    #[serde(rename = "retains_all")]
    pub(super) keeps_history: Option<bool>,
    #[serde(flatten)]
    pub(super) notes: ImportInputNotes,
}

impl ImportSummary {
    pub(super) fn schedules_warning(&self) -> Option<String> {
        let pending = self.pending_schedules;
        (pending != PendingScheduleCount::default()).then(|| {
            format!("warning: --skip-schedules has left schedules behind, of which {pending} are pending")
        })
    }

    pub(super) fn text(&self) -> String {
        let verb = if self.dry_run {
            "would be imported"
        } else {
            "imported"
        };
        let mut line = format!("{} {verb}", text::count(self.imported, "operation"));
        if let (Some(first), Some(last)) = (self.first_index, self.last_index) {
            line += &format!(" at index {first}..{last}");
        }
        if self.without_original_time > 0 {
            line += &format!(
                " ({} without room for the header {ORIGINAL_TIME})",
                self.without_original_time
            );
        }
        line += &format!(", {} already imported", self.already_imported);
        if self.originals > 0 {
            line += &format!(" ({} exported from this log)", self.originals);
        }
        if self.erased_since > 0 {
            line += &format!(" ({} erased since)", self.erased_since);
        }
        line += &format!(
            ", {} skipped ({} with a $ subject, {}",
            self.skipped,
            self.skipped_reserved,
            text::count(self.skipped_stubs, "stub")
        );
        for (count, what) in [
            (self.skipped_deleted, "deleted"),
            (self.skipped_repeats, "repeated"),
        ] {
            if count > 0 {
                line += &format!(", {count} {what}");
            }
        }
        line.push(')');
        let would = if self.dry_run { "would be " } else { "" };
        let schedules = self.schedules;
        for (count, would, what) in [
            (schedules.set, would, "set"),
            (schedules.already_set, "", "already set"),
            (schedules.cancelled, would, "cancelled"),
        ] {
            if count > 0 {
                line += &format!(", {} {would}{what}", text::count(count, "schedule"));
            }
        }
        format!("{line}, {:.3} s", self.seconds)
    }
}
