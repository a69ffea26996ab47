//! Submissions with subjects, headers and conditions share `Append` requests.

use raftlog_proto::v1::{AppendRequest, AppendResponse, AppendSubmission};
use tonic::{Request, Response, Status};

use super::{Content, Shareable};
use crate::{
    append::{AppendError, Appended, operation_bytes, outcome},
    connection::Connection,
};

/// Added for each header, so that a message is full before it has [`raftlog_proto::APPEND_HEADERS_MAX`] of them.
const HEADER_BYTES: usize = 16;

impl Content for AppendSubmission {
    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| condition.subject.len());
        self.operations
            .iter()
            .map(|operation| operation_bytes(operation) + HEADER_BYTES * operation.headers.len())
            .chain(conditions)
            .sum()
    }
}

impl Shareable for AppendSubmission {
    type Request = AppendRequest;
    type Response = AppendResponse;
    type Final = Result<Appended, AppendError>;

    fn request(
        client_id: String,
        acknowledged_through: u64,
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
            ..AppendRequest::default()
        }
    }

    async fn send(
        channel: Connection,
        request: Request<AppendRequest>,
    ) -> Result<Response<AppendResponse>, Status> {
        outcome::request(channel, request).await
    }

    fn leader_address(response: &AppendResponse) -> &str {
        &response.leader_address
    }

    fn outcomes(mut response: AppendResponse) -> impl FnMut(u64) -> Result<Self::Final, Option<Status>> {
        let mut outcomes = std::mem::take(&mut response.outcomes).into_iter();
        move |_| outcome::read(outcomes.next().ok_or(None)?, &response).map_err(Some)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::{APPEND_HEADERS_MAX, v1::NewOperation};

    use super::*;
    use crate::{batches::Queue, session::Sequences};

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
