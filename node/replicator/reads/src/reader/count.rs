//! Counts operations by their subjects. The log is read only where the index of subjects has a gap.

use raftlog_model::ids::OperationIndex;

use super::batch::BATCH_BYTES;
use super::{OperationReader, READS_MAX};
use crate::committed::LogReadError;
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter};

impl OperationReader {
    /// Counts the matches at the start of the range from `from` to the committed operation `to`. Without a filter, every operation that
    /// has a subject matches. Returns their number, and the last operation that the count covers. If that is before `to`, the caller
    /// has to count the rest with another call.
    pub async fn count_subjects(
        &self,
        filter: Option<&OperationFilter>,
        from: OperationIndex,
        to: OperationIndex,
    ) -> Result<(u64, OperationIndex), LogReadError> {
        let filter = filter.cloned().unwrap_or_else(OperationFilter::any_subject);
        let mut next = self.first_readable_from(from, Some(&filter))?;
        let Some(range) = LogSearchRange::new(next, to, LogSearchDirection::Forward) else {
            return Ok((0, to));
        };
        let counted = self.index.count(&filter, range).await;
        let counted = counted.map_err(|_| LogReadError::Stopping)?;
        if let Some(matches) = counted.matches {
            return Ok((matches, counted.reached));
        }
        let mut matches = 0;
        for _ in 0..READS_MAX {
            for operation in self.fetch(next, counted.reached, BATCH_BYTES).await? {
                let is_indexed = filter.tags().is_some() || !operation.subject().is_empty();
                matches += u64::from(is_indexed && operation.matches(&filter));
                next = operation.index.min(counted.reached) + 1;
            }
            if next > counted.reached {
                break;
            }
        }
        Ok((matches, next - 1))
    }
}
