//! Finds an operation by its time, which never decreases along the log. Operations from before feature level 3 have the time 0.

use std::ops::Range;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_time::UnixMicros;

use super::OperationReader;
use crate::committed::LogReadError;

impl OperationReader {
    /// Where a read begins that has both an index and a time. If the time may be that of a dropped operation, only the index counts: the
    /// read then fails if it needs such an operation.
    pub async fn start_since(
        &self,
        from: OperationIndex,
        time: UnixMicros,
        to: OperationIndex,
    ) -> Result<OperationIndex, LogReadError> {
        match self.first_since(time, to).await {
            Ok(first) => Ok(first.max(from)),
            Err(LogReadError::Dropped { .. }) => Ok(from),
            Err(failed) => Err(failed),
        }
    }

    /// The last operation before a time, up to the committed operation `to`. If that may have been dropped, it is the last that was.
    pub async fn last_before(
        &self,
        time: UnixMicros,
        to: OperationIndex,
    ) -> Result<OperationIndex, LogReadError> {
        match self.first_since(time, to).await {
            Ok(first) | Err(LogReadError::Dropped { first, .. }) => Ok(to.min(first - 1)),
            Err(failed) => Err(failed),
        }
    }

    /// The operation at `index`, or else the nearest in `range` on either side of a damaged chunk. A bisection can go on with any of them.
    async fn look_up_near(
        &self,
        mut index: OperationIndex,
        range: Range<OperationIndex>,
    ) -> Result<Option<LogOperation>, LogReadError> {
        let mut before = index;
        let mut after = index;
        loop {
            let found = self.log.look_up(index).await;
            let Err(LogReadError::Damaged(damaged)) = &found else {
                return found;
            };
            before = before.min(damaged.chunk.first - 1);
            after = after.max(damaged.chunk.last + 1);
            match [after, before].into_iter().find(|next| range.contains(next)) {
                Some(next) => index = next,
                None => return found,
            }
        }
    }

    /// The first operation at or after `time`, up to the committed operation `to`; the one after `to` if there is none. A hole has only
    /// its last time, so a time inside it yields its first index.
    ///
    /// Fails with [`LogReadError::Dropped`] if that may be an operation that was dropped. None of those that are kept is earlier than `time`
    /// then.
    pub async fn first_since(
        &self,
        time: UnixMicros,
        to: OperationIndex,
    ) -> Result<OperationIndex, LogReadError> {
        let dropped = *self.log.dropped().borrow();
        // The operations from `high` on are not earlier than `time`. With `is_sure`, those before `low` are earlier.
        let mut low = dropped.index + 1;
        let mut high = to + 1;
        let mut is_sure = dropped.index.0 == 0 || (dropped.attributes_hash == 0 && time.0 > 0);
        while low < high && time.0 > 0 {
            let middle = low + (high - low) / 2;
            match self.look_up_near(middle, low..high).await {
                Ok(Some(operation)) => {
                    let first = operation.first_index();
                    if operation
                        .attributes
                        .is_none_or(|attributes| attributes.time < time)
                    {
                        low = operation.index + 1;
                        is_sure = true;
                    } else {
                        high = first;
                    }
                }
                Ok(None) => return Err(LogReadError::Stopping),
                Err(LogReadError::Dropped { first, .. }) if first > low => {
                    low = first;
                    is_sure = false;
                }
                Err(failed) => return Err(failed),
            }
        }
        if is_sure {
            Ok(low.min(to + 1))
        } else {
            Err(LogReadError::Dropped {
                from: low - 1,
                first: low,
            })
        }
    }
}
