//! The node's part of expiry. The leader's replicator proposes the `$expire` operations, in the order of its checkpoints. The node gives it
//! the rules and the log time, decides whether the cluster may expire anything, and limits the use of its reserves.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use raftlog_application::feature_gate::FeatureGateState;
use raftlog_application::{OwnEntry, RaftReplica};
use raftlog_model::clock::STEP_MAX;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;
use raftlog_planted::plant;
use raftlog_proto::v1::{self, ExpiryObstacleKind};
use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::expiry::{
    ExpiryCutoffs, ExpiryRecord, ExpiryReviewRequest, ExpiryRule, ExpiryRules, expire_operation,
};
use raftlog_replicate_log::proposal::{AppendRejection, ProposalOutcome};
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::{ExpiryPolicy, FeatureObstacle, NodeOutput, ToReplicator};
use crate::notice::NodeDiagnosticNotice;

/// Reviews are at most this far apart, because they also refresh the status.
const REVIEW_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A request without a response is repeated after this time.
const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// Clocks and obstacles are checked at most this often, so that they cost a busy node nothing.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Checkpoints may use one part in this many of the reserve. The rest is for the entries that were accepted before the disk was full.
const RESERVE_DIVISOR: usize = 2;
/// `$expire` operations have a part of their own, so that no checkpoint takes the space of the cutoff that it was stored for.
const RECORD_BYTES_MAX: usize = 256 << 10;
/// Every reserve has space for the longest operation.
const RESERVE_BYTES_MIN: usize = 1 << 20;
/// An upper bound of the stamps and the padding of an entry that is written alone.
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Debug)]
pub(crate) struct ExpirySupervisor {
    policy: ExpiryPolicy,
    /// Why `--expire-file` cannot be used.
    file_problem: Option<String>,
    /// The end of the grace period after the start of this node, or after the last jump of the log time.
    waits_until: MonotonicTime,
    /// How far the log time was ahead of the monotonic clock, in microseconds.
    time_offset: Option<i128>,
    leads_since: Option<MonotonicTime>,
    next_check: MonotonicTime,
    /// As of the last check.
    is_blocked: bool,
    /// The bytes of checkpoints that were appended since this member last led with space.
    checkpoint_bytes: usize,
    /// Likewise for `$expire` operations.
    record_bytes: usize,
    /// The commit index of the replicator while its disk is full. It may get no further operation until expiry has freed space.
    full_replicator_commit: Option<OperationIndex>,
    /// The maximum of the cutoffs that members have reported.
    member_cutoffs: ExpiryCutoffs,
    /// The maximum of the [`ToReplicator::Cutoffs`] on this stream.
    sent_cutoffs: ExpiryCutoffs,
}

/// The exchange of requests and responses in one epoch.
#[derive(Debug, Default)]
pub(super) struct ExpiryReviewExchange {
    requested_at: MonotonicTime,
    /// The last operation of the review that has no response yet.
    pending_end: Option<OperationIndex>,
    /// The next request waits for this time.
    pub(super) next_request: Option<MonotonicTime>,
    prefixes: Vec<v1::PrefixExpiry>,
}

impl ExpiryReviewExchange {
    pub(super) fn request_if_due(
        &mut self,
        now: MonotonicTime,
        supervisor: &mut ExpirySupervisor,
        raft: &mut RaftReplica,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let is_unreachable = self
            .pending_end
            .is_some_and(|end| end > supervisor.review_end(raft));
        self.next_request.take_if(|next| is_unreachable || now >= *next);
        if self.next_request.is_none() && supervisor.needs_reviews(raft) {
            self.requested_at = now;
            self.pending_end = Some(supervisor.review_end(raft));
            self.next_request = Some(now + RESPONSE_WAIT);
            let request = ConsumersControl::ReviewExpiry(Arc::new(supervisor.request(now, raft)));
            outputs.push(NodeOutput::Replicator(ToReplicator::Consumers(request)));
        }
    }

    pub(super) fn responded(&mut self, prefixes: Vec<v1::PrefixExpiry>, supervisor: &ExpirySupervisor) {
        let steps = supervisor.policy.rules.iter().map(ExpiryRule::step);
        self.next_request = Some(self.requested_at + steps.fold(REVIEW_INTERVAL_MAX, Ord::min));
        self.pending_end = None;
        self.prefixes = prefixes;
    }
}

impl ExpirySupervisor {
    pub(crate) fn new(policy: ExpiryPolicy, now: MonotonicTime) -> Self {
        Self {
            waits_until: now + policy.grace,
            policy,
            file_problem: None,
            time_offset: None,
            leads_since: None,
            next_check: now,
            is_blocked: true,
            checkpoint_bytes: 0,
            record_bytes: 0,
            full_replicator_commit: None,
            member_cutoffs: ExpiryCutoffs::new(),
            sent_cutoffs: ExpiryCutoffs::new(),
        }
    }

    pub(super) fn stream_opened(&mut self) {
        self.sent_cutoffs = ExpiryCutoffs::new();
    }

    pub(super) fn member_reported(&mut self, cutoffs: &ExpiryCutoffs) {
        self.member_cutoffs.merge(cutoffs);
    }

    /// The last operation of the next review. The latest record is either up to there, or known to this node.
    fn review_end(&self, raft: &RaftReplica) -> OperationIndex {
        let reachable = self.full_replicator_commit.unwrap_or(OperationIndex::MAX);
        let needed = raft.log().state().expiry_records().known_after();
        reachable.max(needed).min(raft.log().committed_operations())
    }

    /// A leader without rules needs reviews too if the log may have cutoffs: consumers obey them, and earlier rules have to be retired.
    fn needs_reviews(&self, raft: &RaftReplica) -> bool {
        let may_have_cutoffs = raft.log().replicated_state().feature_gate == FeatureGateState::Used
            || !self.member_cutoffs.is_empty();
        may_have_cutoffs || !self.policy.rules.is_empty()
    }

    /// The rules may have changed since the review of a proposal.
    fn has_rules_of(&self, proposal: &ExpiryRecord) -> bool {
        let is_current = |rule: &ExpiryRule| self.policy.rules.iter().any(|own| own == rule);
        proposal.rules.iter().all(|announced| is_current(&announced.rule))
    }

    /// Whether a checkpoint is appended although space is short. The replicator then sends only those that a cutoff waits for.
    pub(super) fn takes_checkpoints_when_full(&self, raft: &RaftReplica) -> bool {
        !self.is_blocked && !self.policy.rules.is_empty() && self.has_reserve_for_checkpoints(raft)
    }

    fn has_reserve_for_checkpoints(&self, raft: &RaftReplica) -> bool {
        let reserve = raft.config().reserved_bytes.unwrap_or_default();
        self.checkpoint_bytes < reserve.max(RESERVE_BYTES_MIN) / RESERVE_DIVISOR
    }

    pub(super) fn checkpoint_appended(&mut self, bytes: usize) {
        self.checkpoint_bytes = self.checkpoint_bytes.saturating_add(bytes + ENTRY_OVERHEAD_BYTES);
    }

    /// The log lines for the rules that a record announces.
    fn announcements(&self, record: &ExpiryRecord, raft: &RaftReplica) -> impl Iterator<Item = NodeOutput> {
        let new_rules = record
            .rules
            .iter()
            .filter(|announced| announced.announced_micros.is_none());
        new_rules.map(move |announced| {
            let what = format!(
                "announces --expire {:?}, which acts in {} seconds: see 'raftctl expiry status'",
                announced.rule.to_string(),
                self.policy.grace.as_secs()
            );
            NodeOutput::Notice(NodeDiagnosticNotice::Info {
                node: raft.config().node,
                what,
            })
        })
    }

    fn request(&mut self, now: MonotonicTime, raft: &mut RaftReplica) -> ExpiryReviewRequest {
        self.observe_log_time(now, raft);
        let wait = self.waits_until - now;
        plant!(NoGraceAfterStart, let wait = Duration::ZERO);
        let commit = self.review_end(raft);
        ExpiryReviewRequest {
            rules: self.policy.rules.clone(),
            grace: self.policy.grace,
            time: raft.next_time(now),
            corrections: raft.clock_corrections(now),
            wait,
            commit,
            later_record: raft
                .log()
                .state()
                .expiry_records()
                .committed_after(commit)
                .cloned(),
            member_cutoffs: self.member_cutoffs.limited_to(raft.log().committed_operations()),
            is_blocked: self.is_blocked,
            ..ExpiryReviewRequest::default()
        }
    }

    /// Begins a grace period if the log time has jumped ahead. Followers watch too, because one of them may lead next. Their view falls
    /// behind when messages are late, and its return is no jump.
    fn observe_log_time(&mut self, now: MonotonicTime, raft: &mut RaftReplica) {
        let offset = i128::from(raft.known_log_time(now).0) - i128::from(now.0);
        let earlier = self.time_offset.unwrap_or(offset);
        if u128::try_from(offset - earlier).is_ok_and(|jump| jump > STEP_MAX.as_micros()) {
            self.waits_until = now + self.policy.grace;
        }
        self.time_offset = Some(if raft.is_leader() {
            offset
        } else {
            offset.max(earlier)
        });
    }
}

fn obstacle(kind: ExpiryObstacleKind, message: String) -> v1::ExpiryObstacle {
    v1::ExpiryObstacle {
        kind: kind.into(),
        message,
    }
}

impl From<FeatureObstacle> for v1::ExpiryObstacle {
    fn from(why: FeatureObstacle) -> Self {
        let kind = match why {
            FeatureObstacle::HasCap(_)
            | FeatureObstacle::EarlierVersionDrops(_)
            | FeatureObstacle::ExecutorKeepsData(_)
            | FeatureObstacle::EarlierVersionHasExecutor(_) => ExpiryObstacleKind::NoEventStore,
            FeatureObstacle::LevelTooLow { .. } => ExpiryObstacleKind::FeatureLevel,
            FeatureObstacle::NotReported(_) => ExpiryObstacleKind::NoReplicator,
        };
        obstacle(kind, why.message("expiry"))
    }
}

/// Whether these are the results of a review of exactly these rules.
fn describes(prefixes: &[v1::PrefixExpiry], rules: &ExpiryRules) -> bool {
    let has_own_rule =
        |it: &&v1::PrefixExpiry| !it.rule.is_empty() && !it.prefix.starts_with(SCHEDULE_PREFIX);
    prefixes
        .iter()
        .filter(has_own_rule)
        .map(|it| &it.rule)
        .eq(&rules.texts())
}

impl JoinedNodeCore {
    /// See [`NodeInput::ExpiryRules`](crate::NodeInput::ExpiryRules).
    pub(crate) fn set_expiry_rules(&mut self, rules: Result<ExpiryRules, String>) {
        self.expiry.file_problem = rules.as_ref().err().cloned();
        self.expiry.policy.rules = rules.unwrap_or_default();
    }

    pub(super) fn check_cutoffs(&self, record: &ExpiryRecord) -> anyhow::Result<()> {
        ensure!(
            record.cutoffs.highest() <= self.raft.log().committed_operations(),
            "the replicator proposes cutoffs beyond the commit index"
        );
        SubmissionOperations::new(&[expire_operation(record)])?;
        Ok(())
    }

    pub(super) fn append_cutoffs(
        &mut self,
        now: MonotonicTime,
        record: &ExpiryRecord,
        outputs: &mut Vec<NodeOutput>,
    ) -> Option<ProposalOutcome> {
        let outcome = if self.expiry.is_blocked {
            ProposalOutcome::Rejected(AppendRejection::Blocked)
        } else if self.expiry.has_rules_of(record) {
            let operation =
                SubmissionOperations::new(&[expire_operation(record)]).expect("it was checked on arrival");
            self.raft.append_own(now, OwnEntry::Cutoffs(&operation)).ok()?;
            self.expiry.record_bytes += operation.as_bytes().len() + ENTRY_OVERHEAD_BYTES;
            outputs.extend(self.expiry.announcements(record, &self.raft));
            ProposalOutcome::Committed
        } else {
            ProposalOutcome::Rejected(AppendRejection::Outdated)
        };
        self.replicator.epochs.cutoffs_decided();
        Some(outcome)
    }

    pub(super) fn supervise_expiry(&mut self, now: MonotonicTime) {
        let leads = self.raft.is_leader();
        let feed = &self.replicator.feed;
        let expiry = &mut self.expiry;
        expiry.full_replicator_commit = feed
            .has_no_space_for_history()
            .then(|| feed.reported_progress().commit_index);
        if leads && self.raft.shortage(now).is_none() {
            expiry.checkpoint_bytes = 0;
            expiry.record_bytes = 0;
        }
        if now < expiry.next_check || !expiry.needs_reviews(&self.raft) {
            return;
        }
        expiry.next_check = now + CHECK_INTERVAL;
        expiry.leads_since = leads.then(|| expiry.leads_since.unwrap_or(now));
        expiry.observe_log_time(now, &mut self.raft);
        self.expiry.is_blocked = !leads || self.expiry_obstacle(now).is_some();
    }

    /// Sends the committed cutoffs whose `$expire` operation may wait for space, in this node's log or in that of the leader.
    pub(super) fn send_cutoffs_when_full(&mut self, outputs: &mut Vec<NodeOutput>) {
        let feed = &self.replicator.feed;
        let progress = feed.reported_progress();
        let is_full = progress.disk_full || self.raft.disk_full();
        let has_started = feed.is_fed() || feed.copying().is_some();
        if !is_full || !has_started || !feed.has_position() {
            return;
        }
        let mut known = self.expiry.member_cutoffs.clone();
        let records = self.raft.log().state().expiry_records();
        if progress.disk_full
            && let Some(record) = records.committed_after(progress.commit_index)
        {
            known.merge(&record.cutoffs);
        }
        // The replicator keeps no cutoff above its commit index, so it gets the rest when it has advanced.
        let cutoffs = known.limited_to(progress.commit_index);
        if self.expiry.sent_cutoffs.merge(&cutoffs) {
            outputs.push(NodeOutput::Replicator(ToReplicator::Cutoffs(cutoffs)));
        }
    }

    /// Why this leader may append no `$expire` operation.
    fn expiry_obstacle(&self, now: MonotonicTime) -> Option<v1::ExpiryObstacle> {
        let is_stuck = self
            .replicator
            .epochs
            .holds_checkpoint(&self.replicator.proposals)
            && !self.expiry.has_reserve_for_checkpoints(&self.raft);
        if is_stuck || self.expiry.record_bytes >= RECORD_BYTES_MAX {
            let message = "the disks are full, and expiry has used its part of their reserves: enlarge the volumes, or free space on them";
            return Some(obstacle(ExpiryObstacleKind::ReserveUsed, message.to_owned()));
        }
        self.schedule_and_expiry_obstacle(now)
            .or_else(|| self.member_to_await(now))
            .map(Into::into)
    }

    /// A new leader gives all members time to report their settings. It would otherwise act on the word of the first quorum.
    fn member_to_await(&self, now: MonotonicTime) -> Option<FeatureObstacle> {
        let until = self.expiry.leads_since.unwrap_or(now) + self.raft.config().election_timeout_max;
        let (member, _) = self
            .raft
            .progress()
            .find(|(_, progress)| progress.reported.replicator_level.is_none())?;
        (now < until).then(|| FeatureObstacle::NotReported(self.membership.node_of(member)))
    }

    pub(super) fn expiry_status(&self, now: MonotonicTime) -> Option<v1::ExpiryStatus> {
        let ExpiryPolicy { rules, grace } = &self.expiry.policy;
        let prefixes = self
            .replicator
            .epochs
            .expiry_reviews()
            .map(|reviews| reviews.prefixes.clone())
            .filter(|prefixes| describes(prefixes, rules))
            .unwrap_or_default();
        let file_problem = self.expiry.file_problem.clone();
        if rules.is_empty() && prefixes.is_empty() && file_problem.is_none() {
            return None;
        }
        let unreported = || {
            prefixes
                .is_empty()
                .then(|| FeatureObstacle::NotReported(self.raft.config().node).into())
        };
        let applies_rules = self.raft.is_leader() && !rules.is_empty();
        Some(v1::ExpiryStatus {
            configured_rules: rules.texts(),
            grace_milliseconds: u64::try_from(grace.as_millis()).unwrap_or(u64::MAX),
            obstacle: applies_rules
                .then(|| self.expiry_obstacle(now).or_else(unreported))
                .flatten()
                .or(file_problem.map(|why| obstacle(ExpiryObstacleKind::Unspecified, why))),
            prefixes,
        })
    }
}
