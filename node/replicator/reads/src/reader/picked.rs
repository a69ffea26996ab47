//! Reads operations whose indexes are known, such as the settings of due schedules.

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;

use super::OperationReader;
use super::search::FilteredReadPlan;
use crate::committed::LogReadError;
use crate::subjects::IndexSearchResult;

impl OperationReader {
    /// The committed operations with these ascending indexes, except those that have expired. The caller bounds their size.
    pub async fn pick(&self, indexes: &[OperationIndex]) -> Result<Vec<LogOperation>, LogReadError> {
        let found = IndexSearchResult {
            reached: indexes.last().copied().unwrap_or_default(),
            indexes: Some(indexes.to_vec()),
        };
        let mut plan = FilteredReadPlan::of_search(found, self.cutoffs().highest());
        let mut picked = Vec::with_capacity(indexes.len());
        let mut next = OperationIndex(0);
        while let Some(range) = plan.next_range(next) {
            let operations = self.fetch(range.first, range.last, range.bytes_max).await?;
            plan.fetched(&operations);
            for operation in operations {
                next = operation.index + 1;
                if !operation.is_hole() && indexes.binary_search(&operation.index).is_ok() {
                    picked.push(detached(operation));
                }
            }
        }
        Ok(picked)
    }
}

/// Copies the bytes of an operation, which would otherwise keep its whole block in memory.
fn detached(mut operation: LogOperation) -> LogOperation {
    operation.data = Bytes::copy_from_slice(&operation.data);
    if let Some(attributes) = &mut operation.attributes {
        let envelope = Bytes::copy_from_slice(attributes.envelope.as_bytes());
        attributes.envelope = EncodedSubjectAndHeaders::decode(envelope).expect("the original is valid");
        let submitter = Bytes::copy_from_slice(attributes.submitter.as_bytes());
        attributes.submitter = SubmitterIdentity::new(submitter).expect("the original is valid");
    }
    operation
}
