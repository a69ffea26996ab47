//! The metrics of the API. Submissions, queries, watchers and rejections by access rules are counted with those of gRPC.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_net::budget::MemoryBudget;

/// Label `code`: the HTTP status.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct HttpStatusLabel {
    pub(crate) code: u16,
}

raftlog_metrics::declare! {
    /// The metrics of the API.
    pub struct HttpApiMetrics {
        /// Requests to the HTTP API, by status; an event stream that cannot begin counts with the status of its problem
        pub(crate) requests: Family<HttpStatusLabel, Counter> = "raftlog_node_http_requests",
        /// Responses of the HTTP API that follow the log
        pub(crate) following: Gauge = "raftlog_node_http_event_streams",
        /// Bytes of the HTTP API's budgets that are in use, for requests that are still arriving and operations that are not written yet
        pub(crate) buffered: Gauge = "raftlog_node_http_buffer_bytes",
        /// Requests and responses of the HTTP API that were slow, and were ended or lost their reserved memory because others needed it
        pub(crate) evicted: Counter = "raftlog_node_http_evictions",
    }
}

impl HttpApiMetrics {
    /// A budget of `max` bytes that these metrics show.
    pub(crate) fn budget(&self, max: usize) -> Arc<MemoryBudget> {
        MemoryBudget::new(max, &self.buffered, &self.evicted)
    }
}
