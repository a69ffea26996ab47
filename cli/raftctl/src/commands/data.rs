//! The directory with the data of `demo` or `dev`.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
};

use raftlog_storage::{FileSystemDiskBackend, create_private_directory, identity::DataDirectoryIdentity};
use tempfile::TempDir;

use crate::{process::user_process, terminal::failure::CliError};

pub(super) enum LocalDataDirectory {
    Persistent(PathBuf),
    Temporary(TempDir),
}

impl LocalDataDirectory {
    /// Without a `directory`, creates a temporary one whose name begins with `prefix`.
    pub(super) fn prepare(directory: Option<&Path>, prefix: &str) -> Result<Self, CliError> {
        let Some(directory) = directory else {
            let created = user_process::private_temporary(prefix).tempdir();
            return created.map(Self::Temporary).map_err(|error| {
                CliError::failed(format!(
                    "cannot create a temporary directory: {error}; choose a directory with --data-dir"
                ))
            });
        };
        match create_private_directory(directory) {
            Ok(()) => Ok(Self::Persistent(directory.to_owned())),
            Err(error) => Err(CliError::failed(format!(
                "cannot create the directory {}: {error}; choose another --data-dir",
                directory.display()
            ))),
        }
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Persistent(directory) => directory,
            Self::Temporary(directory) => directory.path(),
        }
    }

    /// Fails or warns if there is a log in another place than the subdirectory `node`, as after a restore into the directory itself. The
    /// command would otherwise overlook that log.
    pub(super) fn check_layout(&self, node: &str) -> Result<(), CliError> {
        let root = self.path();
        let own = root.join(node);
        let unused = match (has_server_data(root), has_server_data(&own)) {
            (true, false) => {
                return Err(CliError::failed(format!(
                    "{} is the data directory of a single server, such as a restored node, and this command would start an empty log \
                     next to it: move a node's files to {}, or choose another --data-dir",
                    root.display(),
                    own.display()
                )));
            }
            (true, true) => Some(root.to_owned()),
            (false, false) => {
                let entries = root.read_dir().into_iter().flatten().flatten();
                entries
                    .map(|entry| entry.path())
                    .filter(|path| has_server_data(path))
                    .min()
            }
            (false, true) => None,
        };
        if let Some(unused) = unused {
            // A closed stderr does not matter.
            let _ = writeln!(
                std::io::stderr(),
                "warning: the node uses the log in {}, not the data in {}; to serve a restored log, restore it into DIRECTORY/{node} \
                 and give --data-dir DIRECTORY",
                own.display(),
                unused.display()
            );
        }
        Ok(())
    }

    /// The number of the node that owns a subdirectory. If that cannot be read, the node says why when it starts.
    pub(super) fn node_in(&self, subdirectory: &str) -> Option<u32> {
        let directory = self.path().join(subdirectory);
        if !has_server_data(&directory) {
            return None;
        }
        let mut disk = FileSystemDiskBackend::open(&directory).ok()?;
        Some(DataDirectoryIdentity::load(&mut disk).ok()??.node)
    }

    pub(super) fn remove(self) -> Result<(), CliError> {
        let Self::Temporary(directory) = self else {
            return Ok(());
        };
        let path = directory.path().to_owned();
        directory.close().map_err(|error| {
            CliError::failed(format!(
                "cannot remove the temporary directory {}: {error}; remove it by hand",
                path.display()
            ))
        })
    }
}

/// Whether it is the data directory of a node or a replicator. Opening it to find out would write to it.
fn has_server_data(directory: &Path) -> bool {
    directory.join("identity").is_file()
}
