//! Checks each call, and passes it to its consumer. A call that is refused changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_application::table::GROUPS_MAX;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerCaller};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;

use super::Epoch;
use super::views::View;
use crate::api::{Call, CallId, Effect, Refusal, Request, Response, require, start_of};
use crate::consumer::{Consumer, check_listing};
use crate::owner;
use crate::settings::{Settings, check_name};
use crate::{Context, access};

/// Maximum number of consumers of an owner without the permission `admin`.
const OWNED_MAX: usize = 32;
/// Maximum number of calls that wait for a commit or for a status.
const WAITING_MAX: usize = 1_024;

/// How a call goes on.
enum Next {
    /// Its consumer answers it.
    Pull,
    Acknowledged(v1::AcknowledgeResponse),
    Answer(Box<Response>),
    View(View),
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

/// The position before the start of a call.
fn position_of(call: &Call) -> Result<OperationIndex, Refusal> {
    let next = call.commit + 1;
    let first = match (start_of(&call.request), &call.start) {
        (Some(At::New(true)), _) => next,
        (Some(At::Index(index)), _) => {
            require(
                index <= next.0,
                &format!("start {index} is beyond the next operation, {next}: give a lower index, or 'new'"),
            )?;
            OperationIndex(index)
        }
        (Some(At::First(true) | At::TimeMicros(_)), Some(found)) => found.clone()?.min(next),
        _ => {
            return Err(Refusal::Invalid(
                "start is required: give 'first', 'new', an index or a time".into(),
            ));
        }
    };
    Ok(first.saturating_sub(1))
}

impl Epoch {
    pub(crate) fn call(&mut self, now: Time, id: CallId, mut call: Call, context: &mut Context) {
        let before = self.last_command;
        let is_busy = self.viewers.len() + self.answers.len() >= WAITING_MAX;
        let busy = Refusal::Busy("too many calls about consumers are in progress: try again later");
        let is_of_worker = matches!(call.request, Request::Pull(_) | Request::Acknowledge(_));
        let next = if is_busy && !is_of_worker {
            Err(busy.clone())
        } else {
            self.begin_call(now, id, &mut call, context)
        };
        let is_command = self.last_command > before;
        if let (
            true,
            Request::Declare(v1::DeclareConsumerRequest { name, .. })
            | Request::Delete(v1::DeleteConsumerRequest { name })
            | Request::Retry(v1::RetryQueuesRequest { name, .. })
            | Request::Drop(v1::DropOperationsRequest { name, .. })
            | Request::Reset(v1::ResetConsumerRequest { name, .. }),
        ) = (is_command, &call.request)
        {
            self.commands.insert(name.clone(), self.last_command);
        }
        match next {
            Ok(Next::Pull) => {}
            Ok(Next::Acknowledged(answer)) => context
                .effects
                .push(Effect::Answer(id, Ok(Response::Acknowledge(answer)))),
            Ok(Next::Answer(response)) => self.answer(id, is_command, Ok(*response)),
            Ok(Next::View(view)) => self.view(now, id, is_command, view, call),
            // These do not depend on any command.
            Err(refusal @ (Refusal::Invalid(_) | Refusal::Busy(_))) => {
                context.effects.push(Effect::Answer(id, Err(refusal)));
            }
            Err(_) if is_busy => context.effects.push(Effect::Answer(id, Err(busy))),
            Err(refusal) => self.answer(id, false, Err(refusal)),
        }
    }

    fn begin_call(
        &mut self,
        now: Time,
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
                usable(&mut self.consumers, caller, &request.name)?.pull(
                    now,
                    id,
                    request,
                    call.commit,
                    call.time,
                )?;
                Next::Pull
            }
            Request::Declare(request) => {
                let created = self.declare(now, request, call, context)?;
                Next::View(View::Declared(request.name.clone(), created))
            }
            Request::Get(request) => Next::View(View::One(request.name.clone())),
            Request::List(_) => Next::View(View::All),
            Request::Queues(request) => {
                check_listing(request)?;
                Next::View(View::Queues(request.clone()))
            }
            Request::Delete(request) => {
                usable(&mut self.consumers, caller, &request.name)?;
                self.last_command = command?;
                if let Some((name, consumer)) = self.consumers.remove_entry(request.name.as_str()) {
                    for pull in consumer.end(context) {
                        self.answer(pull, false, Err(Refusal::NoSuchConsumer(request.name.clone())));
                    }
                    self.deleted.insert(name);
                }
                Next::Answer(Box::new(Response::Delete(v1::DeleteConsumerResponse {})))
            }
            Request::Retry(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let queues = consumer.retry(now, command?, request)?;
                self.last_command += u64::from(queues > 0);
                Next::Answer(Box::new(Response::Retry(v1::RetryQueuesResponse { queues })))
            }
            Request::Drop(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let queues = consumer.drop_operations(now, command?, &request.indexes)?;
                self.last_command += u64::from(queues > 0);
                Next::Answer(Box::new(Response::Drop(v1::DropOperationsResponse { queues })))
            }
            Request::Reset(request) => {
                let consumer = usable(&mut self.consumers, caller, &request.name)?;
                let position = position_of(call)?;
                let mut settings = consumer.settings.clone();
                self.last_command = command?;
                settings.start = start_of(&call.request);
                consumer.reset(now, settings, position, context);
                consumer.hold(self.last_command);
                Next::View(View::Reset(request.name.clone()))
            }
            Request::Acknowledge(_) => unreachable!("it was handled above"),
        })
    }

    /// The number of the next command, if one can be committed.
    fn next_command(&self) -> Result<u64, Refusal> {
        let full = "the log or a disk is nearly full, so consumers cannot be changed; pulls and acks go on: see 'raftctl explain'";
        if self.is_full {
            Err(Refusal::Busy(full))
        } else {
            Ok(self.last_command + 1)
        }
    }

    /// Returns whether the consumer is new.
    fn declare(
        &mut self,
        now: Time,
        request: &v1::DeclareConsumerRequest,
        call: &Call,
        context: &mut Context,
    ) -> Result<bool, Refusal> {
        let name = &request.name;
        let caller = &call.caller;
        let command = self.next_command();
        let given = request.settings.clone().unwrap_or_default();
        let consumer = match usable(&mut self.consumers, caller, name) {
            Err(Refusal::NoSuchConsumer(_)) => {
                return self.create(now, name, &given, call, context).map(|()| true);
            }
            existing => existing?,
        };
        let settings = access::declared(caller, &consumer.settings, &given)?;
        if settings.order != consumer.settings.order {
            return Err(Refusal::OtherOrder(name.clone()));
        }
        if settings.filter != consumer.settings.filter && !request.update {
            return Err(Refusal::OtherFilter(name.clone()));
        }
        if settings != consumer.settings {
            self.last_command = command?;
            if settings.owner != consumer.settings.owner || settings.filter != consumer.settings.filter {
                // The pulls that wait were checked against the earlier settings.
                consumer.answer_pulls(context);
            }
            consumer.configure(settings, context);
            consumer.hold(self.last_command);
        }
        Ok(false)
    }

    fn create(
        &mut self,
        now: Time,
        name: &str,
        given: &v1::ConsumerSettings,
        call: &Call,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let caller = &call.caller;
        access::may_name(caller, name)?;
        let settings = access::declared(caller, &Settings::new(owner::of(caller)), given)?;
        let position = position_of(call)?;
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
        let mut consumer = Consumer::new(now, name.into(), settings, position, context);
        consumer.hold(self.last_command);
        self.consumers.insert(name.into(), consumer);
        Ok(())
    }
}
