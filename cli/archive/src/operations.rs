//! Reads archived operations, and checks them on the way. Erased operations become tombstones.

use std::ops::RangeInclusive;

use futures::{Stream, StreamExt as _, stream};

use crate::{
    contents::{ArchiveContents, ListedArchiveLogObject},
    erasures::ArchiveErasureRules,
    error::ArchiveError,
    object::{ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition},
    read_ahead,
    segment::{ArchiveSegment, ArchivedOperation, has_position},
    store::ArchiveStore,
};

/// The next step after an operation could not be read.
pub(crate) const REMEDY: &str =
    "put back a copy of the object, or choose other operations: see 'raftctl archive list --from URL'";

/// Reads these objects of the log in order.
pub(crate) fn segments(
    store: &ArchiveStore,
    cluster: u64,
    log: &[ListedArchiveLogObject],
) -> impl Stream<Item = Result<ArchiveSegment, ArchiveError>> + Unpin {
    let reads = log.iter().map(move |&listed| {
        let store = store.clone();
        async move { store.read_with_blocks(cluster, listed).await }
    });
    read_ahead::read(read_ahead::CONCURRENT_OBJECTS, reads)
}

/// Reads the operations of the object that has this operation. There are none in a gap, and before all objects. Erasures are not enforced
/// on them, so their data must not be passed on.
pub(crate) async fn of_object(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    index: u64,
) -> Result<Vec<ArchivedOperation>, ArchiveError> {
    let Some(listed) = contents.containing(index) else {
        return Ok(Vec::new());
    };
    let read = store.read_segment(contents.cluster, listed).await;
    Ok(read.map_err(|error| error.with_advice(REMEDY))?.1)
}

/// Passes the `wanted` operations to `take`, a segment at a time, with its head. They must continue `last`, if that is known. A hole
/// among them may end after them.
pub async fn read<E: From<ArchiveError>>(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    wanted: RangeInclusive<u64>,
    last: Option<ArchivePosition>,
    take: &mut impl FnMut(&ArchiveObjectHeader, Vec<ArchivedOperation>) -> Result<(), E>,
) -> Result<(), E> {
    let mut take = |segment: ArchiveSegment| take(&segment.head, segment.operations);
    let rules = ArchiveErasureRules::read(store, contents).await?;
    read_segments(store, contents, &rules, wanted, last, &mut take).await
}

/// Like [`read`], with the compressed blocks.
pub(crate) async fn read_segments<E: From<ArchiveError>>(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    rules: &ArchiveErasureRules,
    wanted: RangeInclusive<u64>,
    mut last: Option<ArchivePosition>,
    take: &mut impl FnMut(ArchiveSegment) -> Result<(), E>,
) -> Result<(), E> {
    let cluster = contents.cluster;
    let mut next = *wanted.start();
    let log = contents.covering(&wanted);
    let mut segments = segments(store, cluster, log).zip(stream::iter(log));
    while next <= *wanted.end() {
        let read = segments.next().await;
        let read = read.map(|(read, listed)| read.map(|segment| (segment, listed.name)));
        let read = read.transpose().map_err(|error| error.with_advice(REMEDY))?;
        let has_next = |head: &ArchiveObjectHeader| (head.first()..=head.after.index).contains(&next);
        let Some((mut segment, name)) = read.filter(|(segment, _)| has_next(&segment.head)) else {
            let name = contents.name_of_missing(next);
            return Err(store.missing(cluster, name).with_advice(REMEDY).into());
        };
        let head = segment.head;
        if head.kind == ArchiveObjectKind::Gap {
            return Err(in_gap(store, &head).into());
        }
        if last.is_some_and(|last| !has_position(&head, &segment.operations, last)) {
            let why = "it does not continue the operations before it: an object was exchanged";
            return Err(store.corrupt(&name.path(cluster), why).with_advice(REMEDY).into());
        }
        segment
            .operations
            .retain(|operation| next <= operation.position.index && operation.first_index() <= *wanted.end());
        if let Some(first) = segment.operations.first_mut() {
            first.trim_hole_through(next.saturating_sub(1));
        }
        rules.mask(&mut segment);
        take(segment)?;
        next = head.after.index + 1;
        last = Some(head.after);
    }
    Ok(())
}

fn in_gap(store: &ArchiveStore, gap: &ArchiveObjectHeader) -> ArchiveError {
    ArchiveError::permanent(format!(
        "{} has a gap from operation {} to {}, because the replicators did not hold them: read on with --first {}",
        store.url(),
        gap.first(),
        gap.after.index,
        gap.after.index + 1
    ))
}
