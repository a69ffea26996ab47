//! A question about one subject, which goes from consumer to consumer. It has one read at a time, so that it does not crowd out the reads
//! for workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_proto::v1::SubjectProgress;
use raftlog_raft::ids::OperationIndex;

use crate::Context;
use crate::api::{CallId, Refusal};
use crate::consumer::{Consumer, Search};
use crate::effect::Effect;
use crate::read::{Found, Read};

#[derive(Debug)]
pub(super) struct SubjectView {
    pub(super) subject: Arc<str>,
    /// The answers so far, by the name of the consumer.
    answers: BTreeMap<Arc<str>, SubjectProgress>,
    /// The latest read, and its result once that has arrived.
    read: Option<(Read, Option<Found>)>,
    has_failed: bool,
}

impl SubjectView {
    pub(super) fn new(subject: &str) -> Self {
        Self {
            subject: subject.into(),
            answers: BTreeMap::new(),
            read: None,
            has_failed: false,
        }
    }

    pub(super) fn found(&mut self, read: &Read, found: Found) {
        if let Some((_, result)) = self.read.as_mut().filter(|(awaited, _)| awaited == read) {
            *result = Some(found);
        }
    }

    /// Forgets the answers, whose errors may quote erased data.
    pub(super) fn begin_again(&mut self) {
        self.answers.clear();
    }

    /// Asks these consumers, as far as that needs no waiting. Returns whether the question has ended.
    pub(super) fn advance(
        &mut self,
        call: CallId,
        commit: OperationIndex,
        consumers: &[(&Arc<str>, &Consumer)],
        context: &mut Context,
    ) -> bool {
        for &(name, consumer) in consumers {
            if self.has_failed || self.answers.contains_key(name) {
                continue;
            }
            if !consumer.obeys_erasures(context) {
                return false;
            }
            let search = match self.read.as_ref().filter(|(read, _)| consumer.awaits(read)) {
                None => Some(consumer.search(call, &self.subject, commit)),
                Some((_, None)) => return false,
                Some((read, Some(found))) => consumer.continue_search(&self.subject, read, found, context),
            };
            self.read = None;
            match search {
                Some(Search::Ended(progress)) => _ = self.answers.insert(Arc::clone(name), progress),
                Some(Search::Needs(read)) => {
                    context.effects.push(Effect::Read(read.clone()));
                    self.read = Some((read, None));
                    return false;
                }
                None => self.has_failed = true,
            }
        }
        true
    }

    pub(super) fn answer_of(&self, consumer: &str) -> Result<SubjectProgress, Refusal> {
        let unread = Refusal::Busy("the operations of the subject cannot be read now: try again");
        self.answers.get(consumer).cloned().ok_or(unread)
    }
}
