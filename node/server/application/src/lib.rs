//! The meaning of the entries of the Raft log, and the rules by which a leader appends them. This crate is as pure as `raftlog-raft`, whose
//! [`RaftApplication`](raftlog_raft::RaftApplication) it is.
//!
//! - [`entry`] has the kinds of entries. The [replicated state](replicated_state) is a function of them alone: [sessions](session),
//!   idempotency [keys], the [parked](raftlog_model::parked) set, the [table](raftlog_model::table) of consumers, time and hashes. A rule that changes it waits for a
//!   [feature level](raftlog_model::feature).
//! - [`RaftReplica`] is the consensus of one member together with this application. Whatever a client wants in the log is a
//!   [`ProposalBatch`](proposal::ProposalBatch) to [`RaftReplica::submit`]. Whatever its replicator wants there is an
//!   [`OwnEntry`] to [`RaftReplica::append_own`].
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use raftlog_application::consensus::{ReplicaEffect, ReplicaLog};
//! use raftlog_application::{RaftReplica, replicated_state::ReplicatedState};
//! use raftlog_model::{ids::{LogIndex, MemberId}, member::RaftMember};
//! use raftlog_raft::{RaftConfig, durability::HardState, membership::MembershipConfig};
//! use raftlog_time::MonotonicTime;
//! use rand::SeedableRng;
//!
//! let id = MemberId::new(1).unwrap();
//! let address = "node1:5001".to_owned();
//! let member = RaftMember { id, node: 1, peer_address: address.clone(), client_address: address, voter: true };
//! let replicated_state = ReplicatedState::new(MembershipConfig::new(LogIndex(0), vec![member]));
//! let log = ReplicaLog::new(replicated_state, 1 << 20);
//! let random = rand_chacha::ChaCha8Rng::seed_from_u64(1);
//! let mut raft = RaftReplica::new(RaftConfig::new(id), HardState::default(), log, random, MonotonicTime(0));
//!
//! // After its election timeout, the only voter elects itself once its vote is on disk.
//! let now = raft.deadline();
//! raft.tick(now);
//! let persist = raft.flush(now).into_iter().find_map(|effect| match effect {
//!     ReplicaEffect::Persist(persist) => Some(persist),
//!     _ => None,
//! });
//! raft.persisted(now + Duration::from_millis(1), persist.unwrap().ticket);
//! assert_eq!(raft.leader(), Some(id));
//! ```

mod clock;
pub mod clock_corrections;
pub mod consensus;
pub mod entry;
pub mod feature_gate;
pub mod keys;
pub mod log_state;
pub mod proposal;
pub mod recent_expiry;
mod recent_operations;
mod replica;
pub mod replicated_state;
pub mod restored;
mod retained_keys;
pub mod session;
mod subjects;
#[cfg(test)]
mod tests;

pub use replica::{COMPARISONS_MAX, ConsensusCallbacks, OwnEntry, RaftReplica, SUBJECTS_MAX};
