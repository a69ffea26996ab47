//! The size of the pool of open queues.

use std::sync::atomic::{AtomicU32, Ordering};

use raftlog_consumer_model::pool::affordable_pool_size;

#[derive(Debug)]
pub(in crate::runtime) struct QueuePoolSize {
    /// The value of `--open-queues-max`.
    given: Option<u32>,
    /// The size for which this replicator has room.
    pub(in crate::runtime) affordable: u32,
    /// The size for which all members have room, as of the node's latest call.
    of_members: AtomicU32,
}

impl QueuePoolSize {
    /// `volume_bytes` is 0 if it is unknown.
    pub(in crate::runtime) fn new(given: Option<u32>, memory_limit: Option<u64>, volume_bytes: u64) -> Self {
        Self {
            given,
            affordable: affordable_pool_size(memory_limit, volume_bytes),
            of_members: AtomicU32::new(u32::MAX),
        }
    }

    pub(in crate::runtime) fn members_afford(&self, size: u32) {
        self.of_members.store(size, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> usize {
        let default = self.affordable.min(self.of_members.load(Ordering::Relaxed));
        self.given.unwrap_or(default) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_follows_memory_and_volume() {
        for (given, memory_limit, volume_bytes, alone, with_members) in [
            (None, None, 0, 250_000, 20_000),
            (None, Some(256 << 20), 1 << 30, 250_000, 20_000),
            (None, Some(64 << 20), 1 << 30, 65_536, 20_000),
            (None, None, 32 << 20, 16_384, 16_384),
            (Some(1_000_000), Some(64 << 20), 32 << 20, 1_000_000, 1_000_000),
        ] {
            let size = QueuePoolSize::new(given, memory_limit, volume_bytes);
            assert_eq!(size.get(), alone);
            size.members_afford(20_000);
            assert_eq!(size.get(), with_members);
        }
    }
}
