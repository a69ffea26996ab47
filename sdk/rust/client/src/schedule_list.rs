//! The list of pending schedules.

use raftlog_proto::v1::{ListSubjectsRequest, ListSubjectsResponse, ListedSchedule, ScheduleListing};

/// Selects a page for [`OperationLog::schedules`](crate::OperationLog::schedules).
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct ScheduleListQuery(pub(crate) ListSubjectsRequest);

/// A page of the list of pending schedules. It may be short or empty although more schedules follow.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SchedulePage {
    /// The schedules in the byte order of `SUBJECT#NAME`.
    pub schedules: Vec<ListedSchedule>,
    /// The query for the next page, which shows the same moment. `None` at the end of the list.
    pub next: Option<ScheduleListQuery>,
    /// The page shows the log up to this index.
    pub searched_through: u64,
}

impl ScheduleListQuery {
    /// The schedules of one subject.
    pub fn of_subject(subject: impl Into<String>) -> Self {
        Self::new(subject.into(), ScheduleListing::BySubject)
    }

    /// The schedules of the subjects that begin with this text, which may be empty.
    pub fn of_prefix(prefix: impl Into<String>) -> Self {
        Self::new(prefix.into(), ScheduleListing::ByPrefix)
    }

    fn new(prefix: String, listing: ScheduleListing) -> Self {
        Self(ListSubjectsRequest {
            prefix,
            schedules: listing.into(),
            ..ListSubjectsRequest::default()
        })
    }

    /// Only the schedules whose `SUBJECT#NAME` is after this text in byte order.
    pub fn after(mut self, after: impl Into<String>) -> Self {
        self.0.after = after.into();
        self
    }

    /// The text after which the page begins; empty for the first page.
    pub fn begins_after(&self) -> &str {
        &self.0.after
    }

    /// At most this many schedules in a page, up to 1,000. 0 means 100.
    pub fn limit(mut self, count: u32) -> Self {
        self.0.limit = count;
        self
    }

    /// Only schedules that were set from this index on. A log that has dropped operations needs it.
    pub fn from_index(mut self, index: u64) -> Self {
        self.0.from_index = index;
        self
    }

    /// The page that this query has got.
    pub(crate) fn page(mut self, response: ListSubjectsResponse) -> SchedulePage {
        let has_next = !response.next.is_empty();
        self.0.after = response.next;
        self.0.to_index = response.searched_through;
        SchedulePage {
            schedules: response.schedules,
            next: has_next.then_some(self),
            searched_through: response.searched_through,
        }
    }
}
