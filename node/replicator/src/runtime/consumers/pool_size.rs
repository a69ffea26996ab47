//! The size of the pool of open queues.

/// The default, if memory and volume are large enough.
const PLACES_DEFAULT: u64 = 250_000;
/// A queue takes up to 300 bytes, so a full pool stays below a third of the memory.
const MEMORY_BYTES_PER_PLACE: u64 = 1 << 10;
/// A row of about 100 bytes is in the node's log and in several snapshots, so a full pool stays below a quarter of the volume.
const VOLUME_BYTES_PER_PLACE: u64 = 2 << 10;

/// `given` is the value of `--open-queues-max`. `volume_bytes` is 0 if it is unknown.
pub(in crate::runtime) fn pool_size(
    given: Option<u32>,
    memory_limit: Option<u64>,
    volume_bytes: u64,
) -> usize {
    let by_memory = memory_limit.map(|limit| limit / MEMORY_BYTES_PER_PLACE);
    let by_volume = (volume_bytes > 0).then_some(volume_bytes / VOLUME_BYTES_PER_PLACE);
    let affordable = by_memory
        .into_iter()
        .chain(by_volume)
        .fold(PLACES_DEFAULT, u64::min);
    usize::try_from(given.map_or(affordable, u64::from)).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_follows_memory_and_volume() {
        assert_eq!(pool_size(None, None, 0), 250_000);
        assert_eq!(pool_size(None, Some(256 << 20), 1 << 30), 250_000);
        assert_eq!(pool_size(None, Some(64 << 20), 1 << 30), 65_536);
        assert_eq!(pool_size(None, None, 32 << 20), 16_384);
        assert_eq!(pool_size(Some(1_000_000), Some(64 << 20), 32 << 20), 1_000_000);
    }
}
