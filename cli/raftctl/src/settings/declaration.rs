//! The flags with which `consumer add` and `deliver` declare a consumer.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{anyhow, ensure};
use clap::{Args, ValueEnum};
use raftlog_client::Error;
use raftlog_proto::{
    groups::GROUP_DEPTH_MAX,
    rate::OperationRate,
    reason,
    v1::{
        ConsumerFilter, ConsumerOrder, ConsumerPriorities, ConsumerSettings, ConsumerStart, ConsumerTags,
        DeclareConsumerRequest, consumer_start::At,
    },
};

use crate::{
    settings::{
        flags::{self, duration},
        tags::TagFilterFlags,
    },
    terminal::{failure::CliError, text::quote},
};

pub(crate) const STARTS: &str = "first|new|INDEX|TIME";
/// The longest delay that a cluster accepts.
const DELAY_MAX: Duration = Duration::from_hours(400 * 24);

#[derive(Clone, Debug, Args)]
pub(crate) struct ConsumerDeclarationFlags {
    /// Name of the consumer: 1 to 128 of a-z, 0-9, '.', '_' and '-'
    pub(crate) name: String,
    /// The first operation that a new consumer gets: the oldest that is kept, the next that is committed, an index, or a time in RFC 3339
    #[arg(long, value_name = STARTS, value_parser = start)]
    start: Option<ConsumerStart>,
    /// Operations with this subject; may be repeated, and combined with --prefix
    #[arg(long = "subject", value_name = "SUBJECT", value_parser = flags::subject)]
    subjects: Vec<String>,
    /// Operations whose subject begins with this; may be repeated
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = flags::subject)]
    prefixes: Vec<String>,
    /// All operations whose subject does not begin with $, which is the default of a new consumer
    #[arg(long, conflicts_with_all = ["subjects", "prefixes"])]
    all_subjects: bool,
    #[command(flatten)]
    tags: TagFilterFlags,
    /// Allow a shorter delay, and other subjects or prefixes than the consumer has. They apply from its position on, and queues outside
    /// them are removed
    #[arg(long)]
    update: bool,
    /// What is delivered in order; cannot be changed [default: subject]
    #[arg(long, value_enum, value_name = "ORDER")]
    order: Option<ConsumerOrderFlag>,
    /// Time after which a lease expires unless its worker extends it; 1s to 1h [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lease_timeout: Option<Duration>,
    /// Deliver no operation before its time plus this delay, such as 30m or 7d; up to 400d [default: that of the consumer, at first 0s]
    #[arg(long = "delay", value_name = "DURATION", value_parser = delay_milliseconds)]
    delay_milliseconds: Option<u64>,
    /// Leases that run at a time, for all workers together; 0 for no limit [default: that of the consumer, at first 0]
    #[arg(long, value_name = "N", value_parser = max_leases, allow_negative_numbers = true)]
    max_leases: Option<u32>,
    /// Operations that all workers together get, retries included, such as 100/s, 30/m or 1000/h; 0/s for no limit [default: that of the
    /// consumer, at first 0/s]
    #[arg(long, value_name = "RATE", allow_hyphen_values = true)]
    max_rate: Option<OperationRate>,
    /// Subjects with the same first N segments, each ending in /, are a group, and groups take turns; up to 8, or 0 for the order of the
    /// log. Only 0 can be changed [default: that of the consumer, at first 0]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=i64::from(GROUP_DEPTH_MAX)), allow_negative_numbers = true)]
    group_depth: Option<u32>,
    /// Priority of the groups that begin with PREFIX, such as jobs/urgent/=1; higher ones go first, and other groups have 0. May be
    /// repeated, and replaces all earlier priorities [default: those of the consumer, at first none]
    #[arg(long = "priority", value_name = "PREFIX=N", value_parser = priority)]
    priorities: Vec<(String, i32)>,
    /// Remove all priorities
    #[arg(long, conflicts_with = "priorities")]
    no_priorities: bool,
    /// Leases of one group that run at a time, for all workers together; 0 for no limit [default: that of the consumer, at first 0]
    #[arg(long, value_name = "N", value_parser = max_leases, allow_negative_numbers = true)]
    max_leases_per_group: Option<u32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ConsumerOrderFlag {
    /// Each subject is a queue
    Subject,
    /// All operations are one queue
    Log,
}

impl ConsumerDeclarationFlags {
    /// The declaration with these flags, and with the `other` settings, for which each command has its own.
    pub(crate) fn request(&self, other: ConsumerSettings) -> Result<DeclareConsumerRequest, CliError> {
        let filter = ConsumerFilter {
            subjects: self.subjects.clone(),
            prefixes: self.prefixes.clone(),
        };
        let order = match self.order {
            None => ConsumerOrder::Unspecified,
            Some(ConsumerOrderFlag::Subject) => ConsumerOrder::Subject,
            Some(ConsumerOrderFlag::Log) => ConsumerOrder::Log,
        };
        let alternatives = self.tags.alternatives().iter().map(|set| set.as_str().to_owned());
        let tags = ConsumerTags {
            alternatives: alternatives.collect(),
        };
        Ok(DeclareConsumerRequest {
            name: self.name.clone(),
            settings: Some(ConsumerSettings {
                filter: (self.all_subjects || filter != ConsumerFilter::default()).then_some(filter),
                tags: (!self.tags.is_empty()).then_some(tags),
                order: order.into(),
                start: self.start,
                lease_timeout_milliseconds: self.lease_timeout.map(milliseconds),
                delay_milliseconds: self.delay_milliseconds,
                max_leases: self.max_leases,
                max_rate: self.max_rate.map(|rate| rate.to_string()),
                group_depth: self.group_depth,
                priorities: self.priorities()?,
                max_leases_per_group: self.max_leases_per_group,
                ..other
            }),
            update: self.update,
            // Without a name, an update replaces the filter at once.
            worker: String::new(),
            // The SDK moves the name here if there are tags or groups.
            guarded_name: String::new(),
        })
    }

    /// `None` if the consumer is to keep its priorities.
    fn priorities(&self) -> Result<Option<ConsumerPriorities>, CliError> {
        let mut by_prefix = BTreeMap::new();
        for (prefix, priority) in &self.priorities {
            if by_prefix.insert(prefix.clone(), *priority).is_some() {
                return Err(CliError::usage(format!(
                    "--priority is given twice for {}: give each prefix once",
                    quote(prefix.as_bytes())
                )));
            }
        }
        Ok((self.no_priorities || !by_prefix.is_empty()).then_some(ConsumerPriorities { by_prefix }))
    }

    pub(crate) fn warn_of_wildcards(&self) {
        crate::terminal::wildcards::warn_in_advance(self.subjects.iter().chain(&self.prefixes));
    }

    /// The error of a declaration, with the flag that may help.
    pub(crate) fn failure(&self, error: Error) -> CliError {
        match &error {
            Error::Refused { reason, .. } if reason == reason::CONSUMER_DIFFERS && !self.update => {
                CliError::from(error).with_note(
                    "--update allows other subjects or prefixes and a shorter delay, but no other order, tags or group depth",
                )
            }
            _ => error.into(),
        }
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Rounds up, so that no operation comes early.
fn delay_milliseconds(text: &str) -> anyhow::Result<u64> {
    let delay = humantime::parse_duration(text).map_err(|error| anyhow!("{error}; for example 30m or 7d"))?;
    ensure!(delay <= DELAY_MAX, "must be at most 400d");
    let whole = milliseconds(delay);
    Ok(whole + u64::from(Duration::from_millis(whole) < delay))
}

/// Zero removes the limit, so no other value may be rounded to it.
pub(crate) fn consumer_attempt_timeout(text: &str) -> anyhow::Result<Duration> {
    if humantime::parse_duration(text).is_ok_and(|timeout| timeout.is_zero()) {
        return Ok(Duration::ZERO);
    }
    let timeout = duration(text)?;
    ensure!(
        milliseconds(timeout) > 0,
        "must be at least 1ms, or 0s for no limit"
    );
    Ok(timeout)
}

fn max_leases(text: &str) -> anyhow::Result<u32> {
    text.parse().map_err(|_| {
        anyhow!(
            "must be a whole number up to {}, such as 10, or 0 for no limit",
            u32::MAX
        )
    })
}

/// A prefix may contain `=`, and a number cannot.
fn priority(text: &str) -> anyhow::Result<(String, i32)> {
    let parts = text.rsplit_once('=');
    let parts = parts.and_then(|(prefix, priority)| Some((prefix, priority.parse().ok()?)));
    let (prefix, priority) =
        parts.ok_or_else(|| anyhow!("must be a prefix, = and a whole number, such as jobs/urgent/=1"))?;
    Ok((flags::subject(prefix)?, priority))
}

pub(crate) fn start(text: &str) -> anyhow::Result<ConsumerStart> {
    let at = match text {
        "first" => Some(At::First(true)),
        "new" => Some(At::New(true)),
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok().map(At::Index),
        _ => flags::time(text).map(|time| At::TimeMicros(time.start_micros())),
    };
    at.map(|at| ConsumerStart { at: Some(at) })
        .ok_or_else(|| anyhow!("must be first, new, an index, or a time such as 2026-01-31T12:00:00Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_has_up_to_400_days_and_is_rounded_up() {
        for (text, expected) in [
            ("0s", Some(0)),
            ("1ns", Some(1)),
            ("1001us", Some(2)),
            ("1h30m", Some(5_400_000)),
            ("400d", Some(34_560_000_000)),
            ("400d 1ns", None),
            ("30", None),
            ("-1s", None),
            ("", None),
        ] {
            assert_eq!(delay_milliseconds(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn start_is_a_word_an_index_or_a_time() {
        for (text, expected) in [
            ("first", Some(At::First(true))),
            ("new", Some(At::New(true))),
            ("7", Some(At::Index(7))),
            ("1970-01-01T02:00:01.5+02:00", Some(At::TimeMicros(1_500_000))),
            ("1969-12-31T00:00:00Z", Some(At::TimeMicros(0))),
            ("1970-01-01T00:00:00.0000071Z", Some(At::TimeMicros(8))),
            (
                "9999-12-31T00:00:00Z",
                Some(At::TimeMicros(253_402_214_400_000_000)),
            ),
            ("99999999999999999999", None),
            ("-1", None),
            ("last", None),
            ("", None),
        ] {
            assert_eq!(start(text).ok().and_then(|start| start.at), expected, "{text}");
        }
    }
}
