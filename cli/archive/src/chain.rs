//! The pure core of the archiver: it decides which object is written next.
//!
//! The archive of a cluster is a list. The object after operation `n` has the name `n + 1`, whether it is a segment or a gap, and names are
//! created only once. So two archivers never write different successors: the slower of them finds the object of the other, and continues
//! after it. A write whose response was lost looks the same, and is handled in the same way.
//!
//! The list changes its format, and with it the prefix of its names, at the first operation with attributes.

use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use crate::{
    error::ArchiveError,
    names::ArchiveLogObjectName,
    object::{
        ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition, OPERATION_OVERHEAD,
        ReceivedTimeRange, SEGMENT_BYTES,
    },
    segment::{self, ArchivedOperation},
};

/// The end of an archive, and the operations that follow it and are not written yet.
#[derive(Debug)]
pub struct ArchiveSegmentBuilder {
    cluster: u64,
    flush_interval: Duration,
    end: ArchivePosition,
    /// When the end was seen, by the wall clock.
    end_seen: i64,
    waiting: Vec<ArchivedOperation>,
    waiting_bytes: usize,
    /// When the first waiting operation was added.
    waiting_since: Duration,
    /// The cutoffs that the waiting holes obey.
    cutoffs: ExpiryCutoffs,
}

/// An object to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedArchiveLogObject {
    /// Its name.
    pub name: ArchiveLogObjectName,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// The reason why an operation or an object does not continue a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveContinuityError {
    /// The cluster has left out operations.
    #[error("the log continues with operation {found} after operation {last}")]
    Skipped {
        /// The last operation of the chain.
        last: u64,
        /// The operation that came after it.
        found: u64,
    },
    /// The cluster and the archive may both be intact, but have different operations.
    #[error(
        "operation {index} of cluster {cluster:016x} differs from that in the archive: the cluster has lost operations that were archived; \
         archive it to another URL"
    )]
    DivergedHistory {
        /// The cluster that is archived.
        cluster: u64,
        /// An operation with different running hashes.
        index: u64,
    },
    /// The data are the same, and the attributes are not.
    #[error(
        "the attributes of the operations up to {index} do not match their hash, or the archive has others: stop archivers of earlier \
         versions, and if this lasts, run 'raftctl verify'"
    )]
    Attributes {
        /// An operation with different attributes hashes.
        index: u64,
    },
    /// The object belongs under another name.
    #[error("its content does not match its name")]
    Misplaced,
}

impl From<ArchiveContinuityError> for ArchiveError {
    fn from(mismatch: ArchiveContinuityError) -> Self {
        match mismatch {
            // The next session goes back to the first operation that the archive has without its attributes.
            ArchiveContinuityError::Attributes { .. } => Self::temporary(mismatch.to_string()),
            _ => Self::permanent(mismatch.to_string()),
        }
    }
}

impl ArchiveSegmentBuilder {
    /// Continues the archive that ends there, as seen at the time `wall`, in milliseconds.
    pub fn new(cluster: u64, end: ArchivePosition, flush_interval: Duration, wall: i64) -> Self {
        Self {
            cluster,
            flush_interval,
            end,
            end_seen: wall,
            waiting: Vec::new(),
            waiting_bytes: 0,
            waiting_since: Duration::ZERO,
            cutoffs: ExpiryCutoffs::new(),
        }
    }

    /// The cluster that is archived.
    pub fn cluster(&self) -> u64 {
        self.cluster
    }

    /// The last archived operation.
    pub fn end(&self) -> ArchivePosition {
        self.end
    }

    /// Whether the end was seen longer ago than `known`. The archive may end elsewhere by now.
    pub fn is_outdated(&self, wall: i64, known: Duration) -> bool {
        u128::from(wall.abs_diff(self.end_seen)) > known.as_millis()
    }

    /// Notes that the archive still ends there at the time `wall`.
    pub fn confirm_end(&mut self, wall: i64) {
        self.end_seen = wall;
    }

    /// The last operation that was taken from the log or found in the archive.
    pub fn last(&self) -> ArchivePosition {
        self.waiting.last().map_or(self.end, |last| last.position)
    }

    /// Takes the cutoffs that the next holes obey.
    pub fn carry_cutoffs(&mut self, cutoffs: &ExpiryCutoffs) {
        self.cutoffs.merge(cutoffs);
    }

    /// The number of operations in the holes that wait.
    pub fn waiting_expired_operations(&self) -> u64 {
        self.waiting.iter().map(|it| it.expired_operations).sum()
    }

    /// Adds the next operation or hole of the log at the time `now`, which may be that of any monotonic clock. Operations that the archive has
    /// already are ignored.
    pub fn push(
        &mut self,
        mut operation: ArchivedOperation,
        now: Duration,
    ) -> Result<(), ArchiveContinuityError> {
        let last = self.last();
        let position = operation.position;
        if position.index < last.index {
            return Ok(());
        }
        if position.index == last.index {
            return self.compare(position, last);
        }
        operation.trim_hole_through(last.index);
        if operation.first_index() != last.index + 1 {
            return Err(ArchiveContinuityError::Skipped {
                last: last.index,
                found: operation.first_index(),
            });
        }
        self.compare(position, operation.position_after(last))?;
        // A full segment without the end of a submission cannot be right, because no submission is as long as a segment.
        if self.is_full() && self.writable().is_empty() {
            return Err(ArchiveContinuityError::Attributes {
                index: position.index,
            });
        }
        if self.waiting.is_empty() {
            self.waiting_since = now;
        }
        if let Some(previous) = self.waiting.pop_if(|it| it.is_hole() && operation.is_hole()) {
            operation.expired_operations += previous.expired_operations;
            self.waiting_bytes -= previous.weight() + OPERATION_OVERHEAD;
        }
        self.waiting_bytes += operation.weight() + OPERATION_OVERHEAD;
        self.waiting.push(operation);
        Ok(())
    }

    /// The operations of the next segment: whole submissions of one format, unless holes hide all their ends.
    fn writable(&self) -> &[ArchivedOperation] {
        let last_hole = || {
            let full = self.is_full().then_some(&self.waiting)?;
            full.iter().rposition(ArchivedOperation::is_hole)
        };
        let end = match self.plain_count() {
            0 => self
                .waiting
                .iter()
                .rposition(ArchivedOperation::ends_submission)
                .or_else(last_hole)
                .map_or(0, |last| last + 1),
            plain => plain,
        };
        self.waiting.split_at(end).0
    }

    /// Number of the waiting operations without attributes. They precede all others.
    fn plain_count(&self) -> usize {
        self.waiting
            .partition_point(|operation| operation.attributes.is_none())
    }

    /// When the next segment is due; `None` while no whole submission waits.
    pub fn due(&self) -> Option<Duration> {
        if self.writable().is_empty() {
            None
        } else if self.is_full() {
            Some(Duration::ZERO)
        } else {
            Some(self.waiting_since.saturating_add(self.flush_interval))
        }
    }

    /// Whether the next segment has to be written before more operations are taken.
    pub fn is_full(&self) -> bool {
        self.waiting_bytes >= SEGMENT_BYTES
    }

    /// The next segment of the operations that wait, if any, for a cluster that has committed this feature level.
    pub fn segment(&self, level: FeatureLevel) -> Result<Option<EncodedArchiveLogObject>, ArchiveError> {
        let operations = self.writable();
        let Some(last) = operations.last().map(|operation| operation.position) else {
            return Ok(None);
        };
        let bytes =
            if level >= FeatureLevel::CHUNKS || operations.iter().any(ArchivedOperation::has_stored_hashes) {
                segment::encode_with_cutoffs(self.cluster, self.end, operations, &self.cutoffs)
            } else {
                segment::encode(self.cluster, self.end, operations)
            };
        let bytes = bytes.ok_or_else(|| {
            ArchiveError::permanent(format!(
                "operations {} to {} cannot be encoded as a segment: check the log with 'raftctl verify'",
                self.end.index + 1,
                last.index
            ))
        })?;
        Ok(Some(self.object(last, bytes)))
    }

    /// The gap up to the operation `last`, after the log has lost operations that are not in the archive. `None` if that is not after the
    /// end of the archive.
    pub fn gap(&self, last: ArchivePosition, wall: i64) -> Option<EncodedArchiveLogObject> {
        let head = ArchiveObjectHeader::new(
            ArchiveObjectKind::Gap,
            self.cluster,
            self.end,
            last,
            ReceivedTimeRange::at(wall),
            &[],
        );
        (last.index > self.end.index).then(|| self.object(last, head.encode(&[])))
    }

    fn object(&self, last: ArchivePosition, bytes: Vec<u8>) -> EncodedArchiveLogObject {
        EncodedArchiveLogObject {
            name: ArchiveLogObjectName {
                format: ArchiveObjectFormat::of(last),
                first: self.end.index + 1,
            },
            bytes,
        }
    }

    /// Continues after the object that follows the end of the archive at the time `wall`, whichever archiver wrote it. If that has
    /// left out the attributes of operations, these keep waiting.
    pub fn advance(&mut self, head: &ArchiveObjectHeader, wall: i64) -> Result<(), ArchiveContinuityError> {
        if head.cluster != self.cluster
            || head.kind == ArchiveObjectKind::Snapshot
            || head.before.index != self.end.index
        {
            return Err(ArchiveContinuityError::Misplaced);
        }
        self.compare(head.before, self.end)?;
        let mut archived = self
            .waiting
            .partition_point(|operation| operation.position.index <= head.after.index);
        if let Some(operation) = self.waiting.get(archived.wrapping_sub(1))
            && operation.position.index == head.after.index
        {
            let mut position = operation.position;
            if head.format == ArchiveObjectFormat::Plain {
                position.attributes_hash = 0;
            }
            self.compare(position, head.after)?;
        }
        let mut end = head.after;
        if head.format == ArchiveObjectFormat::Plain && self.plain_count() < archived {
            archived = self.plain_count();
            end = self
                .waiting
                .get(archived.wrapping_sub(1))
                .map_or(self.end, |last| last.position);
        }
        for operation in self.waiting.drain(..archived) {
            self.waiting_bytes -= operation.weight() + OPERATION_OVERHEAD;
        }
        if let Some(first) = self.waiting.first_mut() {
            first.trim_hole_through(end.index);
        }
        self.end = end;
        self.end_seen = wall;
        Ok(())
    }

    fn compare(
        &self,
        found: ArchivePosition,
        expected: ArchivePosition,
    ) -> Result<(), ArchiveContinuityError> {
        if found == expected {
            return Ok(());
        }
        if (found.index, found.running_hash) == (expected.index, expected.running_hash) {
            return Err(ArchiveContinuityError::Attributes { index: found.index });
        }
        Err(ArchiveContinuityError::DivergedHistory {
            cluster: self.cluster,
            index: found.index,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::segment::tests::{add_attributes, operations};

    const CLUSTER: u64 = 5;
    const LEVEL: FeatureLevel = FeatureLevel::LATEST;
    const INTERVAL: Duration = Duration::from_mins(1);

    fn chain(end: ArchivePosition, waiting: &[ArchivedOperation]) -> ArchiveSegmentBuilder {
        let mut chain = ArchiveSegmentBuilder::new(CLUSTER, end, INTERVAL, 0);
        for operation in waiting {
            chain.push(operation.clone(), Duration::from_secs(1)).unwrap();
        }
        chain
    }

    fn head(object: &EncodedArchiveLogObject) -> ArchiveObjectHeader {
        ArchiveObjectHeader::decode(&object.bytes).unwrap()
    }

    #[test]
    fn chain_continues_after_any_object_that_took_its_next_name() {
        let start = ArchivePosition::default();
        let log = operations(start, 10, 0);
        let written = |count: usize| head(&chain(start, &log[..count]).segment(LEVEL).unwrap().unwrap());
        let gap = head(&chain(start, &[]).gap(log[6].position, 0).unwrap());
        for (name, found, end, waiting) in [
            ("its own segment, after a lost response", written(5), 5, 0),
            ("a shorter segment", written(3), 3, 2),
            ("a longer segment", written(8), 8, 0),
            ("a gap", gap, 7, 0),
        ] {
            let mut chain = chain(start, &log[..5]);
            chain.advance(&found, 0).unwrap();
            assert_eq!(chain.end(), log[end - 1].position, "{name}");
            assert_eq!(chain.waiting.len(), waiting, "{name}");
            // The log delivers the rest, and repeats operations.
            for operation in &log[3..] {
                chain.push(operation.clone(), Duration::ZERO).unwrap();
            }
            let next = chain.segment(LEVEL).unwrap().unwrap();
            assert_eq!(next.name.first, end as u64 + 1, "{name}");
            assert_eq!(head(&next).after, log[9].position, "{name}");
        }
    }

    #[test]
    fn segments_have_one_format_and_whole_submissions() {
        let start = ArchivePosition::default();
        let plain = operations(start, 20, 0);
        let mut log = plain.clone();
        add_attributes(&mut log, 8);
        let own = head(&chain(start, &log[..14]).segment(LEVEL).unwrap().unwrap());
        assert_eq!(
            (own.format, own.after),
            (ArchiveObjectFormat::Plain, log[6].position)
        );
        // In an archive of version 0.1.0, the object with that name may reach past the first operation with attributes.
        let released = |count: usize| head(&chain(start, &plain[..count]).segment(LEVEL).unwrap().unwrap());
        for found in [own, released(10), released(20)] {
            let mut chain = chain(start, &log[..14]);
            chain.advance(&found, 0).unwrap();
            let next = chain.segment(LEVEL).unwrap().unwrap();
            assert_eq!(
                (next.name.format, next.name.first),
                (ArchiveObjectFormat::Attributes, 8)
            );
            assert_eq!(head(&next).after, log[11].position);
            chain.advance(&head(&next), 0).unwrap();
            assert_eq!((chain.due(), chain.segment(LEVEL).unwrap()), (None, None));
            chain.push(log[14].clone(), Duration::ZERO).unwrap();
            assert_eq!(
                head(&chain.segment(LEVEL).unwrap().unwrap()).after,
                log[14].position
            );
        }
    }

    #[test]
    fn attributes_that_do_not_match_their_hash_are_refused() {
        let plain = operations(ArchivePosition::default(), 2, 0);
        let mut log = plain.clone();
        add_attributes(&mut log, 1);
        let mut changed = log[1].clone();
        changed.attributes.as_mut().unwrap().time.0 += 1;
        for (end, next) in [(&log[0], &changed), (&log[0], &plain[1]), (&plain[0], &log[1])] {
            let taken = chain(end.position, &[]).push(next.clone(), Duration::ZERO);
            assert_eq!(taken, Err(ArchiveContinuityError::Attributes { index: 2 }));
        }
    }

    #[test]
    fn another_history_is_refused() {
        let start = ArchivePosition::default();
        let log = operations(start, 4, 0);
        let mut other = log.clone();
        other[1].data = Bytes::from_static(b"different");
        other[1].position = segment::next_position(other[0].position, other[1].term, &other[1].data);
        let mut archived = chain(start, &log[..2]);
        let ours = head(&archived.segment(LEVEL).unwrap().unwrap());
        let theirs = head(&chain(start, &other[..2]).segment(LEVEL).unwrap().unwrap());
        assert_eq!(
            archived.advance(&theirs, 0),
            Err(ArchiveContinuityError::DivergedHistory {
                cluster: CLUSTER,
                index: 2
            })
        );
        archived.advance(&ours, 0).unwrap();
        assert!(archived.push(other[1].clone(), Duration::ZERO).is_err());
        assert!(archived.push(log[3].clone(), Duration::ZERO).is_err(), "a gap");
        for head in [
            ArchiveObjectHeader { cluster: 6, ..ours },
            ArchiveObjectHeader {
                kind: ArchiveObjectKind::Snapshot,
                ..ours
            },
            ours,
        ] {
            assert_eq!(
                archived.advance(&head, 0),
                Err(ArchiveContinuityError::Misplaced),
                "{head:?}"
            );
        }
        assert_eq!(
            archived.end(),
            log[1].position,
            "a refused object changes nothing"
        );
    }

    #[test]
    fn segment_is_due_after_the_interval_or_once_it_is_full() {
        let mut chain = chain(ArchivePosition::default(), &[]);
        assert_eq!((chain.due(), chain.segment(LEVEL).unwrap()), (None, None));
        let mut last = ArchivePosition::default();
        while !chain.is_full() {
            let data = Bytes::from(vec![7; 1 << 20]);
            last = segment::next_position(last, 1, &data);
            let operation = ArchivedOperation {
                position: last,
                term: 1,
                received: 0,
                data,
                attributes: None,
                is_erased: false,
                expired_operations: 0,
            };
            chain
                .push(operation, Duration::from_secs(10 * last.index))
                .unwrap();
            if last.index == 1 {
                assert_eq!(chain.due(), Some(Duration::from_secs(70)));
            }
        }
        assert_eq!((chain.due(), last.index), (Some(Duration::ZERO), 8));
        let segment = chain.segment(LEVEL).unwrap().unwrap();
        assert!((segment.bytes.len() as u64) < crate::object::OBJECT_BYTES_MAX);
    }

    #[test]
    fn end_is_looked_up_again_after_a_while_or_a_jump_of_the_clock() {
        let mut chain = chain(
            ArchivePosition::default(),
            &operations(ArchivePosition::default(), 1, 0),
        );
        let known = Duration::from_secs(1);
        let is_outdated = |chain: &ArchiveSegmentBuilder, wall| chain.is_outdated(wall, known);
        assert!(!is_outdated(&chain, 1_000) && is_outdated(&chain, 1_001) && is_outdated(&chain, -1_001));
        chain.confirm_end(1_000);
        assert!(!is_outdated(&chain, 2_000));
        let written = head(&chain.segment(LEVEL).unwrap().unwrap());
        chain.advance(&written, 2_000).unwrap();
        assert!(!is_outdated(&chain, 3_000));
    }

    #[test]
    fn gap_ends_after_the_archive() {
        let log = operations(ArchivePosition::default(), 4, 0);
        let chain = chain(log[2].position, &[]);
        assert_eq!(chain.gap(log[2].position, 0), None);
        let gap = head(&chain.gap(log[3].position, 0).unwrap());
        assert_eq!(
            (gap.kind, gap.first(), gap.after),
            (ArchiveObjectKind::Gap, 4, log[3].position)
        );
    }
}
