//! Jobs expire while orders stay, in volumes that hold a fifth of the jobs.

use std::time::Duration;

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox;
use kubernetes_tests::wait::eventually;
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
    cluster.until_status("featureLevel", 6);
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

fn spec() -> Value {
    let mut spec = small_spec(REPLICAS);
    spec["storage"]["size"] = json!(format!("{VOLUME_MIB}Mi"));
    spec["raft"]["snapshot"] = json!({});
    spec["replicator"] = json!({"retention": {"all": true}, "executor": {"none": {}}});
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
