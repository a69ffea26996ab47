//! The status of a RaftCluster, and when it is written.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;

use super::condition::{self, EXECUTOR_FAILING, VOLUME_NEARLY_FULL};
use super::conditions::{self, ClusterStatusContext};
use super::disks::{DISK_FILLING, fullest};
use super::members::{index, members, remembered};
use crate::ca::UnixSeconds;
use crate::controller::observe::stored::CustomResourceRejection;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::raft::hex;
use crate::crd::status::{ArchiveStatus, RaftClusterStatus, TlsStatus};
use crate::resources::meta::{KubeAppComponent, selector_text};

/// A status in which only indexes changed is written at most this often.
const INDEXES_EVERY: Duration = Duration::from_secs(10);

/// The present status. `last` is the previous status.
pub fn status(
    context: &ClusterStatusContext<'_>,
    last: &RaftClusterStatus,
    now: Timestamp,
) -> RaftClusterStatus {
    let cluster = context.desired.cluster;
    let generation = cluster.metadata.generation;
    let pods = || context.observed.pods.values();
    let ready = pods().filter(|pod| pod.is_ready()).count();
    let wanted = context.observed.pods.range(..=context.desired.replicas());
    let wanted_ready = wanted.filter(|(_, pod)| pod.is_ready()).count();
    let (leader_node, leader) = context.raft.leader.unzip();
    let cluster_id = context
        .observed
        .statuses()
        .find(|status| status.cluster_id != 0)
        .map(|status| hex(status.cluster_id));
    let level = context.observed.feature_levels().level;
    let conditions = conditions::conditions(context);
    RaftClusterStatus {
        observed_generation: generation,
        replicas: number(pods().count()),
        ready_replicas: number(ready),
        ready: format!("{wanted_ready}/{}", cluster.spec.replicas),
        selector: selector_text(cluster, KubeAppComponent::Node),
        cluster_id: cluster_id.or_else(|| last.cluster_id.clone()),
        leader: leader_node
            .and_then(|node| context.observed.pods.get(&node))
            .map(|pod| pod.name.clone()),
        term: (context.raft.term > 0).then(|| index(context.raft.term)),
        commit_index: leader
            .map(|status| index(status.commit_index))
            .or(last.commit_index),
        first_index: context.first_index().map(index).or(last.first_index),
        feature_level: (level > 0).then(|| level.into()).or(last.feature_level),
        disk: fullest(context.disks),
        volume_size: context.smallest_volume().map(str::to_owned),
        images: context.desired.images(context.observed),
        members: members(context, &last.members),
        tls: tls(context),
        archive: archive(context, last.archive),
        announced_expiry: context.announced_expiry(),
        conditions: condition::with_transition_times(conditions, &last.conditions, generation, now),
    }
}

fn tls(context: &ClusterStatusContext<'_>) -> Option<TlsStatus> {
    let ObservedRaftCluster {
        certificates, record, ..
    } = context.observed;
    let time =
        |expires: Option<UnixSeconds>| Timestamp::from_second(expires?).ok().map(|time| time.to_string());
    let certificates = certificates.as_ref();
    let spec = context.desired.cluster.spec.tls.as_ref();
    let is_own = spec.is_none_or(|tls| tls.secret_name.is_empty());
    record.peer_tls.map(|peers| TlsStatus {
        peers: peers.as_str().into(),
        peer_certificate_expires: certificates.and_then(|own| time(own.peer_expires)),
        serving_certificate_expires: certificates
            .filter(|_| is_own)
            .and_then(|own| time(own.serving_expires)),
    })
}

/// The status of the archive. It keeps the last values while a new operator or a new archiver does not know them.
fn archive(context: &ClusterStatusContext<'_>, last: Option<ArchiveStatus>) -> Option<ArchiveStatus> {
    context.desired.cluster.spec.archive.as_ref()?;
    let status = context
        .observed
        .archive
        .as_ref()
        .and_then(|view| view.status.as_ref());
    let Some((status, archived)) = status.and_then(|status| Some((status, status.index?))) else {
        return last;
    };
    let last = last.unwrap_or_default();
    let committed = context.raft.leader.map(|(_, leader)| leader.commit_index);
    Some(ArchiveStatus {
        index: index(archived),
        lag: committed.map_or(0, |committed| index(committed.saturating_sub(archived))),
        bytes: status.bytes.map(index),
        snapshot_index: status.snapshot_index.map(index).or(last.snapshot_index),
        gap_index: status.gap_index.map(index).or(last.gap_index),
    })
}

/// The status of a deleted RaftCluster that still exists.
pub fn deleted(message: &str, last: &RaftClusterStatus, now: Timestamp) -> RaftClusterStatus {
    let generation = last.observed_generation;
    let members = last.members.iter();
    RaftClusterStatus {
        leader: None,
        ready_replicas: 0,
        ready: format!("0/{}", last.ready.rsplit('/').next().unwrap_or_default()),
        members: members.map(|member| remembered(None, None, member)).collect(),
        conditions: condition::with_transition_times(
            condition::deleted(message),
            &last.conditions,
            generation,
            now,
        ),
        ..last.clone()
    }
}

/// The status of a RaftCluster that the operator cannot serve: only conditions change.
pub fn rejected(
    rejection: &CustomResourceRejection,
    generation: Option<i64>,
    last: &RaftClusterStatus,
    now: Timestamp,
) -> RaftClusterStatus {
    let conditions = condition::rejected(rejection.reason, &rejection.message);
    RaftClusterStatus {
        observed_generation: generation,
        conditions: condition::with_transition_times(conditions, &last.conditions, generation, now),
        ..last.clone()
    }
}

/// Whether the status has to be written now: any change at once, a change of indexes alone after a while.
pub fn is_due(
    last: &RaftClusterStatus,
    status: &RaftClusterStatus,
    written_at: Option<Instant>,
    now: Instant,
) -> bool {
    if without_indexes(last) != without_indexes(status) {
        return true;
    }
    let waited =
        written_at.is_none_or(|written_at| now.saturating_duration_since(written_at) >= INDEXES_EVERY);
    last != status && waited
}

fn without_indexes(status: &RaftClusterStatus) -> RaftClusterStatus {
    let mut status = status.clone();
    status.commit_index = None;
    status.first_index = None;
    status.disk = None;
    status.archive = status.archive.map(|archive| ArchiveStatus {
        index: 0,
        lag: 0,
        bytes: None,
        ..archive
    });
    for announced in &mut status.announced_expiry {
        announced.time.clear();
        announced.operations = 0;
    }
    for member in &mut status.members {
        member.match_index = 0;
        member.applied_index = None;
        member.first_index = None;
        if let Some(disk) = &mut member.disk {
            disk.used_percent = 0;
        }
        // The details of an executor may change with each attempt. Its failure shows in a condition of its own.
        member.executor = None;
    }
    for condition in &mut status.conditions {
        let has_estimate = condition.type_ == VOLUME_NEARLY_FULL || condition.reason == DISK_FILLING;
        if condition.type_ == EXECUTOR_FAILING || has_estimate {
            condition.message.clear();
        }
    }
    status
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ExecutorFailure, ExecutorStatus, PrefixExpiryState, ReplicatorStatus};

    use super::*;
    use crate::controller::apply::failures::ReconcileFailureTracker;
    use crate::controller::fixture::RaftClusterFixture;
    use crate::controller::report::disks;
    use crate::controller::report::executors::FailingExecutors;
    use crate::controller::report::transitions::transitions;
    use crate::controller::view::raft::{observations, raft_of};

    fn first_status(world: &RaftClusterFixture) -> RaftClusterStatus {
        next_status(world, &RaftClusterStatus::default())
    }

    fn next_status(world: &RaftClusterFixture, last: &RaftClusterStatus) -> RaftClusterStatus {
        let desired = world.desired();
        let mut executors = FailingExecutors::default();
        let raft = raft_of(&world.observed.pods, desired.liveness_timeout());
        let nodes = observations(&world.observed.pods, &raft);
        let context = ClusterStatusContext {
            now: Timestamp::UNIX_EPOCH,
            desired: &desired,
            observed: &world.observed,
            raft: &raft,
            health: &raftlog_health::ClusterHealth::new(&nodes),
            plan: &world.plan(),
            failures: &ReconcileFailureTracker::default(),
            watch_failure: None,
            lagging: None,
            is_stalled: false,
            finding: None,
            missing: None,
            disks: &disks::disks(&world.observed.pods, last),
            failing: executors.update(&world.observed.pods, last, Instant::now(), Timestamp::UNIX_EPOCH),
        };
        status(&context, last, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn an_announced_rule_causes_one_warning_with_its_operations() {
        let mut world = RaftClusterFixture::formed(3);
        let mut last = first_status(&world);
        let mut warnings = Vec::new();
        for operations in [None, Some(12), Some(13)] {
            let mut expiry = RaftClusterFixture::active_expiry();
            expiry.prefixes[0].set_state(PrefixExpiryState::Announced);
            expiry.prefixes[0].next_operations = operations;
            world.pod(1).node.as_mut().unwrap().expiry = Some(expiry);
            let status = first_status(&world);
            warnings.extend(transitions(&last, &status));
            last = status;
        }
        let [(_, reason, message)] = warnings.try_into().unwrap();
        assert_eq!(reason, "ExpiryAnnounced");
        for part in [
            "jobs/=1m",
            "12 operations",
            "2027-01-15T08:00:00",
            "unfiltered replays",
        ] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn status_has_leader_term_and_members() {
        let status = first_status(&RaftClusterFixture::formed(3));
        assert_eq!(status.ready, "3/3");
        assert_eq!(status.leader.as_deref(), Some("demo-0"));
        assert_eq!(status.term, Some(2));
        assert_eq!(status.cluster_id.as_deref(), Some("00000000000000c1"));
        let members: Vec<_> = status
            .members
            .iter()
            .map(|member| {
                (
                    member.node,
                    member.role.as_str(),
                    member.voter,
                    member.match_index,
                )
            })
            .collect();
        assert_eq!(
            members,
            [
                (1, "leader", true, 0),
                (2, "follower", true, 9),
                (3, "follower", true, 9)
            ]
        );
    }

    #[test]
    fn level_and_history_stay_in_the_status_while_nodes_are_away() {
        let mut world = RaftClusterFixture::formed(3);
        for (node, first) in [(1, 1), (2, 500), (3, 1)] {
            world.retain_from(node, first);
            world.status(node, |status| status.feature_level = 6);
        }
        let last = first_status(&world);
        world.observed.last_status = (&last).into();
        for node in [2, 1, 3] {
            world.disconnect(node);
            let status = next_status(&world, &last);
            assert_eq!((status.feature_level, status.first_index), (Some(6), Some(500)));
            let firsts: Vec<_> = status.members.iter().map(|member| member.first_index).collect();
            assert_eq!(firsts, [Some(1), Some(500), Some(1)]);
        }
    }

    #[test]
    fn without_a_leader_members_have_their_present_state() {
        let mut world = RaftClusterFixture::formed(3);
        let last = first_status(&world);
        world.disconnect(1);
        world.status(2, |status| status.leader = None);
        world.pod(2).ready = false;
        world.disconnect(3);
        let status = next_status(&world, &last);
        let members: Vec<_> = status
            .members
            .iter()
            .map(|member| (member.node, member.role.as_str(), member.ready))
            .collect();
        assert_eq!(
            members,
            [
                (1, "unknown", false),
                (2, "follower", false),
                (3, "unknown", false)
            ]
        );
    }

    #[test]
    fn a_deleted_cluster_with_a_finalizer_is_not_available() {
        let last = first_status(&RaftClusterFixture::formed(3));
        let status = deleted("a finalizer keeps it", &last, Timestamp::UNIX_EPOCH);
        assert_eq!((status.ready.as_str(), status.leader), ("0/3", None));
        assert!(
            status
                .members
                .iter()
                .all(|member| member.role == "unknown" && !member.ready)
        );
        let condition = |kind: &str| {
            let mut all = status.conditions.iter();
            let condition = all.find(|condition| condition.type_ == kind).unwrap();
            (condition.status.as_str(), condition.reason.as_str())
        };
        assert_eq!(condition("Available"), ("False", "Deleted"));
        assert_eq!(condition("Ready"), ("False", "Deleted"));
    }

    #[test]
    fn only_changed_indexes_wait() {
        let mut world = RaftClusterFixture::formed(3);
        let last = first_status(&world);
        let now = Instant::now();
        assert!(!is_due(&last, &last, None, now));
        world.status(1, |status| status.commit_index = 7);
        let moved = first_status(&world);
        assert!(!is_due(&last, &moved, Some(now), now + Duration::from_secs(9)));
        assert!(is_due(&last, &moved, Some(now), now + Duration::from_secs(10)));
        world.pod(2).ready = false;
        assert!(is_due(&last, &first_status(&world), Some(now), now));
    }

    /// The schema allows spec.storage.size to return to it.
    #[test]
    fn the_size_of_the_smallest_volume_is_in_the_status() {
        let mut world = RaftClusterFixture::formed(3);
        for (size, capacity, expected) in [
            (Some("2Gi"), None, "1Gi"),
            (Some("500Mi"), None, "500Mi"),
            (Some("500Mi"), Some("10Gi"), "500Mi"),
            (Some("2Gi"), Some("500Mi"), "500Mi"),
            (Some("1.5"), None, "1Gi"),
        ] {
            let claim = world.observed.claims.get_mut(&2).unwrap();
            claim.size = size.map(str::to_owned);
            claim.capacity = capacity.map(str::to_owned);
            assert_eq!(
                first_status(&world).volume_size.as_deref(),
                Some(expected),
                "{size:?}"
            );
        }
    }

    #[test]
    fn the_use_of_volumes_is_in_the_status_and_waits_like_an_index() {
        let mut world = RaftClusterFixture::formed(3);
        let mut next = |free, last: &RaftClusterStatus| {
            world.status(2, |status| {
                status.disk_bytes = 100;
                status.disk_free_bytes = free;
            });
            next_status(&world, last)
        };
        let first = next(40, &RaftClusterStatus::default());
        assert_eq!(first.disk.as_deref(), Some("60%"));
        let disk = |status: &RaftClusterStatus| status.members[1].disk.unwrap();
        assert_eq!((disk(&first).used_percent, disk(&first).filling), (60, false));
        assert_eq!(first.members[0].disk, None, "its node does not report it");
        let now = Instant::now();
        let fuller = next(30, &first);
        assert!(!is_due(&first, &fuller, Some(now), now + Duration::from_secs(9)));
        assert!(is_due(&first, &fuller, Some(now), now + Duration::from_secs(10)));
        assert!(is_due(&first, &next(20, &first), Some(now), now), "it is filling");
    }

    #[test]
    fn a_moving_estimate_causes_no_write_of_its_own() {
        let mut world = RaftClusterFixture::formed(3);
        world.forecast(2, 5_000);
        let last = first_status(&world);
        world.forecast(2, 6_000);
        assert_eq!(next_status(&world, &last), last);
        world.forecast(2, 3_000);
        let next = next_status(&world, &last);
        let now = Instant::now();
        assert!(!is_due(&last, &next, Some(now), now));
        assert!(is_due(&last, &next, Some(now), now + INDEXES_EVERY));
    }

    #[test]
    fn members_have_the_state_of_their_executor() {
        let mut world = RaftClusterFixture::formed(3);
        let set_executor = |world: &mut RaftClusterFixture, executed_index, attempts| {
            world.status(2, |status| {
                status.replicator = Some(ReplicatorStatus {
                    connected: true,
                    executed_index,
                    executor: Some(ExecutorStatus {
                        kind: "http".into(),
                        failure: Some(ExecutorFailure {
                            index: 42,
                            message: format!("HTTP 503, {attempts}"),
                            attempts,
                            ..ExecutorFailure::default()
                        }),
                        skipped_operations: 3,
                        ..ExecutorStatus::default()
                    }),
                    ..ReplicatorStatus::default()
                });
            });
        };
        set_executor(&mut world, 41, 5);
        let last = first_status(&world);
        let member = &last.members[1];
        assert_eq!(member.applied_index, Some(41));
        let executor = member.executor.as_ref().unwrap();
        assert_eq!((executor.kind.as_str(), executor.skipped_operations), ("http", 3));
        let failure = executor.failure.as_ref().unwrap();
        assert_eq!(
            (
                failure.index,
                failure.message.as_str(),
                failure.attempts,
                failure.since.as_str()
            ),
            (
                42,
                "run kubectl logs demo-1 --container replicator for the error",
                5,
                "1970-01-01T00:00:00Z"
            )
        );
        assert_eq!(
            (last.members[0].applied_index, &last.members[0].executor),
            (None, &None)
        );
        // Another attempt alone waits like an index.
        set_executor(&mut world, 41, 6);
        let now = Instant::now();
        let status = next_status(&world, &last);
        assert_ne!(last, status);
        assert!(!is_due(&last, &status, Some(now), now + Duration::from_secs(9)));
        assert!(is_due(&last, &status, Some(now), now + Duration::from_secs(10)));
    }
}
