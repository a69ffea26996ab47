//! `SubmitClientRequest` and `OpenSession`: a single proposal each. If this node has just lost leadership, they follow the new leader.

use raftlog_access::PrefixAccessLimits;
use raftlog_core::{CommittedProposal, Proposal, ProposalRejection};
use raftlog_proto::v1::{self, operations_client::OperationsClient};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{AppendPermit, AppendRpcRequest, RejectedSubmissions};
use crate::grpc::forward::ForwardedAuthRequirement;
use crate::grpc::limits::MemoryReservation;
use crate::grpc::{operation, rejection};
use crate::handle::{PLACEHOLDER_ID, ProposalResults};
use crate::replicator::results::OperationExecutionOutcome;

impl AppendRpcRequest for v1::SubmitClientRequestRequest {
    type Response = v1::SubmitClientRequestResponse;
    const METHOD: &'static str = "SubmitClientRequest";

    fn check(&mut self) -> Result<(usize, usize), Status> {
        self.operation = operation::unshared(&self.operation);
        operation::check(&self.operation, &self.client_id)?;
        operation::wait_for(self.wait_for)?;
        Ok((1, self.operation.len()))
    }

    fn client_id(&self) -> &str {
        &self.client_id
    }

    async fn propose(
        self,
        permit: AppendPermit<'_>,
        reservation: MemoryReservation,
    ) -> Result<Self::Response, Status> {
        let service = permit.service;
        let origin = permit.origin;
        let data = self.operation.clone();
        let client_id = self.client_id.as_str().into();
        let operation = operation::checked(data, &client_id, self.sequence, self.acknowledged_through)?;
        let responses =
            permit.submit::<Self>([Proposal::plain(PLACEHOLDER_ID, operation)].into(), reservation);
        let committed = match responses.await?.and_then(single_result) {
            Ok(committed) => committed,
            Err(ProposalRejection::NotLeader { leader: Some(leader) }) if !origin.is_forwarded => {
                // The reservation has ended with the core's response.
                let reservation = service.limits.try_reserve(1, self.operation.len());
                let _reservation = reservation.ok_or_else(rejection::backpressure)?;
                return Box::pin(service.forward(self, &leader, origin)).await;
            }
            Err(rejected) => return Err(permit.rejected(rejected)),
        };
        let OperationExecutionOutcome { result, skipped, .. } = match self.wait_for() {
            v1::WaitFor::Committed => OperationExecutionOutcome::default(),
            v1::WaitFor::Executed => service.result(committed.operation_index, origin).await?,
        };
        Ok(v1::SubmitClientRequestResponse {
            index: committed.operation_index.0,
            term: committed.term.0,
            leader_node: service.config.node,
            leader_address: service.config.client_address.clone(),
            result_available: result.is_some(),
            result: result.unwrap_or_default(),
            not_compared: committed.not_compared,
            skipped,
        })
    }

    async fn forward(
        request: Request<Self>,
        mut leader: OperationsClient<Channel>,
    ) -> Result<Response<Self::Response>, Status> {
        leader.submit_client_request(request).await
    }
}

impl AppendRpcRequest for v1::OpenSessionRequest {
    type Response = v1::OpenSessionResponse;
    const METHOD: &'static str = "OpenSession";

    fn check(&mut self) -> Result<(usize, usize), Status> {
        Ok((0, 0))
    }

    fn restrict(&mut self, _: &PrefixAccessLimits) -> Result<RejectedSubmissions, Status> {
        Ok(RejectedSubmissions::new())
    }

    fn client_id(&self) -> &'static str {
        ""
    }

    fn auth_requirement(&self) -> ForwardedAuthRequirement {
        ForwardedAuthRequirement::Identity
    }

    async fn propose(
        self,
        permit: AppendPermit<'_>,
        reservation: MemoryReservation,
    ) -> Result<Self::Response, Status> {
        let responses = permit.submit::<Self>([Proposal::open_session(PLACEHOLDER_ID)].into(), reservation);
        match responses.await?.and_then(single_result) {
            Ok(opened) => {
                let client_id = opened.session_id();
                permit.reserve_session(&client_id);
                Ok(v1::OpenSessionResponse { client_id })
            }
            Err(ProposalRejection::NotLeader { leader: Some(leader) }) if !permit.origin.is_forwarded => {
                permit.service.forward(self, &leader, permit.origin).await
            }
            Err(rejected) => Err(rejection::proposal(rejected)),
        }
    }

    async fn forward(
        request: Request<Self>,
        mut leader: OperationsClient<Channel>,
    ) -> Result<Response<Self::Response>, Status> {
        leader.open_session(request).await
    }
}

fn single_result(mut responses: ProposalResults) -> Result<CommittedProposal, ProposalRejection> {
    responses.pop().expect("each proposal has an answer")
}
