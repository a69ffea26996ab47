//! The access files of nodes and replicators.

use std::borrow::Cow;

use kube::ResourceExt as _;
use raftlog_tls::Mode;
use serde::Serialize;

use super::names;
use crate::crd::RaftCluster;
use crate::crd::access::{AccessRule, Permission, Who};
use crate::crd::tls::ClientTls;

/// The file. Without `anonymous` and `rules`, every client may do everything.
#[derive(Debug, Serialize)]
struct AccessFile<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    peers: Option<Mode>,
    clients: Mode,
    #[serde(flatten)]
    restrictions: Option<Restrictions<'a>>,
}

#[derive(Debug, Serialize)]
struct Restrictions<'a> {
    anonymous: Vec<Permission>,
    rules: Vec<Cow<'a, AccessRule>>,
    tokens: Tokens,
}

/// Which tokens of `ServiceAccounts` are accepted.
#[derive(Debug, Serialize)]
struct Tokens {
    audience: String,
}

/// The content of the file, with the present mode between nodes. The file of replicators has none: only nodes have a peer certificate.
pub fn file(cluster: &RaftCluster, peers: Option<Mode>) -> String {
    let file = AccessFile {
        peers,
        clients: match clients(cluster) {
            ClientTls::Off => Mode::Off,
            ClientTls::Allow => Mode::Allow,
            ClientTls::Require => Mode::Require,
        },
        restrictions: restrictions(cluster),
    };
    // JSON is YAML, and escapes every text.
    serde_json::json!(file).to_string() + "\n"
}

fn restrictions(cluster: &RaftCluster) -> Option<Restrictions<'_>> {
    let anonymous = anonymous(cluster);
    let given = cluster.spec.access.iter().flat_map(|access| &access.rules);
    let test_client =
        test_client_needs_token(cluster).then(|| own(cluster, &cluster.name_any(), &TEST_CLIENT));
    let archiver = cluster.spec.archive.is_some() && needs_token(cluster, &ARCHIVER);
    let archiver = archiver.then(|| own(cluster, &names::archive(&cluster.name_any()), &ARCHIVER));
    (!anonymous.contains(&Permission::Admin)).then(|| Restrictions {
        anonymous,
        rules: given
            .map(Cow::Borrowed)
            .chain(test_client.into_iter().chain(archiver).map(Cow::Owned))
            .collect(),
        tokens: Tokens {
            audience: audience(cluster),
        },
    })
}

/// The audience of tokens for this cluster.
pub fn audience(cluster: &RaftCluster) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    format!("raftlog.io/{namespace}/{}", cluster.name_any())
}

const TEST_CLIENT: [Permission; 2] = [Permission::Submit, Permission::Read];
/// Permissions of the archiver.
pub const ARCHIVER: [Permission; 2] = [Permission::Read, Permission::Backup];

/// Whether a client needs a token for these permissions. No client can authenticate without TLS.
pub fn needs_token(cluster: &RaftCluster, permissions: &[Permission]) -> bool {
    let anonymous = anonymous(cluster);
    let may = |permission| anonymous.contains(&Permission::Admin) || anonymous.contains(permission);
    match clients(cluster) {
        ClientTls::Off => false,
        ClientTls::Allow => !permissions.iter().all(may),
        ClientTls::Require => true,
    }
}

/// Why the console may not read operations, if it may not.
pub fn console_refusal(cluster: &RaftCluster) -> Option<String> {
    let reads = |may: &[Permission]| may.contains(&Permission::Read) || may.contains(&Permission::Admin);
    let namespace = cluster.namespace().unwrap_or_default();
    let account = format!("{namespace}/{}", names::console(&cluster.name_any()));
    let mut rules = cluster.spec.access.iter().flat_map(|access| &access.rules);
    let has_rule = rules.any(|rule| rule.who.service_account.as_ref() == Some(&account) && reads(&rule.may));
    if reads(&anonymous(cluster)) || (has_rule && needs_token(cluster, &[Permission::Read])) {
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
fn own(cluster: &RaftCluster, account: &str, permissions: &[Permission]) -> AccessRule {
    let namespace = cluster.namespace().unwrap_or_default();
    AccessRule {
        who: Who {
            service_account: Some(format!("{namespace}/{account}")),
            ..Who::default()
        },
        may: permissions.to_vec(),
        keys: None,
    }
}

fn clients(cluster: &RaftCluster) -> ClientTls {
    cluster
        .spec
        .tls
        .as_ref()
        .map(|tls| tls.clients)
        .unwrap_or_default()
}

/// Permissions of clients that do not authenticate. A cluster that does not restrict them behaves like the first release, unless it
/// requires TLS.
pub fn anonymous(cluster: &RaftCluster) -> Vec<Permission> {
    let given = cluster
        .spec
        .access
        .as_ref()
        .and_then(|access| access.anonymous.clone());
    given.unwrap_or_else(|| match clients(cluster) {
        ClientTls::Require => Vec::new(),
        ClientTls::Off | ClientTls::Allow => vec![Permission::Admin],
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
            let file: Value = serde_saphyr::from_str(&file(&cluster(spec), Some(Mode::Prefer))).unwrap();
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
    fn the_file_of_replicators_has_no_mode_between_nodes() {
        let file: Value = serde_saphyr::from_str(&file(&cluster("replicas: 3"), None)).unwrap();
        assert_eq!(file, json!({"clients": "allow"}));
    }

    #[test]
    fn the_console_is_told_if_it_may_not_read() {
        let rule =
            "access: {anonymous: [], rules: [{who: {serviceAccount: shop/demo-console}, may: [read]}]}";
        for (spec, is_refused) in [
            ("replicas: 3", false),
            ("tls: {clients: Require}", true),
            ("access: {anonymous: [read]}", false),
            ("access: {anonymous: [submit]}", true),
            (rule, false),
            (&rule.replace("read", "submit"), true),
            (&rule.replace("demo-console", "other"), true),
            (&format!("{rule}\ntls: {{clients: false}}"), true),
        ] {
            assert_eq!(console_refusal(&cluster(spec)).is_some(), is_refused, "{spec}");
        }
    }
}
