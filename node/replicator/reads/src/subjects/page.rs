//! A page of the list of subjects. Each part of the index offers its subjects to the page, which keeps the first of them in byte order.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_time::UnixMicros;

use super::cutoffs::cutoff_of;
use super::schedule_keys::is_second_key;

/// The latest operation of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LatestSubjectOperation {
    pub(crate) index: OperationIndex,
    /// `None` if the time has to be read from the log.
    pub(crate) time: Option<UnixMicros>,
}

/// The first subjects with a prefix that come after a text.
#[derive(Debug, Clone)]
pub(crate) struct SubjectListPage {
    prefix: Vec<u8>,
    after: Vec<u8>,
    omits_schedules: bool,
    /// The subjects are those of schedules, and the prefix must not reach into their names.
    is_prefix_before_name: bool,
    pub(super) limit: usize,
    /// Only these operations count.
    pub(super) operations: RangeInclusive<OperationIndex>,
    cutoffs: Arc<ExpiryCutoffs>,
    /// At most `limit`, and none after `end`.
    pub(crate) subjects: BTreeMap<Vec<u8>, LatestSubjectOperation>,
    /// Set if the list may go on after this subject, which is above `after` and has the prefix. It only decreases.
    pub(crate) end: Option<Vec<u8>>,
}

impl SubjectListPage {
    pub(crate) fn new(
        prefix: &str,
        after: &str,
        limit: usize,
        operations: RangeInclusive<OperationIndex>,
    ) -> Self {
        assert!(limit > 0, "a page has a subject");
        Self {
            prefix: prefix.into(),
            after: after.into(),
            omits_schedules: prefix.is_empty(),
            is_prefix_before_name: false,
            limit,
            operations,
            subjects: BTreeMap::new(),
            end: None,
            cutoffs: Arc::default(),
        }
    }

    /// Lets expired operations not count.
    pub(super) fn omit_expired(&mut self, cutoffs: Arc<ExpiryCutoffs>) {
        let first_kept = cutoff_of(&cutoffs, &self.prefix).saturating_add(1);
        self.operations = first_kept.max(*self.operations.start())..=*self.operations.end();
        self.cutoffs = cutoffs;
    }

    /// Leaves out all schedules, as a page without a prefix does.
    pub(crate) fn omit_schedules(&mut self) {
        self.omits_schedules = true;
    }

    /// Leaves out the schedules that have the prefix only together with their name, as `$schedule/a#b` has `$schedule/a#`. The client may
    /// have no access to their subject.
    pub(crate) fn omit_matches_by_name(&mut self) {
        self.is_prefix_before_name = true;
    }

    /// Whether a subject is a schedule, and the page omits all schedules. Such subjects are adjacent in byte order.
    pub(super) fn omits_as_schedule(&self, subject: &[u8]) -> bool {
        self.omits_schedules && subject.starts_with(SCHEDULE_PREFIX.as_bytes())
    }

    /// Whether a subject may be neither in the page nor its end.
    fn omits(&self, subject: &[u8]) -> bool {
        let rest = subject.get(self.prefix.len()..).unwrap_or_default();
        self.omits_as_schedule(subject) || (self.is_prefix_before_name && !rest.contains(&b'#'))
    }

    /// No lower subject is in the page.
    pub(super) fn start(&self) -> &[u8] {
        self.prefix.as_slice().max(&self.after)
    }

    pub(super) fn begins_after(&self, subject: &[u8]) -> bool {
        *subject <= *self.after || *subject < *self.prefix
    }

    /// Whether a subject is beyond the end of the page. The subject must not be one that the page [begins after](Self::begins_after).
    pub(super) fn ends_before(&self, subject: &[u8]) -> bool {
        !subject.starts_with(&self.prefix)
            || is_second_key(subject)
            || self.end.as_deref().is_some_and(|end| subject > end)
    }

    /// Takes an operation of a subject. The subject must not be one that the page [begins after](Self::begins_after).
    pub(super) fn offer(&mut self, subject: &[u8], latest: LatestSubjectOperation) {
        if !self.operations.contains(&latest.index)
            || self.ends_before(subject)
            || self.omits(subject)
            || latest.index <= cutoff_of(&self.cutoffs, subject)
        {
            return;
        }
        match self.subjects.get_mut(subject) {
            Some(held) if held.index < latest.index => *held = latest,
            Some(_) => {}
            None => {
                self.subjects.insert(subject.to_vec(), latest);
            }
        }
        if self.subjects.len() > self.limit {
            self.subjects.pop_last();
            self.end = self.subjects.last_key_value().map(|(last, _)| last.clone());
        }
    }

    /// Leaves the subjects after this one to the next page. The page must not begin after it.
    pub(super) fn end_with(&mut self, subject: &[u8]) {
        if !self.ends_before(subject) && !self.omits(subject) {
            self.subjects.retain(|held, _| **held <= *subject);
            self.end = Some(subject.to_vec());
        }
    }
}
