//! Reads that fall back to the operations that retention has kept.

use raftlog_client::Error;
use raftlog_proto::reason;

/// Retention may drop more while a read starts again at the first index that was kept.
const RESTARTS_MAX: usize = 3;

/// Reads from an index on, or from the first that is kept. Also returns the latter if the read has needed it.
pub(crate) async fn read_retained<T, F>(from: u64, read: impl Fn(u64) -> F) -> Result<(T, Option<u64>), Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut kept_from = None;
    for _ in 0..RESTARTS_MAX {
        match read(kept_from.unwrap_or(from)).await {
            Err(Error::NoLongerHeld { first_index, .. }) => kept_from = Some(first_index),
            response => return Ok((response?, kept_from)),
        }
    }
    Ok((read(kept_from.unwrap_or(from)).await?, kept_from))
}

/// Whether a read has failed at expired operations.
pub(crate) fn is_expired(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason == reason::OUT_OF_RANGE)
}
