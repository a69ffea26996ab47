//! The leader's view of one follower: how much of the log the follower has, and what the leader sends it next.
//!
//! A *round* is the set of messages that the leader sends in one flush. Its number is its send time, and responses repeat that number.
//! A *probe* is a message that tests whether the follower's log matches the leader's at one entry.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_time::MonotonicTime;

use super::health::EXECUTION_FAILURE_TIMEOUT;
use crate::log::{LastCompactedEntryInfo, RaftLog, RaftLogState};
use crate::message::{LogPosition, NO_ROUND, READS_MAX, ReadIndexResponse, ReportedExecutor};

/// The window of a follower whose connection keeps breaking does not shrink below this many bytes.
const WINDOW_BYTES_MIN: usize = 64 << 10;
/// A broken connection divides the window by this, so that a few breaks lead from the configured limit to the minimum.
const WINDOW_DIVISOR: usize = 4;
/// Each response that advances the match index multiplies the window by this, so that a link that works is soon full again.
const WINDOW_FACTOR: usize = 2;

/// The leader's progress record of one follower.
#[derive(Debug)]
pub struct FollowerProgress {
    /// Match index: the follower's log equals the leader's up to here, and is on disk.
    ///
    /// It goes back only when the connection breaks, because the follower may have lost its disk meanwhile. `match_index < next_index`,
    /// except while the follower needs a snapshot.
    pub match_index: LogIndex,
    /// Next index: the first entry to send next. `start < next_index <= last + 1`, where the log on disk begins after `start`, because a
    /// message contains the term of the entry before it.
    ///
    /// While pipelining, it moves past each batch when that is sent. While probing, only a response moves it.
    pub(super) next_index: LogIndex,
    mode: ReplicationMode,
    in_flight: InFlightEntries,
    /// The latest round that the follower has acknowledged.
    pub acknowledged: AcknowledgedHeartbeatRound,
    /// The follower's description of itself.
    pub reported: FollowerReportedStatus,
    /// The health of the follower's replicator.
    pub execution: FollowerExecutionHealth,
    pub(super) from_disk: FollowerDiskReadState,
    pub(super) pacing: ReplicationPacing,
    pub(super) outbox: FollowerOutbox,
    catch_up: FollowerCatchUp,
}

/// How the leader sends to a follower. etcd's raft calls these modes `StateReplicate`, `StateProbe` and `ExecutorSnapshotDescriptor`.
#[derive(Debug, Clone, Copy)]
enum ReplicationMode {
    /// The logs are taken to match before the next index, so the leader sends batches without waiting for responses.
    Pipelining,
    /// The leader searches for the last common entry, one probe at a time.
    Probing {
        /// Only the first probe for a next index carries entries.
        has_sent_entries: bool,
    },
    /// The follower lacks entries that the leader has compacted. It gets heartbeats without entries.
    NeedsSnapshot {
        /// Whether the snapshot was sent since the last heartbeat.
        is_sent: bool,
    },
}

/// The entries that were sent to a follower and are not on its disk yet. There are none unless the leader is pipelining.
#[derive(Debug)]
struct InFlightEntries {
    /// In the order of the log. All end after the match index and before the next index.
    batches: VecDeque<InFlightEntryBatch>,
    /// The sum of the bytes of `batches`.
    bytes: usize,
    /// The window: a limit on `bytes` besides that of the [`RaftConfig`](crate::RaftConfig), and at least [`WINDOW_BYTES_MIN`]. A slow link may
    /// break before a large batch has passed, and each time the batch would have to be sent from its beginning.
    window_bytes: usize,
}

/// The entries of one message.
#[derive(Debug, Clone, Copy)]
struct InFlightEntryBatch {
    last: LogIndex,
    bytes: usize,
}

/// The latest round that a follower has acknowledged. Neither field ever decreases.
#[derive(Debug, Clone, Copy)]
pub struct AcknowledgedHeartbeatRound {
    /// [`NO_ROUND`] until the follower has acknowledged a round of this leader.
    pub(super) round: u64,
    /// The send time of that round, and never in the future. Before the first round, it is the time when the record was created.
    pub at: MonotonicTime,
}

/// A follower's description of itself in its latest response. All fields have their defaults until it has responded to this leader.
#[derive(Debug, Default)]
pub struct FollowerReportedStatus {
    /// The feature levels that the follower supports.
    pub supports: Option<FeatureLevelRange>,
    /// The highest feature level that its replicator supports, while that is connected.
    pub replicator_level: Option<FeatureLevel>,
    /// The executor of its replicator.
    pub executor: ReportedExecutor,
    /// Set if it keeps its whole log, which begins after this entry.
    pub history_after: Option<LogIndex>,
    /// Its [request for a snapshot](crate::message::AppendEntriesResponse::wants_snapshot_after).
    pub wants_snapshot_after: Option<LogIndex>,
    /// The size of its reserve for a full disk, if it has one.
    pub(super) reserved_bytes: Option<usize>,
    /// Whether clients watch its replicator.
    pub(super) is_watched: bool,
}

/// A follower's reports on whether its replicator executes operations. `fails` implies `failed_lately`, which implies a `failed_at`.
#[derive(Debug, Default)]
pub struct FollowerExecutionHealth {
    /// Whether the latest response says that the replicator cannot execute operations.
    pub fails: bool,
    /// The time of the last response that said so.
    failed_at: Option<MonotonicTime>,
    /// Whether the latest response came within [`EXECUTION_FAILURE_TIMEOUT`] after `failed_at`, so that the replicator may fail again soon.
    failed_lately: bool,
}

/// The state of a follower that needs entries which the leader has only on disk.
#[derive(Debug, Default)]
pub(super) struct FollowerDiskReadState {
    /// Whether the leader's disk is reading entries for the follower. Meanwhile no other read begins, and no entries are sent.
    pub(super) is_reading: bool,
    /// The end of the last entry that was sent, or that was read because it precedes the next index. A message needs the term of the entry
    /// before the next index, and the log in memory forgets the terms before its base.
    pub(super) previous: LastCompactedEntryInfo,
}

/// The leader delays commit indexes, entries and rounds for reads, so that more of them share a message. No delay is longer than the
/// [`commit_notice_interval`](crate::RaftConfig::commit_notice_interval).
#[derive(Debug)]
pub(super) struct ReplicationPacing {
    /// The commit index in the last message: at most that of the leader.
    pub(super) commit_sent: LogIndex,
    /// Until this time, a later commit index gets no message of its own.
    pub(super) next_commit_notice: MonotonicTime,
    /// Whether the last commit was reached without this follower. Only then may its entries and rounds wait.
    pub(super) is_outside_quorum: bool,
    /// Entries and rounds wait no longer than until this time.
    pub(super) next_entries: MonotonicTime,
    /// When the message is due that the last flush has held back.
    held_until: Option<MonotonicTime>,
}

/// Everything but entries that a follower is due to get. A flush leaves no response pending, and no message but a round for reads.
#[derive(Debug)]
pub(super) struct FollowerOutbox {
    /// A message that the next flush sends even without entries.
    pub(super) pending_send: PendingHeartbeatKind,
    /// The responses to the follower's ReadIndex requests, oldest first.
    pub(super) read_responses: Vec<ReadIndexResponse>,
    /// Whether a snapshot that the follower requested, without lacking entries, was sent since the last heartbeat.
    requested_snapshot_sent: bool,
}

/// A message to send even without entries. Each kind includes the previous kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum PendingHeartbeatKind {
    #[default]
    Nothing,
    /// A round for reads, which only a quorum has to acknowledge.
    QuorumRound,
    /// Any message, so that the follower responds to its round.
    Round,
    /// The periodic heartbeat.
    Heartbeat,
}

/// A new follower catches up in stages, which the thesis calls rounds (4.2.1). Each stage covers the entries that the leader holds when
/// the stage begins. The follower has caught up once a stage takes no longer than an election timeout.
#[derive(Debug, Clone, Copy, Default)]
struct FollowerCatchUp {
    /// The last index and the start time of the current stage; `None` if the follower had the whole log at its latest response.
    stage: Option<(LogIndex, MonotonicTime)>,
    caught_up: bool,
}

impl FollowerProgress {
    /// A new follower. The leader assumes that it responded just now and holds the whole log.
    pub(super) fn new(last: LogIndex, now: MonotonicTime) -> Self {
        Self {
            match_index: LogIndex(0),
            next_index: last + 1,
            mode: ReplicationMode::Pipelining,
            in_flight: InFlightEntries {
                batches: VecDeque::new(),
                bytes: 0,
                window_bytes: usize::MAX,
            },
            acknowledged: AcknowledgedHeartbeatRound {
                round: NO_ROUND,
                at: now,
            },
            reported: FollowerReportedStatus::default(),
            execution: FollowerExecutionHealth::default(),
            from_disk: FollowerDiskReadState::default(),
            pacing: ReplicationPacing {
                commit_sent: LogIndex(0),
                next_commit_notice: now,
                is_outside_quorum: false,
                next_entries: now,
                held_until: None,
            },
            outbox: FollowerOutbox {
                pending_send: PendingHeartbeatKind::Heartbeat,
                read_responses: Vec::new(),
                requested_snapshot_sent: false,
            },
            catch_up: FollowerCatchUp::default(),
        }
    }

    /// Checks what the comments of the fields state.
    pub(super) fn assert_invariants(&self, log: &RaftLog<impl RaftLogState>, start: LogIndex) {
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
            self.pacing.commit_sent <= log.committed(),
            "only a reached commit index is sent"
        );

        if let Some((oldest, newest)) = self.in_flight.batches.front().zip(self.in_flight.batches.back()) {
            assert!(self.is_pipelining(), "a probe does not count as in flight");
            assert!(
                matched < oldest.last && newest.last < next,
                "batches in flight end between {matched} and {next}"
            );
        } else {
            assert_eq!(self.in_flight.bytes, 0, "bytes in flight belong to a batch");
        }
    }

    /// The leader can send this follower only entries after the returned index; for earlier entries, the follower needs a snapshot. The
    /// index is the leader's `base`, or the `start` of the leader's log on disk if the follower keeps its whole log.
    pub(super) fn floor(&self, base: LogIndex, start: LogIndex) -> LogIndex {
        if self.reported.history_after.is_some() {
            start
        } else {
            base
        }
    }

    /// The entry before the next index, with its running hash if that is in memory. `None` if it has to be read from disk.
    pub(super) fn before_next(
        &self,
        log: &RaftLog<impl RaftLogState>,
        start: &LastCompactedEntryInfo,
    ) -> Option<(LogPosition, Option<u64>)> {
        let index = self.next_index - 1;
        if let Some(term) = log.term_at(index) {
            return Some((LogPosition { index, term }, log.running_hash_at(index)));
        }
        let known = [&self.from_disk.previous, start]
            .into_iter()
            .find(|known| known.position.index == index)?;
        Some((known.position, Some(known.running_hash)))
    }

    /// Whether the follower has acknowledged a round that was sent less than `within` ago. The time at which its response arrived does not
    /// count.
    pub fn is_responsive(&self, now: MonotonicTime, within: Duration) -> bool {
        self.has_responded() && now < self.acknowledged.at + within
    }

    /// Whether the follower has acknowledged a round of this leader. A response with `NO_ROUND` does not count.
    pub fn has_responded(&self) -> bool {
        self.acknowledged.round != NO_ROUND
    }

    /// Whether it holds the leader's log, except for entries appended within that time (thesis 4.2.1).
    pub fn is_caught_up(&self, now: MonotonicTime, within: Duration) -> bool {
        let FollowerCatchUp { stage, caught_up } = self.catch_up;
        caught_up && stage.is_none_or(|(_, since)| now - since <= within)
    }

    /// Whether it would execute operations as leader, as far as it has reported: it keeps up with the log, and its replicator
    /// has not failed for a while. If all replicators share a slow endpoint, each works for moments, and leadership would
    /// follow.
    pub(super) fn can_execute(&self) -> bool {
        self.catch_up.caught_up && !self.execution.failed_lately
    }

    /// Whether it keeps up with the log, and its replicator is connected. The executor of that replicator may fail.
    pub(super) fn has_replicator(&self) -> bool {
        self.catch_up.caught_up && self.reported.replicator_level.is_some()
    }

    /// Takes the follower's report on whether its replicator fails to execute.
    pub(super) fn report_execution(&mut self, fails: bool, now: MonotonicTime) {
        if fails {
            self.execution.failed_at = Some(now);
        }
        self.execution.fails = fails;
        self.execution.failed_lately = self
            .execution
            .failed_at
            .is_some_and(|failed_at| now < failed_at + EXECUTION_FAILURE_TIMEOUT);
    }

    /// Updates the stage of catching up after a response; the leader's log ends at `last`.
    pub(super) fn update_catch_up(&mut self, last: LogIndex, now: MonotonicTime, within: Duration) {
        let FollowerCatchUp { stage, caught_up } = &mut self.catch_up;
        match *stage {
            Some((end, _)) if self.match_index < end => return,
            Some((_, since)) => *caught_up = now - since <= within,
            None => *caught_up |= self.match_index == last,
        }
        *stage = (self.match_index < last).then_some((last, now));
    }

    /// Whether it lacks entries that the leader has compacted, so that it needs a snapshot.
    pub fn needs_snapshot(&self) -> bool {
        matches!(self.mode, ReplicationMode::NeedsSnapshot { .. })
    }

    pub(super) fn is_pipelining(&self) -> bool {
        matches!(self.mode, ReplicationMode::Pipelining)
    }

    /// Weight of the entries in flight.
    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight.bytes
    }

    /// Bytes of entries that may still be sent before a response.
    pub(super) fn in_flight_capacity(&self, bytes_max: usize) -> usize {
        bytes_max
            .min(self.in_flight.window_bytes)
            .saturating_sub(self.in_flight.bytes)
    }

    /// Whether the next message may contain entries. They are no reason to send a probe, but they go with one that is due anyway.
    pub(super) fn may_send_entries(&self) -> bool {
        let by_mode = match self.mode {
            ReplicationMode::Pipelining => true,
            ReplicationMode::Probing { has_sent_entries } => {
                !has_sent_entries && self.outbox.pending_send != PendingHeartbeatKind::Nothing
            }
            ReplicationMode::NeedsSnapshot { .. } => false,
        };
        by_mode && !self.from_disk.is_reading
    }

    /// Decides whether new entries wait. While faster members commit them, this follower needs a single message and fsync for all of
    /// them. It joins the quorum again once it acknowledges an entry before its commit.
    ///
    /// A round for reads waits too, but only if `is_quorum_prompt`: otherwise the reads may need this follower.
    pub(super) fn delay_message(
        &mut self,
        log: &RaftLog<impl RaftLogState>,
        now: MonotonicTime,
        is_quorum_prompt: bool,
    ) -> bool {
        let pacing = &mut self.pacing;
        // A follower that catches up from disk gets large messages anyway.
        let has_entries = log.entry(self.next_index).is_some();
        let due = match self.outbox.pending_send {
            PendingHeartbeatKind::Nothing if has_entries => {
                pacing.next_entries.min(pacing.next_commit_notice)
            }
            PendingHeartbeatKind::QuorumRound if is_quorum_prompt && pacing.commit_sent < log.committed() => {
                pacing.next_entries.min(pacing.next_commit_notice)
            }
            PendingHeartbeatKind::QuorumRound if is_quorum_prompt => pacing.next_entries,
            _ => now,
        };
        let waits = now < due
            && pacing.is_outside_quorum
            && self.outbox.read_responses.is_empty()
            && self.is_pipelining();
        self.pacing.held_until = waits.then_some(due);
        waits
    }

    /// When a message is due that carries this commit index, or that was held back.
    pub(super) fn commit_notice_due(&self, commit: LogIndex) -> MonotonicTime {
        if let Some(due) = self.pacing.held_until {
            due
        } else if self.is_pipelining() && self.pacing.commit_sent < commit {
            self.pacing.next_commit_notice
        } else {
            MonotonicTime::NEVER
        }
    }

    /// The next flush sends a message, to get its round acknowledged.
    pub(super) fn request_round(&mut self) {
        self.outbox.pending_send = self.outbox.pending_send.max(PendingHeartbeatKind::Round);
    }

    /// Like [`FollowerProgress::request_round`], but the message [may wait](Self::delay_message).
    pub(super) fn request_quorum_round(&mut self) {
        self.outbox.pending_send = self.outbox.pending_send.max(PendingHeartbeatKind::QuorumRound);
    }

    /// The next flush sends a heartbeat.
    pub(super) fn request_heartbeat(&mut self) {
        self.outbox.pending_send = PendingHeartbeatKind::Heartbeat;
        self.outbox.requested_snapshot_sent = false;
        if let ReplicationMode::NeedsSnapshot { is_sent } = &mut self.mode {
            *is_sent = false;
        }
    }

    /// Whether to send it a snapshot now, after a response: once per heartbeat for as long as it needs a
    /// snapshot.
    pub(super) fn claim_needed_snapshot(&mut self) -> bool {
        let due = matches!(self.mode, ReplicationMode::NeedsSnapshot { is_sent: false });
        if due {
            self.mode = ReplicationMode::NeedsSnapshot { is_sent: true };
        }
        due
    }

    /// Whether to send it a snapshot that it requested to compact its own log: once per heartbeat.
    pub(super) fn claim_requested_snapshot(&mut self) -> bool {
        !std::mem::replace(&mut self.outbox.requested_snapshot_sent, true)
    }

    /// Entries through `last` were sent. A probe may have to be sent again, so it does not advance the next index.
    pub(super) fn record_sent(&mut self, last: LogIndex, bytes: usize) {
        if let ReplicationMode::Probing { has_sent_entries } = &mut self.mode {
            *has_sent_entries = true;
        }
        if !self.is_pipelining() {
            return;
        }
        self.next_index = last + 1;
        self.in_flight
            .batches
            .push_back(InFlightEntryBatch { last, bytes });
        self.in_flight.bytes += bytes;
    }

    /// The follower acknowledged a round. The round and its send time never decrease.
    pub(super) fn acknowledge_round(&mut self, round: u64, now: MonotonicTime) {
        self.acknowledged.round = self.acknowledged.round.max(round);
        self.acknowledged.at = self.acknowledged.at.max(MonotonicTime(round).min(now));
    }

    /// The follower's log matches through `received`, and through `match_index` on disk.
    pub(super) fn acknowledge_entries(&mut self, match_index: LogIndex, received: LogIndex) {
        if match_index > self.match_index {
            self.match_index = match_index;
            self.in_flight.window_bytes = self.in_flight.window_bytes.saturating_mul(WINDOW_FACTOR);
        }
        while let Some(batch) = self
            .in_flight
            .batches
            .pop_front_if(|batch| batch.last <= self.match_index)
        {
            self.in_flight.bytes -= batch.bytes;
        }
        if !self.is_pipelining() && received + 1 >= self.next_index {
            self.mode = ReplicationMode::Pipelining;
            self.next_index = received + 1;
            self.request_round();
        }
        self.next_index = self.next_index.max(self.match_index + 1);
    }

    /// Probes for the last common entry from `next_index` on, one message at a time, after a conflict or a lost message.
    pub(super) fn probe_from(&mut self, next_index: LogIndex) {
        self.mode = ReplicationMode::Probing {
            has_sent_entries: false,
        };
        self.restart_at(next_index.max(self.match_index + 1));
        self.request_round();
    }

    /// The last common entry is compacted: the follower needs a snapshot. Heartbeats find out when it has the
    /// snapshot; an immediate retry would loop.
    pub(super) fn require_snapshot(&mut self, base: LogIndex) {
        if !self.needs_snapshot() {
            self.mode = ReplicationMode::NeedsSnapshot { is_sent: false };
        }
        self.restart_at(base + 1);
    }

    /// Moves the next index, and forgets the entries in flight.
    fn restart_at(&mut self, next_index: LogIndex) {
        self.next_index = next_index;
        self.in_flight.batches.clear();
        self.in_flight.bytes = 0;
    }

    /// Resets the record after a broken connection: messages may be lost, and the follower may even have lost
    /// acknowledged entries. Nothing counts until it reports its log again.
    pub(super) fn reset(&mut self, last: LogIndex, in_flight_bytes_max: usize) {
        let window_bytes = self.in_flight.window_bytes.min(in_flight_bytes_max) / WINDOW_DIVISOR;
        self.in_flight.window_bytes = window_bytes.max(WINDOW_BYTES_MIN);
        self.match_index = LogIndex(0);
        self.pacing.commit_sent = LogIndex(0);
        self.catch_up = FollowerCatchUp::default();
        self.probe_from(last + 1);
    }

    /// Whether a conflict at `previous` concerns the current probe instead of an earlier message.
    pub(super) fn is_current_conflict(&self, previous: LogIndex) -> bool {
        previous > self.match_index
            && (if self.is_pipelining() {
                previous < self.next_index
            } else {
                previous == self.next_index - 1
            })
    }

    /// Takes the responses that fit into one message.
    pub(super) fn take_read_responses(&mut self) -> Vec<ReadIndexResponse> {
        let responses = &mut self.outbox.read_responses;
        if responses.len() <= READS_MAX {
            return std::mem::take(responses);
        }
        responses.drain(..READS_MAX).collect()
    }

    /// Queues the response to a ReadIndex request for the next message.
    pub(super) fn queue_read_response(&mut self, id: u64, index: Option<OperationIndex>) {
        self.outbox.read_responses.push(ReadIndexResponse { id, index });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t4_2_1_rounds_of_catching_up_get_shorter() {
        let at = |millis: u64| MonotonicTime(millis * 1_000);
        let limit = Duration::from_secs(1);
        let mut progress = FollowerProgress::new(LogIndex(0), at(0));
        let mut response = |match_index, last, millis| {
            progress.acknowledge_round(1, at(millis));
            progress.acknowledge_entries(match_index, match_index);
            progress.update_catch_up(last, at(millis), limit);
            progress.is_caught_up(at(millis), limit)
        };
        assert!(
            !response(LogIndex(0), LogIndex(100), 0),
            "the first round goes to 100"
        );
        assert!(!response(LogIndex(99), LogIndex(150), 2_900));
        assert!(
            !response(LogIndex(100), LogIndex(150), 3_000),
            "the first round took three seconds; the second goes to 150"
        );
        assert!(
            response(LogIndex(150), LogIndex(160), 3_500),
            "the second round took half a second"
        );
        assert!(
            response(LogIndex(155), LogIndex(500), 4_400),
            "the third round is still short"
        );
        assert!(
            !response(LogIndex(159), LogIndex(500), 4_600),
            "the third round takes too long"
        );
        assert!(
            !response(LogIndex(160), LogIndex(500), 4_700),
            "the third round took more than a second"
        );
        assert!(response(LogIndex(500), LogIndex(500), 5_000));
        assert!(
            response(LogIndex(500), LogIndex(900), 60_000),
            "it held the whole log until just now"
        );
        progress.reset(LogIndex(900), 1 << 20);
        assert!(
            !progress.is_caught_up(at(60_000), limit),
            "it may have lost its disk"
        );
    }
}
