//! The **pool** of open queues, on which consumers draw beyond their **shares**. It is measured in **places**. A queue takes one place, or
//! more in proportion if its subject is long.

use crate::stored::ROW_BYTES;

/// Maximum size of the rows within a share, so that they fit into one checkpoint.
const SHARE_BYTES: usize = 512 << 10;
/// A queue whose subject has up to this size takes one place.
const PLACE_BYTES: usize = 64;
/// The default size of the pool, if memory and volumes are large enough.
const PLACES_DEFAULT: u32 = 250_000;
/// A queue takes up to 300 bytes, so a full pool stays below a third of the memory.
const MEMORY_BYTES_PER_PLACE: u64 = 1 << 10;
/// A row of about 100 bytes is in the node's log and in several snapshots, so a full pool stays below a quarter of the volume.
const VOLUME_BYTES_PER_PLACE: u64 = 2 << 10;

/// The default size of the pool, as far as one process has room for it. `volume_bytes` is 0 if it is unknown.
pub fn affordable_pool_size(memory_limit: Option<u64>, volume_bytes: u64) -> u32 {
    let by_memory = memory_limit.map(|limit| limit / MEMORY_BYTES_PER_PLACE);
    let by_volume = (volume_bytes > 0).then_some(volume_bytes / VOLUME_BYTES_PER_PLACE);
    let sizes = by_memory.into_iter().chain(by_volume);
    sizes
        .filter_map(|size| u32::try_from(size).ok())
        .fold(PLACES_DEFAULT, u32::min)
}

/// The number of places that one consumer may take of a pool.
pub fn pool_places_per_consumer(pool_size: usize) -> usize {
    pool_size * 4 / 5
}

/// The size of a set of open queues.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueFootprint {
    queues: usize,
    /// Their size in a checkpoint, without errors and waits.
    rows_bytes: usize,
    /// The size of their subjects, of which none counts less than [`PLACE_BYTES`].
    places_bytes: usize,
}

impl QueueFootprint {
    pub(crate) fn with(self, subject: &str) -> Self {
        Self {
            queues: self.queues + 1,
            rows_bytes: self.rows_bytes + ROW_BYTES + subject.len(),
            places_bytes: self.places_bytes + subject.len().max(PLACE_BYTES),
        }
    }

    pub(crate) fn without(self, subject: &str) -> Self {
        Self {
            queues: self.queues - 1,
            rows_bytes: self.rows_bytes - ROW_BYTES - subject.len(),
            places_bytes: self.places_bytes - subject.len().max(PLACE_BYTES),
        }
    }

    /// The number of queues of their average size that fit into a share.
    pub(crate) fn share(self, queues_max: usize) -> usize {
        let by_bytes = (self.queues * SHARE_BYTES).checked_div(self.rows_bytes);
        by_bytes.map_or(queues_max, |count| count.min(queues_max))
    }

    pub(crate) fn fits_share(self, queues_max: usize) -> bool {
        self.queues <= queues_max && self.rows_bytes <= SHARE_BYTES
    }

    pub(crate) fn fits_half_share(self, queues_max: usize) -> bool {
        self.queues <= queues_max / 2 && self.rows_bytes <= SHARE_BYTES / 2
    }

    /// The places that they take in the pool.
    pub(crate) fn places(self, queues_max: usize) -> usize {
        if self.fits_share(queues_max) {
            return 0;
        }
        let beyond = self.queues - self.share(queues_max);
        (beyond * self.places_bytes).div_ceil(self.queues * PLACE_BYTES)
    }
}
