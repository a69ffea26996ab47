//! Breaks Kubernetes nodes, by a command that the user of the tests provides.
//!
//! The command gets the name of a Kubernetes node and an action: `isolate` (cut it off), `heal`, `crash` (kill
//! all its processes at once), `restart`, or `run COMMAND...`, which runs a binary of this host in the network of
//! the other.

use std::process::Command;

use crate::command::{root, run, try_run};
use crate::requirements;

/// The variable with the command.
pub const VARIABLE: &str = "RAFT_TEST_NODE_FAULT";

/// Injects faults into Kubernetes nodes by running that command.
#[derive(Debug, Clone)]
pub struct KubeNodeFaultInjector {
    command: String,
}

/// A fault of a Kubernetes node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KubeNodeFault {
    /// The host has no network. Its processes continue.
    Isolation,
    /// All processes on the host are killed at once.
    Crash,
}

/// A broken Kubernetes node, which is repaired when this is dropped.
#[derive(Debug)]
pub struct KubeNodeFaultGuard<'a> {
    injector: &'a KubeNodeFaultInjector,
    kube_node: String,
    fault: KubeNodeFault,
}

impl KubeNodeFaultInjector {
    /// Skips the test if no command is given.
    pub fn from_env() -> Self {
        Self {
            command: requirements::variable(VARIABLE),
        }
    }

    /// Breaks a Kubernetes node.
    ///
    /// # Panics
    /// When the command fails.
    pub fn inject(&self, machine: &str, fault: KubeNodeFault) -> KubeNodeFaultGuard<'_> {
        let verb = match fault {
            KubeNodeFault::Isolation => "isolate",
            KubeNodeFault::Crash => "crash",
        };
        let broken = KubeNodeFaultGuard {
            injector: self,
            kube_node: machine.to_owned(),
            fault,
        };
        run(&self.command, &[machine, verb]);
        broken
    }

    /// Prepares a command that runs a binary of this host in the network of a Kubernetes node.
    pub fn command_in_network(&self, machine: &str, binary: &str) -> Command {
        let mut command = Command::new(&self.command);
        command.args([machine, "run", binary]).current_dir(root());
        command
    }
}

impl Drop for KubeNodeFaultGuard<'_> {
    fn drop(&mut self) {
        let verb = match self.fault {
            KubeNodeFault::Isolation => "heal",
            KubeNodeFault::Crash => "restart",
        };
        if let Err(why) = try_run(&self.injector.command, &[&self.kube_node, verb]) {
            println!("{} stays broken: {why}", self.kube_node);
        }
    }
}
