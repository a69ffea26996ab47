//! The rules about an endpoint that fails.

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// A worker, and its clock.
struct Rig {
    probing: Probing,
    now: Instant,
}

impl Rig {
    fn new(first: Duration, longest: Duration) -> Self {
        Self {
            probing: Probing::new(16, Waits { first, longest }),
            now: Instant::now(),
        }
    }

    fn turn(&mut self, index: u64) -> Turn {
        self.probing.take_turn(self.now, index).unwrap()
    }

    fn limit(&self) -> usize {
        self.probing.limit(self.now)
    }

    fn accept(&mut self, index: u64) {
        self.now += MILLISECOND;
        let turn = self.turn(index);
        self.probing.accepted(self.now, turn);
    }

    fn reject(&mut self, index: u64) {
        let turn = self.turn(index);
        self.probing.rejected(self.now, turn);
    }

    /// Lets a request for each of these operations fail, as an attempt that counts.
    fn fail(&mut self, indexes: impl IntoIterator<Item = u64>, sign: Sign, retry_after: Duration) {
        for index in indexes {
            let turn = self.turn(index);
            let blame = self.probing.failed(self.now, turn, sign, retry_after);
            assert_eq!(blame, Blame::Queue, "{index}");
        }
    }

    /// Waits until the worker takes a lease, and gives it one of this operation.
    fn lease(&mut self, index: u64) -> Option<Turn> {
        if let Some(next) = self.probing.next_rise(self.now) {
            assert_eq!(self.limit(), 0);
            self.now = next;
        }
        assert_eq!(self.limit(), 1);
        self.probing.take_turn(self.now, index)
    }

    /// Lets all requests fail for this long, with leases of these operations. Returns the time of each since the start, and its blame.
    fn outage(
        &mut self,
        span: Duration,
        indexes: impl Iterator<Item = u64>,
        sign: Sign,
    ) -> Vec<(Duration, Blame)> {
        let start = self.now;
        let mut requests = Vec::new();
        for index in indexes {
            if self.probing.next_rise(self.now) > Some(start + span) {
                break;
            }
            if let Some(turn) = self.lease(index) {
                let blame = self.probing.failed(self.now, turn, sign, Duration::ZERO);
                requests.push((self.now - start, blame));
            }
        }
        requests
    }
}

#[test]
fn it_takes_ten_different_queues_in_a_row() {
    for sign in [Sign::Clear, Sign::Doubtful] {
        let mut rig = Rig::new(SECOND, MINUTE);
        assert_eq!(rig.probing.endpoint(), EndpointState::Unknown);
        rig.fail((0..9).cycle().take(100), sign, Duration::ZERO);
        assert_eq!(
            (rig.probing.endpoint(), rig.limit()),
            (EndpointState::Failing, 16)
        );
        rig.accept(100);
        assert_eq!(rig.probing.endpoint(), EndpointState::Up);
        rig.fail(9..18, sign, Duration::ZERO);
        assert_eq!(rig.limit(), 16);
        rig.fail([18], sign, Duration::ZERO);
        assert_eq!((rig.probing.endpoint(), rig.limit()), (EndpointState::Down, 0));
    }
}

#[test]
fn only_probes_lengthen_the_wait_and_a_success_ends_them() {
    let mut rig = Rig::new(SECOND, 8 * SECOND);
    for _ in 0..2 {
        let under_way: Vec<Turn> = (10..25).map(|index| rig.turn(index)).collect();
        rig.fail(0..10, Sign::Clear, Duration::ZERO);
        for turn in under_way {
            let blame = rig.probing.failed(rig.now, turn, Sign::Clear, Duration::ZERO);
            assert_eq!(blame, Blame::Endpoint);
        }
        let probes = [1, 3, 7, 15, 23].map(|seconds| (Duration::from_secs(seconds), Blame::Endpoint));
        assert_eq!(rig.outage(30 * SECOND, 0..1_000, Sign::Clear), probes);
        let turn = rig.lease(1_000).unwrap();
        rig.probing.accepted(rig.now, turn);
        assert_eq!((rig.limit(), rig.probing.next_rise(rig.now)), (16, None));
    }
}

#[test]
fn probes_pass_each_failing_queue_once_in_an_outage() {
    let mut rig = Rig::new(SECOND, SECOND);
    rig.fail([10, 11], Sign::Clear, Duration::ZERO);
    rig.accept(11);
    for _ in 0..2 {
        rig.fail(0..10, Sign::Clear, Duration::ZERO);
        let granted = [0, 10, 11, 12, 0].map(|index| rig.lease(index).is_some());
        assert_eq!(granted, [false, false, true, true, true]);
        rig.accept(12);
    }
}

#[test]
fn late_successes_neither_prevent_nor_end_a_pause_that_the_endpoint_has_asked_for() {
    let mut rig = Rig::new(SECOND, SECOND);
    let start = rig.now;
    let mut under_way: Vec<Turn> = (100..115).map(|index| rig.turn(index)).collect();
    for index in 0..10 {
        rig.fail([index], Sign::Clear, MINUTE);
        rig.probing.accepted(rig.now, under_way.pop().unwrap());
    }
    rig.probing.rejected(rig.now, under_way.pop().unwrap());
    let shorter = under_way.pop().unwrap();
    rig.probing.failed(rig.now, shorter, Sign::Doubtful, SECOND);
    assert_eq!(rig.probing.endpoint(), EndpointState::Down);
    let probe = (200..210).find_map(|index| rig.lease(index)).unwrap();
    assert_eq!(rig.now - start, MINUTE);
    rig.probing.accepted(rig.now, probe);
    assert_eq!(rig.probing.endpoint(), EndpointState::Up);
}

#[test]
fn a_long_pause_is_reported_to_the_cluster_without_a_request() {
    let mut rig = Rig::new(SECOND, SECOND);
    let start = rig.now;
    rig.fail(0..10, Sign::Clear, 5 * MINUTE);
    assert_eq!(rig.lease(10), None);
    assert_eq!((rig.now - start, rig.limit()), (30 * SECOND, 0));
    rig.probing.report_again(rig.now);
    assert_eq!(rig.lease(11), None);
    assert_eq!((rig.now - start, rig.limit()), (30 * SECOND, 0));
}

#[test]
fn the_shortest_backoff_leaves_fewer_than_100_requests_in_a_minute() {
    let mut rig = Rig::new(MILLISECOND, MILLISECOND);
    rig.fail(0..10, Sign::Clear, Duration::ZERO);
    let under_way = 63;
    assert!(10 + under_way + rig.outage(MINUTE, 0..1_000, Sign::Clear).len() < 100);
}

#[test]
fn after_doubtful_signs_only_probes_count_as_attempts_and_scouts_are_limited() {
    let mut rig = Rig::new(SECOND, MINUTE);
    rig.fail(0..10, Sign::Doubtful, Duration::ZERO);
    let requests = rig.outage(4 * MINUTE, 10..100_000, Sign::Doubtful);
    let counted = requests.iter().filter(|(_, blame)| *blame == Blame::Queue);
    let counted: Vec<u64> = counted.map(|(time, _)| time.as_secs()).collect();
    assert_eq!(counted, [1, 3, 7, 15, 31, 63, 123, 183]);
    assert_eq!(requests.len(), counted.len() + 256);
}

#[test]
fn a_scout_finds_a_healthy_queue_and_then_bad_operations_are_no_outage() {
    let mut rig = Rig::new(MINUTE, MINUTE);
    let start = rig.now;
    rig.fail(0..10, Sign::Doubtful, Duration::ZERO);
    let requests = rig.outage(MINUTE, 0..30, Sign::Doubtful);
    assert_eq!(requests.len(), 20);
    let scout = rig.lease(30).unwrap();
    assert!(rig.now - start < 10 * SECOND);
    rig.probing.accepted(rig.now, scout);
    rig.fail((0..30).cycle().take(100), Sign::Doubtful, Duration::ZERO);
    assert_eq!(
        (rig.probing.endpoint(), rig.limit()),
        (EndpointState::Failing, 16)
    );
}

#[test]
fn a_late_success_does_not_show_that_operations_are_bad() {
    let mut rig = Rig::new(SECOND, MINUTE);
    let early = rig.turn(100);
    rig.now += MILLISECOND;
    rig.fail(0..10, Sign::Doubtful, Duration::ZERO);
    rig.probing.accepted(rig.now, early);
    rig.fail(0..10, Sign::Doubtful, Duration::ZERO);
    assert_eq!(rig.probing.endpoint(), EndpointState::Down);
}

#[test]
fn an_endpoint_that_rejects_everything_is_not_up_and_is_not_paused() {
    let mut rig = Rig::new(SECOND, MINUTE);
    for index in 0..20 {
        rig.reject(index);
        assert_eq!(
            (rig.probing.endpoint(), rig.limit()),
            (EndpointState::Failing, 16)
        );
    }
    rig.accept(20);
    let states = [21, 22, 23].map(|index| {
        rig.reject(index);
        rig.probing.endpoint()
    });
    assert_eq!(
        states,
        [EndpointState::Up, EndpointState::Up, EndpointState::Failing]
    );
    rig.accept(24);
    rig.fail(30..40, Sign::Clear, Duration::ZERO);
    let probe = rig.lease(40).unwrap();
    rig.probing.rejected(rig.now, probe);
    assert_eq!(
        (rig.probing.endpoint(), rig.limit()),
        (EndpointState::Failing, 16)
    );
}
