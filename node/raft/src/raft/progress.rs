//! The leader's view of one follower: match index, next index, and entries in flight.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_time::Time;

use super::health::EXECUTION_FAILS_MAX;
use crate::feature::{FeatureLevel, Supports};
use crate::ids::{LogIndex, OperationIndex};
use crate::log::{Base, Log, State};
use crate::message::{LogPosition, READS_MAX, ReadAnswer};

/// Entries in flight to a follower whose connection keeps breaking are not limited to less than this many bytes.
const WINDOW_BYTES_MIN: usize = 64 << 10;

/// The leader's progress record of one follower.
///
/// It is in one of the states of etcd's raft: `StateReplicate` if `pipelining`, otherwise `StateProbe`, or
/// `StateSnapshot` if it [needs a snapshot](Self::needs_snapshot).
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Progress {
    /// Match index: the follower's log equals the leader's up to here, and is on disk.
    ///
    /// It goes back only when the connection breaks, because the follower may have lost its disk meanwhile. `match_index < next_index`,
    /// except while the follower needs a snapshot.
    pub match_index: LogIndex,
    /// Send time of the latest round that it acknowledged.
    pub acknowledged_at: Time,
    /// Feature levels that it supports, once it has responded to this leader.
    pub supports: Option<Supports>,
    /// The highest feature level that its replicator supports, while that is connected.
    pub replicator_level: Option<FeatureLevel>,
    /// Set if it has reported that it keeps its whole log, which begins after this entry.
    pub history_after: Option<LogIndex>,
    /// The [request for a snapshot](crate::message::AppendEntriesResponse::wants_snapshot) in its last response.
    pub wants_snapshot: Option<LogIndex>,
    /// The size of its reserve for a full disk, if it has reported one.
    pub(super) reserved_bytes: Option<usize>,
    /// Whether it reported that its replicator cannot execute operations.
    pub execution_fails: bool,
    /// When it reported that last.
    execution_failed_at: Option<Time>,
    /// Whether that was so short ago that its replicator may fail again soon.
    execution_failed_lately: bool,
    /// Next index: the first entry to send next. `start < next_index <= last + 1`, where the log on disk begins after `start`, because a
    /// message contains the term of the entry before it.
    ///
    /// While pipelining, it moves past each batch when that is sent. While probing, only a response moves it.
    pub(super) next_index: LogIndex,
    /// The last entry that was sent, or read from disk because it precedes `next_index`. The log forgets the terms before its base.
    pub(super) previous: Base,
    /// Whether the logs are known to match before `next_index`, so that batches can be sent without waiting for responses.
    pub(super) pipelining: bool,
    pub(super) acknowledged_round: u64,
    /// The commit index in the last message: at most that of the leader.
    pub(super) commit_sent: LogIndex,
    /// Until then, a later commit index gets no message of its own.
    pub(super) next_commit_notice: Time,
    /// Whether it reported that clients watch its replicator.
    pub(super) is_watched: bool,
    /// Whether the last commit was reached without it.
    pub(super) is_outside_quorum: bool,
    /// Until then, further entries may wait.
    pub(super) next_entries: Time,
    /// Whether entries wait.
    entries_wait: bool,
    /// Whether entries for it are being read from the leader's disk.
    pub(super) reading: bool,
    /// A message that the next flush sends even without entries.
    pub(super) pending_send: PendingSend,
    pub(super) read_answers: Vec<ReadAnswer>,
    /// Always `None` while pipelining.
    snapshot: SnapshotNeed,
    /// Whether a snapshot that it requested, without lacking entries, was sent since the last heartbeat.
    requested_snapshot_sent: bool,
    /// Batches that are sent and not on its disk yet: all end after `match_index` and before `next_index`. Empty unless pipelining.
    in_flight: VecDeque<Batch>,
    /// Their sum.
    in_flight_bytes: usize,
    /// Limit on the bytes in flight besides that of the configuration. A slow link may break before a large batch has
    /// passed, and each time the batch would have to be sent from its beginning.
    window_bytes: usize,
    /// Whether a probe with entries was sent. Until there is a response, further probes have none.
    has_probed: bool,
    catch_up: CatchUp,
}

/// Catch-up of a new follower in rounds (thesis 4.2.1). Each round covers the entries that the leader holds when the
/// round begins. The follower has caught up once a round takes less than an election timeout.
#[derive(Debug, Clone, Copy, Default)]
struct CatchUp {
    /// The current round: its last index and its start.
    round: Option<(LogIndex, Time)>,
    caught_up: bool,
}

/// Whether it lacks entries that the leader has compacted, so that it needs a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotNeed {
    None,
    /// It needs a snapshot, and gets heartbeats without entries.
    Needed,
    /// It needs a snapshot, which was sent since the last heartbeat.
    Sent,
}

/// A message to send even without entries. Each kind includes the previous kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum PendingSend {
    #[default]
    Nothing,
    /// Any message, so that the follower responds to its round.
    Round,
    /// The periodic heartbeat.
    Heartbeat,
}

#[derive(Debug, Clone, Copy)]
struct Batch {
    last: LogIndex,
    bytes: usize,
}

impl Progress {
    /// A new follower. The leader assumes that it responded just now and holds the whole log.
    pub(super) fn new(last: LogIndex, now: Time) -> Self {
        Self {
            match_index: LogIndex(0),
            acknowledged_at: now,
            supports: None,
            replicator_level: None,
            history_after: None,
            wants_snapshot: None,
            reserved_bytes: None,
            execution_fails: false,
            execution_failed_at: None,
            execution_failed_lately: false,
            next_index: last + 1,
            previous: Base::default(),
            pipelining: true,
            acknowledged_round: 0,
            commit_sent: LogIndex(0),
            next_commit_notice: now,
            is_watched: false,
            is_outside_quorum: false,
            next_entries: now,
            entries_wait: false,
            reading: false,
            pending_send: PendingSend::Heartbeat,
            read_answers: Vec::new(),
            snapshot: SnapshotNeed::None,
            requested_snapshot_sent: false,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            window_bytes: usize::MAX,
            has_probed: false,
            catch_up: CatchUp::default(),
        }
    }

    /// Checks what the comments of the fields state.
    pub(super) fn assert_invariants(&self, log: &Log<impl State>, start: LogIndex) {
        let matched = self.match_index;
        let next = self.next_index;
        let last = log.last().index;
        assert!(
            start < next && next <= last + 1,
            "next index {next} follows an entry from {start} to {last}"
        );
        assert!(
            matched <= last,
            "match index {matched} is within the log, which ends at {last}"
        );
        assert!(
            matched < next || self.needs_snapshot(),
            "next index {next} is after match index {matched}"
        );
        assert!(
            self.commit_sent <= log.committed(),
            "only a reached commit index is sent"
        );
        assert!(
            !(self.pipelining && self.needs_snapshot()),
            "no entries are sent in place of a snapshot"
        );
        if let Some((oldest, newest)) = self.in_flight.front().zip(self.in_flight.back()) {
            assert!(self.pipelining, "a probe does not count as in flight");
            assert!(
                matched < oldest.last && newest.last < next,
                "batches in flight end between {matched} and {next}"
            );
        } else {
            assert_eq!(self.in_flight_bytes, 0, "bytes in flight belong to a batch");
        }
    }

    /// It gets entries only after this entry: the leader's `base`, or the `start` of the leader's log on disk.
    pub(super) fn floor(&self, base: LogIndex, start: LogIndex) -> LogIndex {
        if self.history_after.is_some() { start } else { base }
    }

    /// The entry before the next index, with its running hash if that is in memory. `None` if it has to be read from disk.
    pub(super) fn before_next(
        &self,
        log: &Log<impl State>,
        start: &Base,
    ) -> Option<(LogPosition, Option<u64>)> {
        let index = self.next_index - 1;
        if let Some(term) = log.term_at(index) {
            return Some((LogPosition { index, term }, log.running_hash_at(index)));
        }
        let known = [&self.previous, start]
            .into_iter()
            .find(|known| known.position.index == index)?;
        Some((known.position, Some(known.running_hash)))
    }

    /// Whether it responded to this leader within that time.
    pub fn is_responsive(&self, now: Time, within: Duration) -> bool {
        self.has_answered() && now < self.acknowledged_at + within
    }

    /// Whether it has ever responded to this leader.
    pub fn has_answered(&self) -> bool {
        self.acknowledged_round > 0
    }

    /// Whether it holds the leader's log, except for entries appended within that time (thesis 4.2.1).
    pub fn is_caught_up(&self, now: Time, within: Duration) -> bool {
        let CatchUp { round, caught_up } = self.catch_up;
        caught_up && round.is_none_or(|(_, since)| now - since <= within)
    }

    /// Whether it would execute operations as leader, as far as it has reported: it keeps up with the log, and its replicator
    /// has not failed for a while. If all replicators share a slow endpoint, each works for moments, and leadership would
    /// follow.
    pub(super) fn can_execute(&self) -> bool {
        self.catch_up.caught_up && !self.execution_failed_lately
    }

    /// It reports whether its replicator fails to execute.
    pub(super) fn report_execution(&mut self, fails: bool, now: Time) {
        if fails {
            self.execution_failed_at = Some(now);
        }
        self.execution_fails = fails;
        self.execution_failed_lately = self
            .execution_failed_at
            .is_some_and(|failed_at| now < failed_at + EXECUTION_FAILS_MAX);
    }

    /// Updates the catch-up round after a response; the leader's log ends at `last`.
    pub(super) fn update_catch_up(&mut self, last: LogIndex, now: Time, within: Duration) {
        let CatchUp { round, caught_up } = &mut self.catch_up;
        match *round {
            Some((end, _)) if self.match_index < end => return,
            Some((_, since)) => *caught_up = now - since <= within,
            None => *caught_up |= self.match_index == last,
        }
        *round = (self.match_index < last).then_some((last, now));
    }

    /// Whether it lacks entries that the leader has compacted, so that it needs a snapshot.
    pub fn needs_snapshot(&self) -> bool {
        self.snapshot != SnapshotNeed::None
    }

    /// Weight of the entries in flight.
    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    /// Bytes of entries that may still be sent before a response.
    pub(super) fn in_flight_capacity(&self, bytes_max: usize) -> usize {
        bytes_max
            .min(self.window_bytes)
            .saturating_sub(self.in_flight_bytes)
    }

    /// Whether a message may contain entries; `due` if it is sent even without.
    pub(super) fn may_send_entries(&self, due: bool) -> bool {
        (self.pipelining || due && !self.has_probed) && !self.reading && !self.needs_snapshot()
    }

    /// Decides whether new entries wait. While faster members commit them, this follower needs a single message and fsync for all of
    /// them. It joins the quorum again once it acknowledges an entry before its commit.
    pub(super) fn delay_entries(&mut self, log: &Log<impl State>, now: Time) -> bool {
        let has_message = self.pending_send != PendingSend::Nothing || !self.read_answers.is_empty();
        self.entries_wait = self.is_outside_quorum
            && self.pipelining
            && !has_message
            && now < self.next_entries.min(self.next_commit_notice)
            // A follower that catches up from disk gets large messages anyway.
            && log.entry(self.next_index).is_some();
        self.entries_wait
    }

    /// When a message is due that carries this commit index, or delayed entries.
    pub(super) fn commit_notice_due(&self, commit: LogIndex) -> Time {
        if self.entries_wait {
            self.next_entries.min(self.next_commit_notice)
        } else if self.pipelining && self.commit_sent < commit {
            self.next_commit_notice
        } else {
            Time::NEVER
        }
    }

    /// The next flush sends a message, to get its round acknowledged.
    pub(super) fn request_round(&mut self) {
        self.pending_send = self.pending_send.max(PendingSend::Round);
    }

    /// The next flush sends a heartbeat.
    pub(super) fn request_heartbeat(&mut self) {
        self.pending_send = PendingSend::Heartbeat;
        self.requested_snapshot_sent = false;
        if self.snapshot == SnapshotNeed::Sent {
            self.snapshot = SnapshotNeed::Needed;
        }
    }

    /// Whether to send it a snapshot now, after a response: once per heartbeat for as long as it needs a
    /// snapshot.
    pub(super) fn claim_needed_snapshot(&mut self) -> bool {
        let due = self.snapshot == SnapshotNeed::Needed;
        if due {
            self.snapshot = SnapshotNeed::Sent;
        }
        due
    }

    /// Whether to send it a snapshot that it requested to compact its own log: once per heartbeat.
    pub(super) fn claim_requested_snapshot(&mut self) -> bool {
        !std::mem::replace(&mut self.requested_snapshot_sent, true)
    }

    /// Entries through `last` were sent. A probe may have to be sent again, so it does not advance the next index.
    pub(super) fn record_sent(&mut self, last: LogIndex, bytes: usize) {
        if !self.pipelining {
            self.has_probed = true;
            return;
        }
        self.next_index = last + 1;
        self.in_flight.push_back(Batch { last, bytes });
        self.in_flight_bytes += bytes;
    }

    /// The follower acknowledged a round. The round and its send time never decrease.
    pub(super) fn acknowledge_round(&mut self, round: u64, now: Time) {
        self.acknowledged_round = self.acknowledged_round.max(round);
        self.acknowledged_at = self.acknowledged_at.max(Time(round).min(now));
    }

    /// The follower's log matches through `received`, and through `match_index` on disk.
    pub(super) fn acknowledge_entries(&mut self, match_index: LogIndex, received: LogIndex) {
        if match_index > self.match_index {
            self.match_index = match_index;
            self.window_bytes = self.window_bytes.saturating_mul(2);
        }
        while let Some(batch) = self
            .in_flight
            .pop_front_if(|batch| batch.last <= self.match_index)
        {
            self.in_flight_bytes -= batch.bytes;
        }
        if !self.pipelining && received + 1 >= self.next_index {
            self.pipelining = true;
            self.snapshot = SnapshotNeed::None;
            self.next_index = received + 1;
            self.request_round();
        }
        self.next_index = self.next_index.max(self.match_index + 1);
    }

    /// Probes for the last common entry from `next_index` on, one message at a time, after a conflict or a lost message.
    pub(super) fn probe_from(&mut self, next_index: LogIndex) {
        self.stop_pipelining(next_index.max(self.match_index + 1));
        self.snapshot = SnapshotNeed::None;
        self.request_round();
    }

    /// The last common entry is compacted: the follower needs a snapshot. Heartbeats find out when it has the
    /// snapshot; an immediate retry would loop.
    pub(super) fn require_snapshot(&mut self, base: LogIndex) {
        self.stop_pipelining(base + 1);
        if !self.needs_snapshot() {
            self.snapshot = SnapshotNeed::Needed;
        }
    }

    fn stop_pipelining(&mut self, next_index: LogIndex) {
        self.pipelining = false;
        self.has_probed = false;
        self.next_index = next_index;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }

    /// Resets the record after a broken connection: messages may be lost, and the follower may even have lost
    /// acknowledged entries. Nothing counts until it reports its log again.
    pub(super) fn reset(&mut self, last: LogIndex, in_flight_bytes_max: usize) {
        let window_bytes = self.window_bytes.min(in_flight_bytes_max) / 4;
        self.window_bytes = window_bytes.max(WINDOW_BYTES_MIN);
        self.match_index = LogIndex(0);
        self.commit_sent = LogIndex(0);
        self.catch_up = CatchUp::default();
        self.probe_from(last + 1);
    }

    /// Whether a conflict at `previous` concerns the current probe instead of an earlier message.
    pub(super) fn is_current_conflict(&self, previous: LogIndex) -> bool {
        previous > self.match_index
            && (if self.pipelining {
                previous < self.next_index
            } else {
                previous == self.next_index - 1
            })
    }

    /// Takes the responses that fit into one message.
    pub(super) fn take_read_answers(&mut self) -> Vec<ReadAnswer> {
        let count = self.read_answers.len().min(READS_MAX);
        self.read_answers.drain(..count).collect()
    }

    /// Queues the response to a ReadIndex request for the next message.
    pub(super) fn answer_read(&mut self, id: u64, index: Option<OperationIndex>) {
        self.read_answers.push(ReadAnswer { id, index });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t4_2_1_rounds_of_catching_up_get_shorter() {
        let at = |millis: u64| Time(millis * 1_000);
        let limit = Duration::from_secs(1);
        let mut progress = Progress::new(LogIndex(0), at(0));
        let mut answer = |match_index, last, millis| {
            progress.acknowledge_round(1, at(millis));
            progress.acknowledge_entries(match_index, match_index);
            progress.update_catch_up(last, at(millis), limit);
            progress.is_caught_up(at(millis), limit)
        };
        assert!(
            !answer(LogIndex(0), LogIndex(100), 0),
            "the first round goes to 100"
        );
        assert!(!answer(LogIndex(99), LogIndex(150), 2_900));
        assert!(
            !answer(LogIndex(100), LogIndex(150), 3_000),
            "the first round took three seconds; the second goes to 150"
        );
        assert!(
            answer(LogIndex(150), LogIndex(160), 3_500),
            "the second round took half a second"
        );
        assert!(
            answer(LogIndex(155), LogIndex(500), 4_400),
            "the third round is still short"
        );
        assert!(
            !answer(LogIndex(159), LogIndex(500), 4_600),
            "the third round takes too long"
        );
        assert!(
            !answer(LogIndex(160), LogIndex(500), 4_700),
            "the third round took more than a second"
        );
        assert!(answer(LogIndex(500), LogIndex(500), 5_000));
        assert!(
            answer(LogIndex(500), LogIndex(900), 60_000),
            "it held the whole log until just now"
        );
        progress.reset(LogIndex(900), 1 << 20);
        assert!(
            !progress.is_caught_up(at(60_000), limit),
            "it may have lost its disk"
        );
    }
}
