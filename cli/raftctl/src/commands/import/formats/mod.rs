//! Recognizes the format of a record, and reads its events. Pure.

mod cloud_events;
mod event;
mod jetstream;
mod kurrentdb;
mod message_db;
mod order;
mod pages;
mod python_bytes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use serde::Serialize;

use super::ImportArgs;
use crate::operation::{
    json_fields::JsonFields,
    json_line::{self, ParsedOperationJsonLine},
    omitted_schedules,
};
pub(super) use event::ImportSourceEvent;
use jetstream::NatsDumpEndChecker;
use kurrentdb::KurrentFeedChecker;
pub(super) use kurrentdb::{DeletedEventCollector, DeletedEvents, KurrentStreamDeletion};
pub(super) use order::{EarlierStreamEvents, ImportStreamOrderChecker, ImportStreamStart};
use pages::HttpPageChecker;

/// An operation cannot be empty. `POST /v1/cloudevents` stores the same text.
const NO_DATA: &str = "null";

/// An error that is not that of one line. Its text names the way on.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ImportRefusal(pub(super) String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ImportFormat {
    Raftlog,
    #[value(aliases = ["kurrent", "eventstoredb"])]
    Kurrentdb,
    #[value(alias = "messagedb")]
    MessageDb,
    #[value(alias = "nats")]
    Jetstream,
    Cloudevents,
}

impl ImportFormat {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Raftlog => "operations (--format raftlog)",
            Self::Kurrentdb => "an export of KurrentDB (--format kurrentdb)",
            Self::MessageDb => "an export of Message DB (--format message-db)",
            Self::Jetstream => "an export of JetStream, with data in base64 (--format jetstream)",
            Self::Cloudevents => "CloudEvents (--format cloudevents)",
        }
    }
}

/// Notes for the user about the way in which records were read.
#[derive(Debug, Default, Serialize)]
pub(super) struct ImportInputNotes {
    pub(super) formats: BTreeSet<ImportFormat>,
    pub(super) ignored_fields: BTreeSet<String>,
    /// The number of events of other stores that have no subject.
    pub(super) without_subject: u64,
    /// The number of those that have no data.
    pub(super) without_data: u64,
    /// Some events came with the time of a link instead of their own.
    #[serde(skip)]
    pub(super) has_link_times: bool,
}

impl ImportInputNotes {
    fn ignore(&mut self, rest: JsonFields<'_>) {
        self.ignored_fields.extend(rest.into_rest().map(|(name, _)| name));
    }
}

pub(super) struct ImportRecordDecoder {
    chosen: Option<ImportFormat>,
    previous: Option<ImportFormat>,
    skips_schedules: bool,
    feeds: KurrentFeedChecker,
    pages: HttpPageChecker,
    dumps: NatsDumpEndChecker,
}

impl ImportRecordDecoder {
    pub(super) fn new(arguments: &ImportArgs) -> Self {
        Self {
            chosen: arguments.format,
            previous: None,
            skips_schedules: arguments.skip_schedules,
            feeds: KurrentFeedChecker::new(arguments),
            pages: HttpPageChecker::new(arguments.allow_gaps),
            dumps: NatsDumpEndChecker::new(arguments.allow_gaps),
        }
    }

    /// Fails if the input has ended too early.
    pub(super) fn finish(&self) -> Result<()> {
        self.feeds.finish()?;
        self.pages.finish()?;
        self.dumps.finish()
    }

    pub(super) fn decode(
        &mut self,
        record: &[u8],
        notes: &mut ImportInputNotes,
    ) -> Result<Vec<ImportSourceEvent>> {
        let Some(json) = json_line::json_of(record) else {
            return Ok(Vec::new());
        };
        let fields = JsonFields::parse(json)?;
        let format = self.chosen.unwrap_or_else(|| self.recognize(&fields));
        let is_first_guess = self.chosen.is_none() && self.previous.is_none();
        ensure!(
            !(is_first_guess && format == ImportFormat::Jetstream && jetstream::is_ambiguous(&fields)),
            "`data` may be text, or base64 from JetStream: give --format raftlog or --format jetstream"
        );
        self.previous = Some(format);
        notes.formats.insert(format);
        let events = match format {
            ImportFormat::Raftlog => {
                let content = ParsedOperationJsonLine::for_import(fields)?;
                ensure!(
                    content.omits_schedules.is_empty() || self.skips_schedules,
                    ImportRefusal(format!(
                        "the export lacks the schedules of its subjects, and some may be pending: {}, or give --skip-schedules",
                        omitted_schedules::advice(&content.omits_schedules)
                    ))
                );
                self.pages.add(&content)?;
                notes.ignored_fields.extend(content.ignored_fields);
                return Ok(content
                    .operations
                    .into_iter()
                    .map(ImportSourceEvent::from)
                    .collect());
            }
            ImportFormat::Kurrentdb => kurrentdb::read(fields, &mut self.feeds, notes),
            ImportFormat::MessageDb => message_db::read(fields, notes).map(|event| vec![event]),
            ImportFormat::Jetstream => {
                jetstream::read(fields, &mut self.dumps, notes).map(|event| vec![event])
            }
            ImportFormat::Cloudevents => cloud_events::read(fields, json, notes).map(|event| vec![event]),
        };
        let mut events = events.with_context(|| format!("read as {}", format.description()))?;
        for event in events
            .iter_mut()
            .filter(|event| !event.is_internal && !event.printed.erased)
        {
            ensure!(
                !event.printed.subject.starts_with('$'),
                "its subject begins with `$`, which is reserved here, so it needs another"
            );
            notes.without_subject += u64::from(event.printed.subject.is_empty());
            if event.printed.data.is_empty() {
                event.printed.data = NO_DATA.into();
                notes.without_data += 1;
            }
        }
        Ok(events)
    }

    /// A record without clear signs has the format of the previous one, so that a missing field is an error.
    fn recognize(&self, fields: &JsonFields<'_>) -> ImportFormat {
        let has_subject = fields.has("subject");
        if fields.object("headers").is_some() {
            ImportFormat::Raftlog
        } else if fields.has("specversion") {
            ImportFormat::Cloudevents
        } else if !has_subject && kurrentdb::is_recognized(fields) {
            ImportFormat::Kurrentdb
        } else if !has_subject && fields.has("stream_name") {
            ImportFormat::MessageDb
        } else if jetstream::is_recognized(fields)
            || (self.previous != Some(ImportFormat::Raftlog) && jetstream::is_likely(fields))
        {
            ImportFormat::Jetstream
        } else {
            self.previous.unwrap_or(ImportFormat::Raftlog)
        }
    }
}
