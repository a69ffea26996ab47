//! Runs the commands of the manual, as users paste them into a terminal.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;
use test_support::cargo;

use crate::command::{root, run};
use crate::installation::OperatorInstallation;

/// The beginning and the end of commands in a page.
const FENCES: (&str, &str) = ("```shell", "```");

/// A terminal whose current namespace is that of a test. Files that commands write are removed when it is dropped.
#[derive(Debug)]
pub struct DocsCommandRunner {
    directory: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl DocsCommandRunner {
    /// Opens a terminal in a directory with `deploy` of the checkout, and with these environment variables.
    ///
    /// # Panics
    /// When the directory or raftctl cannot be made.
    pub fn open(installed: &OperatorInstallation, variables: &[(&'static str, &str)]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = directory.path().join("config");
        let access = run("kubectl", &["config", "view", "--raw", "--flatten"]);
        fs::write(&config, access).expect("a configuration");
        let config = config.display().to_string();
        let namespace = installed.namespace();
        let set = ["config", "set-context", "--current", "--kubeconfig", &config];
        run("kubectl", &[&set[..], &["--namespace", namespace]].concat());
        symlink(root().join("deploy"), directory.path().join("deploy")).expect("a new link");
        let path = format!("{}:{}", binaries(), std::env::var("PATH").unwrap_or_default());
        let own = [("KUBECONFIG", config), ("PATH", path)];
        let given = variables.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let variables = given.chain(own).collect();
        Self { directory, variables }
    }

    /// Pastes the commands in a section of a page, and returns their output.
    ///
    /// # Panics
    /// When the last command fails, with all output.
    pub fn paste(&self, path: &str, heading: &str) -> String {
        self.run(&blocks(path, heading).concat())
            .unwrap_or_else(|said| panic!("'{heading}' fails:\n{said}"))
    }

    /// Runs commands, and returns their output: as an error if the last fails. As in a terminal, a failure does not stop later commands.
    ///
    /// # Panics
    /// When there is no bash.
    pub fn run(&self, commands: &str) -> Result<String, String> {
        let output = Command::new("timeout")
            .args(["15m", "bash", "-c", &format!("exec 2>&1\n{commands}")])
            .current_dir(self.directory.path())
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .output()
            .expect("bash can be run");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(said)
        } else {
            Err(said)
        }
    }
}

/// Commands after which `kubectl create` adds sidecars to pods, as the webhook of a service mesh does: an ordinary one and a native one.
/// They come first, and never end. `image` has raftctl.
pub fn inject_sidecars(image: &str) -> String {
    let sidecar = |name: &str| {
        json!({
            "name": name, "image": image, "command": ["/raftctl", "client"],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        })
    };
    let mut native = sidecar("a-native-proxy");
    native["restartPolicy"] = json!("Always");
    let patch = json!({"spec": {"containers": [sidecar("a-proxy")], "initContainers": [native]}});
    format!(
        r#"kubectl() {{
          [ "$1" = create ] || {{ command kubectl "$@"; return; }}
          command kubectl patch --local --filename - --output json --patch '{patch}' | command kubectl "$@"
        }}
        export -f kubectl
        "#
    )
}

/// The blocks of commands in a section of a page.
///
/// # Panics
/// When there are none.
pub fn blocks(path: &str, heading: &str) -> Vec<String> {
    let blocks = commands(&fs::read_to_string(root().join(path)).expect("the page"), heading);
    assert!(!blocks.is_empty(), "{path} has no commands below '{heading}'");
    blocks
}

/// Builds raftctl for the profile of this test, unless that is done, and returns its directory. `RAFT_TEST_PROGRAMS` names a directory
/// to use instead.
///
/// # Panics
/// When the build fails.
pub fn binaries() -> String {
    if let Some(directory) = std::env::var_os("RAFT_TEST_PROGRAMS") {
        return root().join(directory).display().to_string();
    }
    let built = cargo::command()
        .args(["build", "--workspace", "--bins", "--profile", &cargo::profile()])
        .current_dir(root())
        .status();
    assert!(built.is_ok_and(|status| status.success()), "see above");
    cargo::profile_directory().display().to_string()
}

/// The blocks of commands below a heading, up to the next heading.
fn commands(page: &str, heading: &str) -> Vec<String> {
    let (begin, end) = FENCES;
    let mut in_section = false;
    let mut in_commands = false;
    let mut in_other = false;
    let mut blocks = Vec::new();
    let mut commands = String::new();
    for line in page.lines() {
        if in_commands || in_other {
            if line == end {
                blocks.extend(in_commands.then(|| std::mem::take(&mut commands)));
                in_commands = false;
                in_other = false;
            } else if in_commands {
                commands.push_str(line);
                commands.push('\n');
            }
        } else if line.starts_with(end) {
            in_commands = in_section && line == begin;
            in_other = !in_commands;
        } else if line.starts_with('#') {
            in_section = line == heading;
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commands_of_a_section_are_read() {
        let page = "# A\n```shell\na\n```\n## B\ntext\n```shell\nb # 1\n```\n```yaml\n# C\n```\n```shell\nb 2\n```\n## C\n```shell\nc\n```\n";
        assert_eq!(commands(page, "## B"), ["b # 1\n", "b 2\n"]);
        assert_eq!(commands(page, "## C"), ["c\n"]);
        assert!(commands(page, "## D").is_empty());
    }
}
