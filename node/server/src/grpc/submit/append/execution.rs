//! `WAIT_FOR_EXECUTED`: adds the results of the operations to the outcomes of committed submissions.

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use tokio::sync::oneshot::Receiver;
use tonic::Status;

use super::fail;
use crate::grpc::operation::invalid;
use crate::grpc::operations::OperationsService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
use crate::replicator::results::OperationExecutionOutcome;

/// A request waits for about this many results at a time, so that it leaves slots for other clients.
const AWAITED_MAX: usize = 4_096;
/// Maximum bytes of encoded results in a response, which gRPC libraries limit to 4 MiB by default. Further results are not available.
const RESULT_BYTES_MAX: usize = 3 << 20;
/// An `ExecutionResult` without a result takes at most this many bytes of a response.
const EMPTY_BYTES: usize = 6;
/// A result adds at most this many bytes for its tag and lengths.
const FRAMING_BYTES: usize = 6;

/// The operations of a submission, each with what [`ExecutionResultWaiters::wait_for`](crate::replicator::results::ExecutionResultWaiters::wait_for) has returned.
type PendingExecutionResults = Vec<(OperationIndex, Option<Receiver<OperationExecutionOutcome>>)>;

/// The bytes that remain for results in the response to this many operations. Rejects a request whose response cannot fit.
pub(super) fn space_for_results(operations: usize) -> Result<usize, Status> {
    RESULT_BYTES_MAX.checked_sub(operations * EMPTY_BYTES).ok_or_else(|| {
        let max = RESULT_BYTES_MAX / EMPTY_BYTES;
        invalid(format!(
            "the request waits for the execution of {operations} operations; the maximum is {max}: send several requests"
        ))
    })
}

/// Returns the result if it fits into `space`, and subtracts its size from that.
fn take_if_fits(result: Bytes, space: &mut usize) -> Option<Bytes> {
    if !result.is_empty() {
        *space = space.checked_sub(result.len() + FRAMING_BYTES)?;
    }
    Some(result)
}

impl OperationsService {
    /// Waits until the submissions, which have `counts` operations, are executed. Those that are not get `NOT_EXECUTED`, and keep their
    /// index.
    pub(super) async fn add_results(
        &self,
        outcomes: &mut [v1::SubmissionOutcome],
        counts: &[usize],
        origin: &RequestCallerInfo,
    ) {
        let committed = outcomes
            .iter_mut()
            .zip(counts)
            .filter(|(outcome, _)| outcome.first_index > 0);
        let mut committed = committed.collect::<Vec<_>>().into_iter().peekable();
        let mut space = space_for_results(counts.iter().sum()).expect("the request was checked");
        while committed.peek().is_some() {
            let mut batch = Vec::new();
            let mut operations = 0;
            while let Some((outcome, &count)) = committed.next_if(|_| operations < AWAITED_MAX) {
                operations += count;
                batch.push((self.request_results(outcome, count), outcome));
            }
            for (awaited, outcome) in batch {
                if let Err(status) = self.take_results(outcome, awaited, &mut space, origin).await {
                    fail(outcome, &status);
                }
            }
        }
    }

    fn request_results(&self, outcome: &v1::SubmissionOutcome, count: usize) -> PendingExecutionResults {
        // If the submission is a repeat that was not compared with its original, the original may have fewer operations. Then the log may
        // end before `count` operations, and the request must not wait for indexes beyond the commit index.
        let last = if outcome.not_compared {
            self.core.published().commit_index.0.max(outcome.first_index)
        } else {
            u64::MAX
        };
        let indexes = (outcome.first_index..)
            .take(count)
            .map(|index| OperationIndex(index.min(last)));
        indexes
            .map(|index| (index, self.results.wait_for(index)))
            .collect()
    }

    async fn take_results(
        &self,
        outcome: &mut v1::SubmissionOutcome,
        awaited: PendingExecutionResults,
        space: &mut usize,
        origin: &RequestCallerInfo,
    ) -> Result<(), Status> {
        let mut results = Vec::with_capacity(awaited.len());
        let mut first_not_executed = None;
        for (index, result) in awaited {
            let executed = self.await_result(index, result, origin).await?;
            // Without the comparison, only the first operation is known to be this client's. The results of the others stay hidden.
            let is_own = !outcome.not_compared || results.is_empty();
            let OperationExecutionOutcome {
                result,
                skipped,
                not_executed,
            } = if is_own {
                executed
            } else {
                OperationExecutionOutcome::default()
            };
            let result = result.and_then(|result| take_if_fits(result, space));
            if let Some(cause) = not_executed {
                first_not_executed.get_or_insert((index, cause));
            }
            results.push(v1::ExecutionResult {
                result_available: result.is_some(),
                result: result.unwrap_or_default(),
                skipped,
            });
        }
        outcome.results = results;
        first_not_executed.map_or(Ok(()), |(index, cause)| {
            Err(rejection::not_executed(index, cause))
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn encoded_results_stay_within_the_bound() {
        for (operations, bytes) in [(200_000, 16), (100, 64 << 10), (524_288, 0)] {
            let mut space = space_for_results(operations).unwrap();
            let data = Bytes::from(vec![7; bytes]);
            let results = (0..operations).map(|_| {
                let result = take_if_fits(data.clone(), &mut space);
                v1::ExecutionResult {
                    result_available: result.is_some(),
                    result: result.unwrap_or_default(),
                    skipped: Some(false),
                }
            });
            let outcome = v1::SubmissionOutcome {
                results: results.collect(),
                ..Default::default()
            };
            assert!(outcome.results[0].result_available);
            assert!(outcome.encoded_len() <= RESULT_BYTES_MAX, "{operations}");
        }
        assert!(space_for_results(524_289).is_err());
    }
}
