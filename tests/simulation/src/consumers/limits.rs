//! The calls that only limited runs have, and the model of a rate. The owner changes `max_leases` and `max_rate`, and workers postpone.

use std::time::Duration;

use raftlog_consumer_model::calls::Request;
use raftlog_consumer_model::stored::StoredConsumer;
use raftlog_proto::rate::OperationRate;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, LeaseAction};
use raftlog_time::MonotonicTime;

use super::clients::{SimConsumerClients, settings_of};
use crate::violation::{InvariantResult, check_invariant};

const HOUR: Duration = Duration::from_hours(1);
/// The credit for one operation. A rate of one an hour earns 1 in each microsecond.
const OPERATION: u128 = HOUR.as_micros();
/// This limit stays after the faults, so that slots which leak would stop the delivery.
const LAST_MAX_LEASES: u32 = 8;

/// The owner's next change of the limits, if any.
pub(super) fn next_request(
    name: String,
    stored: &StoredConsumer,
    clients: &mut SimConsumerClients,
) -> Option<Request> {
    let present = stored.settings.to_wire();
    let mut settings = settings_of(present.order(), At::First(true));
    if clients.goes_wrong(40) {
        settings.max_leases = clients.one_of(&[None, Some(0), Some(1), Some(2), Some(5)]);
        let rates = [
            None,
            Some("0/s"),
            Some("0/s"),
            Some("1800/h"),
            Some("200/m"),
            Some("20/s"),
        ];
        settings.max_rate = clients.one_of(&rates).map(str::to_owned);
    } else if clients.is_fault_free && present.max_leases() != LAST_MAX_LEASES {
        settings.max_leases = Some(LAST_MAX_LEASES);
        settings.max_rate = Some(OperationRate::UNLIMITED.to_owned());
    } else {
        return None;
    }
    Some(Request::Declare(v1::DeclareConsumerRequest {
        name,
        settings: Some(settings),
        update: true,
        worker: String::new(),
        ..Default::default()
    }))
}

/// Turns some acknowledgements of a request into postponements.
pub(super) fn postpone_some(request: &mut Request, clients: &mut SimConsumerClients) {
    let Request::Acknowledge(request) = request else {
        return;
    };
    for ack in &mut request.acks {
        if ack.action() != LeaseAction::Extend && clients.goes_wrong(4) {
            ack.set_action(LeaseAction::Nack);
            ack.postpone_milliseconds = Some(clients.one_of(&[0, 300, 300, 2_000, 12_000]));
        }
    }
}

/// The operations that a consumer may lease under one leader.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RateCreditModel {
    rate: Option<OperationRate>,
    credit: u128,
    counted_at: MonotonicTime,
}

impl RateCreditModel {
    /// A new leader has no credit.
    pub(super) fn empty(now: MonotonicTime, rate: Option<OperationRate>) -> Self {
        Self {
            rate,
            credit: 0,
            counted_at: now,
        }
    }

    /// Adds the credit up to `now`, and continues with this rate.
    pub(super) fn advance(&mut self, now: MonotonicTime, rate: Option<OperationRate>) {
        let earned = |rate: OperationRate, span: Duration| {
            span.as_micros() * u128::from(rate.operations()) * OPERATION / rate.period().as_micros()
        };
        let credit = self.rate.map_or(OPERATION, |rate| {
            self.credit + earned(rate, now - self.counted_at)
        });
        let rates = self.rate.into_iter().chain(rate);
        let bounds = rates.map(|rate| earned(rate, Duration::from_secs(1)).max(OPERATION));
        *self = Self {
            rate,
            credit: bounds.fold(credit, Ord::min),
            counted_at: now,
        };
    }

    /// Records a lease with this many operations.
    pub(super) fn spend(&mut self, operations: usize) -> InvariantResult {
        check_invariant(
            self.rate.is_none() || (operations == 1 && self.credit >= OPERATION),
            "operations are leased one by one within max_rate",
            || format!("{operations} are leased with {self:?}"),
        )?;
        self.credit = self.credit.saturating_sub(OPERATION);
        Ok(())
    }
}
