//! Describes what the expiry of the archived cluster means for a restore.

use raftlog_archive::restore::{ArchiveRestore, RestoreExpiryPolicy, RestoredExpiry};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;

use super::args::ArchiveRestoreArgs;
use crate::terminal::text::count;

pub(super) fn policy(arguments: &ArchiveRestoreArgs) -> RestoreExpiryPolicy {
    if arguments.ignore_expiry {
        RestoreExpiryPolicy::Ignore
    } else {
        RestoreExpiryPolicy::Apply
    }
}

/// The warning about holes.
pub(super) fn warning(restore: &ArchiveRestore<'_>) -> Option<String> {
    let expiry = restore.expiry.as_ref().filter(|it| it.holes_through > 0)?;
    Some(describe_holes(expiry))
}

fn describe_holes(expiry: &RestoredExpiry) -> String {
    let has_schedules = expiry
        .cutoffs
        .iter()
        .any(|(prefix, _)| prefix.starts_with(SCHEDULE_PREFIX));
    let schedules = if has_schedules {
        "; expired schedules will not fire, even if they were pending at the target"
    } else {
        ""
    };
    format!(
        "{} up to index {} had expired before they were archived, so consumers pass over them, and earlier operations of expiring \
         prefixes stay expired even with --ignore-expiry: 'raftctl archive read --from URL' prints those that the archive has{schedules}",
        count(expiry.unarchived_operations, "operation"),
        expiry.holes_through
    )
}

/// Lines for the plan.
pub(super) fn plan(arguments: &ArchiveRestoreArgs, restore: &ArchiveRestore<'_>) -> String {
    let mut lines = Vec::new();
    let expiry = restore.expiry.clone().unwrap_or_default();
    let ignored = lowered_cutoffs(&expiry);
    if !ignored.is_empty() {
        lines.push(format!(
            "Expiry is ignored: {}. The volumes need room for these operations. Correct --expire before you start a node, or they \
             expire again after --expire-grace.\n",
            describe(&ignored)
        ));
    }
    if !expiry.cutoffs.is_empty() {
        lines.push(format!(
            "Still expired: {}. The archive of the new cluster will lack these operations, so keep this one.\n",
            describe(&expiry.cutoffs)
        ));
        if arguments.replicator_data_dir.is_none() {
            lines.push(
                "Without --replicator-data-dir, the volume needs room for the expired operations too.\n"
                    .to_owned(),
            );
        }
    }
    lines.concat()
}

/// The ignored cutoffs, except those that holes keep fully in force.
fn lowered_cutoffs(expiry: &RestoredExpiry) -> ExpiryCutoffs {
    let ignored = expiry.ignored_cutoffs.iter().flat_map(ExpiryCutoffs::iter);
    ignored
        .filter(|(prefix, cutoff)| *cutoff > expiry.cutoffs.of_subject(prefix))
        .collect()
}

fn describe(cutoffs: &ExpiryCutoffs) -> String {
    let parts = cutoffs
        .iter()
        .map(|(prefix, cutoff)| format!("{prefix:?} up to operation {cutoff}"));
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_about_holes_says_that_pending_schedules_may_be_lost() {
        for (cutoffs, is_expected) in [(r#"{"a/": 5}"#, false), (r#"{"$schedule/a/": 5}"#, true)] {
            let expiry = RestoredExpiry {
                cutoffs: serde_json::from_str(cutoffs).unwrap(),
                holes_through: 5,
                ..Default::default()
            };
            assert_eq!(describe_holes(&expiry).contains("will not fire"), is_expected);
        }
    }

    #[test]
    fn plan_promises_no_prefix_that_holes_keep_expired() {
        let cutoffs = |json: &str| serde_json::from_str::<ExpiryCutoffs>(json).unwrap();
        let expiry = RestoredExpiry {
            cutoffs: cutoffs(r#"{"a/": 5, "b/": 5}"#),
            ignored_cutoffs: Some(cutoffs(r#"{"a/": 5, "b/": 9}"#)),
            ..Default::default()
        };
        assert_eq!(lowered_cutoffs(&expiry), cutoffs(r#"{"b/": 9}"#));
    }
}
