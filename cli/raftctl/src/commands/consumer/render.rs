//! Consumers and queues as text for a terminal. Subjects, owners and errors are text of users, and are escaped.

use std::time::Duration;

use raftlog_health::{Finding, ObservedConsumer, words};
use raftlog_proto::v1::{Consumer, ConsumerOrder, ConsumerSettings, Queue, QueueState};

use crate::{consumers, output::table, text::printable};

pub(super) fn consumers(all: &[ObservedConsumer]) -> String {
    let row = |observed: &ObservedConsumer| {
        let status = observed.status();
        vec![
            observed.consumer.name.clone(),
            status
                .pending
                .map_or("?".to_owned(), |pending| pending.to_string()),
            observed.age_milliseconds().map_or("-".to_owned(), words::time),
            status.leased.to_string(),
            status.waiting.to_string(),
            status.parked.to_string(),
            observed.stall().unwrap_or("-").to_owned(),
            observed.last_pull(),
        ]
    };
    let titles = [
        "NAME",
        "PENDING",
        "OLDEST",
        "LEASED",
        "WAITING",
        "PARKED",
        "STALLED",
        "LAST PULL",
    ];
    table(&titles, all.iter().map(row).collect())
}

pub(super) fn queues(all: &[Queue]) -> String {
    let row = |queue: &Queue| {
        let state = match queue.state() {
            QueueState::Ready => "ready",
            QueueState::Leased => "leased",
            QueueState::Waiting => "waiting",
            QueueState::Parked => "parked",
            QueueState::Unspecified => "unknown",
        };
        let error = if queue.out_of_range {
            "OUT_OF_RANGE: no member has this operation".to_owned()
        } else {
            printable(queue.error.as_bytes())
        };
        vec![
            queue.index.to_string(),
            or_dash(&queue.subject),
            state.to_owned(),
            queue.attempts.to_string(),
            error,
        ]
    };
    table(
        &["INDEX", "SUBJECT", "STATE", "ATTEMPTS", "ERROR"],
        all.iter().map(row).collect(),
    )
}

/// The settings, the status, and a paragraph for each finding.
pub(super) fn consumer(observed: &ObservedConsumer) -> String {
    let settings = observed.consumer.settings.clone().unwrap_or_default();
    let duration = |milliseconds| humantime::format_duration(Duration::from_millis(milliseconds)).to_string();
    let order = match settings.order() {
        ConsumerOrder::Log => "log",
        ConsumerOrder::Subject | ConsumerOrder::Unspecified => "subject",
    };
    let backoff_min = settings.backoff_min_milliseconds();
    let backoff_max = settings.backoff_max_milliseconds();
    let attempts = Some(settings.max_attempts()).filter(|attempts| *attempts > 0);
    let facts = [
        ("Name", observed.consumer.name.clone()),
        ("Filter", filter(&settings)),
        ("Order", order.to_owned()),
        ("Lease timeout", duration(settings.lease_timeout_milliseconds())),
        (
            "Backoff",
            format!("{} to {}", duration(backoff_min), duration(backoff_max)),
        ),
        (
            "Max attempts",
            attempts.map_or("no limit".to_owned(), |attempts| attempts.to_string()),
        ),
        ("Owner", or_dash(settings.owner())),
        ("Position", observed.status().position.to_string()),
        ("Status", observed.summary()),
    ];
    let facts = facts.into_iter().map(|(name, value)| (format!("{name}:"), value));
    let parked = consumers::parked_lines(observed)
        .into_iter()
        .map(|line| (String::new(), line));
    let lines: Vec<String> = facts
        .chain(parked)
        .map(|(name, value)| format!("{name:<15}{value}"))
        .collect();
    let mut paragraphs = vec![lines.join("\n")];
    paragraphs.extend(observed.findings().iter().map(Finding::render));
    paragraphs.join("\n\n")
}

/// One line about a consumer after a command.
pub(super) fn changed(event: &str, consumer: &Consumer) -> String {
    let summary = consumers::observed(consumer.clone()).summary();
    format!("Consumer {} {event}: {summary}", consumer.name)
}

fn filter(settings: &ConsumerSettings) -> String {
    let filter = settings.filter.clone().unwrap_or_default();
    let subjects = filter.subjects.iter().map(|subject| ("subject", subject));
    let prefixes = filter.prefixes.iter().map(|prefix| ("prefix", prefix));
    let parts = subjects
        .chain(prefixes)
        .map(|(kind, text)| format!("{kind} {}", printable(text.as_bytes())));
    let parts: Vec<String> = parts.collect();
    if parts.is_empty() {
        "all subjects that do not begin with $".to_owned()
    } else {
        parts.join(", ")
    }
}

fn or_dash(text: &str) -> String {
    if text.is_empty() {
        "-".to_owned()
    } else {
        printable(text.as_bytes())
    }
}
