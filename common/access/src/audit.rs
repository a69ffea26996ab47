//! Log lines and metrics of rejected calls, and of calls that administer the cluster.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use raftlog_net::listener::CallerConnection;
use raftlog_process::clock;
use raftlog_time::bucket::TokenBucket;
use tonic::Status;

use crate::identity::CallerIdentity;

/// Whether a command was allowed to end running leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForceFlag {
    /// The request had `force`.
    Used,
    /// The request did not have `force`, or its method has no such field.
    Unused,
}

/// At most this many rejected calls are logged in a row, and per second. The metric counts all.
const LINES_PER_SECOND: u32 = 10;

/// Label `code`: the gRPC code of the rejection.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectionCodeLabel {
    code: &'static str,
}

pub(crate) struct AuditLog {
    metrics: AuditMetrics,
    lines: Mutex<TokenBucket>,
}

raftlog_metrics::declare! {
    struct AuditMetrics {
        /// Calls refused because of the client's identity or its permissions, by gRPC code
        refused: Family<RejectionCodeLabel, Counter> = "raftlog_access_refused",
    }
}

impl Default for AuditLog {
    fn default() -> Self {
        Self {
            metrics: AuditMetrics::default(),
            lines: Mutex::new(TokenBucket::new(LINES_PER_SECOND, LINES_PER_SECOND)),
        }
    }
}

impl AuditLog {
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    pub(crate) fn rejected(&self, method: &str, from: Option<SocketAddr>, status: &Status) {
        let code = match status.code() {
            tonic::Code::PermissionDenied => "PERMISSION_DENIED",
            tonic::Code::Unavailable => "UNAVAILABLE",
            _ => "UNAUTHENTICATED",
        };
        self.metrics
            .refused
            .get_or_create(&RejectionCodeLabel { code })
            .inc();
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.take(clock::now()) {
            tracing::warn!(
                method, from = address(from), code = ?status.code(),
            "Audit: {method} from {} refused: {}",
                address(from),
                status.message()
            );
        }
    }

    /// Like [`Self::refused`], for a client whose identity is known.
    pub(crate) fn rejected_client(
        &self,
        what: &str,
        identity: &CallerIdentity,
        from: Option<SocketAddr>,
        status: &Status,
    ) {
        self.rejected(&format!("{what} of {identity}"), from, status);
    }

    /// Audits a call while access control is off. Logs changes of the members, the leader, the feature level, history and execution.
    pub(crate) fn unguarded<B>(request: &http::Request<B>) {
        let method = request.uri().path().strip_prefix("/raftlog.v1.Cluster/");
        if let Some(
            method @ ("AcceptHistoryLoss" | "ChangeMembership" | "ControlExecution" | "RaiseFeatureLevel"
            | "TransferLeadership"),
        ) = method
        {
            let from = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
            Self::admitted(method, from, &CallerIdentity::Anonymous);
        }
    }

    /// Writes the audit line for an authorized call that administers the cluster.
    pub(crate) fn admitted(method: &str, from: Option<SocketAddr>, identity: &CallerIdentity) {
        tracing::info!(method, from = address(from), %identity, "Audit: {method} from {} by {identity}", address(from));
    }

    /// Like [`AuditLog::admitted`], for a command about a consumer.
    pub(crate) fn command(
        method: &str,
        target: Option<&str>,
        force: ForceFlag,
        from: Option<SocketAddr>,
        identity: &CallerIdentity,
    ) {
        let from = address(from);
        let force = (force == ForceFlag::Used).then_some(true);
        let details = target.into_iter().chain(force.and(Some("with force")));
        let details: String = details.flat_map(|detail| [", ", detail]).collect();
        tracing::info!(method, from, %identity, force, "Audit: {method} from {from} by {identity}{details}");
    }
}

/// Writes the audit line for an erasure. `selection` is its JSON, and has to be safe for a terminal. `index` is absent if the outcome is
/// unknown.
pub fn audit_erasure(
    index: Option<u64>,
    selection: &str,
    identity: &CallerIdentity,
    from: Option<SocketAddr>,
) {
    let from = address(from);
    let outcome = index.map_or_else(
        || "with an unknown outcome".to_owned(),
        |index| format!("at index {index}"),
    );
    tracing::info!(method = "Erase", from, %identity, index, "Audit: Erase from {from} by {identity}, {outcome}: {selection}");
}

fn address(from: Option<SocketAddr>) -> String {
    from.map_or_else(|| "a unix socket".to_owned(), |from| from.to_string())
}
