//! A backup of the objects and volumes of the RaftCluster `demo`, which is restored as Velero does it: without owners, UIDs and status,
//! and otherwise unchanged.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command::{run, try_run_with};
use crate::installation::OperatorInstallation;
use crate::toolbox;
use crate::wait::eventually;

/// The kinds that the operator creates, without PVCs, in the order of a restore.
const KINDS: &str = "serviceaccounts,secrets,configmaps,services,deployments,statefulsets";
const OF_OPERATOR: &str = "app.kubernetes.io/name=raft-log-replicator";

/// The backup. Its files are removed when it is dropped.
#[derive(Debug)]
pub struct NamespaceBackup {
    /// The PVCs, by node number.
    pub claims: Vec<Value>,
    objects: Vec<Value>,
    files: TempDir,
    image: String,
}

impl NamespaceBackup {
    /// Saves an idle cluster. `image` has `tar` and `sleep`.
    ///
    /// # Panics
    /// When something cannot be read.
    pub fn take(installed: &OperatorInstallation, image: &str) -> Self {
        let saved = |kinds: &str, selector: &str| -> Vec<Value> {
            let objects = eventually(kinds, || installed.objects(kinds, selector));
            objects.into_iter().map(portable).collect()
        };
        let backup = Self {
            claims: saved("pvc", OF_OPERATOR),
            objects: [saved(KINDS, OF_OPERATOR), saved("raftclusters,raftconsumers", "")].concat(),
            files: tempfile::tempdir().expect("a temporary directory"),
            image: image.to_owned(),
        };
        // The exit code 1 says that a file has changed meanwhile.
        backup.on_volumes(
            installed,
            r#"tar --create --sparse --directory /tmp node replicator >"$file" || [ $? = 1 ]"#,
        );
        backup
    }

    /// Creates and fills the PVCs.
    pub fn restore_volumes(&self, installed: &OperatorInstallation) {
        create(installed, &self.claims);
        self.on_volumes(installed, r#"tar --extract --directory /tmp <"$file""#);
    }

    /// Restores the volumes, and then all other objects.
    pub fn restore(&self, installed: &OperatorInstallation) {
        self.restore_volumes(installed);
        create(installed, &self.objects);
    }

    /// Runs a command for each PVC, in a pod that has it at `/tmp`. Redirections may use `$file`, the backup of that PVC on this host.
    fn on_volumes(&self, installed: &OperatorInstallation, command: &str) {
        for (number, claim) in self.claims.iter().enumerate() {
            let mut pod = toolbox::pod(&format!("files-{number}"), &self.image, None, &[]);
            pod["metadata"]["labels"] = json!({"app": "files"});
            pod["spec"]["containers"][0]["command"] = json!(["sleep"]);
            pod["spec"]["containers"][0]["args"] = json!(["infinity"]);
            pod["spec"]["volumes"] =
                json!([{"name": "tmp", "persistentVolumeClaim": {"claimName": claim["metadata"]["name"]}}]);
            // A new namespace rejects pods until it has its default ServiceAccount.
            eventually("a pod for a volume", || installed.apply(&pod));
        }
        installed.kubectl(&[
            "wait",
            "pods",
            "--selector=app=files",
            "--for=condition=Ready",
            "--timeout=3m",
        ]);
        for number in 0..self.claims.len() {
            let script = format!(
                "file={}/{number}; kubectl --namespace {} exec --stdin files-{number} -- {command}",
                self.files.path().display(),
                installed.namespace()
            );
            run("bash", &["-c", &script]);
        }
        installed.kubectl(&["delete", "pods", "--selector=app=files"]);
    }
}

fn create(installed: &OperatorInstallation, objects: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let arguments = ["--namespace", installed.namespace(), "create", "--filename=-"];
    try_run_with("kubectl", &arguments, &list.to_string()).unwrap_or_else(|why| panic!("{why}"));
}

/// The object without the fields that Kubernetes assigns.
fn portable(mut object: Value) -> Value {
    let is_headless = object["spec"]["clusterIP"] == "None";
    let mut retain = |pointer: &str, is_kept: &dyn Fn(&str) -> bool| {
        if let Some(fields) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
            fields.retain(|key, _| is_kept(key));
        }
    };
    retain("", &|key| key != "status");
    retain("/metadata", &|key| {
        ["name", "labels", "annotations"].contains(&key)
    });
    retain("/metadata/annotations", &|key| key.starts_with("raftlog.io/"));
    retain("/spec", &|key| {
        key != "volumeName" && (is_headless || !key.starts_with("clusterIP"))
    });
    object
}
