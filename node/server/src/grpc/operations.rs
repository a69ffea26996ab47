//! The state and the helpers that the methods of the service Operations share: they route a request to the leader, and wait for the
//! execution of an operation. The methods themselves are in `methods`.

use std::sync::Arc;

use raftlog_access::AccessGuard;
use raftlog_access::status::StatusRedaction;
use raftlog_core::{LeaderInfo, NodeInput, NodeRole};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::NotExecutedReason;
use tokio::sync::{oneshot, watch};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::config::NodeServerConfig;
use crate::grpc::deadline::until;
use crate::grpc::forward::{LeaderForwarder, RequestForwardingContext};
use crate::grpc::limits::RequestMemoryLimits;
use crate::grpc::member_status::MemberStatusClient;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::query_forward::StateMachineQueryForwarder;
use crate::grpc::rejection;
use crate::handle::NodeCoreHandle;
use crate::lifecycle::ShutdownTokens;
use crate::replicator::results::{ExecutionResultWaiters, OperationExecutionOutcome};
use crate::replicator::schedule_outcomes::ScheduleOutcomeReader;
use crate::telemetry::lines::{ForwardToLeaderLogLine, RateLimitedRequestLogs, SubmitReceivedLogLine};
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::prefix_warnings::PrefixConditionWarningLimiter;

/// The implementation of the service Operations. Clones share its state.
#[derive(Clone)]
pub(crate) struct OperationsService {
    pub(crate) config: Arc<NodeServerConfig>,
    pub(crate) core: NodeCoreHandle,
    pub(crate) forwarder: Arc<LeaderForwarder>,
    pub(crate) members: Arc<MemberStatusClient>,
    pub(crate) queries: Arc<StateMachineQueryForwarder>,
    pub(crate) limits: RequestMemoryLimits,
    pub(crate) metrics: NodeMetrics,
    pub(crate) request_logs: RateLimitedRequestLogs,
    pub(crate) prefix_warnings: PrefixConditionWarningLimiter,
    pub(crate) executed: watch::Receiver<OperationIndex>,
    pub(crate) results: ExecutionResultWaiters,
    pub(crate) schedule_outcomes: Arc<ScheduleOutcomeReader>,
    pub(crate) lifecycle: ShutdownTokens,
    pub(crate) guard: AccessGuard,
}

/// The node that processes a request.
pub(crate) enum LocalOrLeaderRoute {
    ThisNode,
    Leader(LeaderInfo),
}

impl OperationsService {
    /// The node that processes a request now. A forwarded request is not forwarded again.
    pub(crate) fn route(&self, is_forwarded: bool) -> Result<LocalOrLeaderRoute, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, NodeRole::Leader) => Ok(LocalOrLeaderRoute::ThisNode),
            (Some(leader), _) if !is_forwarded && leader.member_id != status.member_id => {
                Ok(LocalOrLeaderRoute::Leader(leader.clone()))
            }
            (leader, _) => Err(rejection::no_leader(leader.as_ref())),
        }
    }

    pub(crate) fn origin<T>(&self, request: &Request<T>) -> Result<RequestCallerInfo, Status> {
        let origin = RequestCallerInfo::of(request, self.core.published().member_id);
        origin.inspect_err(|status| self.metrics.rejected(status))
    }

    /// What the caller does not learn about the executor, whose error may quote the operation of another client.
    pub(crate) fn redaction_for(&self, origin: &RequestCallerInfo) -> StatusRedaction {
        self.guard.redaction_for(origin.identity.as_ref())
    }

    /// Logs that this node has received a call of `method`.
    pub(crate) fn log(&self, method: &'static str) {
        self.request_logs.submit.log(SubmitReceivedLogLine {
            node: self.config.node,
            method,
        });
    }

    /// The connection to the leader, and the request to forward on it.
    pub(crate) fn to_leader<T>(
        &self,
        message: T,
        hop: RequestForwardingContext<'_>,
    ) -> Result<(Channel, Request<T>), Status> {
        self.request_logs.forward.log(ForwardToLeaderLogLine {
            node: self.config.node,
            leader: hop.leader.node,
        });
        self.metrics.forwards.inc();
        let connection = self.forwarder.connection(hop.leader)?;
        let request = self.forwarder.request(message, hop, connection.uses_tls())?;
        Ok((connection.channel, request))
    }

    /// The result of a committed operation, once this node's replicator has executed it.
    pub(crate) async fn result(
        &self,
        index: OperationIndex,
        origin: &RequestCallerInfo,
    ) -> Result<OperationExecutionOutcome, Status> {
        let outcome = self
            .await_result(index, self.results.wait_for(index), origin)
            .await?;
        self.check_not_parked(index, &outcome)?;
        Ok(outcome)
    }

    /// Fails if the operation was parked or dropped, or may have been. A skipped operation passes, because the responses of these calls can
    /// report a skip.
    pub(crate) fn check_not_parked(
        &self,
        index: OperationIndex,
        outcome: &OperationExecutionOutcome,
    ) -> Result<(), Status> {
        match outcome.not_executed {
            None | Some(NotExecutedReason::Skipped) => Ok(()),
            Some(NotExecutedReason::Unknown) if !self.results.may_park() => Ok(()),
            Some(cause) => Err(rejection::not_executed(index, cause)),
        }
    }

    /// Like [`Self::result`], after [`ExecutionResultWaiters::wait_for`] has returned `result`.
    pub(crate) async fn await_result(
        &self,
        index: OperationIndex,
        result: Option<oneshot::Receiver<OperationExecutionOutcome>>,
        origin: &RequestCallerInfo,
    ) -> Result<OperationExecutionOutcome, Status> {
        let Some(result) = result else {
            let why = "too many results are outstanding, as the executor of this node is far behind";
            return Err(rejection::maybe_executed(index, why));
        };
        match until(origin.execution_deadline(), result).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => Err(rejection::maybe_executed(index, "this node is stopping")),
            None => {
                let replicator = &self.core.published().replicator;
                Err(rejection::not_executed_in_time(
                    index,
                    &self.config.replicator_name,
                    replicator,
                    self.redaction_for(origin),
                ))
            }
        }
    }

    /// Waits until this node's replicator has executed the operation `index`.
    pub(crate) async fn wait_until_executed(&self, index: OperationIndex) -> Result<(), Status> {
        self.core.input(NodeInput::ExecutionAwaited).await;
        let mut executed = self.executed.clone();
        match executed.wait_for(|&executed| executed >= index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(rejection::maybe_executed(index, "this node is stopping")),
        }
    }

    /// The response to a call, which is counted if it failed.
    pub(crate) fn respond<T>(&self, result: Result<T, Status>) -> Result<Response<T>, Status> {
        result
            .map(Response::new)
            .inspect_err(|status| self.metrics.rejected(status))
    }
}
