//! Submissions with conditions or idempotency keys, on the leader. It looks for a duplicate, checks the conditions and appends in one step,
//! so that nothing can come between them.

use super::Raft;
use super::conditions::{Decision, Searched};
use super::proposals::Admission;
use crate::effect::{Append, Committed, Effect, Refusal, RequestId};
use crate::entry::{Payload, Submission};
use crate::feature::Holdback;
use crate::keys::KeyUse;
use crate::planted::Bug;
use raftlog_time::{Time, UnixMicros};

/// What becomes of a submission.
enum Outcome {
    Admitted(Admission),
    /// It repeats the key and the content of that submission.
    Repeats(KeyUse),
    Decided(Decision),
}

impl Raft {
    /// Proposes the submissions of one request, in order. Each gets an [`Effect::Answer`].
    pub fn append(&mut self, now: Time, request: Vec<Append>) {
        self.expire(now);
        let refusal = if !self.is_leader() {
            Refusal::NotLeader { leader: self.leader }
        } else if !self.log.replicated_state().has_attributes() {
            Refusal::FeatureUnavailable(self.feature_level_holdback(now).unwrap_or(Holdback::Raising))
        } else {
            return self.begin_request(now, request);
        };
        self.refuse_request(request, &refusal);
    }

    pub(super) fn refuse_request(&mut self, request: Vec<Append>, refusal: &Refusal) {
        for append in request {
            self.refuse(append.id, None, refusal.clone());
        }
    }

    /// Decides all submissions of a request, with what the replicator has found.
    pub(super) fn take_request(&mut self, now: Time, request: Vec<Append>, searched: Option<&Searched>) {
        let time = self.next_time(now);
        for mut append in request {
            let id = append.id;
            match self.judge(now, time, &mut append, searched) {
                Ok(Outcome::Admitted(Admission::Append)) => {
                    let at = self.append_payload(Payload::Submission(Submission {
                        session: append.session,
                        key: append.key.map(Box::new),
                        ..Submission::new(append.operations, append.submitter, time)
                    }));
                    self.record_subjects(at);
                    self.wait_for_commit(at, id);
                }
                Ok(Outcome::Admitted(admission)) => self.take_repeat(id, None, admission, append.operations),
                Ok(Outcome::Repeats(used)) => self.answer_key(id, used),
                Ok(Outcome::Decided(Decision { refusal, rests_on })) => {
                    self.refuse_for_good(now, id, refusal, rests_on);
                }
                Err(refusal) => self.refuse(id, None, refusal),
            }
        }
        self.settle_refusals();
    }

    fn judge(
        &self,
        now: Time,
        time: UnixMicros,
        append: &mut Append,
        searched: Option<&Searched>,
    ) -> Result<Outcome, Refusal> {
        self.check_not_changing()?;
        if self.has(Bug::ConditionBeforeDuplicate)
            && let Some(decision) = self.check_conditions(&append.conditions, searched)?
        {
            return Ok(Outcome::Decided(decision));
        }
        if let Some(stamp) = &mut append.session
            && let Some(admission) = self.admit_in_session(now, stamp, || append.operations.clone())?
        {
            return Ok(Outcome::Admitted(admission));
        }
        let state = self.log.replicated_state();
        if let Some(stamp) = append.key
            && let Some(used) = self.log.key_use(stamp.key, time, self.clocks.slowest(now))
        {
            return Ok(if used.stamp == stamp {
                Outcome::Repeats(used)
            } else {
                Outcome::Decided(Decision {
                    refusal: Refusal::KeyReused(used.first),
                    rests_on: used.first,
                })
            });
        }
        if let Some(decision) = self.check_conditions(&append.conditions, searched)? {
            return Ok(Outcome::Decided(decision));
        }
        if append.key.is_some()
            && !state.keys.has_room(time, state.keys_max())
            && !self.has(Bug::YoungKeyEvicted)
        {
            return Err(Refusal::KeysFull);
        }
        self.check_room(now)?;
        Ok(Outcome::Admitted(Admission::Append))
    }

    /// Answers a submission that repeats a key, once the first is committed.
    fn answer_key(&mut self, id: RequestId, used: KeyUse) {
        match self.log.log_index_of(used.first) {
            Some(at) if at > self.commit => self.wait_for_commit(at, id),
            _ => {
                let committed = Committed {
                    time: used.time,
                    ..self.first_copy(used.first)
                };
                self.effects.push(Effect::Answer(id, Ok(committed)));
            }
        }
    }
}
