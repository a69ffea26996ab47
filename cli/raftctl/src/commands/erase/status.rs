//! `erase status`: says which copies still have erased data, and which were not checked.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use raftlog_client::Client;
use raftlog_proto::v1::{ErasureState, GetErasureRequest, GetErasureResponse, MemberErasure};
use serde::Serialize;

use super::{ArchiveErasureChecker, DeletedCopy, EraseArgs, poller::ErasurePoller};
use crate::{
    settings::common::CommandContext,
    terminal::{failure::CliError, output::BufferedStdout, text::printable},
};

const UNNAMED_ARCHIVE: &str = "the cluster has one, which may have the data: check it with --archive URL, or give --gone archive if you have deleted it";
const UNCHECKED_ARCHIVE: &str =
    "it may have the data: check it with --archive URL, or give --gone URL if you have deleted it";

/// The state of one copy.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum DataCopyErasureState {
    Unknown,
    Pending,
    /// A person has to act.
    Blocked,
    Done,
}

impl fmt::Display for DataCopyErasureState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// A place that may still have the data. The text names them in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum UnverifiedErasureLocation {
    #[serde(rename = "archive")]
    Archive,
    #[serde(rename = "old versions of objects")]
    OldVersions,
    #[serde(rename = "soft-deleted objects")]
    SoftDeleted,
    #[serde(rename = "removed members")]
    RemovedMembers,
    #[serde(rename = "backups")]
    Backups,
    /// The executor `log` prints events, and errors may quote them.
    #[serde(rename = "logs")]
    Logs,
    #[serde(rename = "copies of readers")]
    Readers,
}

impl UnverifiedErasureLocation {
    fn phrase(self) -> &'static str {
        match self {
            Self::Archive => "the archive ('erase status --archive URL')",
            Self::OldVersions => "old versions of objects",
            Self::SoftDeleted => {
                "soft-deleted objects (Google Cloud Storage keeps them for 7 more days by default)"
            }
            Self::RemovedMembers => "removed members",
            Self::Backups => "backups",
            Self::Logs => "the logs of servers and workers",
            Self::Readers => "the copies of readers",
        }
    }
}

#[derive(Serialize)]
pub(super) struct ErasureStatusView {
    /// The erasure; 0 if the log has none.
    index: u64,
    done: bool,
    members: Vec<MemberErasureView>,
    /// The first archive that is not done, or else the first.
    archive: Option<ArchiveErasureView>,
    archives: Vec<ArchiveErasureView>,
    not_checked: Vec<UnverifiedErasureLocation>,
}

#[derive(Serialize)]
struct MemberErasureView {
    node: u32,
    state: DataCopyErasureState,
    erased_through: u64,
    message: String,
}

#[derive(Clone, Serialize)]
pub(super) struct ArchiveErasureView {
    /// For an archive that `--archive` does not name, the name that the cluster knows, which may be empty.
    pub(super) url: String,
    pub(super) state: DataCopyErasureState,
    pub(super) message: String,
}

impl ArchiveErasureView {
    fn unchecked(name: String) -> Self {
        let message = if name.is_empty() {
            UNNAMED_ARCHIVE
        } else {
            UNCHECKED_ARCHIVE
        };
        Self {
            url: name,
            state: DataCopyErasureState::Blocked,
            message: message.to_owned(),
        }
    }
}

/// The names of the archives that the cluster knows, without the `checked` ones. An empty name stands for those without a name.
fn unchecked_archives(response: &GetErasureResponse, checked: &[String]) -> BTreeSet<String> {
    let named = response.members.iter().flat_map(|member| &member.archives);
    let mut names: BTreeSet<_> = named.cloned().collect();
    let knows_archive = response.members.iter().any(|member| member.knows_archive)
        || response.predecessor.is_some_and(|it| it.restore_may_have_erased);
    // An archiver of the last release tells no name. Its archive is taken to be one that has got a name since, or that is checked.
    if knows_archive && names.is_empty() && checked.is_empty() {
        names.insert(String::new());
    }
    names.retain(|name| !checked.contains(name));
    names
}

fn is_gone(archive: &str, gone: &[DeletedCopy]) -> bool {
    gone.iter().any(|copy| match copy {
        DeletedCopy::Archive(location) => location.has_name(archive),
        DeletedCopy::OtherArchives => true,
        DeletedCopy::OldVersions => false,
    })
}

impl From<MemberErasure> for MemberErasureView {
    fn from(member: MemberErasure) -> Self {
        let state = match member.state() {
            ErasureState::Unspecified => DataCopyErasureState::Unknown,
            ErasureState::Pending => DataCopyErasureState::Pending,
            ErasureState::Blocked => DataCopyErasureState::Blocked,
            ErasureState::Done => DataCopyErasureState::Done,
        };
        Self {
            node: member.node,
            state,
            erased_through: member.erased_through,
            message: member.message,
        }
    }
}

pub(super) async fn run(
    common: &CommandContext,
    arguments: &EraseArgs,
    index: Option<u64>,
) -> Result<(), CliError> {
    let client = common.client_with_timeout(arguments.call_timeout())?;
    let archives = ArchiveErasureChecker::open_all(common, arguments).await?;
    let status = if arguments.wait {
        ErasureStatusView::wait(&client, &archives, index, arguments).await?
    } else {
        let request = GetErasureRequest {
            index: index.unwrap_or(0),
            hurry: false,
        };
        ErasureStatusView::check(&client, &archives, request, arguments).await?
    };
    BufferedStdout::stdout().result(
        common.output,
        &status,
        || status.text(),
        || status.done.to_string(),
    )?;
    status.exit_result()
}

impl ErasureStatusView {
    async fn check(
        client: &Client,
        archives: &[ArchiveErasureChecker],
        request: GetErasureRequest,
        arguments: &EraseArgs,
    ) -> Result<Self, CliError> {
        let response = client.get_erasure(request).await?;
        let predecessor = response.predecessor;
        let names: Vec<_> = archives.iter().map(ArchiveErasureChecker::name).collect();
        let unchecked = unchecked_archives(&response, &names);
        let mut status = Self {
            index: response.index,
            done: response.done,
            members: response
                .members
                .into_iter()
                // Without an erasure, a member only tells whether it knows of an archive.
                .filter(|member| response.index > 0 || member.state() != ErasureState::Done)
                .map(MemberErasureView::from)
                .collect(),
            archive: None,
            archives: Vec::new(),
            not_checked: vec![UnverifiedErasureLocation::RemovedMembers],
        };
        let checked = archives
            .iter()
            .filter(|_| response.index > 0 || predecessor.is_some());
        for archive in checked.clone() {
            status
                .archives
                .push(archive.status(response.index, predecessor).await);
        }
        if !status.archives.is_empty() {
            status.not_checked.push(UnverifiedErasureLocation::OldVersions);
        }
        if checked.clone().any(|archive| archive.soft_deletes_by_default) {
            status.not_checked.push(UnverifiedErasureLocation::SoftDeleted);
        }
        if status.archives.is_empty() || !unchecked.is_empty() {
            status.not_checked.push(UnverifiedErasureLocation::Archive);
        }
        let remaining = unchecked
            .into_iter()
            .filter(|name| !is_gone(name, &arguments.gone));
        status
            .archives
            .extend(remaining.map(ArchiveErasureView::unchecked));
        let unfinished = status
            .archives
            .iter()
            .find(|it| it.state != DataCopyErasureState::Done);
        status.done &= unfinished.is_none();
        status.archive = unfinished.or(status.archives.first()).cloned();
        status.not_checked.extend([
            UnverifiedErasureLocation::Backups,
            UnverifiedErasureLocation::Logs,
            UnverifiedErasureLocation::Readers,
        ]);
        Ok(status)
    }

    /// Hurries the members, and waits until each copy is done or blocked, or the time is up. Later erasures do not prolong that.
    pub(super) async fn wait(
        client: &Client,
        archives: &[ArchiveErasureChecker],
        index: Option<u64>,
        arguments: &EraseArgs,
    ) -> Result<Self, CliError> {
        let mut waiting = ErasurePoller::up_to(arguments.timeout.unwrap_or(Duration::MAX));
        let mut request = GetErasureRequest {
            index: index.unwrap_or(0),
            hurry: true,
        };
        loop {
            let status = Self::check(client, archives, request, arguments).await?;
            request.index = status.index;
            let awaited = status.copies().find(|(state, _)| {
                matches!(
                    state,
                    DataCopyErasureState::Unknown | DataCopyErasureState::Pending
                )
            });
            let Some((_, line)) = awaited else {
                return Ok(status);
            };
            if !waiting.pause(line).await {
                return Ok(status);
            }
        }
    }

    /// Each copy that was checked, with a line about it.
    fn copies(&self) -> impl Iterator<Item = (DataCopyErasureState, String)> {
        let members = self
            .members
            .iter()
            .map(|it| (format!("node {}", it.node), it.state, &it.message));
        let archive = self.archives.iter().map(|it| {
            (
                format!("archive {}", printable(it.url.as_bytes()))
                    .trim_end()
                    .to_owned(),
                it.state,
                &it.message,
            )
        });
        members.chain(archive).map(|(name, state, message)| match state {
            DataCopyErasureState::Done => (state, format!("{name}: {state}")),
            _ => (
                state,
                format!("{name}: {state}, {}", printable(message.as_bytes())),
            ),
        })
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![match self.index {
            0 if self.copies().next().is_none() => {
                "The log has no erasure, so no copy was checked.".to_owned()
            }
            0 => "The log has no erasure, but the cluster was restored or recovered:".to_owned(),
            index if self.done => format!("The erasures up to {index} are done in these copies:"),
            index => format!("Erasure {index} is not done:"),
        }];
        lines.extend(self.copies().map(|(_, line)| format!("  {line}")));
        let mut copies = self.not_checked.clone();
        copies.sort_unstable();
        let mut unchecked: Vec<_> = copies
            .into_iter()
            .map(UnverifiedErasureLocation::phrase)
            .collect();
        let last = unchecked.pop().unwrap_or_default();
        lines.push(format!("Not checked: {}, and {last}.", unchecked.join(", ")));
        lines.join("\n")
    }

    pub(super) fn exit_result(&self) -> Result<(), CliError> {
        match self
            .copies()
            .find(|(state, _)| *state != DataCopyErasureState::Done)
        {
            None => Ok(()),
            Some((_, line)) if self.index == 0 => Err(CliError::failed(format!(
                "an erasure from before the restore or recovery may not be done in {line}"
            ))),
            Some((_, line)) => Err(CliError::failed(format!(
                "erasure {} is not done in {line}",
                self.index
            ))),
        }
    }
}
