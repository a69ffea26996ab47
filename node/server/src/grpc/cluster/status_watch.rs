//! WatchStatus: sends the status at once, and then whenever leader, term, role, configuration or readiness change. If only indexes
//! change, it sends the status at most once per interval.

use std::time::Duration;

use raftlog_proto::v1;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use crate::grpc::cluster::ClusterService;
use crate::wire;

/// The interval if the caller sets none.
const DEFAULT_INTERVAL: Duration = Duration::from_millis(250);
/// How often the status is compared while operations wait for execution: their waiting time grows without any change of the node.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);

/// How often the status is compared while the core reports nothing: certificates and access rules change without it.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends statuses to a watcher until it disconnects, or until the node drains.
pub(crate) async fn run(
    service: ClusterService,
    interval_milliseconds: u64,
    responses: mpsc::Sender<Result<v1::WatchStatusResponse, Status>>,
) {
    let interval = match interval_milliseconds {
        0 => DEFAULT_INTERVAL,
        given => Duration::from_millis(given),
    };
    let mut watch = service.core.watch();
    let mut sent: Option<v1::NodeStatus> = None;
    let mut sent_at = Instant::now();
    let stopping = service.lifecycle.stopping.clone();
    loop {
        let stopped = service.lifecycle.is_stopping();
        let mut status = wire::status_to_wire(
            &watch.borrow_and_update(),
            &service.core,
            &service.config,
            stopped,
            &service.guard,
        );
        // It changes all the time, so an idle follower would never be silent.
        status.leader_contact_milliseconds = None;
        let due = match &sent {
            None => Some(Instant::now()),
            Some(before) if is_urgent(before, &status) => Some(Instant::now()),
            Some(before) if *before != status => sent_at.checked_add(interval),
            Some(_) => None,
        };
        if due.is_some_and(|due| due <= Instant::now()) {
            sent = Some(status.clone());
            sent_at = Instant::now();
            if responses
                .send(Ok(v1::WatchStatusResponse { status: Some(status) }))
                .await
                .is_err()
            {
                return;
            }
            continue;
        }
        let has_backlog = status
            .replicator
            .is_some_and(|replicator| replicator.backlog.is_some());
        tokio::select! {
            () = tokio::time::sleep(BACKLOG_INTERVAL), if has_backlog => {}
            changed = watch.changed() => if changed.is_err() { return },
            () = sleep_until(due) => {}
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
            () = stopping.cancelled(), if !stopped => {}
            () = responses.closed() => return,
            () = service.lifecycle.drain.cancelled() => return,
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

fn is_urgent(before: &v1::NodeStatus, now: &v1::NodeStatus) -> bool {
    let key = |status: &v1::NodeStatus| {
        (
            status.cluster_id,
            status.role,
            status.term,
            status.ready,
            status.disk_full,
            status.disk_stalled,
            status.feature_level,
            status
                .feature_level_wait
                .as_ref()
                .map(|wait| (wait.kind, wait.node)),
        )
    };
    let connected = |status: &v1::NodeStatus| {
        status
            .replicator
            .as_ref()
            .is_some_and(|replicator| replicator.connected)
    };
    // Changes of attempts and bytes are not urgent.
    let executor = |status: &v1::NodeStatus| {
        let mut executor = status.replicator.as_ref()?.executor.clone()?;
        if let Some(failure) = &mut executor.failure {
            failure.attempts = 0;
        }
        if let Some(restore) = &mut executor.restore {
            restore.received_bytes = 0;
        }
        Some(executor)
    };
    key(before) != key(now)
        || before.leader != now.leader
        || before.configuration != now.configuration
        || connected(before) != connected(now)
        || executor(before) != executor(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_urgent_unless_only_indexes_change() {
        let before = v1::NodeStatus {
            term: 3,
            commit_index: 5,
            ready: true,
            ..Default::default()
        };
        for (now, urgent) in [
            (before.clone(), false),
            (
                v1::NodeStatus {
                    commit_index: 6,
                    last_index: 7,
                    ..before.clone()
                },
                false,
            ),
            (
                v1::NodeStatus {
                    term: 4,
                    ..before.clone()
                },
                true,
            ),
            (
                v1::NodeStatus {
                    role: v1::Role::Leader.into(),
                    ..before.clone()
                },
                true,
            ),
            (
                v1::NodeStatus {
                    ready: false,
                    ..before.clone()
                },
                true,
            ),
            (
                v1::NodeStatus {
                    leader: Some(v1::Leader::default()),
                    ..before.clone()
                },
                true,
            ),
            (
                v1::NodeStatus {
                    configuration: Some(v1::Configuration::default()),
                    ..before.clone()
                },
                true,
            ),
            (
                v1::NodeStatus {
                    replicator: Some(v1::ReplicatorStatus {
                        connected: true,
                        ..Default::default()
                    }),
                    ..before.clone()
                },
                true,
            ),
        ] {
            assert_eq!(is_urgent(&before, &now), urgent, "{now:?}");
        }
    }
}
