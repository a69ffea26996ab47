//! The only way of a client's proposal into the log. The leader looks for a duplicate, checks the conditions and appends in one step, so
//! that nothing can come between them. The feature level alone chooses the kind of the entry.

use raftlog_planted::plant;
use raftlog_raft::feature::{FeatureLevel, Holdback};
use raftlog_raft::ids::{OperationIndex, RequestId};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::conditions::Searched;
use super::repeats::FirstCopy;
use super::waiting::FinalRefusal;
use super::{Replica, Stream};
use crate::entry::{
    CLIENT_ID_BYTES_MAX, OPERATION_BYTES_MAX, Operation, Operations, Payload, SessionStamp, Submission,
};
use crate::keys::{Digest, KeyStamp, KeyUse};
use crate::proposal::{Proposal, Refusal, Request, StreamId};
use crate::session::owner::{self, Foreign, OWNER_BYTES_MAX};
use crate::session::{self, Verdict};

/// Sessions that may be opened before the first operation while log space is short: one of them will submit it.
const SESSIONS_BEFORE_OPERATIONS: usize = 64;

/// The decision about a proposal that is not refused at once.
enum Admission {
    Append,
    /// The proposal has the sequence of that operation.
    RepeatsSequence(OperationIndex, FirstCopy),
    /// The proposal has the key and the content of that submission.
    RepeatsKey(KeyUse),
    /// The proposal has the key of that submission, and only their operations can show whether more than a trace context differs.
    MayRepeatKey(KeyUse),
    /// A retry would be refused too. The answer waits until that is certain, as the module `waiting` describes.
    RefuseForGood(FinalRefusal),
}

impl Replica {
    /// Takes a client's request. Each proposal is answered once its entry is committed, or it is refused.
    pub fn submit(&mut self, now: MonotonicTime, request: Request) {
        self.raft.expire(now);
        let is_plain = !request.needs_attributes && request.proposals.iter().all(Proposal::is_plain);
        if is_plain || !self.is_leader() {
            self.decide(now, request, None);
        } else if self.state().has_attributes() {
            self.look_up_and_decide(now, request);
        } else {
            let refusal = self.level_refusal(now, FeatureLevel::ATTRIBUTES);
            for proposal in request.proposals {
                self.refuse(proposal.id, request.stream, refusal.clone());
            }
        }
    }

    fn level_refusal(&self, now: MonotonicTime, needed: FeatureLevel) -> Refusal {
        let holdback = self.feature_level_holdback(now).unwrap_or(Holdback::Raising);
        Refusal::FeatureUnavailable(needed, holdback)
    }

    /// Forgets a stream that has ended, and refuses its proposals that were held back.
    pub fn stream_closed(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        for proposal in self.repeats.held_back.remove(&stream).unwrap_or_default() {
            self.answer(proposal.id, Err(Refusal::NotAppended("its stream has ended")));
        }
    }

    /// Decides all proposals of a request, with what the replicator has found about their conditions. `searched` is `None` if no lookup was
    /// needed, or if none has succeeded. A condition that needs one then cannot be decided, and its proposal is refused.
    pub(super) fn decide(&mut self, now: MonotonicTime, request: Request, searched: Option<&Searched>) {
        let time = self.next_time(now);
        let stream = request.stream;
        let mut has_final_refusal = false;
        if self.is_leader() {
            self.raft.reserve_entries(request.proposals.len());
        }
        for mut proposal in request.proposals {
            if let Some(held_back) = stream.and_then(|stream| self.repeats.held_back.get_mut(&stream)) {
                held_back.push_back(proposal);
                continue;
            }
            let id = proposal.id;
            match self
                .check_leader(stream)
                .and_then(|()| self.admit(now, time, &mut proposal, searched))
            {
                Ok(Admission::Append) => {
                    let payload = self.payload(proposal, time);
                    let at = self.raft.append(payload);
                    self.record_subjects(at);
                    self.answer_after_commit(id, at);
                }
                Ok(Admission::RepeatsSequence(first, copy)) => {
                    self.take_repeat(proposal, stream, first, copy);
                }
                Ok(Admission::RepeatsKey(used)) => {
                    self.answer_duplicate(id, used.first, |committed| committed.time = used.time);
                }
                Ok(Admission::MayRepeatKey(used)) => self.compare_with_key_use(now, proposal, stream, used),
                Ok(Admission::RefuseForGood(refused)) => {
                    has_final_refusal = true;
                    self.refuse_for_good(now, id, refused);
                }
                Err(refusal) => self.refuse(id, stream, refusal),
            }
        }
        // This looks at all refusals that wait, which other requests must not pay for.
        if has_final_refusal {
            self.raft.report_confirmation();
        }
    }

    fn payload(&self, proposal: Proposal, time: UnixMicros) -> Payload {
        let Proposal {
            operations,
            session,
            key,
            untraced_content,
            submitter,
            ..
        } = proposal;
        match operations {
            None => Payload::SessionOpened,
            Some(operations) if self.state().has_attributes() => Payload::Submission(Submission {
                session,
                key: key.map(|stamp| Box::new(self.stored_stamp(stamp, untraced_content))),
                ..Submission::new(operations, submitter, time)
            }),
            Some(operations) => Payload::Operation(Operation {
                data: operations.into_plain(),
                session,
            }),
        }
    }

    /// Below feature level 5, a version that hashes all headers may lead next, and has to recognize an identical retry.
    fn stored_stamp(&self, mut stamp: KeyStamp, untraced_content: Option<Digest>) -> KeyStamp {
        if let Some(content) = untraced_content
            && self.state().feature_level >= FeatureLevel::UNTRACED_KEYS
        {
            stamp.content = content;
        }
        stamp
    }

    /// Refuses a proposal, and with it the rest of its stream.
    pub(super) fn refuse(&mut self, id: RequestId, stream: Option<StreamId>, refusal: Refusal) {
        if let Some(stream) = stream {
            self.streams.insert(stream, Stream::Refused);
        }
        self.answer(id, Err(refusal));
    }

    /// Checks that this member leads and takes proposals now. A stream must not have lost a proposal, nor have begun in another term.
    fn check_leader(&mut self, stream: Option<StreamId>) -> Result<(), Refusal> {
        if !self.is_leader() {
            return Err(Refusal::NotLeader {
                leader: self.known_leader(),
            });
        }
        let current = Stream::BegunIn(self.term());
        let state = stream.map(|stream| *self.streams.entry(stream).or_insert(current));
        if state.is_some_and(|state| state != current) {
            return Err(Refusal::NotAppended(
                "an earlier operation of this stream was not appended",
            ));
        }
        self.pause().map_or(Ok(()), |why| Err(Refusal::NotAppended(why)))
    }

    /// Decides about a proposal, and gives it the session ID that its entry has to carry. `time` is the time that its operations would get.
    /// An `Err` is answered at once, whereas `Admission::RefuseForGood` may have to wait.
    fn admit(
        &self,
        now: MonotonicTime,
        time: UnixMicros,
        proposal: &mut Proposal,
        searched: Option<&Searched>,
    ) -> Result<Admission, Refusal> {
        let state = self.state();
        let Some(operations) = &proposal.operations else {
            self.check_space(now)?;
            // A snapshot ends with an operation, so the log cannot be compacted before the first operation. That
            // operation is accepted even if space is short; further sessions are not.
            let is_first_needed = self.wants_snapshot() && state.operation_index == OperationIndex(0);
            if is_first_needed && state.sessions.len() >= SESSIONS_BEFORE_OPERATIONS {
                return Err(Refusal::LogFull);
            }
            return Ok(Admission::Append);
        };
        if operations.is_plain() && !(1..=OPERATION_BYTES_MAX).contains(&operations.as_bytes().len()) {
            return Err(Refusal::InvalidOperation("an operation has 1 byte to 1 MiB"));
        }
        // The level is committed, because a leader pauses while it raises the level.
        if state.feature_level < FeatureLevel::MORE_HEADERS && operations.has_many_headers() {
            return Err(self.level_refusal(now, FeatureLevel::MORE_HEADERS));
        }
        plant!(self.config().planted, ConditionBeforeDuplicate, {
            if let Some(refused) = self.check_conditions(&proposal.conditions, searched)? {
                return Ok(Admission::RefuseForGood(refused));
            }
        });
        if let Some(stamp) = &mut proposal.session
            && let Some(admission) = self.find_sequence(now, stamp, operations)?
        {
            return Ok(admission);
        }
        if let Some(stamp) = proposal.key
            && let Some(used) =
                self.log()
                    .state()
                    .key_use(stamp.key, time, self.application().clocks.slowest(now))
        {
            return Ok(self.admit_used_key(used, stamp, proposal.untraced_content));
        }
        if let Some(refused) = self.check_conditions(&proposal.conditions, searched)? {
            return Ok(Admission::RefuseForGood(refused));
        }
        let lacks_space_for_key = proposal.key.is_some() && !state.keys.has_space(time, state.keys_max());
        plant!(self.config().planted, YoungKeyEvicted, let lacks_space_for_key = false);
        if lacks_space_for_key {
            return Err(Refusal::KeysFull);
        }
        self.check_space(now)?;
        Ok(Admission::Append)
    }

    /// Decides about a proposal whose key is in use. The stored hash covers trace contexts if it is from below feature level 5.
    fn admit_used_key(&self, used: KeyUse, stamp: KeyStamp, untraced_content: Option<Digest>) -> Admission {
        if used.stamp == stamp || untraced_content == Some(used.stamp.content) {
            Admission::RepeatsKey(used)
        } else if untraced_content.is_some() || self.state().feature_level < FeatureLevel::UNTRACED_KEYS {
            Admission::MayRepeatKey(used)
        } else {
            Admission::RefuseForGood(FinalRefusal::key_reused(used.first))
        }
    }

    /// Checks that disks, logs and memory have space for another entry.
    pub(super) fn check_space(&self, now: MonotonicTime) -> Result<(), Refusal> {
        match self.shortage(now) {
            Some(shortage) => Err(shortage.into()),
            None if self.memory_left() == 0 => Err(Refusal::Backpressure),
            None => Ok(()),
        }
    }

    /// Looks for an earlier operation with the proposal's sequence; `None` if the sequence is new.
    fn find_sequence(
        &self,
        now: MonotonicTime,
        stamp: &mut SessionStamp,
        operations: &Operations,
    ) -> Result<Option<Admission>, Refusal> {
        match self.check_session(stamp)? {
            Verdict::New => Ok(None),
            Verdict::Duplicate(first) => {
                plant!(self.config().planted, DedupeAtApply, return Ok(None));
                let copy = self.compare_with_first(first, stamp, operations)?;
                Ok(Some(Admission::RepeatsSequence(first, copy)))
            }
            Verdict::Forgotten => Err(Refusal::SequenceForgotten),
            Verdict::Expired => Err(self.unknown_session_refusal(now, stamp)),
        }
    }

    /// The rejection for an unknown session. It has expired, unless a newer leader may have opened it and this leader
    /// has not noticed yet that it was deposed, which a lease rules out.
    fn unknown_session_refusal(&self, now: MonotonicTime, stamp: &SessionStamp) -> Refusal {
        let opened = session::opened_in(&stamp.client_id);
        if opened.is_some_and(|term| term > self.term()) && !self.has_lease(now) {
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
        let sessions = &self.state().sessions;
        let owned = sessions
            .owned_id(name, owner)
            .map_err(|Foreign| Refusal::ForeignSession)?;
        if owner.is_some() {
            stamp.client_id = name.into();
        }
        let unowned = self.log().state().verdict(stamp);
        let Some(client_id) = owned else {
            return Ok(unowned);
        };
        stamp.client_id = client_id;
        if !sessions.contains(&stamp.client_id) {
            return Ok(unowned);
        }
        // The operation may be from before the session had an owner.
        Ok(match (self.log().state().verdict(stamp), unowned) {
            (Verdict::New | Verdict::Forgotten, Verdict::Duplicate(_) | Verdict::Forgotten) => unowned,
            (owned, _) => owned,
        })
    }
}
