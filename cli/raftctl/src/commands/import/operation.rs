//! An operation of the input, with the header that the import adds to it. Pure.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use raftlog_application::attributes::{
    EncodedSubjectAndHeaders, HEADERS_BYTES_MAX, HEADERS_MAX, LEGACY_HEADERS_MAX, check_subject,
};
use raftlog_client::NewOperation;
use raftlog_proto::OPERATION_BYTES_MAX;
use xxhash_rust::xxh3::Xxh3;

use super::{
    candidates::ImportDedupCandidate,
    fingerprint::{IMPORT_ID, ImportFingerprint},
    formats::ImportSourceEvent,
};
use crate::{
    operation::{json_fields::quoted, json_line::JsonLineOperation, original_time::ORIGINAL_TIME},
    settings::flags,
};

/// The state of the header by which a later run recognizes the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportDedupHeaderState {
    /// The import has added the header with this name.
    Added(&'static str),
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
    /// The hash of all operations of the input up to and including this one.
    pub(super) id: u128,
    pub(super) subject: String,
    pub(super) mark: ImportDedupHeaderState,
    headers: BTreeMap<String, String>,
    data: Bytes,
    /// The time in the line.
    pub(super) time_micros: Option<u64>,
    /// Its headers tell it from all other events, whatever its time is.
    pub(super) has_id: bool,
    pub(super) fingerprint: ImportFingerprint,
    /// The operation of the log that stands for it.
    pub(super) found: Option<ImportDedupCandidate>,
}

/// Checks the operations of an input in their order, and gives them their IDs.
#[derive(Default)]
pub(super) struct ImportSequencer {
    hash: Box<Xxh3>,
    has_begun: bool,
}

impl ImportSequencer {
    pub(super) fn add(&mut self, line: u64, event: ImportSourceEvent) -> anyhow::Result<ImportOperation> {
        let printed = event.printed;
        let time = printed.time.as_deref();
        let time_micros = if time.is_none() {
            None
        } else {
            let parsed = time.and_then(flags::time);
            Some(
                parsed
                    .context("`time` has to be null, or a time such as 2026-01-31T12:00:00Z")?
                    .start_micros(),
            )
        };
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
        let bytes = printed.data.len() + envelope.text_bytes();
        ensure!(
            bytes <= OPERATION_BYTES_MAX,
            "`data` has {bytes} bytes with subject and headers, and at most {OPERATION_BYTES_MAX} are allowed"
        );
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
            headers: printed.headers,
            data: printed.data,
            time_micros,
            has_id: event.has_id,
            fingerprint: ImportFingerprint::default(),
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
    fn add_mark(&mut self, name: &'static str, value: String) {
        if self.headers.contains_key(name) {
            return;
        }
        let added = name.len() + value.len();
        if self.headers.len() < HEADERS_MAX
            && self.header_bytes() + added <= HEADERS_BYTES_MAX
            && self.bytes() + added <= OPERATION_BYTES_MAX
        {
            self.headers.insert(name.to_owned(), value);
            self.mark = ImportDedupHeaderState::Added(name);
        } else {
            self.mark = ImportDedupHeaderState::NoRoom;
        }
    }

    /// The name of the added header, if it alone exceeds the limit of a cluster below feature level 5.
    pub(super) fn excess_mark(&self) -> Option<&'static str> {
        match self.mark {
            ImportDedupHeaderState::Added(name) if self.headers.len() == LEGACY_HEADERS_MAX + 1 => Some(name),
            _ => None,
        }
    }

    pub(super) fn remove_excess_mark(&mut self) {
        if let Some(name) = self.excess_mark() {
            self.headers.remove(name);
            self.mark = ImportDedupHeaderState::NoRoom;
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
        self.data.len() + self.subject.len() + self.header_bytes()
    }

    pub(super) fn to_new(&self) -> NewOperation {
        let new = NewOperation::new(self.data.clone()).subject(&self.subject);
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
            ImportDedupHeaderState::Added(ORIGINAL_TIME)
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
