//! Tests of this application in a [`Cluster`] of a few members. The scenarios of consensus alone are in `raftlog-raft`.

mod append;
mod clocks;
#[expect(dead_code, reason = "the scenarios of consensus use more of it")]
#[path = "../../../raft/src/tests/cluster.rs"]
mod cluster;
mod consensus;
mod execution_mark;
mod feature_level;
mod proposals;
mod sessions;
pub(crate) mod table;
mod trace_contexts;

use std::time::Duration;

use raftlog_raft::durability::HardState;
use raftlog_raft::feature::{FeatureLevel, Supports};
use raftlog_raft::ids::{LogIndex, NodeNumber, OperationIndex, RequestId, Term};
use raftlog_raft::{Config, RoleName};
use raftlog_time::MonotonicTime;
use rand_chacha::ChaCha8Rng;

use crate::Replica;
use crate::consensus::{Body, Effect, Log, Message};
use crate::entry::{Entry, Operation, Payload, SessionStamp};
use crate::proposal::{ClientEffect, Committed, LookupId, Proposal, Refusal, Request, StreamId};
use crate::replicated_state::ReplicatedState;
use cluster::{Cluster, SECOND, configuration, id, listed};

/// The questions that members have for their replicators. A cluster has no replicators, so the test answers them.
#[derive(Default)]
struct Asked {
    /// Lookups of subjects.
    lookups: Vec<LookupId>,
    /// The proposals that wait for a hash, with the operation that they repeat.
    hashes: Vec<(RequestId, u64)>,
}

fn new_replica(
    config: Config,
    hard_state: HardState,
    log: Log,
    random: ChaCha8Rng,
    now: MonotonicTime,
) -> Replica {
    Replica::new(config, hard_state, log, random, now)
}

fn carry_out(cluster: &mut Cluster, n: u64, effect: ClientEffect) {
    match effect {
        ClientEffect::Answer(id, result) => cluster.record_answer(id, result),
        ClientEffect::LookUpSubjects { id, .. } => cluster.asked.lookups.push(id),
        ClientEffect::HashFirstCopy { id, first } => cluster.asked.hashes.push((id, first.0)),
        ClientEffect::ReadFirstCopy { id, at } => {
            let now = cluster.now;
            let entry = cluster.disks[&n].entry(at).cloned();
            cluster.raft(n).first_copy_read(now, id, entry.as_ref());
            cluster.flush(n);
        }
    }
}

impl Cluster {
    fn submit(&mut self, n: u64, request: RequestId) {
        self.submit_as(n, request, "op", None);
    }

    fn submit_as(&mut self, n: u64, request: RequestId, data: &'static str, session: Option<SessionStamp>) {
        let operation = Operation {
            data: data.into(),
            session,
        };
        let now = self.now;
        self.raft(n).submit(now, plain(request, None, operation));
        self.flush(n);
        self.deliver();
    }
}

fn plain(id: RequestId, stream: Option<StreamId>, operation: Operation) -> Request {
    Request {
        stream,
        ..Request::of([Proposal::plain(id, operation)])
    }
}
