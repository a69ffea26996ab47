//! Linearizable reads by ReadIndex (thesis 6.4). The leader notes its commit index and confirms that it still leads, by
//! its lease or by a round to a quorum. The reader then waits until it has committed that index itself.

use std::collections::{BTreeMap, VecDeque};

use raftlog_model::ids::{LogIndex, MemberId, OperationIndex, RequestId};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::RaftEffect;
use crate::message::{AppendEntriesResponse, NO_ROUND, RaftMessageBody, ReadIndexResponse};

/// The source of a ReadIndex request: this member or a follower.
#[derive(Debug, Clone, Copy)]
enum ReadIndexOrigin {
    Local(RequestId),
    Remote(MemberId, u64),
}

#[derive(Debug, Clone, Copy)]
struct ReadIndexAwaitingQuorum {
    reader: ReadIndexOrigin,
    index: OperationIndex,
    /// A quorum has to acknowledge this or a later round.
    round: u64,
}

/// Counts of the reads that a member has served as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadIndexCounts {
    /// Reads served at once, under a lease.
    pub by_lease: u64,
    /// Reads served after a quorum acknowledged a round.
    pub by_round: u64,
}

/// The state about reads that a member has in any role.
#[derive(Debug, Default)]
pub(super) struct LocalReadIndexState {
    /// Its pending ReadIndex requests to the leader, with the time of each.
    pub(super) pending: BTreeMap<RequestId, MonotonicTime>,
    pub(super) counts: ReadIndexCounts,
}

/// The reads that a leader has not served yet.
#[derive(Debug, Default)]
pub(super) struct LeaderReadIndexQueue {
    /// Reads that wait for the term's first commit; before it, the leader's commit index may be too low.
    waiting: Vec<ReadIndexOrigin>,
    /// Reads that wait for their round, in order.
    confirming: VecDeque<ReadIndexAwaitingQuorum>,
}

impl LeaderReadIndexQueue {
    fn len(&self) -> usize {
        self.waiting.len() + self.confirming.len()
    }

    /// Returns the leader's own reads, which it rejects when it steps down.
    pub(super) fn into_local(self) -> impl Iterator<Item = RequestId> {
        let readers = self
            .waiting
            .into_iter()
            .chain(self.confirming.into_iter().map(|read| read.reader));
        readers.filter_map(|reader| match reader {
            ReadIndexOrigin::Local(id) => Some(id),
            ReadIndexOrigin::Remote(..) => None,
        })
    }
}

impl<A: RaftApplication> Raft<A> {
    /// Requests the read index for a linearizable read. The response is [`RaftEffect::ReadReady`].
    pub fn read_index(&mut self, now: MonotonicTime, id: RequestId) {
        self.expire(now);
        if self.is_leader() {
            self.start_read(now, ReadIndexOrigin::Local(id));
            self.confirm_reads();
            return;
        }
        match self.leader {
            Some(leader) if self.reads.pending.len() < self.config.reads_max => {
                self.reads.pending.insert(id, now);
                // The request travels in a response that acknowledges nothing.
                let response = AppendEntriesResponse {
                    match_index: LogIndex(0),
                    received: LogIndex(0),
                    read_requests: vec![id],
                    ..self.response(NO_ROUND, None)
                };
                self.send(
                    leader,
                    self.term,
                    RaftMessageBody::AppendEntriesResponse(response),
                );
            }
            _ => self.effects.push(RaftEffect::ReadReady(id, None)),
        }
    }

    pub(super) fn handle_read_request(&mut self, now: MonotonicTime, from: MemberId, id: u64) {
        self.start_read(now, ReadIndexOrigin::Remote(from, id));
    }

    /// Starts a read that was requested before `now`. A lease that is valid at `now` proves that no other leader had
    /// committed anything by then; it may expire before the response arrives.
    fn start_read(&mut self, now: MonotonicTime, reader: ReadIndexOrigin) {
        let ready = self.term_has_commit();
        plant!(ReadBeforeCommit, let ready = true);
        let index = self.log.committed_operations();
        let reads_max = self.config.reads_max;
        // A leader has no lease before the term's first commit, so a lease implies `ready`.
        if self.has_lease(now) {
            self.reads.counts.by_lease += 1;
            return self.finish_read(reader, Some(index));
        }
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        if leader_state.reads.len() >= reads_max {
            self.finish_read(reader, None);
        } else if ready {
            let round = leader_state.request_quorum_round();
            leader_state
                .reads
                .confirming
                .push_back(ReadIndexAwaitingQuorum { reader, index, round });
        } else {
            leader_state.reads.waiting.push(reader);
        }
    }

    /// Starts the reads that waited for the term's first commit.
    pub(super) fn start_waiting_reads(&mut self, now: MonotonicTime) {
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        for reader in std::mem::take(&mut leader_state.reads.waiting) {
            self.start_read(now, reader);
        }
        // In a cluster with one voter, no response would trigger this.
        self.confirm_reads();
    }

    /// Drops the pending reads of a member whose stream broke. It may have restarted and reuse its request numbers: a
    /// response to an old read must not count as the response to a new read, which may need a higher index.
    pub(super) fn forget_reads_of(&mut self, member: MemberId) {
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let of_others =
            |reader: &ReadIndexOrigin| !matches!(reader, ReadIndexOrigin::Remote(id, _) if *id == member);
        leader_state.reads.waiting.retain(of_others);
        leader_state
            .reads
            .confirming
            .retain(|read| of_others(&read.reader));
        if let Some(progress) = leader_state.peers.get_mut(&member) {
            progress.outbox.read_responses.clear();
        }
    }

    /// A follower has acknowledged `round`, which may complete the quorum of reads that began before it was sent.
    pub(super) fn confirm_reads_after(&mut self, round: u64) {
        plant!(ReadByEarlierRound, {
            if let RoleState::Leader(leader_state) = &mut self.role
                && round != NO_ROUND
            {
                let waiting = leader_state.reads.confirming.iter_mut();
                waiting.for_each(|read| read.round = read.round.min(round));
            }
        });
        self.confirm_reads();
    }

    /// Responds to the reads whose round a quorum has acknowledged.
    pub(super) fn confirm_reads(&mut self) {
        let Some(leader_state) = self.leader_state().filter(|it| !it.reads.confirming.is_empty()) else {
            return;
        };
        let acknowledged = leader_state.round_of_quorum(self.configuration());
        plant!(ReadWithoutQuorum, let acknowledged = u64::MAX);
        while let RoleState::Leader(leader_state) = &mut self.role
            && let Some(read) = leader_state
                .reads
                .confirming
                .pop_front_if(|read| read.round <= acknowledged)
        {
            self.reads.counts.by_round += 1;
            self.finish_read(read.reader, Some(read.index));
        }
    }

    fn finish_read(&mut self, reader: ReadIndexOrigin, index: Option<OperationIndex>) {
        match reader {
            ReadIndexOrigin::Local(id) => self.effects.push(RaftEffect::ReadReady(id, index)),
            ReadIndexOrigin::Remote(member, id) => {
                if let RoleState::Leader(leader_state) = &mut self.role
                    && let Some(progress) = leader_state.peers.get_mut(&member)
                {
                    progress.queue_read_response(id, index);
                }
            }
        }
    }

    pub(super) fn handle_read_response(&mut self, answer: ReadIndexResponse) {
        if self.reads.pending.remove(&answer.id).is_some() {
            self.effects.push(RaftEffect::ReadReady(answer.id, answer.index));
        }
    }

    /// Rejects this member's pending reads: their leader no longer leads.
    pub(super) fn reject_own_reads(&mut self) {
        for id in std::mem::take(&mut self.reads.pending).into_keys() {
            self.effects.push(RaftEffect::ReadReady(id, None));
        }
    }

    /// Rejects reads that have waited for the maximum election timeout, as requests and responses may get lost.
    pub(super) fn expire_reads(&mut self, now: MonotonicTime) {
        let limit = self.config.election_timeout_max;
        self.reads.pending.retain(|&id, &mut since| {
            let is_expired = now >= since + limit;
            if is_expired {
                self.effects.push(RaftEffect::ReadReady(id, None));
            }
            !is_expired
        });
    }
}
