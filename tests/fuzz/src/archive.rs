//! Decodes the objects of an archive, their names, and the operations that an archiver receives. A valid value must survive being encoded
//! and decoded again.
//!
//! The whole input is decoded as each of these. It is also the body of a segment in each format, as a fuzzer cannot guess the CRCs of a
//! head.

use bytes::Bytes;
use prost::Message as _;
use raftlog_archive::names;
use raftlog_archive::object::{ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition, ReceivedTimeRange};
use raftlog_archive::segment::{self, ArchivedOperation};
use raftlog_archive::snapshot::NodeSnapshotMetadata;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;

/// The cluster of names and objects.
pub const CLUSTER: u64 = 9;

/// The entry point of this fuzz target.
pub fn archive(data: &[u8]) {
    decoded(&Bytes::copy_from_slice(data));
}

/// Whether the input is valid as any of the types.
pub(crate) fn decoded(bytes: &Bytes) -> bool {
    for attributes_hash in [0, 1] {
        let after = ArchivePosition {
            attributes_hash,
            ..ArchivePosition::at(1_000)
        };
        let head = ArchiveObjectHeader::new(
            ArchiveObjectKind::Segment,
            CLUSTER,
            ArchivePosition::at(0),
            after,
            ReceivedTimeRange::at(0),
            bytes,
        );
        object(&head.encode(bytes).into());
    }
    // A compressed body has to fit the positions in its head, so the input's own head is also used without the CRC of its body.
    if let Ok(head) = ArchiveObjectHeader::decode(bytes) {
        round_trip(&head, bytes.slice(head.format.head_bytes()..));
    }
    let metadata = NodeSnapshotMetadata::decode(bytes).inspect(|metadata| {
        assert_eq!(
            NodeSnapshotMetadata::decode(&metadata.encode()).as_ref(),
            Some(metadata)
        );
    });
    let name = str::from_utf8(bytes)
        .ok()
        .and_then(|name| names::parse(CLUSTER, name));
    let logged = LoggedOperation::decode(bytes.clone()).ok();
    let operation = logged.and_then(|logged| ArchivedOperation::from_logged(logged, 0).ok());
    if let Some(operation) = &operation {
        let again = ArchivedOperation::from_logged(operation.clone().into(), 0);
        assert_eq!(again.ok().as_ref(), Some(operation));
    }
    object(bytes).is_some() || metadata.is_some() || name.is_some() || operation.is_some()
}

fn object(bytes: &Bytes) -> Option<()> {
    let (head, body) = ArchiveObjectHeader::split(bytes).ok()?;
    round_trip(&head, body)
}

fn round_trip(head: &ArchiveObjectHeader, body: Bytes) -> Option<()> {
    let operations = segment::decode(head, body).ok()?;
    let assert_same = |written: Vec<u8>| {
        let again =
            ArchiveObjectHeader::split(&written.into()).and_then(|(head, body)| segment::decode(&head, body));
        assert_eq!(again.ok().as_ref(), Some(&operations));
    };
    // Only a compressed segment can store tombstones and holes.
    if !operations
        .iter()
        .any(|operation| operation.is_erased || operation.is_hole())
    {
        assert_same(segment::encode(head.cluster, head.before, &operations)?);
    }
    let cutoffs = [("jobs/", OperationIndex(head.after.index))]
        .into_iter()
        .collect();
    assert_same(segment::encode_with_cutoffs(
        head.cluster,
        head.before,
        &operations,
        &cutoffs,
    )?);
    Some(())
}
