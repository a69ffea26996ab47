//! The leader decides the conditions of submissions. Its [table of subjects](crate::subjects) covers the operations above an index, the
//! *floor*. For a condition that reaches back further, the leader needs a *lookup*: it asks its replicator, and the whole request waits
//! meanwhile, because its submissions are decided in order.

use std::collections::BTreeMap;

use raftlog_model::attributes::SCHEDULE_PREFIX;
use raftlog_model::attributes::{ERASE_SUBJECT, before_wildcard};
use raftlog_model::ids::{LogIndex, OperationIndex, RequestId};
use raftlog_model::submission::SubmissionOperations;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use super::waiting::PermanentProposalRejection;
use crate::proposal::{
    AppendCondition, Proposal, ProposalBatch, ProposalEffect, ProposalRejection, SubjectLookupId,
    SubjectLookupResponse,
};
use crate::subjects::SubjectLastIndexCache;

/// Maximum number of requests that wait for a lookup. Clients retry further requests.
const LOOKUPS_MAX: usize = 4_096;
/// Maximum number of lookups for one request. Another is needed if the floor has passed the end of the search.
const ATTEMPTS_MAX: u8 = 3;
const LOOKUP_MISSING: ProposalRejection = ProposalRejection::NotAppended(
    "the leader's replicator has not looked up the subject of a condition in time",
);
const GUARDS_NOTHING: ProposalRejection = ProposalRejection::InvalidOperation(
    "the subject of a condition ends in '/' or has a wildcard, and has no events, so the condition guards nothing, as it applies to one \
     subject and no prefix: let all writers that may conflict also append to one shared subject, and put the condition on that",
);

/// The part of a leader's state that decides conditions.
#[derive(Debug, Default)]
pub(super) struct AppendConditionCheckState {
    /// The table is built for the first condition or firing of the term, so that clusters without them have none.
    table: Option<SubjectLastIndexCache>,
    lookups: BTreeMap<SubjectLookupId, PendingSubjectLookup>,
}

#[derive(Debug)]
struct PendingSubjectLookup {
    request: ProposalBatch,
    /// The subjects that were asked for, in the order of the response.
    subjects: Vec<String>,
    attempts: u8,
}

/// The result of a lookup.
#[derive(Debug)]
pub(super) struct CompletedSubjectLookup {
    /// The subjects, in ascending order. Each was searched back to the lowest `unchanged_since` that the request has for it.
    subjects: Vec<String>,
    found: SubjectLookupResponse,
}

/// The leader's knowledge of whether a subject has operations above an index.
enum LastSubjectChange {
    /// There is none.
    None,
    /// The last of them has this index.
    At(OperationIndex),
    /// There is none from this operation on, and earlier operations were dropped.
    Dropped(OperationIndex),
    /// None is kept, but the condition reaches back before this cutoff.
    Expired(OperationIndex),
    /// The table does not reach back that far, and no current lookup has the subject.
    Unknown,
}

impl CompletedSubjectLookup {
    fn cutoff_of(&self, subject: &String) -> Option<OperationIndex> {
        let at = self.subjects.binary_search(subject).ok()?;
        self.found.expired_through.get(at).copied()
    }
}

/// The last erasure in the table, if it may have ended the schedule of a condition.
fn later_erasure(condition: &AppendCondition, table: &SubjectLastIndexCache) -> Option<OperationIndex> {
    let since = condition.unchanged_since;
    if since == OperationIndex(0) || !condition.subject.as_bytes().starts_with(SCHEDULE_PREFIX) {
        return None;
    }
    table.last(ERASE_SUBJECT).filter(|erasure| *erasure > since)
}

/// The erasure of a run changes its schedule, so that the handler cannot write the data back with the next run. Only the replicator knows
/// what an erasure has selected.
fn change_by_erasure(
    condition: &AppendCondition,
    table: &SubjectLastIndexCache,
    searched: Option<&CompletedSubjectLookup>,
) -> LastSubjectChange {
    let Some(erasure) = later_erasure(condition, table) else {
        return LastSubjectChange::None;
    };
    let current = searched.filter(|searched| searched.found.searched_through >= erasure);
    let last = current.and_then(|searched| {
        let at = searched.subjects.binary_search(&condition.subject).ok()?;
        searched.found.last_indexes.get(at)
    });
    match last {
        None => LastSubjectChange::Unknown,
        Some(&last) if last > condition.unchanged_since => LastSubjectChange::At(last),
        Some(_) => LastSubjectChange::None,
    }
}

impl AppendConditionCheckState {
    /// The submissions that wait for a lookup.
    pub(super) fn into_waiting(self) -> impl Iterator<Item = RequestId> {
        let proposals = self
            .lookups
            .into_values()
            .flat_map(|lookup| lookup.request.proposals);
        proposals.map(|proposal| proposal.id)
    }
}

impl RaftReplica {
    /// Approximate number of subjects in this leader's table, and the number of requests that wait for a lookup.
    pub fn condition_counts(&self) -> (usize, usize) {
        let lookups = self.application().conditions.lookups.len();
        (
            self.subject_table().map_or(0, SubjectLastIndexCache::len),
            lookups,
        )
    }

    /// The number of the lookup that was begun last.
    pub fn last_lookup(&self) -> SubjectLookupId {
        self.last_lookup
    }

    /// Takes a request on a leader.
    pub(super) fn look_up_and_decide(&mut self, now: MonotonicTime, request: ProposalBatch) {
        let mut proposals = request.proposals.iter();
        if self.subject_table().is_some() || proposals.any(|proposal| !proposal.conditions.is_empty()) {
            self.prepare_subject_table();
        }
        self.continue_request(now, request, None, 0);
    }

    /// Builds the table if there is none. Subjects are evicted only here, so that the floor stands still while a request is decided.
    pub(super) fn prepare_subject_table(&mut self) -> &SubjectLastIndexCache {
        let (hooks, log) = self.raft.application_mut();
        let table = hooks
            .conditions
            .table
            .get_or_insert_with(|| SubjectLastIndexCache::of(log));
        table.evict(log, self.subjects_max);
        table
    }

    /// Takes the response to [`ProposalEffect::LookUpSubjects`]; `None` if the replicator has not responded in time. A response from an
    /// earlier term finds no request.
    pub fn subjects_found(
        &mut self,
        now: MonotonicTime,
        id: SubjectLookupId,
        found: Option<SubjectLookupResponse>,
    ) {
        self.raft.expire(now);
        let Some(PendingSubjectLookup {
            request,
            subjects,
            attempts,
        }) = self.lookups().remove(&id)
        else {
            return;
        };
        let last = self.state().operation_index;
        let is_valid = |found: &SubjectLookupResponse| {
            found.last_indexes.len() == subjects.len()
                && found
                    .last_indexes
                    .iter()
                    .chain(&found.expired_through)
                    .all(|&index| index <= last)
        };
        match found.filter(is_valid) {
            Some(found) => self.continue_request(
                now,
                request,
                Some(&CompletedSubjectLookup { subjects, found }),
                attempts,
            ),
            None => self.decide(now, request, None),
        }
    }

    /// Decides a request if its conditions can be decided, and otherwise begins another lookup. It has had `attempts` lookups.
    fn continue_request(
        &mut self,
        now: MonotonicTime,
        request: ProposalBatch,
        searched: Option<&CompletedSubjectLookup>,
        attempts: u8,
    ) {
        let probes: Vec<AppendCondition> = request.proposals.iter().flat_map(prefix_probes).collect();
        let conditions = || {
            let given = request.proposals.iter().flat_map(|proposal| &proposal.conditions);
            given.chain(&probes)
        };
        let is_open = |condition: &AppendCondition, searched| {
            matches!(self.last_change(condition, searched), LastSubjectChange::Unknown)
        };
        if attempts >= ATTEMPTS_MAX || !conditions().any(|condition| is_open(condition, searched)) {
            return self.decide(now, request, searched);
        }
        // A response has to serve every condition of the request with that subject.
        let mut asked: BTreeMap<&str, OperationIndex> = BTreeMap::new();
        for condition in conditions().filter(|condition| is_open(condition, None)) {
            let since = asked.entry(&condition.subject).or_insert(OperationIndex::MAX);
            *since = condition.unchanged_since.min(*since);
        }
        let conditions: Vec<AppendCondition> = asked
            .into_iter()
            .map(|(subject, unchanged_since)| AppendCondition {
                subject: subject.to_owned(),
                unchanged_since,
            })
            .collect();
        let through = self.subject_table().map_or(OperationIndex(0), |table| {
            let erasures = conditions.iter().filter_map(|asked| later_erasure(asked, table));
            erasures.fold(table.floor(), Ord::max)
        });
        if self.lookups().len() >= LOOKUPS_MAX {
            return self.decide(now, request, None);
        }
        self.last_lookup += 1;
        let id = self.last_lookup;
        let subjects = conditions.iter().map(|asked| asked.subject.clone()).collect();
        let lookup = PendingSubjectLookup {
            request,
            subjects,
            attempts: attempts + 1,
        };
        self.lookups().insert(id, lookup);
        self.raft.emit(ProposalEffect::LookUpSubjects {
            id,
            through,
            conditions,
        });
    }

    /// Adds the subjects of a new entry to the table.
    pub(super) fn record_subjects(&mut self, at: LogIndex) {
        let (hooks, log) = self.raft.application_mut();
        if let Some(table) = &mut hooks.conditions.table {
            table.record(log.entry(at).expect("a new entry is in memory"));
        }
    }

    /// Checks conditions. Returns `Ok(None)` if all hold, `Ok(Some(_))` for a rejection that a retry would not change, and `Err` if a lookup
    /// is missing, so that a retry may succeed. A condition that fails takes precedence over those that cannot be decided.
    pub(super) fn check_conditions(
        &self,
        proposal: &Proposal,
        searched: Option<&CompletedSubjectLookup>,
    ) -> Result<Option<PermanentProposalRejection>, ProposalRejection> {
        let conditions = &proposal.conditions;
        let rejected = |rejection| {
            Some(PermanentProposalRejection {
                rejection,
                depends_on: OperationIndex(0),
            })
        };
        let last = self.state().operation_index;
        if conditions
            .iter()
            .any(|condition| condition.unchanged_since > last)
        {
            return Ok(rejected(ProposalRejection::InvalidOperation(
                "unchanged_since is above the last index of the log: give an index that a read of this cluster has returned",
            )));
        }
        let mut verdict = Ok(None);
        for probe in prefix_probes(proposal) {
            match self.last_change(&probe, searched) {
                LastSubjectChange::At(_) => {}
                LastSubjectChange::Unknown => verdict = Err(LOOKUP_MISSING),
                LastSubjectChange::None | LastSubjectChange::Dropped(_) | LastSubjectChange::Expired(_) => {
                    return Ok(rejected(GUARDS_NOTHING));
                }
            }
        }
        for condition in conditions {
            match self.last_change(condition, searched) {
                LastSubjectChange::None => {}
                LastSubjectChange::At(index) => {
                    let rejection = ProposalRejection::ConditionFailed {
                        subject: condition.subject.clone(),
                        index,
                    };
                    return Ok(Some(PermanentProposalRejection {
                        rejection,
                        depends_on: index,
                    }));
                }
                LastSubjectChange::Dropped(first_index) => {
                    verdict = verdict.map(|_| rejected(ProposalRejection::ConditionTooOld { first_index }));
                }
                LastSubjectChange::Expired(cutoff) => {
                    let too_old = PermanentProposalRejection {
                        rejection: ProposalRejection::ConditionExpired(cutoff),
                        depends_on: self
                            .subject_table()
                            .map_or_default(SubjectLastIndexCache::last_expiry),
                    };
                    verdict = verdict.map(|_| Some(too_old));
                }
                LastSubjectChange::Unknown => verdict = Err(LOOKUP_MISSING),
            }
        }
        verdict
    }

    fn last_change(
        &self,
        condition: &AppendCondition,
        searched: Option<&CompletedSubjectLookup>,
    ) -> LastSubjectChange {
        let table = self
            .subject_table()
            .expect("a request with conditions has built the table");
        let recent = table.cutoffs().of_subject(&condition.subject);
        plant!(RecentSubjectsIgnoreCutoffs, let recent = OperationIndex(0));
        let cutoff = searched
            .and_then(|searched| searched.cutoff_of(&condition.subject))
            .map_or(recent, |found| found.max(recent));
        // Operations without attributes have no subject.
        let since = condition
            .unchanged_since
            .max(cutoff)
            .max(self.state().attributes_from.saturating_sub(1));
        // A subject without a kept operation is new again.
        let is_too_old = (OperationIndex(1)..cutoff).contains(&condition.unchanged_since);
        plant!(ConditionPassesExpired, let is_too_old = false);
        match self.last_change_since(since, condition, table, searched) {
            LastSubjectChange::None if is_too_old => LastSubjectChange::Expired(cutoff),
            LastSubjectChange::None => change_by_erasure(condition, table, searched),
            change => change,
        }
    }

    fn last_change_since(
        &self,
        since: OperationIndex,
        condition: &AppendCondition,
        table: &SubjectLastIndexCache,
        searched: Option<&CompletedSubjectLookup>,
    ) -> LastSubjectChange {
        if let Some(last) = table.last(&condition.subject) {
            plant!(ConditionOnCommitted if last > self.log().committed_operations(), return LastSubjectChange::None);
            return if last > since {
                LastSubjectChange::At(last)
            } else {
                LastSubjectChange::None
            };
        }
        if since >= table.floor() {
            return LastSubjectChange::None;
        }
        let current = searched.filter(|searched| searched.found.searched_through >= table.floor());
        plant!(StaleLookup, let current = searched);
        let Some(CompletedSubjectLookup { subjects, found }) = current else {
            return LastSubjectChange::Unknown;
        };
        let reaches_back = found.first_index <= since + 1;
        plant!(ConditionGuessed, let reaches_back = true);
        match subjects
            .binary_search(&condition.subject)
            .ok()
            .and_then(|at| found.last_indexes.get(at))
        {
            None => LastSubjectChange::Unknown,
            Some(&last) if last > since => LastSubjectChange::At(last),
            Some(_) if reaches_back => LastSubjectChange::None,
            Some(_) => LastSubjectChange::Dropped(found.first_index),
        }
    }

    fn subject_table(&self) -> Option<&SubjectLastIndexCache> {
        self.application().conditions.table.as_ref()
    }

    fn lookups(&mut self) -> &mut BTreeMap<SubjectLookupId, PendingSubjectLookup> {
        &mut self.raft.application_mut().0.conditions.lookups
    }
}

/// A subject that ends in `/` or has a wildcard is probably meant as a prefix, unless the proposal appends to it or it has operations. Returns
/// a condition for each subject that needs such operations, which fails if there are any.
fn prefix_probes(proposal: &Proposal) -> impl Iterator<Item = AppendCondition> {
    let appends_to = |subject: &str| {
        let mut operations = proposal.operations.iter().flat_map(SubmissionOperations::iter);
        operations.any(|(envelope, _)| envelope.subject() == subject)
    };
    let subjects = proposal.conditions.iter().map(|condition| &condition.subject);
    subjects
        .filter(|subject| subject.ends_with('/') || before_wildcard(subject).is_some())
        .filter(move |subject| !appends_to(subject))
        .map(|subject| AppendCondition {
            subject: subject.clone(),
            unchanged_since: OperationIndex(0),
        })
}
