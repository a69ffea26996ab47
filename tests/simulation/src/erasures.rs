//! The invariants of erasures. They work out what is erased from the committed log, and use no mask of a replicator.

use std::collections::BTreeMap;

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureSelection};
use raftlog_replicate_log::schedule::owning_subject;
use raftlog_storage::DataFileName;

use crate::filters::has_tags;
use crate::secrets;
use crate::submissions::SubmissionChecker;
use crate::violation::{InvariantResult, check_invariant};

const UNCHANGED: &str = "an erasure changes nothing else";

/// The committed erasures.
#[derive(Debug, Default)]
pub(crate) struct ErasureChecker {
    /// The last `$erase` operation, or 0.
    pub(crate) last: OperationIndex,
    /// The first erasure that has selected each operation.
    erased_by: BTreeMap<OperationIndex, OperationIndex>,
    /// The term and the running hash of each committed operation.
    positions: BTreeMap<OperationIndex, (Term, u64)>,
    by_secret: BTreeMap<String, OperationIndex>,
}

impl ErasureChecker {
    /// Records the next committed operation, which `submissions` has already.
    pub(crate) fn commit(
        &mut self,
        index: OperationIndex,
        term: Term,
        data: &[u8],
        submissions: &SubmissionChecker,
    ) {
        let previous = self.positions.get(&(index - 1)).map_or(0, |(_, hash)| *hash);
        self.positions
            .insert(index, (term, running_hash(previous, index, term, data)));
        if let Some(secret) = secrets::at_start(data) {
            self.by_secret.insert(secret.to_owned(), index);
        }
        if submissions.subject_of(index) != ERASE_SUBJECT {
            return;
        }
        self.last = index;
        let erasure: ErasureSelection = serde_json::from_slice(data).expect("only valid erasures are sent");
        for earlier in (erasure.from..=erasure.through).map(OperationIndex) {
            let subject = owning_subject(submissions.subject_of(earlier));
            let is_named = erasure.indexes.contains(&earlier.0)
                || erasure.subjects.contains(subject)
                || erasure.prefixes.iter().any(|prefix| subject.starts_with(prefix));
            let is_selected = erasure.tags.as_ref().map_or(is_named, |tags| {
                let names_none = erasure.subjects.is_empty() && erasure.prefixes.is_empty();
                let attributes = submissions.attributes_of(earlier);
                (is_named || names_none) && attributes.is_some_and(|it| has_tags(tags, &it.envelope))
            });
            if is_selected && !subject.starts_with('$') {
                self.erased_by.entry(earlier).or_insert(index);
            }
        }
    }

    /// The term and the running hash of a committed operation.
    pub(crate) fn position_of(&self, index: OperationIndex) -> Option<(Term, u64)> {
        self.positions.get(&index).copied()
    }

    /// Each erased operation, with the first erasure that has selected it.
    pub(crate) fn erased(&self) -> &BTreeMap<OperationIndex, OperationIndex> {
        &self.erased_by
    }

    /// Whether one of the erasures up to `through` selects an operation.
    fn is_erased(&self, index: OperationIndex, through: OperationIndex) -> bool {
        self.erased_by.get(&index).is_some_and(|by| *by <= through)
    }

    /// Only a committed erasure makes a tombstone, and that keeps everything but the data and the headers, and so its tags.
    pub(crate) fn check_tombstone(
        &self,
        tombstone: &LogOperation,
        submissions: &SubmissionChecker,
    ) -> InvariantResult {
        let index = tombstone.index;
        check_invariant(self.is_erased(index, self.last), UNCHANGED, || {
            format!("operation {index} is a stub, but no committed erasure selects it")
        })?;
        let mut attributes = submissions.attributes_of(index).cloned();
        if let Some(attributes) = &mut attributes {
            attributes.envelope = EncodedSubjectAndHeaders::tagged(
                attributes.envelope.subject(),
                attributes.envelope.tags(),
                [("erased", "true")],
            )
            .expect("the texts are valid");
        }
        let (term, running_hash) = self.positions[&index];
        let expected = LogOperation {
            index,
            term,
            running_hash,
            data: "erased".into(),
            attributes,
            is_erased: true,
            expired_operations: 0,
        };
        check_invariant(*tombstone == expected, UNCHANGED, || {
            format!("a replicator has {tombstone:?} instead of {expected:?}")
        })
    }

    /// The last erasure that a replicator has applied is committed.
    pub(crate) fn check_applied(&self, erasure: OperationIndex) -> InvariantResult {
        check_invariant(erasure <= self.last, "only committed erasures are obeyed", || {
            format!(
                "a replicator obeys erasure {erasure}, and the last committed one is {}",
                self.last
            )
        })
    }

    /// A replicator with this commit index returns no erased data.
    pub(crate) fn fetched(&self, operation: &LogOperation, commit: OperationIndex) -> InvariantResult {
        let index = operation.index;
        check_invariant(
            operation.is_erased || operation.is_hole() || !self.is_erased(index, commit),
            "no read returns erased data",
            || {
                format!(
                    "operation {index} is read at the commit index {commit}, despite erasure {}",
                    self.erased_by[&index]
                )
            },
        )
    }

    /// The files of a process have no data of the erasures up to `reported`.
    pub(crate) fn stored(
        &self,
        process: &str,
        found: &[(DataFileName, String)],
        reported: OperationIndex,
    ) -> InvariantResult {
        for (file, secret) in found {
            let Some(index) = self.by_secret.get(secret) else {
                continue;
            };
            check_invariant(
                !self.is_erased(*index, reported),
                "no file has data that are reported as erased",
                || {
                    format!(
                        "{process} has {secret} of operation {index} in {file}, despite erasure {} and a report up to {reported}",
                        self.erased_by[index]
                    )
                },
            )?;
        }
        Ok(())
    }
}
