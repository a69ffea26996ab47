//! Jobs expire while orders stay, in volumes that hold a fifth of the jobs. Rules end without a rollout.

use std::time::{Duration, SystemTime};

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL};
use kubernetes_tests::toolbox;
use kubernetes_tests::wait::eventually;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose, VALIDITY};
use serde_json::{Value, json};
use test_support::wait::poll;

use crate::archives::{OWN_REPLICATOR, run_on_volume};

const REPLICAS: u32 = 3;
const VOLUME_MIB: u64 = 64;
/// The pod that appends and handles jobs. It goes on until this file exists.
const LOAD: &str = "jobs";
const STOP_FILE: &str = "/tmp/replaced";
const LOAD_FAILED: &str = "the load has failed";
/// Debug builds need about four minutes of CPU time for the load. It fails sooner by itself if it makes no progress.
const LOAD_TIMEOUT: Duration = Duration::from_mins(20);

pub(crate) fn five_volumes_of_jobs_pass_beside_orders_while_a_member_is_replaced(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("expiry", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec());
    cluster.until_ready(REPLICAS);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    for command in [
        "consumer add jobs --prefix=jobs/ --start=first --lease-timeout=10s",
        "submit --subject=jobs/first --idempotency-key=job due",
        "submit --subject=orders/first --idempotency-key=placed placed",
        "submit --subject=orders/first --idempotency-key=paid paid",
    ] {
        raftctl(&cluster, 1, command);
    }
    cluster.until_event("ExpiryAnnounced", "jobs/=1s");
    // The first job is old enough, and stays because no worker has handled it.
    cluster.until_reason("ExpiryPending", false, "Active");
    cluster.until_reason("ExpiryHeldBack", true, "Consumer");
    // With a filter, the last token would say how far the log was searched.
    let mut first = read(&cluster, 1, "--from=1");
    first.retain(|operation| operation["subject"] != "$expire");
    let first: [Value; 3] = first.try_into().unwrap();

    // The load prefers the leader, and a follower is replaced.
    let leader = eventually("a leader", || cluster.text("/status/leader"));
    let mut nodes: Vec<u32> = (1..=REPLICAS).collect();
    nodes.sort_by_key(|node| cluster.pod(*node) != leader);
    start_load(&cluster, python, &nodes);
    until_load_prints(&installed, &format!("handled {VOLUME_MIB} MiB"));
    cluster.replace_member(nodes[2]);
    installed.kubectl(&[
        "exec",
        LOAD,
        "--",
        "python3",
        "-c",
        &format!("open('{STOP_FILE}', 'w')"),
    ]);
    until_load_prints(&installed, "all is as it was");

    cluster.until_ready(REPLICAS);
    cluster.until_reason("HistoryIncomplete", false, "Complete");
    for node in 1..=REPLICAS {
        check_first_operations(&cluster, node, &first);
    }
    raftctl(&cluster, 1, "verify");
    // Some storage classes do not enforce the size.
    let used = run_on_volume(
        &cluster,
        nodes[0],
        python,
        "du -cm /data/replicator/chunk-* 2>/dev/null | tail -n 1 | cut -f 1",
    );
    assert!((1..VOLUME_MIB).contains(&used.trim().parse().unwrap()), "{used}");
    cluster.until_reason("ExpiryHeldBack", false, "NotHeldBack");
}

/// The cluster hibernates with an expired certificate, and wakes into a rollout that cannot end.
pub(crate) fn withdrawn_rules_end_after_a_hibernation_and_beside_a_pending_pod(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("withdrawn", images);
    create_expired_certificate(&installed, "mine");
    let rule = |prefix: &str, after: &str| json!({"prefix": prefix, "after": after});
    let mut spec = open_spec(REPLICAS);
    spec["tls"] = json!({"secretName": "mine"});
    spec["expire"] = json!(["asleep/", "pending/", "longer/", "jobs/"].map(|prefix| rule(prefix, "1s")));
    spec["env"] = json!([{"name": "RAFT_EXPIRE_GRACE", "value": "0s"}]);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    cluster.until_reason("CertificateExpiring", true, "ExpiresSoon");

    cluster.patch(&json!({"hibernate": true}));
    cluster.until("Hibernated", true);
    let rules = ["pending/", "longer/", "jobs/"].map(|prefix| rule(prefix, "1s"));
    cluster.patch(&json!({"expire": rules, "nodeSelector": {"pool": "none"}}));
    let expiring = cluster.until_reason("CertificateExpiring", true, "ExpiresSoon");
    assert!(expiring.message.contains("Secret mine"), "{expiring:?}");

    cluster.patch(&json!({"hibernate": false}));
    eventually("a pod that cannot be scheduled", || {
        let pods = json!(cluster.pods()?).to_string();
        pods.contains("Unschedulable").then_some(()).ok_or(pods)
    });
    let pods = cluster.pod_uids();
    only_jobs_expire(&cluster, &["asleep/"]);

    cluster.patch(&json!({"expire": [rule("longer/", "1d"), rule("jobs/", "1s")]}));
    only_jobs_expire(&cluster, &["pending/", "longer/"]);
    assert_eq!(cluster.pod_uids(), pods);
}

fn create_expired_certificate(installed: &OperatorInstallation, secret: &str) {
    let then = SystemTime::now() - VALIDITY - Duration::from_hours(48);
    let ca = CertificateAuthority::create("years ago", then).unwrap();
    let own = ca.issue("demo", &["demo.example".into()], CertificatePurpose::Server, then);
    let own = own.unwrap();
    let data = json!({"tls.crt": own.certificate, "tls.key": own.key});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}, "stringData": data});
    installed.apply(&secret).unwrap();
}

/// Events of these prefixes outlive two jobs that are appended one after the other.
fn only_jobs_expire(cluster: &RaftClusterHandle<'_>, kept: &[&str]) {
    cluster.until_reason("ExpiryPending", false, "Active");
    let leader = eventually("a leader", || cluster.text("/status/leader"));
    let node = (1..=REPLICAS).find(|node| cluster.pod(*node) == leader).unwrap();
    let submit = |prefix: &str| raftctl(cluster, node, &format!("submit --subject={prefix}1 data"));
    let has_any = |prefix: &str| !read(cluster, node, &format!("--subject={prefix}1")).is_empty();
    for prefix in kept {
        submit(prefix);
    }
    for _ in 0..2 {
        submit("jobs/");
        eventually("the expiry of a job", || {
            (!has_any("jobs/"))
                .then_some(())
                .ok_or_else(|| "it is kept".to_owned())
        });
    }
    for prefix in kept {
        assert!(has_any(prefix), "{prefix}");
    }
}

fn spec() -> Value {
    let mut spec = open_spec(REPLICAS);
    spec["storage"]["size"] = json!(format!("{VOLUME_MIB}Mi"));
    spec["raft"]["snapshot"] = json!({});
    spec["expire"] =
        json!([{"prefix": "jobs/", "after": "1s"}, {"prefix": "metrics/", "after": "1d", "atLatest": "48h"}]);
    // The operator looks at a settled cluster every ten seconds, and has to see the grace period.
    spec["env"] = json!([{"name": "RAFT_EXPIRE_GRACE", "value": "25s"}]);
    spec
}

/// The first job has expired, the first order is as it was, and the tokens of both still work.
fn check_first_operations(cluster: &RaftClusterHandle<'_>, node: u32, [job, placed, paid]: &[Value; 3]) {
    assert!(
        read(cluster, node, "--subject=jobs/first").is_empty(),
        "node {node}"
    );
    for order in [placed, paid] {
        let [kept] = read(cluster, node, &format!("--from={0} --to={0}", order["index"]))
            .try_into()
            .unwrap();
        assert_eq!(&kept, order, "node {node}");
    }
    for (operation, expected) in [(job, &["placed", "paid"][..]), (placed, &["paid"])] {
        let token = operation["resume_token"].as_str().unwrap();
        let later = read(cluster, node, &format!("--subject=orders/first --resume={token}"));
        let data: Vec<_> = later
            .iter()
            .map(|order| order["operation"].as_str().unwrap())
            .collect();
        assert_eq!(data, expected, "node {node}, after {operation}");
    }
}

/// Repeats a command until it succeeds.
fn raftctl(cluster: &RaftClusterHandle<'_>, node: u32, command: &str) -> String {
    let arguments: Vec<&str> = command.split(' ').collect();
    eventually(command, || cluster.raftctl(node, &arguments))
}

/// The operations of one replicator, with their attributes and resume tokens.
fn read(cluster: &RaftClusterHandle<'_>, node: u32, selection: &str) -> Vec<Value> {
    let text = raftctl(
        cluster,
        node,
        &format!("watch {OWN_REPLICATOR} --output=json {selection}"),
    );
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// The load tries the nodes in this order.
fn start_load(cluster: &RaftClusterHandle<'_>, image: &str, nodes: &[u32]) {
    let installed = cluster.installation();
    let address = |node: &u32| {
        format!(
            "{}.demo-peers.{}.svc:5001",
            cluster.pod(*node),
            installed.namespace()
        )
    };
    let mut arguments = vec![((5 * VOLUME_MIB) << 20).to_string(), STOP_FILE.to_owned()];
    arguments.extend(nodes.iter().map(address));
    let mut pod = toolbox::pod(LOAD, image, None, &[]);
    // The container outlives the script, because containerd may lose the end of the output of a container that exits.
    let shell = format!(r#""$@" 2>&1 || echo {LOAD_FAILED}; exec sleep infinity"#);
    let script = include_str!("../../src/jobs.py");
    pod["spec"]["containers"][0]["command"] = json!(["sh", "-c", shell, "sh", "python3", "-u", "-c", script]);
    pod["spec"]["containers"][0]["args"] = json!(arguments);
    installed.apply(&pod).unwrap();
}

/// Fails at once if the load has failed.
fn until_load_prints(installed: &OperatorInstallation, text: &str) {
    poll(LOAD_TIMEOUT, Duration::from_secs(2), text, || {
        let output = installed.try_kubectl(&["logs", LOAD])?;
        assert!(!output.contains(LOAD_FAILED), "{output}");
        output.contains(text).then_some(()).ok_or(output)
    });
}
