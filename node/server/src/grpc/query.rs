//! Queries of clients: validation, timeouts, metrics, and the choice of the member that serves them. The [`raftlog_core`] processes them.

use std::pin::pin;
use std::time::Duration;

use raftlog_core::{StateMachineHealth, StateMachineQuery, StateMachineQueryResult};
use raftlog_model::ids::OperationIndex;
use raftlog_process::clock;
use raftlog_proto::v1::{QueryRequest, QueryResponse};
use raftlog_proto::{QUERY_BYTES_MAX, error, reason};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::grpc::operations::OperationsService;
use crate::grpc::query_forward::QueryForwardOutcome;
use crate::grpc::rejection;
use crate::telemetry::metrics::InFlightCallGuard;

/// Timeout of a query if the caller sets no deadline.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);
/// Longest timeout of a query: a query takes up space until then, even if the caller has disconnected.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A state machine that lags behind the log for longer may hang or rebuild its state, so other members are queried too.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
/// This node's state machine has at most half of a query's time to itself. It may hang, and then the other members need the rest.
const OWN_TIME_DIVISOR: u32 = 2;

impl OperationsService {
    /// Serves a client's query, and records outcome and duration.
    pub(crate) async fn timed_query(
        &self,
        request: QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<QueryResponse, Status> {
        let _in_flight = InFlightCallGuard::try_acquire(&self.metrics.queries_in_flight, u64::MAX);
        let since = Instant::now();
        let result = self.route_query(&request, timeout).await;
        self.metrics.observe_query(&result, since.elapsed());
        result
    }

    async fn route_query(
        &self,
        request: &QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<QueryResponse, Status> {
        check(&request.query)?;
        let until = deadline(timeout);
        let arrival = self.core.published();
        let mut own = pin!(self.query_executor(request, until));
        if arrival.machine_health == StateMachineHealth::NoStateMachine {
            return own.await;
        }
        let mut own_response = None;
        if arrival.machine_health.serves_queries() {
            let other = async {
                self.wait_for_own_machine(arrival.commit_index, until).await;
                self.forward_query(request, until).await
            };
            let response = tokio::select! {
                response = &mut own => response,
                QueryForwardOutcome::Responded(response) = other => return response,
            };
            // The state machine may have disconnected, or have turned out to be diverged, in the meantime.
            if self.core.published().machine_health.serves_queries() && !response.as_ref().is_err_and(is_busy)
            {
                return response;
            }
            own_response = Some(response);
        }
        match self.forward_query(request, until).await {
            QueryForwardOutcome::Responded(response) => response,
            QueryForwardOutcome::Failed(status) => Err(status),
            QueryForwardOutcome::Unreachable
                if self.core.published().machine_health == StateMachineHealth::Diverged =>
            {
                let message = "this node's state machine differs from the others, which it cannot reach; query another node";
                Err(error::status(Code::Unavailable, reason::NO_REPLICATOR, message))
            }
            QueryForwardOutcome::Unreachable | QueryForwardOutcome::NoHealthyMember => match own_response {
                Some(response) => response,
                None => own.await,
            },
        }
    }

    /// Waits until other members should be queried too. That is after [`HEDGE_DELAY`] if this node's state machine lags behind `committed`.
    /// A state machine that has applied `committed` may be working on a slow query, and gets its whole share of the time.
    async fn wait_for_own_machine(&self, committed: OperationIndex, until: Instant) {
        let own_time = until.saturating_duration_since(Instant::now()) / OWN_TIME_DIVISOR;
        sleep(HEDGE_DELAY.min(own_time)).await;
        let own = self.core.published();
        if own.machine_health.serves_queries() && own.replicator.progress.executed_index >= committed {
            sleep(own_time.saturating_sub(HEDGE_DELAY)).await;
        }
    }

    /// Boxes the future of the forwarding, because it is large and few queries need it.
    async fn forward_query(&self, request: &QueryRequest, until: Instant) -> QueryForwardOutcome {
        Box::pin(self.queries.forward(request, until)).await
    }

    /// Serves a query that another member has forwarded.
    pub(crate) async fn query_for_member(
        &self,
        request: &QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<QueryResponse, Status> {
        check(&request.query)?;
        let is_sound = || self.core.published().machine_health.serves_queries();
        if is_sound() {
            let response = self.query_executor(request, deadline(timeout)).await;
            if is_sound() {
                return response;
            }
        }
        let message = "this node has no sound state machine; query another node";
        Err(error::status(Code::Unavailable, reason::NO_REPLICATOR, message))
    }

    async fn query_executor(&self, request: &QueryRequest, until: Instant) -> Result<QueryResponse, Status> {
        let query = StateMachineQuery {
            id: crate::handle::PLACEHOLDER_ID,
            query: request.query.clone(),
            allow_stale: request.allow_stale,
            until: clock::now() + until.saturating_duration_since(Instant::now()),
        };
        match self.core.query(query).await {
            Some(Ok(StateMachineQueryResult { result, index, term })) => Ok(QueryResponse {
                result,
                index: index.0,
                term: term.0,
            }),
            Some(Err(rejection)) => Err(rejection::query(rejection)),
            None => Err(error::status(
                Code::Unavailable,
                reason::STOPPING,
                "this node is stopping; query another node",
            )),
        }
    }
}

fn check(query: &[u8]) -> Result<(), Status> {
    if query.len() > QUERY_BYTES_MAX {
        let message = format!(
            "the query has {} bytes; the maximum is {QUERY_BYTES_MAX}",
            query.len()
        );
        return Err(error::status(
            Code::InvalidArgument,
            reason::INVALID_QUERY,
            message,
        ));
    }
    Ok(())
}

fn deadline(timeout: Option<Duration>) -> Instant {
    Instant::now() + timeout.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX)
}

/// A state machine that has just ended counts as busy, until its replicator has noticed that.
fn is_busy(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
}
