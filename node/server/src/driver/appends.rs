//! The requests of `Append` that are in the core, which answers their submissions one by one and in any order.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::grpc::limits::Reservation;
use crate::handle::AppendResults;
use raftlog_core::{Append, Committed, Refusal, RequestId};

/// The requests by the ID of their last submission. Their reservations bound them.
#[derive(Default)]
pub(super) struct Appends(BTreeMap<RequestId, Pending>);

struct Pending {
    first: RequestId,
    results: AppendResults,
    missing: usize,
    answer: oneshot::Sender<AppendResults>,
    _reservation: Reservation,
}

impl Appends {
    /// Waits for the answers to a request, whose submissions have consecutive IDs.
    pub(super) fn begin(
        &mut self,
        request: &[Append],
        reservation: Reservation,
        answer: oneshot::Sender<AppendResults>,
    ) {
        let (first, last) = request
            .first()
            .zip(request.last())
            .expect("a request has a submission");
        let pending = Pending {
            first: first.id,
            // Each is replaced by its answer.
            results: vec![Err(Refusal::LeadershipLost); request.len()],
            missing: request.len(),
            answer,
            _reservation: reservation,
        };
        self.0.insert(last.id, pending);
    }

    /// Takes the only answer to a submission. The last of a request answers its caller.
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
            let _ = pending.answer.send(pending.results);
        }
    }
}
