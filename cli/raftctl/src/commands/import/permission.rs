//! Finds out whether the client may submit to subjects, by submissions that are never appended.

use std::collections::BTreeSet;

use raftlog_client::{Append, Client, Error, NewOperation};
use raftlog_proto::reason;

use super::submission;

/// The subject of the condition in a trial whose operation has none.
const ANY_SUBJECT: &str = "raftctl-import";

#[derive(Default)]
pub(super) struct ImportPermissionChecker {
    /// Whether the client may submit to all subjects, so that it needs no further trials; `None` before the first.
    is_unlimited: Option<bool>,
}

impl ImportPermissionChecker {
    /// The subjects have to fit into one submission.
    pub(super) async fn check(&mut self, client: &Client, subjects: Vec<&str>) -> Result<(), Error> {
        if subjects.is_empty() {
            return Ok(());
        }
        if self.is_unlimited.is_none() {
            // No prefix covers an operation without a subject.
            self.is_unlimited = Some(denial(client, [""].into()).await?.is_none());
        }
        if self.is_unlimited == Some(true) {
            return Ok(());
        }
        denial(client, subjects.into_iter().collect())
            .await?
            .map_or(Ok(()), Err)
    }
}

/// Permissions are checked first, so any other rejection shows that the client has them.
async fn denial(client: &Client, subjects: BTreeSet<&str>) -> Result<Option<Error>, Error> {
    let guarded = subjects.iter().copied().find(|subject| !subject.is_empty());
    let operations = subjects
        .iter()
        .map(|subject| NewOperation::new(vec![0_u8]).subject(*subject));
    let trial = submission::doomed(Append::new(operations), guarded.unwrap_or(ANY_SUBJECT));
    let Err(error) = client.append(trial).await.map_err(Error::from) else {
        return Ok(None);
    };
    match &error {
        Error::Refused { reason, .. } if reason == reason::FORBIDDEN => Ok(Some(error)),
        Error::Refused { .. } | Error::Invalid(_) => Ok(None),
        _ => Err(error),
    }
}
