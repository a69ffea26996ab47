//! A cache of limited size for blocks of maps.

use std::collections::{BTreeMap, VecDeque};

/// Values by segment and first record. If they take too much memory, the oldest are removed.
#[derive(Debug)]
pub(super) struct SegmentOffsetIndexCache<V> {
    values: BTreeMap<(u64, u64), V>,
    /// The keys, oldest first, and the memory of their values.
    order: VecDeque<((u64, u64), usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl<V> SegmentOffsetIndexCache<V> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            values: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// The value of this segment with the highest first record up to `index`, and that record.
    pub(super) fn find(&self, segment: u64, index: u64) -> Option<(u64, &V)> {
        let (&(_, first), value) = self.values.range((segment, 0)..=(segment, index)).next_back()?;
        Some((first, value))
    }

    /// Adds a value that takes this much memory, unless there is one.
    pub(super) fn add(&mut self, segment: u64, first: u64, value: V, bytes: usize) {
        let key = (segment, first);
        if self.values.contains_key(&key) {
            return;
        }
        self.bytes += bytes;
        while self.bytes > self.bytes_max
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            self.values.remove(&oldest);
            self.bytes -= bytes;
        }
        self.values.insert(key, value);
        self.order.push_back((key, bytes));
    }

    /// Forgets the values of these segments.
    pub(super) fn forget(&mut self, is_gone: impl Fn(u64) -> bool) {
        self.order.retain(|(key, bytes)| {
            if is_gone(key.0) {
                self.values.remove(key);
                self.bytes -= bytes;
            }
            !is_gone(key.0)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_values_make_room() {
        let mut cache = SegmentOffsetIndexCache::new(10);
        for first in 1..=100 {
            cache.add(1, first, first, 3);
        }
        assert_eq!((cache.find(1, 97), cache.find(1, 98)), (None, Some((98, &98))));
        assert_eq!(cache.find(2, 100), None);
        cache.forget(|segment| segment == 1);
        assert_eq!((cache.bytes, cache.values.len()), (0, 0));
    }
}
