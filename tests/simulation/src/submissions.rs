//! The invariants of feature level 3. They compare the requests and responses of writers with the committed log, and use none of the tables
//! of the nodes.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::time::Duration;

use bytes::Bytes;
use raftlog_core::{AppendCondition, CommittedProposal, Proposal, ProposalRejection};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::{IdempotencyDigest, Submission, SubmissionOperations};
use raftlog_replicate_log::expiry::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRecord};
use raftlog_time::UnixMicros;

use crate::filters::overlapped_cutoff;
use crate::machine::TICK;
use crate::schedules::is_firing_or_cursor;
use crate::violation::{InvariantResult, check_invariant};

/// A key may be forgotten at this age.
const KEY_AGE_MAX: Duration = Duration::from_hours(24);
/// No key is evicted before this age.
const KEY_AGE_MIN: Duration = Duration::from_mins(1);

/// Number of a writer's submission. All its attempts have the same number.
pub(crate) type SubmissionNumber = usize;

#[derive(Debug)]
struct SubmissionCheckerEntry {
    append: Proposal,
    /// Number of attempts to which no node has responded.
    in_flight: u32,
    /// Attempts have overlapped, so that one may arrive after the rejection of another.
    has_overlapped: bool,
    /// The last attempt was rejected permanently.
    is_rejected: bool,
    /// The first operation of its last committed copy.
    committed: Option<OperationIndex>,
}

/// A committed submission with an idempotency key.
#[derive(Debug, Clone, Copy)]
struct ObservedIdempotencyKey {
    first: OperationIndex,
    time: UnixMicros,
}

/// The observed submissions.
#[derive(Debug, Default)]
pub(crate) struct SubmissionChecker {
    sent: Vec<SubmissionCheckerEntry>,
    /// By the data of their first operation, which are unique.
    by_data: BTreeMap<Bytes, SubmissionNumber>,
    /// The committed submissions by their first operation.
    committed: BTreeMap<OperationIndex, Submission>,
    /// The attributes of each committed operation that has any.
    attributes: BTreeMap<OperationIndex, OperationAttributes>,
    /// The committed operations of each subject, in order.
    subjects: BTreeMap<String, Vec<OperationIndex>>,
    keys_max: usize,
    key_uses: Vec<ObservedIdempotencyKey>,
    /// The position of each key's last use in `key_uses`.
    last_uses: BTreeMap<IdempotencyDigest, usize>,
    /// Keys that leaders have appended, including those that were truncated.
    keys_appended: usize,
    /// The highest first index of any replicator that has served a lookup.
    dropped_before: OperationIndex,
    /// The committed `$expire` operations.
    pub(crate) expiry_records: BTreeMap<OperationIndex, ExpiryRecord>,
}

impl SubmissionChecker {
    pub(crate) fn new(keys_max: usize) -> Self {
        Self {
            keys_max,
            ..Self::default()
        }
    }

    /// The number that the next submission gets.
    pub(crate) fn next_number(&self) -> SubmissionNumber {
        self.sent.len()
    }

    /// Records a new submission of a writer.
    pub(crate) fn begin(&mut self, append: Proposal) -> SubmissionNumber {
        let number = self.next_number();
        self.by_data.extend(
            append
                .operations
                .iter()
                .flat_map(SubmissionOperations::iter)
                .take(1)
                .map(|(_, data)| (data, number)),
        );
        self.sent.push(SubmissionCheckerEntry {
            append,
            in_flight: 0,
            has_overlapped: false,
            is_rejected: false,
            committed: None,
        });
        number
    }

    pub(crate) fn get(&self, number: SubmissionNumber) -> &Proposal {
        &self.sent[number].append
    }

    /// Whether a submission begins with these data.
    pub(crate) fn has_begun(&self, data: &Bytes) -> bool {
        self.by_data.contains_key(data)
    }

    /// Whether a copy of that submission is committed.
    pub(crate) fn is_committed(&self, number: SubmissionNumber) -> bool {
        self.sent[number].committed.is_some()
    }

    /// Records that a writer sends a submission, possibly again.
    pub(crate) fn attempt(&mut self, number: SubmissionNumber) {
        let sent = &mut self.sent[number];
        sent.has_overlapped |= sent.in_flight > 0;
        sent.in_flight += 1;
        sent.is_rejected = false;
    }

    /// Records the first operation of a replicator that serves a lookup.
    pub(crate) fn searched_from(&mut self, first: OperationIndex) {
        self.dropped_before = self.dropped_before.max(first);
    }

    /// The committed submission that begins with that operation.
    pub(crate) fn at(&self, first: OperationIndex) -> Option<&Submission> {
        self.committed.get(&first)
    }

    /// The last committed operation of a subject that is not above `through`; 0 if there is none.
    pub(crate) fn last_of(&self, subject: &str, through: OperationIndex) -> OperationIndex {
        let indexes = self.subjects.get(subject).map_or(&[][..], Vec::as_slice);
        let count = indexes.partition_point(|&index| index <= through);
        indexes[..count].last().copied().unwrap_or_default()
    }

    /// The committed operations above `after` and up to `through`, with their subjects, tags and headers.
    pub(crate) fn envelopes(
        &self,
        after: OperationIndex,
        through: OperationIndex,
    ) -> impl DoubleEndedIterator<Item = (OperationIndex, &EncodedSubjectAndHeaders)> {
        let range = (Bound::Excluded(after), Bound::Included(through.max(after)));
        self.attributes
            .range(range)
            .map(|(index, attributes)| (*index, &attributes.envelope))
    }

    /// The cutoffs of a log that is committed up to this index.
    pub(crate) fn cutoffs_at(&self, commit: OperationIndex) -> &ExpiryCutoffs {
        static NONE: ExpiryCutoffs = ExpiryCutoffs::new();
        let latest = self.expiry_records.range(..=commit).next_back();
        latest.map_or(&NONE, |(_, record)| &record.cutoffs)
    }

    /// Whether an operation has expired in a log that is committed up to `commit`.
    pub(crate) fn has_expired(&self, index: OperationIndex, commit: OperationIndex) -> bool {
        self.cutoffs_at(commit)
            .iter()
            .any(|(prefix, cutoff)| index <= cutoff && self.subject_of(index).starts_with(prefix))
    }

    /// The attributes of a committed operation.
    pub(crate) fn attributes_of(&self, index: OperationIndex) -> Option<&OperationAttributes> {
        self.attributes.get(&index)
    }

    /// The subject of a committed operation; empty if it has none.
    pub(crate) fn subject_of(&self, index: OperationIndex) -> &str {
        self.attributes
            .get(&index)
            .map_or("", |attributes| attributes.envelope.subject())
    }

    /// Whether a committed operation is followed by another of its submission.
    pub(crate) fn continues(&self, index: OperationIndex) -> bool {
        self.attributes
            .get(&index)
            .is_some_and(|attributes| attributes.continues)
    }

    /// Whether a committed operation is an output.
    pub(crate) fn is_output(&self, index: OperationIndex) -> bool {
        self.attributes
            .get(&index)
            .is_some_and(|attributes| attributes.submitter.is_state_machine())
    }

    /// The time of a committed operation; 0 if it has none.
    pub(crate) fn time_of(&self, index: OperationIndex) -> UnixMicros {
        self.attributes
            .get(&index)
            .map_or_default(|attributes| attributes.time)
    }

    /// A leader takes the time from the wall clocks, and one wrong clock cannot push it into the future.
    pub(crate) fn appended(
        &mut self,
        submission: &Submission,
        plausible: &RangeInclusive<UnixMicros>,
    ) -> InvariantResult {
        self.keys_appended += usize::from(submission.key.is_some());
        check_invariant(
            plausible.contains(&submission.time),
            "time follows the clocks",
            || {
                format!(
                    "a submission gets {:?}, and the clocks allow {plausible:?}",
                    submission.time
                )
            },
        )
    }

    /// Checks and records the next committed submission, which begins with the operation `first`.
    pub(crate) fn commit(&mut self, first: OperationIndex, submission: &Submission) -> InvariantResult {
        let (time, mut hash) = self
            .attributes
            .last_key_value()
            .map_or_default(|(_, last)| (last.time, last.hash));
        check_invariant(submission.time >= time, "time never goes back", || {
            format!("operation {first} has {:?} after {time:?}", submission.time)
        })?;
        match submission.operations.iter().next() {
            Some((envelope, data)) if envelope.subject() == EXPIRE_SUBJECT => {
                self.expiry_records.insert(
                    first,
                    ExpiryRecord::decode(first, &data).expect("a leader appends only valid records"),
                );
            }
            _ => self.is_as_sent(first, submission)?,
        }
        if let Some(stamp) = &submission.key {
            let time = submission.time;
            self.use_key(stamp.key, ObservedIdempotencyKey { first, time })?;
        }
        let last = first + (submission.operations.count() - 1);
        for (index, (envelope, _)) in first.through(last).zip(submission.operations.iter()) {
            let subject = envelope.subject().to_owned();
            self.subjects.entry(subject).or_default().push(index);
            let attributes = OperationAttributes {
                envelope,
                time: submission.time,
                submitter: submission.submitter.clone(),
                continues: index < last,
                hash: 0,
            };
            hash = attributes.expected_hash(hash);
            self.attributes
                .insert(index, OperationAttributes { hash, ..attributes });
        }
        self.committed.insert(first, submission.clone());
        Ok(())
    }

    /// A writer's submission is committed as a whole, only if its conditions hold in the log before it, and never after a final rejection.
    fn is_as_sent(&mut self, first: OperationIndex, submission: &Submission) -> InvariantResult {
        let data = submission.operations.iter().next().map(|(_, data)| data);
        let Some(&number) = data.and_then(|data| self.by_data.get(&data)) else {
            return check_invariant(
                submission.operations.is_plain()
                    || is_tick(submission)
                    || is_firing_or_cursor(submission)
                    || submission.submitter.is_state_machine(),
                "submissions are whole",
                || format!("no writer has sent the submission at index {first}"),
            );
        };
        self.sent[number].committed = Some(first);
        let SubmissionCheckerEntry {
            append, is_rejected, ..
        } = &self.sent[number];
        check_invariant(is_copy(submission, append), "submissions are whole", || {
            format!("{append:?} is committed at index {first} as {submission:?}")
        })?;
        for AppendCondition {
            subject,
            unchanged_since,
        } in &append.conditions
        {
            let last = self.last_of(subject, first);
            let cutoff = self.cutoffs_at(first).of_subject(subject);
            let is_new = unchanged_since.0 == 0 && last <= cutoff;
            check_invariant(
                is_new || (last.max(cutoff)..first).contains(unchanged_since),
                "conditions hold",
                || {
                    format!(
                        "submission {number} is committed at index {first} if {subject} is unchanged since {unchanged_since}, \
                     and its last operation is {last}"
                    )
                },
            )?;
        }
        for condition in &append.filter_conditions {
            self.check_filter_condition(condition, first)?;
        }
        check_invariant(!is_rejected, "refusals are final", || {
            format!("submission {number} was refused for good, and is committed at index {first}")
        })
    }

    /// A key is appended again only after its life, and no key is evicted within a minute.
    fn use_key(&mut self, key: IdempotencyDigest, used: ObservedIdempotencyKey) -> InvariantResult {
        let at = self.key_uses.len();
        let ObservedIdempotencyKey { first, time } = used;
        self.key_uses.push(used);
        if let Some(before) = self.last_uses.insert(key, at) {
            let earlier = self.key_uses[before];
            let is_over = at - before > self.keys_max || time - earlier.time >= KEY_AGE_MAX;
            check_invariant(is_over, "a key is appended once", || {
                format!("the key of {earlier:?} is appended again as {used:?}")
            })?;
        }
        let Some(evicted) = at.checked_sub(self.keys_max).map(|at| self.key_uses[at]) else {
            return Ok(());
        };
        check_invariant(time - evicted.time >= KEY_AGE_MIN, "young keys are kept", || {
            format!(
                "the key at index {first} evicts {evicted:?} after {:?}",
                time - evicted.time
            )
        })
    }

    /// Whether the key at that committed submission has replaced another.
    pub(crate) fn has_evicted(&self, first: OperationIndex) -> bool {
        let at = self.key_uses.binary_search_by_key(&first, |used| used.first);
        at.is_ok_and(|at| at >= self.keys_max)
    }

    /// An acknowledged submission is committed at the index and with the time of the response, also if the attempt was a repeat.
    pub(crate) fn acknowledged(
        &mut self,
        number: SubmissionNumber,
        response: &CommittedProposal,
    ) -> InvariantResult {
        self.sent[number].in_flight -= 1;
        let append = self.get(number);
        let found = self.at(response.operation_index);
        let is_right = found.is_some_and(|found| {
            // A session does not keep times, and its sequence may have been used for another submission.
            let is_unknown = append.session.is_some() && response.time == UnixMicros(0);
            (is_copy(found, append) || response.not_compared && has_sequence(found, append))
                && (found.time == response.time || is_unknown)
        });
        check_invariant(is_right, "no acknowledged operation lost", || {
            format!(
                "{append:?} was acknowledged as {response:?}, but the committed submission there is {found:?}"
            )
        })
    }

    /// A final rejection is true in the committed log, and no attempt of its submission is committed. `known` is the last operation that was
    /// committed when the attempt was sent, and `latest` the latest time that the leader may have.
    pub(crate) fn rejected(
        &mut self,
        number: SubmissionNumber,
        rejection: &ProposalRejection,
        known: OperationIndex,
        latest: UnixMicros,
    ) -> InvariantResult {
        self.sent[number].in_flight -= 1;
        let sent = &self.sent[number];
        let Some(is_true) = self.is_rejection_justified(&sent.append, rejection, known) else {
            return Ok(());
        };
        check_invariant(is_true, "final refusals are true", || {
            format!(
                "{:?} is refused with {rejection:?}, which the committed log does not bear out",
                sent.append
            )
        })?;
        // Whether history reaches back or the log has an index can differ for an attempt that is still on its way.
        let may_change = matches!(
            rejection,
            ProposalRejection::ConditionTooOld { .. } | ProposalRejection::InvalidOperation(_)
        );
        // Expiry makes a subject new again.
        let may_change = may_change
            || !self.expiry_records.is_empty()
                && matches!(rejection, ProposalRejection::ConditionFailed { .. });
        if may_change && sent.has_overlapped {
            return Ok(());
        }
        let committed = sent
            .committed
            .filter(|&first| !self.may_be_forgotten(first, latest));
        check_invariant(committed.is_none(), "refusals are final", || {
            format!("submission {number} is refused with {rejection:?}, and is committed at {committed:?}")
        })?;
        self.sent[number].is_rejected = !sent.has_overlapped;
        Ok(())
    }

    /// `None` if the rejection is not final.
    fn is_rejection_justified(
        &self,
        append: &Proposal,
        rejection: &ProposalRejection,
        known: OperationIndex,
    ) -> Option<bool> {
        let mut conditions = append.conditions.iter();
        let mut filters = append.filter_conditions.iter();
        let of_subjects = conditions.clone().map(|it| it.unchanged_since);
        let mut all_since = of_subjects.chain(filters.clone().map(|it| it.unchanged_since));
        Some(match rejection {
            ProposalRejection::ConditionFailed { subject, index } => {
                let is_last_of_subject = self.last_of(subject, known.max(*index)) == *index
                    && conditions.any(|it| it.subject == *subject && it.unchanged_since < *index);
                !self.has_expired(*index, known)
                    && (is_last_of_subject || filters.any(|it| self.contradicts(it, *index, subject)))
            }
            ProposalRejection::ConditionTooOld { first_index } => {
                let is_missed = |since: OperationIndex| {
                    let needed = self.attributes.range(since + 1..).next();
                    needed.is_some_and(|(index, _)| index < first_index)
                };
                *first_index <= self.dropped_before && all_since.any(is_missed)
            }
            ProposalRejection::ConditionExpired(cutoff) => {
                let cutoffs = self.cutoffs_at(OperationIndex::MAX);
                let is_cause =
                    |since, highest| (OperationIndex(1)..*cutoff).contains(&since) && *cutoff <= highest;
                conditions.any(|it| is_cause(it.unchanged_since, cutoffs.of_subject(&it.subject)))
                    || filters.any(|it| {
                        let highest = it
                            .filter
                            .as_ref()
                            .map_or_default(|filter| overlapped_cutoff(filter, cutoffs));
                        is_cause(it.unchanged_since, highest)
                    })
            }
            ProposalRejection::InvalidOperation(_) => all_since.any(|since| since > known),
            ProposalRejection::KeyReused(first) => self.at(*first).is_some_and(|found| {
                let keys = found.key.as_ref().zip(append.key);
                keys.is_some_and(|(one, other)| one.key == other.key)
                    && Some(&found.operations) != append.operations.as_ref()
            }),
            ProposalRejection::SequenceReused(first) => self.at(*first).is_some_and(|found| {
                has_sequence(found, append) && Some(&found.operations) != append.operations.as_ref()
            }),
            _ => return None,
        })
    }

    /// Whether a leader may have forgotten the key of that committed submission.
    fn may_be_forgotten(&self, first: OperationIndex, latest: UnixMicros) -> bool {
        let at = self.key_uses.binary_search_by_key(&first, |used| used.first);
        at.is_ok_and(|at| {
            self.keys_appended - at > self.keys_max || latest - self.key_uses[at].time >= KEY_AGE_MAX
        })
    }

    /// Executors and readers get the attributes of the committed operation.
    pub(crate) fn has_attributes(
        &self,
        index: OperationIndex,
        found: Option<&OperationAttributes>,
    ) -> InvariantResult {
        let expected = self.attributes.get(&index);
        check_invariant(found == expected, "equal attributes", || {
            format!("a replicator has {found:?} at index {index} instead of {expected:?}")
        })
    }

    /// An operation of the other submit calls records its client as well.
    pub(crate) fn submitted_by(
        &self,
        index: OperationIndex,
        submitter: &SubmitterIdentity,
    ) -> InvariantResult {
        let found = self.at(index).map(|submission| &submission.submitter);
        check_invariant(
            found.is_none_or(|found| found == submitter),
            "equal attributes",
            || format!("operation {index} of {submitter:?} is committed with {found:?}"),
        )
    }

    /// A snapshot ends with a submission, and has the hash of the attributes up to there.
    pub(crate) fn snapshot_at(&self, index: OperationIndex, hash: u64) -> InvariantResult {
        check_invariant(!self.continues(index), "submissions are whole", || {
            format!("a snapshot ends with operation {index}, inside a submission")
        })?;
        self.position_at(index, hash)
    }

    /// A position has the hash of the attributes up to there. A history may begin inside a submission, as a chunk may.
    pub(crate) fn position_at(&self, index: OperationIndex, hash: u64) -> InvariantResult {
        let expected = self
            .attributes
            .get(&index)
            .map_or(0, |attributes| attributes.hash);
        check_invariant(hash == expected, "equal attributes", || {
            format!("the position of index {index} has the attributes hash {hash:x} instead of {expected:x}")
        })
    }
}

/// Whether the submission is a tick.
pub(crate) fn is_tick(submission: &Submission) -> bool {
    let mut operations = submission.operations.iter();
    submission.operations.count() == 1
        && operations.any(|(envelope, data)| envelope.subject() == "$tick" && data == TICK)
}

fn is_copy(submission: &Submission, append: &Proposal) -> bool {
    Some(&submission.operations) == append.operations.as_ref()
        && submission.submitter == append.submitter
        && submission.key.as_deref() == append.key.as_ref()
        && (has_sequence(submission, append) || submission.session.is_none() && append.session.is_none())
}

fn has_sequence(submission: &Submission, append: &Proposal) -> bool {
    let stamps = submission.session.as_ref().zip(append.session.as_ref());
    stamps.is_some_and(|(one, other)| (&one.client_id, one.sequence) == (&other.client_id, other.sequence))
}

#[cfg(test)]
mod tests {
    use raftlog_model::submission::IdempotencyKeyFingerprint;

    use super::*;

    const MINUTE: u64 = 60_000_000;

    /// Begins a submission of two operations with the subject `s`.
    fn begin(seen: &mut SubmissionChecker, since: Option<u64>, key: Option<u64>) -> SubmissionNumber {
        let number = seen.next_number();
        let operation = |at| {
            (
                EncodedSubjectAndHeaders::new("s", []).unwrap(),
                format!("{number}-{at}").into(),
            )
        };
        let condition = since.map(|since| AppendCondition {
            subject: "s".to_owned(),
            unchanged_since: OperationIndex(since),
        });
        seen.begin(Proposal {
            id: 0,
            operations: Some(SubmissionOperations::new(&[operation(0), operation(1)]).unwrap()),
            conditions: condition.into_iter().collect(),
            session: None,
            key: key.map(|key| IdempotencyKeyFingerprint {
                key: IdempotencyDigest([key, 0]),
                content: IdempotencyDigest([number as u64, 0]),
            }),
            submitter: SubmitterIdentity::default(),
            ..Proposal::default()
        })
    }

    fn commit(seen: &mut SubmissionChecker, number: SubmissionNumber, time: u64) -> &'static str {
        let append = seen.get(number).clone();
        let submission = Submission {
            key: append.key.map(Box::new),
            ..Submission::new(append.operations.unwrap(), append.submitter, UnixMicros(time))
        };
        let first = OperationIndex(seen.attributes.len() as u64 + 1);
        violated(seen.commit(first, &submission))
    }

    fn violated(verdict: InvariantResult) -> &'static str {
        verdict.map_or_else(|violation| violation.invariant, |()| "nothing")
    }

    /// Operations 1 and 2 are committed with the key 7. There is room for one key.
    fn history() -> SubmissionChecker {
        let mut seen = SubmissionChecker::new(1);
        let number = begin(&mut seen, Some(0), Some(7));
        seen.keys_appended += 1;
        assert_eq!(commit(&mut seen, number, MINUTE), "nothing");
        seen
    }

    #[test]
    fn invalid_commits_are_detected() {
        for (since, key, time, invariant) in [
            (Some(2), Some(8), 2 * MINUTE, "nothing"),
            (Some(1), None, MINUTE, "conditions hold"),
            (Some(3), None, MINUTE, "conditions hold"),
            (None, None, MINUTE - 1, "time never goes back"),
            (None, Some(7), 2 * MINUTE, "a key is appended once"),
            (None, Some(7), 1_441 * MINUTE, "nothing"),
            (None, Some(8), 2 * MINUTE - 1, "young keys are kept"),
        ] {
            let mut seen = history();
            let number = begin(&mut seen, since, key);
            assert_eq!(
                commit(&mut seen, number, time),
                invariant,
                "{since:?} {key:?} {time}"
            );
        }
    }

    #[test]
    fn invalid_refusals_are_detected() {
        let reject = |seen: &mut SubmissionChecker, number, rejection| {
            seen.attempt(number);
            violated(seen.rejected(number, &rejection, OperationIndex(2), UnixMicros(MINUTE)))
        };
        let failed = |index| ProposalRejection::ConditionFailed {
            subject: "s".to_owned(),
            index: OperationIndex(index),
        };
        let too_old = || ProposalRejection::ConditionTooOld {
            first_index: OperationIndex(3),
        };
        for (since, rejection, invariant) in [
            (0, failed(2), "nothing"),
            (0, failed(1), "final refusals are true"),
            (0, failed(3), "final refusals are true"),
            (2, failed(2), "final refusals are true"),
            (0, too_old(), "final refusals are true"),
            (
                2,
                ProposalRejection::InvalidOperation(""),
                "final refusals are true",
            ),
            (
                0,
                ProposalRejection::KeyReused(OperationIndex(1)),
                "final refusals are true",
            ),
        ] {
            let mut seen = history();
            let number = begin(&mut seen, Some(since), None);
            assert_eq!(
                reject(&mut seen, number, rejection.clone()),
                invariant,
                "{since} {rejection:?}"
            );
        }
        let mut seen = history();
        assert_eq!(reject(&mut seen, 0, failed(2)), "refusals are final");
        let number = begin(&mut seen, Some(4), None);
        assert_eq!(
            reject(&mut seen, number, ProposalRejection::InvalidOperation("")),
            "nothing"
        );
        seen.sent[number].append.conditions.clear();
        assert_eq!(commit(&mut seen, number, MINUTE), "refusals are final");
    }

    #[test]
    fn half_submissions_and_other_attributes_are_detected() {
        let seen = history();
        let [first, last] = [1, 2].map(OperationIndex);
        let hash = |index| seen.attributes[&index].hash;
        assert_eq!(violated(seen.snapshot_at(last, hash(last))), "nothing");
        assert_eq!(
            violated(seen.snapshot_at(first, hash(first))),
            "submissions are whole"
        );
        assert_eq!(violated(seen.snapshot_at(last, hash(first))), "equal attributes");
        assert_eq!(violated(seen.has_attributes(last, None)), "equal attributes");
    }
}
