//! The parts of a `RaftCluster` that the plugin needs.

use serde_json::Value;

use super::{arguments::KubectlPluginArgs, get_object};
use crate::terminal::failure::CliError;

/// Limits the number of port-forwards. The CRD allows fewer replicas.
const PODS_MAX: u64 = 16;

pub(super) struct RaftClusterJson(Value);

impl RaftClusterJson {
    pub(super) fn get(arguments: &KubectlPluginArgs) -> Result<Self, CliError> {
        let name = &arguments.cluster;
        get_object(arguments, "raftcluster").map(Self).map_err(|error| {
            CliError::failed(format!(
                "cannot read RaftCluster {name}: {error}; see `kubectl get raft --all-namespaces`"
            ))
        })
    }

    /// The number of pods that exist or should exist.
    pub(super) fn pods(&self) -> u64 {
        let numbers = ["/spec/replicas", "/status/replicas"].map(|field| self.0.pointer(field)?.as_u64());
        numbers.into_iter().flatten().max().unwrap_or(0).min(PODS_MAX)
    }

    /// Whether a hibernation stops its members, or has stopped them.
    pub(super) fn hibernates(&self) -> bool {
        let conditions = self.0.pointer("/status/conditions").and_then(Value::as_array);
        let mut conditions = conditions.into_iter().flatten();
        let hibernated = conditions.find(|condition| condition["type"] == "Hibernated");
        hibernated.is_some_and(|condition| {
            condition["status"] == "True" || condition["reason"] == "StoppingMembers"
        })
    }

    /// Whether `spec.tls.clients` has this value. kubectl reads Off without quotes as false.
    pub(super) fn has_client_tls(&self, mode: &str) -> bool {
        self.0
            .pointer("/spec/tls/clients")
            .is_some_and(|given| given == mode || (mode == "Off" && given == false))
    }

    /// Whether clients without an identity have this permission.
    pub(super) fn allows_anonymous(&self, permission: &str) -> bool {
        let anonymous = self.0.pointer("/spec/access/anonymous").and_then(Value::as_array);
        if permission == "erase" && self.0.pointer("/spec/access").is_some() {
            // `admin` does not include `erase`, which is of no use without `read`, because the command counts what it erases.
            let is_named = anonymous.into_iter().flatten().any(|given| given == permission);
            return is_named && self.allows_anonymous("read");
        }
        match anonymous {
            Some(given) => given.iter().any(|given| given == permission || given == "admin"),
            None => !self.has_client_tls("Require") && self.is_unrestricted(),
        }
    }

    /// The spec of a cluster that is open by default is that of a closed one. Only the operator knows which it is.
    fn is_unrestricted(&self) -> bool {
        let conditions = self.0.pointer("/status/conditions").and_then(Value::as_array);
        let mut conditions = conditions.into_iter().flatten();
        conditions
            .any(|condition| condition["type"] == "AccessUnrestricted" && condition["reason"] == "NoRules")
    }

    /// The message of the condition `Degraded`, if that is true or has a notice. If its reason names another condition, the message of that
    /// condition follows.
    pub(super) fn problem(&self) -> Option<String> {
        let conditions = self.0.pointer("/status/conditions")?.as_array()?;
        let degraded = conditions
            .iter()
            .find(|condition| condition["type"] == "Degraded" && condition["reason"] != "Fine")?;
        let message = degraded["message"].as_str()?;
        let cause = conditions
            .iter()
            .find(|condition| condition["type"] == degraded["reason"] && condition["status"] == "True");
        match cause.and_then(|cause| cause["message"].as_str()) {
            Some(details) if details != message => Some(format!("{message}\n  {details}")),
            _ => Some(message.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn problem_includes_the_condition_that_degraded_refers_to() {
        for (reason, expected) in [
            ("ExpiryHeldBack", Some("summary\n  details")),
            ("NodeMissing", Some("summary")),
            ("Fine", None),
        ] {
            let resource = RaftClusterJson(json!({"status": {"conditions": [
                {"type": "ExpiryHeldBack", "status": "True", "message": "details"},
                {"type": "Degraded", "reason": reason, "message": "summary"},
            ]}}));
            assert_eq!(resource.problem().as_deref(), expected, "{reason}");
        }
    }

    #[test]
    fn a_cluster_hibernates_once_its_members_stop() {
        for (status, reason, expected) in [
            ("False", "CatchingUp", false),
            ("False", "StoppingMembers", true),
            ("True", "Hibernated", true),
            ("False", "Waking", false),
        ] {
            let condition = json!({"type": "Hibernated", "status": status, "reason": reason});
            let resource = RaftClusterJson(json!({"status": {"conditions": [condition]}}));
            assert_eq!(resource.hibernates(), expected, "{reason}");
        }
    }

    #[test]
    fn anonymous_clients_erase_only_without_rules_or_with_the_permission() {
        for (spec, expected) in [
            (json!({}), true),
            (json!({"tls": {"clients": "Off"}}), true),
            (json!({"tls": {"clients": "Require"}}), false),
            (json!({"access": {"rules": []}}), false),
            (json!({"access": {"anonymous": ["admin"]}}), false),
            (json!({"access": {"anonymous": ["erase"]}}), false),
            (json!({"access": {"anonymous": ["erase", "read"]}}), true),
        ] {
            let open = json!({"conditions": [{"type": "AccessUnrestricted", "reason": "NoRules"}]});
            let resource = RaftClusterJson(json!({"spec": spec, "status": open}));
            assert_eq!(resource.allows_anonymous("erase"), expected, "{spec}");
        }
    }

    #[test]
    fn a_cluster_with_only_a_name_is_closed_unless_the_operator_reports_otherwise() {
        for (reason, expected) in [("NoRules", true), ("RulesApply", false), ("NotApplied", false)] {
            let condition = json!({"type": "AccessUnrestricted", "reason": reason});
            let resource = RaftClusterJson(json!({"spec": {}, "status": {"conditions": [condition]}}));
            assert_eq!(resource.allows_anonymous("read"), expected, "{reason}");
        }
    }
}
