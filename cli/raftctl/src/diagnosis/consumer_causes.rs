//! Shows in lines of text what blocks a consumer. The leader and `raftlog_health` decide that. Subjects, errors and the names of workers
//! are text of users, and are escaped.

use raftlog_health::{ObservedConsumer, queue_words, words};
use raftlog_proto::v1::{ConsumerFilter, Queue};

use crate::{
    operation::attributes,
    terminal::text::{count, printable},
};

/// [`blockers`], and the longest lease if `raftctl health` finds it long.
pub(crate) fn lines(observed: &ObservedConsumer) -> Vec<String> {
    let mut lines = blockers(observed);
    lines.extend(
        observed
            .long_lease()
            .map(|(queue, age)| format!("leased at {}", lease(queue, age))),
    );
    let status = observed.status();
    if status.pooled_queues > 0 {
        lines.push(format!(
            "takes {} in the pool of open queues, which has {} of {} in use",
            count(status.pooled_queues.into(), "place"),
            status.pool_used,
            status.pool_size
        ));
    }
    lines
}

/// The oldest failing queue, the number of the others, and the entries of the filter that no worker has.
pub(crate) fn blockers(observed: &ObservedConsumer) -> Vec<String> {
    let Some(causes) = &observed.consumer.causes else {
        return Vec::new();
    };
    let status = observed.status();
    let mut lines = Vec::new();
    if let Some(queue) = &causes.oldest_failing {
        lines.push(format!("failing at {}", failure(queue)));
    }
    if status.failing > 1 {
        let others = count(u64::from(status.failing - 1), "failing queue");
        lines.push(format!("{others} not shown"));
    }
    if let Some(unserved) = &causes.unserved {
        lines.push(format!("no worker has {}", entries(unserved)));
    }
    if status.unserved_queues > 0 {
        let queues = count(status.unserved_queues.into(), "queue");
        lines.push(format!("{queues} outside the filters of all workers"));
    }
    lines
}

/// The lease that has run longest, such as `operation 7 of users/1 by worker a for 3 minutes`.
pub(crate) fn longest_lease(observed: &ObservedConsumer) -> Option<String> {
    observed.longest_lease().map(|(queue, age)| lease(queue, age))
}

/// The oldest postponed and the oldest delayed queue, such as `postponed at operation 7 of users/1; the next attempt is at TIME, in 3 minutes`.
pub(crate) fn requested_waits(observed: &ObservedConsumer) -> Vec<String> {
    let Some(causes) = &observed.consumer.causes else {
        return Vec::new();
    };
    let describe = |state: &str, queue: Option<&Queue>| {
        let queue = queue?;
        let next = next_attempt(observed, queue.next_attempt_time_micros)?;
        Some(format!(
            "{state} at {}{next}",
            queue_words::operation(queue, escaped)
        ))
    };
    let postponed = describe("postponed", causes.oldest_postponed.as_ref());
    let delayed = describe("delayed", causes.oldest_delayed.as_ref());
    postponed.into_iter().chain(delayed).collect()
}

/// The end of a sentence about a waiting queue.
pub(crate) fn next_attempt(observed: &ObservedConsumer, time_micros: u64) -> Option<String> {
    let time = attributes::time(time_micros)?;
    let left = observed.time_until(time_micros)?;
    Some(format!("; the next attempt is at {time}, in {left}"))
}

/// A queue that has failed, such as `operation 7 of users/1 after 2 attempts: no such user`.
pub(crate) fn failure(queue: &Queue) -> String {
    let mut line = queue_words::attempted_operation(queue, escaped);
    if !queue.waits_for.is_empty() {
        line += &format!(", waits for worker {}", escaped(&queue.waits_for));
    }
    if !queue.error.is_empty() {
        line += &format!(": {}", escaped(&queue.error));
    }
    line
}

/// The entries of a filter, such as `subject a, prefix b/`.
pub(crate) fn entries(filter: &ConsumerFilter) -> String {
    let entries: Vec<String> = queue_words::filter_entries(filter, escaped).collect();
    entries.join(", ")
}

fn lease(queue: &Queue, age_milliseconds: u64) -> String {
    let mut line = queue_words::operation(queue, escaped);
    if !queue.worker.is_empty() {
        line += &format!(" by worker {}", escaped(&queue.worker));
    }
    format!("{line} for {}", words::time(age_milliseconds))
}

fn escaped(text: &str) -> String {
    printable(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{Consumer, ConsumerCauses, ConsumerSettings};

    use super::*;

    #[test]
    fn postponements_and_delayed_nacks_show_their_next_attempts() {
        let waiting = |index, minutes: u64| Queue {
            index,
            next_attempt_time_micros: minutes * 60_000_000,
            ..Queue::default()
        };
        let mut observed = crate::diagnosis::consumers::observed(Consumer {
            causes: Some(ConsumerCauses {
                oldest_postponed: Some(waiting(7, 240)),
                oldest_delayed: Some(waiting(8, 10)),
                ..ConsumerCauses::default()
            }),
            ..Consumer::default()
        });
        observed.time_micros = 1_000_000;
        assert_eq!(
            requested_waits(&observed),
            [
                "postponed at operation 7; the next attempt is at 1970-01-01T04:00:00.000000Z, in 4 hours",
                "delayed at operation 8; the next attempt is at 1970-01-01T00:10:00.000000Z, in 10 minutes"
            ]
        );
    }

    #[test]
    fn a_lease_is_a_cause_only_once_health_finds_it_long() {
        let leased = Queue {
            subject: "a\n".into(),
            index: 7,
            worker: "w".into(),
            leased_since_micros: 1_000_000,
            ..Queue::default()
        };
        let consumer = Consumer {
            settings: Some(ConsumerSettings {
                lease_timeout_milliseconds: Some(30_000),
                ..ConsumerSettings::default()
            }),
            causes: Some(ConsumerCauses {
                longest_leased: Some(leased),
                ..ConsumerCauses::default()
            }),
            ..Consumer::default()
        };
        let mut observed = crate::diagnosis::consumers::observed(consumer);
        for early in [0, 31_000_000, 91_000_000] {
            observed.time_micros = early;
            assert_eq!(lines(&observed), [""; 0]);
        }
        observed.time_micros = 101_000_000;
        assert_eq!(
            lines(&observed),
            [r"leased at operation 7 of a\x0A by worker w for 100 seconds"]
        );
    }
}
