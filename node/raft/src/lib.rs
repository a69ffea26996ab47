//! Raft consensus as a pure, deterministic state machine.
//!
//! `raft-node` runs one [`Raft`] per member. Its runtime (`raftlog-server`) provides network, clock and client requests;
//! `raftlog-storage` provides the write-ahead log and snapshots. The simulator runs whole clusters of the same code in one
//! thread.
//!
//! # Events and effects
//!
//! The runtime calls a method of [`Raft`] for every event: [`message`](Raft::message), [`propose`](Raft::propose),
//! [`read_index`](Raft::read_index), [`tick`](Raft::tick) when [`deadline`](Raft::deadline) has passed, and
//! [`persisted`](Raft::persisted) when a write has reached the disk. It then calls [`flush`](Raft::flush) and carries out
//! the returned [`Effect`]s. All events between two flushes share one write and one AppendEntries per follower. In terms of
//! etcd's raft, `message` is `Step`, `flush` returns the `Ready`, and `persisted` is `Advance`.
//!
//! An operation takes this path on the leader:
//!
//! 1. `propose` appends an entry to the in-memory [log](log::Log).
//! 2. `flush` returns [`Effect::Persist`] for the own disk and [`Effect::Send`] with AppendEntries for the followers, so
//!    that all disks write at the same time.
//! 3. `persisted` and the followers' responses advance match indexes. The leader counts its own log only as far as it is
//!    on disk.
//! 4. Once a quorum has the entry on disk, the commit index advances, and `flush` returns [`Effect::Answer`].
//!
//! # Rules
//!
//! - No I/O, no clock, no threads, no unordered iteration. Time and the random generator are passed in, so a run can be
//!   repeated exactly.
//! - A member votes or acknowledges entries only after the write that this promises is on disk.
//! - Messages may come from a corrupt or newer member: invalid messages are rejected and never cause a panic. Assertions
//!   guard only invariants of this crate.
//! - The [replicated state](replicated_state) (sessions, configuration, running hash) is a function of the log alone.
//!   A rule that changes it, or the meaning of a message, waits for a [feature level](feature).
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use raftlog_raft::{Config, Effect, Raft};
//! use raftlog_raft::{entry::HardState, replicated_state::ReplicatedState, ids::{LogIndex, MemberId}, log::Log};
//! use raftlog_raft::membership::{Configuration, Member};
//! use raftlog_time::Time;
//! use rand::SeedableRng;
//!
//! let id = MemberId::new(1).unwrap();
//! let address = "node1:5001".to_owned();
//! let member = Member { id, node: 1, peer_address: address.clone(), client_address: address, voter: true };
//! let replicated_state = ReplicatedState::new(Configuration::new(LogIndex(0), vec![member]));
//! let log = Log::new(replicated_state, 1 << 20);
//! let random = rand_chacha::ChaCha8Rng::seed_from_u64(1);
//! let mut raft = Raft::new(Config::new(id), HardState::default(), log, random, Time(0));
//!
//! // After its election timeout, the only voter elects itself once its vote is on disk.
//! let now = raft.deadline();
//! raft.tick(now);
//! let persist = raft.flush(now).into_iter().find_map(|effect| match effect {
//!     Effect::Persist(persist) => Some(persist),
//!     _ => None,
//! });
//! raft.persisted(now + Duration::from_millis(1), persist.unwrap().ticket);
//! assert_eq!(raft.leader(), Some(id));
//! ```

pub mod attributes;
pub mod config;
pub mod durability;
pub mod effect;
pub mod entry;
pub mod feature;
pub mod ids;
pub mod keys;
mod load;
pub mod log;
pub mod membership;
pub mod message;
pub mod parked;
pub mod planted;
mod raft;
pub mod replicated_state;
pub mod restored;
pub mod session;
mod spared_keys;
mod subjects;

/// The former name of [`replicated_state`], for existing applications.
#[doc(hidden)]
pub mod fold {
    pub use crate::replicated_state::{ReplicatedState as Fold, *};
}

pub use config::Config;
pub use effect::Effect;
pub use raft::{Installed, Progress, Raft, ReadCounts, RoleName, TICK_SUBJECT, Wake};
