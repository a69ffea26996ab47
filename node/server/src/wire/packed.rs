//! The fields `packed_operations` and `packed_entries`: entries that a leader encodes once for all followers, and that they decode without
//! an allocation for each.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use raftlog_application::entry::{LogEntry, Payload, PlainOperation, packed};
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::submission::ClientSessionSequence;

use super::MalformedMessageError;
use super::entry::{check_lengths, entry_from_wire, entry_to_wire};

/// The response header by which a follower says that it reads `packed_operations`. Leaders of version 0.5.0 look for it.
pub(crate) const ACCEPTS_PACKED: &str = "raftlog-packed-operations";

const TRUNCATED: MalformedMessageError = MalformedMessageError("packed_operations: length");

/// The content of one of the two fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PackedLogEntries {
    /// Only operations from before feature level 3.
    Operations(Bytes),
    /// Entries of any kind, among them a kind of feature level 3 or higher.
    Entries(Bytes),
}

/// Remembers the last encoding, which the next follower usually needs as well.
#[derive(Debug, Default)]
pub(crate) struct CachingEntryEncoder {
    /// The number of entries, with index and term of the last: they identify the entries (Raft 5.3).
    cache_key: (usize, LogIndex, Term),
    packed: Option<PackedLogEntries>,
}

impl CachingEntryEncoder {
    /// The encoding; `None` if neither field is for these entries.
    pub(super) fn pack(&mut self, entries: &[LogEntry]) -> Option<PackedLogEntries> {
        let last = entries.last()?;
        let cache_key = (entries.len(), last.log_index, last.term);
        if self.cache_key != cache_key {
            let packed = if entries.iter().any(is_always_packed) {
                Some(PackedLogEntries::Entries(encode_entries(entries)))
            } else {
                encode(entries).map(PackedLogEntries::Operations)
            };
            *self = Self { cache_key, packed };
        }
        self.packed.clone()
    }
}

fn is_always_packed(entry: &LogEntry) -> bool {
    match entry.payload {
        Payload::Submission(_)
        | Payload::Parking { .. }
        | Payload::ConsumerCheckpoint(_)
        | Payload::ArchiverCall(_) => true,
        Payload::Noop
        | Payload::Operation(_)
        | Payload::Configuration(_)
        | Payload::SessionOpened
        | Payload::ExecutionProgress { .. }
        | Payload::Recovered { .. }
        | Payload::FeatureLevel(_) => false,
    }
}

fn encode_entries(entries: &[LogEntry]) -> Bytes {
    let mut out = Vec::with_capacity(entries.iter().map(LogEntry::weight).sum());
    for entry in entries {
        packed::put(entry, &mut out);
    }
    out.into()
}

/// Appends the entries of `packed_entries`.
pub(super) fn decode_entries(
    mut from: Bytes,
    entries: &mut Vec<LogEntry>,
) -> Result<(), MalformedMessageError> {
    entries.reserve(packed::count(&from));
    while !from.is_empty() {
        let entry = packed::take(&mut from, entries.last())
            .map_err(|_| MalformedMessageError("packed_entries: entry"))?;
        entries.push(if is_always_packed(&entry) {
            entry
        } else {
            // The other kinds are checked as in the field `entries`, which is stricter than the decoder of the own disk.
            entry_from_wire(entry_to_wire(entry))?
        });
    }
    Ok(())
}

fn encode(entries: &[LogEntry]) -> Option<Bytes> {
    let mut out = Vec::with_capacity(entries.iter().map(LogEntry::weight).sum());
    for entry in entries {
        let PlainOperation { data, session } = match &entry.payload {
            Payload::Operation(operation) => operation,
            Payload::Noop
            | Payload::Submission(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::ConsumerCheckpoint(_)
            | Payload::ArchiverCall(_)
            | Payload::Recovered { .. }
            | Payload::FeatureLevel(_) => return None,
        };
        let (client_id, sequence, acknowledged_through) = session.as_ref().map_or(("", 0, 0), |stamp| {
            (&stamp.client_id, stamp.sequence, stamp.acknowledged_through)
        });
        for number in [
            entry.term.0,
            entry.operation_index.0,
            entry.running_hash,
            sequence,
            acknowledged_through,
        ] {
            out.put_u64_le(number);
        }
        out.put_u16_le(client_id.len().try_into().ok()?);
        out.put_u32_le(data.len().try_into().ok()?);
        out.put_slice(client_id.as_bytes());
        out.put_slice(data);
    }
    Some(out.into())
}

/// Appends the packed entries, which follow the log index `previous`.
pub(super) fn decode(
    packed: &Bytes,
    mut previous: LogIndex,
    entries: &mut Vec<LogEntry>,
) -> Result<(), MalformedMessageError> {
    let mut from = &packed[..];
    entries.reserve(count(from));
    // Most entries share the session of the entry before them.
    let mut last_id: Option<Arc<str>> = None;
    while !from.is_empty() {
        let (numbers, id_bytes, data_bytes) = header(&mut from).map_err(|_| TRUNCATED)?;
        let [
            term,
            operation_index,
            running_hash,
            sequence,
            acknowledged_through,
        ] = numbers;
        check_lengths(data_bytes, id_bytes)?;
        let id = from.split_off(..id_bytes).ok_or(TRUNCATED)?;
        let data = packed.slice_ref(from.split_off(..data_bytes).ok_or(TRUNCATED)?);
        if last_id.as_deref().unwrap_or_default().as_bytes() != id {
            let id = str::from_utf8(id).map_err(|_| MalformedMessageError("operation: client_id"))?;
            last_id = (!id.is_empty()).then(|| id.into());
        }
        let session = last_id.clone().map(|client_id| ClientSessionSequence {
            client_id,
            sequence,
            acknowledged_through,
        });
        previous = previous
            .checked_add(1)
            .ok_or(MalformedMessageError("entries: index"))?;
        let payload = Payload::Operation(PlainOperation { data, session });
        entries.push(LogEntry {
            log_index: previous,
            term: Term(term),
            operation_index: OperationIndex(operation_index),
            running_hash,
            payload,
        });
    }
    Ok(())
}

/// The number of whole entries.
fn count(mut from: &[u8]) -> usize {
    let skip = || {
        let (_, id_bytes, data_bytes) = header(&mut from).ok()?;
        from.split_off(..id_bytes.checked_add(data_bytes)?)
    };
    std::iter::from_fn(skip).count()
}

fn header(from: &mut &[u8]) -> Result<([u64; 5], usize, usize), TryGetError> {
    let mut numbers = [0; 5];
    for number in &mut numbers {
        *number = from.try_get_u64_le()?;
    }
    let id_bytes = from.try_get_u16_le()?.into();
    Ok((
        numbers,
        id_bytes,
        from.try_get_u32_le()?.try_into().unwrap_or(usize::MAX),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(term: Term) -> Vec<LogEntry> {
        let entry = |(log_index, client_id): (u64, &str)| {
            let session = (!client_id.is_empty()).then(|| ClientSessionSequence {
                client_id: client_id.into(),
                sequence: log_index * 2,
                acknowledged_through: 3,
            });
            let payload = Payload::Operation(PlainOperation {
                data: format!("op {log_index}").into(),
                session,
            });
            LogEntry {
                log_index: LogIndex(log_index),
                term,
                operation_index: OperationIndex(log_index - 1),
                running_hash: !log_index,
                payload,
            }
        };
        (8..).zip(["", "a", "a", "", "é", "a"]).map(entry).collect()
    }

    #[test]
    fn packed_operations_are_decoded_as_they_were_sent() {
        let mut packer = CachingEntryEncoder::default();
        for (term, range) in [(1, 0..6), (1, 0..6), (2, 0..6), (2, 1..6), (2, 0..5)] {
            let sent = entries(Term(term))[range].to_vec();
            let Some(PackedLogEntries::Operations(packed_operations)) = packer.pack(&sent) else {
                panic!("operations are packed")
            };
            let mut received = Vec::new();
            decode(&packed_operations, sent[0].log_index - 1, &mut received).unwrap();
            assert_eq!(received, sent);
        }
    }

    #[test]
    fn other_kinds_are_not_packed() {
        let mut entries = entries(Term(1));
        entries[2].payload = Payload::SessionOpened;
        assert_eq!(CachingEntryEncoder::default().pack(&entries), None);
    }

    #[test]
    fn packed_entries_are_whole_and_pass_the_checks_of_other_entries() {
        let mut entry = entries(Term(1)).swap_remove(1);
        let packed = encode_entries(std::slice::from_ref(&entry));
        assert_eq!(decode_entries(packed.clone(), &mut Vec::new()), Ok(()));
        for length in 1..packed.len() {
            assert!(decode_entries(packed.slice(..length), &mut Vec::new()).is_err());
        }
        if let Payload::Operation(PlainOperation {
            session: Some(stamp), ..
        }) = &mut entry.payload
        {
            stamp.client_id = "x".repeat(257).into();
        }
        assert!(decode_entries(encode_entries(&[entry]), &mut Vec::new()).is_err());
    }

    #[test]
    fn truncated_or_invalid_entry_is_refused() {
        let packed = encode(&entries(Term(1))[1..2]).unwrap();
        for length in 1..packed.len() {
            assert_eq!(
                decode(&packed.slice(..length), LogIndex(1), &mut Vec::new()),
                Err(TRUNCATED)
            );
        }
        for (at, byte, field) in [
            (41, 1, "client_id"),
            (42, 0, "length"),
            (45, 1, "length"),
            (46, 0xff, "client_id"),
        ] {
            let mut corrupt = packed.to_vec();
            corrupt[at] = byte;
            let MalformedMessageError(why) =
                decode(&corrupt.into(), LogIndex(1), &mut Vec::new()).unwrap_err();
            assert_eq!(why, format!("operation: {field}"));
        }
        assert!(decode(&packed, LogIndex::MAX, &mut Vec::new()).is_err());
    }
}
