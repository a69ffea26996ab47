//! Selects the binary to run as, by the name that this file is called by.

use std::{ffi::OsStr, path::Path};

use anyhow::bail;

/// The process ID of the demo, set for its child processes. Linux kills them when the demo ends, even if it is killed.
pub(crate) const PARENT_VARIABLE: &str = "RAFTCTL_DEMO_PARENT";

/// Whether a demo started this process.
pub(crate) fn is_part_of_demo() -> bool {
    std::env::var_os(PARENT_VARIABLE).is_some()
}

/// The binaries that are linked into raftctl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MulticallBinaryKind {
    Raftctl,
    /// raftctl as a plugin of kubectl.
    KubectlRaft,
    RaftNode,
    RaftReplicator,
}

impl MulticallBinaryKind {
    /// Selects by the file name in the first argument; `raftctl` for any other name.
    pub(crate) fn called_as(name: &OsStr) -> Self {
        match Path::new(name).file_name().and_then(OsStr::to_str) {
            // kubectl calls it by the name of its file.
            Some("kubectl-raft") => Self::KubectlRaft,
            Some("raft-node") => Self::RaftNode,
            Some("raft-replicator") => Self::RaftReplicator,
            _ => Self::Raftctl,
        }
    }

    /// The name that selects this binary.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raftctl => "raftctl",
            Self::KubectlRaft => "kubectl-raft",
            Self::RaftNode => "raft-node",
            Self::RaftReplicator => "raft-replicator",
        }
    }
}

/// Asks Linux to kill this process when its parent ends, if the parent is a demo.
pub(crate) fn end_with_parent() -> anyhow::Result<()> {
    let Some(parent) = std::env::var_os(PARENT_VARIABLE) else {
        return Ok(());
    };
    let parent = parent.to_str().and_then(|text| text.parse::<i32>().ok());
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL)).map_err(
        |error| {
            anyhow::anyhow!(
                "cannot bind this process to its demo: {error}; unset {PARENT_VARIABLE} to run it alone"
            )
        },
    )?;
    // The parent may have ended before that call.
    let actual = rustix::process::getppid()
        .map(rustix::process::Pid::as_raw_nonzero)
        .map(std::num::NonZeroI32::get);
    if parent.is_none() || actual != parent {
        bail!("the demo that started this process has ended; unset {PARENT_VARIABLE} to run it alone");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_is_selected_by_name() {
        for (name, expected) in [
            ("raftctl", MulticallBinaryKind::Raftctl),
            ("/usr/local/bin/raftctl", MulticallBinaryKind::Raftctl),
            ("/usr/local/bin/kubectl-raft", MulticallBinaryKind::KubectlRaft),
            ("raft-node", MulticallBinaryKind::RaftNode),
            ("./raft-node", MulticallBinaryKind::RaftNode),
            ("/bin/raft-replicator", MulticallBinaryKind::RaftReplicator),
            ("raft-node-2", MulticallBinaryKind::Raftctl),
            ("", MulticallBinaryKind::Raftctl),
        ] {
            assert_eq!(
                MulticallBinaryKind::called_as(OsStr::new(name)),
                expected,
                "{name}"
            );
        }
        for binary in [
            MulticallBinaryKind::Raftctl,
            MulticallBinaryKind::KubectlRaft,
            MulticallBinaryKind::RaftNode,
            MulticallBinaryKind::RaftReplicator,
        ] {
            assert_eq!(MulticallBinaryKind::called_as(OsStr::new(binary.name())), binary);
        }
    }
}
