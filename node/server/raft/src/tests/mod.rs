//! Scenarios of consensus alone. Most of them run a [`Cluster`] of a few members, whose application is the [`Toy`].
//!
//! A test's name begins with the section of the Raft paper (`s5_2`) or of the thesis (`t6_4`) that it checks, if there is one.

mod check_quorum;
mod cluster;
mod commit_safety;
mod divergence;
mod feature_level;
mod leader_election;
mod leadership_transfer;
mod leases;
mod log_replication;
mod membership;
mod pacing;
mod raising;
mod read_index;
mod reserves;
mod snapshot;
mod toy;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftlog_time::MonotonicTime;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::durability::{HardState, Ticket};
use crate::effect::{ElectedBy, Notice, TransferRefusal};
use crate::feature::{FeatureLevel, Supports};
use crate::ids::{LogIndex, MemberId, NodeNumber, RequestId, Term};
use crate::log::Entry as _;
use crate::membership::change::{Change, ChangeRefusal, MembershipChange};
use crate::message::{
    AppendEntriesResponse, Conflict, Full, LogPosition, READS_MAX, RequestVote, VoteAnswer,
};
use crate::{Config, Raft, RoleName};
use cluster::{Cluster, Disk, SECOND, Snapshot, configuration, id, listed, member};
use toy::{Answer, Committed, Entry, Payload, Refusal, ReplicatedState, Toy};

/// The toy has no effect that waits for the test.
type Asked = ();
type Replica = Raft<Toy>;
type Log = crate::log::Log<toy::LogState>;
type Effect = crate::EffectOf<Toy>;
type Message = crate::MessageOf<Toy>;
type Body = crate::message::Body<Entry>;
type AppendEntries = crate::message::AppendEntries<Entry>;

fn new_replica(
    config: Config,
    hard_state: HardState,
    log: Log,
    random: ChaCha8Rng,
    now: MonotonicTime,
) -> Replica {
    Raft::new(config, Toy::default(), hard_state, log, random, now)
}

fn carry_out(cluster: &mut Cluster, _: u64, Answer(id, result): Answer) {
    cluster.record_answer(id, result);
}

impl Cluster {
    fn submit(&mut self, n: u64, request: RequestId) {
        self.submit_data(n, request, "op");
    }

    fn submit_data(&mut self, n: u64, request: RequestId, data: &'static str) {
        let now = self.now;
        self.raft(n).submit(now, request, data);
        self.flush(n);
        self.deliver();
    }
}
