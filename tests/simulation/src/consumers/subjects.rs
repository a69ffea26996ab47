//! The subjects, tags and times of the committed operations.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use raftlog_consumer_model::grouping::group_of;
use raftlog_consumers::{ConsumerReadRequest, ConsumerReadResult, SurveyedGroup};
use raftlog_model::attributes::Tags;
use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

/// The alternatives that all consumers of a run with tags have.
pub(super) const DECLARED_TAGS: [&str; 2] = ["a,b", "c"];
/// The tags of operations that match [`DECLARED_TAGS`].
pub(super) const MATCHING_TAGS: [&str; 3] = ["a,b", "c", "a,b,d"];
/// The tags of operations that do not.
pub(super) const OTHER_TAGS: [&str; 3] = ["", "a", "b,d"];

#[derive(Debug, Default)]
pub(crate) struct SubjectIndexModel {
    by_index: Vec<Arc<str>>,
    /// Only managed runs have times other than 0.
    times: Vec<UnixMicros>,
    /// The tags of each operation in a run with tags, and otherwise empty.
    tags: Vec<&'static str>,
    /// Without erased operations: a consumer may or may not have done those. And without those that have [`OTHER_TAGS`], so that the models
    /// neither expect nor accept them.
    by_subject: BTreeMap<Arc<str>, Vec<u64>>,
    /// The erasure of each erased operation.
    erased_by: BTreeMap<OperationIndex, OperationIndex>,
}

impl SubjectIndexModel {
    pub(crate) fn push(&mut self, subject: &str) {
        self.push_at(subject, UnixMicros(0));
    }

    pub(super) fn push_at(&mut self, subject: &str, time: UnixMicros) {
        self.times.push(time);
        self.by_index.push(subject.into());
        let last = self.last();
        self.by_subject.entry(subject.into()).or_default().push(last.0);
    }

    /// Gives the last operation its tags. A run does so for all operations, or for none.
    pub(super) fn tag_last(&mut self, tags: &'static str) {
        self.tags.push(tags);
        if !MATCHING_TAGS.contains(&tags) {
            let subject = self.by_index.last().expect("an operation was pushed");
            self.by_subject.entry(Arc::clone(subject)).or_default().pop();
        }
    }

    /// Whether a read selects an operation.
    pub(super) fn is_selected(&self, read: &ConsumerReadRequest, index: OperationIndex) -> bool {
        let tags = self
            .tags
            .get(usize::try_from(index.0 - 1).expect("the index fits"));
        let tags = tags.map_or_default(|text| Tags::from_stored(text.as_bytes()));
        read.selection.matches(self.of(index.0), tags)
    }

    /// Records all erased operations, each with its erasure.
    pub(crate) fn erase(&mut self, erased_by: &BTreeMap<OperationIndex, OperationIndex>) {
        self.erased_by.clone_from(erased_by);
        for indexes in self.by_subject.values_mut() {
            indexes.retain(|index| !erased_by.contains_key(&OperationIndex(*index)));
        }
    }

    /// The erasure that has selected an operation.
    pub(super) fn erasure_of(&self, index: u64) -> Option<OperationIndex> {
        self.erased_by.get(&OperationIndex(index)).copied()
    }

    /// The last erasure that has erased anything, or 0.
    pub(super) fn last_erasure(&self) -> OperationIndex {
        self.erased_by.values().copied().max().unwrap_or_default()
    }

    pub(crate) fn last(&self) -> OperationIndex {
        OperationIndex(self.by_index.len() as u64)
    }

    pub(super) fn of(&self, index: u64) -> &Arc<str> {
        &self.by_index[usize::try_from(index - 1).expect("the index fits")]
    }

    pub(super) fn time_of(&self, index: u64) -> UnixMicros {
        self.times[usize::try_from(index - 1).expect("the index fits")]
    }

    pub(super) fn last_time(&self) -> UnixMicros {
        self.times.last().copied().unwrap_or_default()
    }

    /// The last operation that is old enough, or 0.
    pub(super) fn last_with_time(&self, is_old_enough: impl Fn(UnixMicros) -> bool) -> OperationIndex {
        OperationIndex(self.times.partition_point(|time| is_old_enough(*time)) as u64)
    }

    pub(super) fn indexes(&self, subject: &str) -> &[u64] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }

    /// Each subject with its indexes.
    pub(super) fn all(&self) -> impl Iterator<Item = (&Arc<str>, &[u64])> {
        self.by_subject
            .iter()
            .map(|(subject, indexes)| (subject, &indexes[..]))
    }

    /// The number of the operations that a read selects, as far as they are committed.
    pub(crate) fn count(&self, read: &ConsumerReadRequest, commit: OperationIndex) -> u64 {
        let to = read.to.unwrap_or(commit);
        if !self.tags.is_empty() {
            let selected = read
                .from
                .through(to)
                .filter(|index| self.is_selected(read, *index));
            return selected.count() as u64;
        }
        let selected = self
            .all()
            .filter(|(subject, _)| read.selection.subjects.matches(subject));
        let counts = selected.map(|(_, indexes)| {
            let through = |last: OperationIndex| indexes.partition_point(|index| *index <= last.0);
            through(to).saturating_sub(through(read.from - 1)) as u64
        });
        let not_yet_erased = self.erased_by.iter().filter(|(index, by)| {
            **by > commit && (read.from..=to).contains(index) && self.is_selected(read, **index)
        });
        counts.sum::<u64>() + not_yet_erased.count() as u64
    }

    /// Counts only the operations whose time is at most `due_through`.
    pub(super) fn count_due(
        &self,
        read: &ConsumerReadRequest,
        due_through: UnixMicros,
        commit: OperationIndex,
    ) -> ConsumerReadResult {
        let last_due = self.last_with_time(|time| time <= due_through);
        let through = last_due.clamp(read.from - 1, read.to.unwrap_or(commit));
        let due = ConsumerReadRequest {
            to: Some(through),
            ..read.clone()
        };
        ConsumerReadResult::Due {
            count: self.count(&due, commit),
            through,
        }
    }

    /// The groups of the operations that a read selects up to `through`.
    pub(super) fn survey(
        &self,
        read: &ConsumerReadRequest,
        depth: NonZeroU32,
        through: OperationIndex,
    ) -> Vec<SurveyedGroup> {
        let mut groups = BTreeMap::new();
        for index in read
            .from
            .through(through)
            .filter(|index| self.is_selected(read, *index))
        {
            let name = group_of(self.of(index.0), depth).to_owned();
            let group = groups.entry(name.clone()).or_insert(SurveyedGroup {
                name,
                first: index,
                time: self.time_of(index.0),
                last: index,
                count: 0,
            });
            group.last = index;
            group.count += 1;
        }
        groups.into_values().collect()
    }

    /// Whether a replicator with this commit index has to wait before it responds.
    pub(super) fn is_awaited(&self, read: &ConsumerReadRequest, commit: OperationIndex) -> bool {
        read.to
            .map_or_else(|| self.first_selected(read, commit).is_none(), |to| to > commit)
    }

    /// The first operation up to `to` that a read selects.
    pub(crate) fn first_selected(
        &self,
        read: &ConsumerReadRequest,
        to: OperationIndex,
    ) -> Option<OperationIndex> {
        read.from.through(to).find(|index| self.is_selected(read, *index))
    }
}
