//! Finds where an archiver continues. That is before the end of the archive if an archiver of an earlier version has written operations without
//! their attributes: they are archived again.

use crate::{
    contents::ArchiveContents,
    error::ArchiveError,
    names::ArchiveLogObjectName,
    object::ArchivePosition,
    segment::position_at,
    store::{ArchiveStore, REWRITE_REMEDY},
};

/// The last operation that need not be archived again.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ArchiverResumePoint {
    pub(super) after: ArchivePosition,
    /// The object that ends with it, if any.
    pub(super) object: Option<ArchiveLogObjectName>,
}

/// `attributes_from` is the first operation of the cluster with attributes, or 0.
pub(super) async fn find(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    attributes_from: u64,
) -> Result<ArchiverResumePoint, ArchiveError> {
    let Some(&last) = contents.with_attributes.last().or(contents.log.last()) else {
        return Ok(ArchiverResumePoint::default());
    };
    let after = store.end_of(contents.cluster, last).await?;
    if after.attributes_hash != 0 || !(1..=after.index).contains(&attributes_from) {
        let object = Some(last.name);
        return Ok(ArchiverResumePoint { after, object });
    }
    let Some(listed) = contents.containing(attributes_from - 1) else {
        return Ok(ArchiverResumePoint::default());
    };
    let read = store.read_segment(contents.cluster, listed).await;
    let (head, operations) = read.map_err(|error| error.with_advice(REWRITE_REMEDY))?;
    // The object may end earlier, if the next is missing.
    let after = position_at(&head, &operations, attributes_from - 1).unwrap_or(head.after);
    Ok(ArchiverResumePoint { after, object: None })
}
