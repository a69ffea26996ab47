//! The state and the helpers that the methods of the service Operations share: they route a request to the leader, and wait for the
//! execution of an operation. The methods themselves are in `methods`.

use std::sync::Arc;

use raftlog_access::AccessGuard;
use raftlog_core::{Input, Leader, Role};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::NotExecutedReason;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::config::Config;
use crate::grpc::deadline::until;
use crate::grpc::forward::{Forwarder, Hop};
use crate::grpc::limits::Limits;
use crate::grpc::member_status::MemberStatuses;
use crate::grpc::origin::Origin;
use crate::grpc::query_forward::QueryForwarder;
use crate::grpc::refusal;
use crate::handle::Handle;
use crate::lifecycle::Lifecycle;
use crate::replicator::results::{Outcome, Results};
use crate::telemetry::lines::{Forward, Stories, Submit};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::prefix_warnings::PrefixWarnings;

/// The implementation of the service Operations. Clones share its state.
#[derive(Clone)]
pub(crate) struct OperationsService {
    pub(crate) config: Arc<Config>,
    pub(crate) core: Handle,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) members: Arc<MemberStatuses>,
    pub(crate) queries: Arc<QueryForwarder>,
    pub(crate) limits: Limits,
    pub(crate) metrics: Metrics,
    pub(crate) stories: Stories,
    pub(crate) prefix_warnings: PrefixWarnings,
    pub(crate) executed: watch::Receiver<OperationIndex>,
    pub(crate) results: Results,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) guard: AccessGuard,
}

/// The node that processes a request.
pub(crate) enum Route {
    ThisNode,
    Leader(Leader),
}

impl OperationsService {
    /// The node that processes a request now. A forwarded request is not forwarded again.
    pub(crate) fn route(&self, is_forwarded: bool) -> Result<Route, Status> {
        let status = self.core.published();
        match (&status.leader, status.role) {
            (_, Role::Leader) => Ok(Route::ThisNode),
            (Some(leader), _) if !is_forwarded && leader.member_id != status.member_id => {
                Ok(Route::Leader(leader.clone()))
            }
            (leader, _) => Err(refusal::no_leader(leader.as_ref())),
        }
    }

    pub(crate) fn origin<T>(&self, request: &Request<T>) -> Result<Origin, Status> {
        let origin = Origin::of(request, self.core.published().member_id);
        origin.inspect_err(|status| self.metrics.refused(status))
    }

    /// Logs that this node has received a call of `method`.
    pub(crate) fn log(&self, method: &'static str) {
        self.stories.submit.log(Submit {
            node: self.config.node,
            method,
        });
    }

    /// The connection to the leader, and the request to forward on it.
    pub(crate) fn to_leader<T>(&self, message: T, hop: Hop<'_>) -> Result<(Channel, Request<T>), Status> {
        self.stories.forward.log(Forward {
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
        deadline: Option<Instant>,
    ) -> Result<Outcome, Status> {
        let outcome = self
            .awaited(index, self.results.wait_for(index), deadline)
            .await?;
        self.check_not_parked(index, &outcome)?;
        Ok(outcome)
    }

    /// Fails if the operation was parked or dropped, or may have been. A skipped operation passes, because the responses of these calls can
    /// report a skip.
    pub(crate) fn check_not_parked(&self, index: OperationIndex, outcome: &Outcome) -> Result<(), Status> {
        match outcome.not_executed {
            None | Some(NotExecutedReason::Skipped) => Ok(()),
            Some(NotExecutedReason::Unknown) if !self.results.may_park() => Ok(()),
            Some(cause) => Err(refusal::not_executed(index, cause)),
        }
    }

    /// Like [`Self::result`], after [`Results::wait_for`] has returned `result`.
    pub(crate) async fn awaited(
        &self,
        index: OperationIndex,
        result: Option<oneshot::Receiver<Outcome>>,
        deadline: Option<Instant>,
    ) -> Result<Outcome, Status> {
        let Some(result) = result else {
            let why = "too many results are outstanding, as the executor of this node is far behind";
            return Err(refusal::maybe_executed(index, why));
        };
        match until(deadline, result).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => Err(refusal::maybe_executed(index, "this node is stopping")),
            None => {
                let replicator = &self.core.published().replicator;
                Err(refusal::not_executed_in_time(
                    index,
                    &self.config.replicator_name,
                    replicator,
                ))
            }
        }
    }

    /// Waits until this node's replicator has executed the operation `index`.
    pub(crate) async fn executed(&self, index: OperationIndex) -> Result<(), Status> {
        self.core.input(Input::ExecutionAwaited).await;
        let mut executed = self.executed.clone();
        match executed.wait_for(|&executed| executed >= index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(refusal::maybe_executed(index, "this node is stopping")),
        }
    }

    /// The answer to a call, which is counted if it failed.
    pub(crate) fn answer<T>(&self, result: Result<T, Status>) -> Result<Response<T>, Status> {
        result
            .map(Response::new)
            .inspect_err(|status| self.metrics.refused(status))
    }
}
