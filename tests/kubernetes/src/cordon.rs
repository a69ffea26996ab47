//! Keeps new pods off Kubernetes nodes for a while.

use crate::installation::OperatorInstallation;

/// Cordoned Kubernetes nodes, which accept new pods again when this is dropped.
#[derive(Debug)]
pub struct CordonGuard<'a> {
    installed: &'a OperatorInstallation,
    kube_nodes: Vec<String>,
}

impl<'a> CordonGuard<'a> {
    /// Cordons these Kubernetes nodes.
    ///
    /// # Panics
    /// When kubectl fails.
    pub fn of(installed: &'a OperatorInstallation, kube_nodes: Vec<String>) -> Self {
        let cordon = Self {
            installed,
            kube_nodes,
        };
        for machine in &cordon.kube_nodes {
            installed.kubectl(&["cordon", machine]);
        }
        cordon
    }

    /// Cordons all Kubernetes nodes. Running pods continue, and deleted pods are not replaced.
    ///
    /// # Panics
    /// When kubectl fails.
    pub fn of_all(installed: &'a OperatorInstallation) -> Self {
        let all = installed.kubectl(&["get", "nodes", "--output=name"]);
        let name = |line: &str| line.trim_start_matches("node/").to_owned();
        Self::of(installed, all.lines().map(name).collect())
    }
}

impl Drop for CordonGuard<'_> {
    fn drop(&mut self) {
        for machine in &self.kube_nodes {
            if let Err(why) = self.installed.try_kubectl(&["uncordon", machine]) {
                println!("{machine} stays cordoned: {why}");
            }
        }
    }
}
