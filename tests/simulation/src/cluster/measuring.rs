//! Measures the latency of commits without faults.

use std::time::Duration;

use bytes::Bytes;
use raftlog_application::RaftReplica;
use raftlog_core::RequestId;
use raftlog_model::ids::NodeNumber;
use raftlog_time::MonotonicTime;

use super::SimCluster;
use crate::client::SimClientRequest;
use crate::event::{SimEvent, SimEventTarget};

/// Time limit for forming the cluster, electing a leader and transferring leadership.
const LEADER_TIMEOUT: Duration = Duration::from_mins(5);
/// Time limit for the response to the last request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The operations to measure. They are submitted to the leader.
#[derive(Debug, Clone, Copy)]
pub struct CommitLatencyWorkload {
    /// Number of the leader.
    pub leader: NodeNumber,
    /// Number of operations.
    pub operations: usize,
    /// Size of an operation in bytes. Operations are longer if necessary to be unique.
    pub bytes: usize,
    /// Mean time between operations, which do not wait for each other. `None` to submit each operation after the previous
    /// operation is committed.
    pub every: Option<Duration>,
}

impl SimCluster {
    /// Makes a node the leader and submits operations to it. Returns the latency of each operation, from its arrival at the leader to
    /// the response.
    pub fn measure(mut self, commits: CommitLatencyWorkload) -> Result<Vec<Duration>, String> {
        self.make_leader(commits.leader)?;
        match commits.every {
            None => {
                for _ in 0..commits.operations {
                    let id = self.submit_measured(commits.leader, self.now, commits.bytes);
                    self.run_until(RESPONSE_TIMEOUT, |cluster| !cluster.requests.contains_key(&id))?;
                }
            }
            Some(every) => {
                let mut at = self.now;
                for _ in 0..commits.operations {
                    at = at + self.random_duration(every * 2);
                    self.submit_measured(commits.leader, at, commits.bytes);
                }
                self.run_until((at - self.now) + RESPONSE_TIMEOUT, |cluster| {
                    cluster.requests.is_empty()
                })?;
            }
        }
        let measured = std::mem::take(&mut self.measured).into_iter();
        measured
            .collect::<Result<_, _>>()
            .map_err(|rejection| format!("node {} did not commit: {rejection:?}", commits.leader))
    }

    fn submit_measured(&mut self, leader: NodeNumber, at: MonotonicTime, bytes: usize) -> RequestId {
        self.last_request += 1;
        let id = self.last_request;
        // Operations are unique, so that duplicates are detected.
        let mut data = format!("{id} ").into_bytes();
        data.resize(data.len().max(bytes), b'x');
        let data = Bytes::from(data);
        self.requests
            .insert(id, SimClientRequest::Measured { data, sent: at });
        let target = SimEventTarget::Node(leader, None);
        self.event_queue.add(at, target, SimEvent::Submit(id));
        id
    }

    /// Transfers leadership to `target`, and waits until it has committed in its term and all followers have caught up.
    fn make_leader(&mut self, target: NodeNumber) -> Result<(), String> {
        let deadline = self.now + LEADER_TIMEOUT;
        while self.now < deadline {
            self.run_until(LEADER_TIMEOUT, Self::has_settled_leader)?;
            match self.leader() {
                Some(leader) if leader == target => return Ok(()),
                Some(leader) => self.request_transfer(leader, Some(target)),
                None => {}
            }
            // The transfer takes some time.
            let later = self.now + self.options.election_timeout;
            self.run_until(LEADER_TIMEOUT, |cluster| cluster.now >= later)?;
        }
        Err(format!("node {target} does not become leader"))
    }

    fn has_settled_leader(&self) -> bool {
        let raft = |number: NodeNumber| self.pods[&number].node.as_ref()?.node.raft();
        let Some(leader) = self.leader().and_then(raft) else {
            return false;
        };
        let is_behind =
            |other: &RaftReplica| other.commit() < leader.commit() || other.term() != leader.term();
        let all = self
            .numbers()
            .all(|number| raft(number).is_some_and(|other| !is_behind(other)));
        all && leader.log().term_at(leader.commit()) == Some(leader.term())
    }

    fn run_until(
        &mut self,
        timeout: Duration,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = self.now + timeout;
        while !condition(self) {
            let next = self.event_queue.next().filter(|(at, _)| *at <= deadline);
            let Some((at, entry)) = next else {
                return Err(format!("no result within {timeout:?}"));
            };
            self.step(at, entry);
            if let Some(violation) = self.violation.take() {
                return Err(violation.to_string());
            }
        }
        Ok(())
    }
}
