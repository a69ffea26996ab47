//! An *erasure* is an operation with the subject `$erase`, whose data select earlier operations. Replicators and archives replace these by
//! *tombstones*. A tombstone has the data `erased` and the header `erased: true`, and keeps everything else, also the tags and
//! the hashes.

mod mask;
mod schedules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, InvalidSubjectOrHeaders, InvalidTags, OperationAttributes, OperationFilter,
    TagFilter, Tags, before_wildcard, check_subject, meant_prefix,
};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::{ERASURE_ENTRIES_MAX, v1};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

use crate::LogOperation;
use crate::expiry::ExpiryCutoffs;
use crate::expiry::slips::{self, ProbableSlip};
use crate::schedule::owning_subject;
pub use mask::ErasureMask;
pub use raftlog_model::attributes::ERASE_SUBJECT;

/// The data of every tombstone.
pub const TOMBSTONE_DATA: &[u8] = b"erased";
const TOMBSTONE_HEADER: (&str, &str) = ("erased", "true");
/// A leader rejects further erasures while this many wait for their pass, because replicators keep them in memory.
pub const PENDING_MAX: u64 = 10_000;

/// No operation whose subject begins with this is ever erased, except for those of schedules.
const RESERVED_PREFIX: char = '$';

/// The data of an `$erase` operation. It selects the operations from `from` to `through` that match a subject, a prefix or an index.
/// With tags, it selects those that match the tags, and also a subject or prefix if it has any.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ErasureSelection {
    /// Exact subjects.
    pub subjects: BTreeSet<String>,
    /// Prefixes of subjects.
    pub prefixes: BTreeSet<String>,
    /// Single operations.
    pub indexes: BTreeSet<u64>,
    /// Tags, which exclude indexes. Unlike in a filter, the setting of a schedule matches by those of its future operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(serialize_with = "serialize_tags", deserialize_with = "deserialize_tags")]
    pub tags: Option<TagFilter>,
    /// The first index of the range. It is above `through` if nothing has matched.
    pub from: u64,
    /// The last index of the range, which is before the erasure itself.
    pub through: u64,
    /// Only operations from before this Unix time in microseconds. It matters if the range ends with a hole, in
    /// which the time has no index, and for settings of schedules, which also have to be due before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn serialize_tags<S: Serializer>(tags: &Option<TagFilter>, serializer: S) -> Result<S::Ok, S::Error> {
    tags.as_ref().map(TagFilter::to_lists).serialize(serializer)
}

fn deserialize_tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<TagFilter>, D::Error> {
    TagFilter::of_lists(&Vec::<Vec<String>>::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Why a selection is rejected. The texts do not quote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum InvalidErasure {
    #[error("the selection is empty: give a subject, a prefix, an index or tags")]
    Empty,
    #[error(
        "the selection has {0} subjects, prefixes and indexes: give at most {ERASURE_ENTRIES_MAX} in one erasure"
    )]
    TooMany(usize),
    #[error("a subject or prefix is empty: give at least one character, or erase by index")]
    EmptyText,
    #[error("a subject or prefix is invalid: {0}")]
    Text(#[from] InvalidSubjectOrHeaders),
    #[error("subjects that begin with '$' cannot be erased: leave them out")]
    Reserved,
    #[error("the index {index} is not between 1 and {through}, where the erasure ends: check the index")]
    Index { index: u64, through: u64 },
    #[error(transparent)]
    Tags(#[from] InvalidTags),
    #[error("the selection has both tags and indexes: erase the indexes separately")]
    TagsWithIndexes,
    #[error("the selection has subjects or prefixes beside the field tagged: move them into that field")]
    BesideTagged,
}

/// A subject or prefix of a selection that resembles another prefix. It is a slip if only that one matches.
#[derive(Debug)]
pub struct ErasurePattern {
    /// Selects what the text says.
    pub given: ErasureSelection,
    /// Selects the other prefix.
    pub meant: ErasureSelection,
    /// The error in that case.
    pub slip: ProbableSlip,
}

impl ErasureSelection {
    /// Checks the selection of a request. The range begins with the first operation.
    pub fn from_request(request: &v1::EraseRequest) -> Result<Self, InvalidErasure> {
        let tags = tags_of(request)?;
        let (subjects, prefixes) = subjects_and_prefixes(request);
        match subjects.len() + prefixes.len() + request.indexes.len() {
            0 if tags.is_none() => return Err(InvalidErasure::Empty),
            0..=ERASURE_ENTRIES_MAX => {}
            count => return Err(InvalidErasure::TooMany(count)),
        }
        for text in subjects.iter().chain(prefixes) {
            check_subject(text)?;
            if text.is_empty() {
                return Err(InvalidErasure::EmptyText);
            }
            if text.starts_with(RESERVED_PREFIX) {
                return Err(InvalidErasure::Reserved);
            }
        }
        let through = request.through;
        if let Some(&index) = request
            .indexes
            .iter()
            .find(|index| !(1..=through).contains(index))
        {
            return Err(InvalidErasure::Index { index, through });
        }
        Ok(Self {
            subjects: subjects.iter().cloned().collect(),
            prefixes: prefixes.iter().cloned().collect(),
            indexes: request.indexes.iter().copied().collect(),
            tags,
            from: 1,
            through,
            before: None,
        })
    }

    /// Selects exactly these operations; `None` if there are none.
    pub fn of_indexes(indexes: impl IntoIterator<Item = u64>) -> Option<Self> {
        let indexes = BTreeSet::from_iter(indexes);
        Some(Self {
            from: *indexes.first()?,
            through: *indexes.last()?,
            indexes,
            ..Self::default()
        })
    }

    /// Decodes an `$erase` operation; `None` for any other operation.
    #[inline]
    pub fn of(operation: &LogOperation) -> Option<Self> {
        let envelope = &operation.attributes.as_ref()?.envelope;
        if !envelope.has_subject(ERASE_SUBJECT) {
            return None;
        }
        Self::decode(operation.index, &operation.data)
    }

    /// Reads the data of the `$erase` operation at this index. It is `None` for the tombstone that a restore leaves of an ignored erasure.
    pub fn decode(index: OperationIndex, data: &[u8]) -> Option<Self> {
        let erasure: Self = serde_json::from_slice(data).ok()?;
        (erasure.through < index.0).then_some(erasure)
    }

    /// The envelope and the data of its operation.
    pub fn encode(&self) -> (EncodedSubjectAndHeaders, Bytes) {
        let envelope = EncodedSubjectAndHeaders::new(ERASE_SUBJECT, [("content-type", "application/json")]);
        let data = serde_json::to_vec(self).expect("it has only texts and numbers");
        (envelope.expect("the texts are valid"), data.into())
    }

    /// The operations among which it selects.
    pub fn range(&self) -> RangeInclusive<OperationIndex> {
        OperationIndex(self.from)..=OperationIndex(self.through)
    }

    /// Whether it has subjects or prefixes.
    pub fn has_subjects_or_prefixes(&self) -> bool {
        !self.subjects.is_empty() || !self.prefixes.is_empty()
    }

    /// The filter for its subjects, prefixes and tags, if it has any.
    pub fn filter(&self) -> Option<OperationFilter> {
        let subjects = self
            .has_subjects_or_prefixes()
            .then(|| OperationFilter::of(self.subjects.iter(), self.prefixes.iter()));
        OperationFilter::tagged(subjects, self.tags.clone())
    }

    /// Like [`ErasureSelection::filter`], and also for at least the schedules of those subjects.
    pub fn filter_with_schedules(&self) -> Option<OperationFilter> {
        let of_schedules: Vec<_> = self.schedule_prefixes().collect();
        let subjects = self
            .has_subjects_or_prefixes()
            .then(|| OperationFilter::of(self.subjects.iter(), self.prefixes.iter().chain(&of_schedules)));
        OperationFilter::tagged(subjects, self.tags.clone()).map(OperationFilter::including_settings)
    }

    /// Whether it selects by more than indexes.
    pub fn has_filter(&self) -> bool {
        self.has_subjects_or_prefixes() || self.tags.is_some()
    }

    /// Whether it has tags, and neither subjects nor prefixes.
    pub fn has_only_tags(&self) -> bool {
        self.tags.is_some() && !self.has_subjects_or_prefixes()
    }

    /// The number of its subjects, prefixes, indexes and alternatives of tags.
    pub fn entries(&self) -> usize {
        let alternatives = self.tags.as_ref().map_or(0, |tags| tags.alternatives().len());
        self.subjects.len() + self.prefixes.len() + self.indexes.len() + alternatives
    }

    /// Whether it selects the operations of this subject, as far as they are in its range and [have its tags](Self::admits_tags). A schedule
    /// counts as its owning subject.
    pub fn matches_subject(&self, subject: &str) -> bool {
        let subject = owning_subject(subject);
        self.has_only_tags()
            || self.subjects.contains(subject)
            || self.prefixes.iter().any(|prefix| subject.starts_with(prefix))
    }

    /// Whether an operation with these tags can be selected.
    pub fn admits_tags(&self, tags: Tags<'_>) -> bool {
        self.tags.as_ref().is_none_or(|wanted| wanted.matches(tags))
    }

    /// Its subjects and prefixes that resemble a prefix which it does not select.
    pub fn patterns(&self) -> Vec<ErasurePattern> {
        let of_prefix = |text: &str| Self {
            prefixes: [text.to_owned()].into(),
            ..Self::default()
        };
        let of_subject = |text: &str| Self {
            subjects: [text.to_owned()].into(),
            ..Self::default()
        };
        let subjects = self
            .subjects
            .iter()
            .filter_map(|text| Some((text, meant_prefix(text)?, of_subject(text))));
        let prefixes = self
            .prefixes
            .iter()
            .filter_map(|text| Some((text, before_wildcard(text)?, of_prefix(text))));
        subjects
            .chain(prefixes)
            .filter(|(_, meant, _)| !self.prefixes.iter().any(|prefix| meant.starts_with(prefix)))
            .map(|(text, meant, given)| ErasurePattern {
                given,
                meant: of_prefix(meant),
                slip: ProbableSlip::UnmatchedPattern {
                    given: text.clone(),
                    meant: meant.to_owned(),
                },
            })
            .collect()
    }

    /// Whether its subjects or prefixes overlap a prefix that has ever expired. Tags alone overlap every prefix.
    pub fn overlaps_expired(&self, cutoffs: &ExpiryCutoffs) -> bool {
        if self.has_only_tags() {
            return cutoffs.highest().0 > 0;
        }
        let of_subjects = self.subjects.iter().map(|it| cutoffs.of_subject(it));
        let of_prefixes = self.prefixes.iter().map(|it| cutoffs.highest_overlapping(it));
        let of_schedules = self
            .schedule_prefixes()
            .map(|it| cutoffs.highest_overlapping(&it));
        of_subjects
            .chain(of_prefixes)
            .chain(of_schedules)
            .any(|cutoff| cutoff.0 > 0)
    }

    /// Whether it selects this operation, provided that the operation is old enough.
    pub fn selects(&self, index: OperationIndex, subject: &str, tags: Tags<'_>) -> bool {
        self.range().contains(&index)
            && !owning_subject(subject).starts_with(RESERVED_PREFIX)
            && (self.indexes.contains(&index.0) || self.matches_subject(subject) && self.admits_tags(tags))
    }

    /// Whether it selects one of the operations from `first` to `last` by its index.
    pub fn has_index_in(&self, first: OperationIndex, last: OperationIndex) -> bool {
        let next = self.indexes.range(self.from.max(first.0)..).next();
        next.is_some_and(|next| *next <= self.through.min(last.0))
    }

    /// Whether it may select one of the operations from `first` to `last`, whatever their subjects and tags are.
    pub fn may_select_in(&self, first: OperationIndex, last: OperationIndex) -> bool {
        let overlaps = self.from.max(first.0) <= self.through.min(last.0);
        overlaps && self.has_filter() || self.has_index_in(first, last)
    }
}

/// The checked tags of a request, if it has the field for them.
fn tags_of(request: &v1::EraseRequest) -> Result<Option<TagFilter>, InvalidErasure> {
    let Some(tagged) = &request.tagged else {
        return Ok(None);
    };
    if !request.indexes.is_empty() {
        return Err(InvalidErasure::TagsWithIndexes);
    }
    if !request.subjects.is_empty() || !request.prefixes.is_empty() {
        return Err(InvalidErasure::BesideTagged);
    }
    // Without any tag, the request would erase all operations of its subjects.
    let tags = TagFilter::parse(&tagged.tags)?.ok_or(InvalidTags::EmptyAlternative)?;
    Ok(Some(tags))
}

fn subjects_and_prefixes(request: &v1::EraseRequest) -> (&[String], &[String]) {
    match &request.tagged {
        Some(tagged) => (&tagged.subjects, &tagged.prefixes),
        None => (&request.subjects, &request.prefixes),
    }
}

/// Rejects a request that probably selects more than its author means, unless it has `force`. `now` is the time since 1970.
pub fn check_slips(request: &v1::EraseRequest, now: Duration) -> Result<(), ProbableSlip> {
    if request.force {
        return Ok(());
    }
    let (_, prefixes) = subjects_and_prefixes(request);
    for prefix in prefixes {
        slips::check_prefix(prefix)?;
    }
    // A client that extends a range over imports with the highest time has to have searched for them itself. The range of a dry run that has
    // searched may include operations that have to stay.
    let limit = if request.ignore_original_time {
        time_limit(request)
    } else {
        request.before_micros
    };
    limit.map_or(Ok(()), |micros| {
        slips::check_before(Duration::from_micros(micros), now)
    })
}

/// The time before which a request selects. The highest is no limit: it only makes the erasure begin after its predecessor.
pub fn time_limit(request: &v1::EraseRequest) -> Option<u64> {
    request.before_micros.filter(|time| *time < u64::MAX)
}

/// The envelope of a tombstone with this valid subject. It keeps the tags, so that all members decide conditions alike.
pub fn tombstone_envelope(subject: &str, tags: Tags<'_>) -> EncodedSubjectAndHeaders {
    EncodedSubjectAndHeaders::tagged(subject, tags, [TOMBSTONE_HEADER])
        .expect("the subject is that of an envelope")
}

/// Replaces the data and the headers of an operation by those of a tombstone.
pub fn make_tombstone(data: &mut Bytes, attributes: Option<&mut OperationAttributes>) {
    *data = Bytes::from_static(TOMBSTONE_DATA);
    if let Some(attributes) = attributes {
        attributes.envelope = tombstone_envelope(attributes.envelope.subject(), attributes.envelope.tags());
    }
}

impl LogOperation {
    /// Turns it into a tombstone.
    pub fn erase(&mut self) {
        make_tombstone(&mut self.data, self.attributes.as_mut());
        self.is_erased = true;
    }

    /// Whether it has the data and the headers of a tombstone. A client may append such an operation too.
    pub(crate) fn resembles_tombstone(&self) -> bool {
        let has_header = |it: &OperationAttributes| it.envelope.headers().eq([TOMBSTONE_HEADER]);
        self.data == TOMBSTONE_DATA && self.attributes.as_ref().is_none_or(has_header)
    }
}
