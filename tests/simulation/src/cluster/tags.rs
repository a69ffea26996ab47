//! The workload of tags. Writers tag their operations, and add conditions with tags, prefixes or `all`. Racers on different subjects compete
//! for one tag, and unrelated operations go on while any condition waits. The [model](crate::filters) judges the results.

use std::time::Duration;

use raftlog_core::{
    CommittedProposal, FilterCondition, FilterLookup, FilterLookupResult, NodeInput, Proposal,
    ProposalRejection,
};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationFilter, TagFilter, TagSet};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::SubmissionOperations;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::schedule::SCHEDULED_BY_HEADER;
use rand::RngExt as _;

use super::SimCluster;
use crate::client::SimAppendAttempt;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};
use crate::filters::{has_tags, overlapped_cutoff};

/// The longest time between two turns while faults occur, and afterwards.
const TURN_MAX: Duration = Duration::from_secs(1);
const HEALED_TURN_MAX: Duration = Duration::from_millis(100);
/// Racers arrive within this time, so that some find the leader between two turns of comparisons.
const RACE_MAX: Duration = Duration::from_micros(5);
/// This many consecutive submissions share a rare tag.
const SUBMISSIONS_PER_SEAT: usize = 8;
const UNRELATED_OPERATIONS: usize = 4;
/// No subject has the last one.
const PREFIXES: [&str; 5] = ["orders/", "orders/1", "new/", "new/1", "never/"];

fn filter_of(subjects: &[String], prefixes: &[String], tags: &[String]) -> Option<OperationFilter> {
    OperationFilter::of_request(subjects, prefixes, tags).expect("the texts are valid")
}

impl SimCluster {
    pub(super) fn schedule_tags(&mut self) {
        let at = self.soon(if self.has_healed() {
            HEALED_TURN_MAX
        } else {
            TURN_MAX
        });
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::TagsTurn);
    }

    pub(super) fn tags_turn(&mut self) {
        self.schedule_tags();
        let leader = self.any_leader();
        let raft = self.pods[&leader]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        // A cluster whose founders were late or outdated refuses tags for a while.
        if raft.is_some_and(|raft| raft.feature_level() < FeatureLevel::TAGS) && self.one_in(10) {
            self.command(leader, NodeInput::RaiseFeatureLevel);
        }
        if self.has_healed() {
            if self.awaits_filter_condition() {
                self.append_unrelated(leader);
            }
        } else if !self.are_clients_quiet() && self.one_in(3) {
            self.race(leader);
        }
    }

    /// Sends submissions on different subjects, each with a common tag and a condition on it.
    fn race(&mut self, leader: NodeNumber) {
        let tag = [self.any_tag()];
        let condition = self.any_condition_on(filter_of(&[], &[], &tag));
        for _ in 0..self.random.random_range(2..=4) {
            let number = self.invariants.submissions.next_number();
            let subject = if self.one_in(3) {
                String::new()
            } else {
                format!("new/{number}")
            };
            let mut proposal = self.tagged_proposal(&subject, &tag[0], 1);
            // A racer without a condition passes those that wait.
            if !self.one_in(6) {
                proposal.filter_conditions.push(condition.clone());
            }
            let at = self.soon(RACE_MAX);
            self.append_once(at, leader, proposal);
        }
    }

    fn append_unrelated(&mut self, leader: NodeNumber) {
        self.count(CoveragePoint::UnrelatedAppended);
        let name = format!("unrelated/{}", self.invariants.submissions.next_number());
        let proposal = self.tagged_proposal(&name, &name, UNRELATED_OPERATIONS);
        self.append_once(self.now, leader, proposal);
    }

    fn tagged_proposal(&self, subject: &str, tag: &str, count: usize) -> Proposal {
        let number = self.invariants.submissions.next_number();
        let tags = TagSet::new([tag]).expect("the tag is valid");
        let envelope =
            EncodedSubjectAndHeaders::tagged(subject, tags.tags(), []).expect("the subject is valid");
        let operations: Vec<_> = (0..count)
            .map(|at| (envelope.clone(), format!("t{number}-{at}").into()))
            .collect();
        Proposal {
            operations: Some(SubmissionOperations::new(&operations).expect("they are small")),
            ..Proposal::default()
        }
    }

    /// A frequent tag, or a rare one of now or of long ago.
    fn any_tag(&mut self) -> String {
        let seat = self.invariants.submissions.next_number() / SUBMISSIONS_PER_SEAT;
        match self.random.random_range(0..8) {
            0..3 => format!("course:{}", self.random.random_range(0..self.options.subjects)),
            3..5 => format!("student:{}", self.random.random_range(0..4)),
            5 => format!("seat:{seat}"),
            _ => format!("seat:{}", self.random.random_range(0..=seat)),
        }
    }

    /// The tags of an operation. There are none in a run without tags.
    pub(super) fn any_tags(&mut self) -> TagSet {
        let count = if self.options.tags {
            self.random.random_range(0..=3)
        } else {
            0
        };
        let tags: Vec<String> = (0..count).map(|_| self.any_tag()).collect();
        TagSet::new(&tags).expect("the tags are valid")
    }

    /// In a run with tags, most of a writer's new submissions have filter conditions.
    pub(super) fn add_any_filter_conditions(&mut self, proposal: &mut Proposal, number: u64) {
        if !self.options.tags {
            return;
        }
        // Most of the usual conditions fail.
        if !self.one_in(4) {
            proposal.conditions.clear();
        }
        if self.has_healed() {
            // This search goes through the whole log, and has to catch up with the unrelated operations.
            let never = filter_of(&[], &["never/".to_owned()], &[]);
            proposal
                .filter_conditions
                .push(FilterCondition::new(never, OperationIndex(0)));
            return;
        }
        for _ in 0..[0, 1, 1, 1, 2][self.random.random_range(0..5)] {
            let filter = self.any_filter(number);
            proposal.filter_conditions.push(self.any_condition_on(filter));
        }
    }

    fn any_alternatives(&mut self) -> Vec<String> {
        let count = self.random.random_range(1..=3);
        let any_alternative = |_| {
            let tags: Vec<String> = (0..self.random.random_range(1..=2))
                .map(|_| self.any_tag())
                .collect();
            tags.join(",")
        };
        (0..count).map(any_alternative).collect()
    }

    fn any_filter(&mut self, number: u64) -> Option<OperationFilter> {
        let subjects = [self.any_subject(number), self.any_subject(number)];
        let prefixes = [PREFIXES[self.random.random_range(0..PREFIXES.len())].to_owned()];
        let alternatives = self.any_alternatives();
        match self.random.random_range(0..12) {
            0 => None,
            1 | 2 => filter_of(&[], &prefixes, &[]),
            3 => filter_of(&subjects, &prefixes, &[]),
            4 | 5 => filter_of(&[], &prefixes, &alternatives),
            6 => filter_of(&subjects, &[], &alternatives),
            _ => filter_of(&[], &[], &alternatives),
        }
    }

    /// Many conditions are next to the last match, so that a single operation decides them.
    fn any_condition_on(&mut self, filter: Option<OperationFilter>) -> FilterCondition {
        let log = &self.invariants.submissions;
        let last = log
            .selected(filter.as_ref(), OperationIndex(0), self.known)
            .next_back();
        let last = last.unwrap_or_default().saturating_sub(self.one_in(3).into());
        FilterCondition::new(filter, self.any_unchanged_since(last))
    }

    /// In a run with tags, half of the erasures have some, and half of those nothing else.
    pub(super) fn tag_erasure(&mut self, erasure: &mut ErasureSelection) {
        if !self.options.tags || self.one_in(2) {
            return;
        }
        self.count(CoveragePoint::ErasureByTag);
        erasure.tags = TagFilter::parse(&self.any_alternatives()).expect("the tags are valid");
        erasure.indexes.clear();
        if self.one_in(2) {
            erasure.subjects.clear();
            erasure.prefixes.clear();
        }
    }

    /// Searches as a running replicator does that has committed `through`. The result may be from an earlier moment since then, which stands
    /// for a replicator that lags, and the search may end early.
    pub(super) fn search_filter(
        &mut self,
        number: NodeNumber,
        lookup: &FilterLookup,
        through: OperationIndex,
    ) -> FilterLookupResult {
        let (first_index, commit) = self.searchable(number).expect("the replicator runs");
        let dropped = first_index - 1;
        let moment = if self.one_in(2) {
            commit
        } else {
            through.max(dropped)
        };
        let after = lookup.after.max(dropped);
        let mut end = moment;
        if after < end && self.one_in(3) {
            self.count(CoveragePoint::FilterLookupPartial);
            end = OperationIndex(self.random.random_range(after.0..end.0));
        }
        let own = self.cutoffs_of(number);
        let log = &self.invariants.submissions;
        let cutoffs = if moment == commit {
            &own
        } else {
            log.cutoffs_at(moment)
        };
        let found = log.first_kept(Some(&lookup.filter), after, end, cutoffs);
        let result = FilterLookupResult {
            first_index,
            searched_through: found.map_or(end, |index| index - 1),
            match_subject: found.map(|index| log.subject_of(index).to_owned()),
            expired_through: overlapped_cutoff(&lookup.filter, cutoffs),
        };
        self.count(found.map_or(CoveragePoint::FilterLookupEmpty, |_| {
            CoveragePoint::FilterLookupMatches
        }));
        result
    }

    /// Counts what has become of the filter conditions of an attempt.
    pub(super) fn count_filter_conditions(
        &mut self,
        attempt: SimAppendAttempt,
        result: &Result<CommittedProposal, ProposalRejection>,
    ) {
        let append = self.invariants.submissions.get(attempt.number);
        let conditions = append.filter_conditions.iter();
        let points: Vec<CoveragePoint> = conditions
            .flat_map(|condition| match result {
                Ok(committed) => vec![self.way_of_holding(condition, committed.operation_index)],
                // A condition on a subject may have been the cause.
                Err(_) if !append.conditions.is_empty() => Vec::new(),
                Err(ProposalRejection::ConditionFailed { index, .. }) => {
                    self.ways_of_failing(*index, attempt)
                }
                Err(ProposalRejection::ConditionTooOld { .. }) => vec![CoveragePoint::FilterTooOld],
                Err(ProposalRejection::ConditionExpired(_)) => vec![CoveragePoint::FilterExpired],
                Err(_) => Vec::new(),
            })
            .collect();
        for point in points {
            self.count(point);
        }
    }

    fn way_of_holding(&self, condition: &FilterCondition, first: OperationIndex) -> CoveragePoint {
        let Some(filter) = &condition.filter else {
            return CoveragePoint::AllHeld;
        };
        let Some(tags) = filter.tags() else {
            return CoveragePoint::PrefixHeld;
        };
        let mut passed = self
            .invariants
            .submissions
            .envelopes(condition.unchanged_since, first - 1);
        if passed.any(|(_, envelope)| envelope.is_schedule() && has_tags(tags, envelope)) {
            CoveragePoint::SettingPassed
        } else {
            CoveragePoint::TagsHeld
        }
    }

    fn ways_of_failing(&self, index: OperationIndex, attempt: SimAppendAttempt) -> Vec<CoveragePoint> {
        let Some(attributes) = self.invariants.submissions.attributes_of(index) else {
            return Vec::new();
        };
        let envelope = &attributes.envelope;
        let is_tagged = !envelope.tags().is_empty();
        let is_fired = envelope.headers().any(|(name, _)| name == SCHEDULED_BY_HEADER);
        let ways = [
            (CoveragePoint::FilterFailed, true),
            (CoveragePoint::RaceLost, index > attempt.committed),
            (
                CoveragePoint::FailedWithoutSubject,
                is_tagged && envelope.subject().is_empty(),
            ),
            (
                CoveragePoint::FailedByTombstone,
                is_tagged && self.invariants.erasures.erased().contains_key(&index),
            ),
            (CoveragePoint::FailedByFiring, is_tagged && is_fired),
        ];
        ways.into_iter()
            .filter_map(|(point, occurs)| occurs.then_some(point))
            .collect()
    }
}
