//! Checks that an export has each stream from its oldest event on, and without gaps. Feeds, files in the order of their names, and queries
//! without `ORDER BY` do not.

use std::{collections::HashMap, hash::BuildHasher as _};

use anyhow::{Result, bail, ensure};

use super::{super::ImportArgs, ImportRefusal, ImportSourceEvent};
use crate::{operation::json_fields::JsonFields, terminal::text};

/// This many streams take about 530 MiB.
const STREAMS_MAX: usize = 14_000_000;
/// The names of more files than this are not in the order of their numbers.
const ONE_DIGIT_FILES_MAX: u64 = 9;
const DUMP_ADVICE: &str =
    "concatenate the files in the order of their numbers, oldest first, as `ls | sort -n | xargs cat` does";

pub(super) fn check_stream_count(count: usize) -> Result<()> {
    ensure!(
        count <= STREAMS_MAX,
        "an input has at most {STREAMS_MAX} streams, so split it here"
    );
    Ok(())
}

/// What is known about the events of a stream that come before the first one in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EarlierStreamEvents {
    Deleted,
    Unknown,
    OnOtherPage,
}

/// The first event that the input has of a stream whose numbers have no gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ImportStreamStart {
    pub(crate) number: u64,
    pub(crate) earlier: EarlierStreamEvents,
}

/// The place of an event among those of its subject.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImportStreamPosition {
    field: &'static str,
    pub(super) number: u64,
    /// `None` if the numbers may have gaps.
    pub(super) earlier: Option<EarlierStreamEvents>,
}

impl ImportStreamPosition {
    pub(super) fn of(
        fields: &JsonFields<'_>,
        field: &'static str,
        earlier: Option<EarlierStreamEvents>,
    ) -> Option<Self> {
        Some(Self {
            field,
            number: fields.number(field)?,
            earlier,
        })
    }
}

/// The place of an event among those of all subjects.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImportStorePosition {
    field: &'static str,
    number: u64,
}

impl ImportStorePosition {
    pub(super) fn of(fields: &JsonFields<'_>, field: &'static str) -> Option<Self> {
        let number = fields.number(field)?;
        Some(Self { field, number })
    }
}

/// The place of a message of `nats sub --dump`.
#[derive(Clone, Debug)]
pub(super) enum NatsDumpPosition {
    Delivered(JetStreamDelivery),
    /// Only the name of its file had a number.
    Lost,
}

#[derive(Clone, Debug)]
pub(super) struct JetStreamDelivery {
    pub(super) stream: String,
    pub(super) sequence: u64,
    /// The consumer and its count of deliveries, which has no gaps where the stream has. `None` for a redelivery.
    pub(super) consumer: Option<(String, u64)>,
    /// The number of further messages that the stream had for this consumer.
    pub(super) pending: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ImportStreamLastEvent {
    number: u64,
    content_hash: u64,
    /// It was not read through a link.
    is_direct: bool,
}

pub(crate) struct ImportStreamOrderChecker {
    allows_gaps: bool,
    allows_reordering: bool,
    /// By the hash of the stream's name.
    last_events: HashMap<u64, ImportStreamLastEvent>,
    last_deliveries: HashMap<String, JetStreamDelivery>,
    last_store_position: u64,
    lost_positions: u64,
}

impl ImportStreamOrderChecker {
    pub(crate) fn new(arguments: &ImportArgs) -> Self {
        Self {
            allows_gaps: arguments.allow_gaps,
            allows_reordering: arguments.allow_reordering,
            last_events: HashMap::new(),
            last_deliveries: HashMap::new(),
            last_store_position: 0,
            lost_positions: 0,
        }
    }

    /// Marks a link to an earlier event of the input as internal, and gives the first event of a stream its `stream_start`.
    pub(crate) fn check(&mut self, event: &mut ImportSourceEvent) -> Result<()> {
        match &event.dump_position {
            Some(NatsDumpPosition::Delivered(delivery)) => self.check_delivery(delivery.clone())?,
            Some(NatsDumpPosition::Lost) => self.lost_positions += 1,
            None => {}
        }
        ensure!(
            self.lost_positions <= ONE_DIGIT_FILES_MAX || self.allows_reordering,
            ImportRefusal(format!(
                "these messages have no sequence of JetStream in `Reply`, so their order cannot be checked: {DUMP_ADVICE}, and give \
                 --allow-reordering"
            ))
        );
        if let Some(position) = event.position {
            self.check_position(event, position)?;
        }
        if let Some(ImportStorePosition { field, number }) = event.store_position {
            let last = std::mem::replace(&mut self.last_store_position, number);
            ensure!(
                number >= last || self.allows_reordering,
                ImportRefusal(format!(
                    "`{field}` {number} follows {last}, so the events of different subjects would change their order: sort the input by \
                     that field, import the streams of JetStream one by one, or give --allow-reordering"
                ))
            );
        }
        check_stream_count(self.last_events.len() + self.last_deliveries.len())
    }

    fn check_position(
        &mut self,
        event: &mut ImportSourceEvent,
        position: ImportStreamPosition,
    ) -> Result<()> {
        let ImportStreamPosition {
            field,
            number,
            earlier,
        } = position;
        let printed = &event.printed;
        let stream = self.last_events.hasher().hash_one(&printed.subject);
        let this = ImportStreamLastEvent {
            number,
            content_hash: self
                .last_events
                .hasher()
                .hash_one((&printed.headers, &printed.data)),
            is_direct: !event.is_linked,
        };
        let follows = |last: &ImportStreamLastEvent, advice: &str| {
            let stream = text::quote(printed.subject.as_bytes());
            ImportRefusal(format!(
                "`{field}` {number} of {stream} follows {}: {advice}",
                last.number
            ))
        };
        match self.last_events.get(&stream) {
            None => event.stream_start = earlier.map(|earlier| ImportStreamStart { number, earlier }),
            Some(last) if event.is_linked && number <= last.number && last.is_direct => {
                event.is_internal = true;
                return Ok(());
            }
            Some(last) if number < last.number || *last == this => {
                bail!(follows(last, "export each event once, and the oldest first"));
            }
            Some(last) if earlier.is_some() && number - last.number > 1 && !self.allows_gaps => {
                bail!(follows(
                    last,
                    "the events between are missing or out of order, so export them all with the oldest first, or give --allow-gaps"
                ))
            }
            Some(_) => {}
        }
        self.last_events.insert(stream, this);
        Ok(())
    }

    fn check_delivery(&mut self, this: JetStreamDelivery) -> Result<()> {
        if let Some(last) = self.last_deliveries.get(&this.stream) {
            let follows = || {
                let stream = text::quote(this.stream.as_bytes());
                format!(
                    "message {} of the stream {stream} follows {}",
                    this.sequence, last.sequence
                )
            };
            ensure!(
                this.sequence > last.sequence,
                ImportRefusal(format!("{}: {DUMP_ADVICE}, and each once", follows()))
            );
            let lacks_delivery = matches!((&last.consumer, &this.consumer), (Some((earlier, before)), Some((name, count)))
                if earlier == name && count.saturating_sub(*before) > 1);
            ensure!(
                !lacks_delivery || this.sequence - last.sequence == 1 || self.allows_gaps,
                ImportRefusal(format!(
                    "{}, and the dump had others between: {DUMP_ADVICE}, or give --allow-gaps if you have left them out",
                    follows()
                ))
            );
        }
        self.last_deliveries.insert(this.stream.clone(), this);
        Ok(())
    }
}
