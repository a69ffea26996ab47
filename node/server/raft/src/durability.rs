//! The hard state, and which writes have reached the disk.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_time::MonotonicTime;
use thiserror::Error;

/// Raft's persistent state other than the log (Raft figure 2), a commit index that speeds up recovery, and a timeout for leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// Highest term seen.
    pub term: Term,
    /// The candidate that this member voted for in `term`.
    pub voted_for: Option<MemberId>,
    /// The commit index when this was written: recovery may apply entries that far without keeping undo records.
    pub commit: LogIndex,
    /// The largest minimum election timeout that a leader has stated. This member ignores candidates for at least that long after it has
    /// heard a leader. The leader's lease relies on that, so the value has to survive a restart.
    pub leader_timeout_min: Duration,
}

/// The bytes are not a hard state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum HardStateDecodeError {
    /// The bytes end too early.
    #[error("cut short")]
    Truncated,
    /// Bytes are left after the end.
    #[error("{0} bytes too long")]
    TrailingBytes(usize),
}

impl HardState {
    /// Appends the encoding: `term u64, voted_for u64 (0: none), commit u64, leader_timeout_min u64 (microseconds)`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.voted_for.map_or(0, MemberId::get));
        out.put_u64_le(self.commit.0);
        out.put_u64_le(u64::try_from(self.leader_timeout_min.as_micros()).unwrap_or(u64::MAX));
    }

    /// Decodes the output of [`HardState::encode`].
    pub fn decode(mut from: Bytes) -> Result<Self, HardStateDecodeError> {
        let mut next = || from.try_get_u64_le().map_err(|_| HardStateDecodeError::Truncated);
        let state = Self {
            term: Term(next()?),
            voted_for: MemberId::new(next()?),
            commit: LogIndex(next()?),
            leader_timeout_min: Duration::from_micros(next()?),
        };
        if from.has_remaining() {
            return Err(HardStateDecodeError::TrailingBytes(from.remaining()));
        }
        Ok(state)
    }
}

/// Number of a write: 1, 2, 3, ... The completion of one write includes all earlier writes.
pub type PersistTicket = u64;

#[derive(Debug, Clone, Copy)]
struct PendingPersist {
    ticket: PersistTicket,
    /// Last index of the log once this write is on disk.
    last: LogIndex,
    since: MonotonicTime,
    /// When the quorum committed all of its entries, though this member's disk had not written them.
    committed_at: Option<MonotonicTime>,
}

/// Writes in the order in which they were submitted, and the part of the log that is on disk.
#[derive(Debug)]
pub struct DurabilityTracker {
    issued: PersistTicket,
    done: PersistTicket,
    pending: VecDeque<PendingPersist>,
    persisted: LogIndex,
    /// When the disk last completed a write.
    completed_at: MonotonicTime,
}

impl DurabilityTracker {
    /// Starts with a log that is on disk through `persisted`.
    pub fn new(persisted: LogIndex) -> Self {
        Self {
            issued: 0,
            done: 0,
            pending: VecDeque::new(),
            persisted,
            completed_at: MonotonicTime::default(),
        }
    }

    /// Last log index on disk, not counting truncated entries.
    pub fn persisted(&self) -> LogIndex {
        self.persisted
    }

    /// The ticket that the next call of [`DurabilityTracker::issue`] returns.
    pub fn next(&self) -> PersistTicket {
        self.issued + 1
    }

    /// Whether that write is on disk.
    pub fn is_done(&self, ticket: PersistTicket) -> bool {
        ticket <= self.done
    }

    /// Records a write that was submitted, after which the log ends at `last`.
    pub fn issue(&mut self, last: LogIndex, now: MonotonicTime) -> PersistTicket {
        self.issued += 1;
        self.pending.push_back(PendingPersist {
            ticket: self.issued,
            last,
            since: now,
            committed_at: None,
        });
        self.issued
    }

    /// Records that a snapshot on disk covers the log through that index.
    pub fn cover_by_snapshot(&mut self, through: LogIndex) {
        self.persisted = self.persisted.max(through);
    }

    /// The ticket of the latest write.
    pub fn last_issued(&self) -> PersistTicket {
        self.issued
    }

    /// The log was truncated: entries from that index on no longer count as persisted.
    pub fn truncate(&mut self, from: LogIndex) {
        let kept = from - 1;
        self.persisted = self.persisted.min(kept);
        for pending in &mut self.pending {
            pending.last = pending.last.min(kept);
        }
    }

    /// All writes through that ticket are on disk.
    pub fn complete(&mut self, through: PersistTicket, now: MonotonicTime) {
        assert!(through <= self.issued, "ticket {through} was never issued");
        self.done = self.done.max(through);
        self.completed_at = now;
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.ticket <= through) {
            self.persisted = self.persisted.max(pending.last);
        }
    }

    /// Since when the disk has pending writes and has completed none. A member whose disk is stalled does not campaign, but a leader does
    /// not step down for that alone: [`DurabilityTracker::committed_unwritten_since`] decides that.
    pub fn waiting_since(&self) -> Option<MonotonicTime> {
        let oldest = self.pending.front()?;
        Some(oldest.since.max(self.completed_at))
    }

    /// Records that the commit index has advanced to `index`. Each pending write that ends at or before `index` keeps the time at which
    /// that first held, which shows how far this disk lags behind those of the quorum.
    pub fn committed(&mut self, index: LogIndex, now: MonotonicTime) {
        let end = self.pending.partition_point(|pending| pending.last <= index);
        let new = self.pending.range_mut(..end).rev();
        new.take_while(|pending| pending.committed_at.is_none())
            .for_each(|pending| pending.committed_at = Some(now));
    }

    /// Since when the entries of the oldest pending write have been committed: the disks of a quorum were faster.
    /// Only such a lag makes a leader step down for a slow disk, because another leader would not help if all disks were slow.
    pub fn committed_unwritten_since(&self) -> Option<MonotonicTime> {
        self.pending.front()?.committed_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_entries_of_a_pending_write_do_not_count() {
        let mut disk = DurabilityTracker::new(LogIndex(0));
        let first = disk.issue(LogIndex(5), MonotonicTime(1));
        disk.truncate(LogIndex(3));
        let second = disk.issue(LogIndex(4), MonotonicTime(2));
        disk.complete(first, MonotonicTime(3));
        assert_eq!(disk.persisted(), LogIndex(2), "entries 3..=5 were truncated");
        assert_eq!(
            disk.waiting_since(),
            Some(MonotonicTime(3)),
            "it has just completed a write"
        );
        disk.complete(second, MonotonicTime(4));
        assert_eq!((disk.persisted(), disk.waiting_since()), (LogIndex(4), None));
    }

    #[test]
    fn pending_write_records_when_its_entries_were_committed() {
        let mut disk = DurabilityTracker::new(LogIndex(0));
        let first = disk.issue(LogIndex(2), MonotonicTime(1));
        let second = disk.issue(LogIndex(4), MonotonicTime(2));
        disk.issue(LogIndex(5), MonotonicTime(3));
        disk.committed(LogIndex(1), MonotonicTime(4));
        assert_eq!(
            disk.committed_unwritten_since(),
            None,
            "only part of the oldest write"
        );
        disk.committed(LogIndex(2), MonotonicTime(5));
        disk.committed(LogIndex(4), MonotonicTime(6));
        assert_eq!(disk.committed_unwritten_since(), Some(MonotonicTime(5)));
        disk.complete(first, MonotonicTime(7));
        assert_eq!(disk.committed_unwritten_since(), Some(MonotonicTime(6)));
        disk.complete(second, MonotonicTime(8));
        assert_eq!(disk.committed_unwritten_since(), None);
    }

    #[test]
    fn hard_state_decodes_to_itself() {
        let state = HardState {
            term: Term(9),
            voted_for: MemberId::new(3),
            commit: LogIndex(8),
            leader_timeout_min: Duration::from_millis(1500),
        };
        let mut bytes = Vec::new();
        state.encode(&mut bytes);
        assert_eq!(HardState::decode(bytes.into()), Ok(state));
    }
}
