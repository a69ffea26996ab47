//! Appends operations under a name that every run derives from its input.

use raftlog_client::{Append, AppendError, Client, Error};
use raftlog_proto::reason;

use super::operation::ImportOperation;

/// Appends at least one operation, and returns the index of the first. Returns `None` if another run has used the name for a submission
/// that may end elsewhere.
pub(super) async fn append(client: &Client, operations: &[&ImportOperation]) -> Result<Option<u64>, Error> {
    let first = operations.first().expect("a submission has an operation");
    let append = Append::new(operations.iter().map(|operation| operation.to_new()));
    send(client, first, append).await
}

/// Whether the cluster remembers a submission that began with this operation. It appends nothing.
pub(super) async fn is_remembered(client: &Client, first: &ImportOperation) -> Result<bool, Error> {
    // A condition needs a subject, and a client that may submit without one may name any.
    let subject = if first.subject.is_empty() {
        "import"
    } else {
        &first.subject
    };
    match send(client, first, doomed(Append::new([first.to_new()]), subject)).await {
        Err(error) if is_doomed_rejection(&error) => Ok(false),
        sent => sent.map(|_| true),
    }
}

/// Adds a condition that is never valid. The cluster looks at it last, so its response shows what else it makes of the submission.
pub(super) fn doomed(append: Append, subject: &str) -> Append {
    append.unchanged_since(subject, u64::MAX)
}

pub(super) fn is_doomed_rejection(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == reason::INVALID_OPERATION)
        || matches!(error, Error::Invalid(_))
}

async fn send(client: &Client, first: &ImportOperation, append: Append) -> Result<Option<u64>, Error> {
    let name = format!("raftctl-import-{:032x}", first.id);
    // A session outlasts a key. It shows that the input was imported before, also after its first copy was erased or dropped.
    let outcome = if first.is_first {
        client.session(name, 1)?.append(append).await
    } else {
        client.append(append.idempotency_key(name)).await
    };
    match outcome {
        Ok(appended) => Ok((!appended.not_compared).then_some(appended.first_index)),
        Err(AppendError::IdempotencyKeyReused { .. }) => Ok(None),
        Err(
            AppendError::NotAppended(Error::Refused { reason, .. })
            | AppendError::Unknown(Error::Unknown { reason, .. }),
        ) if reason == reason::SEQUENCE_REUSED => Ok(None),
        Err(error) => Err(error.into()),
    }
}
