//! Chooses how many of the latest operations are restored for the executors `log`, `none`, `http` and `exec`. These need no restored
//! operation themselves, but clients may want to read them.

use crate::contents::ListedArchiveLogObject;

/// Maximum size of these operations in the log.
const BYTES_MAX: u64 = 256 << 20;
/// They take at most this part of the volume, which node and replicator may share.
const VOLUME_DIVISOR: u64 = 32;
/// The bytes that an entry has in addition to its operation.
const ENTRY_BYTES: u64 = 64;

/// The operation after which the restored log begins: 0, `target`, or the first operation of an object in `log`, which ends with the
/// target and has no gap. The snapshot before the log needs the term of that operation.
/// Without `volume_bytes`, all of `log` is restored.
pub(super) fn begins_after(log: &[ListedArchiveLogObject], target: u64, volume_bytes: Option<u64>) -> u64 {
    let bytes_max = volume_bytes.map_or(u64::MAX, |volume| BYTES_MAX.min(volume / VOLUME_DIVISOR));
    let mut bytes = 0_u64;
    let fitting = log.iter().rev().take_while(|listed| {
        bytes = bytes.saturating_add(listed.bytes);
        let entries = target.saturating_sub(listed.first).saturating_mul(ENTRY_BYTES);
        bytes.saturating_add(entries) <= bytes_max
    });
    match fitting.last() {
        None => target,
        Some(ListedArchiveLogObject { first: 1, .. }) => 0,
        Some(listed) => listed.first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{names::ArchiveLogObjectName, object::ArchiveObjectFormat};

    #[test]
    fn latest_objects_are_restored_as_far_as_they_fit() {
        let log = [1, 11, 21].map(|first| {
            ListedArchiveLogObject::whole(
                ArchiveLogObjectName {
                    format: ArchiveObjectFormat::Plain,
                    first,
                },
                100_000,
            )
        });
        for (bytes_max, expected) in [(99_000, 25), (150_000, 21), (300_000, 11), (310_000, 0)] {
            assert_eq!(begins_after(&log, 25, Some(bytes_max * VOLUME_DIVISOR)), expected);
        }
        assert_eq!(begins_after(&[], 25, Some(u64::MAX)), 25);
        assert_eq!(begins_after(&log, u64::from(u32::MAX), None), 0);
    }
}
