//! Submissions that wait until the log has space for more uncommitted entries. The core would reject them, and their clients would send
//! them again, which costs most when the node is busiest.
//!
//! Only a leader limits the space. When it steps down, all submissions go to the core, which rejects them.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_time::MonotonicTime;

use crate::grpc::limits::BYTES_MAX;

/// After this time a submission goes to the core in any case. If commits have ceased, its client then learns that nothing was appended.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct QueuedSubmission<T> {
    submission: T,
    bytes: usize,
    /// The end of [`WAIT_MAX`].
    until: MonotonicTime,
}

/// The waiting submissions, in the order of their arrival.
#[derive(Debug)]
pub(super) struct AppendBackpressureQueue<T> {
    queue: VecDeque<QueuedSubmission<T>>,
    bytes: usize,
}

impl<T> Default for AppendBackpressureQueue<T> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<T> AppendBackpressureQueue<T> {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn deadline(&self) -> MonotonicTime {
        self.queue
            .front()
            .map_or(MonotonicTime::NEVER, |first| first.until)
    }

    /// Whether the first submission fits into `space`.
    pub(super) fn fits(&self, space: usize) -> bool {
        self.queue.front().is_some_and(|first| first.bytes <= space)
    }

    pub(super) fn push(&mut self, now: MonotonicTime, submission: T, bytes: usize) {
        self.bytes += bytes;
        self.queue.push_back(QueuedSubmission {
            submission,
            bytes,
            until: now + WAIT_MAX,
        });
    }

    /// Removes the first submission if it fits into `space`, or if it must not wait any longer.
    ///
    /// The held bytes are also checked against [`BYTES_MAX`] here, because requests that open sessions reserve nothing and could otherwise
    /// pile up.
    pub(super) fn pop(&mut self, now: MonotonicTime, space: usize) -> Option<T> {
        let is_due = self.fits(space) || self.deadline() <= now || self.bytes > BYTES_MAX;
        let QueuedSubmission {
            submission, bytes, ..
        } = self.queue.pop_front_if(|_| is_due)?;
        self.bytes -= bytes;
        Some(submission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submissions_wait_in_order_for_space_their_time_or_the_limit() {
        let mut held = AppendBackpressureQueue::default();
        let now = MonotonicTime::default();
        let taken = |held: &mut AppendBackpressureQueue<char>, now, space| -> String {
            std::iter::from_fn(|| held.pop(now, space)).collect()
        };
        for (name, bytes) in [('a', 4), ('b', 5), ('c', 1), ('d', 9)] {
            held.push(now, name, bytes);
        }
        assert_eq!(taken(&mut held, now, 4), "a");
        assert_eq!(taken(&mut held, now, 6), "bc");
        held.push(now + WAIT_MAX / 2, 'e', 9);
        assert_eq!(held.deadline(), now + WAIT_MAX);
        assert_eq!(taken(&mut held, now + WAIT_MAX, 0), "d");
        held.push(now + WAIT_MAX, 'f', BYTES_MAX);
        assert_eq!(taken(&mut held, now + WAIT_MAX, 0), "e");
    }
}
