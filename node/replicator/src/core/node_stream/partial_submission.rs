//! A response of a copy may end within a submission. Readers see all that is in the log, so its start waits here for the rest.

use anyhow::ensure;
use raftlog_model::submission::OPERATIONS_MAX;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_replicate_log::LogOperation;

/// The operations that have arrived after the end of the log.
#[derive(Debug, Default)]
pub(in crate::core) struct PartialSubmission(Vec<LogOperation>);

impl PartialSubmission {
    pub(in crate::core) fn last(&self) -> Option<&LogOperation> {
        self.0.last()
    }

    pub(in crate::core) fn bytes(&self) -> usize {
        self.0.iter().map(LogOperation::weight).sum()
    }

    /// Takes the next operations, and returns those that may enter the log. Unless `more_follow`, that is all. The error is a phrase.
    pub(super) fn continue_with(
        &mut self,
        mut operations: Vec<LogOperation>,
        more_follow: bool,
    ) -> anyhow::Result<Vec<LogOperation>> {
        operations.splice(..0, std::mem::take(&mut self.0));
        if more_follow {
            // A hole does not wait, because it has to reach the disk together with its cutoffs.
            let is_open = |operation: &&LogOperation| !operation.ends_submission() && !operation.is_hole();
            let waiting = operations.iter().rev().take_while(is_open).count();
            self.0 = operations.split_off(operations.len() - waiting);
            let data_bytes: usize = self.0.iter().map(|operation| operation.data.len()).sum();
            ensure!(
                waiting < OPERATIONS_MAX && data_bytes <= MESSAGE_BYTES_MAX,
                "it sent a submission that has no end after {waiting} operations with {data_bytes} bytes"
            );
        }
        Ok(operations)
    }
}
