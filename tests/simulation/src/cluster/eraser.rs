//! The eraser sends erasures, reads, and stands in for the timers of the replicators. It also aims faults at erasures, because a pass is
//! too short for independent faults.

use std::time::Duration;

use raftlog_core::{NodeInput, Proposal, ProposalBatch};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::SubmissionOperations;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicator::core::{OperationFetchId, ReplicatorCoreEvent};
use rand::RngExt as _;

use super::SimCluster;
use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use crate::admin_scenario::SimAdminScenario;
use crate::coverage::CoveragePoint;
use crate::event::{SimEvent, SimEventTarget};

/// The longest time between two turns.
const TURN_MAX: Duration = Duration::from_secs(1);
/// One in this many turns has an erasure.
const ERASE_ONE_IN: u32 = 12;
/// The timer of a replicator ends in one of this many turns.
const TIMER_ONE_IN: u32 = 8;
/// The longest time for which a follower learns nothing of an erasure.
const LAG_MAX: Duration = Duration::from_secs(30);

impl SimCluster {
    pub(super) fn schedule_eraser(&mut self) {
        let at = self.soon(TURN_MAX);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::EraserTurn);
    }

    pub(super) fn eraser_turn(&mut self) {
        self.schedule_eraser();
        self.raise_for_executor();
        for number in self.numbers() {
            self.fetch_any(number);
            if self.one_in(TIMER_ONE_IN) {
                self.end_erasure_delay(number);
            }
        }
        if self.has_healed() {
            self.erase_when_idle();
        } else if self.admin_phase == SimAdminPhase::Faults && self.one_in(ERASE_ONE_IN) {
            let leader = self.any_leader();
            if self.may_erase(leader) {
                self.hide_erasure(leader);
                self.erase(leader);
            }
        }
    }

    /// Once everything else is done, sends an erasure that no other operation follows.
    fn erase_when_idle(&mut self) {
        let last = self.invariants.erasures.last;
        if last > OperationIndex(0) && last == self.invariants.operations() {
            if std::mem::take(&mut self.awaits_idle_erasure) {
                self.count(CoveragePoint::IdleErasure);
            }
        } else if self.is_idle() {
            match self.leader().filter(|leader| self.may_erase(*leader)) {
                Some(leader) => self.erase(leader),
                None => self.awaits_idle_erasure = false,
            }
        }
    }

    pub(super) fn may_erase(&self, leader: NodeNumber) -> bool {
        let raft = self.pods[&leader]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        self.options.erases
            && self.kept_after.is_some()
            && self.leads(leader)
            && raft.is_some_and(|raft| {
                raft.committed_feature_level() >= FeatureLevel::CHUNKS
                    && raft.log().committed_operations() > OperationIndex(0)
            })
    }

    fn erase(&mut self, leader: NodeNumber) {
        let raft = self.pods[&leader]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        let commit = raft.expect("it leads").log().committed_operations();
        let mut erasure = self.any_erasure(commit.0);
        self.tag_erasure(&mut erasure);
        self.send_erasure(leader, &erasure);
    }

    pub(super) fn send_erasure(&mut self, leader: NodeNumber, erasure: &ErasureSelection) {
        let (envelope, data) = erasure.encode();
        // The invariants tell submissions apart by their data.
        if self.invariants.submissions.has_begun(&data) {
            return;
        }
        self.count(CoveragePoint::ErasureSent);
        self.trace_line(|| format!("node {leader} gets {erasure:?}"));
        let proposal = Proposal {
            operations: Some(SubmissionOperations::new(&[(envelope, data)]).expect("it is small")),
            ..Proposal::default()
        };
        self.propose_once(leader, proposal);
    }

    /// Gives a node a proposal at once, and ignores the response.
    pub(super) fn propose_once(&mut self, leader: NodeNumber, mut proposal: Proposal) {
        self.last_request += 1;
        proposal.id = self.last_request;
        self.invariants.submissions.begin(proposal.clone());
        self.report_wall_clock(leader);
        let request = ProposalBatch {
            ..ProposalBatch::of([proposal])
        };
        self.command(leader, NodeInput::Submit(request));
    }

    fn any_erasure(&mut self, commit: u64) -> ErasureSelection {
        let mut erasure = ErasureSelection {
            from: 1,
            through: commit,
            ..ErasureSelection::default()
        };
        if self.one_in(4) {
            erasure.through = self.random.random_range(1..=commit);
            erasure.from = self.random.random_range(1..=erasure.through + 1);
        }
        for _ in 0..self.random.random_range(1..=3) {
            let subject = self.random.random_range(0..self.options.subjects);
            let any = self.random.random_range(1..=erasure.through);
            let recent = erasure.through - self.random.random_range(0..erasure.through.min(10));
            match self.random.random_range(0..10) {
                0 => erasure.prefixes.insert("orders/".into()),
                1 => erasure.prefixes.insert("new/".into()),
                2..4 => erasure.indexes.insert(any),
                4..7 => erasure.indexes.insert(recent),
                _ => erasure.subjects.insert(format!("orders/{subject}")),
            };
        }
        let quoted = self
            .consumers
            .as_ref()
            .and_then(|consuming| consuming.world.quoted_operation());
        if let Some(index) = quoted.filter(|index| *index <= erasure.through) {
            let subject = self
                .invariants
                .submissions
                .subject_of(OperationIndex(index))
                .to_owned();
            if subject.is_empty() || self.one_in(2) {
                erasure.indexes.insert(index);
            } else {
                erasure.subjects.insert(subject);
            }
        }
        erasure
    }

    fn fetch_any(&mut self, number: NodeNumber) {
        let Some((first, last)) = self.searchable(number).filter(|(first, last)| first <= last) else {
            return;
        };
        let from = OperationIndex(self.random.random_range(first.0..=last.0));
        let fetch = ReplicatorCoreEvent::Fetch {
            id: OperationFetchId(from.0),
            from,
            to: last,
            bytes_max: 8 << 10,
        };
        // Reads would pile up at a stalled disk.
        if self.pods[&number].replicator_disk.pending() < 4 {
            self.command_replicator(number, fetch);
        }
    }

    /// A timer names the replicator's last erasure. A client that waits names the cluster's, but an erasure has to finish without one.
    fn end_erasure_delay(&mut self, number: NodeNumber) {
        let Some(replicator) = &self.pods[&number].replicator else {
            return;
        };
        let own = replicator.erasure();
        if !self.has_healed() && self.one_in(3) {
            self.command_replicator(
                number,
                ReplicatorCoreEvent::EraseNow(self.invariants.erasures.last),
            );
            // A scrub must not take a chunk for outdated while a pass replaces it.
            self.command_replicator(number, ReplicatorCoreEvent::Scrub);
        } else if own.erased_through < own.last {
            self.command_replicator(number, ReplicatorCoreEvent::EraseNow(own.last));
        }
    }

    fn command_replicator(&mut self, number: NodeNumber, event: ReplicatorCoreEvent) {
        let pod = self.pod(number);
        if let (Some(replicator), None) = (&mut pod.replicator, &pod.suspended) {
            replicator.handle(event);
            self.settle(number);
        }
    }

    /// True once in `of` cases while faults occur, but never if the shared volume is nearly full, which is already a severe fault.
    fn disrupts_erasure(&mut self, of: u32) -> bool {
        !self.has_healed()
            && !self.options.faults.is_empty()
            && self.options.admin_scenario != Some(SimAdminScenario::Crowd)
            && self.one_in(of)
    }

    /// Sometimes keeps the next erasure from all followers, or from one that other members can still copy from.
    fn hide_erasure(&mut self, leader: NodeNumber) {
        let follower = self.any_pod();
        if self.disrupts_erasure(10) {
            self.isolate(leader, self.options.election_timeout * 6);
        } else if follower != leader && self.disrupts_erasure(4) {
            self.trace_line(|| format!("the disk of node {follower} stalls"));
            let until = self.soon(LAG_MAX);
            self.pod(follower).node_disk.stall(until);
        }
    }

    /// Sometimes disturbs the pass that a replicator or a node begins.
    pub(super) fn disrupt_pass(&mut self, number: NodeNumber) {
        let fails_power = self.disrupts_erasure(12);
        if fails_power {
            self.count(CoveragePoint::PassHit);
            let at = self.soon(self.options.disk_max * 10 + Duration::from_millis(50));
            self.event_queue
                .add(at, SimEventTarget::Pod(number), SimEvent::PowerFails);
        } else if self.disrupts_erasure(12) {
            self.fill_replicator_disk(number);
        } else if self.disrupts_erasure(30) {
            self.fill_disk(number);
        }
    }

    /// Sometimes empties the replicator of a member that has finished an erasure, so that it has to copy the history.
    pub(super) fn disrupt_finished_member(&mut self, number: NodeNumber) {
        let erasure = self.promised_erasure(number, PodProcessKind::Node);
        let lags = |other| self.searchable(other).is_some_and(|(_, commit)| commit < erasure);
        let of = if self.numbers().any(lags) { 2 } else { 8 };
        if self.disrupts_erasure(of) && !self.has_lost_history(number) && self.may_lose_history(number) {
            self.count(CoveragePoint::EmptiedAfterErasure);
            self.trace_line(|| format!("replicator {number} is emptied"));
            self.empty_replicator(number);
        }
    }
}
