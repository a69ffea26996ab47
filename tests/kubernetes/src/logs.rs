//! The logs of containers.

use std::collections::BTreeSet;

use crate::installation::OperatorInstallation;

/// The distinct lines that a container has printed. They are collected because Kubernetes truncates logs.
#[derive(Debug)]
pub struct ContainerLog {
    object: String,
    container: &'static str,
    lines: BTreeSet<String>,
}

impl ContainerLog {
    /// Prepares the log of a container in `object`, such as `pod/demo-0`.
    pub fn new(object: String, container: &'static str) -> Self {
        Self {
            object,
            container,
            lines: BTreeSet::new(),
        }
    }

    /// Reads the log, and returns all lines so far. There are none before the container has started.
    pub fn read(&mut self, installed: &OperatorInstallation) -> &BTreeSet<String> {
        let arguments = ["logs", &self.object, "--container", self.container];
        let said = installed.try_kubectl(&arguments).unwrap_or_default();
        self.lines.extend(said.lines().map(str::to_owned));
        &self.lines
    }
}
