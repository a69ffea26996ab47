//! Selects operations by their subjects and tags. A filter without subjects and prefixes selects every subject that does not begin with `$`.

use std::sync::Arc;

use raftlog_model::attributes::{TagFilter, TagSet, Tags, has_own_tags};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::v1::{ConsumerFilter, LoggedOperation};
use raftlog_time::UnixMicros;

/// The operations that a read is about. Both parts have to match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationSelection {
    /// Their subjects.
    pub subjects: SubjectSelection,
    /// Their tags. `None` selects operations with any tags, or with none.
    pub tags: Option<Arc<TagFilter>>,
}

impl OperationSelection {
    /// Whether an operation with this subject and these tags is selected.
    pub fn matches(&self, subject: &str, tags: Tags<'_>) -> bool {
        let has_tags = |own: &Arc<TagFilter>| own.matches(tags) && has_own_tags(subject.as_bytes());
        self.subjects.matches(subject) && self.tags.as_ref().is_none_or(has_tags)
    }

    /// Like [`OperationSelection::matches`], for an operation as clients get it.
    pub fn matches_logged(&self, operation: &LoggedOperation) -> bool {
        if self.tags.is_none() {
            return self.subjects.matches(&operation.subject);
        }
        TagSet::new(&operation.tags).is_ok_and(|set| self.matches(&operation.subject, set.tags()))
    }
}

/// Selects by subject alone.
impl From<SubjectSelection> for OperationSelection {
    fn from(subjects: SubjectSelection) -> Self {
        Self { subjects, tags: None }
    }
}

/// The subjects that a read is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubjectSelection {
    /// Operations that match the filter of a consumer.
    Filter(Arc<ConsumerFilter>),
    /// Operations with this subject, or without a subject if the string is empty.
    Subject(Arc<str>),
}

impl SubjectSelection {
    /// Whether an operation with this subject is selected.
    pub fn matches(&self, subject: &str) -> bool {
        match self {
            Self::Subject(own) => **own == *subject,
            Self::Filter(own) => matches(own, subject),
        }
    }
}

/// The selected operations of one group, within a range of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyedGroup {
    /// The name of the group.
    pub name: String,
    /// The first of them.
    pub first: OperationIndex,
    /// Its time.
    pub time: UnixMicros,
    /// The last of them.
    pub last: OperationIndex,
    /// Their number.
    pub count: u64,
}

/// Whether the filter selects the operations with this subject.
pub fn matches(filter: &ConsumerFilter, subject: &str) -> bool {
    filter.subjects.iter().any(|own| own == subject) || covers_prefix(filter, subject)
}

/// Whether the filter selects every subject that begins with `prefix`.
pub fn covers_prefix(filter: &ConsumerFilter, prefix: &str) -> bool {
    if filter.subjects.is_empty() && filter.prefixes.is_empty() {
        return !prefix.starts_with('$');
    }
    filter.prefixes.iter().any(|own| prefix_selects(own, prefix))
}

/// Whether a consumer's prefix selects this subject or longer prefix. Only a prefix that begins with `$schedule/` selects schedules,
/// because a client may consume `$` without the permission for their subjects.
pub fn prefix_selects(prefix: &str, text: &str) -> bool {
    text.starts_with(prefix) && (prefix.len() >= SCHEDULE_PREFIX.len() || !text.starts_with(SCHEDULE_PREFIX))
}
