//! The access files of nodes and replicators, and the defaults for what the spec does not say about access.

use kube::ResourceExt as _;
use raftlog_tls::TlsMode;
use serde::{Deserialize, Serialize};

use super::names;
use crate::crd::RaftCluster;
use crate::crd::access::{
    AccessRuleSpec, AccessSpec, ClientIdentitySpec, PermissionSpec, PrefixAccessRuleSpec,
};
use crate::crd::tls::{ClientTlsSpec, PeerTlsSpec, TlsSpec};

/// Permissions of an application.
const APPLICATION: [PermissionSpec; 3] = [
    PermissionSpec::Submit,
    PermissionSpec::Read,
    PermissionSpec::Consume,
];
/// In place of the name of a ServiceAccount, this stands for all of its namespace.
const ALL_ACCOUNTS: &str = "*";

/// What anonymous clients may do while the spec [leaves that to the default](leaves_anonymous_to_default).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AccessDefault {
    /// Everything: the operator has found the cluster so, and its applications may rely on that.
    Open,
    /// Nothing.
    Closed,
}

/// Whether a cluster has certificates although its spec does not need them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateSupply {
    /// The operator creates them for every cluster, or the cluster uses them already.
    Available,
    /// The operator may lack the RBAC permission for Secrets.
    OnRequest,
}

impl CertificateSupply {
    /// The supply for a cluster with that TLS mode between its nodes.
    pub fn of(certificates_by_default: bool, peers: TlsMode) -> Self {
        if certificates_by_default || peers != TlsMode::Off {
            Self::Available
        } else {
            Self::OnRequest
        }
    }
}

/// Writes the defaults into the spec. Everything else in this file expects such a spec, which
/// [leaves anonymous clients to the default](leaves_anonymous_to_default) only if that is open.
pub fn complete(cluster: &mut RaftCluster, default: AccessDefault, certificates: CertificateSupply) {
    let names_clients = rules(cluster).next().is_some();
    if default == AccessDefault::Closed && leaves_anonymous_to_default(cluster) {
        let own_namespace = workload_rule(cluster, ALL_ACCOUNTS, &APPLICATION);
        let access = cluster.spec.access.get_or_insert_with(|| AccessSpec {
            rules: vec![own_namespace],
            ..AccessSpec::default()
        });
        access.anonymous = Some(Vec::new());
    }
    // Rules for anonymous clients need an access file, but no certificates.
    if certificates == CertificateSupply::OnRequest && cluster.spec.access.is_some() && !names_clients {
        cluster.spec.tls.get_or_insert_with(|| TlsSpec {
            peers: PeerTlsSpec::Off,
            clients: ClientTlsSpec::Off,
            ..TlsSpec::default()
        });
    }
}

/// The properties of the access file that is stored for pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredAccessFile {
    /// The TLS mode between nodes.
    pub peers: Option<TlsMode>,
    /// Whether anonymous clients have the permission `admin`.
    pub is_open: bool,
}

impl StoredAccessFile {
    /// Reads what [`file()`] has written; none if it is corrupt.
    pub(super) fn parse(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct StoredAccessFileFields {
            peers: Option<TlsMode>,
            anonymous: Option<Vec<PermissionSpec>>,
        }
        let StoredAccessFileFields { peers, anonymous } = serde_json::from_str(text).ok()?;
        let is_open = anonymous.is_none_or(|may| may.contains(&PermissionSpec::Admin));
        Some(Self { peers, is_open })
    }
}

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

/// The content of the access file. `peers` is the present TLS mode between nodes. It is `None` for the file of
/// replicators, because only nodes have a peer certificate.
pub fn file(cluster: &RaftCluster, peers: Option<TlsMode>) -> String {
    let file = GeneratedAccessFile {
        peers,
        clients: match clients(cluster) {
            ClientTlsSpec::Off => TlsMode::Off,
            ClientTlsSpec::Allow => TlsMode::Allow,
            ClientTlsSpec::Require => TlsMode::Require,
        },
        restrictions: restrictions(cluster),
    };
    // JSON is YAML, and escapes every text.
    serde_json::json!(file).to_string() + "\n"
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

/// Whether the spec has `access.anonymous`.
pub fn names_anonymous(cluster: &RaftCluster) -> bool {
    let access = cluster.spec.access.as_ref();
    access.is_some_and(|access| access.anonymous.is_some())
}

/// Whether the permissions of anonymous clients depend on the [`AccessDefault`].
pub fn leaves_anonymous_to_default(cluster: &RaftCluster) -> bool {
    !names_anonymous(cluster) && clients(cluster) != ClientTlsSpec::Require
}

/// Whether the spec has rules with prefixes, which would limit nobody if its default were open.
pub fn has_open_prefix_rules(cluster: &RaftCluster) -> bool {
    !prefix_rules(cluster).is_empty() && leaves_anonymous_to_default(cluster)
}

/// Whether clients can connect with TLS, without which none can authenticate.
pub fn has_client_tls(cluster: &RaftCluster) -> bool {
    clients(cluster) != ClientTlsSpec::Off
}

/// Whether a client with a token has the identity of its ServiceAccount.
pub fn accepts_tokens(cluster: &RaftCluster) -> bool {
    has_client_tls(cluster) && !is_unrestricted(cluster)
}

/// The first group of `ServiceAccounts` that a rule names, as `NAMESPACE/*`.
pub fn first_group(cluster: &RaftCluster) -> Option<String> {
    let mut accounts = rules(cluster).filter_map(|rule| rule.who.service_account);
    accounts.find(|account| account.ends_with(ALL_ACCOUNTS))
}

/// The rule that lets an account of the cluster's namespace do what applications do, as users write it.
pub fn application_rule(cluster: &RaftCluster, account: &str) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    format!("{{who: {{serviceAccount: {namespace}/{account}}}, may: [submit, read, consume]}}")
}

/// The addition to the advice to add a rule. Any `spec.access` replaces the default rule, which must not end unnoticed.
pub fn advice_to_keep_default_rule(cluster: &RaftCluster) -> String {
    if rules(cluster).eq([workload_rule(cluster, ALL_ACCOUNTS, &APPLICATION)]) {
        let rule = application_rule(cluster, ALL_ACCOUNTS);
        format!(", and have {rule} in spec.access.rules too, or the cluster's namespace loses its access")
    } else {
        String::new()
    }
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

/// Why the web UI may not read any operations, if it may not. A web UI that is limited to prefixes finds that out by itself. A rule for
/// its whole namespace does not count, because every visitor uses its account.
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
         spec.access.rules{}",
        advice_to_keep_default_rule(cluster)
    ))
}

/// Whether there is a test client that may do its work only with a token.
pub fn test_client_needs_token(cluster: &RaftCluster) -> bool {
    cluster.spec.test_client.enabled && needs_token(cluster, &TEST_CLIENT)
}

/// A rule for an account of the cluster's namespace. The test client has the `ServiceAccount` of the cluster's pods, which nobody else gets a token of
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
    cluster.spec.tls.as_ref().map_or_default(|tls| tls.clients)
}

/// Permissions of clients that do not authenticate. In a cluster that is open by default, they have the permission `admin`.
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
            let file: Value = serde_saphyr::from_str(&file(&cluster(spec), Some(TlsMode::Prefer))).unwrap();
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
        let file: Value = serde_saphyr::from_str(&file(&cluster, None)).unwrap();
        let rule = json!({"who": {"serviceAccount": "shop/demo"}, "may": ["submit", "read"]});
        assert_eq!(file["rules"], json!([rule]));
    }

    #[test]
    fn the_file_has_every_permission_and_the_rules_with_prefixes() {
        let rule = json!({"who": {"commonName": "a"}, "may": ["erase", "read"]});
        let limited = json!({"who": {"commonName": "b"}, "may": ["read"], "prefixes": ["tenant1"]});
        let cluster = cluster(&format!(
            "access: {{anonymous: [consume], rules: [{rule}], prefixRules: [{limited}]}}"
        ));
        let file: Value = serde_saphyr::from_str(&file(&cluster, None)).unwrap();
        assert_eq!(file["anonymous"], json!(["consume"]));
        assert_eq!(file["rules"], json!([rule, limited]));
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
        let file: Value = serde_saphyr::from_str(&file(&cluster("replicas: 3"), None)).unwrap();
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
            (&rule.replace("demo-console", "*"), true),
            (&format!("{rule}\ntls: {{clients: false}}"), true),
        ] {
            assert_eq!(console_rejection(&cluster(spec)).is_some(), is_rejected, "{spec}");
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
            let file: Value = serde_saphyr::from_str(&file(&cluster(spec), None)).unwrap();
            assert_eq!(file["anonymous"], anonymous, "{spec}");
        }
    }
}
