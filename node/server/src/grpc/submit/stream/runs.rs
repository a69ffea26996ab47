//! Puts the results of a stream's operations back into the stream's order, and joins their indexes into runs.

use std::collections::BTreeMap;

use raftlog_core::{CommittedProposal, ProposalRejection};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::v1::IndexRun;

use crate::handle::{AppendStreamResults, ProposalResults};

/// The results that arrived before the results of earlier operations.
#[derive(Debug, Default)]
pub(crate) struct AppendResultReorderBuffer {
    /// Position in the stream of the next result to return.
    next: u64,
    /// The results of each batch, by the position of its first operation in the stream.
    early: BTreeMap<u64, ProposalResults>,
}

/// The results that are next in the stream's order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OrderedAppendStreamResults {
    pub(crate) runs: Vec<IndexRun>,
    /// The indexes in `runs` that are returned for a repeated sequence, where the leader has not compared the repeated data with the
    /// original.
    pub(crate) not_compared: Vec<u64>,
    /// The highest index in `runs`.
    pub(crate) highest: OperationIndex,
    /// The term of the last result.
    pub(crate) term: Term,
    /// The rejection of the operation that follows those in `runs`. The results after it are left out.
    pub(crate) failed: Option<ProposalRejection>,
}

impl AppendResultReorderBuffer {
    /// Adds results.
    pub(crate) fn insert(&mut self, taken: AppendStreamResults) {
        self.early.insert(taken.position, taken.results);
    }

    /// Removes and returns the results that are next in the stream's order.
    pub(crate) fn take_ready(&mut self) -> OrderedAppendStreamResults {
        let mut ready = OrderedAppendStreamResults::default();
        while ready.failed.is_none()
            && let Some(results) = self.early.remove(&self.next)
        {
            self.next += results.len() as u64;
            ready.add_all(&results);
        }
        ready
    }

    /// The indexes of `ready`, which was taken last, and of the committed operations that follow it in the stream.
    pub(crate) fn committed_from(&self, ready: &OrderedAppendStreamResults) -> Vec<IndexRun> {
        let mut known = ready.clone();
        let mut next = self.next;
        while known.failed.is_none()
            && let Some(results) = self.early.get(&next)
        {
            next += results.len() as u64;
            known.add_all(results);
        }
        known.runs
    }
}

impl OrderedAppendStreamResults {
    /// Adds results up to the first failure.
    fn add_all(&mut self, results: &ProposalResults) {
        for result in results {
            match result {
                Ok(committed) => self.add(committed),
                Err(rejection) => {
                    self.failed = Some(rejection.clone());
                    return;
                }
            }
        }
    }

    fn add(&mut self, committed: &CommittedProposal) {
        let index = committed.operation_index;
        self.highest = self.highest.max(index);
        self.term = committed.term;
        self.not_compared
            .extend(committed.not_compared.then_some(index.0));
        extend(&mut self.runs, index.0);
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = u64> {
        indexes(&self.runs)
    }

    /// The indexes that meet a condition.
    pub(crate) fn runs_where(&self, holds: impl Fn(u64) -> bool) -> Vec<IndexRun> {
        let mut runs = Vec::new();
        for index in self.indexes().filter(|index| holds(*index)) {
            extend(&mut runs, index);
        }
        runs
    }
}

/// The indexes before `first` in the order of the stream, and those from there on.
pub(crate) fn split_at(runs: &[IndexRun], first: OperationIndex) -> (Vec<IndexRun>, Vec<IndexRun>) {
    let mut before = Vec::new();
    let mut rest = Vec::new();
    for index in indexes(runs) {
        let is_before = rest.is_empty() && index != first.0;
        extend(if is_before { &mut before } else { &mut rest }, index);
    }
    (before, rest)
}

fn indexes(runs: &[IndexRun]) -> impl Iterator<Item = u64> {
    runs.iter()
        .flat_map(|run| run.first_index..run.first_index + run.count)
}

fn extend(runs: &mut Vec<IndexRun>, index: u64) {
    match runs.last_mut() {
        Some(run) if run.first_index + run.count == index => run.count += 1,
        _ => runs.push(IndexRun {
            first_index: index,
            count: 1,
        }),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::LogIndex;
    use raftlog_time::UnixMicros;

    use super::*;

    fn committed(position: u64, index: u64) -> AppendStreamResults {
        let result = Ok(CommittedProposal {
            operation_index: OperationIndex(index),
            log_index: LogIndex(index),
            term: Term(2),
            not_compared: false,
            time: UnixMicros(0),
        });
        let results = [result].into();
        AppendStreamResults { position, results }
    }

    fn run(first_index: u64, count: u64) -> IndexRun {
        IndexRun { first_index, count }
    }

    #[test]
    fn consecutive_indexes_form_one_run_in_any_order_of_arrival() {
        let mut reorder = AppendResultReorderBuffer::default();
        for at in [2, 1, 0, 3] {
            reorder.insert(committed(at, 10 + at));
        }
        let ready = reorder.take_ready();
        assert_eq!(
            (ready.runs, ready.highest, ready.term),
            (vec![run(10, 4)], OperationIndex(13), Term(2))
        );
        // A duplicate that was appended long ago breaks the run.
        reorder.insert(committed(4, 3));
        reorder.insert(committed(5, 14));
        reorder.insert(committed(7, 16));
        assert_eq!(reorder.take_ready().runs, [run(3, 1), run(14, 1)]);
        assert_eq!(reorder.take_ready(), OrderedAppendStreamResults::default());
        reorder.insert(committed(6, 15));
        assert_eq!(reorder.take_ready().runs, [run(15, 2)]);
    }

    #[test]
    fn committed_operations_are_known_before_they_are_taken() {
        let mut reorder = AppendResultReorderBuffer::default();
        reorder.insert(committed(0, 10));
        let ready = reorder.take_ready();
        assert_eq!(reorder.committed_from(&ready), [run(10, 1)]);
        for at in [1, 2, 4] {
            reorder.insert(committed(at, 10 + at));
        }
        assert_eq!(reorder.committed_from(&ready), [run(10, 3)], "3 is missing");
        reorder.insert(AppendStreamResults {
            position: 3,
            results: [Err(ProposalRejection::LeadershipLost)].into(),
        });
        assert_eq!(reorder.committed_from(&ready), [run(10, 3)], "3 has failed");
        let ready = reorder.take_ready();
        assert_eq!(ready.runs, [run(11, 2)], "nothing was removed");
        assert_eq!(reorder.committed_from(&ready), [run(11, 2)]);
    }

    #[test]
    fn results_end_at_the_first_failure() {
        let mut reorder = AppendResultReorderBuffer::default();
        let mut batch = committed(0, 1);
        batch.results.push(Err(ProposalRejection::DiskFull));
        batch.results.extend(committed(2, 2).results);
        reorder.insert(batch);
        reorder.insert(committed(3, 3));
        let ready = reorder.take_ready();
        assert_eq!(
            (ready.runs, ready.failed),
            (vec![run(1, 1)], Some(ProposalRejection::DiskFull))
        );
    }
}
