//! The one judge of a cluster's health: pure functions of the statuses of its members, for `raftctl` and the operator.
//!
//! A caller gathers an [`Observation`] of each node. [`member`] has the rules that need a single status, and [`Situation`] those that need
//! all: the leader, the majority, and what becomes of [`Writes`]. [`findings()`] says in sentences what these rules find, with the next
//! step for a user of `raftctl`. The operator maps each [`Problem`] to a condition, with sentences about pods.
//! [`RaftStatusView`] has the stricter facts that the operator needs before it restarts a pod or changes the members.
//! [`Copies`] counts the members with the whole history, also for a leader that is asked to remove a member.
//! [`ConsumersView`] has findings about consumers. The operator does not use them: it reads the [`DeliverStatus`] of their workers.
//!
//! Nothing here knows Kubernetes, reads a clock, or remembers an earlier status.

mod consumers;
mod copies;
mod deliver;
mod findings;
pub mod history;
pub mod member;
mod observation;
mod raft_status_view;
mod released;
mod rollback;
mod situation;
#[cfg(test)]
mod tests;
pub mod words;

// raftctl's tests share the fixture, which therefore names this crate.
#[cfg(test)]
extern crate self as raftlog_health;

pub use consumers::{CONSUMERS_LEVEL, ConsumersView, ObservedConsumer};
pub use copies::{Copies, NotLost};
pub use deliver::{ConsumerFigures, DeliverProblem, DeliverReason, DeliverStatus, EndpointState};
pub use findings::{Advice, Finding, Impact, Problem, feature_findings, findings, notes};
pub use observation::{Hidden, NoStatus, Observation, Silence};
pub use raft_status_view::{RaftStatusView, newest_configuration};
pub use rollback::UpgradeRollback;
pub use situation::{Holdback, Situation, Writes};
