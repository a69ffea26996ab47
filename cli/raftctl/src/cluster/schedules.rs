//! Reads the pending schedules of one subject, for `explain` and the web UI.

use raftlog_client::{Error, ListedSchedule, OperationLog, ScheduleListQuery};

use super::retained::read_retained;

const SCHEDULES_MAX: u32 = 20;

/// The first page of a subject's pending schedules.
#[derive(Default)]
pub(crate) struct SubjectScheduleExcerpt {
    pub(crate) schedules: Vec<ListedSchedule>,
    /// The subject may have further schedules.
    pub(crate) is_partial: bool,
}

pub(crate) async fn of_subject(log: &OperationLog, subject: &str) -> Result<SubjectScheduleExcerpt, Error> {
    let list = |from| {
        log.schedules(
            ScheduleListQuery::of_subject(subject)
                .from_index(from)
                .limit(SCHEDULES_MAX),
        )
    };
    let (page, _) = read_retained(1, list).await?;
    Ok(SubjectScheduleExcerpt {
        schedules: page.schedules,
        is_partial: page.next.is_some(),
    })
}
