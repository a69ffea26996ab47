//! The requests that are in the core, which responds to their proposals one by one and in any order.

use std::collections::BTreeMap;

use crate::grpc::limits::MemoryReservation;
use crate::handle::{AppendStreamResults, ProposalResultSender, ProposalResults};
use raftlog_core::{CommittedProposal, ProposalRejection, RequestId};

/// The requests that wait for responses, by the ID of their last proposal. Each holds a [`MemoryReservation`], which limits their number.
#[derive(Default)]
pub(super) struct SubmitRequestTracker(BTreeMap<RequestId, PendingSubmitRequest>);

struct PendingSubmitRequest {
    first: RequestId,
    results: ProposalResults,
    /// The number of proposals that have no response from the core yet.
    missing: usize,
    recipient: ProposalResultSender,
    _reservation: MemoryReservation,
}

impl SubmitRequestTracker {
    /// Waits for the responses to `count` consecutive IDs.
    pub(super) fn begin(
        &mut self,
        first: RequestId,
        count: usize,
        reservation: MemoryReservation,
        recipient: ProposalResultSender,
    ) {
        assert!(count > 0, "a request has proposals");
        let pending = PendingSubmitRequest {
            first,
            // These are placeholders. The caller gets the results only after responses have replaced all of them.
            results: std::iter::repeat_n(Err(ProposalRejection::LeadershipLost), count).collect(),
            missing: count,
            recipient,
            _reservation: reservation,
        };
        self.0.insert(first + count as u64 - 1, pending);
    }

    /// Takes the response to a proposal, which the core gives exactly once. When a request has all its responses, they go to its caller.
    pub(super) fn complete(&mut self, id: RequestId, result: Result<CommittedProposal, ProposalRejection>) {
        let request = self.0.range_mut(id..).next();
        let Some((&last, pending)) = request.filter(|(_, pending)| pending.first <= id) else {
            return;
        };
        pending.results[usize::try_from(id - pending.first).expect("a request is bounded")] = result;
        pending.missing -= 1;
        if pending.missing == 0
            && let Some(pending) = self.0.remove(&last)
        {
            // The caller may have cancelled the request, which does not affect the submissions.
            let results = pending.results;
            match pending.recipient {
                ProposalResultSender::Call(recipient) => drop(recipient.send(results)),
                ProposalResultSender::Stream { position, reply_to } => {
                    drop(reply_to.try_send(AppendStreamResults { position, results }));
                }
            }
        }
    }
}
