//! The loop of a worker. It has at most one pull and one request with acknowledgements in flight, and each takes all that is due.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftlog_proto::v1;
use tokio::time::MissedTickBehavior;

use super::calls::ConsumerCallError;
use super::dual_clock::DualClockInstant;
use super::log_limit::WarningRateLimiter;
use super::pull_sizing::{ConsumerLeaseBatchSizer, HandlerGranularity};
use super::pulls::{ConsumerLeasePuller, TimedPullResponse, new_worker_name};
use super::slots::ConsumerHandlerPool;
use super::{Lease, Outcome, Worker};
use crate::{Client, Error};

/// The interval at which a worker checks its timeouts while it has leases, or stops.
const TICK: Duration = Duration::from_millis(100);
/// The interval at which a busy worker looks up the leader. Otherwise a follower would forward its calls for ever.
const LEADER_INTERVAL: Duration = Duration::from_secs(5);
/// At a stop, the time for the last acknowledgements.
const LAST_ACKS_WAIT: Duration = Duration::from_secs(5);

type InFlightCall<'a, T> = Option<Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>>;

impl Client {
    /// Like [`Client::consume`], with a handler that gets a whole lease, and says how it ends. A panic is a failed attempt.
    ///
    /// The call outlasts outages. It logs warnings about them, about panics and about lost leases with `tracing`. Once `stop` is ready, it
    /// lets the handlers finish within [`Worker::stop_timeout`], releases its leases, and returns `Ok`. If the call is dropped instead,
    /// its leases have to expire.
    ///
    /// It fails if the cluster rejects it, as with `NO_SUCH_CONSUMER` after a deletion, `CONSUMER_DIFFERS` or `FORBIDDEN`.
    pub async fn consume_leases<H, F>(
        &self,
        worker: Worker,
        stop: impl Future,
        handler: H,
    ) -> Result<(), Error>
    where
        H: Fn(Lease) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send,
    {
        Box::pin(self.run_worker(worker, HandlerGranularity::Lease, stop, handler)).await
    }

    pub(super) async fn run_worker<H, F>(
        &self,
        mut worker: Worker,
        unit: HandlerGranularity,
        stop: impl Future,
        handler: H,
    ) -> Result<(), Error>
    where
        H: Fn(Lease) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send,
    {
        if let Some(invalid) = worker.invalid.take() {
            return Err(invalid);
        }
        worker.declaration.worker = new_worker_name();
        let mut stop = pin!(async { drop(stop.await) });
        let declare = || async {
            let declared = self.try_declare(worker.declaration.clone()).await;
            // At the start, finding no node means a wrong address or CA. Later it may be a proxy during an outage.
            declared.map_err(|failed| ConsumerCallError {
                is_refused: failed.is_refused || failed.has_no_node,
                ..failed
            })
        };
        tokio::select! {
            declared = self.retry_through_outages(&worker, declare) => drop(declared?),
            () = &mut stop => return Ok(()),
        }
        let pulls = ConsumerLeasePuller::new(&worker.declaration);
        // At the start, the denial of a proxy means wrong credentials.
        let client = self.outlasting_proxy_denials();
        client.work(&worker, unit, &pulls, stop, &Arc::new(handler)).await
    }

    async fn work<H, F>(
        &self,
        worker: &Worker,
        unit: HandlerGranularity,
        pulls: &ConsumerLeasePuller,
        mut stop: Pin<&mut impl Future<Output = ()>>,
        handler: &Arc<H>,
    ) -> Result<(), Error>
    where
        H: Fn(Lease) -> F + Send + Sync + 'static,
        F: Future<Output = Outcome> + Send,
    {
        let name = &worker.declaration.name;
        let mut concurrency = worker.concurrency.0.subscribe();
        let mut slots =
            ConsumerHandlerPool::new(name, ConsumerLeaseBatchSizer::new(unit, worker.lease_operations));
        let mut pull: InFlightCall<TimedPullResponse> = None;
        let mut closing: InFlightCall<TimedPullResponse> = None;
        let mut acknowledge: InFlightCall<v1::AcknowledgeResponse> = None;
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // When the worker began to stop, because `stop` was ready or the cluster rejected a call.
        let mut stopped = None;
        let mut failure = None;
        // When the stop came, a handler ended, or a response arrived, whichever was last.
        let mut active = Instant::now();
        let mut next_look = active;
        loop {
            let moment = DualClockInstant::now();
            let now = moment.monotonic;
            if failure.is_some() {
                stopped.get_or_insert(now);
                pulls.close();
                slots.abandon_all();
            }
            slots.start(worker.concurrency.get(), handler);
            if acknowledge.is_none() {
                let name = name.clone();
                let acks = slots.take_acks(moment);
                if !acks.is_empty() {
                    let request = v1::AcknowledgeRequest { name, acks };
                    let call = move || self.try_acknowledge(request.clone());
                    acknowledge = Some(Box::pin(self.retry_through_outages(worker, call)));
                }
            }
            let free = worker.concurrency.get().saturating_sub(slots.taken());
            if stopped.is_none() && pull.is_none() && free > 0 {
                if now >= next_look {
                    next_look = now + LEADER_INTERVAL;
                    self.look_for_leader();
                }
                let operations = slots.lease_sizer.operations;
                let call = move || pulls.pull(self, free, operations);
                pull = Some(Box::pin(self.retry_through_outages(worker, call)));
            }
            let is_draining = slots.running() > 0 || closing.is_some();
            if stopped.is_some() && !is_draining && (acknowledge.is_none() || now - active >= LAST_ACKS_WAIT)
            {
                if acknowledge.is_some() {
                    tracing::warn!(
                        consumer = name,
                        "the last acknowledgements got no answer, so their operations may come again"
                    );
                }
                return failure.map_or(Ok(()), Err);
            }
            // Acknowledgements come first, so that they are sent before the pull for their slots.
            tokio::select! {
                biased;
                () = &mut stop, if stopped.is_none() => {
                    active = Instant::now();
                    stopped = Some(active);
                    slots.announce_stop();
                    if pulls.close() {
                        closing = Some(Box::pin(pulls.closing_pull(self)));
                    }
                }
                _ = ticks.tick(), if slots.running() > 0 || stopped.is_some() => {
                    slots.expire(Instant::now());
                    if stopped.is_some_and(|stopped: Instant| stopped.elapsed() >= worker.stop_timeout) {
                        slots.end_drain();
                    }
                }
                answer = response_of(&mut acknowledge) => {
                    active = Instant::now();
                    match answer {
                        Ok(response) => slots.on_ack_response(response),
                        Err(error) => failure = failure.or(Some(error)),
                    }
                }
                answer = response_of(&mut pull) => {
                    active = Instant::now();
                    match answer {
                        Ok(pulled) => slots.admit(pulled),
                        Err(error) => failure = failure.or(Some(error)),
                    }
                }
                answer = response_of(&mut closing) => {
                    // Without a response, the leases that may be on their way expire.
                    if let Ok(pulled) = answer {
                        active = Instant::now();
                        slots.admit(pulled);
                    }
                }
                () = slots.collect(), if slots.running() > 0 => active = Instant::now(),
                _ = concurrency.changed() => {}
            }
        }
    }

    /// Repeats a call until the cluster responds or rejects it.
    async fn retry_through_outages<T, F>(&self, worker: &Worker, call: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, ConsumerCallError>>,
    {
        let mut limit = WarningRateLimiter::default();
        loop {
            match call().await {
                Ok(answer) => return Ok(answer),
                Err(failed) if failed.is_refused => return Err(failed.error),
                Err(ConsumerCallError { error, .. }) => {
                    if let Some(omitted) = limit.admit(Instant::now()) {
                        // A plain log has only the message.
                        let consumer = &worker.declaration.name;
                        tracing::warn!(consumer, %error, "{error}; the worker tries again{omitted}");
                    }
                }
            }
            tokio::time::sleep(self.options().backoff.cap).await;
        }
    }
}

/// Waits for the response of the call in flight, or for ever if there is none. It is safe to cancel.
async fn response_of<T>(call: &mut InFlightCall<'_, T>) -> Result<T, Error> {
    let Some(in_flight) = call else {
        return std::future::pending().await;
    };
    let answer = in_flight.await;
    *call = None;
    answer
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::sync::mpsc;

    use tracing::field::Field;
    use tracing::{Event, Metadata, Subscriber, span};

    use super::*;
    use crate::consumer::Start;
    use crate::{Endpoint, Options};

    /// Sends the message of each event, without its other fields.
    struct LogCaptureSubscriber(mpsc::Sender<String>);

    impl Subscriber for LogCaptureSubscriber {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn event(&self, event: &Event<'_>) {
            event.record(&mut |field: &Field, value: &dyn Debug| {
                if field.name() == "message" {
                    self.0.send(format!("{value:?}")).unwrap();
                }
            });
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[tokio::test]
    async fn failed_handlers_and_lost_leases_are_logged_in_one_line_each() {
        let (sender, messages) = mpsc::channel();
        let _guard = tracing::subscriber::set_default(LogCaptureSubscriber(sender));
        let lease = v1::Lease {
            token: "t".to_owned(),
            subject: "b\nc".to_owned(),
            ..Default::default()
        };
        let response = v1::PullResponse {
            leases: vec![lease],
            lease_timeout_milliseconds: 3_600_000,
            limited: false,
        };
        let sent = DualClockInstant::now();
        let mut slots = ConsumerHandlerPool::new(
            "a",
            ConsumerLeaseBatchSizer::new(HandlerGranularity::Operation, None),
        );
        slots.admit(TimedPullResponse { response, sent });
        let handler = Arc::new(|_: Lease| std::future::ready(Outcome::nack("no\nstamps")));
        slots.start(1, &handler);
        slots.collect().await;
        assert_eq!(slots.take_acks(sent).len(), 1);
        slots.on_ack_response(v1::AcknowledgeResponse {
            lost: vec!["t".to_owned()],
            postponed: false,
        });
        assert_eq!(
            messages.try_iter().collect::<Vec<_>>(),
            [
                r#"a handler of consumer a has failed at "b\nc": no stamps"#,
                r#"a lease of consumer a is lost at "b\nc", so its operations may come again"#,
            ]
        );
    }

    #[tokio::test]
    async fn a_postponement_is_not_logged() {
        let (sender, messages) = mpsc::channel();
        let _guard = tracing::subscriber::set_default(LogCaptureSubscriber(sender));
        let sizer = ConsumerLeaseBatchSizer::new(HandlerGranularity::Operation, None);
        let mut slots = ConsumerHandlerPool::new("a", sizer);
        let handler = Arc::new(|_: Lease| std::future::ready(Outcome::postpone(Duration::MAX)));
        let response = v1::PullResponse {
            leases: vec![v1::Lease::default()],
            lease_timeout_milliseconds: 3_600_000,
            limited: false,
        };
        let sent = DualClockInstant::now();
        slots.admit(TimedPullResponse { response, sent });
        slots.start(1, &handler);
        slots.collect().await;
        assert_eq!(slots.take_acks(sent).len(), 1);
        slots.on_ack_response(v1::AcknowledgeResponse::default());
        assert_eq!(messages.try_iter().count(), 0);
    }

    #[tokio::test]
    async fn the_warning_about_an_outage_says_what_has_failed() {
        let nodes = Endpoint::parse_list("127.0.0.1:1").unwrap();
        let client = Client::new(nodes, Options::default()).unwrap();
        let worker = Worker::new("a", Start::New);
        let call = || {
            std::future::ready(Err::<(), _>(ConsumerCallError {
                error: Error::Failed("cannot pull".to_owned()),
                is_refused: false,
                has_no_node: false,
            }))
        };
        let (sender, messages) = mpsc::channel();
        let _guard = tracing::subscriber::set_default(LogCaptureSubscriber(sender));
        // The timeout polls the call before it looks at the time.
        let ended = tokio::time::timeout(Duration::ZERO, client.retry_through_outages(&worker, call)).await;
        assert!(ended.is_err());
        assert_eq!(
            messages.try_recv().unwrap(),
            "cannot pull; the worker tries again"
        );
    }
}
