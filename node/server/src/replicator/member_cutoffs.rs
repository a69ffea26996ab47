//! Fetches the members' cutoffs of expiry in the two cases in which the log does not bring them:
//!
//! - A member with a full disk may be unable to store the entries up to the next `$expire` operation.
//! - A recovery may have lost `$expire` operations that some replicators have obeyed. The leader then appends their cutoffs again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftlog_core::{NodeCoreStatus, NodeInput, NodeRole, ReplicatorStreamEvent};
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::history_requests::{HistoryRpc as _, MemberCutoffsRequest};
use tokio::time::{sleep, timeout};

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::replicator::member_history::{HistoryRequestRouter, response_to};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// A member that takes longer is left out of a round.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is aborted.
pub(crate) async fn run(core: NodeCoreHandle, history: Arc<HistoryRequestRouter>, dialer: PeerDialer) {
    let connections = PeerConnectionPool::new(dialer, RESPONSE_TIMEOUT);
    loop {
        sleep(PAUSE).await;
        let own = core.published();
        if !may_lack_cutoffs(&own) {
            continue;
        }
        let calls: Vec<_> = own
            .configuration
            .members()
            .iter()
            .map(|member| fetch(&connections, &history, &own, member))
            .collect();
        let responses = join_all(calls).await;
        for cutoffs in responses.into_iter().flatten() {
            let event = ReplicatorStreamEvent::MemberCutoffs(cutoffs);
            core.input(NodeInput::Replicator(event)).await;
        }
    }
}

fn may_lack_cutoffs(own: &NodeCoreStatus) -> bool {
    let is_concerned = if own.role == NodeRole::Leader {
        own.parent.is_some()
    } else {
        own.disks.full || own.replicator.progress.disk_full
    };
    is_concerned && own.replicator.retain_all
}

async fn fetch(
    connections: &PeerConnectionPool,
    history: &HistoryRequestRouter,
    own: &NodeCoreStatus,
    member: &RaftMember,
) -> Option<ExpiryCutoffs> {
    let wanted = MemberCutoffsRequest {
        cluster: own.cluster_id?,
    };
    if member.id == own.member_id {
        return history.call_own_replicator(&wanted).await.ok();
    }
    // The router would count a failure against the time that it gives a member to restart.
    let (channel, header) = connections.for_call(own, member)?;
    let request = v1::ReadHistoryRequest {
        header: Some(header),
        question: Some(wanted.encode()),
    };
    let mut client = RaftClient::new(channel);
    let Ok(Ok(response)) = timeout(RESPONSE_TIMEOUT, client.read_history(request)).await else {
        connections.forget(member.id);
        return None;
    };
    response_to(&wanted, response.into_inner().outcome)
}
