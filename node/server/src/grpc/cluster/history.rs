//! Guards the two calls that can lose history: the removal of a member, and `AcceptHistoryLoss`. Both ask all members for their status
//! first, and [`MemberLogHistoryStatuses`] decides.

use std::time::Duration;

use futures::future::join_all;
use raftlog_access::Permission;
use raftlog_core::{HistoryState, LeaderInfo, MembershipChange, NodeInput};
use raftlog_health::{HistoryLossRejection, MemberLogHistoryStatuses, history, member, words};
use raftlog_model::ids::MemberId;
use raftlog_proto::{error, reason, v1};
use raftlog_raft::membership::change::MemberChangeStep;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::{ClusterService, stopping};
use crate::grpc::forward::{self, ForwardedAuthRequirement, RequestForwardingContext};
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
use crate::wire;

/// A member that gives no status within this time is not known to have the history.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A removal waits this long for a whole copy, because a member that has just copied the history reconnects to its replicator.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// The pause before the members are asked again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum time for `AcceptHistoryLoss`, and the default if the caller sets no deadline.
const ACCEPT_LOSS_TIMEOUT: Duration = Duration::from_secs(30);

/// The status of this node, and those of the other members that have responded.
struct CollectedMemberStatuses {
    own: v1::NodeStatus,
    others: Vec<v1::NodeStatus>,
}

impl CollectedMemberStatuses {
    fn copies(&self) -> MemberLogHistoryStatuses<'_> {
        MemberLogHistoryStatuses::new(
            member::configuration(&self.own),
            self.others.iter().chain([&self.own]),
        )
    }
}

impl ClusterService {
    async fn statuses(&self) -> CollectedMemberStatuses {
        let before = self.core.status().await;
        let others = before
            .configuration
            .members()
            .iter()
            .filter(|member| member.id != before.member_id);
        let responses = join_all(others.map(|member| self.members.fetch(member, STATUS_TIMEOUT))).await;
        // This status is not newer than the responses. After the wait for an unresponsive member, all others would seem to be behind.
        let own = wire::status_to_wire(
            &before,
            &self.core,
            &self.config,
            self.lifecycle.is_stopping(),
            &self.guard,
        );
        CollectedMemberStatuses {
            own,
            others: responses.into_iter().flatten().collect(),
        }
    }

    /// Rejects a change that may remove the last copy of the history.
    pub(super) async fn check_removals(&self, change: &MembershipChange) -> Result<(), Status> {
        let leaving = change.changes.iter().filter_map(|change| match change {
            MemberChangeStep::Remove(id) => Some(id.get()),
            _ => None,
        });
        let leaving: Vec<u64> = leaving.collect();
        // A replacement is first checked as a whole. Its new member copies the history before the removal is requested.
        let plans_replacement = change.dry_run
            && change
                .changes
                .iter()
                .any(|change| matches!(change, MemberChangeStep::AddLearner(_)));
        if leaving.is_empty() || plans_replacement || !may_have_moved_history(&self.core.published()) {
            return Ok(());
        }
        let until = Instant::now() + SETTLE_MAX;
        loop {
            let statuses = self.statuses().await;
            let copies = statuses.copies();
            if copies.can_remove(&leaving) {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(last_copy_error(&copies));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Accepts the loss, or forwards the call to the member that it names.
    pub(super) async fn accept_loss(
        &self,
        request: v1::AcceptHistoryLossRequest,
        origin: &RequestCallerInfo,
        timeout: Option<Duration>,
    ) -> Result<v1::AcceptHistoryLossResponse, Status> {
        let timeout = timeout.map_or(ACCEPT_LOSS_TIMEOUT, |timeout| timeout.min(ACCEPT_LOSS_TIMEOUT));
        let status = self.core.published();
        if request.member_id == status.member_id.get() {
            let accepted = tokio::time::timeout(timeout, self.accept_own_loss(&request)).await;
            return accepted.unwrap_or_else(|_| {
                let message = "the loss was not accepted within the deadline: the outcome is unknown; see 'raftctl status'";
                Err(error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message))
            });
        }
        let listed = MemberId::new(request.member_id).and_then(|id| status.configuration.member(id));
        let Some(member) = listed.filter(|_| !origin.is_forwarded) else {
            let message = format!(
                "node {} knows no member {:016x}: see 'raftctl member list'",
                status.node, request.member_id
            );
            return Err(error::status(
                Code::InvalidArgument,
                reason::INVALID_REQUEST,
                message,
            ));
        };
        let receiver = LeaderInfo {
            member_id: member.id,
            node: member.node,
            client_address: member.client_address.clone(),
        };
        let hop = RequestForwardingContext {
            leader: &receiver,
            origin,
            needed: ForwardedAuthRequirement::Permission(Permission::Admin),
            timeout: Some(timeout),
        };
        let (address, mut client, request) = self.to_member(request, hop).await?;
        let answer = client.accept_history_loss(request).await;
        answer
            .map(Response::into_inner)
            .map_err(|status| forward::failure(&address, &status))
    }

    async fn accept_own_loss(
        &self,
        request: &v1::AcceptHistoryLossRequest,
    ) -> Result<v1::AcceptHistoryLossResponse, Status> {
        let statuses = self.statuses().await;
        let own = &statuses.own;
        let checked = statuses.copies().check_loss(own, &request.lost_members);
        checked.map_err(|why| not_lost_error(own.node, &why))?;
        let mut response = v1::AcceptHistoryLossResponse {
            previous_first_index: own.first_index,
            first_index: history::node_first_index(own),
        };
        if !request.dry_run {
            let mut watch = self.core.watch();
            self.core.input(NodeInput::AcceptHistoryLoss).await;
            let changed = watch
                .wait_for(|status| status.retention.first_index.0 > own.first_index)
                .await;
            response.first_index = changed.map_err(|_| stopping())?.retention.first_index.0;
        }
        Ok(response)
    }
}

fn may_have_moved_history(leader: &raftlog_core::NodeCoreStatus) -> bool {
    leader.retention.history != HistoryState::NotKept
        || leader.progress.iter().any(|member| member.retain_all)
}

fn last_copy_error(copies: &MemberLogHistoryStatuses<'_>) -> Status {
    rejection::invalid_change(match copies.whole().as_slice() {
        [] => "no member is known to have the whole history, so the change may remove its last copy: see 'raftctl explain'".to_owned(),
        whole => format!(
            "the change would remove the last known copy of the whole history, on {}: wait until 'raftctl status' shows another member \
             with the whole history, or add a member first, which copies it",
            words::nodes(whole)
        ),
    })
}

fn not_lost_error(node: u32, why: &HistoryLossRejection) -> Status {
    let message = match why {
        HistoryLossRejection::NotLacking => {
            format!("node {node} has no lost history to give up: see 'raftctl explain'")
        }
        HistoryLossRejection::HeldBy(nodes) => format!(
            "the history that node {node} lacks is still on {}: let node {node} copy it, and see 'raftctl explain'",
            words::nodes(nodes)
        ),
        HistoryLossRejection::MaybeHeldBy(nodes) => format!(
            "the history that node {node} lacks may still be on {}: see 'raftctl explain'; if the history of a node is lost for good, \
             say so with --lost NODE",
            words::nodes(nodes)
        ),
    };
    error::status(Code::FailedPrecondition, reason::NOT_APPLICABLE, message)
}
