//! Detection of corrupt members by comparing running hashes. If two members have different running hashes at the same
//! entry, one of them is corrupt, and neither can tell which. So the member that notices asks all voters for their hash
//! at that entry, and a quorum of equal hashes decides. A member that contradicts the quorum stops. No single member,
//! not even the leader, can make another member stop, because each member counts the responses itself.
//!
//! Hashes are cumulative: after a difference, all later hashes differ as well. So any entry that both members hold will
//! do, committed or not, and a member compares at an entry of its own log. Every further contradiction repeats the
//! comparison.

use std::collections::BTreeMap;

use raftlog_model::ids::{LogIndex, MemberId, NodeNumber, Term};
use raftlog_time::MonotonicTime;

use super::{message_to, own_node, to_voters};
use crate::application::{RaftApplication, RaftEffectOf};
use crate::config::RaftConfig;
use crate::effect::RaftEffect;
use crate::log::{LastCompactedEntryInfo, RaftEntry as _, RaftLog};
use crate::message::{LogPosition, RaftMessageBody, RunningHashAtEntry};

/// A member's knowledge of damage to its log.
#[derive(Debug, Default)]
pub(super) struct LogIntegrityState {
    /// Acknowledged entries may be missing. Until the leader has sent them again, this member does not campaign, and
    /// its votes count only if all voters grant theirs.
    pub(super) is_suspect: bool,
    /// Why the leader's entries were rejected. Cleared once entries are accepted again or no committed entry is
    /// missing.
    pub(super) rejection: Option<String>,
    /// The running comparison of hashes, which finds out whether this member or another is corrupt.
    pub(super) check: Option<LogDivergenceCheck>,
    /// The reason to stop, once this member is known to be corrupt.
    pub(super) corrupt: Option<String>,
}

/// The parts of a member, in any role, that a comparison of hashes needs.
pub(super) struct LogHashComparer<'a, A: RaftApplication> {
    pub(super) integrity: &'a mut LogIntegrityState,
    pub(super) config: &'a RaftConfig,
    pub(super) log: &'a RaftLog<A::State>,
    pub(super) effects: &'a mut Vec<RaftEffectOf<A>>,
}

/// The term of messages that compare hashes. Any member may send them in any term, and their receivers ignore the term.
const NO_TERM: Term = Term(0);

/// A comparison in progress.
#[derive(Debug)]
pub(super) struct LogDivergenceCheck {
    position: LogPosition,
    /// This member's running hash there.
    running_hash: u64,
    /// The running hashes of other members.
    hashes: BTreeMap<MemberId, u64>,
    started_at: MonotonicTime,
    requested_at: MonotonicTime,
}

impl<A: RaftApplication> LogHashComparer<'_, A> {
    /// Starts a comparison at `index`, up to which another member's log may differ. Contradictions repeat until the
    /// corrupt member stops, so one request per heartbeat interval is enough.
    pub(super) fn check_divergence(&mut self, now: MonotonicTime, index: LogIndex) {
        let Some((term, running_hash)) = self.log.term_at(index).zip(self.log.running_hash_at(index)) else {
            return;
        };
        let comparison = RunningHashAtEntry {
            position: LogPosition { index, term },
            running_hash,
        };
        self.start_divergence_check(now, comparison);
    }

    fn start_divergence_check(&mut self, now: MonotonicTime, own: RunningHashAtEntry) {
        let interval = self.config.heartbeat_interval;
        let timeout = self.config.election_timeout_max;
        match &mut self.integrity.check {
            Some(check) if now < check.requested_at + interval => return,
            Some(check) if now < check.started_at + timeout => check.requested_at = now,
            _ => {
                self.integrity.check = Some(LogDivergenceCheck {
                    position: own.position,
                    running_hash: own.running_hash,
                    hashes: BTreeMap::new(),
                    started_at: now,
                    requested_at: now,
                });
            }
        }
        self.request_hashes();
    }

    fn request_hashes(&mut self) {
        let Some(check) = &self.integrity.check else {
            return;
        };
        let comparison = RunningHashAtEntry {
            position: check.position,
            running_hash: check.running_hash,
        };
        self.effects.extend(to_voters::<A>(
            self.config,
            self.log,
            NO_TERM,
            RaftMessageBody::CompareHash(comparison),
        ));
    }

    /// Handles a request to compare running hashes.
    pub(super) fn handle_compare_hash(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        theirs: RunningHashAtEntry,
    ) {
        let LogPosition { index, term } = theirs.position;
        if self.log.term_at(index) != Some(term) {
            return;
        }
        match self.log.running_hash_at(index) {
            Some(own) => self.compare(now, from, theirs, own),
            None => self.effects.push(RaftEffect::ReadHash { member: from, theirs }),
        }
    }

    /// Responds to a request to compare, now that the local `running_hash` at that entry is known.
    pub(super) fn compare(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        theirs: RunningHashAtEntry,
        running_hash: u64,
    ) {
        let own = RunningHashAtEntry {
            position: theirs.position,
            running_hash,
        };
        let response = message_to::<A>(
            self.config,
            self.log,
            from,
            NO_TERM,
            RaftMessageBody::CompareHashResponse(own),
        );
        self.effects.push(RaftEffect::Send(response));
        if theirs.running_hash == running_hash {
            self.check_entry_after(own);
        } else {
            self.start_divergence_check(now, own);
            self.handle_compare_hash_response(from, theirs);
        }
    }

    /// Handles another member's running hash.
    pub(super) fn handle_compare_hash_response(&mut self, from: MemberId, theirs: RunningHashAtEntry) {
        if let Some(check) = &mut self.integrity.check
            && check.position == theirs.position
        {
            check.hashes.insert(from, theirs.running_hash);
            self.tally_hashes();
        }
    }

    /// Ends the comparison once a quorum has the same hash.
    fn tally_hashes(&mut self) {
        let Some(check) = &self.integrity.check else {
            return;
        };
        let me = self.config.id;
        let own = check.running_hash;
        let reports = |id, hash| {
            let hash_of_member = if id == me {
                Some(&own)
            } else {
                check.hashes.get(&id)
            };
            hash_of_member == Some(&hash)
        };
        let has_quorum = |hash: u64| self.log.configuration().is_quorum(|id| reports(id, hash));
        if has_quorum(own) {
            self.integrity.check = None;
            return;
        }
        let other = check.hashes.values().copied().find(|&hash| has_quorum(hash));
        if let Some(hash) = other {
            let nodes: Vec<NodeNumber> = self
                .log
                .configuration()
                .members()
                .iter()
                .filter(|member| reports(member.id, hash))
                .map(|member| member.node)
                .collect();
            self.integrity.corrupt = Some(self.minority_error(check, hash, &nodes));
        }
    }

    fn minority_error(&self, check: &LogDivergenceCheck, hash: u64, nodes: &[NodeNumber]) -> String {
        let node = own_node(self.config, self.log.configuration());
        let LogPosition { index, term } = check.position;
        let operation = self.log.operation_index_at(index);
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        format!(
            "Node {node} stops, as its log is damaged: up to index {operation} (log entry {index} of term {term}) its running hash \
             is {:016x}, where a majority, Nodes {}, has {hash:016x}; if you can lose the operations that no other member has, move its \
             data directory away, start it with an empty directory, and run 'raftctl member replace {node}'",
            check.running_hash,
            nodes.join(", ")
        )
    }

    /// Checks the next entry in memory. The other member has the same hash up to `own`, so it rejected the entry after
    /// it: this member's copy may be corrupt.
    fn check_entry_after(&mut self, own: RunningHashAtEntry) {
        let index = own.position.index + 1;
        let Some(entry) = self.log.entry(index) else {
            return;
        };
        let before = LastCompactedEntryInfo {
            position: own.position,
            operation_index: self.log.operation_index_at(own.position.index),
            running_hash: own.running_hash,
        };
        if entry.is_intact(&before, self.log.entry(own.position.index)) {
            return;
        }
        let node = own_node(self.config, self.log.configuration());
        let LastCompactedEntryInfo { operation_index, .. } = entry.end();
        self.integrity.corrupt = Some(format!(
            "Node {node} stops, as its memory is damaged: index {operation_index} (log entry {index}) does not match its \
             running hash {:016x}, and a node with the same earlier entries rejects it; restart the node, which then checks its \
             disk",
            entry.end().running_hash
        ));
    }

    /// Cancels a comparison at an entry that was truncated.
    pub(super) fn cancel_divergence_check(&mut self, from: LogIndex) {
        self.integrity.check.take_if(|check| check.position.index >= from);
    }
}
