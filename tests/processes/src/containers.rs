//! Builds images, and runs containers with a separate container runtime for each test.

use crate::binaries;
use crate::process::{self, FinishedProcess, TestProcess};
use crate::reaper::ProcessGroupCleanupGuard;
use crate::wait::eventually;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;
use test_support::requirements;

/// The variable with the base image, if it is not that of the Dockerfile.
pub const BASE_IMAGE: &str = "RAFT_TEST_BASE_IMAGE";

const DEFAULT_BASE_IMAGE: &str = "gcr.io/distroless/cc-debian13:nonroot";

/// A containerd with data, state and socket in a temporary directory.
#[derive(Debug)]
pub struct TestContainerd {
    tools: ContainerTools,
    base_image: String,
    containers: Vec<String>,
    images: Vec<String>,
    // Dropped after the containers, and before the directory that it writes into.
    daemon: TestProcess,
    directory: TempDir,
}

#[derive(Debug)]
struct ContainerTools {
    buildah: PathBuf,
    containerd: PathBuf,
    ctr: PathBuf,
}

/// A running container.
#[derive(Debug)]
pub struct RunningContainer {
    /// The `ctr` process in the foreground. It passes on the container's output, signals and exit code.
    pub client: TestProcess,
    /// The process ID of the container's first process on the host.
    pub id: i32,
    _registrations: [ProcessGroupCleanupGuard; 2],
}

impl TestContainerd {
    /// Starts containerd. Skips the test if a tool or the base image is missing.
    pub async fn start() -> Self {
        let base_image = std::env::var(BASE_IMAGE).unwrap_or_else(|_| DEFAULT_BASE_IMAGE.into());
        let tools = ContainerTools::find(&base_image).await;
        let directory = tempfile::tempdir().expect("cannot make a temporary directory");
        let location = directory.path().display();
        let configuration = format!(
            "version = 2\nroot = '{location}/root'\nstate = '{location}/state'\n\
             disabled_plugins = ['io.containerd.grpc.v1.cri']\n[grpc]\naddress = '{location}/socket'\n"
        );
        let file = directory.path().join("config.toml");
        fs::write(&file, configuration).expect("the temporary directory can be written");
        let file = file.display().to_string();
        let daemon = TestProcess::spawn("containerd", &tools.containerd, &["--config", &file]);
        let this = Self {
            tools,
            base_image,
            containers: vec![],
            images: vec![],
            daemon,
            directory,
        };
        eventually("containerd to answer", async || {
            let finished = this.ctr(&["version"]).await;
            if finished.code == 0 {
                Ok(())
            } else {
                Err(format!("{:?}", finished.stderr))
            }
        })
        .await;
        this
    }

    /// Builds a target of `deploy/Dockerfile` from the binaries under test, without compiling them again, and imports
    /// the image. Returns its name and its configuration.
    pub async fn build(&mut self, target: &str) -> (String, serde_json::Value) {
        let image = format!("localhost/{target}:test-{}", std::process::id());
        self.images.push(image.clone());
        let stage = self.directory.path().join("build");
        let archive = self
            .directory
            .path()
            .join(format!("{target}.tar"))
            .display()
            .to_string();
        stage_binaries(&stage);
        let workspace = binaries::workspace();
        let dockerfile = workspace.join("deploy/Dockerfile").display().to_string();
        let stage = format!("build={}", stage.display());
        let base = format!("BASE_IMAGE={}", self.base_image);
        let workspace = workspace.display().to_string();
        let flags = [
            "bud",
            "--isolation",
            "chroot",
            "--pull-never",
            "--build-context",
            &stage,
            "--build-arg",
            &base,
        ];
        let what = ["-f", &dockerfile, "--target", target, "-t", &image, &workspace];
        self.buildah(&[&flags[..], &what].concat()).await;
        let inspected = self.buildah(&["inspect", "--type", "image", &image]).await;
        let inspected: serde_json::Value =
            serde_json::from_str(&inspected.text()).expect("buildah writes JSON");
        self.buildah(&["push", &image, &format!("oci-archive:{archive}:{image}")])
            .await;
        let imported = self.ctr(&["images", "import", &archive]).await;
        assert_eq!(imported.code, 0, "{:?}", imported.stderr);
        (image, inspected["OCIv1"]["config"].clone())
    }

    /// Runs a container on the host's network. `command` replaces the image's entry point unless it is empty.
    pub async fn run(
        &mut self,
        name: &str,
        image: &str,
        environment: &[(&str, String)],
        command: &[&str],
    ) -> RunningContainer {
        self.containers.push(name.to_owned());
        let pid_file = self.directory.path().join(format!("{name}.pid"));
        let mut arguments = self.with_address(&["run", "--rm", "--net-host", "--pid-file"]);
        arguments.push(pid_file.display().to_string());
        arguments.extend([
            "--fifo-dir".into(),
            self.directory.path().join("fifo").display().to_string(),
        ]);
        for (variable, value) in environment {
            arguments.extend(["--env".into(), format!("{variable}={value}")]);
        }
        arguments.extend([image.to_owned(), name.to_owned()]);
        arguments.extend(command.iter().map(|&word| word.to_owned()));
        let mut client = TestProcess::spawn_with(name, &self.tools.ctr, &arguments, &[], Stdio::null());
        let id = eventually(&format!("container {name} to run"), async || {
            assert!(
                client.is_running(),
                "container {name} ended at its start: {:?}",
                client.stderr()
            );
            let text = fs::read_to_string(&pid_file).map_err(|error| error.to_string())?;
            text.trim().parse::<i32>().map_err(|error| error.to_string())
        })
        .await;
        let group =
            |id: i32| ProcessGroupCleanupGuard::new(u32::try_from(id).expect("process IDs are positive"));
        RunningContainer {
            client,
            id,
            _registrations: [group(id), group(parent(id))],
        }
    }

    /// Runs a command in a new container, and waits for its end.
    pub async fn run_to_end(&mut self, name: &str, image: &str, command: &[&str]) -> FinishedProcess {
        self.containers.push(name.to_owned());
        self.ctr(&[&["run", "--rm", "--net-host", image, name], command].concat())
            .await
    }

    async fn ctr(&self, arguments: &[&str]) -> FinishedProcess {
        process::run(&self.tools.ctr, &self.with_address(arguments), b"").await
    }

    fn with_address(&self, arguments: &[&str]) -> Vec<String> {
        let mut all = vec![
            "--address".to_owned(),
            self.directory.path().join("socket").display().to_string(),
        ];
        all.extend(arguments.iter().map(|&argument| argument.to_owned()));
        all
    }

    async fn buildah(&self, arguments: &[&str]) -> FinishedProcess {
        let finished = process::run(&self.tools.buildah, arguments, b"").await;
        assert_eq!(finished.code, 0, "buildah {arguments:?}: {:#?}", finished.stderr);
        finished
    }
}

impl Drop for TestContainerd {
    fn drop(&mut self) {
        let quietly = |tool: &Path, arguments: &[String]| {
            let _ = Command::new(tool)
                .args(arguments)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
        };
        for name in &self.containers {
            quietly(
                &self.tools.ctr,
                &self.with_address(&["tasks", "rm", "--force", name]),
            );
            quietly(&self.tools.ctr, &self.with_address(&["containers", "rm", name]));
        }
        for image in &self.images {
            quietly(&self.tools.buildah, &["rmi".into(), image.clone()]);
        }
        if std::thread::panicking() {
            eprintln!("containerd runs: {}", self.daemon.is_running());
        }
    }
}

impl ContainerTools {
    async fn find(base_image: &str) -> Self {
        requirements::root("run containers");
        requirements::binary("runc");
        let [buildah, containerd, ctr] = ["buildah", "containerd", "ctr"].map(requirements::binary);
        let tools = Self {
            buildah,
            containerd,
            ctr,
        };
        let base = process::run(&tools.buildah, &["inspect", "--type", "image", base_image], b"").await;
        if base.code != 0 {
            requirements::skip(&format!(
                "the base image {base_image} is missing: pull it, or name another image with {BASE_IMAGE}"
            ));
        }
        tools
    }
}

fn stage_binaries(stage: &Path) {
    fs::create_dir_all(stage).expect("the temporary directory can be written");
    for program in ["raft-replicator", "raftctl"] {
        let from = binaries::path(program);
        let to = stage.join(program);
        if !to.exists() {
            fs::copy(from, to).expect("binaries can be copied");
        }
    }
}

/// Returns the parent of a container's first process, which belongs to the runtime, or the process itself if the parent
/// has ended.
fn parent(id: i32) -> i32 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let parent = status
        .lines()
        .find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok());
    parent.filter(|&parent| parent > 1).unwrap_or(id)
}
