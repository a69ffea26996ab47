//! Serves the queries that a node's runtime sends to its replicator outside the stream, from the operations that this replicator has
//! committed and retained.

use std::time::Duration;

use raftlog_core::{NodeInput, RequestId, SubjectLookupId, SubjectLookupResponse};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::SubmissionContentHash;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget, SimSubjectLookup};

/// The runtime waits this long for a replicator.
pub(super) const LOOKUP_WAIT: Duration = Duration::from_secs(2);
/// Maximum interval at which a lookup checks whether the replicator has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl SimCluster {
    /// The first operation and the last committed operation of a running replicator.
    pub(super) fn searchable(&self, number: NodeNumber) -> Option<(OperationIndex, OperationIndex)> {
        let replicator = self.pods[&number].replicator.as_ref()?;
        let first = replicator.position().log_begins_after() + 1;
        Some((first, replicator.progress().commit_index))
    }

    pub(super) fn look_up(&mut self, number: NodeNumber, lookup: SimSubjectLookup) {
        let target = SimEventTarget::Node(number, Some(self.pods[&number].node_incarnation));
        let held = self
            .searchable(number)
            .filter(|(_, last)| *last >= lookup.through);
        if held.is_none() && self.now < lookup.until {
            self.count(CoveragePoint::LookupWaits);
            let at = self.soon(POLL_INTERVAL);
            return self.event_queue.add(at, target, SimEvent::LookUp(lookup));
        }
        let found = held.map(|(first_index, commit)| {
            let searched_through = if self.one_in(2) { commit } else { lookup.through };
            let filters = lookup.filters.iter();
            let filters = filters
                .map(|filter| self.search_filter(number, filter, lookup.through))
                .collect();
            let cutoffs = self.cutoffs_of(number);
            let submissions = &mut self.invariants.submissions;
            submissions.searched_from(first_index);
            let last_indexes = lookup.conditions.iter().map(|condition| {
                let last = submissions.last_of(&condition.subject, searched_through);
                let counts = last
                    > condition
                        .unchanged_since
                        .max(cutoffs.of_subject(&condition.subject))
                    && last >= first_index;
                if counts { last } else { OperationIndex(0) }
            });
            SubjectLookupResponse {
                last_indexes: last_indexes.collect(),
                first_index,
                searched_through,
                filters,
                expired_through: lookup
                    .conditions
                    .iter()
                    .map(|condition| cutoffs.of_subject(&condition.subject))
                    .collect(),
            }
        });
        let is_disturbed = !self.has_healed() && self.one_in(self.options.late_lookup_of);
        if is_disturbed && self.one_in(8) {
            return self.count(CoveragePoint::LookupLost);
        }
        let at = self.soon(if is_disturbed {
            self.options.election_timeout * 4 + self.options.rest_max * 4
        } else {
            Duration::from_millis(2)
        });
        self.event_queue
            .add(at, target, SimEvent::Found(lookup.id, found));
    }

    pub(super) fn subjects_found(
        &mut self,
        number: NodeNumber,
        id: SubjectLookupId,
        found: Option<SubjectLookupResponse>,
    ) {
        self.count(match found {
            _ if !self.leads(number) => CoveragePoint::LookupOutdated,
            Some(_) => CoveragePoint::LookupAnswered,
            None => CoveragePoint::LookupTimedOut,
        });
        let now = self.pod_time(number);
        if let Some(process) = &mut self.pod(number).node {
            let lookups = |raft: &raftlog_application::RaftReplica| raft.condition_counts().1;
            let before = process.node.raft().map(lookups);
            process.node.handle(now, NodeInput::SubjectsFound { id, found });
            if before > Some(0) && process.node.raft().map(lookups) == before {
                self.count(CoveragePoint::LookupOvertaken);
            }
        }
    }

    /// Hashes the submission that begins with that operation. Every other time, the replicator does not respond.
    pub(super) fn hash_submission(&mut self, number: NodeNumber, id: RequestId, first: OperationIndex) {
        let is_held = self
            .searchable(number)
            .is_some_and(|(from, to)| (from..=to).contains(&first));
        let held = self
            .invariants
            .operation(first)
            .filter(|_| is_held && id.is_multiple_of(2));
        let hash = held.map(|operation| {
            let mut hash = SubmissionContentHash::default();
            match self.invariants.submissions.at(first) {
                Some(submission) => {
                    for (envelope, data) in submission.operations.iter() {
                        hash.push(envelope.as_bytes(), &data);
                    }
                }
                None => hash.push(&[], &operation.data),
            }
            hash.get()
        });
        if hash.is_some() && self.invariants.submissions.continues(first) {
            self.count(CoveragePoint::SubmissionHashed);
        }
        let now = self.pod_time(number);
        if let Some(process) = &mut self.pod(number).node {
            process.node.handle(now, NodeInput::OperationHashed { id, hash });
        }
    }
}
