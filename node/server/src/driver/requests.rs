//! The requests that are in the core, which answers their proposals one by one and in any order.

use std::collections::BTreeMap;

use smallvec::smallvec;

use crate::grpc::limits::Reservation;
use crate::handle::{Answers, Recipient, StreamResults};
use raftlog_core::{Committed, Refusal, RequestId};

/// The requests that wait for answers, by the ID of their last proposal. Each holds a [`Reservation`], which limits their number.
#[derive(Default)]
pub(super) struct Requests(BTreeMap<RequestId, Pending>);

struct Pending {
    first: RequestId,
    results: Answers,
    /// The number of proposals that the core has not answered yet.
    missing: usize,
    answer: Recipient,
    _reservation: Reservation,
}

impl Requests {
    /// Waits for the answers to `count` consecutive IDs.
    pub(super) fn begin(
        &mut self,
        first: RequestId,
        count: usize,
        reservation: Reservation,
        answer: Recipient,
    ) {
        assert!(count > 0, "a request has proposals");
        let pending = Pending {
            first,
            // These are placeholders. The caller gets the results only after answers have replaced all of them.
            results: smallvec![Err(Refusal::LeadershipLost); count],
            missing: count,
            answer,
            _reservation: reservation,
        };
        self.0.insert(first + count as u64 - 1, pending);
    }

    /// Takes the answer to a proposal, which the core gives exactly once. When a request has all its answers, they go to its caller.
    pub(super) fn answer(&mut self, id: RequestId, result: Result<Committed, Refusal>) {
        let request = self.0.range_mut(id..).next();
        let Some((&last, pending)) = request.filter(|(_, pending)| pending.first <= id) else {
            return;
        };
        pending.results[usize::try_from(id - pending.first).expect("a request is bounded")] = result;
        pending.missing -= 1;
        if pending.missing == 0
            && let Some(pending) = self.0.remove(&last)
        {
            // The caller may have given up, which does not affect the submissions.
            let results = pending.results;
            match pending.answer {
                Recipient::Call(answer) => drop(answer.send(results)),
                Recipient::Stream { position, answers } => {
                    drop(answers.try_send(StreamResults { position, results }));
                }
            }
        }
    }
}
