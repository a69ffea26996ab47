//! An endpoint with outages, random failures, and operations that it cannot execute.

use std::time::Duration;

use raftlog_delivery::{
    DeliveryAttemptOutcomes, DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, DeliverySuccess,
};
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::scenario::{DeliverySimScenario, FAULTS_END, PoisonMessageKind};

const TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) struct SimDeliveryEndpoint<'a> {
    pub(super) scenario: &'a DeliverySimScenario,
    pub(super) now: MonotonicTime,
    pub(super) is_repaired: bool,
}

impl SimDeliveryEndpoint<'_> {
    /// The response to an attempt that begins now, and how long it takes.
    pub(super) fn call(
        &self,
        operations: &[LogOperation],
        random: &mut ChaCha8Rng,
    ) -> (DeliveryAttemptOutcomes, Duration) {
        let mut outcomes = Vec::new();
        let mut latency = Duration::from_millis(random.random_range(1..40));
        for operation in operations {
            let (outcome, hangs) = self.execute(operation, random);
            outcomes.push(outcome);
            if hangs {
                latency = TIMEOUT;
                break;
            }
        }
        if self.scenario.responds_per_operation {
            return (DeliveryAttemptOutcomes::Each(outcomes), latency);
        }
        let failure = outcomes.into_iter().find(Result::is_err);
        (
            DeliveryAttemptOutcomes::Whole(failure.unwrap_or(Ok(DeliverySuccess::default()))),
            latency,
        )
    }

    /// Also returns whether the operation hangs.
    fn execute(&self, operation: &LogOperation, random: &mut ChaCha8Rng) -> (DeliveryOutcome, bool) {
        let is_out = self
            .scenario
            .outages
            .iter()
            .any(|outage| outage.contains(&self.now));
        if is_out || self.now < FAULTS_END && random.random_bool(self.scenario.random_failure_rate) {
            let retry_after = DeliveryFailureKind::Transient(Duration::from_millis(700));
            let kinds = [
                DeliveryFailureKind::NoResponse,
                DeliveryFailureKind::NoResponse,
                DeliveryFailureKind::Transient(Duration::ZERO),
                retry_after,
                DeliveryFailureKind::Fenced,
            ];
            let kind = kinds[random.random_range(0..kinds.len())];
            let why = "down".to_owned();
            return (
                Err(DeliveryFailure::new(kind, why)),
                kind == DeliveryFailureKind::NoResponse && random.random_bool(0.3),
            );
        }
        match self
            .scenario
            .poison(operation.index)
            .filter(|_| !self.is_repaired)
        {
            None => (Ok(DeliverySuccess::default()), false),
            Some(PoisonMessageKind::Rejected) => (Err(DeliveryFailure::permanent("400")), false),
            Some(PoisonMessageKind::Fails) => (Err(DeliveryFailure::transient("500")), false),
            Some(PoisonMessageKind::Hangs) => (Err(DeliveryFailure::no_response("no answer")), true),
        }
    }
}
