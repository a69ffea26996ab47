//! Fetches the results of this member's state machine and of the others for the [`StateMachineDivergenceDetector`], and reports its verdict to the
//! core.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftlog_access::AccessGuard;
use raftlog_core::{
    NodeCoreStatus, NodeInput, ReplicatorStreamEvent, StateMachineDivergenceDetector,
    StateMachineDivergenceVerdict, StateMachineHealth,
};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_replicate_log::relayed::UNCHECKED;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::replicator::hashes::OptionalReplicatorClient;
use crate::replicator::verdict_file::DivergenceVerdictFile;

/// The pause between two rounds. A diverged state machine still serves queries for about this long.
const PAUSE: Duration = Duration::from_millis(200);
/// The further pause while this member's state machine does nothing. Those of the others may still change.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// A member that takes longer is left out of a round.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of calls to the replicator at a time. Each member causes one, and its response has up to 800 KB.
const CALLS_MAX: usize = 16;

pub(crate) struct DivergenceCheckTask {
    core: NodeCoreHandle,
    guard: AccessGuard,
    connections: PeerConnectionPool,
    replicator: watch::Receiver<OptionalReplicatorClient>,
    calls: Semaphore,
}

impl DivergenceCheckTask {
    pub(crate) fn new(
        core: NodeCoreHandle,
        guard: AccessGuard,
        dialer: PeerDialer,
        replicator: watch::Receiver<OptionalReplicatorClient>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core,
            guard,
            connections: PeerConnectionPool::new(dialer, RESPONSE_TIMEOUT),
            replicator,
            calls: Semaphore::new(CALLS_MAX),
        })
    }

    /// Runs until it is aborted.
    pub(crate) async fn run(self: Arc<Self>, file: DivergenceVerdictFile) {
        let minority_at = file.load(self.core.published().cluster_id).await;
        let mut comparison = StateMachineDivergenceDetector::resume(minority_at);
        let mut told = StateMachineDivergenceVerdict {
            minority_at,
            ..StateMachineDivergenceVerdict::default()
        };
        self.report_to_core(told).await;
        let mut published = self.core.watch();
        let activity =
            |status: &NodeCoreStatus| (status.machine_health, status.replicator.progress.executed_index);
        loop {
            let own = self.core.published();
            if own.machine_health == StateMachineHealth::NoStateMachine {
                sleep(IDLE_PAUSE).await;
                continue;
            }
            if let Some(compared) = self.round(&own, told, &mut comparison).await
                && compared != told
            {
                if let Some(index) = compared.minority_at.filter(|_| told.minority_at.is_none()) {
                    tracing::warn!(
                        index = index.0,
                        "Node {}: its state machine gave another result for operation {index} than the majority, so it forwards queries \
                         and hands over leadership: run raftctl verify",
                        own.node
                    );
                }
                if compared.minority_at != told.minority_at {
                    file.store(own.cluster_id, compared.minority_at).await;
                }
                told = compared;
                self.report_to_core(compared).await;
            }
            sleep(PAUSE).await;
            if !comparison.is_behind() {
                let _ = timeout(
                    IDLE_PAUSE,
                    published.wait_for(|now| activity(now) != activity(&own)),
                )
                .await;
            }
        }
    }

    async fn report_to_core(&self, compared: StateMachineDivergenceVerdict) {
        let event = ReplicatorStreamEvent::Compared(compared);
        self.core.input(NodeInput::Replicator(event)).await;
    }

    /// Fetches the next results from all members and compares them. Returns `None` if this node's replicator does not respond.
    async fn round(
        &self,
        own: &NodeCoreStatus,
        before: StateMachineDivergenceVerdict,
        comparison: &mut StateMachineDivergenceDetector,
    ) -> Option<StateMachineDivergenceVerdict> {
        let from_index = comparison.next_index();
        let state = self.own_results(from_index, u64::MAX).await?;
        let members = own.configuration.members();
        let others: Vec<&RaftMember> = members
            .iter()
            .filter(|member| member.id != own.member_id)
            .collect();
        let calls: Vec<_> = others
            .iter()
            .map(|member| self.fetch_results(own, member, from_index, state.applied_index))
            .collect();
        let responses = join_all(calls).await;
        let responses: BTreeMap<_, _> = others
            .iter()
            .zip(responses)
            .filter_map(|(member, response)| Some((member.id, response?)))
            .collect();
        let has_quorum = own
            .configuration
            .is_quorum(|id| id == own.member_id || responses.contains_key(&id));
        let no_other_is_healthy = (has_quorum || before.no_other_is_healthy)
            && !responses.values().any(|response| response.flawless);
        let states = responses
            .into_iter()
            .filter_map(|(id, response)| Some((id, response.state?)))
            .collect();
        comparison.round(&state, &states, members.len());
        Some(StateMachineDivergenceVerdict {
            minority_at: comparison.minority_at(),
            no_other_is_healthy,
        })
    }

    async fn fetch_results(
        &self,
        own: &NodeCoreStatus,
        member: &RaftMember,
        from_index: u64,
        to_index: u64,
    ) -> Option<v1::ReadResultsResponse> {
        let (channel, header) = self.connections.for_call(own, member)?;
        let request = v1::ReadResultsRequest {
            header: Some(header),
            from_index,
            to_index,
        };
        match timeout(RESPONSE_TIMEOUT, RaftClient::new(channel).read_results(request)).await {
            Ok(Ok(response)) => return Some(response.into_inner()),
            // Another node may listen at the member's old address, and only a new connection resolves the name again.
            _ => self.connections.forget(member.id),
        }
        None
    }

    /// Serves the request of another member.
    pub(crate) async fn respond(&self, request: &v1::ReadResultsRequest) -> v1::ReadResultsResponse {
        v1::ReadResultsResponse {
            state: self.own_results(request.from_index, request.to_index).await,
            flawless: self.core.published().machine_health == StateMachineHealth::Healthy,
        }
    }

    async fn own_results(&self, from_index: u64, to_index: u64) -> Option<v1::StateResults> {
        let _call = self.calls.try_acquire().ok()?;
        let mut replicator = self.replicator.borrow().clone()?;
        let member_id = self.core.published().member_id.get();
        let mut request = Request::new(v1::ReadOwnResultsRequest {
            member_id,
            from_index,
            to_index,
        });
        if !self.guard.has_rules() {
            request
                .metadata_mut()
                .insert(UNCHECKED, AsciiMetadataValue::from_static("1"));
        }
        let response = timeout(RESPONSE_TIMEOUT, replicator.read_own_results(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    }
}
