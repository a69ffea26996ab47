//! The flags for the tags of operations, and for filters by tags.

use std::collections::BTreeSet;

use clap::Args;
use raftlog_model::attributes::{InvalidTags, TagFilter, TagSet};

use crate::terminal::failure::CliError;

/// `--tag`, for commands that append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TagFlags {
    /// Tag of the operation, such as student:7: up to 128 bytes without commas; can be given 32 times
    #[arg(long, value_name = "TAG", value_parser = tag)]
    tag: Vec<String>,
}

impl TagFlags {
    /// The tags in byte order, each once.
    pub(crate) fn sorted(&self) -> BTreeSet<&str> {
        self.tag.iter().map(String::as_str).collect()
    }

    /// The tags, of which there may be none. Fails if there are too many.
    pub(crate) fn set(&self) -> Result<TagSet, CliError> {
        TagSet::new(&self.tag).map_err(|invalid| CliError::usage(format!("--tag: {invalid}")))
    }
}

/// `--tags`, for commands that select. The ID of the argument is `tags`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TagFilterFlags {
    /// Only operations that have all of these tags; repeat it for alternatives. With subjects or prefixes, both have to match
    #[arg(long, value_name = "TAG,...", value_parser = TagSet::parse)]
    tags: Vec<TagSet>,
}

impl TagFilterFlags {
    pub(crate) fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    /// The alternatives as they were given.
    pub(crate) fn alternatives(&self) -> &[TagSet] {
        &self.tags
    }

    /// `None` without the flag. Fails if there are too many alternatives.
    pub(crate) fn filter(&self) -> Result<Option<TagFilter>, CliError> {
        let texts: Vec<&str> = self.tags.iter().map(TagSet::as_str).collect();
        TagFilter::parse(&texts).map_err(|invalid| CliError::usage(format!("--tags: {invalid}")))
    }
}

fn tag(text: &str) -> Result<String, InvalidTags> {
    TagSet::new([text]).map(|_| text.to_owned())
}
