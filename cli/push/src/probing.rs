//! Decides when an endpoint counts as down, and when it gets a request then. Pure.
//!
//! Each queue has its own backoff. So without this, an endpoint that is down would get a request for every subject that waits, and an
//! outage would use up the attempts of all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use raftlog_health::EndpointState;
use raftlog_time::Backoff;

/// The endpoint is down once it has failed for this many queues in a row. Fewer may be a problem of those subjects.
const QUEUES_FAILED_MAX: usize = 10;
/// Maximum number of failing queues that are remembered. Then all are forgotten, because other copies may have delivered them long ago.
const FAILING_MAX: usize = 1_024;
/// The first and the longest wait between probes are at least this, so that a short backoff of queues does not hammer the endpoint.
const FIRST_WAIT_MIN: Duration = Duration::from_millis(250);
const LONGEST_WAIT_MIN: Duration = Duration::from_secs(3);

/// The permission for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Usual,
    /// The endpoint is down.
    Probe,
}

/// The party that a failure counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The failure counts as a failed attempt of the operation. That includes failures that point to the endpoint, up to and including the
    /// one that makes it count as down.
    Queue,
    /// The endpoint was already down, so the lease is released, and no attempt is counted.
    Endpoint,
}

#[derive(Debug)]
enum State {
    Unknown,
    /// The set has the queues whose failures have pointed to the endpoint since the last call of `answered`. They are fewer than
    /// [`QUEUES_FAILED_MAX`].
    Up(BTreeSet<String>),
    /// No request begins before this time.
    Down(Instant),
}

#[derive(Debug)]
pub(crate) struct Probing {
    parallel: usize,
    backoff: Backoff,
    state: State,
    /// The queues whose latest request has failed in a way that points to the endpoint, each with whether a probe has skipped it in this
    /// outage.
    failing: BTreeMap<String, bool>,
}

impl Probing {
    /// `first` and `longest` are the backoff of the consumer.
    pub(crate) fn new(parallel: usize, first: Duration, longest: Duration) -> Self {
        Self {
            parallel,
            backoff: Backoff::new(first.max(FIRST_WAIT_MIN), longest.max(LONGEST_WAIT_MIN)),
            state: State::Unknown,
            failing: BTreeMap::new(),
        }
    }

    /// The number of leases that may be worked on at a time.
    pub(crate) fn limit(&self, now: Instant) -> usize {
        match self.turn(now) {
            Some(Turn::Usual) => self.parallel,
            Some(Turn::Probe) => 1,
            None => 0,
        }
    }

    /// Whether a request may begin, and as what. The [limit](Self::limit) keeps probes apart, so a probe that is cancelled needs no report.
    pub(crate) fn turn(&self, now: Instant) -> Option<Turn> {
        match self.state {
            State::Unknown | State::Up(_) => Some(Turn::Usual),
            State::Down(until) => (now >= until).then_some(Turn::Probe),
        }
    }

    /// Like [`Self::turn`], for a lease of this queue. In each outage, probes skip a failing queue once. Many subjects that always get 404
    /// look like an outage too, and the healthy queues behind them would wait for a probe of each.
    pub(crate) fn take_turn(&mut self, now: Instant, queue: &str) -> Option<Turn> {
        let turn = self.turn(now)?;
        if turn == Turn::Probe
            && let Some(was_skipped) = self.failing.get_mut(queue)
            && !*was_skipped
        {
            *was_skipped = true;
            return None;
        }
        Some(turn)
    }

    /// The time of the next probe, at which the limit rises by itself.
    pub(crate) fn next_probe(&self, now: Instant) -> Option<Instant> {
        match self.state {
            State::Down(until) if now < until => Some(until),
            _ => None,
        }
    }

    pub(crate) fn endpoint(&self) -> EndpointState {
        match &self.state {
            State::Unknown => EndpointState::Unknown,
            State::Up(failed) if failed.is_empty() => EndpointState::Up,
            State::Up(_) => EndpointState::Failing,
            State::Down(_) => EndpointState::Down,
        }
    }

    /// Notes that a request has succeeded, or has failed in a way that points to its operation.
    pub(crate) fn answered(&mut self, queue: &str) {
        self.failing.remove(queue);
        self.state = State::Up(BTreeSet::new());
        self.backoff.reset();
    }

    /// Notes that a request has failed in a way that points to the endpoint, which has asked for a wait of `retry_after`. Over
    /// HTTP, such a request got no answer, or 401, 403, 404, 407, 429 or 502 to 504. A command points to the endpoint if it cannot be
    /// started, exits with 126 or 127, or is killed at its timeout.
    pub(crate) fn failed(&mut self, now: Instant, turn: Turn, queue: &str, retry_after: Duration) -> Blame {
        self.failing.entry(queue.to_owned()).or_default();
        if self.failing.len() > FAILING_MAX {
            self.failing.clear();
        }
        let mut failed = match std::mem::replace(&mut self.state, State::Unknown) {
            State::Unknown => BTreeSet::new(),
            State::Up(failed) => failed,
            State::Down(until) => {
                // Only a failed probe lengthens the wait. The requests that were under way fail together, and would drive the backoff to
                // its limit.
                let wait = match turn {
                    Turn::Probe => self.backoff.fail(),
                    Turn::Usual => Duration::ZERO,
                };
                self.state = State::Down(until.max(now + wait.max(retry_after)));
                return Blame::Endpoint;
            }
        };
        failed.insert(queue.to_owned());
        self.state = if failed.len() < QUEUES_FAILED_MAX {
            State::Up(failed)
        } else {
            for was_skipped in self.failing.values_mut() {
                *was_skipped = false;
            }
            State::Down(now + self.backoff.fail().max(retry_after))
        };
        Blame::Queue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_mins(1);

    fn fail(probing: &mut Probing, now: Instant, queues: impl IntoIterator<Item = u32>) {
        for queue in queues {
            let blame = probing.failed(now, Turn::Usual, &queue.to_string(), Duration::ZERO);
            assert_eq!(blame, Blame::Queue, "{queue}");
        }
    }

    /// Lets all probes fail until `end`, and returns the wait before each.
    fn probe(probing: &mut Probing, mut now: Instant, end: Instant) -> Vec<Duration> {
        let mut waits = Vec::new();
        while let Some(next) = probing.next_probe(now).filter(|next| *next <= end) {
            assert_eq!((probing.limit(now), probing.turn(now)), (0, None));
            waits.push(next - std::mem::replace(&mut now, next));
            assert_eq!((probing.limit(now), probing.turn(now)), (1, Some(Turn::Probe)));
            assert_eq!(
                probing.failed(now, Turn::Probe, "a", Duration::ZERO),
                Blame::Endpoint
            );
        }
        waits
    }

    #[test]
    fn it_takes_ten_different_queues_in_a_row() {
        let mut probing = Probing::new(16, SECOND, MINUTE);
        let now = Instant::now();
        assert_eq!(probing.endpoint(), EndpointState::Unknown);
        fail(&mut probing, now, (0..9).cycle().take(100));
        assert_eq!(
            (probing.endpoint(), probing.limit(now)),
            (EndpointState::Failing, 16)
        );
        probing.answered("a");
        assert_eq!(probing.endpoint(), EndpointState::Up);
        fail(&mut probing, now, 9..18);
        assert_eq!(probing.limit(now), 16);
        fail(&mut probing, now, [0]);
        assert_eq!((probing.endpoint(), probing.limit(now)), (EndpointState::Down, 0));
    }

    #[test]
    fn only_probes_lengthen_the_wait_and_any_other_answer_ends_them() {
        let mut probing = Probing::new(64, SECOND, 8 * SECOND);
        let now = Instant::now();
        for _ in 0..2 {
            fail(&mut probing, now, 0..10);
            for _ in 0..63 {
                assert_eq!(
                    probing.failed(now, Turn::Usual, "b", Duration::ZERO),
                    Blame::Endpoint
                );
            }
            let waits = probe(&mut probing, now, now + 30 * SECOND);
            assert_eq!(waits, [1, 2, 4, 8, 8].map(Duration::from_secs));
            probing.answered("a");
            assert_eq!((probing.limit(now), probing.next_probe(now)), (64, None));
        }
    }

    #[test]
    fn probes_pass_each_failing_queue_once_in_an_outage() {
        let mut probing = Probing::new(16, SECOND, SECOND);
        let now = Instant::now();
        fail(&mut probing, now, [10, 11]);
        probing.answered("11");
        for _ in 0..2 {
            assert_eq!(probing.take_turn(now, "10"), Some(Turn::Usual));
            fail(&mut probing, now, 0..10);
            let turns = ["0", "10", "11", "new", "0"].map(|queue| probing.take_turn(now + SECOND, queue));
            let granted = Some(Turn::Probe);
            assert_eq!(turns, [None, None, granted, granted, granted]);
            probing.answered("new");
        }
    }

    #[test]
    fn no_probe_comes_before_retry_after() {
        let mut probing = Probing::new(16, SECOND, SECOND);
        let now = Instant::now();
        fail(&mut probing, now, 0..9);
        for (turn, asked, wait) in [(Turn::Usual, 7, 7), (Turn::Usual, 2, 7), (Turn::Probe, 90, 90)] {
            probing.failed(now, turn, "a", asked * SECOND);
            assert_eq!(probing.next_probe(now), Some(now + wait * SECOND));
        }
    }

    #[test]
    fn the_shortest_backoff_leaves_fewer_than_100_requests_in_a_minute() {
        let shortest = Duration::from_millis(1);
        let mut probing = Probing::new(64, shortest, shortest);
        let now = Instant::now();
        fail(&mut probing, now, 0..10);
        let under_way = 63;
        assert!(10 + under_way + probe(&mut probing, now, now + MINUTE).len() < 100);
    }
}
