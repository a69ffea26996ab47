//! Which operations a read or a watch returns.

use std::time::{SystemTime, UNIX_EPOCH};

use raftlog_proto::v1::LoggedOperation;

/// Selects operations for [`OperationLog::read_selected`](crate::OperationLog::read_selected) and
/// [`OperationLog::watch_selected`](crate::OperationLog::watch_selected).
///
/// An operation is selected if it matches any of the subjects and prefixes, of which there can be 64. Without any, all are selected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Selection {
    pub(crate) subjects: Vec<String>,
    pub(crate) prefixes: Vec<String>,
    pub(crate) from_index: u64,
    pub(crate) resume_token: Option<String>,
    /// 0 without a time, and once a replicator has found its index.
    pub(crate) since_micros: u64,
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
    /// All operations from index 1 on, until subjects or prefixes are added.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the operations with this subject.
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.subjects.push(subject.into());
        self
    }

    /// Adds the operations whose subject begins with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefixes.push(prefix.into());
        self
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
        let nanos = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        self.since_micros = u64::try_from(nanos.div_ceil(1_000)).unwrap_or(u64::MAX);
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
        !self.subjects.is_empty() || !self.prefixes.is_empty()
    }

    /// Whether a read of it can use `ReadMany`. That call waits for the leader, so reads that may succeed without a leader do not.
    pub(crate) fn is_load(&self) -> bool {
        let has_only_subjects = !self.subjects.is_empty() && self.prefixes.is_empty();
        has_only_subjects && self.since_micros == 0 && self.to_index == 0 && !self.allow_stale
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
