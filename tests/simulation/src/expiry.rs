//! The invariants of expiry. They follow the committed log, and use no decision of a core.
//!
//! 1. No operation is lost that is outside the rules, too young or unfinished.
//! 2. No read, consumer or condition misses an expired operation without being told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::stored::{self, StoredConsumer};
use raftlog_model::attributes::Tags;
use raftlog_model::clock::STEP_MAX;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{ReplicatedKvTable, ReplicatedKvTableDelta};
use raftlog_proto::v1::consumer_start::At;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryRecord, ExpiryRule};
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use raftlog_time::UnixMicros;

use crate::coverage::{CoveragePoint, SimCoverage};
use crate::erasures::ErasureChecker;
use crate::submissions::SubmissionChecker;
use crate::violation::{InvariantResult, check_invariant};

/// The `--expire-grace` of all nodes.
pub(crate) const GRACE: Duration = Duration::from_secs(4);
pub(crate) const NOTHING_LOST: &str = "only old and finished operations within the rules expire";
pub(crate) const NOTHING_MISSED: &str = "nobody misses an expired operation without being told";

/// The committed rules, cutoffs and consumers.
#[derive(Debug, Default)]
pub(crate) struct ExpiryChecker {
    /// The latest rules by prefix, each with the time since when no earlier rule has been longer.
    rules: BTreeMap<String, (ExpiryRule, UnixMicros)>,
    /// The leader's log time in the review that has led to the last proposal.
    pub(crate) reviewed_at: UnixMicros,
    table: ReplicatedKvTable,
    pub(crate) consumers: BTreeMap<Arc<str>, StoredConsumer>,
    /// The operations that the workers of each consumer have acknowledged.
    pub(crate) acknowledged: BTreeSet<(Arc<str>, OperationIndex)>,
    pub(crate) coverage: SimCoverage,
}

impl ExpiryChecker {
    /// Checks the `$expire` operation at this index, which `log` has already.
    pub(crate) fn commit_record(
        &mut self,
        at: OperationIndex,
        record: &ExpiryRecord,
        log: &SubmissionChecker,
        erasures: &ErasureChecker,
    ) -> InvariantResult {
        let before = log.cutoffs_at(at - 1);
        check_invariant(record.cutoffs.includes(before), "no cutoff decreases", || {
            format!("{record:?} at {at} follows {before:?}")
        })?;
        self.announce(record, log.time_of(at));
        // Until an operation has taken its time, the leader's clock may follow a small step back.
        let time = self
            .reviewed_at
            .clamp(log.time_of(at), log.time_of(at) + STEP_MAX);
        for (prefix, cutoff) in record
            .cutoffs
            .iter()
            .filter(|(prefix, cutoff)| *cutoff > before.get(prefix))
        {
            self.coverage.count(CoveragePoint::CutoffMoved);
            let is_new = |index: &OperationIndex| {
                log.subject_of(*index).starts_with(prefix) && !log.has_expired(*index, at - 1)
            };
            check_invariant(
                is_new(&cutoff),
                "a cutoff is the last expired operation of its prefix",
                || format!("{record:?} at {at}"),
            )?;
            for index in (before.get(prefix) + 1).through(cutoff).filter(is_new) {
                let subject = log.subject_of(index);
                let is_unfinished = !erasures.erased().contains_key(&index)
                    && self
                        .consumers
                        .values()
                        .any(|stored| stored.is_pending(index, subject, Tags::default()));
                if is_unfinished {
                    self.coverage.count(CoveragePoint::UnfinishedExpired);
                }
                let rule = self
                    .rules
                    .get(prefix.strip_prefix(SCHEDULE_PREFIX).unwrap_or(prefix))
                    .filter(|(_, since)| *since + GRACE <= time);
                let needed = rule.and_then(|(rule, _)| {
                    if is_unfinished {
                        rule.at_latest()
                    } else {
                        Some(rule.after())
                    }
                });
                let age = time - log.time_of(index);
                check_invariant(needed.is_some_and(|needed| age >= needed), NOTHING_LOST, || {
                    format!(
                        "{at} expires operation {index} of {subject} at the age {age:?} by {rule:?}, with {:?}",
                        self.consumers
                    )
                })?;
            }
        }
        Ok(())
    }

    fn announce(&mut self, record: &ExpiryRecord, time: UnixMicros) {
        let mut earlier = std::mem::take(&mut self.rules);
        let limit = |rule: &ExpiryRule| rule.at_latest().unwrap_or(Duration::MAX);
        for rule in record.rules.iter().map(|announced| &announced.rule) {
            let since = match earlier.remove(rule.prefix()) {
                Some((old, since)) if old.after() <= rule.after() && limit(&old) <= limit(rule) => since,
                Some(_) => {
                    self.coverage.count(CoveragePoint::RuleShortened);
                    time
                }
                None => time,
            };
            self.rules.insert(rule.prefix().to_owned(), (rule.clone(), since));
        }
        if !earlier.is_empty() {
            self.coverage.count(CoveragePoint::RuleRetired);
        }
    }

    /// Checks the next committed checkpoint.
    pub(crate) fn commit_checkpoint(
        &mut self,
        changes: &ReplicatedKvTableDelta,
        log: &SubmissionChecker,
        erasures: &ErasureChecker,
    ) -> InvariantResult {
        self.table.apply(changes);
        let earlier = std::mem::replace(
            &mut self.consumers,
            stored::decode(&self.table).expect("the table is valid"),
        );
        for change in &changes.0 {
            let name = &*change.name;
            let Some(after) = self.consumers.get(name) else {
                continue;
            };
            let Some(before) = earlier.get(name).filter(|_| !change.clears) else {
                check_start(after, log)?;
                continue;
            };
            for index in before
                .first_needed()
                .min(after.first_needed())
                .through(after.position)
            {
                let subject = log.subject_of(index);
                let has_expired = || log.has_expired(index, OperationIndex::MAX);
                let describe = || {
                    format!("operation {index} of {subject}, when {name} goes from {before:?} to {after:?}")
                };
                match (
                    before.is_pending(index, subject, Tags::default()),
                    after.is_pending(index, subject, Tags::default()),
                ) {
                    (true, false) => {
                        let is_done = self.acknowledged.contains(&(Arc::clone(&change.name), index))
                            || erasures.erased().contains_key(&index);
                        check_invariant(
                            is_done || has_expired(),
                            "a consumer passes over no kept operation",
                            describe,
                        )?;
                    }
                    (false, true) => check_invariant(!has_expired(), NOTHING_MISSED, describe)?,
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// A consumer that starts at an index gets every match from there on.
fn check_start(consumer: &StoredConsumer, log: &SubmissionChecker) -> InvariantResult {
    let settings = consumer.settings.to_wire();
    let Some(At::Index(first)) = settings.start.and_then(|start| start.at) else {
        return Ok(());
    };
    let filter = settings.filter.unwrap_or_default();
    let is_missed = |index: &OperationIndex| {
        log.has_expired(*index, OperationIndex::MAX)
            && raftlog_consumer_model::filter::matches(&filter, log.subject_of(*index))
    };
    let missed = OperationIndex(first)
        .through(log.cutoffs_at(OperationIndex::MAX).highest())
        .find(is_missed);
    check_invariant(missed.is_none(), NOTHING_MISSED, || {
        format!("{missed:?} has expired before the start of {consumer:?}")
    })
}

/// A hole covers only operations that these cutoffs expire. Readers rely on that, because a hole names no prefix.
pub(crate) fn check_hole(
    hole: &LogOperation,
    cutoffs: &ExpiryCutoffs,
    log: &SubmissionChecker,
    invariant: &'static str,
) -> InvariantResult {
    let kept = hole
        .first_index()
        .through(hole.index)
        .find(|index| !cutoffs.has_expired(*index, log.subject_of(*index)));
    check_invariant(kept.is_none(), invariant, || {
        format!("{hole:?} covers {kept:?}, with {cutoffs:?}")
    })
}
