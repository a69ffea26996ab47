//! Slow readers that follow the rules of reads under the cutoffs of a replicator. They take operations from the committed log, as from
//! files that no pass has rewritten, and do not affect the cluster.

use std::sync::Arc;

use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_reads::reader::{ExpiredReadGuard, ExpiredReadPolicy, mask_expired};
use raftlog_reads::subjects::OperationFilter;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::cluster::SimCluster;
use crate::expiry::NOTHING_MISSED;
use crate::invariants::InvariantChecker;
use crate::violation::{InvariantResult, check_invariant};

const FILTERS: [&[&str]; 4] = [&[], &["orders/"], &["orders/0"], &["new/", "orders/1"]];
const STEP_OPERATIONS_MAX: u64 = 8;
const RANGE_OPERATIONS_MAX: u64 = 100;

#[derive(Debug)]
pub(super) struct SimExpiryReader {
    incarnation: u64,
    filter: Option<OperationFilter>,
    guard: ExpiredReadGuard,
    next: OperationIndex,
    to: OperationIndex,
}

impl SimCluster {
    /// Lets the reader of a replicator take a step, or begin another read.
    pub(super) fn read_under_expiry(&mut self, number: NodeNumber) -> Option<()> {
        let (_, commit) = self.searchable(number)?;
        let cutoffs = self.cutoffs_of(number);
        let incarnation = self.pods[&number].replicator_incarnation;
        let random = &mut ChaCha8Rng::seed_from_u64(self.now.0);
        let running = self
            .expiry
            .readers
            .remove(&number)
            .filter(|it| it.incarnation == incarnation && it.next <= it.to);
        let mut reader = running.unwrap_or_else(|| SimExpiryReader::draw(incarnation, &cutoffs, random));
        if !reader.is_rejected(&self.invariants, &cutoffs) {
            let last = commit.min(reader.next + random.random_range(0..STEP_OPERATIONS_MAX));
            let verdict = reader.read_through(last.min(reader.to), &self.invariants, &cutoffs);
            self.record_check(verdict);
            self.expiry.readers.insert(number, reader);
        }
        Some(())
    }
}

impl SimExpiryReader {
    /// A read around the highest cutoff.
    fn draw(incarnation: u64, cutoffs: &Arc<ExpiryCutoffs>, random: &mut ChaCha8Rng) -> Self {
        let prefixes: Vec<_> = FILTERS[random.random_range(0..FILTERS.len())]
            .iter()
            .map(ToString::to_string)
            .collect();
        let filter = OperationFilter::new(&[], &prefixes).expect("the prefixes are valid");
        let next = cutoffs
            .highest()
            .saturating_sub(random.random_range(0..STEP_OPERATIONS_MAX))
            + 1;
        let policy = match random.random_range(0..4) {
            0 => ExpiredReadPolicy::REJECT,
            1 => ExpiredReadPolicy::SkipThrough(next + random.random_range(0..STEP_OPERATIONS_MAX)),
            2 => ExpiredReadPolicy::SkipInitial,
            _ => ExpiredReadPolicy::SkipAll,
        };
        Self {
            incarnation,
            guard: ExpiredReadGuard::new(policy, filter.clone(), next, Arc::clone(cutoffs)),
            filter,
            next,
            to: next + random.random_range(0..RANGE_OPERATIONS_MAX),
        }
    }

    fn is_rejected(&self, log: &InvariantChecker, cutoffs: &ExpiryCutoffs) -> bool {
        let ranges = self.guard.ranges_to_check(&(self.next..=self.to), cutoffs);
        ranges
            .iter()
            .flat_map(|range| fetch(*range.start(), *range.end(), log, cutoffs))
            .any(|it| it.is_hole())
    }

    fn read_through(
        &mut self,
        last: OperationIndex,
        log: &InvariantChecker,
        cutoffs: &Arc<ExpiryCutoffs>,
    ) -> InvariantResult {
        self.guard.accept(self.next, Arc::clone(cutoffs));
        let returned = fetch(self.next.max(self.guard.first_selectable()), last, log, cutoffs);
        for index in self.next.through(last) {
            let subject = log.submissions.subject_of(index);
            if self
                .filter
                .as_ref()
                .is_none_or(|it| it.matches_subject(subject.as_bytes()))
            {
                let is_kept = !cutoffs.has_expired(index, subject);
                let is_returned = returned.iter().any(|it| it.index == index && !it.is_hole());
                let describe = || format!("{self:?} at operation {index} of {subject}");
                check_invariant(
                    is_returned == is_kept,
                    "a read returns exactly what is kept",
                    describe,
                )?;
                check_invariant(
                    is_kept || index <= self.guard.expired_through(),
                    NOTHING_MISSED,
                    describe,
                )?;
            }
        }
        self.next = self.next.max(last + 1);
        Ok(())
    }
}

fn fetch(
    first: OperationIndex,
    last: OperationIndex,
    log: &InvariantChecker,
    cutoffs: &ExpiryCutoffs,
) -> Vec<LogOperation> {
    mask_expired(
        first
            .through(last)
            .map_while(|index| log.original(index))
            .collect(),
        cutoffs,
    )
}
