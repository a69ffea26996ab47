//! The JSON of `/status`, and of the status in the HTTP API. It is the [`NodeStatusJson`] that `raftctl status` prints, apart from the
//! differences here, which were released. A new field belongs into that model.

use raftlog_core::NodeCoreStatus;
use raftlog_health::status_json::{NodeStatusJson, known};
use raftlog_health::words;
use raftlog_proto::v1;
use serde_json::{Value, json};

/// The fields of the model that `/status` lacks, or has under another name.
const OMITTED_FIELDS: [&str; 20] = [
    "executed_index",
    "executor",
    "voters",
    "unreachable_members",
    "lacks_room",
    "committed_batches",
    "commit_microseconds",
    "tls_peers",
    "tls_clients",
    "certificate_expires",
    "access_rules",
    "security_problem",
    "replicator_feature_level",
    "history_from",
    "replicator_retain_all",
    "followers",
    "client_address",
    "peer_address",
    "replicator_address",
    "replicator_cap",
];

/// The JSON of `status`, which is the message made from `core`.
pub(super) fn port_status(status: &v1::NodeStatus, core: &NodeCoreStatus) -> Value {
    let mut port_status = json!(NodeStatusJson::from(status));
    let differences = [
        reshaped_fields(status, &port_status),
        raft_fields(status, core),
        size_fields(core),
    ];
    if let Value::Object(fields) = &mut port_status {
        fields.retain(|name, _| !OMITTED_FIELDS.contains(&name.as_str()));
        for difference in differences {
            if let Value::Object(difference) = difference {
                fields.extend(difference);
            }
        }
    }
    port_status
}

/// The fields that the model has in another form.
fn reshaped_fields(status: &v1::NodeStatus, model: &Value) -> Value {
    let leader = status.leader.as_ref().map(|leader| {
        json!({
            "node": leader.node,
            "member_id": words::id(leader.member_id),
            "client_address": leader.client_address,
        })
    });
    let replicator = status.replicator.as_ref().map(|replicator| {
        json!({
            "name": replicator.name,
            "connected": replicator.connected,
            "last_index": replicator.last_index,
            "commit_index": replicator.commit_index,
            "executed_index": replicator.executed_index,
            "first_index": replicator.first_index,
            "retain_all": replicator.retain_all,
            "cap": model["replicator_cap"],
            "feature_level_max": model["replicator_feature_level"],
        })
    });
    let mut wait = model["feature_level_wait"].clone();
    if let Some(Value::String(kind)) = wait.get_mut("kind") {
        *kind = kind.replace('-', "_");
    }
    json!({
        "cluster_id": known(words::id(status.cluster_id)),
        "leader": leader,
        "replicator": replicator,
        "unreachable": model["unreachable_members"],
        // This is null where the model leaves the field out.
        "snapshot_failure": model["snapshot_failure"],
        "feature_level": known(status.feature_level),
        "feature_level_wait": wait,
        "attributes_from": status.attributes_from,
    })
}

/// The details of the log and the configuration, which the model lacks.
fn raft_fields(status: &v1::NodeStatus, core: &NodeCoreStatus) -> Value {
    let configuration = status.configuration.clone().unwrap_or_default();
    let members = configuration.members.iter().map(|member| {
        json!({
            "node": member.node,
            "member_id": words::id(member.member_id),
            "peer_address": member.peer_address,
            "client_address": member.client_address,
            "voter": member.voter,
        })
    });
    let old_voters = configuration
        .old_voters
        .iter()
        .map(|voter| json!({"member_id": words::id(voter.member_id), "leaves": voter.leaves}));
    let progress = status
        .progress
        .iter()
        .zip(&core.progress)
        .map(|(member, in_core)| {
            json!({
                "node": member.node,
                "member_id": words::id(member.member_id),
                "match_log_index": member.match_log_index,
                "last_contact_milliseconds": member.last_contact_milliseconds,
                "in_flight_bytes": member.in_flight_bytes,
                "caught_up": member.caught_up,
                "feature_level_min": known(member.feature_level_min),
                "feature_level_max": known(member.feature_level_max),
                "execution_fails": member.execution_fails,
                "log_kept_entries": in_core.log_kept_entries,
                "retain_all": member.retain_all,
                "replicator_feature_level": known(member.replicator_feature_level),
                "clock_offset_micros": member.clock_offset_micros,
            })
        });
    json!({
        "elected_by": known(status.elected_by.as_str()),
        "commit_log_index": status.commit_log_index,
        "last_log_index": status.last_log_index,
        "running_hash": format!("{:016x}", status.running_hash),
        "attributes_hash": format!("{:016x}", status.attributes_hash),
        "members": members.collect::<Vec<_>>(),
        "old_voters": old_voters.collect::<Vec<_>>(),
        "configuration_version": configuration.version,
        "progress": progress.collect::<Vec<_>>(),
    })
}

/// The sizes that the gRPC message lacks.
fn size_fields(core: &NodeCoreStatus) -> Value {
    json!({
        "log_bytes": core.retention.log_bytes,
        "unverified_bytes": core.retention.unverified_bytes,
        "sessions": core.sessions.count,
        "session_bytes": core.sessions.bytes,
        "idempotency_keys": core.keys.count,
    })
}

#[cfg(test)]
mod tests {
    use raftlog_http_api::PromisedStatusJson;
    use raftlog_model::feature::FeatureLevelBlocker;

    use super::*;
    use crate::telemetry::readiness::tests::{catching_up, follower, snapshot_failure, unreachable_member};
    use crate::wire;

    /// The fields of the last release, without `security`, which the caller adds.
    const RELEASED_FIELDS: &str = "
        attributes_from attributes_hash cluster_id commit_index commit_log_index configuration_version disk_bytes disk_free_bytes
        disk_full disk_stalled elected_by feature_level feature_level_max feature_level_min feature_level_wait first_index git_commit
        history idempotency_keys last_index last_log_index leader log_bytes log_full log_time_offset_micros member_id members node
        old_voters persisted_index progress ready reason replicator replicator_volume retain_all role running_hash session_bytes
        sessions snapshot_bytes snapshot_failure snapshot_index term unreachable unverified_bytes version volume";

    fn json_of(core: &NodeCoreStatus) -> Value {
        let status = v1::NodeStatus {
            disk_bytes: 100,
            disk_free_bytes: 7,
            ..wire::core_status_to_wire(core, "q4node1", false)
        };
        port_status(&status, core)
    }

    #[test]
    fn status_has_the_documented_fields() {
        let mut status = follower();
        status.snapshot_failure = Some(snapshot_failure());
        status.progress = vec![catching_up()];
        status.unreachable = [unreachable_member()].into();
        status.feature_level_blocker = Some(FeatureLevelBlocker::OldNode(3));
        let value = json_of(&status);
        assert_eq!(value["role"], "follower");
        assert_eq!(value["cluster_id"], "0000000000000001");
        assert_eq!(value["leader"]["node"], 2);
        assert_eq!(value["replicator"]["executed_index"], 5);
        assert_eq!(value["ready"], true);
        assert_eq!(value["disk_bytes"], 100);
        assert_eq!(value["disk_free_bytes"], 7);
        assert_eq!(value["snapshot_failure"]["attempts"], 3);
        assert_eq!(value["progress"][0]["execution_fails"], true);
        assert_eq!(value["progress"][0]["log_kept_entries"], 4_096);
        assert_eq!(value["unreachable"][0]["peer_address"], "c:5001");
        assert_eq!(value["feature_level_wait"]["kind"], "old_node");
    }

    #[test]
    fn released_fields_are_present_without_a_value() {
        let mut status = follower();
        status.cluster_id = None;
        status.feature_level = None;
        let value = json_of(&status);
        for name in RELEASED_FIELDS.split_whitespace() {
            assert!(value.get(name).is_some(), "{name}");
        }
        for name in ["cluster_id", "feature_level", "snapshot_failure", "elected_by"] {
            assert_eq!(value[name], Value::Null, "{name}");
        }
    }

    #[test]
    fn status_has_what_the_http_api_promises() {
        let value = json_of(&follower());
        let promised: PromisedStatusJson = serde_json::from_value(value.clone()).unwrap();
        for (name, field) in json!(promised).as_object().unwrap() {
            assert_eq!(value.get(name), Some(field), "{name}");
        }
    }
}
