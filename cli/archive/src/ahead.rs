//! Reads several objects at a time.

use futures::{Stream, StreamExt as _, stream};

use crate::error::Error;

/// Number of whole objects that are read at the same time. It limits the memory of restores and checks.
pub(crate) const OBJECTS: usize = 4;
/// Number of heads that are read at the same time.
pub(crate) const HEADS: usize = 32;

/// Returns the results in order. Each read is a task of its own, so that it continues while the caller waits for a disk.
pub(crate) fn read<T: Send + 'static>(
    at_a_time: usize,
    reads: impl Iterator<Item = impl Future<Output = Result<T, Error>> + Send + 'static>,
) -> impl Stream<Item = Result<T, Error>> + Unpin {
    let results = stream::iter(reads).map(tokio::spawn).buffered(at_a_time);
    results.map(|ended| {
        ended.unwrap_or_else(|error| Err(Error::lasting(format!("a read was aborted: {error}"))))
    })
}
