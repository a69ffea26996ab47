//! The data directory that `archive restore` or `snapshot restore` creates. Nothing is written before the user has confirmed it, and no data
//! is ever overwritten.

use std::{fmt::Display, fs, io::ErrorKind, path::Path};

use raftlog_client::Endpoint;
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_raft::membership::MembershipConfig;
use raftlog_server::confirm::{UserConfirmation, confirm};
use raftlog_storage::LOCK_FILE;
use serde::Serialize;

use crate::terminal::{
    advice,
    failure::CliError,
    output::{BufferedStdout, OutputFormat},
};

/// The directory that a file system creates on a new volume.
const LOST_AND_FOUND: &str = "lost+found";

/// The flags that describe the directory and its node.
pub(super) struct RestoreDestination<'a> {
    pub(super) path: &'a Path,
    pub(super) node: u32,
    pub(super) peer_address: Option<&'a Endpoint>,
    pub(super) client_address: Option<&'a Endpoint>,
}

impl RestoreDestination<'_> {
    /// The node that will start with the directory, with the addresses from the flags or else from the `members` in `source`.
    pub(super) fn member(
        &self,
        id: MemberId,
        members: &MembershipConfig,
        source: impl Display,
    ) -> Result<RaftMember, CliError> {
        let node = self.node;
        let known = members.node(self.node);
        let address = |given: Option<&Endpoint>, known: Option<&String>, flag: &str| {
            let address = given.map(ToString::to_string).or_else(|| known.cloned());
            address.ok_or_else(|| {
                CliError::usage(format!(
                    "{source} has no address of node {node}: give {flag} HOST:PORT"
                ))
            })
        };
        let peer = known.map(|node| &node.peer_address);
        let client = known.map(|node| &node.client_address);
        Ok(RaftMember {
            id,
            node,
            peer_address: address(self.peer_address, peer, "--peer-address")?,
            client_address: address(self.client_address, client, "--client-address")?,
            voter: true,
        })
    }

    /// Rejects a directory with content.
    pub(super) fn check_empty(&self) -> Result<(), CliError> {
        let directory = self.path.display();
        let entries = match fs::read_dir(self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.and_then(Iterator::collect::<Result<Vec<_>, _>>),
        };
        let entries =
            entries.map_err(|error| CliError::failed(format!("cannot read {directory}: {error}")))?;
        let mut names = entries.iter().map(fs::DirEntry::file_name);
        match names.find(|name| name != LOCK_FILE && name != LOST_AND_FOUND) {
            None => Ok(()),
            Some(name) => Err(CliError::failed(format!(
                "{directory} is not empty (it contains {}): give an empty directory, or a path that does not exist",
                name.display()
            ))),
        }
    }

    /// Asks the user to confirm the plan, which shows `what` and is printed only as a table. `unasked` is the failure if the terminal fails.
    pub(super) fn prompt(
        &self,
        format: OutputFormat,
        what: &str,
        unasked: impl FnOnce(String) -> CliError,
    ) -> Result<(), CliError> {
        if format != OutputFormat::Table {
            return Err(self.not_created(&format!("give --yes to confirm, or -o table to see {what}")));
        }
        match confirm() {
            Ok(UserConfirmation::Yes) => Ok(()),
            Ok(UserConfirmation::No) => Err(self.not_created("the answer was not 'yes'")),
            Ok(UserConfirmation::NoTerminal) => {
                Err(self.not_created("give --yes to confirm the steps above"))
            }
            Err(error) => Err(unasked(format!(
                "cannot ask on the terminal: {error}; give --yes to confirm"
            ))),
        }
    }

    pub(super) fn not_created(&self, why: &str) -> CliError {
        CliError::usage(format!("{} was not created: {why}", self.path.display()))
    }

    /// A failure after the first write.
    pub(super) fn incomplete(&self, failure: CliError) -> CliError {
        let directory = self.path.display();
        failure.with_note(&format!(
            "{directory} is incomplete: empty it before the next attempt"
        ))
    }
}

/// A data directory that was created.
#[derive(Serialize)]
pub(super) struct RestoredDirectoryView<More> {
    pub(super) data_dir: String,
    pub(super) node: u32,
    pub(super) member_id: String,
    pub(super) cluster_id: String,
    /// The last restored operation.
    pub(super) index: u64,
    pub(super) running_hash: String,
    /// The fields that only one of the commands has.
    #[serde(flatten)]
    pub(super) more: More,
}

impl<More: Serialize> RestoredDirectoryView<More> {
    /// Prints the next steps for the node at `address`, or the view itself. `more` follows the steps by hand.
    pub(super) fn print(&self, format: OutputFormat, address: &str, more: &str) -> Result<(), CliError> {
        let Self {
            data_dir,
            node,
            member_id,
            cluster_id,
            ..
        } = self;
        let table = || {
            let by_hand = format!(
                "Start it with --id {node} --data-dir {data_dir}. Start the other nodes with empty data directories, and add them with \
                 'raftctl member add HOST:PORT' and 'raftctl member promote NODE'. Keep their old directories, which may have the only \
                 copy of later operations.{more}"
            );
            let steps = advice::after_restore(address, by_hand);
            format!(
                "Done. Node {node} is the only voter of cluster {cluster_id}, as member {member_id}. {steps}"
            )
        };
        BufferedStdout::stdout().result(format, self, table, || cluster_id.clone())
    }
}
