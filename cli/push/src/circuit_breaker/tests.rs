//! The rules about an endpoint that fails.

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// A worker's circuit breaker, and its clock.
struct CircuitBreakerFixture {
    breaker: CircuitBreaker,
    now: Instant,
}

impl CircuitBreakerFixture {
    fn new(first: Duration, longest: Duration) -> Self {
        Self {
            breaker: CircuitBreaker::new(16, QueueBackoffRange { first, longest }),
            now: Instant::now(),
        }
    }

    fn permit(&mut self, index: u64) -> CircuitBreakerPermit {
        self.breaker.acquire_permit(self.now, index).unwrap()
    }

    fn limit(&self) -> usize {
        self.breaker.limit(self.now)
    }

    fn accept(&mut self, index: u64) {
        self.now += MILLISECOND;
        let turn = self.permit(index);
        self.breaker.accepted(self.now, turn);
    }

    fn reject(&mut self, index: u64) {
        let turn = self.permit(index);
        self.breaker.rejected(self.now, turn);
    }

    /// Lets a request for each of these operations fail, as an attempt that counts.
    fn fail(
        &mut self,
        indexes: impl IntoIterator<Item = u64>,
        sign: EndpointOutageCertainty,
        retry_after: Duration,
    ) {
        for index in indexes {
            let turn = self.permit(index);
            let blame = self.breaker.failed(self.now, turn, sign, retry_after);
            assert_eq!(blame, PushFailureAttribution::Queue, "{index}");
        }
    }

    /// Waits until the worker takes a lease, and gives it one of this operation.
    fn lease(&mut self, index: u64) -> Option<CircuitBreakerPermit> {
        if let Some(next) = self.breaker.next_limit_increase(self.now) {
            assert_eq!(self.limit(), 0);
            self.now = next;
        }
        assert_eq!(self.limit(), 1);
        self.breaker.acquire_permit(self.now, index)
    }

    /// Lets all requests fail for this long, with leases of these operations. Returns the time of each since the start, and its
    /// attribution.
    fn outage(
        &mut self,
        span: Duration,
        indexes: impl Iterator<Item = u64>,
        sign: EndpointOutageCertainty,
    ) -> Vec<(Duration, PushFailureAttribution)> {
        let start = self.now;
        let mut requests = Vec::new();
        for index in indexes {
            if self.breaker.next_limit_increase(self.now) > Some(start + span) {
                break;
            }
            if let Some(turn) = self.lease(index) {
                let blame = self.breaker.failed(self.now, turn, sign, Duration::ZERO);
                requests.push((self.now - start, blame));
            }
        }
        requests
    }
}

#[test]
fn it_takes_ten_different_queues_in_a_row() {
    for sign in [EndpointOutageCertainty::Clear, EndpointOutageCertainty::Ambiguous] {
        let mut fixture = CircuitBreakerFixture::new(SECOND, MINUTE);
        assert_eq!(fixture.breaker.endpoint(), EndpointState::Unknown);
        fixture.fail((0..9).cycle().take(100), sign, Duration::ZERO);
        assert_eq!(
            (fixture.breaker.endpoint(), fixture.limit()),
            (EndpointState::Failing, 16)
        );
        fixture.accept(100);
        assert_eq!(fixture.breaker.endpoint(), EndpointState::Up);
        fixture.fail(9..18, sign, Duration::ZERO);
        assert_eq!(fixture.limit(), 16);
        fixture.fail([18], sign, Duration::ZERO);
        assert_eq!(
            (fixture.breaker.endpoint(), fixture.limit()),
            (EndpointState::Down, 0)
        );
    }
}

#[test]
fn only_probes_lengthen_the_wait_and_a_success_ends_them() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, 8 * SECOND);
    for _ in 0..2 {
        let under_way: Vec<CircuitBreakerPermit> = (10..25).map(|index| fixture.permit(index)).collect();
        fixture.fail(0..10, EndpointOutageCertainty::Clear, Duration::ZERO);
        for turn in under_way {
            let blame =
                fixture
                    .breaker
                    .failed(fixture.now, turn, EndpointOutageCertainty::Clear, Duration::ZERO);
            assert_eq!(blame, PushFailureAttribution::Endpoint);
        }
        let probes =
            [1, 3, 7, 15, 23].map(|seconds| (Duration::from_secs(seconds), PushFailureAttribution::Endpoint));
        assert_eq!(
            fixture.outage(30 * SECOND, 0..1_000, EndpointOutageCertainty::Clear),
            probes
        );
        let turn = fixture.lease(1_000).unwrap();
        fixture.breaker.accepted(fixture.now, turn);
        assert_eq!(
            (fixture.limit(), fixture.breaker.next_limit_increase(fixture.now)),
            (16, None)
        );
    }
}

#[test]
fn probes_pass_each_failing_queue_once_in_an_outage() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, SECOND);
    fixture.fail([10, 11], EndpointOutageCertainty::Clear, Duration::ZERO);
    fixture.accept(11);
    for _ in 0..2 {
        fixture.fail(0..10, EndpointOutageCertainty::Clear, Duration::ZERO);
        let granted = [0, 10, 11, 12, 0].map(|index| fixture.lease(index).is_some());
        assert_eq!(granted, [false, false, true, true, true]);
        fixture.accept(12);
    }
}

#[test]
fn late_successes_neither_prevent_nor_end_a_pause_that_the_endpoint_has_asked_for() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, SECOND);
    let start = fixture.now;
    let mut under_way: Vec<CircuitBreakerPermit> = (100..115).map(|index| fixture.permit(index)).collect();
    for index in 0..10 {
        fixture.fail([index], EndpointOutageCertainty::Clear, MINUTE);
        fixture.breaker.accepted(fixture.now, under_way.pop().unwrap());
    }
    fixture.breaker.rejected(fixture.now, under_way.pop().unwrap());
    let shorter = under_way.pop().unwrap();
    fixture
        .breaker
        .failed(fixture.now, shorter, EndpointOutageCertainty::Ambiguous, SECOND);
    assert_eq!(fixture.breaker.endpoint(), EndpointState::Down);
    let probe = (200..210).find_map(|index| fixture.lease(index)).unwrap();
    assert_eq!(fixture.now - start, MINUTE);
    fixture.breaker.accepted(fixture.now, probe);
    assert_eq!(fixture.breaker.endpoint(), EndpointState::Up);
}

#[test]
fn a_long_pause_is_reported_to_the_cluster_without_a_request() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, SECOND);
    let start = fixture.now;
    fixture.fail(0..10, EndpointOutageCertainty::Clear, 5 * MINUTE);
    assert_eq!(fixture.lease(10), None);
    assert_eq!((fixture.now - start, fixture.limit()), (30 * SECOND, 0));
    fixture.breaker.report_again(fixture.now);
    assert_eq!(fixture.lease(11), None);
    assert_eq!((fixture.now - start, fixture.limit()), (30 * SECOND, 0));
}

#[test]
fn the_shortest_backoff_leaves_fewer_than_100_requests_in_a_minute() {
    let mut fixture = CircuitBreakerFixture::new(MILLISECOND, MILLISECOND);
    fixture.fail(0..10, EndpointOutageCertainty::Clear, Duration::ZERO);
    let under_way = 63;
    assert!(
        10 + under_way
            + fixture
                .outage(MINUTE, 0..1_000, EndpointOutageCertainty::Clear)
                .len()
            < 100
    );
}

#[test]
fn after_doubtful_signs_only_probes_count_as_attempts_and_scouts_are_limited() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, MINUTE);
    fixture.fail(0..10, EndpointOutageCertainty::Ambiguous, Duration::ZERO);
    let requests = fixture.outage(4 * MINUTE, 10..100_000, EndpointOutageCertainty::Ambiguous);
    let counted = requests
        .iter()
        .filter(|(_, blame)| *blame == PushFailureAttribution::Queue);
    let counted: Vec<u64> = counted.map(|(time, _)| time.as_secs()).collect();
    assert_eq!(counted, [1, 3, 7, 15, 31, 63, 123, 183]);
    assert_eq!(requests.len(), counted.len() + 256);
}

#[test]
fn a_scout_finds_a_healthy_queue_and_then_bad_operations_are_no_outage() {
    let mut fixture = CircuitBreakerFixture::new(MINUTE, MINUTE);
    let start = fixture.now;
    fixture.fail(0..10, EndpointOutageCertainty::Ambiguous, Duration::ZERO);
    let requests = fixture.outage(MINUTE, 0..30, EndpointOutageCertainty::Ambiguous);
    assert_eq!(requests.len(), 20);
    let scout = fixture.lease(30).unwrap();
    assert!(fixture.now - start < 10 * SECOND);
    fixture.breaker.accepted(fixture.now, scout);
    fixture.fail(
        (0..30).cycle().take(100),
        EndpointOutageCertainty::Ambiguous,
        Duration::ZERO,
    );
    assert_eq!(
        (fixture.breaker.endpoint(), fixture.limit()),
        (EndpointState::Failing, 16)
    );
}

#[test]
fn a_late_success_does_not_show_that_operations_are_bad() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, MINUTE);
    let early = fixture.permit(100);
    fixture.now += MILLISECOND;
    fixture.fail(0..10, EndpointOutageCertainty::Ambiguous, Duration::ZERO);
    fixture.breaker.accepted(fixture.now, early);
    fixture.fail(0..10, EndpointOutageCertainty::Ambiguous, Duration::ZERO);
    assert_eq!(fixture.breaker.endpoint(), EndpointState::Down);
}

#[test]
fn an_endpoint_that_rejects_everything_is_not_up_and_is_not_paused() {
    let mut fixture = CircuitBreakerFixture::new(SECOND, MINUTE);
    for index in 0..20 {
        fixture.reject(index);
        assert_eq!(
            (fixture.breaker.endpoint(), fixture.limit()),
            (EndpointState::Failing, 16)
        );
    }
    fixture.accept(20);
    let states = [21, 22, 23].map(|index| {
        fixture.reject(index);
        fixture.breaker.endpoint()
    });
    assert_eq!(
        states,
        [EndpointState::Up, EndpointState::Up, EndpointState::Failing]
    );
    fixture.accept(24);
    fixture.fail(30..40, EndpointOutageCertainty::Clear, Duration::ZERO);
    let probe = fixture.lease(40).unwrap();
    fixture.breaker.rejected(fixture.now, probe);
    assert_eq!(
        (fixture.breaker.endpoint(), fixture.limit()),
        (EndpointState::Failing, 16)
    );
}
