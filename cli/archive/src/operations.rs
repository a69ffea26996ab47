//! Reads archived operations, and checks them on the way. Erased operations become stubs.

use std::ops::RangeInclusive;

use futures::{Stream, StreamExt as _, stream};

use crate::{
    ahead,
    contents::{Contents, Listed},
    erasures::Rules,
    error::Error,
    object::{ArchivePosition, Head, Kind},
    segment::{Operation, Segment, has_position},
    store::Store,
};

/// The next step after an operation could not be read.
pub(crate) const REMEDY: &str =
    "put back a copy of the object, or choose other operations: see 'raftctl archive list --from URL'";

/// Reads these objects of the log in order.
pub(crate) fn segments(
    store: &Store,
    cluster: u64,
    log: &[Listed],
) -> impl Stream<Item = Result<Segment, Error>> + Unpin {
    let reads = log.iter().map(move |&listed| {
        let store = store.clone();
        async move { store.read_with_blocks(cluster, listed).await }
    });
    ahead::read(ahead::OBJECTS, reads)
}

/// Reads the operations of the object that has this operation. There are none in a gap, and before all objects.
/// They do not obey erasures, so their data must not be passed on.
pub(crate) async fn of_object(
    store: &Store,
    contents: &Contents,
    index: u64,
) -> Result<Vec<Operation>, Error> {
    let Some(listed) = contents.containing(index) else {
        return Ok(Vec::new());
    };
    let read = store.read_segment(contents.cluster, listed).await;
    Ok(read.map_err(|error| error.advising(REMEDY))?.1)
}

/// Passes the `wanted` operations to `take`, a segment at a time, with its head. They must continue `last`, if that is known.
pub async fn read<E: From<Error>>(
    store: &Store,
    contents: &Contents,
    wanted: RangeInclusive<u64>,
    last: Option<ArchivePosition>,
    take: &mut impl FnMut(&Head, Vec<Operation>) -> Result<(), E>,
) -> Result<(), E> {
    let mut take = |segment: Segment| take(&segment.head, segment.operations);
    let rules = Rules::read(store, contents).await?;
    read_segments(store, contents, &rules, wanted, last, &mut take).await
}

/// Like [`read`], with the compressed blocks.
pub(crate) async fn read_segments<E: From<Error>>(
    store: &Store,
    contents: &Contents,
    rules: &Rules,
    wanted: RangeInclusive<u64>,
    mut last: Option<ArchivePosition>,
    take: &mut impl FnMut(Segment) -> Result<(), E>,
) -> Result<(), E> {
    let cluster = contents.cluster;
    let mut next = *wanted.start();
    let log = contents.covering(&wanted);
    let mut segments = segments(store, cluster, log).zip(stream::iter(log));
    while next <= *wanted.end() {
        let read = segments.next().await;
        let read = read.map(|(read, listed)| read.map(|segment| (segment, listed.name)));
        let read = read.transpose().map_err(|error| error.advising(REMEDY))?;
        let has_next = |head: &Head| (head.first()..=head.after.index).contains(&next);
        let Some((mut segment, name)) = read.filter(|(segment, _)| has_next(&segment.head)) else {
            let name = contents.name_of_missing(next);
            return Err(store.missing(cluster, name).advising(REMEDY).into());
        };
        let head = segment.head;
        if head.kind == Kind::Gap {
            return Err(in_gap(store, &head).into());
        }
        if last.is_some_and(|last| !has_position(&head, &segment.operations, last)) {
            let why = "it does not continue the operations before it: an object was exchanged";
            return Err(store.corrupt(&name.path(cluster), why).advising(REMEDY).into());
        }
        segment
            .operations
            .retain(|operation| (next..=*wanted.end()).contains(&operation.position.index));
        rules.mask(&mut segment);
        take(segment)?;
        next = head.after.index + 1;
        last = Some(head.after);
    }
    Ok(())
}

fn in_gap(store: &Store, gap: &Head) -> Error {
    Error::lasting(format!(
        "{} has a gap from operation {} to {}, because the replicators did not hold them: read on with --first {}",
        store.url(),
        gap.first(),
        gap.after.index,
        gap.after.index + 1
    ))
}
