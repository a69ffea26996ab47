//! Checks that the pages of a read over HTTP follow each other, up to the last. Pure.

use anyhow::{Result, bail, ensure};

use super::ImportRefusal;
use crate::operation::json_line::ParsedOperationJsonLine;

const ADVICE: &str = "read on from there until `next` is null, or give --allow-gaps";

pub(super) struct HttpPageChecker {
    allows_gaps: bool,
    /// The `next` of the latest page, which is the index of the first operation that did not fit.
    awaited: Option<u64>,
}

impl HttpPageChecker {
    pub(super) fn new(allows_gaps: bool) -> Self {
        Self {
            allows_gaps,
            awaited: None,
        }
    }

    /// Takes the next record, which need not be a page.
    pub(super) fn add(&mut self, record: &ParsedOperationJsonLine) -> Result<()> {
        let first = record.operations.first().and_then(|first| first.index);
        if first.is_none() && !record.is_page {
            return Ok(());
        }
        let awaited = std::mem::replace(&mut self.awaited, record.next_index);
        if let Some((first, awaited)) = first.zip(awaited) {
            ensure!(
                first <= awaited || self.allows_gaps,
                ImportRefusal(format!(
                    "index {first} follows a page whose `next` is {awaited}, so a page is missing or out of order: {ADVICE}"
                ))
            );
        }
        Ok(())
    }

    pub(super) fn finish(&self) -> Result<()> {
        match self.awaited.filter(|_| !self.allows_gaps) {
            Some(awaited) => bail!("the input ends with a page whose `next` is {awaited}: {ADVICE}"),
            None => Ok(()),
        }
    }
}
