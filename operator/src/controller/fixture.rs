//! A cluster without any problem, which each test changes.

use std::ops::RangeInclusive;

use raftlog_proto::v1::{
    Configuration, ExecutorStatus, ExpiryStatus, HistoryState, HistoryStatus, KeptHistory, Leader, Member,
    MemberProgress, NodeStatus, PrefixExpiry, PrefixExpiryState, ReplicatorStatus, Role, VolumeForecast,
    membership_change::Change,
};
use serde_json::Value;

use super::plan::step::ReconcileStep;
use super::plan::{ClusterReconcilePlan, DesiredRaftCluster, access, plan};
use super::view::ObservedRaftCluster;
use super::view::claim::{ObservedVolumeClaim, VolumeResizeError, VolumeResizeStage};
use super::view::pod::ObservedKubePod;
use super::view::raft::hex;
use super::view::stateful_set::{ObservedStatefulSet, PodTemplateOrigin};
use crate::crd::RaftCluster;
use crate::crd::status::{ClusterImages, MemberStatus};
use crate::resources::feature_levels::KnownFeatureLevels;
use crate::resources::pod_defaults::PodDefaultsVersion;
use crate::resources::record::{ClusterFormationRecord, OperatorClusterRecord};
use crate::resources::stateful_set::ClaimTemplate;
use crate::resources::tests::{cluster, images};
use crate::resources::tls::has_certificates;
use crate::resources::{KubeObjectKind, pod};

pub(crate) const CLUSTER_ID: u64 = 0xc1;

/// ID of the first member of a node.
pub(crate) fn member(node: u32) -> u64 {
    100 + u64::from(node)
}

/// A record with default images only.
pub(crate) fn first_record() -> OperatorClusterRecord {
    OperatorClusterRecord {
        default_images: images(),
        ignored_restart: Some(String::new()),
        pod_defaults: Some(PodDefaultsVersion::LATEST),
        ..OperatorClusterRecord::default()
    }
}

pub(crate) struct RaftClusterFixture {
    pub(crate) cluster: RaftCluster,
    pub(crate) images: ClusterImages,
    pub(crate) rollout_lock_holder: Option<String>,
    pub(crate) certificates_by_default: bool,
    pub(crate) observed: ObservedRaftCluster,
}

impl RaftClusterFixture {
    /// The report of a leader that applies the rule `jobs/=1m`.
    pub(crate) fn active_expiry() -> ExpiryStatus {
        let prefix = PrefixExpiry {
            prefix: "jobs/".into(),
            state: PrefixExpiryState::Active.into(),
            rule: "jobs/=1m".into(),
            after_milliseconds: 60_000,
            next_time_micros: 1_800_000_000_000_000,
            next_operations: Some(12),
            ..PrefixExpiry::default()
        };
        ExpiryStatus {
            configured_rules: vec![prefix.rule.clone()],
            prefixes: vec![prefix],
            ..ExpiryStatus::default()
        }
    }

    /// No object exists yet.
    pub(crate) fn new(spec: &str) -> Self {
        Self {
            cluster: cluster(spec),
            images: images(),
            rollout_lock_holder: None,
            certificates_by_default: false,
            observed: ObservedRaftCluster {
                record: first_record(),
                ..ObservedRaftCluster::default()
            },
        }
    }

    /// Pods run, and their nodes are unformed.
    pub(crate) fn unformed(replicas: u32) -> Self {
        let mut world = Self::new(&format!("replicas: {replicas}"));
        world.add_stateful_set(replicas);
        for node in 1..=replicas {
            world.add_pod(node);
        }
        world
    }

    /// Node 1 leads; all nodes are ready and have caught up.
    pub(crate) fn formed(replicas: u32) -> Self {
        let mut world = Self::unformed(replicas);
        let members = (1..=replicas).map(|node| (node, format!("{:016x}", member(node))));
        world.observed.record = OperatorClusterRecord {
            default_images: images(),
            formation: Some(ClusterFormationRecord {
                cluster_id: format!("{CLUSTER_ID:016x}"),
                members: members.collect(),
            }),
            good_template: Some(world.template()),
            failed: None,
            diverged_at: None,
            ignored_restart: Some(String::new()),
            is_restored: false,
            has_class_changed: false,
            restore: None,
            peer_tls: None,
            access_default: None,
            pod_defaults: Some(PodDefaultsVersion::LATEST),
            feature_levels: KnownFeatureLevels::default(),
            hibernation: None,
            certificate_expires: None,
        };
        for node in 1..=replicas {
            world.pod(node).ready = true;
            world.status(node, |status| {
                status.ready = true;
                status.cluster_id = CLUSTER_ID;
                status.term = 2;
                status.set_role(Role::Follower);
            });
        }
        world.set_leader(1);
        for node in 1..=replicas {
            world.add_member(node, member(node), true);
            world.pod(node).role = Some(if node == 1 { "leader" } else { "follower" }.into());
        }
        world
    }

    /// Three members have stopped for a hibernation, and the spec has these other fields now.
    pub(crate) fn hibernated(spec: &str) -> Self {
        let mut world = Self::formed(3);
        world.set_spec(&format!("{spec}\nhibernate: true"));
        world.observed.pods.clear();
        world.observed.record = world.record();
        world.observed.stateful_set.as_mut().unwrap().replicas = 0;
        world
    }

    pub(crate) fn template(&self) -> Value {
        let image = &self.cluster.spec.image;
        let images = ClusterImages {
            node: image.node.as_ref().unwrap_or(&self.images.node).clone(),
            replicator: image
                .replicator
                .as_ref()
                .unwrap_or(&self.images.replicator)
                .clone(),
        };
        pod::template(&self.cluster, &images)
    }

    pub(crate) fn set_spec(&mut self, spec: &str) {
        self.cluster = cluster(spec);
        self.cluster.metadata.generation = Some(2);
    }

    /// Completes the spec as the task does. Without this, a cluster has the access that an operator of 0.5.0 gives it.
    pub(crate) fn complete_access(&mut self) {
        access::complete(
            &mut self.cluster,
            &mut self.observed,
            self.certificates_by_default,
        );
    }

    pub(crate) fn add_stateful_set(&mut self, replicas: u32) {
        self.observed.stateful_set = Some(ObservedStatefulSet {
            uid: "set-1".into(),
            deleting: false,
            replicas,
            revision: pod::revision(&self.template()).map(str::to_owned),
            home: crate::resources::home::of_template(&self.template()),
            images: pod::images_of(&self.template()),
            pod_defaults: PodDefaultsVersion::LATEST,
            has_certificates: has_certificates(&self.template()),
            restarted_at: None,
            claims: Some(ClaimTemplate {
                size: "1Gi".into(),
                class: None,
            }),
            origin: PodTemplateOrigin {
                generation: Some(1),
                ..PodTemplateOrigin::default()
            },
        });
    }

    /// The StatefulSet's template for new PVCs.
    pub(crate) fn claim_template(&mut self) -> &mut ClaimTemplate {
        let set = self.observed.stateful_set.as_mut().unwrap();
        set.claims.as_mut().unwrap()
    }

    pub(crate) fn claim(&mut self, node: u32) -> &mut ObservedVolumeClaim {
        self.observed.claims.get_mut(&node).unwrap()
    }

    /// The node measures a file system of this many MiB, of which that percentage is in use.
    pub(crate) fn fill(&mut self, node: u32, mebibytes: u64, percent: u64) {
        self.status(node, |status| {
            status.disk_bytes = mebibytes << 20;
            status.disk_free_bytes = status.disk_bytes * (100 - percent) / 100;
        });
    }

    /// The node expects its volume to be full after this time.
    pub(crate) fn forecast(&mut self, node: u32, seconds_left: u64) {
        self.fill(node, 1_000, 20);
        self.status(node, |status| {
            status.volume = Some(VolumeForecast {
                seconds_left: Some(seconds_left),
                filling: true,
                ..VolumeForecast::default()
            });
        });
    }

    /// All PVCs request `size`, and their volumes have `capacity`.
    pub(crate) fn size_claims(&mut self, size: &str, capacity: &str) {
        for claim in self.observed.claims.values_mut() {
            claim.size = Some(size.into());
            claim.capacity = Some(capacity.into());
        }
    }

    /// The storage driver reports the resize to this size as infeasible.
    pub(crate) fn fail_resize(&mut self, node: u32, size: &str) {
        self.claim(node).allocated = Some(size.into());
        self.claim(node).resize_error = Some(VolumeResizeError {
            stage: VolumeResizeStage::Provider,
            text: "ControllerResizeInfeasible".into(),
        });
    }

    pub(crate) fn add_pod(&mut self, node: u32) {
        let revision = pod::revision(&self.template()).map(str::to_owned);
        self.observed.pods.insert(
            node,
            ObservedKubePod {
                name: format!("demo-{}", node - 1),
                uid: format!("uid-{node}"),
                revision,
                age_seconds: 100,
                node: Some(NodeStatus {
                    member_id: member(node),
                    node,
                    role: Role::Unformed.into(),
                    peer_address: format!("demo-{}.demo-peers.shop.svc:5002", node - 1),
                    client_address: format!("demo-{}.demo-peers.shop.svc:5001", node - 1),
                    ..NodeStatus::default()
                }),
                ..ObservedKubePod::default()
            },
        );
        let claim = ObservedVolumeClaim {
            name: format!("data-demo-{}", node - 1),
            size: Some("1Gi".into()),
            ..ObservedVolumeClaim::default()
        };
        self.observed.claims.insert(node, claim);
    }

    pub(crate) fn pod(&mut self, node: u32) -> &mut ObservedKubePod {
        self.observed.pods.get_mut(&node).unwrap()
    }

    pub(crate) fn status(&mut self, node: u32, change: impl FnOnce(&mut NodeStatus)) {
        change(self.pod(node).node.as_mut().unwrap());
    }

    /// The node and its replicator retain all operations from this one on.
    pub(crate) fn retain_from(&mut self, node: u32, first_index: u64) {
        self.status(node, |status| {
            status.retain_all = true;
            status.replicator = Some(ReplicatorStatus {
                connected: true,
                retain_all: true,
                first_index,
                ..ReplicatorStatus::default()
            });
        });
    }

    /// The member's history has moved to its replicator, and is in this state.
    pub(crate) fn move_history(&mut self, node: u32, state: HistoryState) {
        self.retain_from(node, 1);
        let kept = KeptHistory {
            damaged_first: (state == HistoryState::Damaged).into(),
            ..KeptHistory::default()
        };
        self.status(node, |status| {
            status.history = Some(HistoryStatus {
                state: state.into(),
                kept: Some(kept),
                ..HistoryStatus::default()
            });
        });
    }

    /// The node's state machine is connected, and has executed this much. Returns its status.
    pub(crate) fn execute(&mut self, node: u32, executed_index: u64) -> &mut ExecutorStatus {
        let replicator = self
            .pod(node)
            .node
            .as_mut()
            .unwrap()
            .replicator
            .insert(ReplicatorStatus {
                connected: true,
                executed_index,
                ..ReplicatorStatus::default()
            });
        replicator.executor.insert(ExecutorStatus {
            kind: "state-machine".into(),
            connected: true,
            ..ExecutorStatus::default()
        })
    }

    /// The node responds neither to the operator nor to the leader.
    pub(crate) fn disconnect(&mut self, node: u32) {
        self.pod(node).node = None;
        self.pod(node).unreachable = true;
        self.pod(node).ready = false;
        if let Some(leader) = self.leader() {
            for progress in &mut leader.progress {
                if progress.node == node {
                    progress.last_contact_milliseconds = 60_000;
                    progress.caught_up = false;
                }
            }
        }
    }

    pub(crate) fn leader(&mut self) -> Option<&mut NodeStatus> {
        let mut statuses = self
            .observed
            .pods
            .values_mut()
            .filter_map(|pod| pod.node.as_mut());
        statuses.find(|status| status.role() == Role::Leader)
    }

    /// Removes all other nodes from the leader's configuration.
    pub(crate) fn keep_members(&mut self, nodes: RangeInclusive<u32>) {
        let configuration = self.leader().unwrap().configuration.as_mut().unwrap();
        configuration
            .members
            .retain(|member| nodes.contains(&member.node));
    }

    /// The last status lists the first members of these nodes as voters.
    pub(crate) fn set_last_voters(&mut self, nodes: RangeInclusive<u32>) {
        let voter = |node| MemberStatus {
            node,
            member_id: hex(member(node)),
            voter: true,
            ..MemberStatus::default()
        };
        self.observed.last_status.members = nodes.map(voter).collect();
    }

    pub(crate) fn set_leader(&mut self, node: u32) {
        self.status(node, |status| {
            status.set_role(Role::Leader);
            status.leader = Some(Leader {
                member_id: member(node),
                node,
                client_address: String::new(),
            });
            status.commit_log_index = 9;
            status.configuration = Some(Configuration {
                version: 7,
                ..Configuration::default()
            });
        });
    }

    /// Adds a member that has caught up to the leader's configuration.
    pub(crate) fn add_member(&mut self, node: u32, member_id: u64, voter: bool) {
        let leader = self.leader().unwrap();
        let itself = leader.member_id == member_id;
        leader.configuration.as_mut().unwrap().members.push(Member {
            member_id,
            node,
            voter,
            ..Member::default()
        });
        if !itself {
            leader.progress.push(MemberProgress {
                member_id,
                node,
                match_log_index: 9,
                last_contact_milliseconds: 500,
                caught_up: true,
                ..MemberProgress::default()
            });
        }
    }

    pub(crate) fn desired(&self) -> DesiredRaftCluster<'_> {
        DesiredRaftCluster {
            cluster: &self.cluster,
            default_images: &self.images,
            rollout_lock_holder: self.rollout_lock_holder.clone(),
            certificates_by_default: self.certificates_by_default,
            new_cluster_id: CLUSTER_ID,
        }
    }

    pub(crate) fn plan(&self) -> ClusterReconcilePlan {
        plan(&self.desired(), &self.observed)
    }

    pub(crate) fn stateful_set_of(plan: &ClusterReconcilePlan) -> &Value {
        let set = plan
            .objects
            .iter()
            .find(|object| object.kind == KubeObjectKind::StatefulSet);
        set.unwrap().body.as_ref().unwrap()
    }

    pub(crate) fn replicas(&self) -> u64 {
        Self::stateful_set_of(&self.plan())["spec"]["replicas"]
            .as_u64()
            .unwrap()
    }

    pub(crate) fn revision(&self) -> String {
        pod::revision(&Self::stateful_set_of(&self.plan())["spec"]["template"])
            .unwrap()
            .to_owned()
    }

    pub(crate) fn record(&self) -> OperatorClusterRecord {
        let plan = self.plan();
        let record = plan.objects.iter().find(|object| object.name == "demo-record");
        record.map_or_else(OperatorClusterRecord::default, |record| {
            OperatorClusterRecord::parse(record.body.as_ref().unwrap()).unwrap()
        })
    }

    /// The next step in short, or the condition that the plan waits for.
    pub(crate) fn next_step(&self) -> String {
        let plan = self.plan();
        match &plan.step {
            None => plan.waiting_for.unwrap_or_default(),
            Some(ReconcileStep::Bootstrap { node, .. }) => format!("bootstrap {node}"),
            Some(ReconcileStep::TransferLeadership { to, .. }) => format!("transfer to {to}"),
            Some(ReconcileStep::DeletePod { pod, .. }) => format!("delete {pod}"),
            Some(ReconcileStep::EvictPod { pod, .. }) => format!("evict {pod}"),
            Some(ReconcileStep::ReplaceVolume {
                claim, pod, force, ..
            }) => {
                let how = if *force { " by force" } else { "" };
                format!("replace {claim} of {pod}{how}")
            }
            Some(ReconcileStep::ReplaceStatefulSet { name, claims, .. }) => {
                format!("replace {name} for {claims}")
            }
            Some(ReconcileStep::ChangeMembership { request, .. }) => {
                let changes = request
                    .changes
                    .iter()
                    .map(|change| match change.change.as_ref().unwrap() {
                        Change::AddLearner(member) => format!("add {}", member.member_id),
                        Change::Promote(id) => format!("promote {id}"),
                        Change::Demote(id) => format!("demote {id}"),
                        Change::Remove(id) => format!("remove {id}"),
                    });
                assert_eq!(request.expected_version, 7);
                let how = if request.force { " by force" } else { "" };
                changes.collect::<Vec<_>>().join(", ") + how
            }
            Some(other) => panic!("this is a chore: {other:?}"),
        }
    }
}
