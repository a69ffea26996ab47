//! Checks that an export has each stream from its oldest event on. Feeds, and queries without `ORDER BY`, do not.

use std::{collections::HashMap, hash::BuildHasher as _};

use anyhow::{Result, bail, ensure};

use super::ImportSourceEvent;
use crate::{operation::json_fields::JsonFields, terminal::text};

/// This many streams take about 530 MiB.
const STREAMS_MAX: usize = 14_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct ImportStreamPosition {
    field: &'static str,
    number: u64,
}

impl ImportStreamPosition {
    /// JavaScript writes a large number as a string.
    pub(super) fn of(fields: &JsonFields<'_>, field: &'static str) -> Option<Self> {
        let number = fields.get(field)?.get().trim_matches('"').parse().ok()?;
        Some(Self { field, number })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("`{field}` {number} of {stream} follows {previous}: export each event once, and the oldest first")]
pub(crate) struct ImportStreamOrderError {
    field: &'static str,
    number: u64,
    stream: String,
    previous: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ImportStreamLastEvent {
    number: u64,
    content_hash: u64,
    /// It was not read through a link.
    is_direct: bool,
}

/// The last event for the hash of each stream's name.
#[derive(Default)]
pub(super) struct ImportStreamOrderChecker(HashMap<u64, ImportStreamLastEvent>);

impl ImportStreamOrderChecker {
    /// Marks a link to an earlier event of the input as internal.
    pub(super) fn check(&mut self, event: &mut ImportSourceEvent) -> Result<()> {
        let Some(ImportStreamPosition { field, number }) = event.position else {
            return Ok(());
        };
        let printed = &event.printed;
        let stream = self.0.hasher().hash_one(&printed.subject);
        let content_hash = self.0.hasher().hash_one((&printed.headers, &printed.data));
        let this = ImportStreamLastEvent {
            number,
            content_hash,
            is_direct: !event.is_linked,
        };
        match self.0.get(&stream) {
            Some(last) if event.is_linked && number <= last.number && last.is_direct => {
                event.is_internal = true;
            }
            Some(last) if number < last.number || *last == this => bail!(ImportStreamOrderError {
                field,
                number,
                stream: text::quote(printed.subject.as_bytes()),
                previous: last.number,
            }),
            _ => {
                self.0.insert(stream, this);
            }
        }
        ensure!(
            self.0.len() <= STREAMS_MAX,
            "an input has at most {STREAMS_MAX} streams, so split it here"
        );
        Ok(())
    }
}
