//! The progress of a compaction, from the request until the first segments are removed.

use std::collections::VecDeque;

use super::log_start::WalCompactionPoint;
use super::retirement::FirstUnretiredSegment;
use super::segment_summaries::SegmentStartStates;

/// The position of the newest durable batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FsyncedBatchPosition {
    /// 0 before the first segment.
    pub(crate) segment: u64,
    pub(crate) sequence: u64,
}

/// Whether the caller has requested a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CompactionRequestState {
    /// There is no request, or its log start is already being written.
    None,
    /// The log start must be written.
    Pending,
    /// The log start must be written when the disk has space.
    WaitingForSpace,
}

/// The state of compactions. A compaction is requested, written to `log-start`, and durable; then segments are removed.
#[derive(Debug)]
pub(crate) struct WalCompaction {
    pub(crate) summaries: SegmentStartStates,
    log_start: WalCompactionPoint,
    /// Records up to this index are dropped, on disk or not.
    through: u64,
    request: CompactionRequestState,
    writing: Option<WalCompactionPoint>,
    /// New records follow `through`, beyond the last record on disk. They must wait until `log-start` explains the gap.
    gap: bool,
    removals: VecDeque<u64>,
    removing: bool,
}

impl WalCompaction {
    /// The state for a log with this start on disk.
    pub(crate) fn new(log_start: WalCompactionPoint, summaries: SegmentStartStates) -> Self {
        Self {
            through: log_start.through,
            summaries,
            log_start,
            request: CompactionRequestState::None,
            writing: None,
            gap: false,
            removals: VecDeque::new(),
            removing: false,
        }
    }

    /// The start of the log on disk.
    pub(crate) fn log_start(&self) -> &WalCompactionPoint {
        &self.log_start
    }

    /// The index up to which records are dropped.
    pub(crate) fn through(&self) -> u64 {
        self.through
    }

    /// The index to request so that segments before `segment` are dropped which contain no record beyond `through`.
    /// `None` if there are none, or while a compaction is in progress.
    pub(crate) fn droppable(&self, through: u64, segment: u64) -> Option<u64> {
        if self.writing.is_some() || self.request != CompactionRequestState::None {
            return None;
        }
        let highest = self.summaries.droppable(through, segment)?;
        Some(highest.max(self.through))
    }

    /// The caller requests a compaction of a log that ends at `last`.
    pub(crate) fn request(&mut self, through: u64, last: u64) {
        if through > last {
            self.gap = true;
        }
        self.through = self.through.max(through);
        self.request = CompactionRequestState::Pending;
    }

    /// Whether appends must not be written yet.
    pub(crate) fn blocks_appends(&self) -> bool {
        self.gap
    }

    /// The log start to write now. Segments from `first_in_use` on must remain.
    pub(crate) fn next_log_start(
        &mut self,
        fsynced: FsyncedBatchPosition,
        first_in_use: u64,
        fresh: Option<FirstUnretiredSegment>,
    ) -> Option<WalCompactionPoint> {
        if self.writing.is_some() || self.request != CompactionRequestState::Pending {
            return None;
        }
        self.request = CompactionRequestState::None;
        let last = fsynced.segment.min(first_in_use).max(self.log_start.segment);
        let mut segment = self.summaries.first_beyond(self.through, last);
        // The summaries also count truncated records, which must not keep retired segments.
        if let Some(fresh) = fresh.filter(|fresh| fresh.sequence <= last && fresh.after <= self.through) {
            segment = segment.max(fresh.sequence);
        }
        let (link, state) = match self.summaries.by_segment.get(&segment) {
            Some(summary) if segment > self.log_start.segment => (summary.link, summary.state.clone()),
            _ => (self.log_start.link, self.log_start.state.clone()),
        };
        let log_start = WalCompactionPoint {
            through: self.through,
            segment: segment.max(self.log_start.segment),
            link,
            fsynced: fsynced.sequence,
            state,
        };
        if log_start.through == self.log_start.through && log_start.segment == self.log_start.segment {
            return None;
        }
        self.writing = Some(log_start.clone());
        Some(log_start)
    }

    /// The log start is on disk. Returns the first segment of the log.
    pub(crate) fn written(&mut self) -> u64 {
        self.log_start = self.writing.take().expect("a log start was being written");
        if self.log_start.through >= self.through {
            self.gap = false;
        }
        self.summaries.drop_before(self.log_start.segment);
        self.log_start.segment
    }

    /// The disk had no space for the log start. It is written again after [`WalCompaction::retry`].
    pub(crate) fn wait_for_space(&mut self) {
        self.writing = None;
        self.request = CompactionRequestState::WaitingForSpace;
    }

    /// The disk may have space again.
    pub(crate) fn retry(&mut self) {
        if self.request == CompactionRequestState::WaitingForSpace {
            self.request = CompactionRequestState::Pending;
        }
    }

    /// Whether a log start must be written, or is being written.
    pub(crate) fn is_waiting(&self) -> bool {
        self.request != CompactionRequestState::None || self.writing.is_some()
    }

    /// Queues these segments for removal.
    pub(crate) fn remove(&mut self, segments: impl IntoIterator<Item = u64>) {
        self.removals.extend(segments);
    }

    /// The next segment to remove.
    pub(crate) fn next_removal(&mut self) -> Option<u64> {
        if self.removing {
            return None;
        }
        let segment = self.removals.pop_front()?;
        self.removing = true;
        Some(segment)
    }

    /// Whether the file of a dropped segment is yet to be removed.
    pub(crate) fn is_removing(&self) -> bool {
        self.removing || !self.removals.is_empty()
    }

    pub(crate) fn removed(&mut self) {
        self.removing = false;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::wal::format::WalBatchChainId;

    fn link(sequence: u64) -> WalBatchChainId {
        WalBatchChainId {
            sequence,
            crc: u32::try_from(sequence).unwrap(),
        }
    }

    /// Segments 1 to 4 with batches of ten records each. The records of segment 2 were truncated and written again.
    fn compaction() -> WalCompaction {
        let mut summaries = SegmentStartStates::new(&WalCompactionPoint::default());
        for (segment, records) in [(1, 1..=10), (2, 11..=30), (3, 15..=20), (4, 21..=40)] {
            summaries.batch(segment, link(segment - 1));
            summaries.state(format!("state {segment}").as_bytes());
            for index in records {
                summaries.record(index);
            }
        }
        WalCompaction::new(WalCompactionPoint::default(), summaries)
    }

    #[test]
    fn segments_without_later_records_are_dropped() {
        let fsynced = FsyncedBatchPosition {
            segment: 4,
            sequence: 4,
        };
        for (through, fsynced, first_in_use, first) in [
            (9, fsynced, u64::MAX, 1),
            (10, fsynced, u64::MAX, 2),
            (20, fsynced, u64::MAX, 2),
            (30, fsynced, u64::MAX, 4),
            (99, fsynced, u64::MAX, 4),
            (99, fsynced, 3, 3),
            (
                99,
                FsyncedBatchPosition {
                    segment: 2,
                    ..fsynced
                },
                u64::MAX,
                2,
            ),
            (99, FsyncedBatchPosition::default(), u64::MAX, 1),
        ] {
            let mut compaction = compaction();
            compaction.request(through, 40);
            let log_start = compaction.next_log_start(fsynced, first_in_use, None).unwrap();
            let state = (first > 1).then(|| Bytes::from(format!("state {}", first - 1)));
            assert_eq!(
                (log_start.segment, log_start.link, log_start.state),
                (first, link(first - 1), state),
                "through {through}"
            );
            assert_eq!(
                compaction.next_log_start(fsynced, first_in_use, None),
                None,
                "only one log start is written at a time"
            );
            assert_eq!(compaction.written(), first);
            compaction.request(through, 40);
            assert_eq!(
                compaction.next_log_start(fsynced, first_in_use, None),
                None,
                "nothing has changed"
            );
        }
    }

    #[test]
    fn droppable_index_is_the_end_of_a_segment() {
        for (through, before, expected) in [
            (9, 4, None),
            (10, 4, Some(10)),
            (29, 4, Some(10)),
            (30, 4, Some(30)),
            (99, 4, Some(30)),
            (99, 2, Some(10)),
            (99, 1, None),
        ] {
            let compaction = compaction();
            assert_eq!(
                compaction.droppable(through, before),
                expected,
                "through {through}"
            );
        }
        let mut compaction = compaction();
        compaction.request(30, 40);
        assert_eq!(compaction.droppable(99, 4), None, "a compaction is in progress");
    }

    #[test]
    fn segments_with_records_beyond_an_index_are_found() {
        for (index, expected) in [
            (0, &[4, 3, 2, 1][..]),
            (9, &[4, 3, 2, 1]),
            (10, &[4, 3, 2]),
            (30, &[4]),
            (40, &[]),
        ] {
            let compaction = compaction();
            assert!(
                compaction.summaries.beyond(index).eq(expected.iter().copied()),
                "{index}"
            );
        }
    }

    #[test]
    fn appends_after_a_gap_wait_for_the_log_start() {
        let mut compaction = compaction();
        compaction.request(40, 40);
        assert!(!compaction.blocks_appends());
        compaction
            .next_log_start(FsyncedBatchPosition::default(), u64::MAX, None)
            .unwrap();
        compaction.request(50, 40);
        compaction.written();
        assert!(
            compaction.blocks_appends(),
            "the log starts after 40, not after 50"
        );
        compaction
            .next_log_start(FsyncedBatchPosition::default(), u64::MAX, None)
            .unwrap();
        compaction.wait_for_space();
        assert!(compaction.blocks_appends());
        assert_eq!(
            compaction.next_log_start(FsyncedBatchPosition::default(), u64::MAX, None),
            None
        );
        compaction.retry();
        compaction
            .next_log_start(FsyncedBatchPosition::default(), u64::MAX, None)
            .unwrap();
        compaction.written();
        assert!(!compaction.blocks_appends());
    }
}
