//! Reads several objects at a time.

use futures::{Stream, StreamExt as _, stream};

use crate::error::ArchiveError;

/// Number of whole objects that are read at the same time. It limits the memory of restores and checks.
pub(crate) const CONCURRENT_OBJECTS: usize = 4;
/// Number of heads that are read at the same time.
pub(crate) const CONCURRENT_HEADS: usize = 32;

/// Returns the results in order. Each read is a task of its own, so that it continues while the caller waits for a disk.
pub(crate) fn read<T: Send + 'static>(
    at_a_time: usize,
    reads: impl Iterator<Item = impl Future<Output = Result<T, ArchiveError>> + Send + 'static>,
) -> impl Stream<Item = Result<T, ArchiveError>> + Unpin {
    let results = stream::iter(reads).map(tokio::spawn).buffered(at_a_time);
    results.map(|ended| {
        ended.unwrap_or_else(|error| Err(ArchiveError::permanent(format!("a read was aborted: {error}"))))
    })
}
