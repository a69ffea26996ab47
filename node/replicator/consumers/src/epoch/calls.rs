//! Checks each call, and passes it to its consumer. A call that is refused changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_application::table::GROUPS_MAX;
use raftlog_planted::plant;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::subject::SubjectView;
use super::views::View;
use super::{CallKind, Epoch};
use crate::api::{Call, CallId, Intake, Refusal, Request, Response, changed_consumer, require, start_of};
use crate::consumer::{Consumer, check_listing};
use crate::owner;
use crate::settings::{Settings, check_name};
use crate::worker_name::WorkerName;
use crate::{Context, access, filter};

/// Maximum number of consumers of an owner without the permission `admin`.
const OWNED_MAX: usize = 32;
/// Maximum number of calls that wait for a commit or for a status.
const WAITING_MAX: usize = 1_024;

/// The step that follows once a call has been checked and applied.
enum Next {
    /// The pull waits at its consumer, which answers it.
    AwaitLease,
    /// The acknowledgements are answered at once.
    Acknowledged(v1::AcknowledgeResponse),
    /// The response is sent when all commands so far are committed.
    AwaitCommit(Box<Response>),
    /// The response has a status, which may need reads first.
    AwaitView(View),
    /// Nothing was applied, because the driver has to look up the start first.
    LookUpStart,
}

/// The consumer with this name, if the caller may use it.
fn usable<'a>(
    consumers: &'a mut BTreeMap<Arc<str>, Consumer>,
    caller: &ConsumerCaller,
    name: &str,
) -> Result<&'a mut Consumer, Refusal> {
    access::may_consume(caller)?;
    check_name(name)?;
    let consumer = consumers
        .get_mut(name)
        .ok_or_else(|| Refusal::NoSuchConsumer(name.to_owned()))?;
    access::may_use(caller, &consumer.settings)?;
    Ok(consumer)
}

/// Returns the position just before the start that a call asks for, or `None` if the driver has to look up the start first.
fn position_of(call: &Call) -> Result<Option<OperationIndex>, Refusal> {
    let next = call.commit + 1;
    let first = match start_of(&call.request) {
        Some(At::New(true)) => next,
        Some(At::Index(index)) => {
            require(
                index <= next.0,
                &format!("start {index} is beyond the next operation, {next}: give a lower index, or 'new'"),
            )?;
            OperationIndex(index)
        }
        Some(At::First(true) | At::TimeMicros(_)) => match &call.start {
            Some(found) => found.clone()?.min(next),
            None => return Ok(None),
        },
        _ => {
            return Err(Refusal::Invalid(
                "start is required: give 'first', 'new', an index or a time".into(),
            ));
        }
    };
    Ok(Some(first.saturating_sub(1)))
}

/// Refuses settings that version 0.3.0 would drop, unless the feature level rules that version out.
fn check_level(settings: &Settings, context: &Context) -> Result<(), Refusal> {
    match settings.feature_of_level_5() {
        Some(feature) if !context.has_level_5() => Err(Refusal::FeatureUnavailable(feature)),
        _ => Ok(()),
    }
}

impl Epoch {
    pub(crate) fn call(
        &mut self,
        now: MonotonicTime,
        id: CallId,
        mut call: Call,
        context: &mut Context,
    ) -> Intake {
        let before = self.last_command;
        let is_busy = self.viewers.len() + self.held_answers.len() >= WAITING_MAX;
        let busy = Refusal::Busy("too many calls about consumers are in progress: try again later");
        let is_of_worker = matches!(call.request, Request::Pull(_) | Request::Acknowledge(_));
        let next = if is_busy && !is_of_worker {
            Err(busy.clone())
        } else {
            self.begin_call(now, id, &mut call, context)
        };
        let kind = if self.last_command > before {
            CallKind::Command
        } else {
            CallKind::Other
        };
        if let CallKind::Command = kind
            && let Some(name) = changed_consumer(&call.request)
        {
            self.uncommitted_commands.insert(name.clone(), self.last_command);
        }
        match next {
            Ok(Next::AwaitLease) => {}
            Ok(Next::Acknowledged(response)) => context.answer(id, Ok(Response::Acknowledge(response))),
            Ok(Next::AwaitCommit(response)) => self.answer_after_commit(id, kind, Ok(*response)),
            Ok(Next::AwaitView(view)) => self.view(now, id, kind, view, call),
            Ok(Next::LookUpStart) => return Intake::StartNeeded(Box::new(call)),
            // These refusals reveal no uncommitted command, so they need not wait.
            Err(refusal @ (Refusal::Invalid(_) | Refusal::Busy(_))) => context.answer(id, Err(refusal)),
            // The refusal of a worker's call would have to wait, and there is no room for that.
            Err(_) if is_busy => context.answer(id, Err(busy)),
            Err(refusal) => self.answer_after_commit(id, CallKind::Other, Err(refusal)),
        }
        Intake::Taken
    }

    /// Checks a call, and applies it to the state in memory. A call that changes a consumer advances `last_command`.
    fn begin_call(
        &mut self,
        now: MonotonicTime,
        id: CallId,
        call: &mut Call,
        context: &mut Context,
    ) -> Result<Next, Refusal> {
        if let Request::Acknowledge(request) = &mut call.request {
            let consumer = usable(&mut self.consumers, &call.caller, &request.name)?;
            return consumer
                .acknowledge(now, std::mem::take(&mut request.acks), context)
                .map(Next::Acknowledged);
        }
        let caller = &call.caller;
        let command = self.next_command();
        Ok(match &call.request {
            Request::Pull(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                consumer.pull(now, id, request, call.commit, call.time, context)?;
                Next::AwaitLease
            }
            Request::Declare(request) => self.declare(now, request, call, context)?,
            Request::Get(request) => Next::AwaitView(View::One(request.name.clone())),
            Request::List(v1::ListConsumersRequest { subject: None }) => Next::AwaitView(View::All),
            Request::List(v1::ListConsumersRequest {
                subject: Some(subject),
            }) => {
                filter::check_queue_name(subject)?;
                Next::AwaitView(View::Subject(Box::new(SubjectView::new(subject))))
            }
            Request::Pause(request) => {
                self.change_settings(now, caller, &request.name, |it| it.is_paused = true, context)?;
                Next::AwaitView(View::Paused(request.name.clone()))
            }
            Request::Resume(request) => {
                self.change_settings(now, caller, &request.name, |it| it.is_paused = false, context)?;
                Next::AwaitView(View::Resumed(request.name.clone()))
            }
            Request::Queues(request) => {
                check_listing(request)?;
                Next::AwaitView(View::Queues(request.clone()))
            }
            Request::Delete(request) => {
                usable(&mut self.consumers, caller, &request.name)?;
                self.last_command = command?;
                if let Some((name, consumer)) = self.consumers.remove_entry(request.name.as_str()) {
                    for pull in consumer.end(context) {
                        let refusal = Refusal::NoSuchConsumer(request.name.clone());
                        self.answer_after_commit(pull, CallKind::Other, Err(refusal));
                    }
                    self.deleted.insert(name);
                }
                Next::AwaitCommit(Box::new(Response::Delete(v1::DeleteConsumerResponse {})))
            }
            Request::Retry(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let queues = consumer.retry(now, command?, request, context)?;
                self.queues_changed(queues, Response::Retry(v1::RetryQueuesResponse { queues }))
            }
            Request::Drop(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let response = consumer.drop_operations(now, command?, request, context)?;
                self.queues_changed(response.queues, Response::Drop(response))
            }
            Request::Redeliver(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                match &call.start {
                    Some(Err(refusal)) => return Err(refusal.clone()),
                    None if (1..=call.commit.0).contains(&request.from_index) => {
                        return Ok(Next::LookUpStart);
                    }
                    _ => {}
                }
                let queues = consumer.redeliver(now, command?, request, context)?;
                self.queues_changed(queues, Response::Redeliver(v1::RedeliverResponse { queues }))
            }
            Request::Reset(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let Some(position) = position_of(call)? else {
                    return Ok(Next::LookUpStart);
                };
                self.last_command = command?;
                let mut settings = consumer.settings.clone();
                settings.start = start_of(&call.request);
                consumer.reset(now, settings, position, context);
                consumer.hold(self.last_command);
                Next::AwaitView(View::Reset(request.name.clone()))
            }
            Request::Acknowledge(_) => unreachable!("it was handled above"),
        })
    }

    /// Ends a call that has changed this many queues. It is a command only if there are any.
    fn queues_changed(&mut self, queues: u32, response: Response) -> Next {
        if queues > 0 {
            self.last_command += 1;
        }
        Next::AwaitCommit(Box::new(response))
    }

    /// Changes the settings of a consumer. That is a command only if they differ afterwards.
    fn change_settings(
        &mut self,
        now: MonotonicTime,
        caller: &ConsumerCaller,
        name: &str,
        change: fn(&mut Settings),
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let command = self.next_command();
        let consumer = usable(&mut self.consumers, caller, name)?;
        let mut settings = consumer.settings.clone();
        change(&mut settings);
        check_level(&settings, context)?;
        if settings != consumer.settings {
            self.last_command = command?;
            consumer.configure(now, settings, context);
            consumer.hold(self.last_command);
        }
        Ok(())
    }

    /// Returns the number of the next command, or a refusal if the log has no room for a checkpoint. It does not use up the number: the
    /// caller advances `last_command` if it changes a consumer.
    fn next_command(&self) -> Result<u64, Refusal> {
        let full = "the log or a disk is nearly full, so consumers cannot be changed; pulls and acks go on: see 'raftctl explain'";
        if self.is_full {
            Err(Refusal::Busy(full))
        } else {
            Ok(self.last_command + 1)
        }
    }

    /// Creates a consumer, or changes the settings of an existing one.
    fn declare(
        &mut self,
        now: MonotonicTime,
        request: &v1::DeclareConsumerRequest,
        call: &Call,
        context: &mut Context,
    ) -> Result<Next, Refusal> {
        let name = &request.name;
        let caller = &call.caller;
        let command = self.next_command();
        let given = request.settings.clone().unwrap_or_default();
        let worker = WorkerName::parse(&request.worker)?;
        let consumer = match usable(&mut self.consumers, caller, name) {
            Err(Refusal::NoSuchConsumer(_)) => return self.create(now, name, &given, &worker, call, context),
            existing => existing?,
        };
        let mut settings = access::declared(caller, &consumer.settings, &given)?;
        plant!(context.planted, DeclarationResumes, settings.is_paused = false);
        check_level(&settings, context)?;
        if settings.order != consumer.settings.order {
            return Err(Refusal::OtherOrder(name.clone()));
        }
        let declared_filter = given.filter.is_some().then(|| Arc::clone(&settings.filter));
        settings.filter = match &declared_filter {
            Some(declared) if request.update => consumer.filter_after_update(&worker, declared, context),
            Some(declared) if !consumer.accepts_filter(declared) => {
                return Err(Refusal::OtherFilter(name.clone()));
            }
            _ => Arc::clone(&consumer.settings.filter),
        };
        let declared_delay = given.delay_milliseconds.map(Duration::from_millis);
        if let Some(declared) = declared_delay {
            settings.delay = consumer.delay_after(request, &worker, declared)?;
        }
        if settings != consumer.settings {
            self.last_command = command?;
            if settings.owner != consumer.settings.owner || settings.filter != consumer.settings.filter {
                // The permissions and filters of the waiting pulls were checked against the earlier settings.
                consumer.answer_pulls_without_leases(context);
            }
            consumer.configure(now, settings, context);
            consumer.hold(self.last_command);
        }
        consumer.note_declaration(now, &worker, declared_filter.clone(), declared_delay);
        if let Some(declared) = declared_delay {
            consumer.note_delay(request, worker.clone(), declared);
        }
        if let Some(declared) = declared_filter.filter(|_| request.update) {
            consumer.note_update(worker, declared);
        }
        Ok(Next::AwaitView(View::Declared {
            name: name.clone(),
            created: false,
        }))
    }

    fn create(
        &mut self,
        now: MonotonicTime,
        name: &str,
        given: &v1::ConsumerSettings,
        worker: &WorkerName,
        call: &Call,
        context: &mut Context,
    ) -> Result<Next, Refusal> {
        let caller = &call.caller;
        access::may_name(caller, name)?;
        let settings = access::declared(caller, &Settings::new(owner::of(caller)), given)?;
        check_level(&settings, context)?;
        let Some(position) = position_of(call)? else {
            return Ok(Next::LookUpStart);
        };
        if self.consumers.len() >= GROUPS_MAX {
            return Err(Refusal::TooManyConsumers("the cluster", GROUPS_MAX));
        }
        let owned = self
            .consumers
            .values()
            .filter(|consumer| owner::is(caller, &consumer.settings.owner));
        if !caller.admin && owned.count() >= OWNED_MAX {
            return Err(Refusal::TooManyConsumers("this client", OWNED_MAX));
        }
        self.last_command = self.next_command()?;
        self.deleted.remove(name);
        let declared_filter = given.filter.is_some().then(|| Arc::clone(&settings.filter));
        let mut consumer = Consumer::new(now, name.into(), settings, position, context);
        let declared_delay = given.delay_milliseconds.map(Duration::from_millis);
        consumer.note_declaration(now, worker, declared_filter, declared_delay);
        consumer.hold(self.last_command);
        self.consumers.insert(name.into(), consumer);
        Ok(Next::AwaitView(View::Declared {
            name: name.to_owned(),
            created: true,
        }))
    }
}
