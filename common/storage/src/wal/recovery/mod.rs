//! Opens a log: distinguishes data, batches that were never fsynced, and corruption. The rules are in the documentation of
//! the crate.

mod log_reader;
mod segment_files;
mod tail;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftlog_planted::plant;

use super::api::{WalRecoveryReport, WalReplayItem};
use super::checkpoint::{self, WalCheckpoint, WalCheckpointScheduler};
use super::compaction::WalCompaction;
use super::format::WalBatchChainId;
use super::log_start::{self, WalCompactionPoint};
use super::maps::{ActiveSegmentOffsetIndex, SegmentOffsetIndexStore};
use super::options::WalOptions;
use super::segment_allocator::WalSegment;
use super::sparse_index::SparseIndex;
use super::verification::WalVerificationProgress;
use crate::disk::{DataFileName, DiskBackend, DiskIoOp, SECTOR_BYTES};
use crate::error::{StorageOpenError, WalContentRejection};
use crate::record::WalRecord;
use log_reader::WalRecoveryReader;
use segment_files::{BufferedSegmentReader, WalFileListing};
use tail::WalEndPosition;

/// This file exists if a final batch was dropped that had been written; see [`WalRecoveryReport::suspect_tail`].
pub(super) const SUSPECT_TAIL_FILE: DataFileName = DataFileName::named("suspect-tail");

/// The state of an opened log.
#[derive(Debug)]
pub(crate) struct RecoveredWalState {
    pub(crate) link: WalBatchChainId,
    pub(crate) segments: BTreeMap<u64, WalSegment>,
    /// Dropped segments to reuse, with their sizes.
    pub(crate) spares: BTreeMap<u64, u64>,
    /// Segments whose files must not be reused.
    pub(crate) not_reusable: BTreeSet<u64>,
    /// The length of the reserve segment, if it was found.
    pub(crate) reserve_bytes: Option<u64>,
    /// The segment of the last batch; 0 if there is none. At most one segment follows it.
    pub(crate) current: u64,
    pub(crate) sparse_index: SparseIndex,
    pub(crate) compaction: WalCompaction,
    pub(crate) checkpoints: Option<WalCheckpointScheduler>,
    pub(crate) maps: SegmentOffsetIndexStore,
    pub(crate) verification: WalVerificationProgress,
    pub(crate) recovery: WalRecoveryReport,
}

/// Reads the log from its first to its last batch, makes the last batch durable, and removes everything after it.
pub(crate) fn recover<R: WalRecord>(
    disk: &mut dyn DiskBackend,
    options: WalOptions,
    segment_bytes: u64,
    visit: &mut dyn FnMut(WalReplayItem<R>) -> Result<(), WalContentRejection>,
) -> Result<RecoveredWalState, StorageOpenError> {
    let directory = disk.directory();
    let mut files = BufferedSegmentReader {
        disk,
        directory,
        owner: options.owner,
        buffer: Bytes::new(),
        at: None,
    };
    let log_start = WalCompactionPoint::load(files.disk, options.owner)?;
    let checkpoints = options
        .skip_through
        .map(|_| WalCheckpointScheduler::new(segment_bytes));
    let mut reader = WalRecoveryReader::new(options.index_stride_bytes, &log_start, checkpoints, visit);
    let (found, skipped) = read(&mut files, &mut reader, &log_start, options.skip_through)?;
    let WalRecoveryReader {
        link,
        mut segments,
        sparse_index,
        summaries,
        checkpoints,
        mut current_map,
        mut recovery,
        last,
        first,
        fsynced,
        ..
    } = reader;
    let end = WalEndPosition {
        link,
        current: segments.last_key_value().map_or(0, |(sequence, _)| *sequence),
        first,
        reuses_files: log_start != WalCompactionPoint::default(),
    };
    let offset = segments.get(&end.current).map_or(0, |segment| segment.used);
    if current_map.segment != end.current {
        current_map = ActiveSegmentOffsetIndex::at(end.current, offset, link);
    }
    let tail = end.check(&mut files, offset, &found)?;
    recovery.suspect_tail = found.suspect || tail.suspect.is_some();
    plant!(SuspectTailVotes, recovery.suspect_tail = false);
    recovery.dropped_tail = tail.suspect.is_none() && !tail.stale.is_empty();
    if let Some(what) = &tail.suspect {
        files.mark_suspect(what)?;
    }
    // Clears the dropped batch first: it may refer to segments that are removed next. If the start dies in between, the
    // next start would report these segments as missing.
    for (&sequence, &(from, to)) in &tail.stale {
        if sequence <= end.current.max(fsynced.last_segment) {
            files.execute(&DiskIoOp::Fill {
                file: DataFileName::segment(sequence),
                from,
                to,
            })?;
        }
    }
    // Segments to which the last batch refers must remain.
    for &sequence in found
        .segments
        .keys()
        .rev()
        .filter(|&&sequence| sequence > end.current.max(fsynced.last_segment))
    {
        files.execute(&DiskIoOp::Remove {
            file: DataFileName::segment(sequence),
        })?;
    }
    if log_start != WalCompactionPoint::default() {
        // The file may have been renamed without an fsync of the directory.
        files.execute(&WalCompactionPoint::make_durable())?;
    }
    let spares = files.spares(&found)?;
    // This comes after the removal of other files, which may free the space that it needs.
    files.overwrite_in_place(end.current..=end.current.max(fsynced.last_segment))?;
    plant!(NoSyncAfterRecovery, let last = None);
    if let Some((at, bytes)) = last {
        files.rewrite(at, bytes)?;
    }
    recovery.batches = link.sequence;
    recovery.segments = segments.len();
    recovery.bytes = segments.values().map(|segment| segment.used).sum();
    if fsynced.last_segment > end.current {
        let (bytes, _) = found
            .segments
            .get(&fsynced.last_segment)
            .copied()
            .unwrap_or_default();
        segments.insert(
            fsynced.last_segment,
            files.make_durable(fsynced.last_segment, bytes, segment_bytes)?,
        );
    }
    Ok(RecoveredWalState {
        link,
        not_reusable: files.not_overwritten_in_place(segments.keys().copied()),
        segments,
        spares,
        reserve_bytes: found.reserve_bytes,
        current: end.current,
        sparse_index,
        maps: SegmentOffsetIndexStore::new(log_start.segment, current_map, &found.maps),
        compaction: WalCompaction::new(log_start, summaries),
        checkpoints,
        verification: WalVerificationProgress::open(files.disk, &options, skipped, found.has_bookmark)?,
        recovery,
    })
}

/// Reads the batches, from a checkpoint on if there is one that skips no record beyond `skip_through`. Returns the files, and the
/// skipped bytes of each segment.
fn read<R: WalRecord>(
    files: &mut BufferedSegmentReader<'_>,
    reader: &mut WalRecoveryReader<'_, R>,
    log_start: &WalCompactionPoint,
    skip_through: Option<u64>,
) -> Result<(WalFileListing, BTreeMap<u64, u64>), StorageOpenError> {
    let checkpoint = match skip_through {
        Some(through) => WalCheckpoint::load(files.disk, files.owner, log_start)?
            .filter(|checkpoint| checkpoint.through <= through),
        None => None,
    };
    let (first, mut offset, fsynced, source) = match &checkpoint {
        Some(WalCheckpoint {
            resume_point,
            fsynced,
            ..
        }) => (
            resume_point.segment,
            resume_point.offset,
            *fsynced,
            checkpoint::FILE,
        ),
        None => (log_start.segment, SECTOR_BYTES, 0, log_start::FILE),
    };
    let found = files.list(log_start.segment, first)?;
    let skipped = checkpoint
        .map(|checkpoint| reader.skip(files, &found, log_start, checkpoint))
        .transpose()?;
    reader
        .visit_first_state()
        .map_err(|problem| StorageOpenError::Corrupt {
            file: format!("{}/{source}", files.directory),
            offset: 0,
            problem: format!("{problem:#}"),
        })?;

    let begin = offset;
    for (&sequence, &(_, head)) in found.segments.range(first..) {
        if !reader.continues_in(files, &found, sequence, offset)? {
            break;
        }
        let Some(head) = head else {
            return Err(files.corrupt(sequence, 0, "the segment's header is corrupt"));
        };
        reader.read_segment(files, &found, sequence, offset, head)?;
        offset = SECTOR_BYTES;
    }
    let dropped = || {
        format!(
            "the segments before {} were dropped",
            DataFileName::segment(log_start.segment)
        )
    };
    reader.check_end(files, first, begin, log_start.fsynced, dropped)?;
    reader.check_end(files, first, begin, fsynced, || {
        "the checkpoint was written".to_owned()
    })?;
    Ok((found, skipped.unwrap_or_default()))
}
