//! Reads archived operations, and checks them on the way.

use std::ops::RangeInclusive;

use futures::{Stream, StreamExt as _};

use crate::{
    ahead,
    error::Error,
    names,
    object::{Head, Kind, Place},
    segment::Operation,
    store::{Contents, Listed, Store},
};

/// Reads these objects of the log in order.
pub(crate) fn segments(
    store: &Store,
    cluster: u64,
    log: &[Listed],
) -> impl Stream<Item = Result<(Head, Vec<Operation>), Error>> + Unpin {
    let reads = log.iter().map(move |&Listed { first, .. }| {
        let store = store.clone();
        async move { store.read_segment(cluster, first).await }
    });
    ahead::read(ahead::OBJECTS, reads)
}

/// Passes the `wanted` operations to `take`, a segment at a time, with its head. They must continue `last`, if that is known.
pub async fn read<E: From<Error>>(
    store: &Store,
    (cluster, contents): (u64, &Contents),
    wanted: RangeInclusive<u64>,
    mut last: Option<Place>,
    take: &mut impl FnMut(&Head, Vec<Operation>) -> Result<(), E>,
) -> Result<(), E> {
    let mut next = *wanted.start();
    let mut segments = segments(store, cluster, contents.covering(&wanted));
    while next <= *wanted.end() {
        let read = segments.next().await.transpose()?;
        let has_next =
            |head: &Head| head.kind == Kind::Segment && (head.first()..=head.after.index).contains(&next);
        let Some((head, mut operations)) = read.filter(|(head, _)| has_next(head)) else {
            return Err(store.missing(cluster, next).into());
        };
        if last.is_some_and(|last| place_at(&head, &operations, last.index) != Some(last)) {
            let why = "it does not continue the operations before it: an object was exchanged";
            return Err(store.damaged(&names::log(cluster, head.first()), why).into());
        }
        operations.retain(|operation| (next..=*wanted.end()).contains(&operation.place.index));
        take(&head, operations)?;
        (next, last) = (head.after.index + 1, Some(head.after));
    }
    Ok(())
}

/// The position after an operation, if this object of the log knows it.
pub(crate) fn place_at(head: &Head, operations: &[Operation], index: u64) -> Option<Place> {
    let places = operations.iter().map(|operation| operation.place);
    [head.before, head.after]
        .into_iter()
        .chain(places)
        .find(|place| place.index == index)
}
