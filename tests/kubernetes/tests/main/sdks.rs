//! The SDKs and raftctl in pods. They are given only the address of a cluster that has only a name.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use kubernetes_tests::application::{self, ApplicationPod};
use kubernetes_tests::command::try_run;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::RaftClusterHandle;
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::terminal::{self, DocsCommandRunner};
use processes::python::PythonInterpreter;
use serde_json::{Value, json};

use crate::applications::PortForward;

const PAGE: &str = "docs/operating/kubernetes.md";

/// The drivers of [`processes::drivers`], by their language.
pub(crate) fn drivers() -> [(&'static str, Command); 5] {
    let mut python = Command::new("env");
    python.args(PythonInterpreter::find().command("sdk/python/tests/driver.py"));
    [
        (
            "rust",
            Command::new(format!("{}/rust-sdk-driver", terminal::binaries())),
        ),
        ("go", Command::new(processes::go::driver())),
        ("python", python),
        ("typescript", processes::typescript::command("driver")),
        ("java", processes::java::command("driver")),
    ]
}

/// A driver with one client, beside a pod. It is killed when this is dropped.
pub(crate) struct SdkClientProcess {
    language: &'static str,
    child: Child,
    responses: BufReader<ChildStdout>,
}

impl SdkClientProcess {
    pub(crate) fn start(
        pod: &ApplicationPod<'_>,
        (language, driver): &(&'static str, Command),
        address: &str,
    ) -> Self {
        let mut command = pod.beside(driver);
        command.arg(address).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let responses = BufReader::new(child.stdout.take().unwrap());
        Self {
            language,
            child,
            responses,
        }
    }

    fn call(&mut self, mut call: Value) -> Value {
        call["id"] = json!(1);
        call["timeout_ms"] = json!(60_000);
        writeln!(self.child.stdin.as_mut().unwrap(), "{call}").unwrap();
        let mut line = String::new();
        self.responses.read_line(&mut line).unwrap();
        serde_json::from_str(&line)
            .unwrap_or_else(|_| panic!("the driver for {} printed {line:?}", self.language))
    }

    fn append(&mut self, data: &str) -> Value {
        self.call(json!({"call": "append", "operations": [{"subject": self.language, "data": data}]}))
    }

    pub(crate) fn append_and_read(&mut self, data: &str) {
        let language = self.language;
        let appended = self.append(data);
        assert!(appended["first_index"].is_u64(), "{language}: {appended}");
        let read =
            self.call(json!({"call": "read", "subjects": [language], "from": appended["first_index"]}));
        assert_eq!(read["operations"][0]["data"], data, "{language}: {read}");
    }
}

impl Drop for SdkClientProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn a_cluster_with_only_a_name_admits_only_the_pods_of_its_namespace(images: &ImagesUnderTest) {
    let drivers = drivers();
    let installed = OperatorInstallation::new("sdks", images);
    let other = installed.neighbour("sdks-other");
    // The page is for a namespace without restricted Pod Security.
    installed.kubectl(&[
        "label",
        "namespace",
        installed.namespace(),
        "pod-security.kubernetes.io/enforce-",
    ]);
    let terminal = DocsCommandRunner::open(&installed, &[]);
    // The first block creates the namespace.
    terminal
        .run(&terminal::blocks(PAGE, "## Create a cluster")[1])
        .unwrap();
    let first = terminal.paste(PAGE, "## Append a first event");
    assert_eq!(first.lines().last(), Some("placed"), "{first}");
    let cluster = RaftClusterHandle::existing(&installed, "demo");
    cluster.until_ready(3);
    cluster.until_reason("AccessUnrestricted", false, "RulesApply");
    cluster.until("Degraded", false);

    let own = ApplicationPod::start(&installed, application::manifest(&installed));
    let raftctl = |arguments: &[&str]| own.raftctl(&[&["--endpoints=demo:5001"], arguments].concat());
    raftctl(&["submit", "--subject=raftctl", "admitted"]).unwrap();
    raftctl(&["consumer", "add", "mailer", "--start=first"]).unwrap();
    let refusal = raftctl(&["leader", "transfer"]).unwrap_err();
    assert!(refusal.contains("may: [admin]"), "{refusal}");
    for driver in &drivers {
        SdkClientProcess::start(&own, driver, "demo:5001").append_and_read("admitted");
    }

    let foreign = ApplicationPod::start_foreign(&other, &installed);
    let address = format!("demo.{}:5001", installed.namespace());
    let rule = format!("serviceAccount: {}/default", other.namespace());
    let refusal = foreign
        .raftctl(&["--endpoints", &address, "submit", "refused"])
        .unwrap_err();
    assert!(refusal.contains(&rule), "{refusal}");
    for driver in &drivers {
        let response = SdkClientProcess::start(&foreign, driver, &address).append("refused");
        let message = response["message"].as_str().unwrap_or_default();
        let names_the_way_in = message.contains(&rule) && message.lines().count() == 1;
        assert!(
            response["error"] == "FORBIDDEN" && names_the_way_in,
            "{}: {response}",
            driver.0
        );
    }

    let forward = PortForward::open(&installed);
    let url = format!("{}/v1/operations", forward.address);
    let flags = [
        "--silent",
        "--include",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        &url,
    ];
    for body in [&["--data", "refused"][..], &[]] {
        let response = try_run("curl", &[&flags, body].concat()).unwrap();
        let names_the_way_in = response.contains("/var/run/secrets/raftlog.io");
        assert!(
            response.starts_with("HTTP/1.1 401") && names_the_way_in,
            "{response}"
        );
    }
    let events = raftctl(&["watch", "--output=raw"]).unwrap();
    assert_eq!(
        events,
        format!("placed\n{}", "admitted\n".repeat(1 + drivers.len()))
    );
}
