//! The status of each node of a cluster, from one `WatchStatus` stream per pod.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raftlog_health::member;
use raftlog_proto::v1::cluster_client::ClusterClient;
use raftlog_proto::v1::{
    ExecutorFailure, ExecutorStatus, FeatureLevelWait, NodeStatus, ReplicatorStatus, SnapshotFailure,
    WatchStatusRequest,
};
use raftlog_time::ExponentialBackoff;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::dialer::PodDialer;

/// A node that has not responded for this time is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// The first and the longest pause between two attempts to connect.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LONGEST: Duration = Duration::from_secs(5);
/// Nodes report changed indexes this often.
const INDEXES_EVERY_MILLISECONDS: u64 = 1_000;
/// A change is reported when a member has not responded to the leader for this time.
const LATE_MILLISECONDS: u64 = 2_000;
/// Failures in a row from which the state of an executor or of snapshots counts as changed.
const FAILURES_MIN: u64 = 3;

/// The latest report of a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum LatestNodeStatusReport {
    /// The first attempts to connect are in progress.
    #[default]
    Pending,
    /// The node does not respond.
    Unreachable,
    /// The node responds.
    Status(Box<NodeStatus>),
}

type SharedNodeReports = Arc<Mutex<BTreeMap<u32, LatestNodeStatusReport>>>;

/// The status streams of one cluster.
#[derive(Debug)]
pub struct NodeStatusWatcher {
    dialer: PodDialer,
    reports: SharedNodeReports,
    wake: Arc<Notify>,
    streams: BTreeMap<u32, NodeStatusStreamHandle>,
}

#[derive(Debug)]
struct NodeStatusStreamHandle {
    pod_uid: String,
    ip: String,
    task: AbortHandle,
}

impl Drop for NodeStatusStreamHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl NodeStatusWatcher {
    /// `wake` is notified when a node's status changes.
    pub fn new(dialer: PodDialer, wake: Arc<Notify>) -> Self {
        Self {
            dialer,
            reports: SharedNodeReports::default(),
            wake,
            streams: BTreeMap::new(),
        }
    }

    /// Follows the status of a node in the pod with that UID and address, or in none.
    pub fn follow(&mut self, node: u32, pod: Option<(&str, &str)>) {
        let same = match (self.streams.get(&node), pod) {
            (Some(stream), Some((uid, ip))) => stream.pod_uid == uid && stream.ip == ip,
            (None, None) => true,
            _ => false,
        };
        if same {
            return;
        }
        self.streams.remove(&node);
        replace(&self.reports, node, LatestNodeStatusReport::Pending);
        if let Some((uid, ip)) = pod {
            let follower = follow(
                node,
                ip.to_owned(),
                self.dialer.clone(),
                Arc::clone(&self.reports),
                Arc::clone(&self.wake),
            );
            let stream = NodeStatusStreamHandle {
                pod_uid: uid.to_owned(),
                ip: ip.to_owned(),
                task: tokio::spawn(follower).abort_handle(),
            };
            self.streams.insert(node, stream);
        }
    }

    /// The latest report of a node.
    pub fn report(&self, node: u32) -> LatestNodeStatusReport {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.get(&node).cloned().unwrap_or_default()
    }
}

/// Replaces a node's report; returns whether more than indexes changed.
fn replace(reports: &SharedNodeReports, node: u32, report: LatestNodeStatusReport) -> bool {
    let mut reports = reports.lock().unwrap_or_else(PoisonError::into_inner);
    let changed = reports.get(&node).is_none_or(|last| differs(last, &report));
    reports.insert(node, report);
    changed
}

async fn follow(node: u32, ip: String, dialer: PodDialer, reports: SharedNodeReports, wake: Arc<Notify>) {
    let mut backoff = ExponentialBackoff::new(RETRY_FIRST, RETRY_LONGEST);
    let mut failing_since = Instant::now();
    loop {
        if read_stream(node, &ip, &dialer, &reports, &wake).await {
            backoff.reset();
            failing_since = Instant::now();
            // A healthy node closes connections whose CA or TLS mode it no longer accepts. Its status stays unless the next attempt fails.
            tokio::time::sleep(RETRY_FIRST).await;
            continue;
        }
        let report = if failing_since.elapsed() >= UNREACHABLE_AFTER {
            LatestNodeStatusReport::Unreachable
        } else {
            LatestNodeStatusReport::Pending
        };
        if replace(&reports, node, report) {
            wake.notify_one();
        }
        tokio::time::sleep(backoff.fail()).await;
    }
}

/// Reads a stream until it breaks; returns whether it delivered a status.
async fn read_stream(
    node: u32,
    ip: &str,
    dialer: &PodDialer,
    reports: &SharedNodeReports,
    wake: &Notify,
) -> bool {
    let Ok(channel) = dialer.connect(ip).await else {
        return false;
    };
    let request = WatchStatusRequest {
        minimum_interval_milliseconds: INDEXES_EVERY_MILLISECONDS,
    };
    let mut client = ClusterClient::new(channel);
    let Ok(Ok(response)) = tokio::time::timeout(UNREACHABLE_AFTER, client.watch_status(request)).await else {
        return false;
    };
    let mut responded = false;
    let mut statuses = response.into_inner();
    while let Ok(Some(response)) = statuses.message().await {
        let Some(status) = response.status else {
            continue;
        };
        responded = true;
        if replace(reports, node, LatestNodeStatusReport::Status(Box::new(status))) {
            wake.notify_one();
        }
    }
    responded
}

/// Whether the reports differ in more than indexes.
fn differs(last: &LatestNodeStatusReport, report: &LatestNodeStatusReport) -> bool {
    match (last, report) {
        (LatestNodeStatusReport::Status(last), LatestNodeStatusReport::Status(status)) => {
            without_indexes(last) != without_indexes(status)
        }
        (last, report) => last != report,
    }
}

fn without_indexes(status: &NodeStatus) -> NodeStatus {
    let mut progress = status.progress.clone();
    for member in &mut progress {
        member.match_log_index = member.match_log_index.min(1);
        member.last_contact_milliseconds = u64::from(member.last_contact_milliseconds > LATE_MILLISECONDS);
        member.in_flight_bytes = 0;
        member.clock_offset_micros = None;
    }
    let executor = status
        .replicator
        .as_ref()
        .and_then(|replicator| replicator.executor.as_ref());
    let executor = executor.map(|executor| ExecutorStatus {
        failure: executor
            .failure
            .as_ref()
            .filter(|failure| failure.attempts >= FAILURES_MIN)
            .map(|_| ExecutorFailure::default()),
        stopped: executor.stopped,
        dropped_fields: executor.dropped_fields.clone(),
        differing_output_index: executor.differing_output_index,
        minority_result_index: executor.minority_result_index,
        ..ExecutorStatus::default()
    });
    NodeStatus {
        replicator: Some(ReplicatorStatus {
            executor,
            ..ReplicatorStatus::default()
        }),
        cluster_id: status.cluster_id,
        member_id: status.member_id,
        role: status.role,
        term: status.term,
        leader: status.leader.clone(),
        configuration: status.configuration.clone(),
        ready: status.ready && member::replicator(status).is_some(),
        was_removed: status.was_removed,
        disk_full: status.disk_full,
        log_full: status.log_full,
        lacks_room: status.lacks_room,
        snapshot_failure: status
            .snapshot_failure
            .as_ref()
            .filter(|failure| failure.attempts >= FAILURES_MIN)
            .map(|_| SnapshotFailure::default()),
        disk_stalled: status.disk_stalled,
        tls_peers: status.tls_peers.clone(),
        trusted_authorities: status.trusted_authorities.clone(),
        certificate_expires: status.certificate_expires,
        access_rules: status.access_rules,
        feature_level: status.feature_level,
        feature_level_wait: status.feature_level_wait.as_ref().map(|wait| FeatureLevelWait {
            kind: wait.kind,
            node: wait.node,
            ..FeatureLevelWait::default()
        }),
        progress,
        ..NodeStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::MemberProgress;

    use super::*;

    #[test]
    fn a_change_of_indexes_alone_wakes_no_task() {
        let report = |commit_index, term, contact| {
            LatestNodeStatusReport::Status(Box::new(NodeStatus {
                commit_index,
                term,
                progress: vec![MemberProgress {
                    match_log_index: commit_index,
                    last_contact_milliseconds: contact,
                    clock_offset_micros: contact.try_into().ok(),
                    ..MemberProgress::default()
                }],
                ..NodeStatus::default()
            }))
        };
        assert!(!differs(&report(5, 1, 10), &report(6, 1, 900)));
        assert!(differs(&report(5, 1, 10), &report(5, 2, 10)));
        assert!(differs(&report(5, 1, 10), &report(5, 1, 9_000)));
        assert!(differs(&report(5, 1, 10), &LatestNodeStatusReport::Unreachable));
        assert!(!differs(
            &LatestNodeStatusReport::Unreachable,
            &LatestNodeStatusReport::Unreachable
        ));
    }

    /// Under load, an executor may fail at every other operation for a moment.
    #[test]
    fn the_third_failure_in_a_row_wakes_the_task_once() {
        let report = |attempts, stopped| {
            let failure = (attempts > 0).then(|| ExecutorFailure {
                index: attempts,
                attempts,
                ..ExecutorFailure::default()
            });
            LatestNodeStatusReport::Status(Box::new(NodeStatus {
                replicator: Some(ReplicatorStatus {
                    connected: true,
                    executor: Some(ExecutorStatus {
                        failure,
                        stopped,
                        ..ExecutorStatus::default()
                    }),
                    ..ReplicatorStatus::default()
                }),
                ..NodeStatus::default()
            }))
        };
        for (last, next, expected) in [
            (report(0, false), report(2, false), false),
            (report(2, false), report(3, false), true),
            (report(3, false), report(4, false), false),
            (report(3, false), report(0, false), true),
            (report(1, false), report(1, true), true),
        ] {
            assert_eq!(differs(&last, &next), expected, "{last:?} {next:?}");
        }
    }
}
