//! Calls whose answer is a **view**: the status of consumers, or a list of queues. Such a call, a **viewer**, waits briefly for the reads
//! that make its view exact.

use std::time::Duration;

use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::subject::SubjectView;
use super::{CallKind, Epoch};
use crate::api::{Call, CallId, Refusal, Response};
use crate::consumer::Consumer;
use crate::read::{Found, Read};
use crate::settings::check_name;
use crate::{Context, access, filter};

/// After this time, a status is answered with what is known. The count goes on for the next call.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A question about a subject has no answer without its reads, so it waits this much longer for those.
const SEARCH_WAIT: Duration = Duration::from_secs(5);

/// The view that a call asks for, with the name of the consumer.
#[derive(Debug)]
pub(super) enum View {
    Declared { name: String, created: bool },
    Reset(String),
    Paused(String),
    Resumed(String),
    One(String),
    All,
    Subject(Box<SubjectView>),
    Queues(v1::ListQueuesRequest),
}

/// A call that waits for its view.
#[derive(Debug)]
pub(super) struct Viewer {
    pub(super) id: CallId,
    pub(super) kind: CallKind,
    /// It waits for an exact status until this time.
    status_until: MonotonicTime,
    /// The next time at which it may have to be answered.
    pub(super) until: MonotonicTime,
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
            | View::Paused(name)
            | View::Resumed(name)
            | View::One(name)
            | View::Queues(v1::ListQueuesRequest { name, .. }) => Some(name),
            View::All | View::Subject(_) => None,
        }
    }

    /// Whether the answer has the status of this consumer.
    fn shows(&self, name: &str, consumer: &Consumer) -> bool {
        let is_asked_for = match &self.view {
            View::Subject(view) => filter::matches(&consumer.settings.filter, &view.subject),
            _ => self.name().is_none_or(|own| own == name),
        };
        is_asked_for && access::may_view(&self.caller, &consumer.settings).is_ok()
    }
}

impl Epoch {
    /// Has a call wait for its view, and asks its consumers for the reads that the view needs.
    pub(super) fn view(&mut self, now: MonotonicTime, id: CallId, kind: CallKind, view: View, call: Call) {
        let viewer = Viewer {
            id,
            kind,
            until: now + WAIT_MAX,
            status_until: now + WAIT_MAX,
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
        for viewer in &mut self.viewers {
            if let View::Subject(view) = &mut viewer.view {
                view.begin_again();
            }
            for (name, consumer) in &mut self.consumers {
                if viewer.shows(name, consumer) {
                    consumer.prepare_status(viewer.commit);
                }
            }
        }
    }

    pub(super) fn found_for_viewer(&mut self, call: CallId, read: &Read, found: Found) {
        let viewer = self.viewers.iter_mut().find(|viewer| viewer.id == call);
        if let Some(View::Subject(view)) = viewer.map(|viewer| &mut viewer.view) {
            view.found(read, found);
        }
    }

    /// Continues the work for a viewer. Returns whether its view is exact, or its time is up.
    fn advance(&self, now: MonotonicTime, viewer: &mut Viewer, context: &mut Context) -> bool {
        let shown: Vec<_> = self
            .consumers
            .iter()
            .filter(|(name, consumer)| viewer.shows(name, consumer))
            .collect();
        let is_exact = |consumer: &Consumer| {
            consumer.is_status_ready(viewer.commit, context) && consumer.obeys_erasures(context)
        };
        if now < viewer.status_until && !shown.iter().all(|(_, consumer)| is_exact(consumer)) {
            return false;
        }
        let View::Subject(view) = &mut viewer.view else {
            return true;
        };
        if now >= viewer.status_until {
            viewer.until = viewer.status_until + SEARCH_WAIT;
        }
        now >= viewer.until || view.advance(viewer.id, viewer.commit, &shown, context)
    }

    /// Answers the viewers whose views are exact, or whose time is up.
    pub(super) fn answer_viewers(&mut self, now: MonotonicTime, context: &mut Context) {
        for mut viewer in std::mem::take(&mut self.viewers) {
            if self.advance(now, &mut viewer, context) {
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

    fn response(&self, now: MonotonicTime, viewer: &Viewer, context: &Context) -> Result<Response, Refusal> {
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
            View::Paused(name) => Response::Pause(v1::PauseConsumerResponse { consumer: one(name)? }),
            View::Resumed(name) => Response::Resume(v1::ResumeConsumerResponse { consumer: one(name)? }),
            View::One(name) => Response::Get(v1::GetConsumerResponse { consumer: one(name)? }),
            View::Queues(request) => Response::Queues(find(&request.name)?.list_queues(request)),
            View::All | View::Subject(_) => {
                let shown = self
                    .consumers
                    .iter()
                    .filter(|(name, consumer)| viewer.shows(name, consumer));
                let mut consumers: Vec<_> = shown.map(|(_, consumer)| describe(consumer)).collect();
                if let View::Subject(view) = &viewer.view {
                    for consumer in &mut consumers {
                        consumer.queue = Some(view.answer_of(&consumer.name)?);
                    }
                }
                Response::List(v1::ListConsumersResponse { consumers })
            }
        })
    }
}
