//! A worker survives every transient failure, and ends at a rejection.

use std::time::Duration;

use raftlog_proto::v1::{self, consumers_server::Consumers};
use raftlog_proto::{error, reason};
use serde_json::json;
use tonic::{Code, Request, Response, Status};

use super::server::MockSdkNode;
use super::{SdkScenarioFixture, assert_has, workers};

pub(super) async fn run_scenarios(stage: &SdkScenarioFixture) {
    let says = |code, reason| error::status(code, reason, "the scenario says so");
    let mut passing = vec![
        Status::unavailable("the connection broke"),
        says(Code::Unavailable, reason::NO_LEADER),
        says(Code::Unavailable, reason::NO_REPLICATOR),
        says(Code::ResourceExhausted, reason::BACKPRESSURE),
        says(Code::Unavailable, reason::FORWARD_BROKEN),
        says(Code::FailedPrecondition, "A_LATER_REASON"),
        // A gateway whose authorizer is down.
        Status::unauthenticated(""),
        Status::permission_denied(""),
        error::no_longer_held(5, "the scenario says so"),
    ];
    for (rejection, reason) in [
        (says(Code::PermissionDenied, reason::FORBIDDEN), reason::FORBIDDEN),
        (
            says(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE),
            reason::FEATURE_UNAVAILABLE,
        ),
    ] {
        let pulls = passing.drain(..).chain([rejection]);
        stage.begin(reason).pulls.extend(pulls);
        let call = workers::consume("refused", reason, 1, Duration::from_secs(30));
        assert_has(&stage.call(call).await, &json!({"error": reason}));
    }
}

type MockRpcResult<T> = Result<Response<T>, Status>;

fn unused<T>() -> MockRpcResult<T> {
    Err(Status::internal(
        "a worker without leases only declares and pulls",
    ))
}

#[tonic::async_trait]
impl Consumers for MockSdkNode {
    async fn declare_consumer(
        &self,
        _: Request<v1::DeclareConsumerRequest>,
    ) -> MockRpcResult<v1::DeclareConsumerResponse> {
        Ok(Response::new(v1::DeclareConsumerResponse::default()))
    }

    async fn pull(&self, _: Request<v1::PullRequest>) -> MockRpcResult<v1::PullResponse> {
        let rejection = self.state()?.pulls.pop_front();
        Err(rejection.unwrap_or_else(|| {
            error::status(Code::NotFound, reason::NO_SUCH_CONSUMER, "a pull after a refusal")
        }))
    }

    async fn get_consumer(
        &self,
        _: Request<v1::GetConsumerRequest>,
    ) -> MockRpcResult<v1::GetConsumerResponse> {
        unused()
    }

    async fn list_consumers(
        &self,
        _: Request<v1::ListConsumersRequest>,
    ) -> MockRpcResult<v1::ListConsumersResponse> {
        unused()
    }

    async fn delete_consumer(
        &self,
        _: Request<v1::DeleteConsumerRequest>,
    ) -> MockRpcResult<v1::DeleteConsumerResponse> {
        unused()
    }

    async fn acknowledge(
        &self,
        _: Request<v1::AcknowledgeRequest>,
    ) -> MockRpcResult<v1::AcknowledgeResponse> {
        unused()
    }

    async fn list_queues(&self, _: Request<v1::ListQueuesRequest>) -> MockRpcResult<v1::ListQueuesResponse> {
        unused()
    }

    async fn retry_queues(
        &self,
        _: Request<v1::RetryQueuesRequest>,
    ) -> MockRpcResult<v1::RetryQueuesResponse> {
        unused()
    }

    async fn drop_operations(
        &self,
        _: Request<v1::DropOperationsRequest>,
    ) -> MockRpcResult<v1::DropOperationsResponse> {
        unused()
    }

    async fn pause_consumer(
        &self,
        _: Request<v1::PauseConsumerRequest>,
    ) -> MockRpcResult<v1::PauseConsumerResponse> {
        unused()
    }

    async fn resume_consumer(
        &self,
        _: Request<v1::ResumeConsumerRequest>,
    ) -> MockRpcResult<v1::ResumeConsumerResponse> {
        unused()
    }

    async fn redeliver(&self, _: Request<v1::RedeliverRequest>) -> MockRpcResult<v1::RedeliverResponse> {
        unused()
    }

    async fn reset_consumer(
        &self,
        _: Request<v1::ResetConsumerRequest>,
    ) -> MockRpcResult<v1::ResetConsumerResponse> {
        unused()
    }
}
