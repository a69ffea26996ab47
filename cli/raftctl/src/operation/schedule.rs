//! A pending schedule, as all commands show it.

use raftlog_client::ListedSchedule;
use serde::Serialize;

use super::attributes;

/// Has the fields of the HTTP API.
#[derive(Serialize)]
pub(crate) struct PendingScheduleView {
    pub(crate) subject: String,
    pub(crate) name: String,
    pub(crate) due_time: String,
    pub(crate) index: u64,
}

impl From<ListedSchedule> for PendingScheduleView {
    fn from(listed: ListedSchedule) -> Self {
        Self {
            subject: listed.subject,
            name: listed.name,
            due_time: attributes::time(listed.due_time_micros).unwrap_or_default(),
            index: listed.index,
        }
    }
}
