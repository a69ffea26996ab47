//! Allocates space for batches in segments, and preallocates it by writing zeros.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::format::FsyncedSegmentLengths;
use crate::disk::SECTOR_BYTES;

/// Maximum number of dropped segments that are kept for reuse. Others are removed.
pub(crate) const SPARES_MAX: usize = 2;
/// Space is preallocated in this many steps.
const FILL_STEPS: u64 = 4;

/// The file of a segment. All sizes are in bytes, and multiples of the sector size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct WalSegment {
    /// The size of the header and the batches.
    pub(crate) used: u64,
    /// The size that is preallocated on disk, counted from the start of the file, so it includes `used`.
    pub(crate) filled: u64,
    /// The maximum size.
    pub(crate) capacity: u64,
}

/// Space for a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalBatchSlot {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    /// The preallocated bytes after `offset`.
    pub(crate) bytes: u64,
}

/// The bytes `from..to` of a segment, which are to be preallocated. Afterwards, `to` is the `filled` size of the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentPreallocation {
    pub(crate) segment: u64,
    pub(crate) method: PreallocationMethod,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// The method of a preallocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PreallocationMethod {
    /// Write zeros to the existing segment.
    Fill,
    /// Create the segment.
    Create,
    /// Rename the dropped segment with this sequence. Its old content serves as well as zeros.
    Reuse(u64),
    /// Rename the reserve segment. The log leaves the current segment early, and a next segment that is still empty is replaced.
    Reserve,
}

/// All segments. Batches are written to the current segment, and the next segment is prepared.
#[derive(Debug)]
pub(crate) struct SegmentAllocator {
    segments: BTreeMap<u64, WalSegment>,
    /// 0 before the first segment.
    current: u64,
    /// Each segment up to the current one, and the used bytes of all segments before it since the log was opened.
    starts: VecDeque<(u64, u64)>,
    /// The preallocated size of all segments.
    filled_bytes: u64,
    segment_bytes: u64,
    fill_ahead_bytes: u64,
    /// The segment of the preallocation in progress.
    in_progress: Option<u64>,
    /// Dropped segments for reuse, with their sizes.
    spares: BTreeMap<u64, u64>,
    /// Segments whose files must not be reused, because their space is not preallocated on a full disk.
    not_reusable: BTreeSet<u64>,
    /// The segments before this one are [retired](super::retirement). The log leaves them as soon as it has another.
    fresh: u64,
}

impl SegmentAllocator {
    /// All `segments` must be durable. Batches are written to `current`, and at most one segment follows it. `spares`
    /// are dropped segments with their sizes.
    pub(crate) fn new(
        segments: BTreeMap<u64, WalSegment>,
        spares: BTreeMap<u64, u64>,
        current: u64,
        segment_bytes: u64,
        fill_ahead_bytes: u64,
    ) -> Self {
        let mut end = 0;
        let starts = segments.range(..=current).map(|(&sequence, segment)| {
            end += segment.used;
            (sequence, end - segment.used)
        });
        Self {
            starts: starts.collect(),
            filled_bytes: segments.values().map(|segment| segment.filled).sum(),
            segments,
            current,
            segment_bytes,
            fill_ahead_bytes,
            in_progress: None,
            spares,
            not_reusable: BTreeSet::new(),
            fresh: 0,
        }
    }

    /// The files of these segments are removed when they are dropped.
    pub(crate) fn never_reuse(&mut self, segments: BTreeSet<u64>) {
        self.not_reusable = segments;
    }

    /// Makes new segments shorter, and lets the existing ones grow no further than that. Returns the longer spares, which must be removed.
    pub(crate) fn shorten(&mut self, segment_bytes: u64, fill_ahead_bytes: u64) -> Vec<u64> {
        self.segment_bytes = segment_bytes;
        self.fill_ahead_bytes = fill_ahead_bytes;
        for (&sequence, segment) in &mut self.segments {
            if segment.capacity > segment_bytes {
                self.not_reusable.insert(sequence);
                if self.in_progress != Some(sequence) {
                    segment.capacity = segment.filled.max(segment_bytes);
                }
            }
        }
        let longer = self.spares.extract_if(.., |_, bytes| *bytes > segment_bytes);
        longer.map(|(sequence, _)| sequence).collect()
    }

    /// Retires all segments, and returns the first that will be a new file; `None` during a preallocation. The caller removes the spares.
    pub(crate) fn retire(&mut self) -> Option<u64> {
        if self.in_progress.is_some() {
            return None;
        }
        self.not_reusable.extend(self.segments.keys());
        self.fresh = self.current + 1 + u64::from(self.has_next());
        Some(self.fresh)
    }

    /// Whether the segment after the current one is prepared.
    pub(crate) fn has_next(&self) -> bool {
        self.segments.contains_key(&(self.current + 1))
    }

    /// Preallocated space for a batch of at least this size, if there is any.
    pub(crate) fn slot(&self, bytes: u64) -> Option<WalBatchSlot> {
        if self.current < self.fresh
            && let Some(slot) = self.slot_in_next(bytes)
        {
            return Some(slot);
        }
        let current = self.segment(self.current);
        if current.used + bytes <= current.filled {
            let bytes = current.filled - current.used;
            return Some(WalBatchSlot {
                segment: self.current,
                offset: current.used,
                bytes,
            });
        }
        if current.used + bytes <= current.capacity {
            return None;
        }
        self.slot_in_next(bytes)
    }

    fn slot_in_next(&self, bytes: u64) -> Option<WalBatchSlot> {
        let next = self.segments.get(&(self.current + 1))?;
        let slot = WalBatchSlot {
            segment: self.current + 1,
            offset: next.used,
            bytes: next.filled - next.used,
        };
        (slot.bytes >= bytes).then_some(slot)
    }

    /// The durable lengths of the segments, for a batch in this segment.
    pub(crate) fn fsynced(&self, segment: u64) -> FsyncedSegmentLengths {
        let (&last_segment, newest) = self
            .segments
            .last_key_value()
            .expect("a batch is in an existing segment");
        FsyncedSegmentLengths {
            segment_bytes: self.segment(segment).filled,
            last_segment,
            last_segment_bytes: newest.filled,
        }
    }

    /// Uses the space for a batch.
    pub(crate) fn take(&mut self, slot: WalBatchSlot, bytes: u64) {
        assert!(bytes <= slot.bytes, "a batch of {bytes} bytes overruns {slot:?}");
        if slot.segment != self.current {
            self.starts.push_back((slot.segment, self.end_of_current()));
            self.current = slot.segment;
        }
        let segment = self
            .segments
            .get_mut(&slot.segment)
            .expect("a slot is in a segment");
        assert_eq!(segment.used, slot.offset, "a slot is the end of its segment");
        segment.used += bytes;
    }

    /// The next preallocation. A batch of at least `bytes` is waiting, or none if `bytes` is 0. Only one preallocation
    /// is in progress at a time.
    pub(crate) fn next_preallocation(&mut self, bytes: u64) -> Option<SegmentPreallocation> {
        if self.in_progress.is_some() {
            return None;
        }
        let preallocation = self.necessary_preallocation(bytes);
        self.in_progress = preallocation.map(|preallocation| preallocation.segment);
        if let Some(PreallocationMethod::Reuse(spare)) =
            preallocation.map(|preallocation| preallocation.method)
        {
            self.spares.remove(&spare);
        }
        preallocation
    }

    /// Makes the reserve segment of this `length` the next segment, if a waiting batch of at least `bytes` fits only there.
    pub(crate) fn use_reserve(&mut self, bytes: u64, length: u64) -> Option<SegmentPreallocation> {
        let segment = self.current + 1;
        // Batches may refer to the length of the next segment, so its file must not shrink.
        let fits = (SECTOR_BYTES + bytes).max(self.segment(segment).filled) <= length;
        if self.in_progress.is_some() || self.slot(bytes).is_some() || !fits {
            return None;
        }
        self.in_progress = Some(segment);
        Some(SegmentPreallocation {
            segment,
            method: PreallocationMethod::Reserve,
            from: 0,
            to: length,
        })
    }

    /// Whether a dropped segment is a spare, or may be the one that a preallocation is renaming.
    pub(crate) fn may_reuse(&self, sequence: u64) -> bool {
        self.in_progress.is_some() || self.spares.contains_key(&sequence)
    }

    /// Takes out the dropped segments that were kept for reuse. They must be removed.
    pub(crate) fn take_spares(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.spares).into_keys().collect()
    }

    /// Whether a preallocation is in progress or necessary.
    pub(crate) fn needs_preallocation(&self, bytes: u64) -> bool {
        self.in_progress.is_some() || self.necessary_preallocation(bytes).is_some()
    }

    fn necessary_preallocation(&self, bytes: u64) -> Option<SegmentPreallocation> {
        self.preallocation_of_current(bytes)
            .or_else(|| self.preallocation_of_next(bytes))
    }

    /// The number of bytes to preallocate at a time. A batch that is queued meanwhile has to wait for them.
    fn step_bytes(&self) -> u64 {
        (self.fill_ahead_bytes / FILL_STEPS / SECTOR_BYTES).max(1) * SECTOR_BYTES
    }

    fn preallocation_of_current(&self, bytes: u64) -> Option<SegmentPreallocation> {
        let segment = self.segment(self.current);
        let fits = segment.used + bytes <= segment.capacity;
        let needed = segment.used + if fits { bytes } else { 0 };
        let goal = needed
            .max(segment.used + self.fill_ahead_bytes)
            .min(segment.capacity);
        let to = self.step(segment.filled, needed, goal, segment.capacity)?;
        Some(SegmentPreallocation {
            segment: self.current,
            method: PreallocationMethod::Fill,
            from: segment.filled,
            to,
        })
    }

    fn preallocation_of_next(&self, bytes: u64) -> Option<SegmentPreallocation> {
        let current = self.segment(self.current);
        let left = if self.current < self.fresh {
            0
        } else {
            current.capacity - current.used
        };
        if left >= bytes && left >= self.fill_ahead_bytes {
            return None;
        }
        let sequence = self.current + 1;
        let next = self.segments.get(&sequence);
        let filled = next.map_or(SECTOR_BYTES, |next| next.filled);
        let capacity = next.map_or(self.segment_bytes, |next| next.capacity);
        let needed = SECTOR_BYTES + if left < bytes { bytes } else { 0 };
        let ahead = self.fill_ahead_bytes.saturating_sub(left);
        let goal = needed.max(SECTOR_BYTES + ahead).min(capacity);
        let step = self.step(filled, needed, goal, capacity);
        let spare = self.spares.last_key_value().filter(|_| next.is_none());
        if let Some((&spare, &bytes)) = spare {
            return Some(SegmentPreallocation {
                segment: sequence,
                method: PreallocationMethod::Reuse(spare),
                from: 0,
                to: bytes,
            });
        }
        match next {
            None => {
                let to = step.unwrap_or((filled + self.step_bytes()).min(capacity));
                Some(SegmentPreallocation {
                    segment: sequence,
                    method: PreallocationMethod::Create,
                    from: 0,
                    to,
                })
            }
            Some(_) => Some(SegmentPreallocation {
                segment: sequence,
                method: PreallocationMethod::Fill,
                from: filled,
                to: step?,
            }),
        }
    }

    /// The end of the next preallocation on the way to `goal`. `None` if `needed` is already preallocated and the goal
    /// is less than a step away.
    fn step(&self, filled: u64, needed: u64, goal: u64, capacity: u64) -> Option<u64> {
        let away = goal.saturating_sub(filled);
        let last = goal == capacity && away > 0;
        let is_due = filled < needed || away >= self.step_bytes() || last;
        is_due.then(|| (filled + self.step_bytes()).max(needed).min(capacity))
    }

    /// The disk had no space for a preallocation.
    pub(crate) fn preallocation_failed(&mut self, preallocation: SegmentPreallocation) {
        self.in_progress = None;
        if let PreallocationMethod::Reuse(spare) = preallocation.method {
            self.spares.insert(spare, preallocation.to);
        }
    }

    /// A preallocation has succeeded.
    pub(crate) fn preallocated(&mut self, preallocation: SegmentPreallocation) {
        self.in_progress = None;
        if preallocation.method == PreallocationMethod::Reserve {
            let replaced = self.segments.remove(&preallocation.segment);
            self.filled_bytes -= replaced.map_or(0, |segment| segment.filled);
            if let Some(current) = self.segments.get_mut(&self.current) {
                current.capacity = current.filled;
            }
        }
        let fresh = WalSegment {
            used: SECTOR_BYTES,
            filled: 0,
            capacity: self.capacity(preallocation),
        };
        let segment = self.segments.entry(preallocation.segment).or_insert(fresh);
        self.filled_bytes -= segment.filled;
        segment.filled = preallocation.to;
        self.filled_bytes += preallocation.to;
    }

    /// The maximum size of a new segment. A reused segment may be larger than new segments are today.
    pub(crate) fn capacity(&self, preallocation: SegmentPreallocation) -> u64 {
        self.segment_bytes.max(preallocation.to)
    }

    /// Drops all segments before `first`. A few are kept for reuse. Returns the others, which must be removed.
    pub(crate) fn drop_before(&mut self, first: u64) -> Vec<u64> {
        let kept = self.segments.split_off(&first);
        let dropped = std::mem::replace(&mut self.segments, kept);
        while self
            .starts
            .pop_front_if(|(sequence, _)| *sequence < first)
            .is_some()
        {}
        let mut removed = Vec::new();
        for (sequence, segment) in dropped {
            self.filled_bytes -= segment.filled;
            if self.not_reusable.remove(&sequence) {
                removed.push(sequence);
            } else {
                self.spares.insert(sequence, segment.filled);
            }
        }
        let surplus = self.spares.len().saturating_sub(SPARES_MAX);
        let surplus = std::iter::from_fn(|| self.spares.pop_first()).take(surplus);
        removed.extend(surplus.map(|(sequence, _)| sequence));
        removed
    }

    /// The first segment that is being written or may be written.
    pub(crate) fn first_in_use(&self) -> u64 {
        self.in_progress
            .map_or(self.current, |segment| segment.min(self.current))
    }

    /// The current segment; 0 before the first segment.
    pub(crate) fn current(&self) -> u64 {
        self.current
    }

    /// A segment; an empty segment if it does not exist.
    pub(crate) fn segment(&self, sequence: u64) -> WalSegment {
        self.segments.get(&sequence).copied().unwrap_or_default()
    }

    /// The last segment that contains at least this many bytes of the log together with the segments after it; 0 if the
    /// log is shorter.
    pub(crate) fn kept_from(&self, bytes: u64) -> u64 {
        let next = self.segments.get(&(self.current + 1));
        if next.is_some_and(|next| next.used >= bytes) {
            return self.current + 1;
        }
        let end = self.end();
        let count = self.starts.partition_point(|(_, start)| end - start >= bytes);
        let found = count.checked_sub(1).and_then(|last| self.starts.get(last));
        found.map_or(0, |(sequence, _)| *sequence)
    }

    /// The size of the log from this position on.
    pub(crate) fn bytes_from(&self, segment: u64, offset: u64) -> u64 {
        let before = self.starts.partition_point(|(sequence, _)| *sequence < segment);
        let start = self
            .starts
            .get(before)
            .map_or(self.end_of_current(), |(_, start)| *start);
        (self.end() - start).saturating_sub(offset)
    }

    /// The end of the current segment, counted like `starts`.
    fn end_of_current(&self) -> u64 {
        self.starts.back().map_or(0, |(_, start)| *start) + self.segment(self.current).used
    }

    /// Like [`Self::end_of_current`], but with the header of the next segment, if that is prepared.
    fn end(&self) -> u64 {
        self.end_of_current() + self.segment(self.current + 1).used
    }

    /// The size of a new segment.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// The number of segments.
    pub(crate) fn count(&self) -> usize {
        self.segments.len()
    }

    /// The total size of all files.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.filled_bytes + self.spares.values().sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 64 * 512;
    const AHEAD: u64 = 8 * 512;

    fn allocator() -> SegmentAllocator {
        SegmentAllocator::new(BTreeMap::new(), BTreeMap::new(), 0, CAPACITY, AHEAD)
    }

    fn fill(allocator: &mut SegmentAllocator, bytes: u64) -> SegmentPreallocation {
        let preallocation = allocator
            .next_preallocation(bytes)
            .expect("a preallocation is necessary");
        assert_eq!(
            allocator.next_preallocation(bytes),
            None,
            "only one preallocation is in progress at a time"
        );
        allocator.preallocated(preallocation);
        preallocation
    }

    #[test]
    fn first_segment_is_created_before_a_batch_waits() {
        let mut allocator = allocator();
        let step = AHEAD / FILL_STEPS;
        let create = SegmentPreallocation {
            segment: 1,
            method: PreallocationMethod::Create,
            from: 0,
            to: 512 + step,
        };
        assert_eq!((allocator.slot(512), fill(&mut allocator, 0)), (None, create));
        assert_eq!(
            allocator.slot(512),
            Some(WalBatchSlot {
                segment: 1,
                offset: 512,
                bytes: step
            })
        );
        for _ in 1..FILL_STEPS {
            fill(&mut allocator, 0);
        }
        assert_eq!(allocator.next_preallocation(0), None);
        assert_eq!(
            allocator.slot(512),
            Some(WalBatchSlot {
                segment: 1,
                offset: 512,
                bytes: AHEAD
            })
        );
    }

    #[test]
    fn space_is_preallocated_before_it_is_needed() {
        let mut allocator = allocator();
        let mut waits = 0;
        for _ in 0..1000 {
            match allocator.slot(512) {
                Some(slot) => allocator.take(slot, 512),
                None => waits += 1,
            }
            if let Some(preallocation) = allocator.next_preallocation(512) {
                allocator.preallocated(preallocation);
            }
        }
        assert_eq!(waits, 1, "only before the first segment existed");
        assert!(allocator.count() >= 1000 / 64);
    }

    #[test]
    fn batch_that_does_not_fit_goes_to_the_next_segment() {
        let mut allocator = allocator();
        fill(&mut allocator, 0);
        let large = CAPACITY - 512;
        while allocator.slot(large).is_none() {
            fill(&mut allocator, large);
        }
        let slot = allocator.slot(large).unwrap();
        assert_eq!(
            (slot.segment, slot.offset),
            (1, 512),
            "it fits into the first segment"
        );
        allocator.take(slot, 1024);
        while allocator.slot(large).is_none() {
            fill(&mut allocator, large);
        }
        assert_eq!(allocator.slot(large).unwrap().segment, 2);
        assert_eq!(
            allocator.next_preallocation(large),
            None,
            "the first segment is preallocated completely, the second as far as needed"
        );
    }

    #[test]
    fn failed_preallocation_is_repeated() {
        let mut allocator = allocator();
        let preallocation = allocator.next_preallocation(512).unwrap();
        allocator.preallocation_failed(preallocation);
        assert_eq!(
            (allocator.slot(512), allocator.next_preallocation(512)),
            (None, Some(preallocation))
        );
    }

    #[test]
    fn dropped_segments_are_reused() {
        let mut allocator = allocator();
        let mut reused = Vec::new();
        for _ in 0..2000 {
            if let Some(slot) = allocator.slot(512) {
                allocator.take(slot, 512);
            }
            if let Some(preallocation) = allocator.next_preallocation(512) {
                if let PreallocationMethod::Reuse(spare) = preallocation.method {
                    reused.push((spare, preallocation.segment));
                }
                allocator.preallocated(preallocation);
            }
            let removed = allocator.drop_before(allocator.first_in_use());
            assert!(
                removed.is_empty(),
                "a dropped segment is reused before the next is dropped"
            );
        }
        assert!(reused.len() > 20 && reused.iter().all(|(spare, segment)| spare + 2 == *segment));
        assert!(allocator.disk_bytes() <= 3 * CAPACITY);
    }

    fn six_full_segments() -> SegmentAllocator {
        let whole = WalSegment {
            used: CAPACITY,
            filled: CAPACITY,
            capacity: CAPACITY,
        };
        let segments = (1..=6).map(|sequence| (sequence, whole)).collect();
        SegmentAllocator::new(segments, BTreeMap::new(), 6, CAPACITY, AHEAD)
    }

    #[test]
    fn sizes_are_the_sums_of_the_segments() {
        let mut allocator = six_full_segments();
        for step in 0..500 {
            match allocator.slot(1024) {
                Some(slot) => allocator.take(slot, 1024),
                None => drop(fill(&mut allocator, 1024)),
            }
            allocator.drop_before(step / 60);
            for &sequence in allocator.segments.keys() {
                let bytes: u64 = allocator.segments.range(sequence..).map(|(_, it)| it.used).sum();
                assert_eq!(allocator.bytes_from(sequence, 0), bytes);
                assert_eq!(allocator.kept_from(bytes), sequence);
                assert!(allocator.kept_from(bytes + 1) < sequence);
            }
        }
    }

    #[test]
    fn segments_that_are_not_reusable_are_removed() {
        let mut allocator = six_full_segments();
        allocator.never_reuse(BTreeSet::from([4, 5]));
        assert_eq!(allocator.drop_before(6), [4, 5, 1]);
    }

    #[test]
    fn number_of_dropped_segments_is_limited() {
        let mut allocator = six_full_segments();
        assert_eq!(allocator.drop_before(6), [1, 2, 3]);
        assert_eq!(allocator.disk_bytes(), 3 * CAPACITY);
        let preallocation = allocator.next_preallocation(512).unwrap();
        assert_eq!(
            (preallocation.segment, preallocation.method, preallocation.to),
            (7, PreallocationMethod::Reuse(5), CAPACITY)
        );
        allocator.preallocation_failed(preallocation);
        assert_eq!(
            allocator.next_preallocation(512),
            Some(preallocation),
            "the dropped segment is still available after the failure"
        );
    }
}
