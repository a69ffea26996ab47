//! The flags with which `consumer add` and `deliver` declare a consumer.

use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, ValueEnum};
use raftlog_client::Error;
use raftlog_proto::{
    reason,
    v1::{
        ConsumerFilter, ConsumerOrder, ConsumerSettings, ConsumerStart, DeclareConsumerRequest,
        consumer_start::At,
    },
};

use crate::{
    failure::Failure,
    flags::{self, duration},
};

pub(crate) const STARTS: &str = "first|new|INDEX|TIME";

#[derive(Clone, Debug, Args)]
pub(crate) struct DeclarationFlags {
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
    /// Allow other subjects or prefixes than the consumer has. They apply from its position on, and queues outside them are removed
    #[arg(long)]
    update: bool,
    /// What is delivered in order; cannot be changed [default: subject]
    #[arg(long, value_enum, value_name = "ORDER")]
    order: Option<Order>,
    /// Time after which a lease expires unless its worker extends it; 1s to 1h [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lease_timeout: Option<Duration>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// Each subject is a queue
    Subject,
    /// All operations are one queue
    Log,
}

impl DeclarationFlags {
    /// The declaration with these flags, and with the `other` settings, for which each command has its own.
    pub(crate) fn request(&self, other: ConsumerSettings) -> DeclareConsumerRequest {
        let filter = ConsumerFilter {
            subjects: self.subjects.clone(),
            prefixes: self.prefixes.clone(),
        };
        let order = match self.order {
            None => ConsumerOrder::Unspecified,
            Some(Order::Subject) => ConsumerOrder::Subject,
            Some(Order::Log) => ConsumerOrder::Log,
        };
        DeclareConsumerRequest {
            name: self.name.clone(),
            settings: Some(ConsumerSettings {
                filter: (self.all_subjects || filter != ConsumerFilter::default()).then_some(filter),
                order: order.into(),
                start: self.start,
                lease_timeout_milliseconds: self.lease_timeout.map(milliseconds),
                ..other
            }),
            update: self.update,
            // Without a name, an update replaces the filter at once.
            worker: String::new(),
        }
    }

    pub(crate) fn warn_of_wildcards(&self) {
        crate::wildcards::warn_in_advance(self.subjects.iter().chain(&self.prefixes));
    }

    /// The error of a declaration, with the flag that may help.
    pub(crate) fn failure(&self, error: Error) -> Failure {
        match &error {
            Error::Refused { reason, .. } if reason == reason::CONSUMER_DIFFERS && !self.update => {
                Failure::from(error)
                    .with_note("--update allows other subjects or prefixes, but no other order")
            }
            _ => error.into(),
        }
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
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
