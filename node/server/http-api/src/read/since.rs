//! `since`: turns a time into an index before the response begins. So all later calls of the response agree on where it begins.

use raftlog_proto::v1;
use tonic::Status;

use super::batch::ReadResponseFormat;
use super::selection::HttpLogReadOptions;
use super::upstream::{ReplicatorReadClient, broken};

/// Moves `from` to the first operation since the time of the selection. It may end up one beyond `to`.
pub(super) async fn resolve(
    selection: &mut HttpLogReadOptions,
    calls: &ReplicatorReadClient,
) -> Result<(), Status> {
    // An event stream that resumes keeps the URL with which it began.
    let Some(since_micros) = selection.since.take().filter(|_| selection.resumed.is_none()) else {
        return Ok(());
    };
    // A time that turns out to be index 1 still does not ask for the beginning.
    selection.expired_through.get_or_insert(0);
    let read = selection.read();
    let first = if selection.follows && read.last == 0 {
        // Unlike a read, a watch may begin beyond the end of the log.
        let watch = v1::WatchRequest {
            from_index: read.from_index,
            since_micros,
            until_current: true,
            skip_expired: read.skip_expired,
            expired_through: read.expired_through,
            expiry_checksum: read.expiry_checksum,
            allow_stale: read.allow_stale,
            subjects: read.subjects,
            subject_prefixes: read.subject_prefixes,
            tags: read.tags,
            ..Default::default()
        };
        calls
            .watch(&watch, ReadResponseFormat::Data)
            .await?
            .next()
            .await?
    } else {
        // The first message tells the index, so one operation is enough. A read with `last` takes no limit.
        let limit = u64::from(read.last == 0);
        let read = v1::ReadRequest {
            since_micros,
            limit,
            ..read
        };
        calls.read(&read, ReadResponseFormat::Data).await?.next().await?
    };
    let index = first.map(|batch| batch.since_index).filter(|index| *index > 0);
    selection.from = index.ok_or_else(broken)?;
    Ok(())
}
