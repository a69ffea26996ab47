//! The subjects and prefixes that a client asks for.

use std::sync::Arc;

use raftlog_model::attributes::{InvalidSubjectOrHeaders, check_subject};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::FILTERS_MAX;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::schedule::{CURSOR_SUBJECT, SCHEDULE_PREFIX};
use thiserror::Error;

use super::schedule_keys::is_second_key;

/// Why a filter is rejected. The messages do not quote the client's subjects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum InvalidSubjectFilter {
    /// The number of subjects and prefixes, which is above the limit.
    #[error("{0} subjects and prefixes are too many: give at most {FILTERS_MAX} in all, or a common prefix")]
    TooMany(usize),
    /// A subject or prefix is empty.
    #[error("a subject or prefix is empty: to get all operations, give neither subjects nor prefixes")]
    Empty,
    /// No subject can have this text.
    #[error("a subject or prefix is invalid: {0}")]
    Text(#[from] InvalidSubjectOrHeaders),
}

/// A subject, or a prefix of subjects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SubjectPattern {
    pub(super) text: Arc<[u8]>,
    pub(super) is_prefix: bool,
}

impl SubjectPattern {
    pub(super) fn subject(text: &str) -> Self {
        Self {
            text: text.as_bytes().into(),
            is_prefix: false,
        }
    }

    pub(super) fn prefix(text: &str) -> Self {
        Self {
            text: text.as_bytes().into(),
            is_prefix: true,
        }
    }

    /// In ascending order, the subjects that match follow each other from `text` on.
    pub(super) fn matches(&self, subject: &[u8]) -> bool {
        if self.is_prefix {
            subject.starts_with(&self.text) && !is_second_key(subject)
        } else {
            *subject == *self.text
        }
    }
}

/// At least one pattern. They ascend, and no subject matches two of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectFilter(Arc<[SubjectPattern]>);

impl SubjectFilter {
    /// `None` if there are neither subjects nor prefixes.
    pub fn new(subjects: &[String], prefixes: &[String]) -> Result<Option<Self>, InvalidSubjectFilter> {
        match subjects.len() + prefixes.len() {
            0 => return Ok(None),
            1..=FILTERS_MAX => {}
            count => return Err(InvalidSubjectFilter::TooMany(count)),
        }
        for text in prefixes.iter().chain(subjects) {
            if text.is_empty() {
                return Err(InvalidSubjectFilter::Empty);
            }
            check_subject(text)?;
        }
        Ok(Some(Self::of(subjects.iter(), prefixes.iter())))
    }

    /// Like [`SubjectFilter::new`], but a prefix such as `$`, which is shorter than `$schedule/`, selects no schedules.
    pub fn with_named_schedules_only(
        subjects: &[String],
        prefixes: &[String],
    ) -> Result<Option<Self>, InvalidSubjectFilter> {
        let whole = Self::new(subjects, prefixes)?;
        let is_wide =
            |prefix: &String| prefix != SCHEDULE_PREFIX && SCHEDULE_PREFIX.starts_with(prefix.as_str());
        if !prefixes.iter().any(is_wide) {
            return Ok(whole);
        }
        // All reserved subjects continue with a small letter, and only those of schedules and of their cursor with an `s`.
        let letters = ('a'..='z').filter(|letter| *letter != 's');
        let mut narrowed: Vec<String> = letters.map(|letter| format!("${letter}")).collect();
        narrowed.push(CURSOR_SUBJECT.to_owned());
        narrowed.retain(|text| prefixes.iter().any(|prefix| text.starts_with(prefix)));
        narrowed.extend(prefixes.iter().filter(|prefix| !is_wide(prefix)).cloned());
        Ok(Some(Self::of(subjects.iter(), narrowed.iter())))
    }

    /// The subjects and prefixes of an erasure, if it has any.
    pub(crate) fn of_erasure(erasure: &ErasureSelection) -> Option<Self> {
        erasure
            .has_subjects_or_prefixes()
            .then(|| Self::of(erasure.subjects.iter(), erasure.prefixes.iter()))
    }

    /// Like [`SubjectFilter::of_erasure`], and also at least the schedules of those subjects.
    pub(crate) fn of_erasure_with_schedules(erasure: &ErasureSelection) -> Option<Self> {
        let of_schedules: Vec<_> = erasure.schedule_prefixes().collect();
        erasure.has_subjects_or_prefixes().then(|| {
            Self::of(
                erasure.subjects.iter(),
                erasure.prefixes.iter().chain(&of_schedules),
            )
        })
    }

    /// Any number of prefixes, which are not checked; `None` if there are none.
    pub(crate) fn of_prefixes(prefixes: &[String]) -> Option<Self> {
        (!prefixes.is_empty()).then(|| Self::of(std::iter::empty(), prefixes.iter()))
    }

    fn of<'a>(
        subjects: impl Iterator<Item = &'a String>,
        prefixes: impl Iterator<Item = &'a String>,
    ) -> Self {
        let mut patterns: Vec<_> = prefixes.map(|text| SubjectPattern::prefix(text)).collect();
        patterns.extend(subjects.map(|text| SubjectPattern::subject(text)));
        // The sort is stable, so a prefix stays before the subject with the same text.
        patterns.sort_by(|one, other| one.text.cmp(&other.text));
        patterns.dedup_by(|later, kept| kept.matches(&later.text));
        Self(patterns.into())
    }

    /// Every subject. An index has no empty subjects, but [`SubjectFilter::matches`] accepts them.
    pub(crate) fn any_subject() -> Self {
        Self([SubjectPattern::prefix("")].into())
    }

    /// Whether this is one of the subjects, or has one of the prefixes.
    pub fn matches(&self, subject: &[u8]) -> bool {
        let after = self.0.partition_point(|pattern| *pattern.text <= *subject);
        self.0[..after]
            .last()
            .is_some_and(|pattern| pattern.matches(subject))
    }

    /// Whether a subject with this prefix can match.
    pub(crate) fn overlaps(&self, prefix: &str) -> bool {
        let prefix = prefix.as_bytes();
        self.0
            .iter()
            .any(|pattern| pattern.text.starts_with(prefix) || pattern.matches(prefix))
    }

    /// All matches up to this index have expired.
    pub(crate) fn lowest_cutoff(&self, cutoffs: &ExpiryCutoffs) -> OperationIndex {
        let texts = self
            .0
            .iter()
            .map(|pattern| String::from_utf8_lossy(&pattern.text));
        texts
            .map(|text| cutoffs.of_subject(&text))
            .min()
            .unwrap_or_default()
    }

    pub(super) fn patterns(&self) -> &[SubjectPattern] {
        &self.0
    }
}
