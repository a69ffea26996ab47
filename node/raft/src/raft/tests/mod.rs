//! Tests of the consensus core, by section of the Raft paper (`s5_2`) or of the thesis (`t6_4`).
//!
//! Most of them run a [`Cluster`] of a few members.

mod append;
mod check_quorum;
mod clocks;
mod cluster;
mod commit_safety;
mod divergence;
mod execution_mark;
mod feature_level;
mod leader_election;
mod leadership_transfer;
mod leases;
mod log_replication;
mod membership;
mod pacing;
mod proposals;
mod raising;
mod read_index;
mod reserves;
mod sessions;
mod snapshot;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rand::SeedableRng;

use super::*;
use crate::effect::{Committed, Proposal, Proposed, Refusal, TransferRefusal};
use crate::entry::{Operation, Payload, SessionStamp};
use crate::feature::Supports;
use crate::membership::Member;
use crate::membership::change::{Change, ChangeRefusal, MembershipChange};
use crate::message::{
    AppendEntries, AppendEntriesResponse, Conflict, Full, LogPosition, READS_MAX, RequestVote, VoteAnswer,
};
use crate::replicated_state::ReplicatedState;
use cluster::{Cluster, Disk, member};

fn id(n: u64) -> MemberId {
    MemberId::new(n).unwrap()
}

fn listed(n: u64) -> Member {
    Member {
        id: id(n),
        node: NodeNumber::try_from(n).unwrap(),
        peer_address: format!("node{n}:5001"),
        client_address: format!("node{n}:5001"),
        voter: true,
    }
}

fn configuration(voters: u64) -> Configuration {
    Configuration::new(LogIndex(0), (1..=voters).map(listed).collect())
}
