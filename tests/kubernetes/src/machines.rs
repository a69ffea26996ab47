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

/// The command.
#[derive(Debug, Clone)]
pub struct Machines {
    command: String,
}

/// A fault of a Kubernetes node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The host has no network. Its processes continue.
    Isolation,
    /// All processes on the host are killed at once.
    Crash,
}

/// A broken Kubernetes node, which is repaired when this is dropped.
#[derive(Debug)]
pub struct Broken<'a> {
    machines: &'a Machines,
    machine: String,
    fault: Fault,
}

impl Machines {
    /// Skips the test if no command is given.
    pub fn given() -> Self {
        Self {
            command: requirements::variable(VARIABLE),
        }
    }

    /// Breaks a Kubernetes node.
    ///
    /// # Panics
    /// When the command fails.
    pub fn break_it(&self, machine: &str, fault: Fault) -> Broken<'_> {
        let verb = match fault {
            Fault::Isolation => "isolate",
            Fault::Crash => "crash",
        };
        let broken = Broken {
            machines: self,
            machine: machine.to_owned(),
            fault,
        };
        run(&self.command, &[machine, verb]);
        broken
    }

    /// Prepares a command that runs a binary of this host in the network of a Kubernetes node.
    pub fn inside(&self, machine: &str, binary: &str) -> Command {
        let mut command = Command::new(&self.command);
        command.args([machine, "run", binary]).current_dir(root());
        command
    }
}

impl Drop for Broken<'_> {
    fn drop(&mut self) {
        let verb = match self.fault {
            Fault::Isolation => "heal",
            Fault::Crash => "restart",
        };
        if let Err(why) = try_run(&self.machines.command, &[&self.machine, verb]) {
            println!("{} stays broken: {why}", self.machine);
        }
    }
}
