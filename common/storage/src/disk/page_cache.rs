//! Releases the cached pages of a log that has no readers. They would displace other data, and the next writes can reuse them.

use std::fs::File;
use std::num::NonZeroU64;

/// Pages are released whenever a write crosses a multiple of this size.
const STEP_BYTES: u64 = 1 << 20;
/// After a read, this many written bytes stay cached: the reader is likely to need them.
const KEPT_BYTES: u64 = 8 << 20;
/// The kernel releases only whole groups of pages, which have at most this size.
const GROUP_BYTES: u64 = 2 << 20;

/// Decides which pages are released.
#[derive(Debug, Default)]
pub(super) struct PageCacheEvictor {
    /// The bytes that were written since the last read.
    unread_bytes: u64,
}

impl PageCacheEvictor {
    pub(super) fn read(&mut self) {
        self.unread_bytes = 0;
    }

    /// Takes a write, and returns offset and length of the range to release after its fsync.
    pub(super) fn written(&mut self, offset: u64, bytes: u64) -> Option<(u64, NonZeroU64)> {
        self.unread_bytes = self.unread_bytes.saturating_add(bytes);
        let end = (offset + bytes) / STEP_BYTES * STEP_BYTES;
        if self.unread_bytes <= KEPT_BYTES || end <= offset {
            return None;
        }
        let start = offset / GROUP_BYTES * GROUP_BYTES;
        Some((start, NonZeroU64::new(end - start)?))
    }
}

#[cfg(target_os = "linux")]
pub(super) fn release(file: &File, offset: u64, length: NonZeroU64) {
    // After a failure, the pages merely stay.
    let _ = rustix::fs::fadvise(file, offset, Some(length), rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn release(_: &File, _: u64, _: NonZeroU64) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_released_in_steps_unless_the_log_is_read() {
        let mut cache = PageCacheEvictor::default();
        let mut write = |offset, bytes| {
            cache
                .written(offset, bytes)
                .map(|(at, length)| at..at + length.get())
        };
        assert_eq!(write(0, 8 << 20), None);
        assert_eq!(write(8 << 20, 512), None);
        assert_eq!(write((8 << 20) + 512, 1 << 20), Some(8 << 20..9 << 20));
        cache.read();
        assert_eq!(cache.written((9 << 20) + 512, 4 << 20), None);
    }
}
