//! Looks into the log where cutoffs alone do not tell which operations have expired.

use std::ops::RangeInclusive;
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::batch::BATCH_BYTES;
use super::{ExpiredReadGuard, OperationReader, ReadLane, mask_expired};
use crate::committed::LogReadError;

/// The factor by which a backward search widens or narrows its next range.
const SPAN_FACTOR: u64 = 2;

impl OperationReader {
    /// The present cutoffs. They cover all holes that were read so far.
    pub fn cutoffs(&self) -> Arc<ExpiryCutoffs> {
        Arc::clone(&self.log.cutoffs().borrow())
    }

    /// A number that rises with every cutoff.
    pub fn expiry_generation(&self) -> u64 {
        let cutoffs = self.cutoffs();
        cutoffs
            .iter()
            .map(|(_, cutoff)| cutoff.0)
            .fold(0, u64::saturating_add)
    }

    /// A committed operation, unless it has expired.
    pub async fn look_up_kept(&self, index: OperationIndex) -> Result<Option<LogOperation>, LogReadError> {
        let found = self.log.look_up(index).await?.ok_or(LogReadError::Stopping)?;
        Ok(mask_expired(vec![found], &self.cutoffs()).pop_if(|it| !it.is_hole()))
    }

    /// Fails if the remaining range of a read has an expired operation that it could select, and may not pass over. The caller must hold
    /// no share of the lane.
    pub(super) async fn check_expiry(
        &self,
        guard: &mut ExpiredReadGuard,
        remaining: RangeInclusive<OperationIndex>,
        lane: ReadLane,
    ) -> Result<(), LogReadError> {
        let cutoffs = self.cutoffs();
        let from = *remaining.start();
        for range in guard.ranges_to_check(&remaining, &cutoffs) {
            // Boxed, so that the task of every read is not as large as this rare step.
            if Box::pin(self.has_expired_in(range, lane)).await? {
                return Err(LogReadError::Expired {
                    from,
                    through: guard.highest_of(&cutoffs),
                });
            }
        }
        guard.accept(from, cutoffs);
        Ok(())
    }

    async fn has_expired_in(
        &self,
        range: RangeInclusive<OperationIndex>,
        lane: ReadLane,
    ) -> Result<bool, LogReadError> {
        let (mut next, last) = range.into_inner();
        // Most ranges end at a cutoff.
        if self.look_up_kept(last).await?.is_none() {
            return Ok(true);
        }
        while next < last {
            let _share = self.share(lane).await;
            let operations = self.fetch(next, last, BATCH_BYTES).await?;
            if operations.iter().any(LogOperation::is_hole) {
                return Ok(true);
            }
            next += operations.len() as u64;
        }
        Ok(false)
    }

    /// Like [`Self::start_of_last`] without a filter, but expired operations do not count.
    pub async fn start_of_last_kept(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        mut count: u64,
        lane: ReadLane,
    ) -> Result<OperationIndex, LogReadError> {
        let without_holes = self.start_of_last(from, to, None, count, lane).await?;
        if without_holes == from || without_holes > self.cutoffs().highest() {
            return Ok(without_holes);
        }
        let mut start = to + 1;
        let mut span = count;
        while count > 0 && start > from {
            let first = from.max(start.saturating_sub(span));
            if let Some(kept) = self.count_kept(first..=start - 1, count, lane).await? {
                count -= kept;
                start = first;
                span = span.saturating_mul(SPAN_FACTOR);
            } else {
                span = count.max(span / SPAN_FACTOR);
            }
        }
        Ok(start)
    }

    /// `None` if more than `count_max` operations of the range are kept.
    async fn count_kept(
        &self,
        range: RangeInclusive<OperationIndex>,
        count_max: u64,
        lane: ReadLane,
    ) -> Result<Option<u64>, LogReadError> {
        let (mut next, last) = range.into_inner();
        let mut kept = 0;
        while next <= last && kept <= count_max {
            let _share = self.share(lane).await;
            for operation in self.fetch(next, last, BATCH_BYTES).await? {
                kept += u64::from(!operation.is_hole());
                next = operation.index + 1;
            }
        }
        Ok((kept <= count_max).then_some(kept))
    }
}
