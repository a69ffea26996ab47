//! Takes a call to the core, and its answer back. No lease stays with a client that has gone before its answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftlog_consumers::{Call, CallId, Refusal, Request, Response, start_of};
use raftlog_process::clock;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller, ConsumerStall, LeaseAction};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::ConsumerRuntime;
use super::history::Missing;
use super::metrics::Acknowledged;
use super::task::Event;

/// A call waits this long for an epoch, because a node leads a moment before its epoch begins.
const EPOCH_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to find a start, for which other members may be asked.
const START_WAIT: Duration = Duration::from_secs(8);
/// Maximum time that a scrape waits for the status of consumers.
const SCRAPE_WAIT: Duration = Duration::from_secs(2);
const START_UNKNOWN: Refusal =
    Refusal::Busy("the operation to start with cannot be looked up now: try again");

/// Waits for the answer to a call.
#[derive(Debug)]
pub(super) struct Caller {
    answer: oneshot::Sender<AnswerInTransit>,
    /// The consumer, if the call is a pull.
    pulled: Option<String>,
}

/// An answer on its way. Its leases are released if it is dropped.
#[derive(Debug)]
struct AnswerInTransit {
    result: Option<Result<Response, Refusal>>,
    pulled: Option<(String, Arc<ConsumerRuntime>)>,
}

/// Cancels a pull if it is dropped before its answer.
struct Waiting<'a>(&'a ConsumerRuntime, Option<CallId>);

impl Caller {
    pub(super) fn answer(self, result: Result<Response, Refusal>, consumers: &Arc<ConsumerRuntime>) {
        let _ = self.answer.send(AnswerInTransit {
            result: Some(result),
            pulled: self.pulled.map(|name| (name, Arc::clone(consumers))),
        });
    }
}

impl Drop for AnswerInTransit {
    fn drop(&mut self) {
        if let (Some(Ok(Response::Pull(pulled))), Some((name, consumers))) =
            (self.result.take(), self.pulled.take())
            && !pulled.leases.is_empty()
        {
            let release = |lease: v1::Lease| v1::Acknowledgement {
                token: lease.token,
                action: LeaseAction::Release.into(),
                ..Default::default()
            };
            let acks = pulled.leases.into_iter().map(release).collect();
            let request = Request::Acknowledge(v1::AcknowledgeRequest { name, acks });
            let call = Box::new(call(administrator(), request, OperationIndex(0)));
            let _ = consumers.events.send(Event::Tell(consumers.next_call(), call));
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(pull) = self.1 {
            let _ = self.0.events.send(Event::Cancel(pull));
        }
    }
}

impl ConsumerRuntime {
    /// Answers a call that arrived at the leader when its commit index was `commit`. If its start is a time, the node knows that the
    /// operations up to `before_start` are earlier.
    pub(in crate::runtime) async fn call(
        &self,
        caller: ConsumerCaller,
        request: Request,
        commit: OperationIndex,
        before_start: Option<OperationIndex>,
    ) -> Result<Response, Refusal> {
        let acknowledged = Acknowledged::of(&request);
        let mut call = call(caller, request, commit);
        let mut response = match start_of(&call.request) {
            // Most declarations find their consumer, and ignore the start. The core tells by this refusal that it needs one.
            Some(start @ (At::First(true) | At::TimeMicros(_))) => {
                call.start = Some(Err(START_UNKNOWN));
                match self.ask(call.clone()).await {
                    Err(refusal) if refusal == START_UNKNOWN => {
                        let found = timeout(START_WAIT, self.find(start, commit, before_start)).await;
                        call.start = Some(found.unwrap_or(Err(START_UNKNOWN)));
                        self.ask(call).await?
                    }
                    answer => answer?,
                }
            }
            _ => self.ask(call).await?,
        };
        self.metrics.count(&acknowledged);
        self.add_retention(&mut response).await?;
        Ok(response)
    }

    /// Updates the metrics of each consumer. There are none unless the node confirms afterwards that it is in contact with its cluster:
    /// a node that hangs cannot end the epoch.
    pub(in crate::runtime) async fn gather_metrics(&self) {
        let list = async {
            self.has_epoch.borrow().then_some(())?;
            let request = v1::ListConsumersRequest {};
            let commit = *self.history.commits().borrow();
            let listed = self
                .call(administrator(), Request::List(request), commit, None)
                .await;
            match listed.ok()? {
                Response::List(list) if !list.consumers.is_empty() => {
                    self.handle.read_index().await.ok()?.ok()?;
                    self.has_epoch.borrow().then_some(list.consumers)
                }
                _ => None,
            }
        };
        let consumers = timeout(SCRAPE_WAIT, list).await.ok().flatten();
        self.metrics.show(consumers.unwrap_or_default(), clock::wall());
    }

    fn next_call(&self) -> CallId {
        CallId(self.last_call.fetch_add(1, Ordering::Relaxed) + 1)
    }

    async fn ask(&self, call: Call) -> Result<Response, Refusal> {
        let slot = Arc::clone(&self.arriving).try_acquire_owned();
        let slot =
            slot.map_err(|_| Refusal::Busy("too many calls about consumers are arriving: try again later"))?;
        if !*self.has_epoch.borrow() {
            // Without an epoch, the core refuses the call.
            let _ = timeout(EPOCH_WAIT, self.has_epoch.subscribe().wait_for(|has| *has)).await;
        }
        let id = self.next_call();
        let (answer, answered) = oneshot::channel();
        let pulled = match &call.request {
            Request::Pull(pull) => Some(pull.name.clone()),
            _ => None,
        };
        let mut waiting = Waiting(self, pulled.is_some().then_some(id));
        let _ = self
            .events
            .send(Event::Call(id, Box::new(call), Caller { answer, pulled }, slot));
        let result = answered.await.ok().and_then(|mut answer| answer.result.take());
        waiting.1 = None;
        result.unwrap_or(Err(Refusal::NotLeading))
    }

    /// The oldest operation that a member keeps, or the first at a time.
    async fn find(
        &self,
        start: At,
        commit: OperationIndex,
        before_start: Option<OperationIndex>,
    ) -> Result<OperationIndex, Refusal> {
        let time = match start {
            At::TimeMicros(time) => Some(UnixMicros(time)),
            _ => None,
        };
        match self.history.first_since(time.unwrap_or_default(), commit).await {
            Ok(index) => Ok(index),
            Err(Missing::Gone { first }) if time.is_none() || Some(first - 1) <= before_start => Ok(first),
            Err(Missing::Gone { first }) => Err(Refusal::OutOfRange {
                from: first - 1,
                first,
            }),
            Err(Missing::Failed) => Err(START_UNKNOWN),
        }
    }

    /// Fills in `retention_used`, which only the log knows.
    async fn add_retention(&self, response: &mut Response) -> Result<(), Refusal> {
        let consumers = match response {
            Response::Declare(v1::DeclareConsumerResponse { consumer, .. })
            | Response::Get(v1::GetConsumerResponse { consumer })
            | Response::Reset(v1::ResetConsumerResponse { consumer }) => consumer.as_mut_slice(),
            Response::List(list) => list.consumers.as_mut_slice(),
            _ => return Ok(()),
        };
        let statuses = consumers
            .iter_mut()
            .filter_map(|consumer| consumer.status.as_mut());
        let behind: Vec<_> = statuses
            .filter(|status| status.oldest_pending_index > 0)
            .collect();
        if behind.is_empty() || self.handle.status().retain_all {
            return Ok(());
        }
        let now = clock::wall();
        let oldest = behind.iter().map(|status| {
            let time = Some(UnixMicros(status.oldest_pending_time_micros)).filter(|time| time.0 > 0);
            (
                OperationIndex(status.oldest_pending_index),
                now - time.unwrap_or(now),
            )
        });
        let oldest = oldest.collect();
        let used = self.handle.retention_used(oldest).await;
        for (status, used) in behind.into_iter().zip(used.map_err(|_| Refusal::NotLeading)?) {
            status.retention_used = if status.stalled() == ConsumerStall::OutOfRange {
                1.0
            } else {
                used
            };
        }
        Ok(())
    }
}

fn call(caller: ConsumerCaller, request: Request, commit: OperationIndex) -> Call {
    Call {
        caller,
        request,
        commit,
        time: clock::wall(),
        start: None,
    }
}

/// The caller of this process's own calls.
fn administrator() -> ConsumerCaller {
    ConsumerCaller {
        admin: true,
        views_all: true,
        ..Default::default()
    }
}
