//! Queries of clients: validation, timeouts and metrics. The [`raftlog_core`] processes them.

use std::time::{Duration, Instant};

use raftlog_process::clock;
use raftlog_proto::v1::{QueryRequest, QueryResponse};
use raftlog_proto::{QUERY_BYTES_MAX, error, reason};
use tonic::{Code, Status};

use crate::grpc::operations::OperationsService;
use crate::grpc::refusal;
use crate::telemetry::metrics::InFlight;
use raftlog_core::{Query, QueryResult};

/// Timeout of a query if the caller sets no deadline.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);
/// Longest timeout of a query: a query takes up space until then, even if the caller has disconnected.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl OperationsService {
    /// Queries the executor of this node's replicator, and records outcome and duration.
    pub(crate) async fn timed_query(
        &self,
        request: QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<QueryResponse, Status> {
        let _in_flight = InFlight::within(&self.metrics.queries_in_flight, u64::MAX);
        let since = Instant::now();
        let result = self.query_executor(request, timeout).await;
        self.metrics.observe_query(&result, since.elapsed());
        result
    }

    async fn query_executor(
        &self,
        request: QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<QueryResponse, Status> {
        let QueryRequest { query, allow_stale } = request;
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
        let query = Query {
            // The core task sets it.
            id: 0,
            query,
            allow_stale,
            until: clock::now() + timeout.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX),
        };
        match self.core.query(query).await {
            Some(Ok(QueryResult { result, index, term })) => Ok(QueryResponse {
                result,
                index: index.0,
                term: term.0,
            }),
            Some(Err(refusal)) => Err(refusal::query(refusal)),
            None => Err(error::status(
                Code::Unavailable,
                reason::STOPPING,
                "this node is stopping; query another node",
            )),
        }
    }
}
