//! Submissions with subjects, headers and conditions share `Append` requests.

use raftlog_proto::v1::{AppendRequest, AppendResponse, AppendSubmission};
use tonic::{Request, Response, Status};

use super::{Content, Shareable};
use crate::{
    append::{AppendError, Appended, operation_bytes, outcome},
    connection::Connection,
};

impl Content for AppendSubmission {
    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| condition.subject.len());
        self.operations
            .iter()
            .map(operation_bytes)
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
