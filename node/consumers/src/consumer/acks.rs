//! Ends and extends leases, by the worker's word or by their timeout.

use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::Bug;
use raftlog_proto::v1::{AcknowledgeResponse, Acknowledgement, LeaseAction};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;
use rand::RngExt as _;

use super::Consumer;
use super::queue::{Queue, State};
use super::queues::List;
use crate::Context;
use crate::api::{Refusal, require};
use crate::settings::{Settings, milliseconds};

const ACKS_MAX: usize = 4_096;
const TOKEN_BYTES_MAX: usize = 256;
const DELAY_MAX: Duration = Duration::from_hours(1);
/// The part of an error that is kept in memory. Refusing a longer one would lose the failure itself.
const ERROR_BYTES_MAX: usize = 1_024;
const EXPIRED: &str = "the lease has expired: the worker has stopped, or needs longer than lease_timeout";

/// The longest start of a text that has at most this many bytes.
pub(super) fn cut(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

impl Consumer {
    /// Applies all entries, or none if one is invalid.
    pub(crate) fn acknowledge(
        &mut self,
        now: Time,
        acks: Vec<Acknowledgement>,
        context: &mut Context,
    ) -> Result<AcknowledgeResponse, Refusal> {
        require(acks.len() <= ACKS_MAX, "a request has at most 4,096 acks")?;
        for ack in &acks {
            require(
                (1..=TOKEN_BYTES_MAX).contains(&ack.token.len()),
                "each ack needs the token of its lease, as the pull returned it",
            )?;
            require(
                LeaseAction::try_from(ack.action).is_ok(),
                "action is ack, nack, park, release or extend",
            )?;
            require(
                ack.delay_milliseconds <= Some(milliseconds(DELAY_MAX)),
                "delay is at most 1 hour",
            )?;
        }
        self.activate(now);
        self.account_retries(now, context);
        let lost = acks.into_iter().filter(|ack| !self.apply(now, ack, context));
        Ok(AcknowledgeResponse {
            lost: lost.map(|ack| ack.token).collect(),
        })
    }

    /// Returns whether the token works.
    fn apply(&mut self, now: Time, ack: &Acknowledgement, context: &mut Context) -> bool {
        let action = ack.action();
        let Some(number) = self.tokens.number_of(&ack.token) else {
            return false;
        };
        let Some(subject) = self.queues.of_lease(number) else {
            let acknowledges =
                action == LeaseAction::Ack || (action == LeaseAction::Release && ack.done_through > 0);
            return acknowledges && self.tokens.is_acknowledged(number);
        };
        let through = if action == LeaseAction::Ack {
            self.tokens.acknowledge(number);
            OperationIndex::MAX
        } else {
            OperationIndex(ack.done_through)
        };
        // A worker that gives a lease back wants another queue.
        self.opens_next |= action == LeaseAction::Release;
        let ready = self.queues.ready();
        let settings = &self.settings;
        let done = self.queues.edit(&subject, |queue| {
            let done = queue.finish(through);
            let has_operations = queue.has_leased_operations();
            // The HTTP API makes a release of `done_through` without an action. If that covers the lease, it can be repeated like an `ack`.
            if action == LeaseAction::Release && done > 0 && !has_operations {
                self.tokens.acknowledge(number);
            }
            let has_failed = match action {
                LeaseAction::Extend => {
                    queue.state = State::Leased {
                        until: now + settings.lease_timeout,
                    };
                    return done;
                }
                LeaseAction::Nack => has_operations,
                LeaseAction::Park => has_operations || !queue.cached.is_empty(),
                LeaseAction::Ack | LeaseAction::Release => false,
            };
            // The release of an expired lease does not undo its failure.
            if action != LeaseAction::Release || done > 0 || matches!(queue.state, State::Leased { .. }) {
                queue.state = ready;
            }
            if has_failed {
                queue.fail();
                queue.error = cut(&ack.error, ERROR_BYTES_MAX);
                let delay = ack.delay_milliseconds.map(Duration::from_millis);
                queue.state = if action == LeaseAction::Park {
                    State::Parked
                } else {
                    after_failure(now, queue, delay, settings, context)
                };
            }
            if has_operations || has_failed {
                queue.rewind();
            } else if context.planted.has(Bug::QueueClosedEarly) && queue.cached.is_empty() {
                queue.read_through = queue.last;
            }
            queue.lease = None;
            done
        });
        self.done += done.unwrap_or(0) as u64;
        true
    }

    /// Ends the leases and waits whose time has passed.
    pub(super) fn expire(&mut self, now: Time, context: &mut Context) {
        for list in [List::LeasedFirst, List::LeasedRetry, List::Waiting] {
            while let Some(subject) = self.queues.due(list, now.0) {
                self.expire_queue(now, &subject, context);
            }
        }
    }

    fn expire_queue(&mut self, now: Time, subject: &Arc<str>, context: &mut Context) {
        let ready = self.queues.ready();
        let settings = &self.settings;
        self.queues.edit(subject, |queue| {
            let was_leased = matches!(std::mem::replace(&mut queue.state, ready), State::Leased { .. });
            if was_leased && queue.has_leased_operations() {
                queue.fail();
                queue.rewind();
                EXPIRED.clone_into(&mut queue.error);
                queue.state = after_failure(now, queue, None, settings, context);
            }
        });
    }
}

fn after_failure(
    now: Time,
    queue: &Queue,
    delay: Option<Duration>,
    settings: &Settings,
    context: &mut Context,
) -> State {
    if (1..=queue.blamed).contains(&settings.max_attempts) {
        return State::Parked;
    }
    let wait = delay.unwrap_or_else(|| settings.backoff(queue.failures, context.random.random()));
    State::Waiting { until: now + wait }
}
