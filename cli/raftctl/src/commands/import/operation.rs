//! An operation of the input, with the header that the import adds to it. Pure.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use raftlog_application::attributes::{Envelope, FEW_HEADERS_MAX, HEADERS_BYTES_MAX, HEADERS_MAX};
use raftlog_client::{LoggedOperation, NewOperation};
use raftlog_proto::OPERATION_BYTES_MAX;
use xxhash_rust::xxh3::Xxh3;

use crate::{flags, json_line::Printed};

/// The header with the time that the operation had in its first log.
pub(super) const ORIGINAL_TIME: &str = "original-time";
/// The header of an operation without a time. It tells the copy from an equal operation of another writer, as the time does otherwise.
const IMPORT_ID: &str = "import-id";

/// The state of the header by which a later run recognizes the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The import has added the header with this name.
    Added(&'static str),
    /// The operation has it from an earlier import.
    Kept,
    /// It would exceed a limit.
    NoRoom,
}

/// An operation that is within all limits of a submission.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) line: u64,
    pub(super) is_first: bool,
    /// The hash of all operations of the input up to and including this one.
    pub(super) id: u128,
    pub(super) subject: String,
    pub(super) mark: Mark,
    headers: BTreeMap<String, String>,
    data: Bytes,
    /// The time in the line.
    time_micros: Option<u64>,
}

/// Checks the operations of an input in their order, and gives them their IDs.
#[derive(Default)]
pub(super) struct Sequence {
    hash: Box<Xxh3>,
    has_begun: bool,
}

impl Sequence {
    pub(super) fn add(&mut self, line: u64, printed: Printed) -> anyhow::Result<Operation> {
        let time = printed.time.as_str();
        let time_micros = if printed.time.is_null() {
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
        let envelope = Envelope::new(&printed.subject, headers)?;
        ensure!(
            !printed.data.is_empty(),
            "an operation needs at least 1 byte of data"
        );
        let bytes = printed.data.len() + envelope.text_bytes();
        ensure!(
            bytes <= OPERATION_BYTES_MAX,
            "the operation has {bytes} bytes with subject and headers, and at most {OPERATION_BYTES_MAX} are allowed"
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
        let mut operation = Operation {
            line,
            is_first: !self.has_begun,
            id,
            subject: printed.subject,
            mark: Mark::Kept,
            headers: printed.headers,
            data: printed.data,
            time_micros,
        };
        self.has_begun = true;
        match time {
            Some(time) => operation.add_mark(ORIGINAL_TIME, time.to_owned()),
            None => operation.add_mark(IMPORT_ID, format!("{id:032x}")),
        }
        Ok(operation)
    }
}

impl Operation {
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
            self.mark = Mark::Added(name);
        } else {
            self.mark = Mark::NoRoom;
        }
    }

    /// The name of the added header, if it alone exceeds the limit of a cluster below feature level 5.
    pub(super) fn excess_mark(&self) -> Option<&'static str> {
        match self.mark {
            Mark::Added(name) if self.headers.len() == FEW_HEADERS_MAX + 1 => Some(name),
            _ => None,
        }
    }

    pub(super) fn remove_excess_mark(&mut self) {
        if let Some(name) = self.excess_mark() {
            self.headers.remove(name);
            self.mark = Mark::NoRoom;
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

    /// Whether `logged` is a copy of this operation. With the time of the line, it is the original instead.
    pub(super) fn has_copy(&self, logged: &LoggedOperation) -> bool {
        let is_equal_without = |mark: &str| {
            let own = self.headers.iter().filter(|(name, _)| name.as_str() != mark);
            own.eq(logged.headers.iter())
        };
        logged.subject == self.subject
            && logged.data == self.data
            && Some(logged.time_micros) != self.time_micros
            && (logged.headers == self.headers || self.excess_mark().is_some_and(is_equal_without))
    }

    /// Whether `logged` may be a copy that was erased. Only its subject is left to compare.
    pub(super) fn has_stub(&self, logged: &LoggedOperation) -> bool {
        logged.erased && logged.subject == self.subject && Some(logged.time_micros) != self.time_micros
    }

    pub(super) fn to_new(&self) -> NewOperation {
        let new = NewOperation::new(self.data.clone()).subject(&self.subject);
        self.headers
            .iter()
            .fold(new, |new, (name, value)| new.header(name, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(headers: usize, value_bytes: usize, data_bytes: usize) -> Operation {
        let printed = Printed {
            data: vec![0_u8; data_bytes].into(),
            headers: (0..headers)
                .map(|name| (name.to_string(), "v".repeat(value_bytes)))
                .collect(),
            time: "1970-01-01T00:00:00.000007Z".into(),
            ..Printed::default()
        };
        Sequence::default().add(1, printed).unwrap()
    }

    #[test]
    fn time_is_left_out_only_at_a_limit() {
        assert_eq!(operation(HEADERS_MAX - 1, 1, 1).mark, Mark::Added(ORIGINAL_TIME));
        assert_eq!(operation(HEADERS_MAX, 1, 1).mark, Mark::NoRoom);
        assert_eq!(operation(1, HEADERS_BYTES_MAX - 1, 1).mark, Mark::NoRoom);
        assert_eq!(operation(0, 0, OPERATION_BYTES_MAX).mark, Mark::NoRoom);
    }

    #[test]
    fn copy_without_room_below_level_5_is_recognized_and_the_original_is_not() {
        let mut sent = operation(FEW_HEADERS_MAX, 1, 1);
        sent.remove_excess_mark();
        assert_eq!(sent.headers.len(), FEW_HEADERS_MAX);
        for (time_micros, expected) in [(7, false), (8, true)] {
            let logged = LoggedOperation {
                data: sent.data.clone(),
                headers: sent.headers.clone(),
                time_micros,
                ..LoggedOperation::default()
            };
            assert_eq!(operation(FEW_HEADERS_MAX, 1, 1).has_copy(&logged), expected);
        }
    }
}
