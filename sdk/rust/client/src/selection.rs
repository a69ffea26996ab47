//! Which operations a read or a watch returns.

use std::time::{SystemTime, UNIX_EPOCH};

use raftlog_proto::v1::LoggedOperation;

use crate::filter::Filter;

/// Selects operations for [`OperationLog::read_selected`](crate::OperationLog::read_selected) and
/// [`OperationLog::watch_selected`](crate::OperationLog::watch_selected).
///
/// It has a [`Filter`], which converts into it, and a range. Without subjects, prefixes and tags, all operations of the range are selected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Selection {
    pub(crate) filter: Filter,
    pub(crate) from_index: u64,
    pub(crate) resume_token: Option<String>,
    /// 0 without a time, and once a replicator has found its index.
    pub(crate) since_micros: u64,
    pub(crate) until_micros: Option<u64>,
    pub(crate) to_index: u64,
    pub(crate) count: ReadResultLimit,
    pub(crate) allow_stale: bool,
    pub(crate) skip_expired: bool,
    /// `None` until the caller or a response has given it.
    pub(crate) expired_through: Option<u64>,
    pub(crate) expiry_checksum: u64,
}

/// The number of matching operations that are selected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReadResultLimit {
    #[default]
    All,
    First(u64),
    Last(u64),
}

impl Selection {
    /// All operations from index 1 on, until subjects, prefixes or tags are added.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the operations with this subject.
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.filter = self.filter.subject(subject);
        self
    }

    /// Adds the operations whose subject begins with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.filter = self.filter.prefix(prefix);
        self
    }

    /// Adds an alternative of tags, as [`Filter::tags`] does.
    pub fn tags(mut self, tags: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.filter = self.filter.tags(tags);
        self
    }

    /// Its subjects, prefixes and tags, for [`Append::filter_unchanged_since`](crate::Append::filter_unchanged_since).
    pub fn filter(&self) -> Filter {
        self.filter.clone()
    }

    /// Starts at this index instead of 1.
    pub fn from_index(mut self, index: u64) -> Self {
        self.from_index = index;
        self.resume_token = None;
        self
    }

    /// Starts with the first operation at or after this time, but not before [`Selection::from_index`]. If there is none yet, it starts
    /// with the next operation.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.since_micros = first_micros_from(time);
        self
    }

    /// For reads, and watches with `until_current`: ends before the first operation at or after this time. It does not wait for the time.
    pub fn until(mut self, time: SystemTime) -> Self {
        self.until_micros = Some(first_micros_from(time));
        self
    }

    /// Starts after the operation or batch that had this token, instead of at an index or a time. It cannot be combined with
    /// [`Selection::to_index`], [`Selection::limit`] or [`Selection::last`].
    pub fn resume(mut self, resume_token: impl Into<String>) -> Self {
        self.from_index = 0;
        self.resume_token = Some(resume_token.into());
        self
    }

    /// For reads: ends at this index, inclusive. 0 means the last.
    pub fn to_index(mut self, index: u64) -> Self {
        self.to_index = index;
        self
    }

    /// For reads: only the first `count` matches. Replaces [`Selection::last`].
    pub fn limit(mut self, count: u64) -> Self {
        self.count = ReadResultLimit::First(count);
        self
    }

    /// For reads: only the last `count` matches, in ascending order. Replaces [`Selection::limit`].
    pub fn last(mut self, count: u64) -> Self {
        self.count = ReadResultLimit::Last(count);
        self
    }

    /// Ends at the commit index of the replicator, which may lag behind, without asking the leader. A watch then begins without a
    /// leader in a cluster that allows erasure too, and may return data that were erased meanwhile.
    pub fn allow_stale(mut self, allow_stale: bool) -> Self {
        self.allow_stale = allow_stale;
        self
    }

    /// Passes over expired operations instead of [failing](crate::Watch::expired), also over those that expire meanwhile.
    pub fn skip_expired(mut self, skip_expired: bool) -> Self {
        self.skip_expired = skip_expired;
        self
    }

    /// For the next page, or with a stored resume token: passes over only the operations that had expired for the earlier call. The
    /// argument is its [`History::expired_through`] or [`Watch::expired_through`](crate::Watch::expired_through).
    pub fn expired_through(mut self, index: u64) -> Self {
        self.expired_through = Some(index);
        self
    }

    /// With [`Self::expired_through`]: the [`History::expiry_checksum`] of the same call.
    pub fn expiry_checksum(mut self, checksum: u64) -> Self {
        self.expiry_checksum = checksum;
        self
    }

    pub(crate) fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }

    /// Whether a read of it can use `ReadMany`. That call waits for the leader, so reads that may succeed without a leader do not.
    pub(crate) fn is_load(&self) -> bool {
        let Filter {
            subjects,
            prefixes,
            tags,
            ..
        } = &self.filter;
        let is_narrow = !tags.is_empty() || (!subjects.is_empty() && prefixes.is_empty());
        let has_time = self.since_micros != 0 || self.until_micros.is_some();
        is_narrow && !has_time && self.to_index == 0 && !self.allow_stale
    }

    /// The part of it that a server has ignored if it sends this operation. One that does not know a field drops it.
    pub(crate) fn ignored_by(&self, operation: &LoggedOperation) -> Option<&'static str> {
        if !self.filter.tags.is_empty() && operation.tags.is_empty() {
            return Some("a filter by tags");
        }
        let is_late = self
            .until_micros
            .is_some_and(|until| operation.time_micros >= until);
        is_late.then_some("a read until a time")
    }

    /// Whether it has a filter or a count, so that the indexes of its operations may have gaps.
    pub(crate) fn is_selective(&self) -> bool {
        self.has_filter() || self.count != ReadResultLimit::All
    }

    /// Whether it has anything that only a `ReadRequest` can express.
    pub(crate) fn has_end(&self) -> bool {
        self.to_index != 0 || self.count != ReadResultLimit::All
    }
}

impl From<Filter> for Selection {
    fn from(filter: Filter) -> Self {
        Self {
            filter,
            ..Self::default()
        }
    }
}

/// The first Unix time in microseconds that is not before `time`.
fn first_micros_from(time: SystemTime) -> u64 {
    let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    u64::try_from(nanos.div_ceil(1_000)).unwrap_or(u64::MAX)
}

impl ReadResultLimit {
    /// The count that remains after this many operations have arrived. Once the first of the last operations is known, the others follow
    /// it.
    pub(crate) fn after(self, received: usize) -> Self {
        match self {
            Self::First(count) | Self::Last(count) if received > 0 => {
                Self::First(count.saturating_sub(received as u64))
            }
            _ => self,
        }
    }

    pub(crate) fn is_zero(self) -> bool {
        matches!(self, Self::First(0) | Self::Last(0))
    }
}

/// The whole result of a read.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct History {
    /// The selected operations, in the order of the log.
    pub operations: Vec<LoggedOperation>,
    /// The index through which the log was read: the argument for [`Append::unchanged_since`](crate::Append::unchanged_since).
    pub searched_through: u64,
    /// If not 0, operations up to this index may be missing, because they have expired.
    pub expired_through: u64,
    /// Pass this on with `expired_through`, so that the next call notices what any rule has expired since.
    pub expiry_checksum: u64,
}

/// The expired operations at which a read or a watch has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiredRange {
    /// The last of them. Earlier operations of other subjects may be kept, so a read from the next index on could miss those.
    pub expired_through: u64,
}
