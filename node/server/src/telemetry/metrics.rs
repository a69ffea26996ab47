//! The metrics of a node, with the prefix `raftlog_node_`.

use std::borrow::Cow;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use raftlog_application::keys::KEY_AGE_MAX;
use raftlog_core::{HistoryState, NodeCoreStatus, NodeRole};
use raftlog_model::feature::FeatureLevelBlocker;
use raftlog_model::ids::NodeNumber;
use raftlog_process::volume::VolumeSpace;
use raftlog_proto::v1;
use raftlog_storage::DiskIoOp;
use raftlog_time::UnixMicros;

use crate::forecast::forecaster::MemberVolumeForecasts;

/// An unsigned gauge.
pub(crate) type UnsignedGauge = Gauge<u64, AtomicU64>;

/// A gauge of seconds.
type SecondsGauge = Gauge<f64, AtomicU64>;

/// Label `reason`: the reason of an error, as in `google.rpc.ErrorInfo`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ErrorReasonLabel {
    pub(crate) reason: String,
}

/// Label `node`: a peer's number.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct PeerLabel {
    pub(crate) node: NodeNumber,
}

/// Label `prefix`: the prefix of a rule of expiry.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ExpiryPrefixLabel {
    prefix: String,
}

/// Label `op`: write, create, fill, read, replace, remove.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct DiskOpLabel {
    pub(crate) op: &'static str,
}

/// Label `by`: lease or round.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LinearizableReadMethodLabel {
    pub(crate) by: &'static str,
}

/// Label `outcome`: answered, or the reason of a rejection.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct QueryOutcomeLabel {
    pub(crate) outcome: String,
}

/// Label `outcome`: committed, or the reason of a rejection.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SubmissionOutcomeLabel {
    outcome: Cow<'static, str>,
}

raftlog_metrics::declare! {
    /// All metrics of a node.
    pub(crate) struct NodeMetrics {
        /// Current term
        term: UnsignedGauge = "raftlog_node_term",
        /// Feature level of the cluster, as known to this node; 0 while unformed
        feature_level: UnsignedGauge = "raftlog_node_feature_level",
        /// Highest feature level that this node supports
        feature_level_supported: UnsignedGauge = "raftlog_node_feature_level_supported",
        /// 1 while this node leads and cannot raise the feature level, because a member is older, does not answer, or lacks its replicator
        feature_level_held_back: UnsignedGauge = "raftlog_node_feature_level_held_back",
        /// On the leader: how far the wall clock of a member is ahead of the leader's; negative if it is behind
        clock_offset_seconds: Family<PeerLabel, SecondsGauge> = "raftlog_node_clock_offset_seconds",
        /// On the leader: how far the time of the log is ahead of the members' wall clocks; negative until it follows a jump. 0 on other nodes
        log_time_offset_seconds: SecondsGauge = "raftlog_node_log_time_offset_seconds",
        /// 1 while this node leads
        is_leader: UnsignedGauge = "raftlog_node_is_leader",
        /// 1 while this node hears from an elected leader, or leads with the contact of a majority
        has_live_leader: UnsignedGauge = "raftlog_node_has_live_leader",
        /// Members that this node fails to reach, or whose names cannot be resolved
        unreachable_members: UnsignedGauge = "raftlog_node_unreachable_members",
        /// 1 while the replicator is connected
        replicator_connected: UnsignedGauge = "raftlog_node_replicator_connected",
        /// Last committed operation index
        commit_index: UnsignedGauge = "raftlog_node_commit_index",
        /// Last operation index that the leaders' replicators have executed, according to the log; 0 if every replicator executes
        progress_mark_index: UnsignedGauge = "raftlog_node_progress_mark_index",
        /// Last operation index in the log
        last_index: UnsignedGauge = "raftlog_node_last_index",
        /// Last operation index on this node's disk
        persisted_index: UnsignedGauge = "raftlog_node_persisted_index",
        /// Last operation index that the replicator has executed
        replicator_executed_index: UnsignedGauge = "raftlog_node_replicator_executed_index",
        /// Bytes of the log's entries kept in memory
        memory_bytes: UnsignedGauge = "raftlog_node_log_memory_bytes",
        /// Bytes of the log on disk
        disk_bytes: UnsignedGauge = "raftlog_node_log_disk_bytes",
        /// Segments of the log on disk
        disk_segments: UnsignedGauge = "raftlog_node_log_disk_segments",
        /// Bytes appended to the log that are not on disk yet
        pending_bytes: UnsignedGauge = "raftlog_node_log_pending_bytes",
        /// 1 while this node's disk is full
        disk_full: UnsignedGauge = "raftlog_node_disk_full",
        /// Size of the volume with the data directory
        volume_bytes: UnsignedGauge = "raftlog_node_disk_bytes",
        /// Bytes on the volume with the data directory that processes can still use
        volume_free_bytes: UnsignedGauge = "raftlog_node_disk_free_bytes",
        /// Time until the volume of the node or of its replicator is full at the present rate; infinite unless their data grow steadily
        volume_seconds_left: SecondsGauge = "raftlog_node_disk_time_left_seconds",
        /// 1 while the volume of the node or of its replicator is full within four days, or has little space left
        volume_filling: UnsignedGauge = "raftlog_node_disk_filling",
        /// Approximate bytes of the log on disk, which decide when snapshots are taken and when the log is full
        log_bytes: UnsignedGauge = "raftlog_node_log_bytes",
        /// 1 while submissions are refused because the log cannot be compacted until the replicator has executed more
        log_full: UnsignedGauge = "raftlog_node_log_full",
        /// First operation index in the log; earlier operations are in a snapshot
        log_first_index: UnsignedGauge = "raftlog_node_log_first_index",
        /// 1 while this member keeps its history, and 0 if it has a cap
        retain_all: UnsignedGauge = "raftlog_node_retain_all",
        /// First operation index of the member's history, whose older part may be only in the replicator
        history_first_index: UnsignedGauge = "raftlog_node_history_first_index",
        /// Without a cap: 1 while this member is known to have every operation from the beginning of its history to its commit index
        history_intact: UnsignedGauge = "raftlog_node_history_intact",
        /// 1 while this member lacks history that it cannot copy, or a chunk of its replicator is damaged
        history_incomplete: UnsignedGauge = "raftlog_node_history_incomplete",
        /// Operations that this member has yet to copy from other members
        history_copy_remaining: UnsignedGauge = "raftlog_node_history_copy_remaining_operations",
        /// Index of the last `$erase` operation that this member's replicator has committed
        last_erasure: UnsignedGauge = "raftlog_node_last_erasure_index",
        /// Node and replicator have removed the data of all erasures up to this index
        erased_through: UnsignedGauge = "raftlog_node_erased_through_index",
        /// Erasures that wait for their pass in this member's replicator, of at most 10,000
        pending_erasures: UnsignedGauge = "raftlog_node_pending_erasures",
        /// On the leader, by prefix of `--expire`: the last operation that has expired
        expiry_cutoff: Family<ExpiryPrefixLabel, UnsignedGauge> = "raftlog_node_expiry_cutoff_index",
        /// On the leader, by prefix of `--expire`: the first age of the rule
        expiry_age: Family<ExpiryPrefixLabel, SecondsGauge> = "raftlog_node_expiry_age_seconds",
        /// On the leader, by prefix of `--expire`: how long a consumer has kept an operation beyond that age
        expiry_held: Family<ExpiryPrefixLabel, SecondsGauge> = "raftlog_node_expiry_held_seconds",
        /// On the leader, by prefix of `--expire`: 1 during the grace period of a new or shorter rule
        expiry_announced: Family<ExpiryPrefixLabel, UnsignedGauge> = "raftlog_node_expiry_announced",
        /// 1 while this leader has a rule of `--expire` that cannot act; `raftctl expiry status` says why
        expiry_blocked: UnsignedGauge = "raftlog_node_expiry_blocked",
        /// On the leader: no pending schedule is later than this. It also grows while the leader cannot search for due schedules
        schedules_late: UnsignedGauge = "raftlog_node_schedules_late_seconds",
        /// Schedules that this node has fired as the leader
        schedules_fired: Counter = "raftlog_node_schedules_fired",
        /// Schedules that could not fire, and got a marker with the reason
        schedules_failed: Counter = "raftlog_node_schedules_failed",
        /// Batches of due schedules that had to be read again, as after an erasure or on a full disk
        schedule_batches_retried: Counter = "raftlog_node_schedule_batches_retried",
        /// Without a cap: bytes of the log that the start has skipped, and that are not checked yet
        unverified_bytes: UnsignedGauge = "raftlog_node_log_unverified_bytes",
        /// Last operation index in the newest snapshot
        snapshot_index: UnsignedGauge = "raftlog_node_snapshot_index",
        /// Bytes of snapshots on disk
        snapshot_bytes: UnsignedGauge = "raftlog_node_snapshot_bytes",
        /// 1 while this node gets no new snapshots, because the executor's state cannot be copied or stored; then the log grows until it
        /// is full
        snapshots_failing: UnsignedGauge = "raftlog_node_snapshots_failing",
        /// Attempts at a snapshot that failed
        snapshot_failures: Counter = "raftlog_node_snapshot_failures",
        /// Snapshots taken
        snapshots_taken: Counter = "raftlog_node_snapshots_taken",
        /// Time from the replicator's answer until a snapshot is on disk
        snapshot_seconds: Histogram = "raftlog_node_snapshot_seconds" with Histogram::new(exponential_buckets(0.001, 4.0, 10)),
        /// 1 while this node's disk has completed no operation for longer than the minimum election timeout
        disk_stalled: UnsignedGauge = "raftlog_node_disk_stalled",
        /// 1 while this node leads and refuses submissions because its disk is full, or those of too many other members
        lacks_room: UnsignedGauge = "raftlog_node_lacks_room",
        /// Bytes of entries sent to a follower and not acknowledged yet
        follower_in_flight_bytes: Family<PeerLabel, UnsignedGauge> = "raftlog_node_follower_in_flight_bytes",
        /// Entries that the leader does not compact because a follower still needs them to catch up
        follower_log_kept_entries: Family<PeerLabel, UnsignedGauge> = "raftlog_node_follower_log_kept_entries",
        /// 1 while a follower reports to the leader that its replicator cannot execute operations
        follower_execution_fails: Family<PeerLabel, UnsignedGauge> = "raftlog_node_follower_execution_fails",
        /// Elections in which this node was a candidate
        elections: Counter = "raftlog_node_elections",
        /// Times that this node learned of a new leader
        leader_changes: Counter = "raftlog_node_leader_changes",
        /// Linearizable reads answered as leader, by lease or after a round to a majority; concurrent reads that share a read index count once
        reads: Family<LinearizableReadMethodLabel, Counter> = "raftlog_node_reads",
        /// Client sessions in the cluster
        sessions: UnsignedGauge = "raftlog_node_sessions",
        /// Approximate memory that client sessions take on this node
        session_bytes: UnsignedGauge = "raftlog_node_session_bytes",
        /// Client sessions evicted because others were used more recently
        sessions_evicted: Counter = "raftlog_node_sessions_evicted",
        /// Times that a client session forgot all but its last answers, because the sessions reached their memory limit
        session_answers_forgotten: Counter = "raftlog_node_session_answers_forgotten",
        /// Idempotency keys that the cluster keeps
        idempotency_keys: UnsignedGauge = "raftlog_node_idempotency_keys",
        /// Keys that have expired by the time of the log, and that this node keeps in case that time has jumped
        idempotency_keys_spared: UnsignedGauge = "raftlog_node_idempotency_keys_spared",
        /// Age of the oldest idempotency key, at most 24 hours; 0 without keys. At the limit of keys, a later retry is appended again
        idempotency_key_oldest_age_seconds: SecondsGauge = "raftlog_node_idempotency_key_oldest_age_seconds",
        /// Subjects whose last operation this leader has in memory to check conditions, approximately
        condition_subjects: UnsignedGauge = "raftlog_node_condition_subjects",
        /// Ticks that this node has appended as the leader, for deadlines of its state machine
        ticks: Counter = "raftlog_node_ticks",
        /// Outputs of the state machine that the cluster has appended, as far as this node's log goes
        outputs_appended: UnsignedGauge = "raftlog_node_outputs_appended",
        /// Outputs in the queue of this member's state machine that the log does not have yet; 0 while the state machine is not connected
        outputs_queued: UnsignedGauge = "raftlog_node_outputs_queued",
        /// Consumers in the cluster
        consumers: UnsignedGauge = "raftlog_node_consumers",
        /// Size of the table of consumers, which every snapshot contains
        consumer_table_bytes: UnsignedGauge = "raftlog_node_consumer_table_bytes",
        /// Checkpoints of consumers that this node has appended as the leader
        consumer_checkpoints: Counter = "raftlog_node_consumer_checkpoints",
        /// Bytes of the checkpoints of consumers that this node has appended as the leader
        consumer_checkpoint_bytes: Counter = "raftlog_node_consumer_checkpoint_bytes",
        /// 1 while this node leads and appends no checkpoints of consumers, because a log or disk is nearly full
        consumer_checkpoints_paused: UnsignedGauge = "raftlog_node_consumer_checkpoints_paused",
        /// Requests whose conditions wait for the index of this leader's replicator
        subject_lookups_waiting: UnsignedGauge = "raftlog_node_subject_lookups_waiting",
        /// Times that this leader has asked its replicator for the subjects of a request
        pub(crate) subject_lookups: Counter = "raftlog_node_subject_lookups",
        /// Lookups of subjects that the replicator of this leader did not answer in time
        pub(crate) subject_lookup_failures: Counter = "raftlog_node_subject_lookup_failures",
        /// Submissions of Append that this node has answered as leader: committed, which includes repeats, or by reason
        submissions: Family<SubmissionOutcomeLabel, Counter> = "raftlog_node_submissions",
        /// Proposals passed to the consensus core
        pub(crate) proposals: Counter = "raftlog_node_proposals",
        /// Client requests that failed, by reason
        pub(crate) refusals: Family<ErrorReasonLabel, Counter> = "raftlog_node_refusals",
        /// Queries answered by the replicator's executor, or refused, by reason
        queries: Family<QueryOutcomeLabel, Counter> = "raftlog_node_queries",
        /// Duration of queries, including refused queries
        query_seconds: Histogram = "raftlog_node_query_seconds" with Histogram::new(exponential_buckets(0.000_1, 2.0, 18)),
        /// Time from append to commit on the leader, for each batch of operations
        pub(crate) commit_seconds: Histogram = "raftlog_node_commit_seconds" with Histogram::new(exponential_buckets(0.000_1, 2.0, 18)),
        /// Queries that another member has answered, because this node's state machine was absent, differed or was late
        pub(crate) queries_forwarded: Counter = "raftlog_node_queries_forwarded",
        /// Queries in progress
        pub(crate) queries_in_flight: UnsignedGauge = "raftlog_node_queries_in_flight",
        /// Calls of `GetStatus` that wait for the status of another member
        pub(crate) member_statuses_in_flight: UnsignedGauge = "raftlog_node_member_statuses_in_flight",
        /// Client requests forwarded to the leader
        pub(crate) forwards: Counter = "raftlog_node_forwards",
        /// Repeated sequences whose first operation this leader had compacted, and asked its replicator for
        pub(crate) history_lookups: Counter = "raftlog_node_history_lookups",
        /// Of these, the sequences that were acknowledged without a comparison, because the replicator lacked the operation or did not answer
        pub(crate) history_misses: Counter = "raftlog_node_history_misses",
        /// Bytes of client requests in progress
        pub(crate) requests_in_flight_bytes: UnsignedGauge = "raftlog_node_requests_in_flight_bytes",
        /// Bytes of gRPC messages of clients that are arriving, or that wait for room among the requests in progress
        pub(crate) arriving_bytes: Gauge = "raftlog_node_arriving_bytes",
        /// Messages that were refused because they were slow to arrive, and others needed their memory
        pub(crate) arriving_evictions: Counter = "raftlog_node_arriving_evictions",
        /// Sum of the wide HTTP/2 windows that connections of clients have for each stream
        pub(crate) leased_window_bytes: UnsignedGauge = "raftlog_node_leased_window_bytes",
        /// Bytes of client requests in progress that wait until earlier operations are committed
        pub(crate) held_bytes: UnsignedGauge = "raftlog_node_held_bytes",
        /// Raft messages refused, by reason
        pub(crate) messages_refused: Family<ErrorReasonLabel, Counter> = "raftlog_node_messages_refused",
        /// Raft messages dropped because the queue was full, by peer
        pub(crate) messages_dropped: Family<PeerLabel, Counter> = "raftlog_node_messages_dropped",
        /// Raft responses dropped because the leader did not read them
        pub(crate) responses_dropped: Counter = "raftlog_node_responses_dropped",
        /// Bytes of snapshots sent, by peer
        pub(crate) snapshot_bytes_sent: Family<PeerLabel, Counter> = "raftlog_node_snapshot_bytes_sent",
        /// Bytes of snapshots received
        pub(crate) snapshot_bytes_received: Counter = "raftlog_node_snapshot_bytes_received",
        /// Bytes of snapshots that clients downloaded
        pub(crate) snapshot_bytes_downloaded: Counter = "raftlog_node_snapshot_bytes_downloaded",
        /// Connections made to a peer
        pub(crate) peer_connects: Family<PeerLabel, Counter> = "raftlog_node_peer_connects",
        /// Connections to a peer that broke or failed
        pub(crate) peer_breaks: Family<PeerLabel, Counter> = "raftlog_node_peer_breaks",
        /// Streams opened to the replicator
        pub(crate) replicator_connects: Counter = "raftlog_node_replicator_connects",
        /// Clients that wait for the results of their operations
        pub(crate) results_waiting: UnsignedGauge = "raftlog_node_results_waiting",
        /// Inputs that the consensus core processed in a batch
        pub(crate) batch_inputs: Histogram = "raftlog_node_batch_inputs" with Histogram::new(exponential_buckets(1.0, 2.0, 12)),
        /// Inputs queued for the consensus core
        pub(crate) queued_inputs: UnsignedGauge = "raftlog_node_queued_inputs",
        /// Disk operations that are not completed yet
        pub(crate) queued_disk_ops: UnsignedGauge = "raftlog_node_queued_disk_ops",
        /// Duration of disk operations, including fsync
        disk_seconds: Family<DiskOpLabel, Histogram> = "raftlog_node_disk_seconds" with Family::new_with_constructor(disk_histogram),
    }
}

fn signed_seconds(micros: i64) -> f64 {
    let seconds = Duration::from_micros(micros.unsigned_abs()).as_secs_f64();
    if micros < 0 { -seconds } else { seconds }
}

impl NodeMetrics {
    /// Sets the gauges of the volume with the data directory.
    pub(crate) fn observe_space(&self, space: VolumeSpace) {
        self.volume_bytes.set(space.bytes);
        self.volume_free_bytes.set(space.free_bytes);
    }

    /// Sets the gauges that say how long the member's volumes last.
    pub(crate) fn observe_forecasts(&self, forecasts: MemberVolumeForecasts) {
        let volumes = || forecasts.node.iter().chain(&forecasts.replicator);
        let left = volumes().filter_map(|volume| volume.seconds_left).min();
        self.volume_seconds_left
            .set(left.map_or(f64::INFINITY, |seconds| {
                Duration::from_secs(seconds).as_secs_f64()
            }));
        self.volume_filling
            .set(volumes().any(|volume| volume.filling).into());
    }

    /// Sets the gauges that only a scrape needs, so that they cost nothing per batch, and ages advance on an idle cluster.
    pub(crate) fn observe_for_scrape(&self, status: &NodeCoreStatus, wall_clock: UnixMicros) {
        let member = status.feature_level_blocker.and_then(FeatureLevelBlocker::node);
        self.feature_level_held_back.set(member.is_some().into());
        self.clock_offset_seconds.clear();
        for member in &status.progress {
            if let Some(micros) = member.clock_offset_micros {
                self.clock_offset_seconds
                    .get_or_create(&PeerLabel { node: member.node })
                    .set(signed_seconds(micros));
            }
        }
        self.log_time_offset_seconds
            .set(status.log_time_offset_micros.map_or(0.0, signed_seconds));
        let keys = status.keys;
        let age = keys
            .oldest_time
            .map(|used| keys.oldest_age.max(wall_clock - used).min(KEY_AGE_MAX));
        self.idempotency_keys.set(keys.count);
        self.idempotency_keys_spared.set(keys.retained);
        self.idempotency_key_oldest_age_seconds
            .set(age.unwrap_or_default().as_secs_f64());
        let consumers = status.consumers;
        self.consumers.set(consumers.count);
        self.consumer_table_bytes.set(consumers.bytes);
        self.consumer_checkpoints_paused.set(consumers.is_full.into());
        self.condition_subjects.set(status.conditions.subjects);
        self.subject_lookups_waiting.set(status.conditions.lookups);
        self.observe_history(status);
        self.observe_expiry(status.expiry.as_deref());
        let schedules = status.schedules.as_ref();
        self.schedules_late
            .set(schedules.map_or(0, |schedules| schedules.late_seconds));
    }

    fn observe_expiry(&self, expiry: Option<&v1::ExpiryStatus>) {
        self.expiry_cutoff.clear();
        self.expiry_age.clear();
        self.expiry_held.clear();
        self.expiry_announced.clear();
        let seconds = |milliseconds| Duration::from_millis(milliseconds).as_secs_f64();
        let mut is_blocked = expiry.is_some_and(|expiry| expiry.obstacle.is_some());
        let prefixes = expiry.into_iter().flat_map(|expiry| &expiry.prefixes);
        for rule in prefixes.filter(|prefix| prefix.state() != v1::PrefixExpiryState::Retired) {
            let label = ExpiryPrefixLabel {
                prefix: rule.prefix.clone(),
            };
            let held = rule.hold.as_ref().map_or(0, |hold| hold.held_milliseconds);
            let is_announced = rule.state() == v1::PrefixExpiryState::Announced;
            self.expiry_cutoff.get_or_create(&label).set(rule.expired_through);
            self.expiry_age
                .get_or_create(&label)
                .set(seconds(rule.after_milliseconds));
            self.expiry_held.get_or_create(&label).set(seconds(held));
            self.expiry_announced
                .get_or_create(&label)
                .set(is_announced.into());
            is_blocked |= rule.state() == v1::PrefixExpiryState::TooManyPrefixes;
        }
        self.expiry_blocked.set(is_blocked.into());
    }

    fn observe_history(&self, status: &NodeCoreStatus) {
        let state = status.retention.history;
        let is_intact = status.is_member && matches!(state, HistoryState::InLog | HistoryState::InReplicator);
        let is_damaged = status
            .replicator
            .progress
            .history
            .is_some_and(|kept| kept.damaged.is_some());
        let is_lacking = matches!(
            state,
            HistoryState::Lacking | HistoryState::Copying { is_stalled: true, .. }
        );
        let erasure = status.replicator.progress.history.unwrap_or_default().erasure;
        self.last_erasure.set(erasure.last.0);
        self.erased_through.set(status.erased_through().0);
        self.pending_erasures.set(erasure.pending);
        self.history_first_index.set(status.retention.first_index.0);
        self.history_intact.set(is_intact.into());
        self.history_incomplete.set((is_damaged || is_lacking).into());
        self.history_copy_remaining.set(match state {
            HistoryState::Copying { reached, target, .. } => target.since(reached),
            _ => 0,
        });
    }

    /// Counts the outcomes of an `Append`.
    pub(crate) fn observe_outcomes(&self, outcomes: &[v1::SubmissionOutcome]) {
        for run in outcomes.chunk_by(|one, next| one.error_reason == next.error_reason) {
            let count = run.len() as u64;
            let outcome = match run.first().map(|first| &first.error_reason) {
                Some(reason) if !reason.is_empty() => {
                    let label = ErrorReasonLabel {
                        reason: reason.clone(),
                    };
                    self.refusals.get_or_create(&label).inc_by(count);
                    label.reason.into()
                }
                _ => "committed".into(),
            };
            self.submissions
                .get_or_create(&SubmissionOutcomeLabel { outcome })
                .inc_by(count);
        }
    }

    /// Sets the gauges from a status, and counts elections, leader changes and reads since the previous status.
    pub(crate) fn observe_status(&self, before: &NodeCoreStatus, now: &NodeCoreStatus) {
        self.term.set(now.term.0);
        let level = now.feature_level.map_or(0, |level| level.get().into());
        self.feature_level.set(level);
        self.feature_level_supported.set(now.supports.max().get().into());
        self.is_leader.set(u64::from(now.role == NodeRole::Leader));
        self.has_live_leader.set(u64::from(now.leader_is_live));
        let unreachable = u64::try_from(now.unreachable.len()).unwrap_or(u64::MAX);
        self.unreachable_members.set(unreachable);
        let is_copying = matches!(now.retention.history, HistoryState::Copying { .. });
        self.replicator_connected
            .set(u64::from(now.replicator.connected || is_copying));
        self.commit_index.set(now.commit_index.0);
        self.progress_mark_index.set(now.execution_mark.0);
        self.last_index.set(now.last_index.0);
        self.persisted_index.set(now.persisted_index.0);
        self.replicator_executed_index
            .set(now.replicator.progress.executed_index.0);
        self.memory_bytes.set(now.memory_bytes);
        self.disk_bytes.set(now.disk_bytes);
        self.disk_segments.set(now.disk_segments);
        self.pending_bytes.set(now.pending_bytes);
        self.log_bytes.set(now.retention.log_bytes);
        self.log_full.set(u64::from(now.retention.log_full));
        self.log_first_index.set(now.retention.log_first_index.0);
        self.retain_all.set(u64::from(now.retention.retain_all));
        self.unverified_bytes.set(now.retention.unverified_bytes);
        self.snapshot_index.set(now.retention.snapshot_index.0);
        self.snapshot_bytes.set(now.retention.snapshot_bytes);
        self.sessions.set(now.sessions.count);
        self.outputs_appended.set(now.outputs);
        self.outputs_queued
            .set(now.replicator.progress.last_output.saturating_sub(now.outputs));
        self.session_bytes.set(now.sessions.bytes);
        self.disk_full.set(u64::from(now.disks.full));
        self.disk_stalled.set(u64::from(now.disks.stalled));
        self.lacks_room.set(u64::from(now.disks.lack_space));
        self.observe_followers(before, now);
        self.observe_snapshot_failures(before, now);
        for (by, count) in [("lease", now.reads.by_lease), ("round", now.reads.by_round)] {
            let counter = self.reads.get_or_create(&LinearizableReadMethodLabel { by });
            counter.inc_by(count.saturating_sub(counter.get()));
        }
        for (counter, count) in [
            (&self.ticks, now.ticks),
            (&self.schedules_fired, now.firings.fired),
            (&self.schedules_failed, now.firings.failed),
            (&self.schedule_batches_retried, now.firings.retried_batches),
            (&self.consumer_checkpoints, now.consumers.checkpoints.appended),
            (&self.consumer_checkpoint_bytes, now.consumers.checkpoints.bytes),
            (&self.sessions_evicted, now.sessions.evicted),
            (&self.session_answers_forgotten, now.sessions.responses_forgotten),
        ] {
            counter.inc_by(count.saturating_sub(counter.get()));
        }
        let is_candidate = |status: &NodeCoreStatus| status.role == NodeRole::Candidate;
        if is_candidate(now) && (!is_candidate(before) || before.term != now.term) {
            self.elections.inc();
        }
        let leader = |status: &NodeCoreStatus| {
            status
                .leader
                .as_ref()
                .map(|leader| (leader.member_id, status.term))
        };
        if leader(now).is_some() && leader(now) != leader(before) {
            self.leader_changes.inc();
        }
    }

    fn observe_followers(&self, before: &NodeCoreStatus, now: &NodeCoreStatus) {
        let nodes = |status: &NodeCoreStatus| {
            status
                .progress
                .iter()
                .map(|member| member.node)
                .collect::<Vec<_>>()
        };
        if nodes(now) != nodes(before) {
            self.follower_in_flight_bytes.clear();
            self.follower_log_kept_entries.clear();
            self.follower_execution_fails.clear();
        }
        for member in &now.progress {
            for (family, value) in [
                (&self.follower_in_flight_bytes, member.in_flight_bytes),
                (&self.follower_log_kept_entries, member.log_kept_entries),
                (&self.follower_execution_fails, member.execution_fails.into()),
            ] {
                family.get_or_create(&PeerLabel { node: member.node }).set(value);
            }
        }
    }

    fn observe_snapshot_failures(&self, before: &NodeCoreStatus, now: &NodeCoreStatus) {
        let attempts = |status: &NodeCoreStatus| {
            status
                .snapshot_failure
                .as_ref()
                .map_or(0, |failure| failure.attempts)
        };
        let before = attempts(before);
        let now = attempts(now);
        self.snapshots_failing.set(u64::from(now > 0));
        // The count starts again after a success, and with a new replicator.
        self.snapshot_failures
            .inc_by(now.checked_sub(before).unwrap_or(now));
    }

    pub(crate) fn observe_snapshot(&self, took: Duration) {
        self.snapshots_taken.inc();
        self.snapshot_seconds.observe(took.as_secs_f64());
    }

    /// Records the duration of a disk operation.
    pub(crate) fn observe_disk(&self, op: &DiskIoOp, time: Duration) {
        let op = match op {
            DiskIoOp::Write { .. } => "write",
            DiskIoOp::Create { .. } => "create",
            DiskIoOp::Fill { .. } => "fill",
            DiskIoOp::Read { .. } | DiskIoOp::Scan { .. } => "read",
            DiskIoOp::Replace { .. } => "replace",
            DiskIoOp::Rename { .. } => "rename",
            DiskIoOp::Remove { .. } => "remove",
            DiskIoOp::List => "list",
            DiskIoOp::Volume => "volume",
        };
        self.disk_seconds
            .get_or_create(&DiskOpLabel { op })
            .observe(time.as_secs_f64());
    }

    /// Counts a failed client request.
    pub(crate) fn rejected(&self, status: &tonic::Status) {
        let reason = reason_of(status);
        self.refusals.get_or_create(&ErrorReasonLabel { reason }).inc();
    }

    pub(crate) fn observe_query<T>(&self, result: &Result<T, tonic::Status>, time: Duration) {
        let outcome = result.as_ref().map_or_else(reason_of, |_| "answered".to_owned());
        self.queries.get_or_create(&QueryOutcomeLabel { outcome }).inc();
        self.query_seconds.observe(time.as_secs_f64());
    }
}

fn disk_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_05, 2.0, 18))
}

pub(crate) fn reason_of(status: &tonic::Status) -> String {
    raftlog_proto::error::reason_of(status).unwrap_or_else(|| format!("{:?}", status.code()))
}

/// A call that counts in a gauge until this is dropped.
pub(crate) struct InFlightCallGuard<'a>(&'a UnsignedGauge);

impl<'a> InFlightCallGuard<'a> {
    /// `None` if the gauge has reached `max`.
    pub(crate) fn try_acquire(gauge: &'a UnsignedGauge, max: u64) -> Option<Self> {
        let call = Self(gauge);
        (gauge.inc() < max).then_some(call)
    }
}

impl Drop for InFlightCallGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::Term;

    use super::*;
    use crate::telemetry::readiness::tests::{catching_up, follower, snapshot_failure};

    #[test]
    fn scrapes_show_clocks_the_age_of_keys_and_a_member_that_holds_the_level_back() {
        let mut registry = prometheus_client::registry::Registry::default();
        let metrics = NodeMetrics::default();
        metrics.register(&mut registry);
        let scrape = |status: &NodeCoreStatus| {
            metrics.observe_for_scrape(status, UnixMicros(9_000_000));
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            text
        };
        let mut leads = follower();
        leads.feature_level_blocker = Some(FeatureLevelBlocker::OldNode(4));
        leads.progress = vec![catching_up()];
        leads.progress[0].clock_offset_micros = Some(-1_500_000);
        leads.keys.oldest_time = Some(UnixMicros(2_000_000));
        let text = scrape(&leads);
        for line in [
            "feature_level_held_back 1",
            "clock_offset_seconds{node=\"4\"} -1.5",
            "idempotency_key_oldest_age_seconds 7.0",
        ] {
            assert!(text.contains(&format!("\nraftlog_node_{line}\n")), "{text}");
        }
        let mut waits = follower();
        waits.feature_level_blocker = Some(FeatureLevelBlocker::Command);
        let text = scrape(&waits);
        assert!(
            text.contains("held_back 0\n") && !text.contains("clock_offset_seconds{"),
            "{text}"
        );
    }

    #[test]
    fn events_are_counted_once() {
        let mut registry = prometheus_client::registry::Registry::default();
        let metrics = NodeMetrics::default();
        metrics.register(&mut registry);
        let follows = follower();
        let mut stands = follower();
        stands.role = NodeRole::Candidate;
        stands.term = Term(4);
        stands.leader = None;
        let mut leads = follower();
        leads.role = NodeRole::Leader;
        leads.term = Term(4);
        leads.reads.by_lease = 3;
        leads.sessions.evicted = 2;
        leads.sessions.responses_forgotten = 5;
        leads.snapshot_failure = Some(snapshot_failure());
        leads.progress = vec![catching_up()];
        for pair in [&follows, &stands, &stands, &leads, &leads].windows(2) {
            let [before, now] = pair else { continue };
            metrics.observe_status(before, now);
        }
        assert_eq!((metrics.elections.get(), metrics.leader_changes.get()), (1, 1));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains("\nraftlog_node_is_leader 1\n"), "{text}");
        for line in [
            "reads_total{by=\"lease\"} 3",
            "reads_total{by=\"round\"} 0",
            "sessions_evicted_total 2",
            "session_answers_forgotten_total 5",
            "snapshot_failures_total 3",
            "snapshots_failing 1",
            "follower_log_kept_entries{node=\"4\"} 4096",
            "follower_execution_fails{node=\"4\"} 1",
        ] {
            assert!(text.contains(&format!("\nraftlog_node_{line}\n")), "{text}");
        }
    }

    #[test]
    fn calls_in_flight_are_counted_and_limited() {
        let gauge = UnsignedGauge::default();
        let calls: Vec<_> = std::iter::from_fn(|| InFlightCallGuard::try_acquire(&gauge, 2)).collect();
        assert_eq!((calls.len(), gauge.get()), (2, 2));
        drop(calls);
        assert_eq!(gauge.get(), 0);
    }
}
