//! The options of `submit` that need `Append`: subject, tags, headers, condition, idempotency key and atomicity.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use raftlog_client::{Append, Filter, NewOperation};
use raftlog_model::attributes::{TagSet, resembles_prefix};

use crate::{
    settings::{
        flags::{header, subject},
        tags::TagFlags,
    },
    terminal::{failure::CliError, text},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
#[command(group(ArgGroup::new("guarded").multiple(true)))]
pub(super) struct AppendFlags {
    /// What the operations are about, such as orders/42: up to 256 bytes
    #[arg(long, value_name = "SUBJECT", group = "guarded", value_parser = NonEmptyStringValueParser::new())]
    pub(super) subject: Option<String>,
    #[command(flatten)]
    pub(super) tags: TagFlags,
    /// Header of the operations; can be repeated. A name consists of a-z, 0-9 and -
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
    /// Append only if the subject has no operation above INDEX, and otherwise exit with 5; 0 means that it was never used.
    /// `watch --searched-through` prints the index. The other --unchanged flags name a filter in place of the subject
    #[arg(long, value_name = "INDEX", requires = "guarded")]
    unchanged_since: Option<u64>,
    #[command(flatten)]
    guarded: GuardedFilterFlags,
    /// Append once for this key: a repeated command prints the index of the first. Keys are remembered for at most 24 hours
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key: Option<String>,
    /// Append all operations with consecutive indexes, or none: up to 1,024 with 1 MiB in all. With several operations,
    /// --unchanged-since and --idempotency-key need it
    #[arg(long)]
    atomic: bool,
}

/// The filter of a condition, with the meaning that it has in `watch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
#[expect(clippy::struct_field_names, reason = "they are the names of the flags")]
struct GuardedFilterFlags {
    /// The condition is on the operations that `watch --tags` selects; can be repeated
    #[arg(long, value_name = "TAG,...", group = "guarded", requires = "unchanged_since", value_parser = TagSet::parse)]
    unchanged_tags: Vec<TagSet>,
    /// The condition is on the operations that `watch --subject` selects; can be repeated
    #[arg(long, value_name = "SUBJECT", group = "guarded", requires = "unchanged_since", value_parser = subject)]
    unchanged_subject: Vec<String>,
    /// The condition is on the operations that `watch --prefix` selects; can be repeated
    #[arg(long, value_name = "PREFIX", group = "guarded", requires = "unchanged_since", value_parser = subject)]
    unchanged_prefix: Vec<String>,
    /// The condition is on all operations
    #[arg(long, group = "guarded", requires = "unchanged_since")]
    #[arg(conflicts_with_all = ["unchanged_tags", "unchanged_subject", "unchanged_prefix"])]
    unchanged_all: bool,
}

impl GuardedFilterFlags {
    /// `None` if no flag is given.
    fn filter(&self) -> Option<Filter> {
        let filter = self.unchanged_subject.iter().fold(Filter::new(), Filter::subject);
        let filter = self.unchanged_prefix.iter().fold(filter, Filter::prefix);
        let alternatives = self.unchanged_tags.iter().map(|set| set.tags().iter());
        (*self != Self::default()).then(|| alternatives.fold(filter, Filter::tags))
    }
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
        self.tags.set().map(drop)
    }

    /// Warns of a condition that seems to be meant for a prefix.
    pub(super) fn warn_of_prefix(&self) {
        let guards_own = self.unchanged_since.is_some() && self.guarded.filter().is_none();
        let own = self.subject.iter().filter(|_| guards_own);
        if let Some(subject) = own
            .chain(&self.guarded.unchanged_subject)
            .find(|it| resembles_prefix(it))
        {
            eprintln!(
                "raftctl: the condition on {} guards only that exact subject, and no prefix or pattern: give --unchanged-prefix for that",
                text::printable(subject.as_bytes())
            );
        }
    }

    pub(super) fn headers(&self) -> BTreeMap<String, String> {
        self.headers.iter().cloned().collect()
    }

    /// The bytes that subject, tags and headers add to each operation.
    pub(super) fn bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        let tags = Vec::from_iter(self.tags.sorted()).join(",");
        self.subject.as_ref().map_or(0, String::len) + tags.len() + headers.sum::<usize>()
    }

    /// The submission of these operations.
    pub(super) fn append(&self, operations: impl IntoIterator<Item = Bytes>) -> Append {
        let subject = self.subject.as_deref().unwrap_or_default();
        let tags = self.tags.sorted();
        let mut append = Append::new(operations.into_iter().map(|data| {
            let operation = NewOperation::new(data).subject(subject).tags(&tags);
            self.headers.iter().fold(operation, |operation, (name, value)| {
                operation.header(name, value)
            })
        }));
        if let Some(index) = self.unchanged_since {
            let filter = self.guarded.filter().unwrap_or_else(|| subject.into());
            append = append.filter_unchanged_since(filter, index);
        }
        if let Some(key) = &self.idempotency_key {
            append = append.idempotency_key(key);
        }
        append
    }
}
