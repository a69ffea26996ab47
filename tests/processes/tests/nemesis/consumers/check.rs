//! Checks the calls of a service's handlers against the log.

use super::NemesisConsumerKind;
use raftlog_client::LoggedOperation;
use std::collections::{BTreeMap, BTreeSet};

/// A call of a handler.
#[derive(Debug)]
pub(super) struct RecordedHandlerCall {
    pub(super) worker: u32,
    pub(super) operation: LoggedOperation,
    pub(super) has_succeeded: bool,
}

/// A rule that was broken for the operation at an index.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeliveryViolation {
    /// It is not in the log, or does not match the filter.
    Foreign(u64),
    /// It came before an earlier operation of its queue had succeeded.
    Early(u64),
    /// It has never succeeded.
    Missing(u64),
}

/// Checks the order of the calls, and that all operations up to `last` have succeeded. Returns the number of repeats.
pub(super) fn check_calls(
    service: NemesisConsumerKind,
    calls: &[RecordedHandlerCall],
    log: &[LoggedOperation],
    last: u64,
) -> Result<u32, DeliveryViolation> {
    let mut open: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for operation in log {
        if let Some(queue) = service.queue(&operation.subject) {
            open.entry(queue).or_default().insert(operation.index);
        }
    }
    let content = |it: &LoggedOperation| (it.index, it.subject.clone(), it.data.clone(), it.time_micros);
    let logged: BTreeSet<_> = log.iter().map(content).collect();
    let mut repeats = 0;
    for call in calls {
        let index = call.operation.index;
        let queue = service
            .queue(&call.operation.subject)
            .and_then(|queue| open.get_mut(queue));
        let queue = queue.filter(|_| logged.contains(&content(&call.operation)));
        let queue = queue.ok_or(DeliveryViolation::Foreign(index))?;
        if queue.first().is_some_and(|first| *first < index) {
            return Err(DeliveryViolation::Early(index));
        }
        repeats += u32::from(call.has_succeeded && !queue.remove(&index));
    }
    match open.values().flat_map(|queue| queue.range(..=last)).min() {
        Some(index) => Err(DeliveryViolation::Missing(*index)),
        None => Ok(repeats),
    }
}

#[test_support::test]
fn finds_each_violation() {
    let operations = (1..).zip(["orders/1", "orders/2", "orders/1", "users/1"]);
    let operations = operations.map(|(index, subject)| LoggedOperation {
        index,
        subject: subject.to_owned(),
        ..LoggedOperation::default()
    });
    let log: Vec<_> = operations.collect();
    // A negative index stands for a call that has failed.
    for (service, indexes, expected) in [
        (NemesisConsumerKind::Mailer, &[2_i8, -1, 1, 3, 1][..], Ok(1)),
        (
            NemesisConsumerKind::Mailer,
            &[3, 1, 2],
            Err(DeliveryViolation::Early(3)),
        ),
        (
            NemesisConsumerKind::Mailer,
            &[-1, 3],
            Err(DeliveryViolation::Early(3)),
        ),
        (
            NemesisConsumerKind::Mailer,
            &[1, 2, -3],
            Err(DeliveryViolation::Missing(3)),
        ),
        (
            NemesisConsumerKind::Mailer,
            &[4],
            Err(DeliveryViolation::Foreign(4)),
        ),
        (
            NemesisConsumerKind::Dead,
            &[2, 1],
            Err(DeliveryViolation::Early(2)),
        ),
    ] {
        let calls = indexes.iter().map(|index| RecordedHandlerCall {
            worker: 1,
            operation: log[usize::from(index.unsigned_abs()) - 1].clone(),
            has_succeeded: *index > 0,
        });
        let calls: Vec<_> = calls.collect();
        assert_eq!(check_calls(service, &calls, &log, 4), expected, "{indexes:?}");
    }
}
