//! `kubectl raft` and the web UI, for a cluster that requires TLS and permissions.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::process::{Child, Command, Stdio};

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::terminal;
use kubernetes_tests::wait::{WAIT_TIMEOUT, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::process;

/// A shell in a directory that has the plugin and is on PATH. `$N` is the flag for the namespace.
pub(crate) struct KubectlPluginShell<'a> {
    installed: &'a OperatorInstallation,
    directory: TempDir,
}

impl<'a> KubectlPluginShell<'a> {
    pub(crate) fn new(installed: &'a OperatorInstallation) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let raftctl = format!("{}/raftctl", terminal::binaries());
        for name in ["kubectl-raft", "raftctl"] {
            symlink(&raftctl, directory.path().join(name)).unwrap();
        }
        Self { installed, directory }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("PATH=$PWD:$PATH; exec 2>&1; {line}")]);
        command.env("N", format!("--namespace={}", self.installed.namespace()));
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    /// Repeats `kubectl raft` with these arguments until it has the exit code and prints the text. Returns all that it printed.
    pub(crate) fn expect(&self, arguments: &str, code: i32, text: &str) -> String {
        eventually(&format!("{text:?} from kubectl raft {arguments}"), || {
            let output = self
                .command(&format!("timeout 2m kubectl raft $N {arguments}"))
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            let is_expected = output.status.code() == Some(code) && said.contains(text);
            is_expected
                .then(|| said.to_string())
                .ok_or_else(|| format!("{}: {said}", output.status))
        })
    }
}

/// A process that serves the web UI on this host. It is killed when this is dropped.
struct WebUiProcess {
    child: Child,
    address: String,
}

impl WebUiProcess {
    /// Runs a command whose first line has the address.
    fn open(shell: &KubectlPluginShell<'_>, line: &str) -> Self {
        let child = shell
            .command(&format!("exec {line}"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut page = Self {
            child,
            address: String::new(),
        };
        let first = BufReader::new(page.child.stdout.as_mut().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        let address = first
            .split([' ', '/'])
            .find(|word| word.starts_with("127.0.0.1:"));
        address.expect(&first).clone_into(&mut page.address);
        page
    }

    fn get(&self) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(&self.address)?;
        let mut response = String::new();
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        write!(stream, "GET /cluster HTTP/1.0\r\nHost: {}\r\n\r\n", self.address)?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    fn until(&self, awaited: &str, holds: impl Fn(&Value) -> bool) {
        eventually(awaited, || {
            let response = self.get().map_err(|error| error.to_string())?;
            let state = response
                .split_once("\r\n\r\n")
                .and_then(|(_, body)| serde_json::from_str(body).ok());
            state.filter(&holds).ok_or(response)
        });
    }
}

impl Drop for WebUiProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Whether the web UI shows three members, of which so many are ready.
fn has_ready(state: &Value, ready: usize) -> bool {
    let members = state["members"].as_array().unwrap();
    members.len() == 3 && members.iter().filter(|member| member["ready"] == true).count() == ready
}

pub(crate) fn kubectl_raft_needs_only_the_name_of_a_cluster(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("plugin", images);
    let shell = KubectlPluginShell::new(&installed);
    let mut spec = small_spec(3);
    spec["tls"] = json!({"clients": "Require"});
    spec["console"] = json!({"enabled": true});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    let open = RaftClusterHandle::create(&installed, "open", &open_spec(1));
    open.until_ready(1);
    shell.expect("submit open plain", 0, "plain");
    shell.expect("watch open", 0, "plain");
    cluster.until_ready(3);
    for (arguments, code, text) in [
        ("submit demo hello", 0, "hello"),
        ("watch demo", 0, "hello"),
        ("get demo 1", 0, "hello"),
        ("query demo 1", 0, "hello"),
        ("status demo -o json", 0, r#""role":"leader""#),
        ("explain demo 1", 0, "executed on nodes 1, 2 and 3"),
        ("health raft/demo --request-timeout 1m", 0, "3 of 3 nodes ready"),
        ("verify demo", 0, "3 of 3 nodes"),
        ("member demo list", 0, "demo-2"),
        ("member list demo", 0, "demo-2"),
        ("leader demo transfer 1", 0, "1"),
        ("consumer add demo mailer --start first", 0, "was created"),
        ("consumer demo list", 0, "mailer"),
        ("health demo", 0, "consumers were not checked"),
        ("consumer demo delete mailer", 0, "was deleted"),
        ("logs demo", 0, "Node 3 executes op=hello"),
        (
            "snapshot demo save - --state-only > saved && raftctl snapshot inspect saved",
            0,
            "valid",
        ),
        ("snapshot demo save - > refused", 1, "--state-only"),
        ("snapshot demo save file", 2, "save - > FILE"),
        ("logs other", 1, "not found"),
        ("status", 2, "name of a RaftCluster"),
        ("--help", 0, "Usage: kubectl raft"),
    ] {
        shell.expect(arguments, code, text);
    }
    // Two of the default ports belong to the node of the pod.
    let verified = installed.kubectl(&["exec", "demo-0", "-c", "node", "--", "/raftctl", "verify"]);
    assert!(verified.contains("3 of 3 nodes"), "{verified}");
    the_console_follows_access_rules(&shell, &cluster);
    users_without_the_secret_need_a_permission(&shell, &cluster);
    a_missing_pod_is_reported_until_it_returns(&shell);
}

fn users_without_the_secret_need_a_permission(
    shell: &KubectlPluginShell<'_>,
    cluster: &RaftClusterHandle<'_>,
) {
    let script = format!(
        "kubectl $N create role guest --verb=get,create --resource=raftclusters,configmaps,pods,pods/portforward \
         && kubectl $N create rolebinding guest --role=guest --user=guest \
         && kubectl $N create token default --audience=raftlog.io/{}/demo > token",
        shell.installed.namespace()
    );
    let output = shell.command(&script).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    shell.expect("health demo --as guest", 0, "healthy");
    // Nodes may reject the web UI until it has seen that its permission is withdrawn.
    let rejected = || {
        let mut lines = rejected_calls(cluster);
        lines.retain(|line| !line.contains("/demo-console"));
        lines
    };
    let before = rejected();
    shell.expect("explain demo 1 --as guest", 0, "executed on nodes 1, 2 and 3");
    assert_eq!(rejected(), before);
    shell.expect("submit demo refused --as guest", 1, "give --token-file");
    // The identity that the user gives is not replaced by that of the members.
    shell.expect("get demo 1 --token-file token", 3, "may: [read]");
}

fn the_console_follows_access_rules(shell: &KubectlPluginShell<'_>, cluster: &RaftClusterHandle<'_>) {
    shell
        .installed
        .kubectl(&["rollout", "status", "deployment/demo-console"]);
    let page = WebUiProcess::open(
        shell,
        "kubectl $N port-forward --address=127.0.0.1 service/demo-console :8080",
    );
    let is_rejected = |state: &Value| {
        has_ready(state, 3)
            && state["operations"] == json!([])
            && state["unreadable"].to_string().contains("may: [read]")
    };
    page.until("the missing permission", is_rejected);
    assert_eq!(rejected_calls(cluster), Vec::<String>::new());
    let refresh = || cluster.refresh_files(&["--selector=app.kubernetes.io/component=console"]);
    let account = format!("{}/demo-console", shell.installed.namespace());
    cluster.patch(&json!({"access": {"rules": [{"who": {"serviceAccount": account}, "may": ["read"]}]}}));
    page.until("the operation", |state| {
        refresh();
        state["operations"][0]["text"] == "hello"
    });
    cluster.patch(&json!({"access": null}));
    page.until("the withdrawn permission", |state| {
        refresh();
        is_rejected(state)
    });
}

/// The lines of the audit log about rejected calls.
fn rejected_calls(cluster: &RaftClusterHandle<'_>) -> Vec<String> {
    let logs = cluster.logs();
    let rejected = logs
        .lines()
        .filter(|line| line.contains("Audit:") && line.contains("refused"));
    rejected.map(str::to_owned).collect()
}

fn a_missing_pod_is_reported_until_it_returns(shell: &KubectlPluginShell<'_>) {
    let page = WebUiProcess::open(shell, "kubectl raft $N ui demo --port 0");
    page.until("the operation", |state| {
        has_ready(state, 3) && state["operations"][0]["text"] == "hello"
    });
    shell
        .installed
        .kubectl(&["create", "quota", "no-pods", "--hard=pods=0"]);
    shell
        .installed
        .kubectl(&["wait", "quota/no-pods", "--for=jsonpath={.status.hard.pods}=0"]);
    shell.installed.kubectl(&["delete", "pod", "demo-0"]);
    page.until("the missing member", |state| has_ready(state, 2));
    shell.expect("explain demo", 1, "the pod is missing");
    shell.expect("health demo", 1, "degraded");
    shell.expect("submit demo meanwhile", 0, "meanwhile");
    shell.expect("member demo list", 0, "demo-2");
    shell.expect("explain demo", 1, "The operator reports");
    shell.installed.kubectl(&["delete", "quota", "no-pods"]);
    // A change ends the backoff of the StatefulSet.
    shell
        .installed
        .kubectl(&["annotate", "statefulset", "demo", "quota=deleted"]);
    page.until("the new pod", |state| has_ready(state, 3));

    let shells = process::children(page.child.id()).into_iter();
    let forwards: Vec<_> = shells.flat_map(|(id, _)| process::children(id)).collect();
    assert!(forwards.len() >= 3, "{forwards:?}");
    drop(page);
    eventually("the end of all port-forwards", || {
        let running = forwards.iter().find(|(id, _)| process::is_running(*id));
        running.map_or(Ok(()), |(id, _)| Err(format!("process {id} runs")))
    });
}
