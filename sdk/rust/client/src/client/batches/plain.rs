//! Operations without subject and headers share `SubmitMany` requests.

use bytes::Bytes;
use raftlog_proto::v1::{SubmitManyRequest, SubmitManyResponse};
use tonic::{Code, Request, Response, Status};

use super::BatchableSubmission;
use crate::{
    client::{Committed, WaitFor},
    connection::GrpcConnection,
    connection::operations,
};

impl BatchableSubmission for Bytes {
    type Request = SubmitManyRequest;
    type Response = SubmitManyResponse;
    type Final = Committed;

    fn request(
        client_id: String,
        acknowledged_through: u64,
        wait_for: WaitFor,
        submissions: impl ExactSizeIterator<Item = (u64, Self)>,
    ) -> SubmitManyRequest {
        assert_eq!(wait_for, WaitFor::Committed, "SubmitMany has no results");
        let (sequences, operations) = submissions.unzip();
        SubmitManyRequest {
            client_id,
            acknowledged_through,
            operations,
            sequences,
        }
    }

    async fn send(
        channel: GrpcConnection,
        request: Request<SubmitManyRequest>,
    ) -> Result<Response<SubmitManyResponse>, Status> {
        operations(channel).submit_many(request).await
    }

    fn leader_address(response: &SubmitManyResponse) -> &str {
        &response.leader_address
    }

    fn outcomes(response: SubmitManyResponse) -> impl FnMut(u64) -> Result<Committed, Option<Status>> {
        let sequences = response.sequences.iter().copied();
        let mut indexes: Vec<(u64, u64)> = sequences.zip(response.indexes.iter().copied()).collect();
        indexes.sort_unstable();
        move |sequence| {
            let found = indexes.binary_search_by_key(&sequence, |&(sequence, _)| sequence);
            let Some(&(_, index)) = found.ok().and_then(|at| indexes.get(at)) else {
                let rejected = response
                    .refused
                    .iter()
                    .find(|rejected| rejected.sequence == sequence);
                return Err(rejected.map(|rejected| {
                    let code = Code::from_i32(rejected.code);
                    Status::with_details(code, rejected.message.clone(), rejected.details.clone())
                }));
            };
            Ok(Committed {
                index,
                term: response.term,
                leader_node: response.leader_node,
                leader_address: response.leader_address.clone(),
                result: None,
            })
        }
    }
}
