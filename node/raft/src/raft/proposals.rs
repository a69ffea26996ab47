//! Proposals on the leader: admission, duplicates within a session, and responses.

use std::collections::btree_map::Entry as MapEntry;

use super::{Raft, Role};
use crate::effect::{Committed, Effect, Proposal, Proposed, Refusal, RequestId, Room, StreamId};
use crate::entry::{
    CLIENT_ID_BYTES_MAX, Entry, OPERATION_BYTES_MAX, Operations, Payload, SessionStamp, Submission,
};
use crate::ids::{LogIndex, OperationIndex};
use crate::planted::Bug;
use crate::session::owner::{self, Foreign, OWNER_BYTES_MAX};
use crate::session::{self, Verdict};
use raftlog_time::{Time, UnixMicros};

/// Sessions that may be opened before the first operation while log space is short: one of them will submit it.
const SESSIONS_BEFORE_OPERATIONS: usize = 64;

#[derive(Clone, Copy)]
pub(super) enum Admission {
    Append,
    /// A duplicate of that operation.
    Duplicate(OperationIndex),
    /// It has the sequence of that operation, whose entry has to be read from disk to compare the two.
    Repeats(OperationIndex, LogIndex),
    /// It has the sequence of that operation, which only the replicator may still have.
    RepeatsCompacted(OperationIndex),
    /// It asks for the index of that committed operation, whatever its data are.
    Asks(OperationIndex),
}

impl Raft {
    /// Proposes an entry. The response is [`Effect::Answer`], once the entry is committed or the proposal is rejected.
    pub fn propose(&mut self, now: Time, proposal: Proposal) {
        self.propose_all(now, [proposal]);
    }

    /// Like [`Raft::propose`] for each proposal in turn.
    pub fn propose_all(&mut self, now: Time, proposals: impl IntoIterator<Item = Proposal>) {
        self.expire(now);
        for proposal in proposals {
            self.take_proposal(now, proposal);
        }
    }

    fn take_proposal(&mut self, now: Time, proposal: Proposal) {
        let Some(proposal) = self.repeats.hold_back(proposal) else {
            return;
        };
        let Proposal {
            id,
            stream,
            mut proposed,
            submitter,
        } = proposal;
        let payload = match (self.admit(now, stream, &mut proposed), proposed) {
            (Err(refusal), _) => return self.refuse(id, stream, refusal),
            (Ok(_), Proposed::OpenSession) => Payload::SessionOpened,
            (Ok(Admission::Append), Proposed::Operation(operation))
                if self.log.replicated_state().has_attributes() =>
            {
                let submission =
                    Submission::new(Operations::plain(operation.data), submitter, self.next_time(now));
                Payload::Submission(Submission {
                    session: operation.session,
                    ..submission
                })
            }
            (Ok(Admission::Append), Proposed::Operation(operation)) => Payload::Operation(operation),
            (Ok(admission), Proposed::Operation(operation)) => {
                return self.take_repeat(id, stream, admission, Operations::plain(operation.data));
            }
        };
        let at = self.append_payload(payload);
        self.wait_for_commit(at, id);
    }

    /// Answers operations whose sequence their session has used, or begins to compare them with the first copy.
    pub(super) fn take_repeat(
        &mut self,
        id: RequestId,
        stream: Option<StreamId>,
        admission: Admission,
        operations: Operations,
    ) {
        match admission {
            Admission::Append => unreachable!("new operations are appended"),
            Admission::Duplicate(first) => self.answer_duplicate(first, id),
            Admission::Repeats(first, at) => {
                self.repeats.begin(self.term, id, stream, first, operations);
                self.effects.push(Effect::ReadFirstCopy { id, at });
            }
            Admission::RepeatsCompacted(first) => {
                self.repeats
                    .begin_compacted(self.term, id, stream, first, &operations);
                self.effects.push(Effect::HashFirstCopy { id, first });
            }
            Admission::Asks(first) => self.answer_not_compared(first, id),
        }
    }

    pub(super) fn refuse(&mut self, id: RequestId, stream: Option<StreamId>, refusal: Refusal) {
        if let Some(stream) = stream {
            self.streams.insert(stream, None);
        }
        self.effects.push(Effect::Answer(id, Err(refusal)));
    }

    /// The stream has ended.
    pub fn stream_closed(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        for proposal in self.repeats.release(stream).unwrap_or_default() {
            let refusal = Refusal::NotAppended("its stream has ended");
            self.effects.push(Effect::Answer(proposal.id, Err(refusal)));
        }
    }

    fn admit(
        &mut self,
        now: Time,
        stream: Option<u64>,
        proposed: &mut Proposed,
    ) -> Result<Admission, Refusal> {
        if !self.is_leader() {
            return Err(Refusal::NotLeader { leader: self.leader });
        }
        if let Some(stream) = stream {
            let began = match self.streams.entry(stream) {
                MapEntry::Vacant(place) => *place.insert(Some(self.term)),
                MapEntry::Occupied(place) => *place.get(),
            };
            if began != Some(self.term) {
                return Err(Refusal::NotAppended(
                    "an earlier operation of this stream was not appended",
                ));
            }
        }
        self.check_not_changing()?;
        if let Proposed::Operation(operation) = proposed {
            if operation.data.is_empty() || operation.data.len() > OPERATION_BYTES_MAX {
                return Err(Refusal::InvalidOperation("an operation has 1 byte to 1 MiB"));
            }
            if let Some(stamp) = &mut operation.session
                && let Some(admission) =
                    self.admit_in_session(now, stamp, || Operations::plain(operation.data.clone()))?
            {
                return Ok(admission);
            }
        }
        self.check_room(now)?;
        // A snapshot ends with an operation, so the log cannot be compacted before the first operation. That
        // operation is accepted even if space is short; further sessions are not.
        let replicated_state = self.log.replicated_state();
        let is_first_needed =
            self.wants_snapshot.is_some() && replicated_state.operation_index == OperationIndex(0);
        let has_sessions = replicated_state.sessions.len() >= SESSIONS_BEFORE_OPERATIONS;
        if is_first_needed && has_sessions && matches!(proposed, Proposed::OpenSession) {
            return Err(Refusal::LogFull);
        }
        Ok(Admission::Append)
    }

    pub(super) fn check_not_changing(&self) -> Result<(), Refusal> {
        if self.is_raising() {
            return Err(Refusal::NotAppended("the feature level is being raised"));
        }
        if self.transfer.is_some() {
            return Err(Refusal::NotAppended("leadership is being handed over"));
        }
        Ok(())
    }

    /// `None` if the sequence is new. `operations` is only called to compare them with a first copy.
    pub(super) fn admit_in_session(
        &self,
        now: Time,
        stamp: &mut SessionStamp,
        operations: impl FnOnce() -> Operations,
    ) -> Result<Option<Admission>, Refusal> {
        match self.check_session(stamp)? {
            Verdict::New => Ok(None),
            Verdict::Duplicate(_) if self.has(Bug::DedupeAtApply) => Ok(None),
            Verdict::Duplicate(first) => self.compare_with_first(first, stamp, &operations()).map(Some),
            Verdict::Forgotten => Err(Refusal::SequenceForgotten),
            Verdict::Expired => Err(self.unknown_session_refusal(now, stamp)),
        }
    }

    /// Checks that disks, logs and memory have room for another entry.
    pub(super) fn check_room(&self, now: Time) -> Result<(), Refusal> {
        if let Some(refusal) = self.space_refusal(now) {
            return Err(refusal);
        }
        if self.memory_left() == 0 {
            return Err(Refusal::Backpressure);
        }
        Ok(())
    }

    /// The weight of the entries that may be appended before [`Refusal::Backpressure`].
    fn memory_left(&self) -> usize {
        let uncommitted_max = self.uncommitted_bytes_max();
        // Committed entries also stay in memory until the own disk has written them.
        let all_max = self.config.recent_bytes_max.saturating_add(uncommitted_max);
        let uncommitted = uncommitted_max.saturating_sub(self.claimed_bytes());
        uncommitted.min(all_max.saturating_sub(self.log.recent_bytes()))
    }

    /// The weight of proposals that there is memory for. Only a leader has a limit: other members refuse proposals at once.
    pub fn room_for_proposals(&self) -> Room {
        if !self.is_leader() {
            return Room::UNLIMITED;
        }
        Room {
            left: if self.awaits_reserves() {
                0
            } else {
                self.memory_left()
            },
            max: self.uncommitted_bytes_max(),
        }
    }

    /// The rejection for an unknown session. It has expired, unless a newer leader may have opened it and this leader
    /// has not noticed yet that it was deposed, which a lease rules out.
    fn unknown_session_refusal(&self, now: Time, stamp: &SessionStamp) -> Refusal {
        let opened = session::opened_in(&stamp.client_id);
        if opened.is_some_and(|term| term > self.term) && !self.has_lease(now) {
            return Refusal::NotAppended("its session was opened by a newer leader or in another cluster");
        }
        Refusal::SessionExpired
    }

    /// Looks the operation up in its session, and gives it the session ID that its entry has to carry.
    fn check_session(&self, stamp: &mut SessionStamp) -> Result<Verdict, Refusal> {
        let (name, owner) = owner::split(&stamp.client_id);
        if name.is_empty() || name.len() > CLIENT_ID_BYTES_MAX || owner.map_or(0, str::len) > OWNER_BYTES_MAX
        {
            return Err(Refusal::InvalidOperation("a client_id has at most 256 bytes"));
        }
        let sessions = &self.log.replicated_state().sessions;
        let owned = sessions
            .owned_id(name, owner)
            .map_err(|Foreign| Refusal::ForeignSession)?;
        if owner.is_some() {
            stamp.client_id = name.into();
        }
        let unowned = self.log.verdict(stamp);
        let Some(client_id) = owned else {
            return Ok(unowned);
        };
        stamp.client_id = client_id;
        if !sessions.contains(&stamp.client_id) {
            return Ok(unowned);
        }
        // The operation may be from before the session had an owner.
        Ok(match (self.log.verdict(stamp), unowned) {
            (Verdict::New | Verdict::Forgotten, Verdict::Duplicate(_) | Verdict::Forgotten) => unowned,
            (owned, _) => owned,
        })
    }

    /// Compares an operation with that which its session has appended under the same sequence.
    fn compare_with_first(
        &self,
        first: OperationIndex,
        stamp: &SessionStamp,
        operations: &Operations,
    ) -> Result<Admission, Refusal> {
        // Clients look for their last sequence with requests that are never appended, whatever their operation is.
        let only_asks = session::acknowledges_own_sequence(stamp);
        // A snapshot does not contain the operations that it covers.
        let Some(at) = self.log.log_index_of(first) else {
            return if only_asks {
                Ok(Admission::Asks(first))
            } else if self.repeats.is_full_of_compacted() {
                Err(Refusal::Backpressure)
            } else {
                Ok(Admission::RepeatsCompacted(first))
            };
        };
        match self.log.entry(at) {
            Some(entry) if entry.has_operations(operations) => Ok(Admission::Duplicate(first)),
            _ if only_asks && at <= self.commit => Ok(Admission::Asks(first)),
            _ if only_asks => Err(Refusal::NotAppended(
                "the operation with its sequence is not committed yet",
            )),
            Some(_) => Err(self.sequence_reused(first, at)),
            None if self.repeats.is_full() => Err(Refusal::Backpressure),
            None => Ok(Admission::Repeats(first, at)),
        }
    }

    /// Another leader may still replace an uncommitted operation, after which the sequence is free again.
    pub(super) fn sequence_reused(&self, first: OperationIndex, at: LogIndex) -> Refusal {
        if at <= self.commit {
            Refusal::SequenceReused(first)
        } else {
            Refusal::NotAppended("another operation with its sequence is not committed yet")
        }
    }

    /// Answers a duplicate of the operation `first`, once that is committed.
    pub(super) fn answer_duplicate(&mut self, first: OperationIndex, id: RequestId) {
        match self.log.log_index_of(first) {
            Some(at) => self.wait_for_commit(at, id),
            None => self.effects.push(Effect::Answer(id, Ok(self.first_copy(first)))),
        }
    }

    /// Answers a proposal that has the sequence of the committed operation `first`, and possibly other data.
    pub(super) fn answer_not_compared(&mut self, first: OperationIndex, id: RequestId) {
        let committed = Committed {
            not_compared: true,
            ..self.first_copy(first)
        };
        self.effects.push(Effect::Answer(id, Ok(committed)));
    }

    /// The place of a committed operation.
    pub(super) fn first_copy(&self, first: OperationIndex) -> Committed {
        if let Some(at) = self.log.log_index_of(first) {
            return self.committed_at(at);
        }
        // Only a snapshot still covers it: its log index and term are at most those of the base.
        let base = self.log.base().position;
        Committed {
            operation_index: first,
            log_index: base.index,
            term: base.term,
            time: UnixMicros::default(),
            not_compared: false,
        }
    }

    pub(super) fn wait_for_commit(&mut self, at: LogIndex, id: RequestId) {
        if at <= self.commit || self.has(Bug::AnsweredAtAppend) {
            self.answer_committed(at, id);
        } else if let Role::Leader(leader_state) = &mut self.role {
            // Only a duplicate goes anywhere but to the end.
            let pending = &mut leader_state.pending_proposals;
            pending.insert(pending.partition_point(|&(earlier, _)| earlier <= at), (at, id));
        }
    }

    pub(super) fn answer_committed(&mut self, at: LogIndex, id: RequestId) {
        self.effects.push(Effect::Answer(id, Ok(self.committed_at(at))));
    }

    fn committed_at(&self, at: LogIndex) -> Committed {
        let (operation_index, time) = if let Some(Entry {
            operation_index: last,
            payload: Payload::Submission(submission),
            ..
        }) = self.log.entry(at)
        {
            (*last + 1 - submission.operations.count(), submission.time)
        } else {
            // A new session has no operation, and gets the index of the last operation before it.
            let before = self.log.operation_index_at(at - 1);
            (
                self.log.operation_index_at(at).min(before + 1),
                UnixMicros::default(),
            )
        };
        Committed {
            operation_index,
            time,
            log_index: at,
            term: self.log.term_at(at).expect("a committed entry is in the log"),
            not_compared: false,
        }
    }
}
