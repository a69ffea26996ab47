//! Describes what the erasures of the archived cluster mean for a restore.

use raftlog_archive::restore::ArchiveRestore;

use crate::terminal::text::count;

/// Whether tombstones enter the node's log, which then has other hashes than the archived cluster.
pub(super) fn changes_hashes(restore: &ArchiveRestore<'_>, has_replicator: bool) -> bool {
    !has_replicator
        && (restore.undone.is_some()
            || restore.ignores_expiry()
            || restore.enforced_erasures().next().is_some())
}

/// Lines for the plan.
pub(super) fn plan(restore: &ArchiveRestore<'_>, has_replicator: bool) -> String {
    let mut lines = Vec::new();
    let obeyed = restore.enforced_erasures().count() as u64;
    if obeyed > 0 {
        lines.push(format!(
            "Still erased: the operations of {}.\n",
            count(obeyed, "erasure")
        ));
    }
    if let Some(undone) = restore.undone {
        lines.push(format!(
            "Brought back: the data of {}. Erased before they were archived, and lost: {}.\n",
            count(undone.restored, "operation"),
            count(undone.lost, "operation")
        ));
        if undone.still_erased > 0 {
            lines.push(format!(
                "Other erasures select {} too: to get those back, ignore them as well.\n",
                count(undone.still_erased, "operation")
            ));
        }
        lines.push("Rebuild the projections that have followed the ignored erasures.\n".to_owned());
    }
    if restore
        .enforced_erasures()
        .any(|index| index > restore.target.index)
    {
        lines.push("Repeat the erasures after the target, so that projections know them.\n".to_owned());
    }
    if changes_hashes(restore, has_replicator) {
        lines.push("Without --replicator-data-dir, erased operations and ignored $expire operations get new hashes, so later resume tokens are refused.\n".to_owned());
    }
    if changes_hashes(restore, has_replicator)
        || restore.has_other_tombstones()
        || restore.has_source_used_expiry()
    {
        lines.push("Start no replicator with its old directory.\n".to_owned());
    }
    lines.concat()
}
