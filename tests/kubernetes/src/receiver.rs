//! An HTTP endpoint for operations in a pod, which accepts operations, rejects one, or hangs.

use std::collections::BTreeMap;

use serde_json::json;

use crate::installation::OperatorInstallation;

/// The name of the pod, the container and the Service.
const NAME: &str = "receiver";

/// Writes `CLIENT KEY OPERATION` of each accepted operation into a file, because Kubernetes may drop log lines. If it hangs, it responds to
/// no request.
const PROGRAM: &str = r#"
import os, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        operation = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        if os.environ["FAULT"] == "hang":
            time.sleep(3600)
        if os.environ["FAULT"] == f"reject {operation}":
            self.send_error(400)
            return
        with kept:
            print(self.client_address[0], self.headers["Idempotency-Key"], operation, file=taken, flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass

kept = threading.Lock()
taken = open("/taken/operations", "w")
server = ThreadingHTTPServer(("", 8080), Receiver)
server.daemon_threads = True
server.serve_forever()
"#;

/// The endpoint, which is removed with its namespace.
#[derive(Debug)]
pub struct HttpDeliveryReceiverPod<'a> {
    installed: &'a OperatorInstallation,
    image: String,
}

impl<'a> HttpDeliveryReceiverPod<'a> {
    /// Starts an endpoint that hangs. `image` has `python3` on its PATH.
    ///
    /// # Panics
    /// When it is rejected.
    pub fn hanging(installed: &'a OperatorInstallation, image: &str) -> Self {
        Self::with_fault(installed, image, "hang")
    }

    /// Starts an endpoint that rejects the operations with these data permanently.
    ///
    /// # Panics
    /// When it is rejected.
    pub fn rejecting(installed: &'a OperatorInstallation, image: &str, data: &str) -> Self {
        Self::with_fault(installed, image, &format!("reject {data}"))
    }

    fn with_fault(installed: &'a OperatorInstallation, image: &str, fault: &str) -> Self {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
            "spec": {"selector": {"app": NAME}, "ports": [{"port": 8080}]},
        });
        installed.apply(&service).unwrap_or_else(|why| panic!("{why}"));
        let receiver = Self {
            installed,
            image: image.to_owned(),
        };
        receiver.start(fault);
        receiver
    }

    /// The URL for operations.
    pub fn url() -> String {
        format!("http://{NAME}:8080/operations")
    }

    /// Starts it again, so that it accepts operations.
    ///
    /// # Panics
    /// When it does not start.
    pub fn repair(&self) {
        self.installed
            .kubectl(&["delete", "pod", NAME, "--wait", "--timeout", "1m"]);
        self.start("none");
    }

    /// Returns the accepted operations of each client in order, as pairs of key and operation.
    pub fn accepted(&self) -> Result<BTreeMap<String, Vec<(String, String)>>, String> {
        let read = ["exec", NAME, "--", "cat", "/taken/operations"];
        let said = self.installed.try_kubectl(&read)?;
        let mut taken: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
        for line in said.lines() {
            let mut words = line.splitn(3, ' ');
            if let (Some(client), Some(key), Some(operation)) = (words.next(), words.next(), words.next()) {
                let of_client = taken.entry(client.to_owned()).or_default();
                of_client.push((key.to_owned(), operation.to_owned()));
            }
        }
        Ok(taken)
    }

    fn start(&self, fault: &str) {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": NAME, "labels": {"app": NAME}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "securityContext": {
                    "runAsNonRoot": true, "runAsUser": 65_532, "seccompProfile": {"type": "RuntimeDefault"},
                },
                "containers": [{
                    "name": NAME,
                    "image": self.image,
                    "imagePullPolicy": "IfNotPresent",
                    "command": ["python3", "-u", "-c", PROGRAM],
                    "env": [{"name": "FAULT", "value": fault}],
                    "volumeMounts": [{"name": "taken", "mountPath": "/taken"}],
                    "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
                    "securityContext": {
                        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "readOnlyRootFilesystem": true,
                    },
                }],
                "volumes": [{"name": "taken", "emptyDir": {"sizeLimit": "8Mi"}}],
            },
        });
        self.installed.apply(&pod).unwrap_or_else(|why| panic!("{why}"));
        self.installed
            .kubectl(&["wait", "pod/receiver", "--for=condition=Ready", "--timeout=2m"]);
    }
}
