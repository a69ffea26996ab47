//! Why the workers of a consumer do not get its operations done: the causes that the leader names.
//!
//! Subjects, errors and the names of workers are user input. They are quoted by `Debug`, which escapes terminal control characters. They
//! are never part of a next step, whose commands people copy.

use raftlog_proto::v1::{ConsumerCauses, Queue};

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{consumers::ObservedConsumer, queue_words, words};

/// Maximum number of entries of a filter that a sentence names.
const ENTRIES_SHOWN_MAX: usize = 3;

pub(super) fn findings(observed: &ObservedConsumer) -> Vec<HealthFinding> {
    let Some(causes) = &observed.consumer.causes else {
        return Vec::new();
    };
    let oldest = causes.oldest_failing.as_ref();
    let findings = [
        oldest.and_then(|queue| waits_for_worker(observed, queue)),
        oldest.and_then(|queue| failing(observed, queue)),
        long_lease(observed),
        unserved(observed, causes),
    ];
    findings.into_iter().flatten().collect()
}

fn quoted(text: &str) -> String {
    format!("{text:?}")
}

fn failing(observed: &ObservedConsumer, oldest: &Queue) -> Option<HealthFinding> {
    let name = &observed.consumer.name;
    let failing = observed.status().failing;
    let only_waits = oldest.attempts == 0 && oldest.error.is_empty();
    if only_waits && failing == 1 {
        return None;
    }
    let mut cause = format!(
        "Consumer {name} has {}, first at {}",
        words::count(failing.into(), "failing queue"),
        queue_words::attempted_operation(oldest, quoted)
    );
    if !oldest.error.is_empty() {
        cause += &format!(": {:?}", oldest.error);
    }
    let consequence = if oldest.suspect {
        "Its leases expire again and again, so that operation may be what kills the workers"
    } else {
        "A failing queue is tried again, and its later operations wait meanwhile"
    };
    let consequence = match observed.time_until(oldest.next_attempt_time_micros) {
        Some(left) => format!("{consequence}; the next attempt is in {left}"),
        None => consequence.to_owned(),
    };
    let next = format!(
        "`raftctl consumer queues {name} --failing` shows the errors; correct the failure, or, if no worker need ever get the operation, \
         run `raftctl consumer drop {name} INDEX`"
    );
    Some(notice(
        HealthFindingKind::ConsumerFailing,
        cause,
        &consequence,
        next,
    ))
}

fn waits_for_worker(observed: &ObservedConsumer, queue: &Queue) -> Option<HealthFinding> {
    let name = &observed.consumer.name;
    let worker = &queue.waits_for;
    (!worker.is_empty()).then(|| {
        notice(
            HealthFindingKind::ConsumerWaitsForWorker,
            format!(
                "Consumer {name} keeps {} from worker {worker:?}, whose handler has not returned since its lease was ended",
                queue_words::operation(queue, quoted)
            ),
            "Only other workers get that queue until the handler returns",
            "restart that worker, and give the calls of its handler a timeout".to_owned(),
        )
    })
}

fn long_lease(observed: &ObservedConsumer) -> Option<HealthFinding> {
    let name = &observed.consumer.name;
    observed.long_lease().map(|(queue, age)| {
        let worker = if queue.worker.is_empty() {
            "a worker without a name".to_owned()
        } else {
            format!("worker {:?}", queue.worker)
        };
        notice(
            HealthFindingKind::ConsumerLongLease,
            format!(
                "Consumer {name} has leased {} to {worker} for {}",
                queue_words::operation(queue, quoted),
                words::time(age)
            ),
            "Its handler may hang, and the later operations of that queue wait for as long as the worker extends the lease",
            format!(
                "if it hangs, end the lease with `raftctl consumer retry {name} --subject SUBJECT --force`, or give the operation up with \
                 `raftctl consumer drop {name} {} --force`; the setting attempt_timeout ends such leases by itself",
                queue.index
            ),
        )
    })
}

fn unserved(observed: &ObservedConsumer, causes: &ConsumerCauses) -> Option<HealthFinding> {
    let name = &observed.consumer.name;
    let queues = observed.status().unserved_queues;
    let filter = causes.unserved.clone().unwrap_or_default();
    let mut entries = queue_words::filter_entries(&filter, quoted);
    let mut parts: Vec<String> = entries.by_ref().take(ENTRIES_SHOWN_MAX).collect();
    let others = entries.count();
    parts.extend((others > 0).then(|| format!("{others} more")));
    let cause = match (words::list(&parts).as_str(), queues) {
        ("", 0) => return None,
        ("", _) => format!(
            "Consumer {name} has {} that no worker has in its filter",
            words::count(queues.into(), "queue")
        ),
        (entries, _) => format!(
            "Consumer {name} has no worker for {entries}, with {}",
            words::count(queues.into(), "open queue")
        ),
    };
    Some(notice(
        HealthFindingKind::ConsumerUnserved,
        cause,
        "Those operations wait; if the latest update lacks their entries of the filter, they are given up after ten minutes",
        unserved_remedy(name),
    ))
}

pub(super) fn unserved_remedy(name: &str) -> String {
    format!(
        "start a worker whose filter has them, or give them up at once: run `raftctl consumer add {name} --update` with the --subject and \
         --prefix that are to stay"
    )
}

pub(super) fn notice(
    problem: HealthFindingKind,
    cause: String,
    consequence: &str,
    next: String,
) -> HealthFinding {
    HealthFinding {
        problem,
        impact: HealthFindingImpact::Notice,
        nodes: Vec::new(),
        cause,
        consequence: consequence.to_owned(),
        next,
    }
}
