//! The state that all routes share: the services of the node, the guard, and the budgets for the memory of requests and responses.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use raftlog_access::{AccessGuard, AccessPermit};
use raftlog_net::budget::MemoryBudget;
use raftlog_net::listener::CallerConnection;

use crate::backend::{HttpApiBackend, ReplicatorReadBackend};
use crate::body;
use crate::metrics::HttpApiMetrics;
use crate::problem::HttpProblem;

/// The budget for messages of the replicator that are short, so that responses at the end of the log do not wait for those that catch up.
pub(crate) const SHORT_BUDGET_BYTES: usize = 16 << 20;
/// The budget for short pages of subjects, so that they do not wait for long pages.
const SHORT_PAGES_BUDGET_BYTES: usize = 8 << 20;
/// The budget for all other messages of the replicator, and for long results.
const LONG_BUDGET_BYTES: usize = 48 << 20;

/// The budget for the bodies of requests about consumers. They are mostly short, so a quarter of the budget of other requests is enough.
const CONSUMERS_BODIES_BYTES: usize = body::BUDGET_BYTES / 4;

/// The services and budgets of the API.
pub(crate) struct HttpApiState {
    pub(crate) replicator: Arc<dyn ReplicatorReadBackend>,
    pub(crate) backend: Box<dyn HttpApiBackend>,
    guard: AccessGuard,
    /// The budget for the bodies of requests that are still arriving.
    pub(crate) body_budget: Arc<MemoryBudget>,
    pub(crate) budgets: ResponseMemoryBudgets,
    /// Requests about consumers have their own budgets, so that slow workers block no writer.
    pub(crate) consumers_body_budget: Arc<MemoryBudget>,
    pub(crate) consumers_budgets: ResponseMemoryBudgets,
    pub(crate) metrics: HttpApiMetrics,
}

/// The budgets for operations and results on their way to clients. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct ResponseMemoryBudgets {
    pub(crate) short: Arc<MemoryBudget>,
    pub(crate) short_pages: Arc<MemoryBudget>,
    pub(crate) long: Arc<MemoryBudget>,
}

impl ResponseMemoryBudgets {
    pub(crate) fn new(metrics: &HttpApiMetrics) -> Self {
        Self {
            short: metrics.budget(SHORT_BUDGET_BYTES),
            short_pages: metrics.budget(SHORT_PAGES_BUDGET_BYTES),
            long: metrics.budget(LONG_BUDGET_BYTES),
        }
    }
}

impl HttpApiState {
    pub(crate) fn new(backend: Box<dyn HttpApiBackend>, guard: AccessGuard, metrics: HttpApiMetrics) -> Self {
        Self {
            replicator: backend.replicator(),
            backend,
            guard,
            body_budget: metrics.budget(body::BUDGET_BYTES),
            budgets: ResponseMemoryBudgets::new(&metrics),
            consumers_body_budget: metrics.budget(CONSUMERS_BODIES_BYTES),
            consumers_budgets: ResponseMemoryBudgets::new(&metrics),
            metrics,
        }
    }

    /// Checks that the client may call the gRPC method `rpc`.
    pub(crate) async fn admit(&self, rpc: &str, request: &Parts) -> Result<AccessPermit, HttpProblem> {
        Ok(self.guard.admit(rpc, request).await?)
    }
}

/// The address of the connection of a request.
pub(crate) fn address(request: &Parts) -> Option<SocketAddr> {
    CallerConnection::of(&request.extensions).and_then(CallerConnection::address)
}
