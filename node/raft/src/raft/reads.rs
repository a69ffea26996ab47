//! Linearizable reads by ReadIndex (thesis 6.4). The leader notes its commit index and confirms that it still leads, by
//! its lease or by a round to a quorum. The reader then waits until it has committed that index itself.

use std::collections::VecDeque;

use super::{Raft, Role};
use crate::effect::{Effect, RequestId};
use crate::ids::{LogIndex, MemberId, OperationIndex};
use crate::message::{AppendEntriesResponse, Body, ReadAnswer};
use crate::planted::Bug;
use raftlog_time::Time;

/// The source of a ReadIndex request: this member or a follower.
#[derive(Debug, Clone, Copy)]
enum Reader {
    Local(RequestId),
    Remote(MemberId, u64),
}

#[derive(Debug, Clone, Copy)]
struct Read {
    reader: Reader,
    index: OperationIndex,
    /// A quorum has to acknowledge this or a later round.
    round: u64,
}

/// Counts of the reads that a member has answered as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadCounts {
    /// Reads answered at once, under a lease.
    pub by_lease: u64,
    /// Reads answered after a quorum acknowledged a round.
    pub by_round: u64,
}

#[derive(Debug, Default)]
pub(super) struct LeaderReads {
    /// Reads that wait for the term's first commit; before it, the leader's commit index may be too low.
    waiting: Vec<Reader>,
    /// Reads that wait for their round, in order.
    confirming: VecDeque<Read>,
}

impl LeaderReads {
    fn len(&self) -> usize {
        self.waiting.len() + self.confirming.len()
    }

    pub(super) fn into_local(self) -> impl Iterator<Item = RequestId> {
        let readers = self
            .waiting
            .into_iter()
            .chain(self.confirming.into_iter().map(|read| read.reader));
        readers.filter_map(|reader| match reader {
            Reader::Local(id) => Some(id),
            Reader::Remote(..) => None,
        })
    }
}

impl Raft {
    /// Requests the read index for a linearizable read. The response is [`Effect::ReadReady`].
    pub fn read_index(&mut self, now: Time, id: RequestId) {
        self.expire(now);
        if self.is_leader() {
            self.start_read(now, Reader::Local(id));
            self.confirm_reads();
            return;
        }
        match self.leader {
            Some(leader) if self.reads.len() < self.config.reads_max => {
                self.reads.insert(id, now);
                let response = AppendEntriesResponse {
                    round: 0,
                    match_index: LogIndex(0),
                    received: LogIndex(0),
                    conflict: None,
                    read_requests: vec![id],
                    full: self.full,
                    reserved_bytes: self.config.reserved_bytes,
                    supports: self.config.supports,
                    wants_snapshot: self.wants_snapshot,
                    history_after: self.history_after(),
                    execution_fails: self.execution_fails_since.is_some(),
                    replicator_level: self.replicator_level,
                    is_watched: self.is_watched,
                };
                self.send(leader, self.term, Body::AppendEntriesResponse(response));
            }
            _ => self.effects.push(Effect::ReadReady(id, None)),
        }
    }

    pub(super) fn handle_read_request(&mut self, now: Time, from: MemberId, id: u64) {
        self.start_read(now, Reader::Remote(from, id));
    }

    /// Starts a read that was requested before `now`. A lease that is valid at `now` proves that no other leader had
    /// committed anything by then; it may expire before the response arrives.
    fn start_read(&mut self, now: Time, reader: Reader) {
        let ready = self.term_has_commit() || self.has(Bug::ReadBeforeCommit);
        let index = self.log.operation_index_at(self.commit);
        let reads_max = self.config.reads_max;
        if self.has_lease(now) {
            self.read_counts.by_lease += 1;
            return self.finish_read(reader, Some(index));
        }
        let Role::Leader(leader_state) = &mut self.role else {
            return;
        };
        if leader_state.reads.len() >= reads_max {
            self.finish_read(reader, None);
        } else if ready {
            let round = leader_state.request_round();
            leader_state
                .reads
                .confirming
                .push_back(Read { reader, index, round });
        } else {
            leader_state.reads.waiting.push(reader);
        }
    }

    /// Starts the reads that waited for the term's first commit.
    pub(super) fn start_waiting_reads(&mut self, now: Time) {
        let Role::Leader(leader_state) = &mut self.role else {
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
        let Role::Leader(leader_state) = &mut self.role else {
            return;
        };
        let of_others = |reader: &Reader| !matches!(reader, Reader::Remote(id, _) if *id == member);
        leader_state.reads.waiting.retain(of_others);
        leader_state
            .reads
            .confirming
            .retain(|read| of_others(&read.reader));
        if let Some(progress) = leader_state.peers.get_mut(&member) {
            progress.read_answers.clear();
        }
    }

    /// Answers reads after a member acknowledged `round`.
    pub(super) fn confirm_reads_by(&mut self, round: u64) {
        let accepts_earlier_rounds = round > 0 && self.has(Bug::ReadByEarlierRound);
        if let Role::Leader(leader_state) = &mut self.role
            && accepts_earlier_rounds
        {
            let waiting = leader_state.reads.confirming.iter_mut();
            waiting.for_each(|read| read.round = read.round.min(round));
        }
        self.confirm_reads();
    }

    /// Answers the reads whose round a quorum has acknowledged.
    fn confirm_reads(&mut self) {
        if self
            .leader_state()
            .is_none_or(|leader_state| leader_state.reads.confirming.is_empty())
        {
            return;
        }
        let acknowledged = if self.has(Bug::ReadWithoutQuorum) {
            u64::MAX
        } else {
            self.round_of_quorum()
        };
        while let Role::Leader(leader_state) = &mut self.role
            && let Some(read) = leader_state
                .reads
                .confirming
                .pop_front_if(|read| read.round <= acknowledged)
        {
            self.read_counts.by_round += 1;
            self.finish_read(read.reader, Some(read.index));
        }
    }

    fn finish_read(&mut self, reader: Reader, index: Option<OperationIndex>) {
        match reader {
            Reader::Local(id) => self.effects.push(Effect::ReadReady(id, index)),
            Reader::Remote(member, id) => {
                if let Role::Leader(leader_state) = &mut self.role
                    && let Some(progress) = leader_state.peers.get_mut(&member)
                {
                    progress.answer_read(id, index);
                }
            }
        }
    }

    pub(super) fn handle_read_answer(&mut self, answer: ReadAnswer) {
        if self.reads.remove(&answer.id).is_some() {
            self.effects.push(Effect::ReadReady(answer.id, answer.index));
        }
    }

    /// Rejects this member's pending reads: their leader no longer leads.
    pub(super) fn reject_own_reads(&mut self) {
        for id in std::mem::take(&mut self.reads).into_keys() {
            self.effects.push(Effect::ReadReady(id, None));
        }
    }

    /// Rejects reads that have waited for the maximum election timeout, as requests and responses may get lost.
    pub(super) fn expire_reads(&mut self, now: Time) {
        let limit = self.config.election_timeout_max;
        let expired: Vec<RequestId> = self
            .reads
            .iter()
            .filter(|(_, since)| now >= **since + limit)
            .map(|(&id, _)| id)
            .collect();
        for id in expired {
            self.reads.remove(&id);
            self.effects.push(Effect::ReadReady(id, None));
        }
    }
}
