//! Reports the latest call of an archiver to the leader, and again to each new leader. Below feature level 6, the log cannot store it.

use std::sync::Arc;
use std::time::Duration;

use raftlog_application::feature_gate::ArchiverCall;
use raftlog_core::NodeCoreStatus;
use raftlog_process::clock;
use raftlog_proto::v1::{self, raft_client::RaftClient};
use raftlog_raft::membership::RaftMember;
use raftlog_replicate_log::archivers;
use tokio::time::timeout;
use tonic::Code;

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;

/// The pause after a report, unless the term or the version of the archiver changes.
const PAUSE: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the core ends.
pub(crate) async fn run(core: NodeCoreHandle, dialer: PeerDialer) {
    let connections = PeerConnectionPool::new(dialer, RESPONSE_TIMEOUT);
    let mut published = core.watch();
    let mut reported = None;
    loop {
        let own = Arc::clone(&published.borrow_and_update());
        let news = own.archiver_call.clone().map(|call| (own.term, call));
        if news != reported
            && let Some((_, call)) = &news
            && let Some(leader) = other_leader(&own)
        {
            if report(&connections, &own, leader, call).await {
                reported = news;
            }
            let outline =
                |status: &NodeCoreStatus| (status.term, status.archiver_call.as_ref().map(|it| it.version));
            let is_urgent = |status: &Arc<NodeCoreStatus>| outline(status) != outline(&own);
            if matches!(timeout(PAUSE, published.wait_for(is_urgent)).await, Ok(Err(_))) {
                return;
            }
        } else if published.changed().await.is_err() {
            return;
        }
    }
}

fn other_leader(own: &NodeCoreStatus) -> Option<&RaftMember> {
    let leader = own.configuration.member(own.leader.as_ref()?.member_id)?;
    (leader.id != own.member_id).then_some(leader)
}

/// Returns false if the report has to be repeated.
async fn report(
    connections: &PeerConnectionPool,
    own: &NodeCoreStatus,
    leader: &RaftMember,
    call: &ArchiverCall,
) -> bool {
    let Some((channel, header)) = connections.for_call(own, leader) else {
        return false;
    };
    let request = v1::ReportArchiverRequest {
        header: Some(header),
        call: Some(archivers::encode(clock::now(), call)),
    };
    match timeout(
        RESPONSE_TIMEOUT,
        RaftClient::new(channel).report_archiver(request),
    )
    .await
    {
        Ok(Ok(_)) => true,
        // A leader of version 0.4.0 uses no feature of level 6.
        Ok(Err(status)) if status.code() == Code::Unimplemented => true,
        _ => {
            connections.forget(leader.id);
            false
        }
    }
}
