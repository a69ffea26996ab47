//! Connects the replicators of the members, which cannot reach each other. The leader's replicator asks when it lacks operations that a
//! consumer needs. Its node calls the other members, and each of them calls its own replicator.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftlog_access::AccessGuard;
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::{self, ErasureState, raft_client::RaftClient};
use raftlog_proto::{MESSAGE_BYTES_MAX, error, reason};
use raftlog_replicate_log::history_requests::{AnyHistoryRequest, ErasureProgressRequest, HistoryRpc};
use raftlog_replicate_log::relayed::UNCHECKED;
use raftlog_storage::{archived, quarantine};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Status};

use crate::handle::NodeCoreHandle;
use crate::peers::connect::PeerDialer;
use crate::peers::connections::PeerConnectionPool;
use crate::replicator::hashes::OptionalReplicatorClient;

/// The time for the response to a copy, which may come from a cold disk and over a slow link.
pub(super) const COPY_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of the replicator's requests in progress. The replicator waits for fewer, but those that it has abandoned count here too.
const REQUESTS_MAX: usize = 32;
/// A member that takes longer to respond counts as unresponsive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// For this long, an unresponsive member may be restarting, so no operation counts as gone. It is below the default timeouts of clients,
/// which have to get a definite result although a member is down.
const RESTART_MAX: Duration = Duration::from_secs(10);
/// A member that was not queried for this long may have been back meanwhile.
const OUTAGE_FORGOTTEN_AFTER: Duration = Duration::from_mins(1);
/// The outcome that is assumed for a member that stays unresponsive.
const KEEPS_NOTHING: Outcome = Outcome::FirstIndex(0);

pub(crate) struct HistoryRequestRouter {
    core: NodeCoreHandle,
    data_dir: PathBuf,
    guard: AccessGuard,
    connections: PeerConnectionPool,
    replicator: watch::Receiver<OptionalReplicatorClient>,
    requests: Arc<Semaphore>,
    /// The member that last had the operations. It is queried first, and alone.
    source: Mutex<Option<MemberId>>,
    unresponsive: Mutex<UnresponsiveMembers>,
}

/// For each member that does not respond, the times of its first and its latest failure.
#[derive(Default)]
struct UnresponsiveMembers(BTreeMap<MemberId, Range<Instant>>);

/// How long a member has been unresponsive, compared with [`RESTART_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberOutageStage {
    MayBeRestarting,
    /// This is the first failure after that time.
    JustOverdue,
    Overdue,
}

impl UnresponsiveMembers {
    fn responded(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    fn failed(&mut self, now: Instant, member: MemberId) -> MemberOutageStage {
        self.0
            .retain(|_, silence| now < silence.end + OUTAGE_FORGOTTEN_AFTER);
        let silence = self.0.entry(member).or_insert(now..now);
        let previous = std::mem::replace(&mut silence.end, now);
        let due = silence.start + RESTART_MAX;
        if now < due {
            MemberOutageStage::MayBeRestarting
        } else if previous < due {
            MemberOutageStage::JustOverdue
        } else {
            MemberOutageStage::Overdue
        }
    }
}

impl HistoryRequestRouter {
    pub(crate) fn new(
        core: NodeCoreHandle,
        data_dir: PathBuf,
        guard: AccessGuard,
        dialer: PeerDialer,
        replicator: watch::Receiver<OptionalReplicatorClient>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core,
            data_dir,
            guard,
            connections: PeerConnectionPool::new(dialer, RESPONSE_TIMEOUT),
            replicator,
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            source: Mutex::default(),
            unresponsive: Mutex::default(),
        })
    }

    /// Starts a task that serves a request of this node's replicator. The replicator repeats a request that gets no response.
    pub(crate) fn handle_request(self: &Arc<Self>, request: v1::HistoryRequest) {
        let Ok(slot) = Arc::clone(&self.requests).try_acquire_owned() else {
            return;
        };
        let history = Arc::clone(self);
        tokio::spawn(async move {
            let _slot = slot;
            let outcome = history.query_members(&request.question.unwrap_or_default()).await;
            let delivery = v1::DeliverHistoryRequest {
                id: request.id,
                answer: Some(v1::HistoryAnswer { outcome }),
            };
            let replicator = history.replicator.borrow().clone();
            if let Some(mut replicator) = replicator {
                let _ = timeout(RESPONSE_TIMEOUT, replicator.deliver_history(delivery)).await;
            }
        });
    }

    /// Passes the request of another member to this node's replicator, which bounds their number.
    pub(crate) async fn respond(
        &self,
        question: Option<v1::HistoryQuestion>,
    ) -> Result<v1::HistoryAnswer, Status> {
        let replicator = self.replicator.borrow().clone();
        let mut replicator = replicator.ok_or_else(unavailable)?;
        let member_id = self.core.published().member_id.get();
        let decoded = question.clone().and_then(AnyHistoryRequest::decode);
        let response_max = match decoded {
            Some(
                AnyHistoryRequest::CopyOperations(_)
                | AnyHistoryRequest::ErasureRange(_)
                | AnyHistoryRequest::AgedOperations(_)
                | AnyHistoryRequest::LateFirings(_),
            ) => COPY_RESPONSE_TIMEOUT,
            _ => RESPONSE_TIMEOUT,
        };
        let mut request = Request::new(v1::ReadOwnHistoryRequest { member_id, question });
        if !self.guard.has_rules() {
            request
                .metadata_mut()
                .insert(UNCHECKED, AsciiMetadataValue::from_static("1"));
        }
        let response = timeout(response_max, replicator.read_own_history(request)).await;
        let mut response = response.map_err(|_| unavailable())??.into_inner();
        if let Some(AnyHistoryRequest::ErasureProgress(asked)) = decoded
            && let Some(mut progress) = response_to(&asked, response.outcome.clone())
        {
            self.add_own_files(asked.erasure.index, &mut progress.member)
                .await?;
            response.outcome = Some(Outcome::Part(ErasureProgressRequest::encode_response(progress)));
        }
        Ok(response)
    }

    /// Completes the replicator's response about the erasure with this index.
    async fn add_own_files(&self, index: u64, erasure: &mut v1::MemberErasure) -> Result<(), Status> {
        let status = self.core.status().await;
        erasure.erased_through = erasure.erased_through.min(status.retention.erased_through.0);
        let directory = self.data_dir.clone();
        let examine = move || (quarantine::check_none(&directory), archived::read(&directory));
        let (left_over, archives) = tokio::task::spawn_blocking(examine)
            .await
            .map_err(|_| unavailable())?;
        let archives = archives.unwrap_or_else(|_| Some([archived::UNNAMED.to_owned()].into()));
        erasure.knows_archive = archives.is_some() || status.archiver_calls.iter().next().is_some();
        erasure.archives = archives.into_iter().flatten().collect();
        if let Err(why) = left_over {
            erasure.set_state(ErasureState::Blocked);
            erasure.message = why.to_string();
        } else if status
            .replicator
            .executor
            .as_ref()
            .is_some_and(|executor| executor.is_state_machine())
        {
            erasure.set_state(ErasureState::Blocked);
            erasure.message =
                "its state machine may have the data: start its replicator with --executor none".into();
        } else if erasure.state() == ErasureState::Done && erasure.erased_through < index {
            erasure.set_state(ErasureState::Pending);
            erasure.message = if status.disks.full || status.snapshot_failure.is_some() {
                "its node cannot take a snapshot now: see 'raftctl explain'".to_owned()
            } else {
                "its node takes a snapshot, and removes its old log".to_owned()
            };
        }
        Ok(())
    }

    /// The response of this node's replicator.
    pub(crate) async fn call_own_replicator<R: HistoryRpc>(
        &self,
        request: &R,
    ) -> Result<R::Response, Status> {
        // Only the replicator's own rejections have a reason.
        let explained = |status: Status| {
            if error::reason_of(&status).is_some() {
                status
            } else {
                unavailable()
            }
        };
        let response = self.respond(Some(request.encode())).await.map_err(explained)?;
        response_to(request, response.outcome).ok_or_else(unavailable)
    }

    /// The response of a member, which may be this one.
    pub(crate) async fn call_member<R: HistoryRpc>(
        &self,
        member: &RaftMember,
        request: &R,
    ) -> Option<R::Response> {
        if member.id == self.core.published().member_id {
            return self.call_own_replicator(request).await.ok();
        }
        let outcome = self.query_member(member, &request.encode()).await;
        response_to(request, outcome)
    }

    /// The response of this node's replicator, or else of another member.
    pub(crate) async fn call_any_member<R: HistoryRpc>(&self, request: &R) -> Option<R::Response> {
        if let Ok(response) = self.call_own_replicator(request).await {
            return Some(response);
        }
        let outcome = self.query_members(&request.encode()).await;
        response_to(request, outcome)
    }

    async fn query_members(&self, question: &v1::HistoryQuestion) -> Option<Outcome> {
        let own = self.core.published();
        let source = *self.source();
        let others = own
            .configuration
            .members()
            .iter()
            .filter(|member| member.id != own.member_id);
        let (first, rest): (Vec<_>, Vec<_>) = others.partition(|member| Some(member.id) == source);
        let mut best = Some(KEEPS_NOTHING);
        for members in [first, rest] {
            let mut responses = FuturesUnordered::new();
            for member in members {
                responses.push(async move { (member.id, self.query_member(member, question).await) });
            }
            while let Some((member, outcome)) = responses.next().await {
                best = merge_outcomes(best, outcome);
                if matches!(best, Some(Outcome::Part(_))) {
                    *self.source() = Some(member);
                    return best;
                }
            }
        }
        *self.source() = None;
        best
    }

    async fn query_member(&self, member: &RaftMember, question: &v1::HistoryQuestion) -> Option<Outcome> {
        let Some((channel, header)) = self.connections.for_call(&self.core.published(), member) else {
            return Some(KEEPS_NOTHING);
        };
        let request = v1::ReadHistoryRequest {
            header: Some(header),
            question: Some(question.clone()),
        };
        let mut client = RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        if let Ok(Ok(response)) = timeout(RESPONSE_TIMEOUT, client.read_history(request)).await {
            self.unresponsive().responded(member.id);
            return response.into_inner().outcome;
        }
        // Another node may listen at the member's old address, and only a new connection resolves the name again.
        self.connections.forget(member.id);
        let silence = self.unresponsive().failed(Instant::now(), member.id);
        if silence == MemberOutageStage::JustOverdue {
            tracing::warn!(
                peer = member.node,
                "Node {} does not answer about its history, so operations that only it has count as dropped: start it and its replicator \
                 before you create or reset a consumer that needs them",
                member.node
            );
        }
        (silence != MemberOutageStage::MayBeRestarting).then_some(KEEPS_NOTHING)
    }

    fn unresponsive(&self) -> MutexGuard<'_, UnresponsiveMembers> {
        self.unresponsive.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn source(&self) -> MutexGuard<'_, Option<MemberId>> {
        self.source.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `None` if the member lacks the operations, cannot tell now, or has sent an invalid response.
pub(super) fn response_to<R: HistoryRpc>(request: &R, outcome: Option<Outcome>) -> Option<R::Response> {
    match outcome? {
        Outcome::Part(part) => request.decode_response(part),
        Outcome::FirstIndex(_) => None,
    }
}

fn unavailable() -> Status {
    let message = "the replicator of this node does not answer: ask another member";
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}

/// Combines the outcomes of two members. `None` stands for a member that is too busy to tell, or may be restarting. Operations count as
/// gone only if no member has them, and all can tell.
fn merge_outcomes(one: Option<Outcome>, other: Option<Outcome>) -> Option<Outcome> {
    match (one, other) {
        (Some(Outcome::Part(part)), _) | (_, Some(Outcome::Part(part))) => Some(Outcome::Part(part)),
        (None, _) | (_, None) => None,
        (Some(Outcome::FirstIndex(one)), Some(Outcome::FirstIndex(other))) => {
            let known = [one, other].into_iter().filter(|first| *first > 0);
            Some(Outcome::FirstIndex(known.min().unwrap_or(0)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_gone_only_if_every_member_lacks_them() {
        let part = Some(Outcome::Part(v1::HistoryPart::default()));
        let first = |index| Some(Outcome::FirstIndex(index));
        for (one, other, expected) in [
            (first(7), part.clone(), part.clone()),
            (None, part.clone(), part.clone()),
            (first(7), None, None),
            (first(7), first(5), first(5)),
            (first(7), Some(KEEPS_NOTHING), first(7)),
            (Some(KEEPS_NOTHING), Some(KEEPS_NOTHING), first(0)),
        ] {
            assert_eq!(merge_outcomes(one.clone(), other.clone()), expected);
            assert_eq!(merge_outcomes(other, one), expected);
        }
    }

    #[test]
    fn silent_member_gets_time_to_restart() {
        let member = MemberId::new(2).unwrap();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut silent = UnresponsiveMembers::default();
        for (seconds, expected) in [
            (0, MemberOutageStage::MayBeRestarting),
            (9, MemberOutageStage::MayBeRestarting),
            (10, MemberOutageStage::JustOverdue),
            (60, MemberOutageStage::Overdue),
            (200, MemberOutageStage::MayBeRestarting),
        ] {
            assert_eq!(silent.failed(at(seconds), member), expected, "{seconds}");
        }
        silent.responded(member);
        assert_eq!(silent.failed(at(211), member), MemberOutageStage::MayBeRestarting);
    }
}
