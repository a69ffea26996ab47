//! An operation of the input, with the header that the import adds to it. Pure.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use raftlog_client::NewOperation;
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, HEADERS_BYTES_MAX, HEADERS_MAX, LEGACY_HEADERS_MAX, TagSet, check_subject,
};
use raftlog_proto::OPERATION_BYTES_MAX;
use raftlog_replicate_log::timestamp::UserTimestamp;
use raftlog_time::UnixMicros;
use xxhash_rust::xxh3::Xxh3;

use super::{
    fingerprint::{IMPORT_ID, ImportFingerprint},
    formats::{ImportSourceEvent, ImportStreamStart},
};
use crate::{
    operation::{
        json_fields::quoted,
        json_line::JsonLineOperation,
        original_time::{self, ORIGINAL_TIME},
    },
    settings::flags,
};

/// The clock of a source may be this far ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);

pub(super) fn now_micros() -> u64 {
    (UnixMicros(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()).0
}

/// The earliest time that a copy of a line with this origin can have. A time in the future proves as little as none.
pub(super) fn earliest_copy_micros(origin: u64) -> u64 {
    let latest = UnixMicros(now_micros()) + CLOCK_SKEW_MAX;
    if origin <= latest.0 { origin } else { 0 }
}

/// The state of the header by which a later run recognizes the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportDedupHeaderState {
    /// The import has added it.
    Added,
    /// The operation has it from an earlier import.
    Kept,
    /// It would exceed a limit.
    NoRoom,
}

/// An operation that is within all limits of a submission.
#[derive(Debug)]
pub(super) struct ImportOperation {
    pub(super) line: u64,
    pub(super) is_first: bool,
    /// The hash of all operations of the input up to and including this one, without their tags.
    pub(super) id: u128,
    pub(super) subject: String,
    pub(super) mark: ImportDedupHeaderState,
    tags: TagSet,
    headers: BTreeMap<String, String>,
    data: Bytes,
    /// The time in the line.
    pub(super) time_micros: Option<u64>,
    /// Its headers tell it from all other events, whatever its time is.
    pub(super) has_id: bool,
    /// Only its index or position, which is not stored, tells it from an equal event of the same time. Those of one batch share their time,
    /// but no two share one that has nanoseconds.
    pub(super) may_have_twin: bool,
    pub(super) fingerprint: ImportFingerprint,
    /// Its original time is this much before the origin in `fingerprint`.
    pub(super) rounding_nanos: u16,
    /// Only for a line in the format of CloudEvents.
    pub(super) cloud_event_id: Option<u64>,
    /// Its index in the log that it was exported from.
    pub(super) source_index: Option<u64>,
    /// The time in the line, if [nothing else](ImportSourceEvent::is_ordered_by_time) shows its place in its subject.
    pub(super) ordering_micros: Option<u64>,
    pub(super) stream_start: Option<ImportStreamStart>,
    /// The operation of the log that stands for it.
    pub(super) found: Option<ImportDedupCandidate>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ImportDedupCandidateKind {
    /// It has a header that an import adds.
    Copy,
    /// An original, or a copy that had no room for that header.
    Unmarked,
    #[default]
    Tombstone,
}

/// An operation of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ImportDedupCandidate {
    pub(super) index: u64,
    pub(super) time_micros: u64,
    pub(super) submitter_hash: u64,
    pub(super) kind: ImportDedupCandidateKind,
    /// 0 unless it is a CloudEvent.
    pub(super) cloud_event_id: u64,
    /// Its original time is this much before its origin, which has only microseconds.
    pub(super) rounding_nanos: u16,
}

/// Checks the operations of an input in their order, and gives them their IDs.
#[derive(Default)]
pub(super) struct ImportSequencer {
    hash: Box<Xxh3>,
    has_begun: bool,
}

impl ImportSequencer {
    pub(super) fn add(&mut self, line: u64, event: ImportSourceEvent) -> anyhow::Result<ImportOperation> {
        let number = event.number().filter(|_| !event.has_id);
        let is_ordered_by_time = event.is_ordered_by_time();
        let printed = event.printed;
        let time = printed.time.as_deref();
        let parse =
            |text| flags::time(text).context("`time` has to be null, or a time such as 2026-01-31T12:00:00Z");
        let parsed = time.map(parse).transpose()?;
        let time_micros = parsed.map(UserTimestamp::start_micros);
        let number = number.filter(|_| parsed.is_none_or(|time| time.rounding_nanos() == 0));
        let headers = printed
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let envelope = EncodedSubjectAndHeaders::new(&printed.subject, headers)
            .with_context(|| invalid_field(&printed))?;
        ensure!(
            !printed.data.is_empty(),
            "`data` is empty, and an operation needs at least 1 byte"
        );
        let bytes = printed.data.len() + envelope.text_bytes() + printed.tags.as_str().len();
        ensure!(
            bytes <= OPERATION_BYTES_MAX,
            "`data` has {bytes} bytes with subject, tags and headers, and at most {OPERATION_BYTES_MAX} are allowed"
        );
        if let Some(number) = number.filter(|_| !self.has_begun) {
            // An input that begins with the twin of another's first event is another input.
            self.hash.update(&number.to_le_bytes());
        }
        for part in [
            time.unwrap_or_default().as_bytes(),
            envelope.as_bytes(),
            &printed.data[..],
        ] {
            self.hash.update(&(part.len() as u64).to_le_bytes());
            self.hash.update(part);
        }
        let id = self.hash.digest128();
        let mut operation = ImportOperation {
            line,
            is_first: !self.has_begun,
            id,
            subject: printed.subject,
            mark: ImportDedupHeaderState::Kept,
            tags: printed.tags,
            headers: printed.headers,
            data: printed.data,
            time_micros,
            has_id: event.has_id,
            may_have_twin: number.is_some(),
            fingerprint: ImportFingerprint::default(),
            rounding_nanos: 0,
            cloud_event_id: None,
            source_index: printed.index,
            ordering_micros: time_micros.filter(|_| is_ordered_by_time),
            stream_start: event.stream_start,
            found: None,
        };
        self.has_begun = true;
        match time {
            Some(time) => operation.add_mark(ORIGINAL_TIME, time.to_owned()),
            None => operation.add_mark(IMPORT_ID, format!("{id:032x}")),
        }
        operation.fingerprint = ImportFingerprint::new(
            &operation.subject,
            &operation.headers,
            &operation.data,
            time_micros.unwrap_or(0),
        );
        operation.rounding_nanos = original_time::rounding_nanos(&operation.headers);
        if event.is_cloud_event {
            operation.cloud_event_id = operation.fingerprint.cloud_event_id(&operation.headers);
        }
        Ok(operation)
    }
}

/// The field that makes an operation's envelope invalid.
fn invalid_field(printed: &JsonLineOperation) -> String {
    if check_subject(&printed.subject).is_err() {
        return quoted("subject");
    }
    let mut headers = printed.headers.iter();
    match headers
        .find(|(name, value)| EncodedSubjectAndHeaders::new("", [(name.as_str(), value.as_str())]).is_err())
    {
        Some((name, _)) => quoted(&format!("headers.{name}")),
        None => quoted("headers"),
    }
}

impl ImportOperation {
    fn add_mark(&mut self, name: &str, value: String) {
        if self.headers.contains_key(name) {
            return;
        }
        let added = name.len() + value.len();
        if self.headers.len() < HEADERS_MAX
            && self.header_bytes() + added <= HEADERS_BYTES_MAX
            && self.bytes() + added <= OPERATION_BYTES_MAX
        {
            self.headers.insert(name.to_owned(), value);
            self.mark = ImportDedupHeaderState::Added;
        } else {
            self.mark = ImportDedupHeaderState::NoRoom;
        }
    }

    /// Whether its copy in the log may lack the header. An import left it out below feature level 5 if it alone exceeded the limit there.
    pub(super) fn may_lack_mark(&self) -> bool {
        match self.mark {
            ImportDedupHeaderState::Added => self.headers.len() == LEGACY_HEADERS_MAX + 1,
            ImportDedupHeaderState::Kept => false,
            ImportDedupHeaderState::NoRoom => true,
        }
    }

    fn header_bytes(&self) -> usize {
        self.headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum()
    }

    /// The bytes that count towards the limit of a submission.
    pub(super) fn bytes(&self) -> usize {
        self.data.len() + self.subject.len() + self.tags.as_str().len() + self.header_bytes()
    }

    pub(super) fn to_new(&self) -> NewOperation {
        let new = NewOperation::new(self.data.clone())
            .subject(&self.subject)
            .tags(self.tags.tags().iter());
        self.headers
            .iter()
            .fold(new, |new, (name, value)| new.header(name, value))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use raftlog_client::LoggedOperation;

    use super::*;

    /// The copy of an operation, whose time equals its index.
    pub(in super::super) fn logged(operation: &ImportOperation, index: u64) -> LoggedOperation {
        LoggedOperation {
            index,
            time_micros: index,
            subject: operation.subject.clone(),
            data: operation.data.clone(),
            headers: operation.headers.clone(),
            ..LoggedOperation::default()
        }
    }

    /// A first line with the time 7.
    pub(in super::super) fn operation(
        headers: usize,
        value_bytes: usize,
        data_bytes: usize,
    ) -> ImportOperation {
        let printed = JsonLineOperation {
            data: vec![0_u8; data_bytes].into(),
            headers: (0..headers)
                .map(|name| (name.to_string(), "v".repeat(value_bytes)))
                .collect(),
            time: Some("1970-01-01T00:00:00.000007Z".to_owned()),
            ..JsonLineOperation::default()
        };
        ImportSequencer::default().add(1, printed.into()).unwrap()
    }

    #[test]
    fn time_is_left_out_only_at_a_limit() {
        assert_eq!(
            operation(HEADERS_MAX - 1, 1, 1).mark,
            ImportDedupHeaderState::Added
        );
        assert_eq!(operation(HEADERS_MAX, 1, 1).mark, ImportDedupHeaderState::NoRoom);
        assert_eq!(
            operation(1, HEADERS_BYTES_MAX - 1, 1).mark,
            ImportDedupHeaderState::NoRoom
        );
        assert_eq!(
            operation(0, 0, OPERATION_BYTES_MAX).mark,
            ImportDedupHeaderState::NoRoom
        );
    }
}
