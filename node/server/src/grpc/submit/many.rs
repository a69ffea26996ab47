//! `SubmitMany`: independent operations of a session in one message.

use bytes::Bytes;
use raftlog_core::Proposal;
use raftlog_proto::v1::{self, operations_client::OperationsClient};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::permit::RequestProposals;
use super::{AppendPermit, AppendRpcRequest};
use crate::grpc::limits::MemoryReservation;
use crate::grpc::{operation, rejection};
use crate::handle::PLACEHOLDER_ID;

/// Maximum number of operations in a message.
const OPERATIONS_MAX: usize = 1_024;
/// Maximum bytes of operations in a message.
const OPERATION_BYTES_MAX: usize = 4 << 20;

impl AppendRpcRequest for v1::SubmitManyRequest {
    type Response = v1::SubmitManyResponse;
    const METHOD: &'static str = "SubmitMany";
    const WAITS_FOR_QUEUE: bool = true;

    fn check(&mut self) -> Result<(usize, usize), Status> {
        check(self)
    }

    fn client_id(&self) -> &str {
        &self.client_id
    }

    async fn propose(
        mut self,
        permit: AppendPermit<'_>,
        reservation: MemoryReservation,
    ) -> Result<Self::Response, Status> {
        let service = permit.service;
        let client_id = self.client_id.into();
        let count = self.operations.len();
        let mut response = v1::SubmitManyResponse {
            sequences: Vec::with_capacity(count),
            indexes: Vec::with_capacity(count),
            leader_node: service.config.node,
            leader_address: service.config.client_address.clone(),
            ..v1::SubmitManyResponse::default()
        };
        let mut proposals = RequestProposals::with_capacity(count);
        // The operations are copied into one buffer. Otherwise the log would keep the whole message in memory, which may be longer.
        let mut all = Bytes::from(self.operations.concat());
        let mut each = self
            .operations
            .into_iter()
            .map(move |data| all.split_to(data.len()));
        self.sequences.retain(|&sequence| {
            let data = each.next().expect("each sequence has an operation");
            match operation::checked(data, &client_id, sequence, self.acknowledged_through) {
                Ok(operation) => {
                    proposals.push(Proposal::plain(PLACEHOLDER_ID, operation));
                    true
                }
                Err(status) => {
                    response.refused.push(rejected_operation(sequence, &status));
                    false
                }
            }
        });
        drop(each);
        let responses = permit.submit::<Self>(proposals, reservation).await?;
        for (sequence, answer) in self
            .sequences
            .into_iter()
            .zip(responses.map_err(rejection::proposal)?)
        {
            match answer {
                Ok(committed) => {
                    response.sequences.push(sequence);
                    response.indexes.push(committed.operation_index.0);
                    if committed.not_compared {
                        response.not_compared.push(committed.operation_index.0);
                    }
                    response.term = committed.term.0;
                }
                Err(rejected) => {
                    let status = permit.rejected(rejected);
                    service.metrics.rejected(&status);
                    response.refused.push(rejected_operation(sequence, &status));
                }
            }
        }
        Ok(response)
    }

    async fn forward(
        request: Request<Self>,
        mut leader: OperationsClient<Channel>,
    ) -> Result<Response<Self::Response>, Status> {
        leader.submit_many(request).await
    }
}

fn check(request: &v1::SubmitManyRequest) -> Result<(usize, usize), Status> {
    let v1::SubmitManyRequest {
        client_id,
        operations,
        sequences,
        ..
    } = request;
    let bytes: usize = operations.iter().map(Bytes::len).sum();
    let why = if client_id.is_empty() {
        "SubmitMany needs a session: open a session, and give its client_id".to_owned()
    } else if operations.is_empty() || operations.len() > OPERATIONS_MAX {
        format!(
            "the message has {} operations: 1 to {OPERATIONS_MAX} are allowed",
            operations.len()
        )
    } else if sequences.len() != operations.len() {
        format!(
            "the message has {} operations and {} sequences: give a sequence for each",
            operations.len(),
            sequences.len()
        )
    } else if bytes > OPERATION_BYTES_MAX {
        format!("the message has {bytes} bytes of operations; the maximum is {OPERATION_BYTES_MAX}")
    } else {
        return Ok((operations.len(), bytes));
    };
    Err(operation::invalid(why))
}

fn rejected_operation(sequence: u64, status: &Status) -> v1::RefusedOperation {
    v1::RefusedOperation {
        sequence,
        code: status.code().into(),
        message: status.message().to_owned(),
        details: status.details().to_vec().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_a_session_and_a_sequence_for_each_operation() {
        let request =
            |client_id: &str, operations: usize, sequences: usize, bytes: usize| v1::SubmitManyRequest {
                client_id: client_id.to_owned(),
                operations: vec![vec![7; bytes].into(); operations],
                sequences: vec![1; sequences],
                ..v1::SubmitManyRequest::default()
            };
        assert!(check(&request("me", 1, 1, 1)).is_ok());
        assert!(check(&request("me", OPERATIONS_MAX, OPERATIONS_MAX, 4_096)).is_ok());
        for (case, why) in [
            (request("", 1, 1, 1), "session"),
            (request("me", 0, 0, 1), "0 operations"),
            (
                request("me", OPERATIONS_MAX + 1, OPERATIONS_MAX + 1, 1),
                "1025 operations",
            ),
            (request("me", 2, 1, 1), "2 operations and 1 sequences"),
            (request("me", 5, 5, 1 << 20), "the maximum is 4194304"),
        ] {
            let status = check(&case).unwrap_err();
            assert!(status.message().contains(why), "{why}: {status:?}");
        }
    }
}
