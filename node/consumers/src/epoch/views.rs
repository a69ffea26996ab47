//! Calls whose answer is a **view**: the status of consumers, or a list of queues. Such a call, a **viewer**, waits briefly for the reads
//! that make its view exact.

use std::time::Duration;

use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::{CallKind, Epoch};
use crate::api::{Call, CallId, Refusal, Response};
use crate::consumer::Consumer;
use crate::settings::check_name;
use crate::{Context, access};

/// After this time, a status is answered with what is known. The count goes on for the next call.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The view that a call asks for, with the name of the consumer.
#[derive(Debug)]
pub(super) enum View {
    Declared { name: String, created: bool },
    Reset(String),
    One(String),
    All,
    Queues(v1::ListQueuesRequest),
}

/// A call that waits for its view.
#[derive(Debug)]
pub(super) struct Viewer {
    pub(super) id: CallId,
    pub(super) kind: CallKind,
    /// It is answered at this time at the latest.
    pub(super) until: Time,
    view: View,
    caller: ConsumerCaller,
    /// The view has to cover the operations up to this index.
    commit: OperationIndex,
}

impl Viewer {
    /// The name of the consumer that the call asks for, or `None` if it asks for all.
    fn name(&self) -> Option<&str> {
        match &self.view {
            View::Declared { name, .. }
            | View::Reset(name)
            | View::One(name)
            | View::Queues(v1::ListQueuesRequest { name, .. }) => Some(name),
            View::All => None,
        }
    }

    /// Whether the answer has the status of this consumer.
    fn shows(&self, name: &str, consumer: &Consumer) -> bool {
        let is_asked_for = self.name().is_none_or(|own| own == name);
        is_asked_for && access::may_view(&self.caller, &consumer.settings).is_ok()
    }
}

impl Epoch {
    /// Has a call wait for its view, and asks its consumers for the reads that the view needs.
    pub(super) fn view(&mut self, now: Time, id: CallId, kind: CallKind, view: View, call: Call) {
        let viewer = Viewer {
            id,
            kind,
            until: now + WAIT_MAX,
            view,
            caller: call.caller,
            commit: call.commit,
        };
        for (name, consumer) in &mut self.consumers {
            if viewer.shows(name, consumer) {
                consumer.prepare_status(viewer.commit);
            }
        }
        self.viewers.push(viewer);
    }

    /// Asks again for the reads of the views, after the consumers have given them up.
    pub(super) fn prepare_views_again(&mut self) {
        for viewer in &self.viewers {
            for (name, consumer) in &mut self.consumers {
                if viewer.shows(name, consumer) {
                    consumer.prepare_status(viewer.commit);
                }
            }
        }
    }

    /// Answers the viewers whose views are exact, or whose time is up.
    pub(super) fn answer_viewers(&mut self, now: Time, context: &mut Context) {
        for viewer in std::mem::take(&mut self.viewers) {
            let mut shown = self
                .consumers
                .iter()
                .filter(|(name, consumer)| viewer.shows(name, consumer));
            if now >= viewer.until
                || shown.all(|(_, consumer)| {
                    consumer.is_status_ready(viewer.commit) && consumer.obeys_erasures(context)
                })
            {
                let response = self.response(now, &viewer, context);
                // The view of one consumer does not wait for the commands of others. Those stay uncommitted for as long as the log is
                // nearly full, and workers have to be able to declare their consumers and start meanwhile.
                let shows_only_committed = viewer
                    .name()
                    .is_some_and(|name| !self.uncommitted_commands.contains_key(name));
                if shows_only_committed {
                    context.answer(viewer.id, response);
                } else {
                    self.answer_after_commit(viewer.id, viewer.kind, response);
                }
            } else {
                self.viewers.push(viewer);
            }
        }
    }

    fn response(&self, now: Time, viewer: &Viewer, context: &Context) -> Result<Response, Refusal> {
        if !viewer.caller.views_all {
            access::may_consume(&viewer.caller)?;
        }
        let find = |name: &str| {
            check_name(name)?;
            let consumer = self
                .consumers
                .get(name)
                .ok_or_else(|| Refusal::NoSuchConsumer(name.to_owned()))?;
            access::may_view(&viewer.caller, &consumer.settings).map(|()| consumer)
        };
        let describe = |consumer: &Consumer| consumer.describe(now, viewer.commit, context);
        let one = |name| find(name).map(describe).map(Some);
        Ok(match &viewer.view {
            View::Declared { name, created } => Response::Declare(v1::DeclareConsumerResponse {
                consumer: one(name)?,
                created: *created,
            }),
            View::Reset(name) => Response::Reset(v1::ResetConsumerResponse { consumer: one(name)? }),
            View::One(name) => Response::Get(v1::GetConsumerResponse { consumer: one(name)? }),
            View::Queues(request) => Response::Queues(find(&request.name)?.list_queues(request)),
            View::All => {
                let shown = self
                    .consumers
                    .iter()
                    .filter(|(name, consumer)| viewer.shows(name, consumer));
                let consumers = shown.map(|(_, consumer)| describe(consumer)).collect();
                Response::List(v1::ListConsumersResponse { consumers })
            }
        })
    }
}
