//! Reads segments in the background, one at a time. This checks the batches that were skipped when the log was opened, and builds missing
//! maps. In a long log, a *bookmark* on disk records how far the check has come, so that the next start continues there.

pub(crate) mod bookmark;
mod scan;

use std::collections::BTreeMap;

use super::format::WalSegmentId;
use super::maps::SegmentOffsetIndex;
use super::options::WalOptions;
use super::{DiskOpId, DiskSpaceState, Wal, WalDiskOpPurpose};
use crate::disk::{DiskBackend, DiskError, DiskIoOp, DiskOpOutcome, SECTOR_BYTES};
use crate::error::FatalStorageError;
use crate::record::WalRecord;
use scan::SegmentVerificationCursor;

/// The bookmark is moved this often while [`WalOptions::short_log_bytes`] are checked.
const BOOKMARKS_PER_SHORT_LOG: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct WalVerificationProgress {
    /// The caller has called [`Wal::verify_in_background`].
    has_begun: bool,
    /// The segments that were skipped and are not checked yet, with their skipped bytes.
    unverified: BTreeMap<u64, u64>,
    /// The sum of these bytes.
    unverified_bytes: u64,
    /// The scan in progress. If it is `None` although its read is in flight, its segment was dropped and the result is ignored.
    scan: Option<SegmentVerificationCursor>,
    /// An operation is in flight, for the scan or for the bookmark.
    is_busy: bool,
    /// The bookmark is moved after this many bytes. `None` for a short log, which has none.
    bookmark_interval: Option<u64>,
    bytes_since_bookmark: u64,
    /// The file of the bookmark may exist.
    has_bookmark: bool,
}

impl WalVerificationProgress {
    /// For a log of which these bytes of these segments were skipped.
    pub(crate) fn open(
        disk: &mut dyn DiskBackend,
        options: &WalOptions,
        mut skipped: BTreeMap<u64, u64>,
        has_bookmark: bool,
    ) -> Result<Self, DiskError> {
        let is_long = skipped.values().sum::<u64>() > options.short_log_bytes;
        if is_long
            && has_bookmark
            && let Some(segment) = bookmark::load(disk, options.owner)?
            && skipped.contains_key(&segment)
        {
            skipped = skipped.split_off(&segment);
        }
        Ok(Self {
            unverified_bytes: skipped.values().sum(),
            unverified: skipped,
            bookmark_interval: is_long.then_some(options.short_log_bytes / BOOKMARKS_PER_SHORT_LOG),
            has_bookmark,
            ..Self::default()
        })
    }

    /// The operation on the bookmark has ended. After a failure, the next start may check some segments again.
    pub(crate) fn bookmark_changed(&mut self) {
        self.is_busy = false;
    }

    /// All segments before this segment are dropped.
    pub(crate) fn drop_before(&mut self, first: u64) {
        while let Some(dropped) = self.unverified.first_entry().filter(|entry| *entry.key() < first) {
            self.unverified_bytes -= dropped.remove();
        }
        if self
            .scan
            .as_ref()
            .is_some_and(|scan| scan.segment_id.sequence < first)
        {
            self.scan = None;
        }
    }

    /// The change of the bookmark that is due. Without a bookmark, the next start begins with the first segment.
    fn next_bookmark(&mut self, owner: u64, may_write: bool) -> Option<DiskIoOp> {
        let Some((&segment, _)) = self.unverified.first_key_value() else {
            return std::mem::take(&mut self.has_bookmark)
                .then_some(DiskIoOp::Remove { file: bookmark::FILE });
        };
        if !may_write || self.bytes_since_bookmark <= self.bookmark_interval? {
            return None;
        }
        self.bytes_since_bookmark = 0;
        self.has_bookmark = true;
        Some(bookmark::store(owner, segment))
    }
}

impl<R: WalRecord> Wal<R> {
    /// Lets [`Wal::next_op`] return [`DiskIoOp::Scan`]s from now on. They check what was skipped when the log was opened, and build the maps
    /// that reads lack. Corruption is [`FatalStorageError`].
    pub fn verify_in_background(&mut self) {
        self.verification.has_begun = true;
    }

    /// The part of the log that was skipped when it was opened, and is not checked yet.
    pub fn unverified_bytes(&self) -> u64 {
        let verification = &self.verification;
        let checked = verification.scan.as_ref().and_then(|scan| {
            let skipped = verification.unverified.get(&scan.segment_id.sequence)?;
            Some(scan.offset.min(*skipped))
        });
        verification.unverified_bytes - checked.unwrap_or(0)
    }

    pub(super) fn next_verification(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if !self.verification.has_begun || self.verification.is_busy {
            return None;
        }
        let may_write = self.disk_space == DiskSpaceState::Available;
        if let Some(op) = self.verification.next_bookmark(self.owner, may_write) {
            self.verification.is_busy = true;
            return Some(self.start_op(WalDiskOpPurpose::ChangeBookmark, op));
        }
        if self.verification.scan.is_none() {
            self.verification.scan = Some(self.next_scan()?);
        }
        let op = self.verification.scan.as_ref()?.next_op();
        self.verification.is_busy = true;
        Some(self.start_op(WalDiskOpPurpose::Verify, op))
    }

    /// The next segment to scan. Segments with missing maps come first, because reads are slow without them.
    fn next_scan(&self) -> Option<SegmentVerificationCursor> {
        let unverified = || self.verification.unverified.keys().next().copied();
        let sequence = self.maps.last_missing().or_else(unverified)?;
        let summaries = &self.compaction.summaries.by_segment;
        let link = summaries.get(&sequence)?.link;
        let current = self.maps.current();
        let end = if sequence == current.segment {
            // The batches in the current map were read when the log was opened, or written since.
            current.begins.unwrap_or((SECTOR_BYTES, link))
        } else {
            let used = self.allocator.segment(sequence).used;
            (used, summaries.get(&(sequence + 1))?.link)
        };
        let owner = self.owner;
        let map = self.maps.is_missing(sequence).then(SegmentOffsetIndex::default);
        Some(SegmentVerificationCursor::new(
            WalSegmentId { owner, sequence },
            link,
            end,
            map,
        ))
    }

    /// Takes the result of a scan's operation.
    pub(super) fn verify(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<(), FatalStorageError> {
        self.verification.is_busy = false;
        let Some(mut scan) = self.verification.scan.take() else {
            return Ok(());
        };
        let data = match result? {
            DiskOpOutcome::Data(data) => data,
            other => unreachable!("expected data, not {other:?}"),
        };
        if !scan.check(&data).map_err(|corruption| self.corrupt(corruption))? {
            self.verification.scan = Some(scan);
            return Ok(());
        }
        let segment = scan.segment_id.sequence;
        let checked = self.verification.unverified.remove(&segment).unwrap_or(0);
        self.verification.unverified_bytes -= checked;
        self.verification.bytes_since_bookmark += checked;
        // If the segment was sealed meanwhile, its later batches are in no map, and it is read again.
        let is_whole =
            segment == self.maps.current().segment || scan.end.0 == self.allocator.segment(segment).used;
        if let Some(map) = scan.map.filter(|_| is_whole) {
            self.maps.built(segment, map);
        }
        Ok(())
    }
}
