//! The HTTP endpoints of a node: `/livez`, `/readyz`, `/metrics` and `/status`.
//!
//! `/status` is one object: `node`, `member_id` and `cluster_id` (16 hex digits, `null` while unformed), `role`, `term`, `leader`
//! (`{node, member_id, client_address}` or `null`), `elected_by`, `commit_index`, `last_index`, `persisted_index` (operation indexes),
//! `commit_log_index`, `last_log_index`, `running_hash` (16 hex digits), `members` (a list of
//! `{node, member_id, peer_address, client_address, voter}`), `old_voters` (while a joint configuration is in force, a list of
//! `{member_id, leaves}`; else empty), `configuration_version`, `progress` (on the leader, a list of
//! `{node, member_id, match_log_index, last_contact_milliseconds, in_flight_bytes, caught_up, feature_level_min, feature_level_max, execution_fails, log_kept_entries, retain_all, replicator_feature_level, clock_offset_micros}`,
//! of which the levels and the offset are `null` until the member has reported them), `unreachable` (members that this node fails to reach,
//! a list of `{node, member_id, peer_address, message}`), `replicator`
//! (`{name, connected, last_index, commit_index, executed_index, first_index, retain_all, cap, feature_level_max}`, where `cap` is
//! `{operations, age_milliseconds, bytes}` or `null`), `first_index` (of the log,
//! or with `retain_all` of the member's history), `snapshot_index`, `snapshot_bytes`, `snapshot_failure` (`{message, attempts}`, or `null`
//! while snapshots succeed), `log_bytes` (on disk, approximate), `sessions`, `session_bytes` (in memory, approximate), `ready`, `reason`,
//! `disk_full`, `disk_stalled`, `disk_bytes` and `disk_free_bytes` (of the volume with the data directory), `log_full`, `feature_level` (of
//! the cluster, `null` while unformed), `feature_level_min` and `feature_level_max` (the range that this node supports), `version`,
//! `feature_level_wait` (on a leader that supports a higher level, `{kind, node, remaining_milliseconds, message}`; else `null`),
//! `attributes_from`, `attributes_hash` (16 hex digits), `idempotency_keys`, `retain_all`, `unverified_bytes` (of the log),
//! `log_time_offset_micros` (on a leader, how far the log time is ahead of the members' clocks; else `null`), `history` (a
//! [`HistoryStatusJson`], or `null` if the member drops old operations), `security`
//! (`{tls_peers, tls_clients, trusted_authorities, certificate_expires, access_rules, access_sha256, problem}`), `volume` and
//! `replicator_volume` (each a [`VolumeForecastJson`], or `null` while it is unknown).

use std::sync::Arc;

use prometheus_client::registry::Registry;
use raftlog_access::status::StatusRedaction;
use raftlog_access::{AccessGuard, CallerIdentity};
use raftlog_core::NodeCoreStatus;
use raftlog_health::history::HistoryStatusJson;
use raftlog_health::volume::VolumeForecastJson;
use raftlog_http_api::{KnownLeaderJson, NodeStatusJson};
use raftlog_model::feature::{FeatureLevel, FeatureLevelBlocker};
use raftlog_process::clock;
use raftlog_process::volume::VolumeSpace;
use raftlog_telemetry::http::{HealthProbe, ProbeResult};
use serde_json::{Value, json};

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
        let name = &self.config.replicator_name;
        let ready = readiness(&published, name, self.lifecycle.is_stopping());
        let mut status = to_json(&published, self.core.space(), name, &ready);
        redaction.apply_to_hashes(&mut status);
        let forecasts = self.core.forecaster().latest();
        status["volume"] = json!(forecasts.node.map(VolumeForecastJson::from));
        status["replicator_volume"] = json!(forecasts.replicator.map(VolumeForecastJson::from));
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

fn to_json(status: &NodeCoreStatus, space: VolumeSpace, replicator: &str, ready: &ProbeResult) -> Value {
    let members = status.configuration.members().iter().map(|member| {
        json!({
            "node": member.node,
            "member_id": member.id.to_string(),
            "peer_address": member.peer_address,
            "client_address": member.client_address,
            "voter": member.voter,
        })
    });
    let progress = status.progress.iter().map(|member| {
        json!({
            "node": member.node,
            "member_id": member.member_id.to_string(),
            "match_log_index": member.match_log_index,
            "last_contact_milliseconds": u64::try_from(member.last_contact.as_millis()).unwrap_or(u64::MAX),
            "in_flight_bytes": member.in_flight_bytes,
            "caught_up": member.caught_up,
            "feature_level_min": member.supports.map(|supports| supports.min().get()),
            "feature_level_max": member.supports.map(|supports| supports.max().get()),
            "execution_fails": member.execution_fails,
            "log_kept_entries": member.log_kept_entries,
            "retain_all": member.retain_all,
            "replicator_feature_level": member.replicator_level.map(FeatureLevel::get),
            "clock_offset_micros": member.clock_offset_micros,
        })
    });
    let unreachable = status.unreachable.iter().map(|member| {
        json!({
            "node": member.node,
            "member_id": member.member_id.to_string(),
            "peer_address": member.peer_address,
            "message": member.why,
        })
    });
    let old_voters = status.configuration.old_voters().iter().map(|voter| {
        json!({
            "member_id": voter.id.to_string(),
            "leaves": voter.leaves,
        })
    });
    let leader = status.leader.as_ref().map(|leader| KnownLeaderJson {
        node: leader.node,
        client_address: &leader.client_address,
        details: json!({"member_id": leader.member_id.to_string()}),
    });
    let snapshot_failure = status.snapshot_failure.as_ref().map(|failure| {
        json!({
            "message": failure.message,
            "attempts": failure.attempts,
        })
    });
    let mut value = json!({
        "member_id": status.member_id.to_string(),
        "cluster_id": status.cluster_id.map(|id| id.to_string()),
        "elected_by": status.elected_by.map(|by| by.to_string()),
        "last_index": status.last_index,
        "persisted_index": status.persisted_index,
        "commit_log_index": status.commit_log_index,
        "last_log_index": status.last_log_index,
        "running_hash": format!("{:016x}", status.running_hash),
        "members": members.collect::<Vec<_>>(),
        "old_voters": old_voters.collect::<Vec<_>>(),
        "configuration_version": status.configuration.version,
        "progress": progress.collect::<Vec<_>>(),
        "unreachable": unreachable.collect::<Vec<_>>(),
        "replicator": {
            "name": replicator,
            "connected": status.replicator.connected,
            "last_index": status.replicator.progress.last_index,
            "commit_index": status.replicator.progress.commit_index,
            "executed_index": status.replicator.progress.executed_index,
            "first_index": status.replicator.progress.first_index,
            "retain_all": status.replicator.retain_all,
            "cap": status.replicator.cap.map(|cap| cap_json(cap.into())),
            "feature_level_max": status.replicator.feature_level.map(FeatureLevel::get),
        },
        "first_index": status.retention.first_index,
        "snapshot_index": status.retention.snapshot_index,
        "snapshot_bytes": status.retention.snapshot_bytes,
        "snapshot_failure": snapshot_failure,
        "log_bytes": status.retention.log_bytes,
        "log_full": status.retention.log_full,
        "sessions": status.sessions.count,
        "session_bytes": status.sessions.bytes,
        "disk_full": status.disks.full,
        "disk_stalled": status.disks.stalled,
        "disk_bytes": space.bytes,
        "disk_free_bytes": space.free_bytes,
        "feature_level_min": status.supports.min().get(),
        "feature_level_max": status.supports.max().get(),
        "git_commit": raftlog_version::COMMIT,
    });
    value["feature_level_wait"] = status.feature_level_blocker.map(wait_to_json).into();
    value["attributes_from"] = status.attributes_from.0.into();
    value["attributes_hash"] = format!("{:016x}", status.attributes_hash).into();
    value["idempotency_keys"] = status.keys.count.into();
    value["log_time_offset_micros"] = status.log_time_offset_micros.into();
    value["history"] = json!(wire::history_to_wire(status).map(HistoryStatusJson::from));
    value["retain_all"] = status.retention.retain_all.into();
    value["unverified_bytes"] = status.retention.unverified_bytes.into();
    let documented = json!(NodeStatusJson {
        node: status.node,
        role: status.role.to_string(),
        term: status.term.0,
        leader,
        commit_index: status.commit_index.0,
        ready: ready.is_ok,
        reason: &ready.why,
        feature_level: status.feature_level.map(FeatureLevel::get),
        version: raftlog_version::VERSION,
    });
    if let (Value::Object(all), Value::Object(documented)) = (&mut value, documented) {
        all.extend(documented);
    }
    value
}

fn wait_to_json(blocker: FeatureLevelBlocker) -> Value {
    let wait = wire::blocker_to_wire(blocker);
    let kind = wait
        .kind()
        .as_str_name()
        .trim_start_matches("FEATURE_LEVEL_WAIT_KIND_");
    json!({
        "kind": kind.to_ascii_lowercase(),
        "node": blocker.node(),
        "remaining_milliseconds": wait.remaining_milliseconds,
        "message": wait.message,
    })
}

fn cap_json(cap: raftlog_proto::v1::RetentionCap) -> Value {
    json!({"operations": cap.operations, "age_milliseconds": cap.age_milliseconds, "bytes": cap.bytes})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::readiness::tests::{catching_up, follower, snapshot_failure, unreachable_member};

    #[test]
    fn status_has_the_documented_fields() {
        let mut status = follower();
        status.snapshot_failure = Some(snapshot_failure());
        status.progress = vec![catching_up()];
        status.unreachable = [unreachable_member()].into();
        let space = VolumeSpace {
            bytes: 100,
            free_bytes: 7,
        };
        let value = to_json(&status, space, "q4node1", &readiness(&status, "q4node1", false));
        assert_eq!(value["role"], "follower");
        assert_eq!(value["cluster_id"], "0000000000000001");
        assert_eq!(value["leader"]["node"], 2);
        assert_eq!(value["replicator"]["executed_index"], 5);
        assert_eq!(value["ready"], true);
        assert_eq!(
            (&value["disk_bytes"], &value["disk_free_bytes"]),
            (&100.into(), &7.into())
        );
        assert_eq!(value["snapshot_failure"]["attempts"], 3);
        assert_eq!(value["progress"][0]["execution_fails"], true);
        assert_eq!(value["progress"][0]["log_kept_entries"], 4_096);
        assert_eq!(value["unreachable"][0]["peer_address"], "c:5001");
    }
}
