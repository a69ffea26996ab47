//! The pod of an application, with the volume that the chart's notes print.
//!
//! No image has the runtimes of all SDKs. So programs of this host run beside the pod: in its network, with its resolver, and with its
//! volume at the same path. That needs root, and containers that run on this host, as with kind.

use std::process::Command;

use serde_json::{Value, json};

use crate::command::{run, try_run_with};
use crate::installation::{OperatorInstallation, RELEASE};
use crate::wait::eventually;
use crate::{containers, requirements, toolbox};

/// The name of the pod, and of the container in the notes.
const NAME: &str = "app";
/// The variable by which the pod's process is found.
const MARK: &str = "RAFT_TEST_APPLICATION";
/// Takes the root directory of the pod and a command. Its mounts hide only `/run` and the resolver, and only from that command.
const BESIDE: &str = r#"
resolver=$(readlink --canonicalize-missing /etc/resolv.conf) run=$0/var/run
if [ -L "$run" ]; then run=$0/run; fi
mount --types tmpfs tmpfs /run
ln --symbolic "$run/secrets" /run/secrets
cp "$0/etc/resolv.conf" /run/pod-resolver
if [ ! -e "$resolver" ]; then install -D /dev/null "$resolver"; fi
mount --bind /run/pod-resolver "$resolver"
exec "$@"
"#;

/// The pod, which is removed with its namespace.
#[derive(Debug)]
pub struct ApplicationPod<'a> {
    namespace: &'a OperatorInstallation,
}

/// The pod, with the volume for the RaftCluster `demo` in the namespace of `installed`.
///
/// # Panics
/// When the notes have no volume.
pub fn manifest(installed: &OperatorInstallation) -> Value {
    let notes = run(
        "helm",
        &["get", "notes", RELEASE, "--namespace", installed.namespace()],
    );
    let printed = notes.split("\n\n").find(|block| block.starts_with("  volumes:"));
    let printed = printed.unwrap_or_else(|| panic!("the notes print no volume: {notes}"));
    let from_notes = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {NAME}}}\nspec:\n{printed}\n");
    let rest = toolbox::pod(NAME, &installed.images().node, None, &["--id", "9"]).to_string();
    let merge = [
        "patch",
        "--local",
        "--filename=-",
        "--output=json",
        "--patch",
        &rest,
    ];
    let merged = try_run_with("kubectl", &merge, &from_notes).unwrap_or_else(|why| panic!("{why}"));
    serde_json::from_str(&merged).expect("kubectl prints JSON")
}

impl<'a> ApplicationPod<'a> {
    /// Starts the pod of a [`manifest`], and waits until it is ready.
    pub fn start(namespace: &'a OperatorInstallation, mut pod: Value) -> Self {
        pod["spec"]["containers"][0]["env"] = json!([{"name": MARK, "value": namespace.namespace()}]);
        // A new namespace rejects pods until it has its default ServiceAccount.
        eventually("the pod of the application", || namespace.apply(&pod));
        namespace.kubectl(&["wait", "pod", NAME, "--for=condition=Ready", "--timeout=3m"]);
        Self { namespace }
    }

    /// Starts the pod in another namespace than its cluster's, with a copy of the CA, which is no secret.
    pub fn start_foreign(namespace: &'a OperatorInstallation, home: &OperatorInstallation) -> Self {
        let ca = home.kubectl(&["get", "configmap/demo-ca", "--output=jsonpath={.data.ca\\.crt}"]);
        namespace.kubectl(&[
            "create",
            "configmap",
            "demo-ca",
            &format!("--from-literal=ca.crt={ca}"),
        ]);
        Self::start(namespace, manifest(home))
    }

    /// Runs raftctl in the pod, and returns its output.
    pub fn raftctl(&self, arguments: &[&str]) -> Result<String, String> {
        self.namespace
            .try_kubectl(&[&["exec", NAME, "--", "/raftctl"], arguments].concat())
    }

    /// The ID that the pod's process has on this host. Skips the test if it runs elsewhere.
    pub fn process(&self) -> u32 {
        test_support::requirements::root("enter the namespaces of a pod");
        let found = containers::processes(&[&format!("{MARK}={}", self.namespace.namespace())]);
        let oldest = found.into_iter().min();
        oldest.unwrap_or_else(|| requirements::skip("containers do not run on this host"))
    }

    /// Prepares a command that runs the program and the arguments of another beside the pod.
    pub fn beside(&self, program: &Command) -> Command {
        let process = self.process();
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{process}/ns/net"))
            .args(["unshare", "--mount", "sh", "-ec", BESIDE])
            .arg(format!("/proc/{process}/root"))
            .arg(program.get_program())
            .args(program.get_args());
        // The pod has none of these.
        for variable in [
            "http_proxy",
            "https_proxy",
            "HTTP_PROXY",
            "HTTPS_PROXY",
            "RAFTLOG_SECRETS_DIR",
        ] {
            command.env_remove(variable);
        }
        command
    }

    /// The token that the volume has now.
    ///
    /// # Panics
    /// When it cannot be read.
    pub fn token(&self) -> String {
        let read = self
            .beside(Command::new("cat").arg("/var/run/secrets/raftlog.io/token"))
            .output();
        let read = read.expect("nsenter can be run");
        assert!(read.status.success(), "{}", String::from_utf8_lossy(&read.stderr));
        String::from_utf8_lossy(&read.stdout).into_owned()
    }
}
