//! Runs the commands of the manual, as users paste them into a terminal.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use test_support::cargo;

use crate::command::{root, run};
use crate::installation::Installation;

/// The part of the checkout that the commands use.
const MANIFESTS: &str = "deploy";
/// The beginning and the end of commands in a page.
const FENCES: (&str, &str) = ("```shell", "```");

/// A terminal whose current namespace is that of a test. Files that commands write are removed when it is dropped.
#[derive(Debug)]
pub struct Terminal {
    folder: TempDir,
    path: String,
}

impl Terminal {
    /// Opens a terminal in a folder with the manifests of the checkout, in which `images` are replaced by others.
    ///
    /// # Panics
    /// When the folder or raftctl cannot be made.
    pub fn open(installed: &Installation, images: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let config = folder.path().join("config");
        let access = run("kubectl", &["config", "view", "--raw", "--flatten"]);
        fs::write(&config, access).expect("a configuration");
        let config = config.display().to_string();
        let namespace = installed.namespace();
        let set = ["config", "set-context", "--current", "--kubeconfig", &config];
        run("kubectl", &[&set[..], &["--namespace", namespace]].concat());
        copy_manifests(&root().join(MANIFESTS), &folder.path().join(MANIFESTS), images);
        let path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{path}", programs());
        Self { folder, path }
    }

    /// Runs the commands in a section of a page, up to the first that fails, and returns their output.
    ///
    /// # Panics
    /// When a command fails, with all output.
    pub fn paste(&self, path: &str, heading: &str) -> String {
        let page = fs::read_to_string(root().join(path)).expect("the page");
        let commands = commands(&page, heading);
        assert!(!commands.is_empty(), "{path} has no commands below '{heading}'");
        let output = Command::new("timeout")
            .args(["15m", "bash", "-euxo", "pipefail", "-c"])
            .arg(format!("exec 2>&1\n{commands}"))
            .current_dir(self.folder.path())
            .env("KUBECONFIG", self.folder.path().join("config"))
            .env("PATH", &self.path)
            .stdin(Stdio::null())
            .output()
            .expect("bash can be run");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success(),
            "'{heading}' fails: {}\n{said}",
            output.status
        );
        said
    }
}

fn copy_manifests(from: &Path, to: &Path, images: &[(&str, &str)]) {
    fs::create_dir(to).expect("a folder");
    for entry in fs::read_dir(from).expect("the manifests") {
        let file = entry.expect("a manifest").path();
        if file.extension().is_some_and(|extension| extension == "yaml") {
            let text = fs::read_to_string(&file).expect("a manifest");
            let text = images
                .iter()
                .fold(text, |text, (named, given)| text.replace(named, given));
            let name = file.file_name().expect("its name");
            fs::write(to.join(name), text).expect("a copy");
        }
    }
}

/// Builds raftctl for the profile of this test, unless that is done, and returns its folder.
///
/// # Panics
/// When the build fails.
pub fn programs() -> String {
    let test = std::env::current_exe().expect("the test's own path");
    let folder = test
        .parent()
        .and_then(Path::parent)
        .expect("it is in target/PROFILE/deps");
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(other) => other,
    };
    let built = cargo::command()
        .args(["build", "--workspace", "--bins", "--profile", profile])
        .current_dir(root())
        .status();
    assert!(built.is_ok_and(|status| status.success()), "see above");
    folder.display().to_string()
}

/// The commands below a heading, up to the next heading.
fn commands(page: &str, heading: &str) -> String {
    let (begin, end) = FENCES;
    let (mut in_section, mut in_commands, mut in_other) = (false, false, false);
    let mut commands = String::new();
    for line in page.lines() {
        if in_commands || in_other {
            if line == end {
                (in_commands, in_other) = (false, false);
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
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commands_of_a_section_are_read() {
        let page = "# A\n```shell\na\n```\n## B\ntext\n```shell\nb # 1\n```\n```yaml\n# C\n```\n```shell\nb 2\n```\n## C\n```shell\nc\n```\n";
        assert_eq!(commands(page, "## B"), "b # 1\nb 2\n");
        assert_eq!(commands(page, "## C"), "c\n");
        assert_eq!(commands(page, "## D"), "");
    }
}
