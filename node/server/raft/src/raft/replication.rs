//! Log replication on the leader: messages to the followers and their responses (Raft 5.3).

use std::cmp::Reverse;
use std::mem;
use std::sync::Arc;

use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::progress::{FollowerProgress, FollowerReportedStatus, PendingHeartbeatKind};
use super::{Raft, RoleState, message_to};
use crate::application::{RaftApplication, RaftEffectOf};
use crate::config::RaftConfig;
use crate::effect::RaftEffect;
use crate::log::{LastCompactedEntryInfo, RaftEntry, RaftLog};
use crate::message::{
    ANY_SNAPSHOT, AppendEntries, AppendEntriesResponse, LogConflict, NO_ROUND, RaftMessageBody,
};

/// The parts of a leader that it needs to send to one follower.
struct AppendEntriesSender<'a, A: RaftApplication> {
    to: MemberId,
    progress: &'a mut FollowerProgress,
    config: &'a RaftConfig,
    term: Term,
    log: &'a RaftLog<A::State>,
    /// The entry after which the log on disk begins.
    start: LastCompactedEntryInfo,
    effects: &'a mut Vec<RaftEffectOf<A>>,
}

impl<A: RaftApplication> AppendEntriesSender<'_, A> {
    /// Sends one message to the follower if there is a reason to, and returns whether it did. A `paused` follower gets no entries. `shared`
    /// has the entries of the previous message of this flush, which the next follower usually needs as well.
    fn send_next(
        &mut self,
        now: MonotonicTime,
        round: u64,
        paused: bool,
        shared: &mut Option<Arc<Vec<A::Entry>>>,
    ) -> bool {
        let progress = &mut *self.progress;
        let start = self.start;
        let previous = progress.next_index - 1;
        if previous < self.log.base().position.index
            && progress.before_next(self.log, &start).is_none()
            && !progress.from_disk.is_reading
        {
            // A message needs the term of the entry before it, which is only on disk. A read returns at least one entry.
            progress.from_disk.is_reading = true;
            self.effects.push(RaftEffect::ReadEntries {
                member: self.to,
                first: previous,
                last: previous,
                bytes_max: 1,
            });
        }
        let due = progress.outbox.pending_send != PendingHeartbeatKind::Nothing;
        let last = self.log.last().index;
        let capacity = progress.in_flight_capacity(self.config.in_flight_bytes_max);
        let may_send_entries =
            progress.next_index <= last && capacity > 0 && !paused && progress.may_send_entries();
        let mut entries = None;
        if may_send_entries {
            match self.log.cached(
                progress.next_index,
                last,
                capacity.min(self.config.append_bytes_max),
            ) {
                Some(found) => {
                    let first = |entries: &[A::Entry]| entries.first().map(|entry| entry.position().index);
                    shared.take_if(|last| {
                        (first(last), last.len()) != (Some(progress.next_index), found.len())
                    });
                    let found = shared.get_or_insert_with(|| Arc::new(found.cloned().collect()));
                    entries = Some(Arc::clone(found));
                }
                // A probe needs no entries.
                None if !progress.is_pipelining() => {}
                None => {
                    progress.from_disk.is_reading = true;
                    self.effects.push(RaftEffect::ReadEntries {
                        member: self.to,
                        first: progress.next_index,
                        last: self.log.committed(),
                        bytes_max: capacity.min(self.config.append_bytes_max),
                    });
                }
            }
        }
        let push_commit = progress.commit_notice_due(self.log.committed()) <= now;
        if entries.is_none() && !due && !push_commit && progress.outbox.read_responses.is_empty() {
            return false;
        }
        self.send_entries(now, round, entries.unwrap_or_default());
        true
    }

    fn send_entries(&mut self, now: MonotonicTime, round: u64, entries: Arc<Vec<A::Entry>>) {
        let commit = self.log.committed();
        let minimum = self.config.election_timeout_min;
        let progress = &mut *self.progress;
        let start = self.start;
        let (previous, previous_hash) = progress.before_next(self.log, &start).unwrap_or_else(|| {
            assert!(
                entries.is_empty(),
                "entries wait for the term of the entry before them"
            );
            (start.position, Some(start.running_hash))
        });
        if let Some(last) = entries.last() {
            progress.from_disk.previous = last.end();
            progress.record_sent(last.position().index, entries.iter().map(RaftEntry::weight).sum());
            progress.pacing.next_entries = now + self.config.commit_notice_interval;
        }
        if progress.pacing.commit_sent < commit {
            progress.pacing.next_commit_notice = now + self.config.commit_notice_interval;
        }
        progress.pacing.commit_sent = commit;
        let pending_send = mem::take(&mut progress.outbox.pending_send);
        if pending_send == PendingHeartbeatKind::QuorumRound {
            progress.pacing.next_entries = now + self.config.commit_notice_interval;
        }
        // A message that only advances the commit index needs no response.
        let wants_response = !entries.is_empty() || pending_send != PendingHeartbeatKind::Nothing;
        let request = AppendEntries {
            previous,
            previous_hash,
            entries,
            commit,
            round: if wants_response { round } else { NO_ROUND },
            heartbeat: pending_send == PendingHeartbeatKind::Heartbeat,
            minimum_election_timeout: minimum,
            read_responses: progress.take_read_responses(),
        };
        let message = message_to::<A>(
            self.config,
            self.log,
            self.to,
            self.term,
            RaftMessageBody::AppendEntries(request),
        );
        self.effects.push(RaftEffect::Send(message));
    }
}

impl<A: RaftApplication> Raft<A> {
    fn sender(&mut self, to: MemberId) -> Option<AppendEntriesSender<'_, A>> {
        let start = *self.history_start();
        let RoleState::Leader(leader_state) = &mut self.role else {
            return None;
        };
        Some(AppendEntriesSender {
            to,
            progress: leader_state.peers.get_mut(&to)?,
            config: &self.config,
            term: self.term,
            log: &self.log,
            start,
            effects: &mut self.effects,
        })
    }

    /// Reports whether clients watch the local replicator. The leader learns that with the next response.
    pub fn set_watched(&mut self, is_watched: bool) {
        self.health.is_watched = is_watched;
    }

    /// Whether clients watch the local replicator.
    pub fn is_watched(&self) -> bool {
        self.health.is_watched
    }

    /// Whether the local replicator should learn of each commit at once.
    pub fn is_commit_urgent(&self) -> bool {
        self.health.is_watched && !self.load.is_high()
    }

    /// Whether operations arrive so fast that messages should wait for each other.
    pub fn is_load_high(&self) -> bool {
        self.load.is_high()
    }

    /// Sends each follower everything that is due: entries, the commit index, a heartbeat, responses to
    /// reads.
    pub(super) fn broadcast(&mut self, now: MonotonicTime) {
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let round = leader_state.next_round(now);
        let is_quorum_prompt = leader_state.is_quorum_prompt(&self.config, self.log.configuration(), now);
        let mut peers = Vec::with_capacity(leader_state.peers.len());
        for (&id, progress) in &mut leader_state.peers {
            // A follower learns at once of a change of members or of the leader. If clients watch it, it learns at once of every commit,
            // unless the load is high.
            if progress.pacing.commit_sent < self.log.configuration().version
                || self.transfer.is_some()
                || progress.reported.is_watched && !self.load.is_high()
            {
                progress.pacing.next_commit_notice = now;
            }
            if !progress.delay_message(&self.log, now, is_quorum_prompt) {
                peers.push((Reverse(progress.next_index), id));
            }
        }
        // The quorum comes first, and followers that get the same entries can share them and their encoding.
        peers.sort_unstable();
        let mut sent = false;
        let mut shared = None;
        for (_, id) in peers {
            let paused = self
                .leader_view()
                .is_some_and(|leading| leading.is_paused_while_full(now, id));
            let mut sender = self.sender(id).expect("the leader has this follower");
            while sender.send_next(now, round, paused, &mut shared) {
                sent = true;
            }
        }
        if let RoleState::Leader(leader_state) = &mut self.role
            && sent
        {
            leader_state.sent_round(round, now);
        }
    }

    /// Takes entries that were read from disk for [`RaftEffect::ReadEntries`].
    pub fn entries_read(&mut self, now: MonotonicTime, member: MemberId, entries: Vec<A::Entry>) {
        self.expire(now);
        let start = *self.history_start();
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let round = leader_state.next_round(now);
        let Some(progress) = leader_state.peers.get_mut(&member) else {
            return;
        };
        if !progress.from_disk.is_reading {
            return;
        }
        progress.from_disk.is_reading = false;
        if progress.before_next(&self.log, &start).is_none() {
            if let Some(previous) = entries.first() {
                progress.from_disk.previous = previous.end();
                progress.request_round();
            }
            return;
        }
        let is_next = entries
            .first()
            .is_some_and(|entry| entry.position().index == progress.next_index);
        let committed = entries
            .last()
            .is_some_and(|entry| entry.position().index <= self.log.committed());
        if is_next && committed && progress.is_pipelining() {
            leader_state.sent_round(round, now);
            let mut sender = self.sender(member).expect("the leader has this follower");
            sender.send_entries(now, round, Arc::new(entries));
        }
    }

    /// Compacts the log: a snapshot on disk covers everything up to `base`. Followers that lack compacted entries need
    /// the snapshot, unless they and this leader keep their whole logs.
    pub fn compact_to(&mut self, base: LastCompactedEntryInfo) {
        self.log.compact_to(base);
        self.require_snapshots();
    }

    /// The stream to that member broke: messages may be lost.
    pub fn peer_stream_broken(&mut self, member: MemberId) {
        let last = self.log.last().index;
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        if let Some(progress) = leader_state.peers.get_mut(&member) {
            progress.reset(last, self.config.in_flight_bytes_max);
            // The next heartbeat tries again; an immediate retry would loop while the member is unreachable.
            progress.outbox.pending_send = PendingHeartbeatKind::Nothing;
        }
        self.forget_reads_of(member);
    }

    pub(super) fn handle_append_entries_response(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        response: AppendEntriesResponse,
    ) {
        let AppendEntriesResponse {
            round,
            match_index,
            received,
            conflict,
            read_requests,
            full,
            reserved_bytes,
            supports,
            wants_snapshot_after,
            history_after,
            execution_fails,
            replicator_level,
            executor,
            is_watched,
        } = response;
        let last = self.log.last().index;
        let start = self.history_start().position.index;

        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let Some(progress) = leader_state.peers.get_mut(&from) else {
            return;
        };
        if match_index > last || received > last || round > leader_state.round {
            // The response refers to entries or rounds that this leader has not sent: it is invalid.
            return;
        }
        // A round's number is its send time.
        let sent_at = round;
        plant!(LeaseFromReceipt, let sent_at = if round == NO_ROUND { round } else { now.0 });
        progress.acknowledge_round(sent_at, now);
        let has_other_reserve = progress.reported.reserved_bytes != reserved_bytes;
        progress.reported = FollowerReportedStatus {
            supports: Some(supports),
            replicator_level,
            executor,
            history_after,
            wants_snapshot_after,
            reserved_bytes,
            is_watched,
        };
        progress.report_execution(execution_fails, now);
        if full.shortage().is_some() {
            leader_state.full_members.insert(from, full);
        } else {
            leader_state.full_members.remove(&from);
        }
        let base = self.log.base().position.index;
        let floor = progress.floor(base, start);
        if progress.needs_snapshot() && progress.next_index > floor + 1 {
            // The leader did not know that the follower keeps its whole log, and can send it older entries after all.
            progress.probe_from(floor + 1);
        }
        match conflict {
            Some(LogConflict { previous, hint }) => {
                if progress.is_current_conflict(previous) {
                    let hint = self.log.agreement_hint(hint.index, hint.term).index;
                    let agreed = hint.min(previous - 1);
                    if agreed >= base {
                        progress.probe_from(agreed + 1);
                    } else if floor < base && floor < previous {
                        // Terms are unknown there, but the follower knows how far its log is committed.
                        progress.probe_from(received.clamp(floor, previous - 1) + 1);
                    } else {
                        progress.require_snapshot(floor);
                    }
                }
            }
            None => progress.acknowledge_entries(match_index, received),
        }
        let is_requested = is_requested_snapshot_due(progress, base, now, &self.config)
            && progress.claim_requested_snapshot();
        if progress.claim_needed_snapshot() || is_requested {
            self.effects.push(RaftEffect::SendSnapshot { member: from });
        }
        progress.update_catch_up(last, now, self.config.election_timeout_min);
        for id in read_requests {
            self.handle_read_request(now, from, id);
        }
        self.advance_commit(now);
        if has_other_reserve {
            self.find_smallest_reserve();
        }
        self.count_claims_on_reserves(now);
        if self.health.full.disk {
            // Clients would be rejected until the next heartbeat, although this response may show that a quorum has space.
            self.transfer_leadership_if_impaired(now);
        }
        self.confirm_reads_after(round);
        self.advance_transfer();
        self.report_confirmation();
        self.raise_feature_level(now);
    }
}

/// Whether the follower has requested a snapshot, and the leader should respond now. The leader's snapshot covers the entries up to `base`.
fn is_requested_snapshot_due(
    progress: &FollowerProgress,
    base: LogIndex,
    now: MonotonicTime,
    config: &RaftConfig,
) -> bool {
    let reported = &progress.reported;
    let Some(after) = reported.wants_snapshot_after else {
        return false;
    };
    if reported.history_after.is_none() {
        return after < base;
    }
    // A leader without a snapshot says so.
    let has_answer = after < base || after == ANY_SNAPSHOT;
    // A follower that keeps its whole log needs the entries first.
    has_answer && progress.is_caught_up(now, config.election_timeout_min)
}
