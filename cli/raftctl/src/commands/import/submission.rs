//! Appends operations under a name that every run derives from its input.

use raftlog_client::{Append, AppendError, Client, Error};
use raftlog_proto::reason;

use super::operation::ImportOperation;

/// Appends at least one operation, and returns the index of the first. Returns `None` if another run has used the name for a submission
/// that may end elsewhere.
pub(super) async fn append(
    client: &Client,
    operations: &mut [&mut ImportOperation],
) -> Result<Option<u64>, Error> {
    loop {
        match attempt(client, operations).await {
            // A cluster below feature level 5 has less room for headers. Version 0.3.0 calls the operation invalid.
            Err(AppendError::FeatureUnavailable(_) | AppendError::NotAppended(Error::Invalid(_)))
                if operations
                    .iter()
                    .any(|operation| operation.excess_mark().is_some()) =>
            {
                for operation in &mut *operations {
                    operation.remove_excess_mark();
                }
            }
            outcome => return outcome.map_err(Error::from),
        }
    }
}

async fn attempt(client: &Client, operations: &[&mut ImportOperation]) -> Result<Option<u64>, AppendError> {
    let first = operations.first().expect("a submission has an operation");
    let name = format!("raftctl-import-{:032x}", first.id);
    let append = Append::new(operations.iter().map(|operation| operation.to_new()));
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
        Err(error) => Err(error),
    }
}
