//! The only code that evaluates a cluster's health: pure functions of the statuses of its members, for `raftctl` and the operator.
//!
//! A caller collects a [`NodeObservation`] of each node. [`member`] has the rules that need a single status, and [`ClusterHealth`] those
//! that need all: the leader, the majority, and [`WriteAvailability`]. [`findings()`] describes in sentences what these rules find, with
//! the next step for a user of `raftctl`. The operator maps each [`HealthFindingKind`] to a condition, with sentences about pods.
//! [`RaftStatusView`] has the stricter facts that the operator needs before it restarts a pod or changes the members. [`MemberLogHistoryStatuses`]
//! counts the members with the whole history, also for a leader that is asked to remove a member. [`ObservedConsumerList`] has findings about
//! consumers. The operator does not use them: it reads the [`DeliverStatus`] of their workers. [`status_json`] is the JSON of a
//! status, for `raftctl` and the node.
//!
//! Nothing here knows Kubernetes, reads a clock, or remembers an earlier status.

mod archivers;
mod cluster_health;
mod consumers;
mod deliver;
mod findings;
pub mod history;
mod history_replicas;
pub mod member;
mod member_settings;
mod observation;
pub mod queue_words;
mod raft_status_view;
mod rollback;
pub mod status_json;
#[cfg(test)]
mod tests;
pub mod volume;
pub mod words;

// raftctl's tests share the fixture, which therefore names this crate.
#[cfg(test)]
extern crate self as raftlog_health;

pub use cluster_health::{ClusterHealth, FeatureLevelLagReason, SERVED_LEVEL_MIN, WriteAvailability};
pub use consumers::{ObservedConsumer, ObservedConsumerList};
pub use deliver::{
    DeliverConsumerStats, DeliverProblem, DeliverProblemKind, DeliverSettingsChange, DeliverStatus,
    EndpointState,
};
pub use findings::{
    DeploymentAdvice, HealthFinding, HealthFindingImpact, HealthFindingKind, feature_findings, findings,
    notes,
};
pub use history_replicas::{HistoryLossRejection, MemberLogHistoryStatuses};
pub use member_settings::{LearnerSettingsObstacle, learner_settings_obstacle};
pub use observation::{LivenessEvidence, NodeObservation, StatusFetchError, UnreachableReason};
pub use raft_status_view::{RaftStatusView, newest_configuration};
pub use rollback::VersionRollbackFeasibility;
