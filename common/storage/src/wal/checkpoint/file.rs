//! The file `checkpoint`: the state that replaying the log up to a batch would produce. Its table is in the documentation of the crate.

use bytes::{Buf, BufMut, Bytes};

use crate::disk::{DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::StorageOpenError;
use crate::wal::format::{FORMAT_VERSION, WalBatchChainId};
use crate::wal::log_start::WalCompactionPoint;
use crate::wal::segment_summaries::SegmentStartState;
use crate::wal::sparse_index::{SparseIndexEntry, WalBatchPosition};

pub(crate) const FILE: DataFileName = DataFileName::named("checkpoint");
/// Its first bytes.
const MAGIC: [u8; 8] = *b"raftlogc";
/// A longer file is ignored. This is enough for more than a million segments.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// An upper bound on offsets: no segment is that long.
const OFFSET_MAX: u64 = 1 << 40;

/// A batch at which reading can begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WalReplayStartPosition {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    /// The batch before it.
    pub(crate) link: WalBatchChainId,
    /// The last state before it.
    pub(crate) state: Option<Bytes>,
}

/// A segment that a start skips, or the segment in which it begins to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckpointedWalSegment {
    /// The size of the header and the batches.
    pub(crate) used: u64,
    pub(crate) summary: SegmentStartState,
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WalCheckpoint {
    pub(crate) first_index: u64,
    /// Records up to this index are never truncated, and no later record precedes the resume point.
    pub(crate) through: u64,
    /// The sequence of a durable batch by which these records were written. A log that ends before it is corrupt.
    pub(crate) fsynced: u64,
    pub(crate) resume_point: WalReplayStartPosition,
    /// The segments from the first through that of the resume point.
    pub(crate) segments: Vec<CheckpointedWalSegment>,
    pub(crate) stride_bytes: u64,
    /// The sparse index of the records up to `through`.
    pub(crate) entries: Vec<SparseIndexEntry>,
}

impl WalCheckpoint {
    /// Reads the file. Returns `None` if it is missing, corrupt, or belongs to a log with another start. That is no error, because
    /// everything in the file can also be found by reading the log.
    pub(crate) fn load(
        disk: &mut dyn DiskBackend,
        owner: u64,
        log_start: &WalCompactionPoint,
    ) -> Result<Option<Self>, StorageOpenError> {
        let files = match disk.execute(&DiskIoOp::List)? {
            DiskOpOutcome::Files(files) => files,
            other => unreachable!("expected files, not {other:?}"),
        };
        let name = FILE.to_string();
        let mut lengths = files
            .iter()
            .filter(|file| file.name == name)
            .map(|file| file.bytes);
        let length = lengths.find(|&bytes| bytes <= FILE_BYTES_MAX);
        let Some(Ok(length)) = length.map(usize::try_from) else {
            return Ok(None);
        };
        match disk.execute(&DiskIoOp::Read {
            file: FILE,
            offset: 0,
            length,
        }) {
            Ok(DiskOpOutcome::Data(data)) => Ok(Self::decode(&data, owner, log_start)),
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn encode(&self, owner: u64, log_start: &WalCompactionPoint) -> Bytes {
        let mut out = head(owner, log_start);
        let resume_point = &self.resume_point;
        for field in [self.first_index, self.through, self.fsynced, resume_point.offset] {
            out.put_u64_le(field);
        }
        put_before(resume_point.link, resume_point.state.as_ref(), &mut out);
        out.put_u64_le(self.segments.len() as u64);
        for CheckpointedWalSegment { used, summary } in &self.segments {
            out.put_u64_le(*used);
            out.put_u64_le(summary.highest);
            put_before(summary.link, summary.state.as_ref(), &mut out);
        }
        out.put_u64_le(self.stride_bytes);
        for entry in &self.entries {
            for field in [entry.first, entry.at.segment, entry.at.offset, entry.at.sequence] {
                out.put_u64_le(field);
            }
            out.put_u8(u8::from(entry.is_separate));
        }
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out.into()
    }

    pub(crate) fn decode(data: &[u8], owner: u64, log_start: &WalCompactionPoint) -> Option<Self> {
        let (covered, crc) = data.split_last_chunk()?;
        if crc32fast::hash(covered) != u32::from_le_bytes(*crc) {
            return None;
        }
        let from = &mut covered.strip_prefix(head(owner, log_start).as_slice())?;
        let [first_index, through, fsynced, offset] = numbers(from)?;
        let (link, state) = take_before(from)?;
        let [count] = numbers(from)?;
        let mut segments = Vec::new();
        for _ in 0..count {
            let [used, highest] = numbers(from)?;
            let (link, state) = take_before(from)?;
            let summary = SegmentStartState { link, state, highest };
            segments.push(CheckpointedWalSegment { used, summary });
        }
        let [stride_bytes] = numbers(from)?;
        let mut entries = Vec::new();
        while from.has_remaining() {
            let [first, segment, offset, sequence] = numbers(from)?;
            entries.push(SparseIndexEntry {
                first,
                at: WalBatchPosition {
                    segment,
                    offset,
                    sequence,
                },
                is_separate: from.try_get_u8().ok()? != 0,
            });
        }
        let resume_point = WalReplayStartPosition {
            segment: log_start.segment.checked_add(count.checked_sub(1)?)?,
            offset,
            link,
            state,
        };
        let is_consistent = log_start.through < first_index
            && (first_index..u64::MAX).contains(&through)
            && offset < OFFSET_MAX
            && link.sequence < fsynced
            && segments
                .iter()
                .all(|segment| segment.summary.link.sequence <= link.sequence)
            && entries.is_sorted_by_key(|entry| entry.first)
            && entries.is_sorted_by_key(|entry| entry.at.segment);
        is_consistent.then_some(Self {
            first_index,
            through,
            fsynced,
            resume_point,
            segments,
            stride_bytes,
            entries,
        })
    }
}

/// The fields that tie the file to its log.
fn head(owner: u64, log_start: &WalCompactionPoint) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.put_u32_le(FORMAT_VERSION);
    for field in [owner, log_start.through, log_start.segment] {
        out.put_u64_le(field);
    }
    out
}

/// Takes some numbers; `None` if the data end before them.
fn numbers<const N: usize>(from: &mut &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = from.try_get_u64_le().ok()?;
    }
    Some(numbers)
}

/// Appends the link of the batch that precedes a position in the log, and the last state before that position.
fn put_before(link: WalBatchChainId, state: Option<&Bytes>, out: &mut Vec<u8>) {
    out.put_u64_le(link.sequence);
    out.put_u32_le(link.crc);
    out.put_u64_le(state.map_or(0, |state| state.len() as u64 + 1));
    out.put_slice(state.map_or(&[], Bytes::as_ref));
}

fn take_before(from: &mut &[u8]) -> Option<(WalBatchChainId, Option<Bytes>)> {
    let link = WalBatchChainId {
        sequence: from.try_get_u64_le().ok()?,
        crc: from.try_get_u32_le().ok()?,
    };
    let Some(length) = from.try_get_u64_le().ok()?.checked_sub(1) else {
        return Some((link, None));
    };
    let state = from.split_off(..usize::try_from(length).ok()?)?;
    Some((link, Some(Bytes::copy_from_slice(state))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> WalCheckpoint {
        let link = |sequence| WalBatchChainId {
            sequence,
            crc: 0xfeed,
        };
        let segment = |sequence, state: Option<&'static str>| CheckpointedWalSegment {
            used: 4096,
            summary: SegmentStartState {
                link: link(sequence),
                state: state.map(Bytes::from),
                highest: 9,
            },
        };
        WalCheckpoint {
            first_index: 1,
            through: 8,
            fsynced: 12,
            resume_point: WalReplayStartPosition {
                segment: 2,
                offset: 1024,
                link: link(9),
                state: Some(Bytes::from_static(b"a vote")),
            },
            segments: vec![segment(0, None), segment(8, Some(""))],
            stride_bytes: 1 << 16,
            entries: vec![SparseIndexEntry {
                first: 1,
                at: WalBatchPosition {
                    segment: 1,
                    offset: 512,
                    sequence: 1,
                },
                is_separate: true,
            }],
        }
    }

    #[test]
    fn only_an_intact_checkpoint_of_the_same_log_is_decoded() {
        let log_start = WalCompactionPoint::default();
        let bytes = checkpoint().encode(7, &log_start);
        assert_eq!(WalCheckpoint::decode(&bytes, 7, &log_start), Some(checkpoint()));
        assert_eq!(WalCheckpoint::decode(&bytes, 8, &log_start), None);
        let compacted = WalCompactionPoint {
            segment: 2,
            ..WalCompactionPoint::default()
        };
        assert_eq!(WalCheckpoint::decode(&bytes, 7, &compacted), None);
        for at in 0..bytes.len() {
            let mut corrupt = bytes.to_vec();
            corrupt[at] ^= 1;
            assert_eq!(WalCheckpoint::decode(&corrupt, 7, &log_start), None, "byte {at}");
            assert_eq!(
                WalCheckpoint::decode(&bytes[..at], 7, &log_start),
                None,
                "cut at {at}"
            );
        }
    }
}
