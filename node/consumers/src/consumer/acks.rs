//! Ends or extends leases when their workers acknowledge them, and ends them when they time out.

use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::plant;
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
/// Only this much of an error is kept. A longer error is truncated and not refused, because a refusal would lose the report of the failure.
const ERROR_BYTES_MAX: usize = 1_024;
const EXPIRED: &str = "the lease has expired: the worker has stopped, or needs longer than lease_timeout";

/// The longest start of a text that has at most this many bytes.
pub(super) fn truncated(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

impl Consumer {
    /// Applies all acknowledgements, or none if one is invalid. The response lists the tokens whose leases are lost.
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
        let mut lost = Vec::new();
        for ack in acks {
            if !self.apply_ack(now, &ack, context) {
                lost.push(ack.token);
            }
        }
        Ok(AcknowledgeResponse { lost })
    }

    /// Applies one acknowledgement. Returns false if its lease is lost: the token is unknown, or the queue has moved on without it.
    fn apply_ack(&mut self, now: Time, ack: &Acknowledgement, context: &mut Context) -> bool {
        let action = ack.action();
        let Some(number) = self.tokens.number_of(&ack.token) else {
            return false;
        };
        let Some(subject) = self.queues.of_lease(number) else {
            // The lease has ended. If it ended with an acknowledgement, a repeat of that succeeds.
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
        // A worker that releases a lease wants another queue, so the next lease opens one if it can.
        self.opens_next |= action == LeaseAction::Release;
        let ready = self.queues.next_turn();
        let settings = &self.settings;
        let done = self.queues.edit(&subject, |queue| {
            let done = queue.finish(through);
            let has_operations = queue.has_leased_operations();
            // The HTTP API turns `done_through` without an action into a release. If that finishes all operations of the lease, the
            // worker may repeat it, like an `ack`.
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
            // If the lease has expired, the queue waits or is parked for that failure. A release without progress leaves it so.
            let keeps_failure =
                action == LeaseAction::Release && done == 0 && !matches!(queue.state, State::Leased { .. });
            if !keeps_failure {
                queue.state = ready;
            }
            if has_failed {
                queue.fail();
                queue.error = truncated(&ack.error, ERROR_BYTES_MAX);
                let delay = ack.delay_milliseconds.map(Duration::from_millis);
                queue.state = if action == LeaseAction::Park {
                    State::Parked
                } else {
                    after_failure(now, queue, delay, settings, context)
                };
            }
            let needs_reading_again = has_operations || has_failed;
            if needs_reading_again {
                queue.rewind();
            }
            plant!(
                context.planted,
                QueueClosedEarly,
                if !needs_reading_again && queue.cached.is_empty() {
                    queue.read_through = queue.last;
                }
            );
            queue.lease = None;
            done
        });
        self.done += done.unwrap_or(0) as u64;
        true
    }

    /// Ends the leases and the backoffs whose time has passed.
    pub(super) fn expire(&mut self, now: Time, context: &mut Context) {
        for list in [List::LeasedFirst, List::LeasedRetry, List::Waiting] {
            while let Some(subject) = self.queues.due(list, now.0) {
                self.expire_queue(now, &subject, context);
            }
        }
    }

    fn expire_queue(&mut self, now: Time, subject: &Arc<str>, context: &mut Context) {
        let ready = self.queues.next_turn();
        let settings = &self.settings;
        self.queues.edit(subject, |queue| {
            let was_leased = matches!(queue.state, State::Leased { .. });
            queue.state = ready;
            if was_leased && queue.has_leased_operations() {
                queue.fail();
                queue.rewind();
                EXPIRED.clone_into(&mut queue.error);
                queue.state = after_failure(now, queue, None, settings, context);
            }
        });
    }
}

/// Returns the state of a queue after a failed attempt: parked if it has used up its attempts, and otherwise waiting for its retry.
fn after_failure(
    now: Time,
    queue: &Queue,
    delay: Option<Duration>,
    settings: &Settings,
    context: &mut Context,
) -> State {
    let has_limit = settings.max_attempts > 0;
    if has_limit && queue.single_failures >= settings.max_attempts {
        return State::Parked;
    }
    let wait = delay.unwrap_or_else(|| settings.backoff(queue.failures, context.random.random()));
    State::Waiting { until: now + wait }
}
