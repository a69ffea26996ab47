//! How the rules of expiry reach the nodes.
//!
//! Nodes read them again and again from a key of the record's ConfigMap. So a rule ends without a rollout, which may be stuck or have to
//! wait, and no earlier template brings it back.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::container::{escape_variables, variable};
use super::pod_defaults::ReplicatorDefaults;
use super::{extras, names};
use crate::crd::RaftCluster;
use crate::crd::expiry::ExpiryRuleSpec;
use crate::crd::slips::FORCE_EXPIRE_VARIABLE;

/// The key with the rules, and the name of their file.
pub const KEY: &str = "expire";
const DIRECTORY: &str = "/etc/raftlog/expiry";
/// The variable of `--expire`.
pub(super) const RULES_VARIABLE: &str = "RAFT_EXPIRE";

/// A line for each rule.
pub(super) fn rules(cluster: &RaftCluster) -> String {
    let lines: Vec<String> = cluster.spec.expire.iter().map(ExpiryRuleSpec::text).collect();
    lines.join("\n")
}

/// Whether the rules come from `spec.env`.
pub fn is_by_variable(cluster: &RaftCluster) -> bool {
    let spec = &cluster.spec;
    spec.expire.is_empty() && spec.env.iter().any(|given| given.name == RULES_VARIABLE)
}

/// Where the nodes of a template find their rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryRulesSource {
    /// In the file.
    File,
    /// In a variable, which is all that nodes of 0.5.0 know.
    Variable,
}

impl ExpiryRulesSource {
    pub(super) fn of(cluster: &RaftCluster, defaults: ReplicatorDefaults) -> Self {
        if defaults == ReplicatorDefaults::Released || is_by_variable(cluster) {
            Self::Variable
        } else {
            Self::File
        }
    }

    /// The variables of a node. The API server has checked the rules for slips.
    pub(super) fn variables(self, cluster: &RaftCluster) -> Vec<Value> {
        match self {
            Self::File => vec![
                variable("RAFT_EXPIRE_FILE", &format!("{DIRECTORY}/{KEY}")),
                variable(FORCE_EXPIRE_VARIABLE, "true"),
            ],
            Self::Variable if cluster.spec.expire.is_empty() => Vec::new(),
            Self::Variable => vec![variable(RULES_VARIABLE, &escape_variables(&rules(cluster)))],
        }
    }

    /// The volume with the file, and its mount. It is optional: a cluster does not depend on the operator.
    pub(super) fn volume(self, cluster: &RaftCluster) -> Option<(Value, Value)> {
        let name = extras::free_volume_name(cluster, "raftlog-expiry");
        let record = names::record(&cluster.name_any());
        let source = json!({"name": record, "optional": true, "items": [{"key": KEY, "path": KEY}]});
        let mount = json!({"name": name, "mountPath": DIRECTORY, "readOnly": true});
        (self == Self::File).then(|| (json!({"name": name, "configMap": source}), mount))
    }
}
