//! Keeps new pods off Kubernetes nodes for a while.

use crate::installation::Installation;

/// Cordoned Kubernetes nodes, which accept new pods again when this is dropped.
#[derive(Debug)]
pub struct Cordon<'a> {
    installed: &'a Installation,
    machines: Vec<String>,
}

impl<'a> Cordon<'a> {
    /// Cordons these Kubernetes nodes.
    ///
    /// # Panics
    /// When kubectl fails.
    pub fn of(installed: &'a Installation, machines: Vec<String>) -> Self {
        let cordon = Self { installed, machines };
        for machine in &cordon.machines {
            installed.kubectl(&["cordon", machine]);
        }
        cordon
    }

    /// Cordons all Kubernetes nodes. Running pods continue, and deleted pods are not replaced.
    ///
    /// # Panics
    /// When kubectl fails.
    pub fn of_all(installed: &'a Installation) -> Self {
        let all = installed.kubectl(&["get", "nodes", "--output=name"]);
        let name = |line: &str| line.trim_start_matches("node/").to_owned();
        Self::of(installed, all.lines().map(name).collect())
    }
}

impl Drop for Cordon<'_> {
    fn drop(&mut self) {
        for machine in &self.machines {
            if let Err(why) = self.installed.try_kubectl(&["uncordon", machine]) {
                println!("{machine} stays cordoned: {why}");
            }
        }
    }
}
