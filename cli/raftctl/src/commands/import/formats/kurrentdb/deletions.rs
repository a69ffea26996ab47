//! The events that KurrentDB has deleted. A read of `$all` has them until a scavenge, and only system events elsewhere in it say so. Pure.

use std::collections::HashMap;

use anyhow::{Context as _, Result};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::super::{
    ImportSourceEvent,
    order::{EarlierStreamEvents, check_stream_count},
};
use crate::{operation::json_fields::JsonFields, settings::flags};

/// The `$tb` of a stream that is deleted as a whole: the highest number of 64 bits, or in old versions of 32.
const WHOLE_STREAM_MIN: u64 = i32::MAX as u64;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// A tombstone, or a version of a stream's metadata.
#[derive(Clone, Copy, Debug, Default)]
struct KurrentStreamLimits {
    /// The highest version counts.
    version: u64,
    truncate_before: u64,
    max_count: Option<u64>,
    max_age_seconds: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct KurrentStreamDeletion {
    stream: String,
    limits: KurrentStreamLimits,
}

impl KurrentStreamDeletion {
    pub(super) fn tombstone(stream: &str) -> Self {
        let limits = KurrentStreamLimits {
            version: u64::MAX,
            truncate_before: u64::MAX,
            ..KurrentStreamLimits::default()
        };
        Self {
            stream: stream.to_owned(),
            limits,
        }
    }

    /// KurrentDB takes metadata that are no JSON object for empty ones.
    pub(super) fn metadata(stream: &str, version: u64, json: &[u8]) -> Self {
        let fields = JsonFields::parse(json).ok();
        let limit = |name: &str| fields.as_ref()?.number(name).filter(|limit| *limit > 0);
        let limits = KurrentStreamLimits {
            version,
            truncate_before: limit("$tb").unwrap_or(0),
            max_count: limit("$maxCount"),
            max_age_seconds: limit("$maxAge"),
        };
        Self {
            stream: stream.to_owned(),
            limits,
        }
    }

    pub(crate) fn may_delete(&self) -> bool {
        let limits = self.limits;
        limits.truncate_before > 0 || limits.max_count.or(limits.max_age_seconds).is_some()
    }
}

#[derive(Default)]
pub(crate) struct DeletedEventCollector {
    /// With the key of the stream in `last_numbers`.
    limits: HashMap<u128, (KurrentStreamLimits, u64)>,
    last_numbers: HashMap<u64, u64>,
}

impl DeletedEventCollector {
    pub(crate) fn add(&mut self, event: &ImportSourceEvent) -> Result<()> {
        if let Some(KurrentStreamDeletion { stream, limits }) = &event.deletion {
            let new = (*limits, xxh3_64(stream.as_bytes()));
            let known = self.limits.entry(xxh3_128(stream.as_bytes())).or_insert(new);
            if limits.version >= known.0.version {
                *known = new;
            }
        } else if let Some(position) = event.position {
            let stream = event.printed.subject.as_bytes();
            let last = self
                .last_numbers
                .entry(xxh3_64(stream))
                .or_insert(position.number);
            if position.number > *last {
                *last = position.number;
                // An append opens a deleted stream again. The metadata that say so follow it.
                if let Some((limits, _)) = self.limits.get_mut(&xxh3_128(stream))
                    && limits.truncate_before >= WHOLE_STREAM_MIN
                    && limits.version != u64::MAX
                {
                    limits.truncate_before = position.number;
                }
            }
        }
        check_stream_count(self.limits.len().max(self.last_numbers.len()))
    }

    pub(crate) fn finish(self, now_micros: u64) -> DeletedEvents {
        let first_kept = |(stream, (limits, key)): (u128, (KurrentStreamLimits, u64))| {
            let count = self
                .last_numbers
                .get(&key)
                .map_or(0, |last| last.saturating_add(1));
            let by_count = limits.max_count.map_or(0, |kept| count.saturating_sub(kept));
            let age = limits.max_age_seconds.unwrap_or(u64::MAX);
            let first = FirstKeptEvent {
                number: limits.truncate_before.max(by_count),
                time_micros: now_micros.saturating_sub(age.saturating_mul(MICROS_PER_SECOND)),
            };
            (first != FirstKeptEvent::default()).then_some((stream, first))
        };
        DeletedEvents(self.limits.into_iter().filter_map(first_kept).collect())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct FirstKeptEvent {
    number: u64,
    time_micros: u64,
}

/// By the hash of the stream's name.
#[derive(Debug, Default)]
pub(crate) struct DeletedEvents(HashMap<u128, FirstKeptEvent>);

impl DeletedEvents {
    /// Returns whether the event is deleted. Otherwise it notes there if earlier ones are.
    pub(crate) fn apply(&self, event: &mut ImportSourceEvent) -> Result<bool> {
        let Some(first) = self.0.get(&xxh3_128(event.printed.subject.as_bytes())) else {
            return Ok(false);
        };
        if first.number >= WHOLE_STREAM_MIN || event.deletion.is_some() {
            return Ok(true);
        }
        if event.is_internal && event.position.is_none() {
            return Ok(false);
        }
        let position = event.position.as_mut();
        let position = position.context("a part of its stream is deleted, so the event needs its number")?;
        let time = event.printed.time.as_deref().and_then(flags::time);
        if position.number <= first.number || first.time_micros > 0 {
            position.earlier = position.earlier.map(|_| EarlierStreamEvents::Deleted);
        }
        Ok(
            position.number < first.number
                || time.is_some_and(|time| time.start_micros() < first.time_micros),
        )
    }
}
