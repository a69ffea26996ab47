//! The items in the payload of a batch.

use bytes::{Buf, BufMut, Bytes};

use crate::error::WalCorruptionKind;

// The kinds of items.
const ITEM_STATE: u8 = 1;
const ITEM_TRUNCATE: u8 = 2;
const ITEM_RECORD: u8 = 3;
/// The first index of a record that spans several. That record follows as a part of this item.
const ITEM_SPAN: u8 = 4;

/// The kind, the index and the length, which precede the body of a record.
const RECORD_HEADER_BYTES: usize = 1 + 8 + 4;
const SPAN_BYTES: usize = 1 + 8;

/// An item in the payload of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WalBatchItem {
    /// A state of the caller, which replaces the previous state.
    State(Bytes),
    /// All records from this index on are removed.
    Truncate(u64),
    /// A record for the indexes from `first` to `index`.
    Record { first: u64, index: u64, body: Bytes },
}

pub(crate) fn put_state(state: &[u8], out: &mut Vec<u8>) {
    out.put_u8(ITEM_STATE);
    out.put_u32_le(u32::try_from(state.len()).expect("a state is bounded"));
    out.put_slice(state);
}

pub(crate) fn put_truncate(from: u64, out: &mut Vec<u8>) {
    out.put_u8(ITEM_TRUNCATE);
    out.put_u64_le(from);
}

/// Lets the next record begin at an index before its own.
pub(crate) fn put_span(first: u64, out: &mut Vec<u8>) {
    out.put_u8(ITEM_SPAN);
    out.put_u64_le(first);
}

/// Appends a record. `encode` appends its body, whose length is returned.
pub(crate) fn put_record(index: u64, out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
    out.put_u8(ITEM_RECORD);
    out.put_u64_le(index);
    out.put_u32_le(0);
    let start = out.len();
    encode(out);
    let length = out.len().checked_sub(start).expect("an encoder only appends");
    let bytes = u32::try_from(length).expect("a record is bounded");
    out.get_mut(start - 4..start)
        .expect("just written")
        .copy_from_slice(&bytes.to_le_bytes());
    length
}

/// Where a record is in the payload of its batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WalRecordByteRange {
    pub(crate) first: u64,
    pub(crate) index: u64,
    /// The offsets of its item.
    pub(crate) start: usize,
    pub(crate) end: usize,
}

impl WalRecordByteRange {
    pub(crate) fn body_bytes(self) -> usize {
        let span_bytes = if self.first < self.index { SPAN_BYTES } else { 0 };
        self.end - self.start - RECORD_HEADER_BYTES - span_bytes
    }
}

/// The records of a payload, up to its first invalid item.
pub(crate) fn record_spans(payload: Bytes) -> impl Iterator<Item = WalRecordByteRange> + Clone {
    let length = payload.len();
    let mut items = items(payload);
    std::iter::from_fn(move || {
        loop {
            let start = length - items.rest.len();
            if let WalBatchItem::Record { first, index, .. } = items.next()?.ok()? {
                let end = length - items.rest.len();
                return Some(WalRecordByteRange {
                    first,
                    index,
                    start,
                    end,
                });
            }
        }
    })
}

/// Splits the payload of a batch into its items.
pub(crate) fn items(payload: Bytes) -> WalBatchItemIter {
    WalBatchItemIter { rest: payload }
}

/// An iterator over the items of a payload. It ends after the first error.
#[derive(Debug, Clone)]
pub(crate) struct WalBatchItemIter {
    rest: Bytes,
}

impl Iterator for WalBatchItemIter {
    type Item = Result<WalBatchItem, WalCorruptionKind>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let item = take_item(&mut self.rest);
        if item.is_err() {
            self.rest.clear();
        }
        Some(item)
    }
}

fn take_item(from: &mut Bytes) -> Result<WalBatchItem, WalCorruptionKind> {
    let short = |_| WalCorruptionKind::ItemTruncated;
    match from.get_u8() {
        ITEM_STATE => {
            let length = from.try_get_u32_le().map_err(short)?;
            Ok(WalBatchItem::State(take_bytes(from, length)?))
        }
        ITEM_TRUNCATE => Ok(WalBatchItem::Truncate(from.try_get_u64_le().map_err(short)?)),
        ITEM_RECORD => {
            let index = from.try_get_u64_le().map_err(short)?;
            let length = from.try_get_u32_le().map_err(short)?;
            Ok(WalBatchItem::Record {
                first: index,
                index,
                body: take_bytes(from, length)?,
            })
        }
        ITEM_SPAN => {
            let first = from.try_get_u64_le().map_err(short)?;
            let record = (from.first() == Some(&ITEM_RECORD)).then(|| take_item(from));
            match record.transpose()? {
                Some(WalBatchItem::Record { index, body, .. }) if first < index => {
                    Ok(WalBatchItem::Record { first, index, body })
                }
                _ => Err(WalCorruptionKind::ItemKind(ITEM_SPAN)),
            }
        }
        kind => Err(WalCorruptionKind::ItemKind(kind)),
    }
}

fn take_bytes(from: &mut Bytes, length: u32) -> Result<Bytes, WalCorruptionKind> {
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if from.len() < length {
        return Err(WalCorruptionKind::ItemTruncated);
    }
    Ok(from.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_decoded_and_garbage_is_refused() {
        let mut bytes = Vec::new();
        put_state(b"state", &mut bytes);
        put_truncate(9, &mut bytes);
        assert_eq!(put_record(9, &mut bytes, |out| out.extend_from_slice(b"body")), 4);
        let expected = vec![
            WalBatchItem::State(Bytes::from_static(b"state")),
            WalBatchItem::Truncate(9),
            WalBatchItem::Record {
                first: 9,
                index: 9,
                body: Bytes::from_static(b"body"),
            },
        ];
        let read: Result<Vec<_>, _> = items(bytes.clone().into()).collect();
        assert_eq!(read.unwrap(), expected);
        for length in 0..bytes.len() {
            let read: Vec<_> = items(Bytes::copy_from_slice(&bytes[..length])).collect();
            assert!(read.len() <= 3 && read.iter().filter(|item| item.is_err()).count() <= 1);
        }
        assert_eq!(items(Bytes::from_static(&[9, 9])).count(), 1);
    }
}
