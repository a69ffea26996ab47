//! The messages between the task that owns the core and the rest of the replicator: events on their way in, and replies on their way out.
//!
//! A client may go away at any moment. The types here clean up when they are dropped, so that no lease stays with such a client.

use raftlog_consumer_model::calls::{ConsumerRejection, Response};
use raftlog_consumers::{ConsumerApiCall, ConsumerCallId, ConsumerStartSearch};
use raftlog_proto::v1::{self, LeaseAction, ReplicateLogResponse};
use raftlog_replicate_log::proposal::ProposalAnswer;
use raftlog_replicate_log::{ConsumersControl, ReplicatorProgress};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

use crate::runtime::outbox::ProposalOutbox;

pub(super) type ConsumerEventSender = mpsc::UnboundedSender<ConsumerTaskEvent>;

/// An event for the task. The channel is unbounded, so the frequent events carry a permit that limits their number.
#[derive(Debug)]
pub(super) enum ConsumerTaskEvent {
    /// The node's previous stream has ended. The next stream has begun, if there is one.
    Stream(Option<NodeStreamSenders>),
    /// A message of the node.
    Node(EpochMessage, OwnedSemaphorePermit),
    /// The call of a client.
    Call(
        ConsumerCallId,
        Box<ConsumerApiCall>,
        ConsumerCallResponder,
        OwnedSemaphorePermit,
    ),
    /// The client of a pull has disconnected before the response.
    Cancel(ConsumerCallId),
    /// The client of a pull has disconnected after the core has responded. The request releases the leases of that response.
    Release(v1::AcknowledgeRequest),
    /// The process is about to end. The sender is told once waiting would store nothing more.
    Stop(oneshot::Sender<()>),
}

/// A message of the node for the cores that work in the epochs of consumers.
#[derive(Debug)]
pub(in crate::runtime) enum EpochMessage {
    Control(ConsumersControl),
    Answer(Box<ProposalAnswer>),
}

/// The parts of the node's stream on which the task sends.
#[derive(Debug)]
pub(super) struct NodeStreamSenders {
    pub(super) messages: mpsc::Sender<Result<ReplicateLogResponse, tonic::Status>>,
    pub(super) proposals: ProposalOutbox,
    pub(super) progress: watch::Sender<ReplicatorProgress>,
}

/// The task's end of a call that waits for its reply.
#[derive(Debug)]
pub(super) struct ConsumerCallResponder {
    pub(super) reply: oneshot::Sender<ConsumerTaskReply>,
    /// The name of the consumer, if the call is a pull.
    pub(super) pulled: Option<String>,
}

/// The task's reply to a call.
#[derive(Debug)]
pub(super) enum ConsumerTaskReply {
    Response(Box<ConsumerResponseLeaseGuard>),
    /// The core has returned the call, because it needs [`ConsumerApiCall::start`].
    StartNeeded(ConsumerStartSearch),
}

/// A response on its way from the task to its call. If it is dropped before it is taken, its leases are released.
#[derive(Debug)]
pub(super) struct ConsumerResponseLeaseGuard {
    /// `None` once it was taken.
    result: Option<Result<Response, ConsumerRejection>>,
    /// If the call is a pull: the name of the consumer, and the way to release the leases.
    pulled: Option<(String, ConsumerEventSender)>,
}

/// Cancels a pull if it is dropped before [`PullCancelGuard::disarm`].
pub(super) struct PullCancelGuard<'a> {
    events: &'a ConsumerEventSender,
    pull: Option<ConsumerCallId>,
}

impl ConsumerCallResponder {
    pub(super) fn respond(self, result: Result<Response, ConsumerRejection>, events: &ConsumerEventSender) {
        let answer = ConsumerResponseLeaseGuard {
            result: Some(result),
            pulled: self.pulled.map(|name| (name, events.clone())),
        };
        // If the client has gone, this drops the response.
        let _ = self.reply.send(ConsumerTaskReply::Response(Box::new(answer)));
    }

    pub(super) fn request_start(self, search: ConsumerStartSearch) {
        // If the client has gone, nothing is left to do, because the core has changed nothing.
        let _ = self.reply.send(ConsumerTaskReply::StartNeeded(search));
    }
}

impl ConsumerResponseLeaseGuard {
    pub(super) fn take(mut self) -> Result<Response, ConsumerRejection> {
        self.result.take().expect("an answer is taken once")
    }
}

impl Drop for ConsumerResponseLeaseGuard {
    fn drop(&mut self) {
        if let Some(Ok(Response::Pull(response))) = self.result.take()
            && !response.leases.is_empty()
            && let Some((name, events)) = self.pulled.take()
        {
            let release = |lease: v1::Lease| v1::Acknowledgement {
                token: lease.token,
                action: LeaseAction::Release.into(),
                ..Default::default()
            };
            let acks = response.leases.into_iter().map(release).collect();
            let _ = events.send(ConsumerTaskEvent::Release(v1::AcknowledgeRequest { name, acks }));
        }
    }
}

impl<'a> PullCancelGuard<'a> {
    /// `pull` is `None` if the call is not a pull. Such a call is never cancelled.
    pub(super) fn new(events: &'a ConsumerEventSender, pull: Option<ConsumerCallId>) -> Self {
        Self { events, pull }
    }

    pub(super) fn disarm(mut self) {
        self.pull = None;
    }
}

impl Drop for PullCancelGuard<'_> {
    fn drop(&mut self) {
        if let Some(pull) = self.pull {
            let _ = self.events.send(ConsumerTaskEvent::Cancel(pull));
        }
    }
}
