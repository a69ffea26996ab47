//! The size of the **pool** of open queues, in **places**. Consumers draw on it beyond their shares.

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
