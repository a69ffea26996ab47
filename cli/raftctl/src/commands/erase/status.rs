//! `erase status`: says which copies still have erased data, and which were not checked.

use std::fmt;
use std::time::Duration;

use raftlog_client::Client;
use raftlog_proto::v1::{ErasureState, GetErasureRequest, MemberErasure};
use serde::Serialize;

use super::{ArchiveErasureChecker, EraseArgs, poller::ErasurePoller};
use crate::{
    settings::common::CommandContext,
    terminal::{failure::CliError, output::BufferedStdout, text::printable},
};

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
    archive: Option<ArchiveErasureView>,
    not_checked: Vec<UnverifiedErasureLocation>,
}

#[derive(Serialize)]
struct MemberErasureView {
    node: u32,
    state: DataCopyErasureState,
    erased_through: u64,
    message: String,
}

#[derive(Serialize)]
pub(super) struct ArchiveErasureView {
    pub(super) url: String,
    pub(super) state: DataCopyErasureState,
    pub(super) message: String,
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
    let archive = ArchiveErasureChecker::open(common, arguments).await?;
    let status = if arguments.wait {
        ErasureStatusView::wait(&client, archive.as_ref(), index, arguments.timeout).await?
    } else {
        let request = GetErasureRequest {
            index: index.unwrap_or(0),
            hurry: false,
        };
        ErasureStatusView::check(&client, archive.as_ref(), request).await?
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
        archive: Option<&ArchiveErasureChecker>,
        request: GetErasureRequest,
    ) -> Result<Self, CliError> {
        let response = client.get_erasure(request).await?;
        let mut status = Self {
            index: response.index,
            done: response.done,
            members: response
                .members
                .into_iter()
                .map(MemberErasureView::from)
                .collect(),
            archive: None,
            not_checked: vec![UnverifiedErasureLocation::RemovedMembers],
        };
        match archive.filter(|_| response.index > 0) {
            Some(archive) => {
                status.not_checked.push(UnverifiedErasureLocation::OldVersions);
                if archive.soft_deletes_by_default {
                    status.not_checked.push(UnverifiedErasureLocation::SoftDeleted);
                }
                let archive = archive.status(response.index).await;
                status.done &= archive.state == DataCopyErasureState::Done;
                status.archive = Some(archive);
            }
            None => status.not_checked.push(UnverifiedErasureLocation::Archive),
        }
        status.not_checked.extend([
            UnverifiedErasureLocation::Backups,
            UnverifiedErasureLocation::Readers,
        ]);
        Ok(status)
    }

    /// Hurries the members, and waits until each copy is done or blocked, or the time is up. Later erasures do not prolong that.
    pub(super) async fn wait(
        client: &Client,
        archive: Option<&ArchiveErasureChecker>,
        index: Option<u64>,
        limit: Option<Duration>,
    ) -> Result<Self, CliError> {
        let mut waiting = ErasurePoller::up_to(limit.unwrap_or(Duration::MAX));
        let mut request = GetErasureRequest {
            index: index.unwrap_or(0),
            hurry: true,
        };
        loop {
            let status = Self::check(client, archive, request).await?;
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
        let archive = self
            .archive
            .iter()
            .map(|it| (format!("archive {}", it.url), it.state, &it.message));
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
            0 => "The log has no erasure, so no copy was checked.".to_owned(),
            index if self.done => format!("The erasures up to {index} are done in these copies:"),
            index => format!("Erasure {index} is not done:"),
        }];
        if self.index > 0 {
            lines.extend(self.copies().map(|(_, line)| format!("  {line}")));
        }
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
            Some((_, line)) => Err(CliError::failed(format!(
                "erasure {} is not done in {line}",
                self.index
            ))),
        }
    }
}
