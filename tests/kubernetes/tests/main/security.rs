//! TLS, tokens and access rules of clusters.

use std::time::{Duration, SystemTime};

use kubernetes_tests::command::{run, try_run, try_run_with};
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::sharing::unique_namespace;
use kubernetes_tests::toolbox::{self, ToolboxPod};
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
use serde_json::json;
use test_support::wait::eventually_within;

const REPLICAS: u32 = 3;
/// Token for this cluster, and for another cluster.
const TOKENS: [&str; 2] = ["/access/token", "/access/other"];

/// Clients that need no permission continue while certificates and CAs are replaced.
pub(crate) fn tokens_grant_permissions_and_certificates_are_replaced_under_load(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("security", images);
    let namespace = installed.namespace();
    let mut spec = small_spec(REPLICAS);
    spec["access"] = json!({
        "anonymous": ["submit", "read"],
        "rules": [{"who": {"serviceAccount": format!("{namespace}/operations")}, "may": ["admin"]}],
    });
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    let members = in_node(&installed, &["member", "list"]).unwrap_or_else(|why| panic!("{why}"));
    assert!(members.contains("demo-2"), "{members}");

    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    give_tokens(&installed);
    let transfer = |token: &str| {
        let run = [
            "exec",
            "operations",
            "--",
            "/raftctl",
            "--endpoints",
            "https://demo:5001",
            "--cacert",
            "/access/ca.crt",
        ];
        installed.try_kubectl(&[&run[..], &["--token-file", token, "leader", "transfer"]].concat())
    };
    eventually("a transfer of leadership with a token", || transfer(TOKENS[0]));
    let rejected = transfer(TOKENS[1]).expect_err("the token is for another cluster");
    assert!(rejected.contains("not for this cluster"), "{rejected}");
    let anonymous = toolbox.raftctl(&["--endpoints", "demo:5001", "leader", "transfer"]);
    let anonymous = anonymous.expect_err("only the ServiceAccount may do it");
    assert!(anonymous.contains("anonymous: [admin]"), "{anonymous}");

    replace_certificates(&installed, &writer);
    writer.check(&[], REPLICAS);
}

/// Kubelets are not made to read files again here: that is the task of the operator.
pub(crate) fn removed_rules_and_leaked_keys_stop_working(images: &ImagesUnderTest) {
    let other = KubeNamespaceGuard::create(&unique_namespace("clients"));
    let installed = OperatorInstallation::new("revoke", images);
    let namespace = installed.namespace();
    installed.set(&[&format!("watchNamespaces={{{namespace},{}}}", other.0)]);
    let mut spec = small_spec(REPLICAS);
    spec["tls"] = json!({"clients": "Require"});
    let account = format!("{namespace}/operations");
    spec["access"] = json!({"rules": [{"who": {"serviceAccount": account}, "may": ["submit", "read"]}]});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    give_tokens(&installed);
    let call = |node: u32, command: &[&str]| {
        let host = format!("https://{}.demo-peers", cluster.pod(node));
        let node = format!("--endpoints={host}:5001");
        let replicator = format!("--replicators={host}:6001");
        let run = [
            "exec",
            "operations",
            "--",
            "/raftctl",
            &node,
            &replicator,
            "--cacert=/access/ca.crt",
            "--token-file",
            TOKENS[0],
        ];
        installed.try_kubectl(&[&run, command].concat())
    };
    let commands = [["submit", "paid"], ["get", "1"]];
    for command in commands {
        eventually("a call with a token", || call(1, &command));
    }
    let apply = |access: serde_json::Value| {
        cluster.patch(&json!({"access": access}));
        // A kubelet that is left alone takes up to 90 s.
        installed.kubectl(&[
            "wait",
            "raft/demo",
            "--for=condition=AccessApplied",
            "--timeout=30s",
        ]);
    };
    let limited =
        json!({"who": {"serviceAccount": account}, "may": ["submit", "read"], "prefixes": ["acme/"]});
    apply(json!({"rules": null, "prefixRules": [limited]}));
    call(1, &["submit", "--subject=acme/1", "paid"]).expect("the subject is within the prefix");
    for command in [&["submit", "--subject=globex/1", "paid"][..], &["get", "1"]] {
        let rejected = call(1, command).expect_err("the operation is outside the prefix");
        assert!(rejected.contains("prefixes"), "{rejected}");
    }
    apply(serde_json::Value::Null);
    for (node, command) in (1..=REPLICAS).flat_map(|node| commands.map(|command| (node, command))) {
        let rejected = call(node, &command).expect_err("the rule is removed");
        assert!(rejected.contains("may: ["), "{rejected}");
    }

    let in_other = |arguments: &[&str]| run("kubectl", &[&["--namespace", &other.0], arguments].concat());
    in_other(&["create", "configmap", "raft"]);
    let origin = format!("raftlog.io/ca-namespace={namespace}");
    in_other(&["label", "configmap", "raft", "raftlog.io/ca-of=demo", &origin]);
    let copied = || {
        eventually("the CA in another namespace", || {
            let own = installed.object("configmap", "demo-ca")?;
            let copy = in_other(&["get", "configmap", "raft", "--output=jsonpath={.data.ca\\.crt}"]);
            let is_equal = own["data"]["ca.crt"].as_str().map(str::trim) == Some(copy.trim());
            is_equal.then_some(copy).ok_or_else(|| "it differs".to_owned())
        })
    };
    let trusting = |ca: &str| {
        let run = [
            "--namespace",
            namespace,
            "exec",
            "--stdin",
            "operations",
            "--",
            "/raftctl",
        ];
        let status = [
            "--endpoints=https://demo-0.demo-peers:5001",
            "--cacert=/dev/stdin",
            "status",
        ];
        try_run_with("kubectl", &[&run[..], &status].concat(), ca)
    };
    let leaked = copied();
    eventually("a certificate of the first CA", || trusting(&leaked));
    let alarms = || {
        let reasons = cluster.event_reasons().into_iter();
        reasons
            .filter(|reason| ["NotAvailable", "QuorumAtRisk"].contains(&reason.as_str()))
            .count()
    };
    let before = alarms();
    let annotation = format!("raftlog.io/revoke-certificates={:.0}", jiff::Timestamp::now());
    installed.kubectl(&["annotate", "raft/demo", &annotation]);
    for part in ["for clients", "between nodes"] {
        cluster.until_event("CertificateRenewed", part);
        cluster.until_event("CAWithdrawn", part);
    }
    let renewed = copied();
    assert!(!renewed.contains(leaked.trim()));
    eventually("a certificate of the new CA", || trusting(&renewed));
    trusting(&leaked).expect_err("another CA signs");
    assert_eq!(alarms(), before, "{:?}", cluster.event_reasons());
}

/// A namespace without an operator. It is deleted when this is dropped.
struct KubeNamespaceGuard(String);

impl KubeNamespaceGuard {
    fn create(name: &str) -> Self {
        run("kubectl", &["create", "namespace", name]);
        Self(name.to_owned())
    }
}

impl Drop for KubeNamespaceGuard {
    fn drop(&mut self) {
        let _ = try_run("kubectl", &["delete", "namespace", &self.0, "--wait=false"]);
    }
}

/// Runs raftctl in the container of a node, without any flag for its connection.
fn in_node(installed: &OperatorInstallation, arguments: &[&str]) -> Result<String, String> {
    let run = ["exec", "demo-0", "--container", "node", "--", "/raftctl"];
    installed.try_kubectl(&[&run[..], arguments].concat())
}

/// Starts a pod whose ServiceAccount has tokens for this and for another cluster.
fn give_tokens(installed: &OperatorInstallation) {
    let namespace = installed.namespace();
    installed.kubectl(&["create", "serviceaccount", "operations"]);
    let token = |path: &str, cluster: &str| {
        let audience = format!("raftlog.io/{namespace}/{cluster}");
        json!({"serviceAccountToken": {"path": path, "audience": audience, "expirationSeconds": 600}})
    };
    let mut pod = toolbox::pod("operations", &installed.images().node, None, &["--id", "9"]);
    pod["spec"]["serviceAccountName"] = json!("operations");
    let volume = json!({"name": "access", "projected": {"sources": [
        token("token", "demo"),
        token("other", "other"),
        {"configMap": {"name": "demo-ca"}},
    ]}});
    let mount = json!({"name": "access", "mountPath": "/access"});
    for (list, item) in [
        ("/spec/volumes", volume),
        ("/spec/containers/0/volumeMounts", mount),
    ] {
        let list = pod.pointer_mut(list).and_then(serde_json::Value::as_array_mut);
        list.expect("the pod has the list").push(item);
    }
    installed.apply(&pod).unwrap_or_else(|why| panic!("{why}"));
    installed.kubectl(&["wait", "pod/operations", "--for=condition=Ready", "--timeout=2m"]);
}

/// Requests new certificates, and then a new CA, whose key is lost.
fn replace_certificates(installed: &OperatorInstallation, writer: &ToolboxWriteLoad<'_>) {
    let certificate = || {
        let secret = installed.object("secret", "demo-peer-tls")?;
        secret["data"]["tls.crt"]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| "no certificate".to_owned())
    };
    let mut before = certificate().unwrap_or_else(|why| panic!("{why}"));
    let began = now_ms();
    for lose in [false, true] {
        if lose {
            installed.kubectl(&["delete", "secret", "demo-peer-ca"]);
        } else {
            let now = run("date", &["--utc", "+%Y-%m-%dT%H:%M:%SZ"]);
            let annotation = format!("raftlog.io/renew-certificates={}", now.trim());
            installed.kubectl(&["annotate", "raft/demo", &annotation]);
        }
        // If the renewal has ended before the deletion, the operator needs up to six minutes to notice that.
        let after = eventually_within(Duration::from_mins(7), "another certificate", || {
            let now = certificate()?;
            if now == before {
                Err("the same certificate".to_owned())
            } else {
                Ok(now)
            }
        });
        before = after;
        writer.wait_for_progress();
    }
    let gap = writer.longest_gap_ms(began);
    report(&format!(
        "certificates and their CA replaced: longest time without an acknowledgement {gap} ms"
    ));
}

/// The key in the Secret of the spec belongs to another certificate, also while a node restarts. An application in Python submits by token
/// meanwhile.
pub(crate) fn a_wrong_certificate_of_the_user_is_reported_and_replaced(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("own", images);
    let namespace = installed.namespace();
    let ca = CertificateAuthority::create("company", SystemTime::now()).unwrap();
    let names = [format!("demo.{namespace}")];
    let issue = || ca.issue("demo", &names, CertificatePurpose::Server, SystemTime::now());
    let own = issue().unwrap();
    let other = issue().unwrap();
    let secret = |key: &str| {
        let data = json!({"tls.crt": own.certificate, "tls.key": key});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine"}, "stringData": data});
        installed.apply(&secret).unwrap_or_else(|why| panic!("{why}"));
    };
    secret(&other.key);
    let mut spec = small_spec(REPLICAS);
    spec["tls"] = json!({"clients": "Require", "secretName": "mine"});
    let account = format!("{namespace}/default");
    spec["access"] = json!({"rules": [{"who": {"serviceAccount": account}, "may": ["submit"]}]});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    let reported = cluster.until("Degraded", true);
    assert_eq!(reported.reason, "CertificateUnusable", "{}", reported.message);
    assert!(
        reported.message.contains("tls.key in Secret mine"),
        "{}",
        reported.message
    );

    let mut pod = toolbox::with_access(toolbox::pod("python", python, None, &[]), namespace, "demo");
    pod["spec"]["containers"][0]["command"] = json!(["sleep"]);
    pod["spec"]["containers"][0]["args"] = json!(["infinity"]);
    installed.apply(&pod).unwrap_or_else(|why| panic!("{why}"));
    installed.kubectl(&["wait", "pod/python", "--for=condition=Ready", "--timeout=2m"]);
    let submit = |ca: &str, token: &str| {
        let address = format!("demo.{namespace}:5001");
        let program = include_str!("../../src/submit.py");
        let run = ["exec", "--stdin", "python", "--", "python3", "-c", program];
        let all = [&["--namespace", namespace], &run[..], &[&address, token, "paid"]].concat();
        try_run_with("kubectl", &all, ca)
    };
    let trust = installed.object("configmap", "demo-ca").unwrap();
    let operators = trust["data"]["ca.crt"].as_str().unwrap();
    let accepted = |ca: &str| {
        let response = submit(ca, "/access/token")?;
        (response.trim() == "accepted").then_some(()).ok_or(response)
    };
    eventually("an operation of the application", || accepted(operators));
    let rejected = submit(operators, "-").unwrap();
    assert!(rejected.starts_with("UNAUTHENTICATED"), "{rejected}");

    secret(&own.key);
    eventually("the certificate of the user", || {
        cluster.refresh_files(&[]);
        accepted(&ca.pair().certificate)
    });
    cluster.until("Degraded", false);
    secret(&other.key);
    eventually("the report of the wrong key", || {
        cluster.refresh_files(&[]);
        let condition = cluster.condition("Degraded")?;
        condition
            .message
            .contains("previous version stays in use")
            .then_some(())
            .ok_or(condition.message)
    });
    accepted(&ca.pair().certificate).unwrap_or_else(|why| panic!("{why}"));
    installed.kubectl(&["delete", "pod", "demo-0"]);
    cluster.until_ready(REPLICAS);
}
