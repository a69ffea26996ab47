//! The options of `submit` that need `Append`: subject, headers, condition, idempotency key and atomicity.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::{Args, builder::NonEmptyStringValueParser};
use raftlog_client::{Append, NewOperation};
use raftlog_model::attributes::resembles_prefix;

use crate::{
    settings::flags::header,
    terminal::{failure::CliError, text},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(super) struct AppendFlags {
    /// What the operations are about, such as orders/42: up to 256 bytes
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    pub(super) subject: Option<String>,
    /// Header of the operations; can be repeated. A name consists of a-z, 0-9 and -
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
    /// Append only if the subject has no operation above INDEX, and otherwise exit with 5; 0 means that it was never used.
    /// `watch --searched-through` prints the index
    #[arg(long, value_name = "INDEX", requires = "subject")]
    unchanged_since: Option<u64>,
    /// Append once for this key: a repeated command prints the index of the first. Keys are remembered for at most 24 hours
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key: Option<String>,
    /// Append all operations with consecutive indexes, or none: up to 1,024 with 1 MiB in all. With several operations,
    /// --unchanged-since and --idempotency-key need it
    #[arg(long)]
    atomic: bool,
}

impl AppendFlags {
    /// Whether none is given, so that the operations need no `Append`.
    pub(super) fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// Whether all operations form one submission.
    pub(super) fn is_single(&self) -> bool {
        self.atomic || self.unchanged_since.is_some() || self.idempotency_key.is_some()
    }

    /// Checks the options for this number of operations.
    pub(super) fn check(&self, operations: usize) -> Result<(), CliError> {
        if operations > 1 && self.is_single() && !self.atomic {
            return Err(CliError::usage(
                "--unchanged-since and --idempotency-key apply to one submission: add --atomic to append several operations as one",
            ));
        }
        if self.headers().len() < self.headers.len() {
            return Err(CliError::usage("a --header is given twice: give each name once"));
        }
        Ok(())
    }

    /// Warns of a condition that seems to be meant for a prefix.
    pub(super) fn warn_of_prefix(&self) {
        if let Some(subject) = &self.subject
            && self.unchanged_since.is_some()
            && resembles_prefix(subject)
        {
            eprintln!(
                "raftctl: the condition on {} guards only that exact subject, and no prefix or pattern: let all writers that may conflict \
                 append to one subject",
                text::printable(subject.as_bytes())
            );
        }
    }

    pub(super) fn headers(&self) -> BTreeMap<String, String> {
        self.headers.iter().cloned().collect()
    }

    /// The bytes that subject and headers add to each operation.
    pub(super) fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        self.subject.as_ref().map_or(0, String::len) + headers.sum::<usize>()
    }

    /// The submission of these operations.
    pub(super) fn append(&self, operations: impl IntoIterator<Item = Bytes>) -> Append {
        let subject = self.subject.as_deref().unwrap_or_default();
        let mut append = Append::new(operations.into_iter().map(|data| {
            let operation = NewOperation::new(data).subject(subject);
            self.headers.iter().fold(operation, |operation, (name, value)| {
                operation.header(name, value)
            })
        }));
        if let Some(index) = self.unchanged_since {
            append = append.unchanged_since(subject, index);
        }
        if let Some(key) = &self.idempotency_key {
            append = append.idempotency_key(key);
        }
        append
    }
}
