//! Finds the operations with which a batch reaches the end of a submission.

use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::OPERATIONS_MAX;
use raftlog_replicate_log::LogOperation;

use super::batch::{BATCH_BYTES, ReadBatchBuilder};
use super::{OperationReader, mask_expired};
use crate::committed::LogReadError;

/// The size of the first read. Most submissions are short.
const FIRST_FETCH_BYTES: usize = 4 << 10;

impl OperationReader {
    /// The operations of the batch's last submission that follow the batch, up to `to`. A submission is committed as a whole, so this
    /// waits for nothing.
    pub(super) async fn rest_of_submission(
        &self,
        batch: &ReadBatchBuilder,
        to: OperationIndex,
    ) -> Result<Vec<LogOperation>, LogReadError> {
        let Some((mut after, time)) = batch.open_submission() else {
            return Ok(Vec::new());
        };
        let last = to.min(after.saturating_add(OPERATIONS_MAX as u64 - 1));
        let mut rest = Vec::new();
        let mut bytes_max = FIRST_FETCH_BYTES;
        'reads: while after < last {
            let operations = self.log.fetch(after + 1, last, bytes_max).await?;
            if operations.is_empty() {
                break;
            }
            for operation in mask_expired(operations, &self.cutoffs()) {
                after = operation.index;
                if operation.is_hole() {
                    rest.push(operation);
                    continue;
                }
                // A hole may hide the end of the submission, whose operations all have the same time.
                if operation.attributes.as_ref().is_none_or(|it| it.time != time) {
                    break 'reads;
                }
                let is_end = operation.ends_submission();
                rest.push(operation);
                if is_end {
                    break 'reads;
                }
            }
            bytes_max = BATCH_BYTES;
        }
        while rest.pop_if(|operation| operation.is_hole()).is_some() {}
        Ok(rest)
    }
}
