//! Decides which expired operations a read may pass over, and what it has to say about them. Pure.
//!
//! A hole names no prefix. So a read *could select* an expired operation if its range has one at or below a cutoff that its filter overlaps.
//!
//! A read reports the highest of those cutoffs, and their sum as a **checksum**. Cutoffs never decrease, so the checksum tells a later call
//! whether one of the lower cutoffs has moved.

use std::ops::RangeInclusive;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::hole::push_joining_holes;

use crate::subjects::OperationFilter;

/// The fields of a response that describe the expired operations which it may lack. Both are 0 if it lacks none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReportedExpiry {
    /// The field `expired_through`.
    pub through: OperationIndex,
    /// The field `expiry_checksum`. A request may leave it at 0.
    pub checksum: u64,
}

/// The expired operations that a read passes over. It fails if it could select another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiredReadPolicy {
    /// All, also those that expire during the read.
    SkipAll,
    /// Like [`Self::SkipAll`], but the read returns holes in their place. It has no filter.
    ReturnHoles,
    /// The operations that have expired when the read begins.
    SkipInitial,
    /// Like [`Self::SkipInitial`], but only up to this index.
    SkipThrough(OperationIndex),
    /// The operations that had expired for an earlier call with the same filter.
    SkipReported(ReportedExpiry),
}

impl ExpiredReadPolicy {
    /// The read passes over nothing.
    pub const REJECT: Self = Self::SkipThrough(OperationIndex(0));
}

/// The state of one read with regard to expiry.
#[derive(Debug, Clone)]
pub struct ExpiredReadGuard {
    policy: ExpiredReadPolicy,
    filter: Option<OperationFilter>,
    /// The rest of the read either may pass over what these cutoffs expire, or meets none of it.
    accepted: Arc<ExpiryCutoffs>,
    reported: ReportedExpiry,
}

impl ExpiredReadGuard {
    /// The guard of a read that begins at `from`, under these cutoffs.
    pub fn new(
        policy: ExpiredReadPolicy,
        filter: Option<OperationFilter>,
        from: OperationIndex,
        cutoffs: Arc<ExpiryCutoffs>,
    ) -> Self {
        let present = Arc::clone(&cutoffs);
        let accepted = match policy {
            ExpiredReadPolicy::SkipThrough(through)
            | ExpiredReadPolicy::SkipReported(ReportedExpiry { through, .. })
                if through < cutoffs.highest() =>
            {
                Arc::new(cutoffs.limited_to(through))
            }
            _ => cutoffs,
        };
        let mut guard = Self {
            policy,
            filter,
            accepted,
            reported: ReportedExpiry::default(),
        };
        if let ExpiredReadPolicy::SkipReported(earlier) = policy
            && guard.has_lower_cutoff_moved(earlier, from, &present)
        {
            let unmoved = present.iter().filter(|(_, cutoff)| *cutoff == earlier.through);
            guard.accepted = Arc::new(unmoved.collect());
        }
        guard.report_from(from);
        guard
    }

    pub(super) fn policy(&self) -> ExpiredReadPolicy {
        self.policy
    }

    /// The result may lack expired operations up to this index; 0 if it lacks none.
    pub fn expired_through(&self) -> OperationIndex {
        self.reported.through
    }

    /// The values for the response, with which a later call continues this read.
    pub fn reported(&self) -> ReportedExpiry {
        self.reported
    }

    /// The read has nothing to return before this index.
    pub fn first_selectable(&self) -> OperationIndex {
        let filter = self.filter.as_ref();
        let lowest = filter.map_or(OperationIndex(0), |it| it.lowest_cutoff(&self.accepted));
        plant!(ReadBeginsAtHighestCutoff, let lowest = self.highest_of(&self.accepted));
        lowest.saturating_add(1)
    }

    /// The parts of the remaining range in which an expired operation makes the read fail. The cutoffs must be at least as recent as
    /// everything that was read from that range.
    pub fn ranges_to_check(
        &self,
        remaining: &RangeInclusive<OperationIndex>,
        cutoffs: &ExpiryCutoffs,
    ) -> Vec<RangeInclusive<OperationIndex>> {
        plant!(ReadIgnoresLaterCutoff if self.policy == ExpiredReadPolicy::SkipInitial, return Vec::new());
        if self.skips_all() {
            return Vec::new();
        }
        let newly_expired = self.overlapping(cutoffs).map(|(prefix, cutoff)| {
            let first = self.accepted.get(prefix).saturating_add(1);
            first.max(*remaining.start())..=cutoff.min(*remaining.end())
        });
        let mut ranges: Vec<_> = newly_expired.filter(|range| !range.is_empty()).collect();
        ranges.dedup();
        ranges
    }

    /// Goes on from `next` under these cutoffs, whose [ranges](Self::ranges_to_check) have no expired operation.
    pub fn accept(&mut self, next: OperationIndex, cutoffs: Arc<ExpiryCutoffs>) {
        self.accepted = cutoffs;
        if self.skips_all() {
            self.report_from(next);
        }
    }

    /// Lets a read that has sent nothing yet begin again at `from`.
    pub(super) fn restart(&mut self, from: OperationIndex, cutoffs: Arc<ExpiryCutoffs>) {
        self.accepted = cutoffs;
        self.report_from(from);
    }

    pub(super) fn has_accepted(&self, cutoffs: &Arc<ExpiryCutoffs>) -> bool {
        Arc::ptr_eq(&self.accepted, cutoffs)
    }

    /// The highest of these cutoffs that the filter overlaps.
    pub(super) fn highest_of(&self, cutoffs: &ExpiryCutoffs) -> OperationIndex {
        self.overlapping(cutoffs)
            .map(|(_, cutoff)| cutoff)
            .max()
            .unwrap_or_default()
    }

    fn skips_all(&self) -> bool {
        matches!(
            self.policy,
            ExpiredReadPolicy::SkipAll | ExpiredReadPolicy::ReturnHoles
        )
    }

    fn report_from(&mut self, next: OperationIndex) {
        let highest = self.highest_of(&self.accepted);
        plant!(ExpiredThroughOmitted, let highest = OperationIndex(0));
        if highest >= next {
            self.reported = ReportedExpiry {
                through: highest,
                checksum: self.checksum(),
            };
        }
    }

    fn checksum(&self) -> u64 {
        let cutoffs = self.overlapping(&self.accepted).map(|(_, cutoff)| cutoff.0);
        cutoffs.fold(0, u64::saturating_add)
    }

    fn has_lower_cutoff_moved(
        &self,
        earlier: ReportedExpiry,
        from: OperationIndex,
        present: &ExpiryCutoffs,
    ) -> bool {
        if earlier.checksum > 0 {
            return earlier.checksum != self.checksum();
        }
        // Without a checksum, only the position tells: the earlier call has begun after its lowest cutoff.
        let lowest = self
            .filter
            .as_ref()
            .map_or(OperationIndex(0), |it| it.lowest_cutoff(present));
        let has_several = lowest < self.highest_of(present);
        has_several && (OperationIndex(2)..=lowest).contains(&from)
    }

    fn overlapping<'a>(&self, cutoffs: &'a ExpiryCutoffs) -> impl Iterator<Item = (&'a str, OperationIndex)> {
        let filter = self.filter.as_ref();
        cutoffs
            .iter()
            .filter(move |(prefix, _)| filter.is_none_or(|it| it.overlaps(prefix)))
    }
}

/// Turns the expired among consecutive operations into holes, as the files may still have them.
pub fn mask_expired(operations: Vec<LogOperation>, cutoffs: &ExpiryCutoffs) -> Vec<LogOperation> {
    plant!(ExpiredReadUntilRewritten, return operations);
    if operations
        .first()
        .is_none_or(|first| first.index > cutoffs.highest())
    {
        return operations;
    }
    let mut masked = Vec::with_capacity(operations.len());
    for mut operation in operations {
        if cutoffs.has_expired(operation.index, operation.subject()) {
            operation.expire();
        }
        push_joining_holes(&mut masked, operation);
    }
    masked
}
