//! The options of a log, and the sizes that follow from them.

use super::format::payload_capacity;
use crate::disk::SECTOR_BYTES;

/// The maximum length of a record on disk in bytes: a submission of 1 MiB, up to 136 KiB for the lengths of its operations and headers,
/// its session, and some reserve.
pub const RECORD_BYTES_MAX: usize = (1 << 20) + (192 << 10);
/// The maximum length of a state in bytes.
pub const STATE_BYTES_MAX: usize = 112 << 10;
/// The maximum payload of a batch in bytes; lower for small segments. An [`crate::WalAppend`] up to this length is atomic.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// A log up to this size is verified completely after each start, and at full speed.
pub(crate) const SHORT_LOG_BYTES: u64 = 256 << 20;

/// The maximum size of a segment.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;
/// The minimum size of a segment. The longest record and state fit into a single batch of it.
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// A volume has space for at least this many segments.
const SEGMENTS_PER_VOLUME: u64 = 16;
/// This much space is preallocated after the end of the log.
const FILL_AHEAD_BYTES: u64 = 4 << 20;
/// At most a quarter of a segment is preallocated after the end of the log, so that a small volume is not filled with zeros.
const FILL_AHEADS_PER_SEGMENT: u64 = 4;
/// The reserve is for at most a 32nd of the volume.
const RESERVES_PER_VOLUME: u64 = 32;

/// The segments of a log that is sealed into chunks are this many times shorter than others, because they only wait for compression.
const SEALED_SEGMENTS_PER_SEGMENT: u64 = 4;

/// The size of the segments of a log that is sealed into chunks, on a volume of that size.
pub fn sealed_segment_bytes(volume_bytes: u64) -> u64 {
    let usual = SEGMENT_BYTES_MAX.min(volume_bytes / SEGMENTS_PER_VOLUME);
    let bytes = (usual / SEALED_SEGMENTS_PER_SEGMENT).max(SEGMENT_BYTES_MIN);
    bytes.next_multiple_of(SECTOR_BYTES)
}

/// The options of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalOptions {
    /// The member ID of the owner, which every CRC covers. The log of another owner is rejected.
    pub owner: u64,
    /// The size of new segments, at least 2 MiB. `None`: 64 MiB, or a 16th of the volume if that is less. Existing
    /// segments keep their size.
    pub segment_bytes: Option<u64>,
    /// The space that is preallocated after the end of the log, in four steps; at most a quarter of a segment.
    pub fill_ahead_bytes: u64,
    /// The log keeps space for this many bytes of records, or for a 32nd of the volume if that is less, and uses it only after it has
    /// reported a full disk. 0: it keeps no reserve.
    pub reserved_bytes_max: u64,
    /// The sparse index has an entry for this many bytes of the log. The interval grows if the index reaches its
    /// maximum size.
    pub index_stride_bytes: u64,
    /// For a log that keeps all its records: when it is opened, the caller needs none up to this index. They are skipped as far as
    /// [`Wal::checkpoint`](super::Wal::checkpoint) has allowed it. `None`: the whole log is read, and no checkpoint is written.
    pub skip_through: Option<u64>,
    /// If more than this is skipped, the verification continues where it was before the log was closed.
    pub short_log_bytes: u64,
}

impl WalOptions {
    /// The defaults: segments sized by the volume, 4 MiB preallocated, no reserve, and an index entry for every 64 KiB.
    pub fn new(owner: u64) -> Self {
        Self {
            owner,
            segment_bytes: None,
            fill_ahead_bytes: FILL_AHEAD_BYTES,
            reserved_bytes_max: 0,
            index_stride_bytes: 64 << 10,
            skip_through: None,
            short_log_bytes: SHORT_LOG_BYTES,
        }
    }
}

/// The maximum payload of a batch in a segment of that size.
fn batch_bytes(segment_bytes: u64) -> usize {
    let space = payload_capacity(segment_bytes - SECTOR_BYTES).expect("a segment is longer than its header");
    BATCH_BYTES_MAX.min(space)
}

/// Consistent sizes, all in whole sectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalSizes {
    /// The size of a new segment.
    pub(crate) segment: u64,
    /// The space to preallocate.
    pub(crate) fill_ahead: u64,
    /// The records that the reserve is for; not in whole sectors.
    pub(crate) reserved: u64,
    /// The maximum payload of a batch.
    pub(crate) batch: usize,
}

impl WalSizes {
    /// The sizes with segments of at most that length. A batch fits into the shortest segment, which an earlier start on a smaller volume may
    /// have prepared.
    pub(crate) fn shortened(self, segment_bytes: u64) -> Self {
        let segment = self.segment.min(segment_bytes);
        let fill_ahead = (segment / FILL_AHEADS_PER_SEGMENT).next_multiple_of(SECTOR_BYTES);
        Self {
            segment,
            fill_ahead: self.fill_ahead.min(fill_ahead),
            batch: batch_bytes(SEGMENT_BYTES_MIN),
            ..self
        }
    }

    pub(crate) fn new(options: &WalOptions, volume_bytes: u64) -> Self {
        let sectors = |bytes: u64| bytes / SECTOR_BYTES * SECTOR_BYTES;
        let asked = options
            .segment_bytes
            .unwrap_or(SEGMENT_BYTES_MAX.min(volume_bytes / SEGMENTS_PER_VOLUME));
        let segment_bytes = sectors(asked.max(SEGMENT_BYTES_MIN));

        Self {
            segment: segment_bytes,
            fill_ahead: sectors(
                options
                    .fill_ahead_bytes
                    .min(segment_bytes / FILL_AHEADS_PER_SEGMENT),
            )
            .max(SECTOR_BYTES),
            reserved: options.reserved_bytes_max.min(volume_bytes / RESERVES_PER_VOLUME),
            batch: batch_bytes(segment_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_size_depends_on_the_volume_within_limits() {
        for (volume, segment) in [
            (0, 2 << 20),
            (16 << 20, 2 << 20),
            (256 << 20, 16 << 20),
            (1 << 30, 64 << 20),
            (u64::MAX, 64 << 20),
        ] {
            let sizes = WalSizes::new(&WalOptions::new(1), volume);
            assert_eq!(sizes.segment, segment, "volume of {volume}");
            assert!(sizes.fill_ahead <= segment / 4);
        }
    }

    #[test]
    fn longest_record_and_state_fit_into_the_smallest_segment() {
        let options = WalOptions {
            segment_bytes: Some(1),
            ..WalOptions::new(1)
        };
        assert!(WalSizes::new(&options, 0).batch > RECORD_BYTES_MAX + STATE_BYTES_MAX + 64);
    }
}
