//! The HTTP endpoints of a node: `/livez`, `/readyz`, `/metrics` and `/status`.

mod port_status;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use raftlog_access::status::StatusRedaction;
use raftlog_access::{AccessGuard, CallerIdentity};
use raftlog_core::NodeCoreStatus;
use raftlog_process::clock;
use raftlog_telemetry::http::{HealthProbe, ProbeResult};
use serde_json::Value;

use self::port_status::port_status;
use crate::config::NodeServerConfig;
use crate::handle::NodeCoreHandle;
use crate::lifecycle::ShutdownTokens;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::readiness::readiness;
use crate::wire;

/// Serves the health, metrics and status endpoints of a node.
pub(crate) struct NodeMonitoringEndpoints {
    pub(crate) config: Arc<NodeServerConfig>,
    pub(crate) core: NodeCoreHandle,
    pub(crate) lifecycle: ShutdownTokens,
    pub(crate) metrics: NodeMetrics,
    pub(crate) registry: Registry,
    pub(crate) guard: AccessGuard,
}

impl NodeMonitoringEndpoints {
    /// The status for this client, or else for an anonymous one.
    pub(crate) fn status_for(&self, client: Option<&CallerIdentity>) -> Value {
        self.redacted_status(self.guard.redaction_for(client))
    }

    fn redacted_status(&self, redaction: StatusRedaction) -> Value {
        let published = self.published(redaction);
        let stopping = self.lifecycle.is_stopping();
        let message = wire::status_to_wire(&published, &self.core, &self.config, stopping, &self.guard);
        let mut status = port_status(&message, &published);
        redaction.apply_to_hashes(&mut status);
        status["security"] = self.guard.to_json();
        status
    }

    /// The published status. The message of a failed snapshot may come from the executor, and is the only one that these endpoints show.
    fn published(&self, redaction: StatusRedaction) -> NodeCoreStatus {
        let mut status = NodeCoreStatus::clone(&self.core.published());
        if let Some(failure) = &mut status.snapshot_failure {
            failure.message = redaction.message(&failure.message).to_owned();
        }
        status
    }
}

impl HealthProbe for NodeMonitoringEndpoints {
    fn ready(&self) -> ProbeResult {
        readiness(
            &self.published(self.guard.redaction_for_status_port()),
            &self.config.replicator_name,
            self.lifecycle.is_stopping(),
        )
    }

    fn status(&self) -> Value {
        self.redacted_status(self.guard.redaction_for_status_port())
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }

    fn refresh_metrics(&self) {
        self.metrics.observe_space(self.core.space());
        self.metrics.observe_forecasts(self.core.forecaster().latest());
        self.metrics
            .observe_for_scrape(&self.core.published(), clock::wall());
    }
}
