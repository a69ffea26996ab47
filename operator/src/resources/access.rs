//! The access files of nodes and replicators.

use kube::ResourceExt as _;
use raftlog_tls::TlsMode;
use serde::Serialize;

use super::names;
use crate::crd::RaftCluster;
use crate::crd::access::{AccessRuleSpec, ClientIdentitySpec, PermissionSpec, PrefixAccessRuleSpec};
use crate::crd::tls::ClientTlsSpec;

/// The feature level from which files have the permission `consume`, and rules with prefixes. Earlier versions reject such a file, and until the cluster has this
/// level, a pod may still run one or go back to one.
pub const CONSUME_LEVEL: u32 = 4;
/// The same for the permission `erase`.
pub const ERASE_LEVEL: u32 = 5;

/// The file. Without `anonymous` and `rules`, every client may do everything.
#[derive(Debug, Serialize)]
struct GeneratedAccessFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    peers: Option<TlsMode>,
    clients: TlsMode,
    #[serde(flatten)]
    restrictions: Option<AccessFileRestrictions>,
}

#[derive(Debug, Serialize)]
struct AccessFileRestrictions {
    anonymous: Vec<PermissionSpec>,
    rules: Vec<AccessRuleSpec>,
    tokens: AcceptedTokensConfig,
}

/// Which tokens of `ServiceAccounts` are accepted.
#[derive(Debug, Serialize)]
struct AcceptedTokensConfig {
    audience: String,
}

/// The content of the access file at this feature level. `peers` is the present TLS mode between nodes. It is `None` for the file of
/// replicators, because only nodes have a peer certificate.
pub fn file(cluster: &RaftCluster, peers: Option<TlsMode>, level: u32) -> String {
    let file = GeneratedAccessFile {
        peers,
        clients: match clients(cluster) {
            ClientTlsSpec::Off => TlsMode::Off,
            ClientTlsSpec::Allow => TlsMode::Allow,
            ClientTlsSpec::Require => TlsMode::Require,
        },
        restrictions: restrictions(cluster).map(|all| all.for_level(level)),
    };
    // JSON is YAML, and escapes every text.
    serde_json::json!(file).to_string() + "\n"
}

/// Whether the file lacks permissions of the spec at this feature level.
pub fn is_incomplete(cluster: &RaftCluster, level: u32) -> bool {
    file(cluster, None, level) != file(cluster, None, ERASE_LEVEL)
}

/// The feature level from which every pod knows a permission.
fn first_level(permission: PermissionSpec) -> u32 {
    match permission {
        PermissionSpec::Submit | PermissionSpec::Read | PermissionSpec::Backup | PermissionSpec::Admin => 0,
        PermissionSpec::Consume => CONSUME_LEVEL,
        PermissionSpec::Erase => ERASE_LEVEL,
    }
}

impl AccessFileRestrictions {
    /// Removes the permissions and rules that a pod at this feature level may not know.
    fn for_level(mut self, level: u32) -> Self {
        self.rules
            .retain(|rule| rule.prefixes.is_none() || level >= CONSUME_LEVEL);
        let lists = self.rules.iter_mut().map(|rule| &mut rule.may);
        for permissions in lists.chain([&mut self.anonymous]) {
            permissions.retain(|permission| level >= first_level(*permission));
        }
        self
    }
}

/// The rules of the spec, as the file has them.
fn rules(cluster: &RaftCluster) -> impl Iterator<Item = AccessRuleSpec> {
    let limited = prefix_rules(cluster).iter().map(|rule| AccessRuleSpec {
        who: rule.who.clone(),
        may: rule.may.clone(),
        keys: None,
        prefixes: Some(rule.prefixes.clone()),
    });
    let unlimited = cluster.spec.access.iter().flat_map(|access| &access.rules);
    unlimited.cloned().chain(limited)
}

fn prefix_rules(cluster: &RaftCluster) -> &[PrefixAccessRuleSpec] {
    let access = cluster.spec.access.as_ref();
    access.map_or(&[], |access| &access.prefix_rules)
}

/// Whether the spec leaves clients without an identity every permission by default. It cannot have rules with prefixes then.
pub fn is_open_by_default(cluster: &RaftCluster) -> bool {
    let access = cluster.spec.access.as_ref();
    access.is_none_or(|it| it.anonymous.is_none()) && clients(cluster) != ClientTlsSpec::Require
}

/// Whether the spec has rules with prefixes although it [is open by default](is_open_by_default).
pub fn has_open_prefix_rules(cluster: &RaftCluster) -> bool {
    !prefix_rules(cluster).is_empty() && is_open_by_default(cluster)
}

/// A warning of the first prefix that may match more or less than was meant.
pub fn prefix_warning(cluster: &RaftCluster) -> Option<String> {
    let mut prefixes = prefix_rules(cluster).iter().flat_map(|rule| &rule.prefixes);
    if let Some(wild) = prefixes.clone().find(|it| it.contains('*') || it.ends_with('>')) {
        return Some(format!(
            "the prefix {wild:?} has * or >, which are not wildcards: give only the text before them"
        ));
    }
    let open = prefixes.find(|prefix| prefix.ends_with(char::is_alphanumeric))?;
    Some(format!(
        "the prefix {open:?} also matches {:?}: end it with a separator such as /",
        format!("{open}0")
    ))
}

/// Whether the file needs no rules. Such a file also lets everybody erase, which `admin` in `spec.access` must not.
fn is_unrestricted(cluster: &RaftCluster) -> bool {
    let anonymous = anonymous(cluster);
    let erase_must_be_named = cluster.spec.allows_erasure() && cluster.spec.access.is_some();
    anonymous.contains(&PermissionSpec::Admin)
        && (!erase_must_be_named || anonymous.contains(&PermissionSpec::Erase))
}

fn restrictions(cluster: &RaftCluster) -> Option<AccessFileRestrictions> {
    let anonymous = anonymous(cluster);
    let test_client =
        test_client_needs_token(cluster).then(|| workload_rule(cluster, &cluster.name_any(), &TEST_CLIENT));
    let archiver = cluster.spec.archive.is_some() && needs_token(cluster, &ARCHIVER);
    let archiver = archiver.then(|| workload_rule(cluster, &names::archive(&cluster.name_any()), &ARCHIVER));
    (!is_unrestricted(cluster)).then(|| AccessFileRestrictions {
        anonymous,
        rules: rules(cluster).chain(test_client).chain(archiver).collect(),
        tokens: AcceptedTokensConfig {
            audience: audience(cluster),
        },
    })
}

/// The audience of tokens for this cluster.
pub fn audience(cluster: &RaftCluster) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    names::audience(&namespace, &cluster.name_any())
}

const TEST_CLIENT: [PermissionSpec; 2] = [PermissionSpec::Submit, PermissionSpec::Read];
/// Permissions of the archiver.
pub const ARCHIVER: [PermissionSpec; 2] = [PermissionSpec::Read, PermissionSpec::Backup];

/// Whether a client needs a token for these permissions. No client can authenticate without TLS.
pub fn needs_token(cluster: &RaftCluster, permissions: &[PermissionSpec]) -> bool {
    let anonymous = anonymous(cluster);
    let may = |permission| anonymous.contains(&PermissionSpec::Admin) || anonymous.contains(permission);
    match clients(cluster) {
        ClientTlsSpec::Off => false,
        ClientTlsSpec::Allow => !permissions.iter().all(may),
        ClientTlsSpec::Require => true,
    }
}

/// Why the web UI may not read any operations, if it may not. A web UI that is limited to prefixes finds that out by itself.
pub fn console_rejection(cluster: &RaftCluster) -> Option<String> {
    let reads =
        |may: &[PermissionSpec]| may.contains(&PermissionSpec::Read) || may.contains(&PermissionSpec::Admin);
    let namespace = cluster.namespace().unwrap_or_default();
    let account = format!("{namespace}/{}", names::console(&cluster.name_any()));
    let has_rule =
        rules(cluster).any(|rule| rule.who.service_account.as_ref() == Some(&account) && reads(&rule.may));
    if reads(&anonymous(cluster)) || (has_rule && needs_token(cluster, &[PermissionSpec::Read])) {
        return None;
    }
    Some(format!(
        "this page may not read operations: that needs TLS for clients, and {{who: {{serviceAccount: {account}}}, may: [read]}} in \
         spec.access.rules"
    ))
}

/// Whether there is a test client that may do its work only with a token.
pub fn test_client_needs_token(cluster: &RaftCluster) -> bool {
    cluster.spec.test_client.enabled && needs_token(cluster, &TEST_CLIENT)
}

/// A rule for a workload of the operator. The test client has the `ServiceAccount` of the cluster's pods, which nobody else gets a token of
/// without the permission to run pods.
fn workload_rule(cluster: &RaftCluster, account: &str, permissions: &[PermissionSpec]) -> AccessRuleSpec {
    let namespace = cluster.namespace().unwrap_or_default();
    AccessRuleSpec {
        who: ClientIdentitySpec {
            service_account: Some(format!("{namespace}/{account}")),
            ..ClientIdentitySpec::default()
        },
        may: permissions.to_vec(),
        keys: None,
        prefixes: None,
    }
}

fn clients(cluster: &RaftCluster) -> ClientTlsSpec {
    cluster
        .spec
        .tls
        .as_ref()
        .map(|tls| tls.clients)
        .unwrap_or_default()
}

/// Permissions of clients that do not authenticate. A cluster that does not restrict them behaves like the first release, unless it
/// requires TLS.
pub fn anonymous(cluster: &RaftCluster) -> Vec<PermissionSpec> {
    let given = cluster
        .spec
        .access
        .as_ref()
        .and_then(|access| access.anonymous.clone());
    given.unwrap_or_else(|| match clients(cluster) {
        ClientTlsSpec::Require => Vec::new(),
        ClientTlsSpec::Off | ClientTlsSpec::Allow => vec![PermissionSpec::Admin],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn the_file_has_modes_and_rules() {
        let rule = json!({"who": {"serviceAccount": "shop/checkout"}, "may": ["submit", "read"]});
        let open = |clients: &str| json!({"peers": "prefer", "clients": clients});
        let closed = |clients: &str, anonymous: Value, rules: Value| {
            let tokens = json!({"audience": "raftlog.io/shop/demo"});
            json!({"peers": "prefer", "clients": clients, "anonymous": anonymous, "rules": rules, "tokens": tokens})
        };
        for (spec, expected) in [
            ("replicas: 3", open("allow")),
            ("tls: {clients: false}", open("off")),
            ("tls: {clients: Require}", closed("require", json!([]), json!([]))),
            (
                "tls: {clients: Require}\naccess: {anonymous: [read]}",
                closed("require", json!(["read"]), json!([])),
            ),
            (
                "access: {anonymous: [], rules: [{who: {serviceAccount: shop/checkout}, may: [submit, read]}]}",
                closed("allow", json!([]), json!([rule])),
            ),
        ] {
            let file: Value =
                serde_saphyr::from_str(&file(&cluster(spec), Some(TlsMode::Prefer), 3)).unwrap();
            assert_eq!(file, expected, "{spec}");
        }
    }

    #[test]
    fn the_test_client_gets_a_permission_if_it_needs_a_token() {
        for (spec, expected) in [
            ("replicas: 3", false),
            ("tls: {clients: Require}", true),
            ("tls: {clients: Require}\naccess: {anonymous: [admin]}", true),
            ("access: {anonymous: [submit]}", true),
            ("access: {anonymous: [submit, read]}", false),
            ("tls: {clients: false}\naccess: {anonymous: []}", false),
        ] {
            let with_client = cluster(&format!("{spec}\ntestClient: {{enabled: true}}"));
            assert_eq!(test_client_needs_token(&with_client), expected, "{spec}");
            assert!(
                !test_client_needs_token(&cluster(spec)),
                "{spec}: without a test client"
            );
        }
        let cluster = cluster("tls: {clients: Require}\ntestClient: {enabled: true}");
        let file: Value = serde_saphyr::from_str(&file(&cluster, None, 3)).unwrap();
        let rule = json!({"who": {"serviceAccount": "shop/demo"}, "may": ["submit", "read"]});
        assert_eq!(file["rules"], json!([rule]));
    }

    #[test]
    fn the_file_has_consume_only_once_no_earlier_version_can_run() {
        let cluster =
            cluster("access: {anonymous: [consume], rules: [{who: {commonName: a}, may: [consume, read]}]}");
        for (level, anonymous, may) in [
            (0, json!([]), json!(["read"])),
            (3, json!([]), json!(["read"])),
            (4, json!(["consume"]), json!(["consume", "read"])),
        ] {
            let file: Value = serde_saphyr::from_str(&file(&cluster, None, level)).unwrap();
            assert_eq!((&file["anonymous"], &file["rules"][0]["may"]), (&anonymous, &may));
            assert_eq!(is_incomplete(&cluster, level), level < 4);
        }
    }

    #[test]
    fn pods_that_may_be_too_old_get_no_rule_with_prefixes() {
        let rule = json!({"who": {"commonName": "a"}, "may": ["read"], "prefixes": ["tenant1"]});
        let cluster = cluster(&format!("access: {{anonymous: [], prefixRules: [{rule}]}}"));
        for (level, rules) in [(0, json!([])), (3, json!([])), (4, json!([rule]))] {
            let file: Value = serde_saphyr::from_str(&file(&cluster, None, level)).unwrap();
            assert_eq!((&file["anonymous"], &file["rules"]), (&json!([]), &rules));
            assert_eq!(is_incomplete(&cluster, level), level < 4);
        }
        assert!(prefix_warning(&cluster).unwrap().contains("tenant10"));
    }

    #[test]
    fn a_prefix_that_looks_like_a_wildcard_gets_a_warning() {
        for (prefix, warns) in [("a/*", true), ("a/>", true), ("a/", false)] {
            let rule = format!("{{who: {{uri: a}}, may: [read], prefixes: ['{prefix}']}}");
            let cluster = cluster(&format!("access: {{anonymous: [], prefixRules: [{rule}]}}"));
            assert_eq!(prefix_warning(&cluster).is_some(), warns, "{prefix}");
        }
    }

    #[test]
    fn the_file_of_replicators_has_no_mode_between_nodes() {
        let file: Value = serde_saphyr::from_str(&file(&cluster("replicas: 3"), None, 3)).unwrap();
        assert_eq!(file, json!({"clients": "allow"}));
    }

    #[test]
    fn the_console_is_told_if_it_may_not_read() {
        let rule =
            "access: {anonymous: [], rules: [{who: {serviceAccount: shop/demo-console}, may: [read]}]}";
        for (spec, is_rejected) in [
            ("replicas: 3", false),
            ("tls: {clients: Require}", true),
            ("access: {anonymous: [read]}", false),
            ("access: {anonymous: [submit]}", true),
            (rule, false),
            (
                &rule
                    .replace("rules", "prefixRules")
                    .replace("[read]", "[read], prefixes: [a/]"),
                false,
            ),
            (&rule.replace("read", "submit"), true),
            (&rule.replace("demo-console", "other"), true),
            (&format!("{rule}\ntls: {{clients: false}}"), true),
        ] {
            assert_eq!(console_rejection(&cluster(spec)).is_some(), is_rejected, "{spec}");
        }
    }

    #[test]
    fn the_file_has_erase_only_once_no_earlier_version_can_run() {
        let cluster = cluster("access: {anonymous: [], rules: [{who: {commonName: a}, may: [erase, read]}]}");
        for (level, may) in [(4, json!(["read"])), (5, json!(["erase", "read"]))] {
            let file: Value = serde_saphyr::from_str(&file(&cluster, None, level)).unwrap();
            assert_eq!(file["rules"][0]["may"], may);
            assert_eq!(is_incomplete(&cluster, level), level < 5);
        }
    }

    #[test]
    fn with_access_only_those_erase_who_are_given_the_permission() {
        for (spec, anonymous) in [
            ("allowErasure: true", Value::Null),
            ("access: {anonymous: [admin]}", Value::Null),
            (
                "allowErasure: true\naccess: {anonymous: [admin, erase]}",
                Value::Null,
            ),
            (
                "allowErasure: true\naccess: {anonymous: [admin]}",
                json!(["admin"]),
            ),
            (
                "allowErasure: true\naccess: {rules: [{who: {uri: a}, may: [erase]}]}",
                json!(["admin"]),
            ),
            ("allowErasure: true\ntls: {clients: Require}", json!([])),
        ] {
            let file: Value = serde_saphyr::from_str(&file(&cluster(spec), None, 5)).unwrap();
            assert_eq!(file["anonymous"], anonymous, "{spec}");
        }
    }
}
