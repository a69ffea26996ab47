//! Submissions with subjects, headers and conditions share `Append` requests.

use raftlog_proto::v1::{AppendRequest, AppendResponse, AppendSubmission};
use tonic::{Request, Response, Status};

use super::{BatchableSubmission, Content};
use crate::{
    append::{AppendError, Appended, condition_bytes, operation_bytes, outcome},
    client::{WaitFor, wire_wait_for},
    connection::{GrpcConnection, operations},
};

/// Added for each header, so that a message is full before it has [`raftlog_proto::APPEND_HEADERS_MAX`] of them.
const HEADER_BYTES: usize = 16;

/// A node leaves out results beyond 3 MiB in a response. From this size on, a missing result may be one of those.
const NEARLY_FULL_BYTES: usize = 2 << 20;

impl Content for AppendSubmission {
    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(condition_bytes);
        self.operations
            .iter()
            .map(|operation| operation_bytes(operation) + HEADER_BYTES * operation.headers.len())
            .chain(conditions)
            .sum()
    }
}

impl BatchableSubmission for AppendSubmission {
    type Request = AppendRequest;
    type Response = AppendResponse;
    type Final = Result<Appended, AppendError>;

    fn request(
        client_id: String,
        acknowledged_through: u64,
        wait_for: WaitFor,
        submissions: impl ExactSizeIterator<Item = (u64, Self)>,
    ) -> AppendRequest {
        let in_session = |number| if client_id.is_empty() { 0 } else { number };
        let submissions = submissions.map(|(sequence, submission)| Self {
            sequence: in_session(sequence),
            ..submission
        });
        AppendRequest {
            submissions: submissions.collect(),
            acknowledged_through: in_session(acknowledged_through),
            client_id,
            wait_for: wire_wait_for(wait_for).into(),
        }
    }

    async fn send(
        channel: GrpcConnection,
        request: Request<AppendRequest>,
    ) -> Result<Response<AppendResponse>, Status> {
        operations(channel).append(request).await
    }

    fn leader_address(response: &AppendResponse) -> &str {
        &response.leader_address
    }

    fn outcomes(mut response: AppendResponse) -> impl FnMut(u64) -> Result<Self::Final, Option<Status>> {
        let results = response.outcomes.iter().flat_map(|outcome| &outcome.results);
        let is_nearly_full = results.map(|it| it.result.len()).sum::<usize>() >= NEARLY_FULL_BYTES;
        let mut outcomes = std::mem::take(&mut response.outcomes).into_iter();
        move |_| {
            let outcome = outcomes.next().ok_or(None)?;
            if is_nearly_full && outcome.results.iter().any(|it| !it.result_available) {
                let message = "the response had no room for its results";
                return Err(Some(outcome::without_results(outcome.first_index, message)));
            }
            outcome::read(outcome, &response).map_err(Some)
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::{APPEND_HEADERS_MAX, v1::NewOperation};

    use super::*;
    use crate::{client::batches::Queue, sequences::Sequences};

    #[test]
    fn shared_request_stays_within_the_limit_on_headers() {
        let operation = NewOperation {
            data: "x".into(),
            headers: ('a'..='p')
                .map(|name| (name.to_string(), String::new()))
                .collect(),
            ..NewOperation::default()
        };
        let submission = AppendSubmission {
            operations: vec![operation; 64],
            ..AppendSubmission::default()
        };
        let mut queue = Queue::default();
        for caller in 0..200 {
            queue.push(submission.clone(), caller, |_| false);
        }
        let taken = queue.take(&mut Sequences::new(1), |_| false).len();
        assert!(taken > 1 && taken * 64 * 16 <= APPEND_HEADERS_MAX, "{taken}");
    }
}
