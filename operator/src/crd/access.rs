//! Permissions of clients.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// `prefixRules` need a cluster that is closed without them. A rule cannot read `tls.clients`, which has no type in the schema,
/// so the operator checks its value.
pub(super) const PREFIX_RULES_RESTRICT: &str = "!has(self.spec.access) || !has(self.spec.access.prefixRules) || \
     self.spec.access.prefixRules.size() == 0 || has(self.spec.access.anonymous) || has(self.spec.tls)";
/// Why a spec with `prefixRules` is rejected.
pub const PREFIX_RULES_ARE_OPEN: &str = "access.prefixRules need a spec that says what clients without an identity may do: set \
     access.anonymous, for example to [], or tls.clients: Require";

/// Permissions of clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessSpec {
    /// Permissions of clients that do not authenticate. By default they have none, except in a cluster that the operator has found
    /// open: there they have all but erase until this field or tls.clients: Require is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "permissions")]
    pub anonymous: Option<Vec<PermissionSpec>>,
    /// Permissions of clients that authenticate. A client has those of all rules that name it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub rules: Vec<AccessRuleSpec>,
    /// Permissions that are limited to the subjects with some prefixes. They add to those of rules. This needs anonymous, or tls.clients:
    /// Require.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub prefix_rules: Vec<PrefixAccessRuleSpec>,
}

/// Permissions of one client for some subjects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrefixAccessRuleSpec {
    /// The client.
    pub who: ClientIdentitySpec,
    /// Its permissions: submit, read or consume.
    #[schemars(schema_with = "limitable_permissions")]
    pub may: Vec<PermissionSpec>,
    /// They apply to the subjects that begin with one of these texts. End each with a separator, as in acme/.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 256)))]
    pub prefixes: Vec<String>,
}

/// Permissions of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.keys)",
    "message": "keys in access.rules are not supported yet, and without them a rule applies to all operations: remove them if that is right",
}, {
    "rule": "!has(self.prefixes)",
    "message": "a rule in access.rules applies to all subjects: move a rule with prefixes to access.prefixRules",
}]))]
pub struct AccessRuleSpec {
    /// The client.
    pub who: ClientIdentitySpec,
    /// Its permissions: submit, read, consume, backup, erase, or admin, which contains all but erase.
    #[schemars(schema_with = "permissions")]
    pub may: Vec<PermissionSpec>,
    /// Not supported yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(max = 64))]
    pub keys: Option<Vec<String>>,
    /// Not allowed here: use prefixRules.
    // Without this field, the API server would remove the prefixes instead of rejecting them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(max = 64))]
    pub prefixes: Option<Vec<String>>,
}

/// A client, by exactly one of these names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "[has(self.serviceAccount), has(self.commonName), has(self.dnsName), has(self.uri)].filter(given, given).size() == 1",
    "message": "who in access.rules must have exactly one of serviceAccount, commonName, dnsName and uri: write a rule for each",
}]))]
// `schemars(with)` keeps the fields from being nullable.
pub struct ClientIdentitySpec {
    /// A ServiceAccount of Kubernetes, whose token the client sends: NAMESPACE/NAME, or NAMESPACE/* for all of a namespace except that of
    /// the cluster's web UI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 317), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?/([*]|[a-z0-9]([-a-z0-9.]*[a-z0-9])?)$')",
        "message": "serviceAccount in access.rules must be NAMESPACE/NAME or NAMESPACE/*: write for example shop/checkout",
    }]))]
    pub service_account: Option<String>,
    /// The common name in the client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 256))]
    pub common_name: Option<String>,
    /// A DNS name in the client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 253))]
    pub dns_name: Option<String>,
    /// A URI in the client's certificate, such as `spiffe://example.com/checkout`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 2_048))]
    pub uri: Option<String>,
}

/// A permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PermissionSpec {
    /// Submit operations.
    Submit,
    /// Read operations and states.
    Read,
    /// Create consumers, and use one's own.
    Consume,
    /// Take and download snapshots.
    Backup,
    /// Everything but erasure.
    Admin,
    /// Erase operations.
    Erase,
}

fn limitable_permissions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 3,
        "items": {"type": "string", "enum": ["submit", "read", "consume"]},
    })
}

/// An empty list has a meaning for `anonymous` only, but is harmless in a rule.
fn permissions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 6,
        "items": {"type": "string", "enum": ["submit", "read", "consume", "backup", "admin", "erase"]},
    })
}
