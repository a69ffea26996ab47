//! Describes what a restore means for schedules.

use std::time::{SystemTime, UNIX_EPOCH};

use raftlog_archive::{ArchiveError, restore::ArchiveRestore};
use raftlog_time::UnixMicros;

use crate::terminal::text;

/// A warning names at most this many schedules.
const NAMED_MAX: usize = 20;

pub(super) async fn count_overdue(restore: &mut ArchiveRestore<'_>) -> Result<(), ArchiveError> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Box::pin(restore.plan_schedules(UnixMicros(0) + since_1970)).await
}

/// The warning about schedules that are not restored.
pub(super) fn warning(restore: &ArchiveRestore<'_>) -> Option<String> {
    restore.may_lose_schedules().then(|| {
        format!(
            "schedules that were set up to operation {} are not restored, and will not fire: set them again, or restore the whole history",
            restore.history_after()
        )
    })
}

/// The warning about schedules that later erasures end.
pub(super) fn erased_warning(restore: &ArchiveRestore<'_>) -> Option<String> {
    let erased = restore.erased_schedules.as_ref()?;
    let named = erased.schedules.iter().take(NAMED_MAX);
    let mut parts: Vec<_> = named
        .map(|it| text::quote(format!("{}#{}", it.subject, it.name).as_bytes()))
        .collect();
    if erased.schedules.len() > NAMED_MAX {
        parts.push(format!(
            "{} more that -o json lists",
            erased.schedules.len() - NAMED_MAX
        ));
    }
    if erased.is_incomplete {
        parts.push("possibly others, because too many are erased".to_owned());
    }
    Some(format!(
        "erasures after the target end these schedules, which may have been pending there: {}; set those again that you still need",
        parts.join(", ")
    ))
}

/// A line for the plan.
pub(super) fn plan(restore: &ArchiveRestore<'_>) -> String {
    restore.overdue_schedules.map_or_else(String::new, |overdue| {
        format!(
            "Schedules: {overdue} overdue. These fire as soon as the new cluster starts, even if they fired or were cancelled after the target.\n"
        )
    })
}
