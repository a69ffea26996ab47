//! What the routes share.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use raftlog_access::{Guard, Pass};
use raftlog_net::budget::Budget;
use raftlog_net::listener::Caller;

use crate::backend::{Backend, Replicator};
use crate::body;
use crate::metrics::Metrics;
use crate::problem::Problem;

/// The budget for messages of the replicator that are short, so that responses at the end of the log do not wait for those that catch up.
pub(crate) const SHORT_BUDGET_BYTES: usize = 16 << 20;
/// The budget for short pages of subjects, so that they do not wait for long pages.
const SHORT_PAGES_BUDGET_BYTES: usize = 8 << 20;
/// The budget for all others, and for long results.
const LONG_BUDGET_BYTES: usize = 48 << 20;

/// The services and budgets of the API.
pub(crate) struct Shared {
    pub(crate) replicator: Arc<dyn Replicator>,
    pub(crate) backend: Box<dyn Backend>,
    guard: Guard,
    /// For the bodies of requests.
    pub(crate) arriving: Arc<Budget>,
    pub(crate) budgets: Budgets,
    /// The same for consumers, so that slow workers hold up no writer.
    pub(crate) consumers_arriving: Arc<Budget>,
    pub(crate) consumers_budgets: Budgets,
    pub(crate) metrics: Metrics,
}

/// The budgets for operations and results on their way to clients. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Budgets {
    pub(crate) short: Arc<Budget>,
    pub(crate) short_pages: Arc<Budget>,
    pub(crate) long: Arc<Budget>,
}

impl Budgets {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            short: metrics.budget(SHORT_BUDGET_BYTES),
            short_pages: metrics.budget(SHORT_PAGES_BUDGET_BYTES),
            long: metrics.budget(LONG_BUDGET_BYTES),
        }
    }
}

impl Shared {
    pub(crate) fn new(backend: Box<dyn Backend>, guard: Guard, metrics: Metrics) -> Self {
        Self {
            replicator: backend.replicator(),
            backend,
            guard,
            arriving: metrics.budget(body::BUDGET_BYTES),
            budgets: Budgets::new(&metrics),
            consumers_arriving: metrics.budget(body::BUDGET_BYTES / 4),
            consumers_budgets: Budgets::new(&metrics),
            metrics,
        }
    }

    /// Checks that the client may call the gRPC method `rpc`.
    pub(crate) async fn admit(&self, rpc: &str, request: &Parts) -> Result<Pass, Problem> {
        Ok(self.guard.admit(rpc, request).await?)
    }
}

/// The address of the connection of a request.
pub(crate) fn address(request: &Parts) -> Option<SocketAddr> {
    Caller::of(&request.extensions).and_then(Caller::address)
}
