//! The queue of appends that are not on disk yet.

use std::collections::VecDeque;

use bytes::Bytes;

use super::api::{WalAppend, WalAppendTicket};
use super::format::{WalRecordByteRange, put_record, put_span, put_state, put_truncate};
use super::options::{RECORD_BYTES_MAX, STATE_BYTES_MAX};
use super::pending::UnsyncedRecords;
use crate::record::WalRecord;

/// The change that an encoded item makes to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WalItemChange {
    State(Bytes),
    Truncate(u64),
    Record { first: u64, index: u64 },
}

/// An item that is encoded for the disk.
#[derive(Debug, Clone)]
pub(crate) struct EncodedWalItem {
    pub(crate) change: WalItemChange,
    /// The length of its encoding.
    pub(crate) bytes: usize,
}

/// The items of a batch.
#[derive(Debug, Default)]
pub(crate) struct WalBatchContent {
    pub(crate) items: Vec<EncodedWalItem>,
    /// The bytes of all items, in a piece for each append: checksums and copies of long pieces are faster.
    pub(crate) payload: Vec<Bytes>,
    /// All appends up to this append are complete with this batch. `None` if the batch has only a part of a long append, and
    /// not its end.
    pub(crate) done: Option<WalAppendTicket>,
    /// The number of the last record in this or an earlier batch; see [`WalAppendQueue::persisted`]. A number is not an index: the queue
    /// counts the indexes of its records from 1, and does not go back after a truncation.
    pub(crate) through: u64,
}

impl WalBatchContent {
    pub(crate) fn record_spans(&self) -> impl Iterator<Item = WalRecordByteRange> + Clone {
        let mut end = 0;
        self.items.iter().filter_map(move |item| {
            let start = end;
            end += item.bytes;
            match item.change {
                WalItemChange::Record { first, index } => Some(WalRecordByteRange {
                    first,
                    index,
                    start,
                    end,
                }),
                WalItemChange::State(_) | WalItemChange::Truncate(_) => None,
            }
        })
    }
}

/// An append, or the part of it that is not in a batch yet.
#[derive(Debug)]
struct QueuedWalAppend {
    /// Absent if the log itself needs a batch.
    ticket: Option<WalAppendTicket>,
    items: VecDeque<EncodedWalItem>,
    /// The bytes of these items.
    bytes: Bytes,
}

/// The appends in order, and their records by index.
#[derive(Debug, Default)]
pub(crate) struct WalAppendQueue {
    waiting: VecDeque<QueuedWalAppend>,
    waiting_bytes: usize,
    in_flight_bytes: usize,
    pending: UnsyncedRecords,
    /// The number of the newest record in a batch.
    batched: u64,
}

impl WalAppendQueue {
    pub(crate) fn push<R: WalRecord>(&mut self, ticket: WalAppendTicket, append: &WalAppend<R>) {
        let mut buffer = Vec::with_capacity(append.records.iter().map(R::bytes_hint).sum());
        let mut items = VecDeque::with_capacity(append.records.len() + 2);
        let mut end = 0;
        let mut added = |change, buffer: &[u8]| {
            let bytes = buffer.len() - end;
            end = buffer.len();
            items.push_back(EncodedWalItem { change, bytes });
        };
        if let Some(from) = append.truncate_from.map(Into::into) {
            put_truncate(from, &mut buffer);
            added(WalItemChange::Truncate(from), &buffer);
            self.pending.truncate(from);
        }
        let records_start = buffer.len();
        for record in &append.records {
            let first: u64 = record.first_index().into();
            let index: u64 = record.index().into();
            if first < index {
                put_span(first, &mut buffer);
            }
            let length = put_record(index, &mut buffer, |out| record.encode(out));
            assert!(
                length <= RECORD_BYTES_MAX,
                "a record has at most {RECORD_BYTES_MAX} bytes"
            );
            added(WalItemChange::Record { first, index }, &buffer);
        }
        if let Some(state) = &append.state {
            assert!(
                state.len() <= STATE_BYTES_MAX,
                "a state has at most {STATE_BYTES_MAX} bytes"
            );
            put_state(state, &mut buffer);
            added(WalItemChange::State(state.clone()), &buffer);
        }
        let buffer = Bytes::from(buffer);
        if let Some((first, last)) = append.records.first().zip(append.records.last()) {
            let first: u64 = first.first_index().into();
            let last: u64 = last.index().into();
            self.pending
                .push(first, last - first + 1, buffer.slice(records_start..));
        }
        self.waiting_bytes += buffer.len();
        self.waiting.push_back(QueuedWalAppend {
            ticket: Some(ticket),
            items,
            bytes: buffer,
        });
    }

    /// Queues a batch without items, which no caller waits for.
    pub(crate) fn push_empty(&mut self) {
        self.waiting.push_back(QueuedWalAppend {
            ticket: None,
            items: VecDeque::new(),
            bytes: Bytes::new(),
        });
    }

    /// Whether a truncation waits for its batch.
    pub(crate) fn has_truncation(&self) -> bool {
        let mut first_items = self.waiting.iter().filter_map(|append| append.items.front());
        first_items.any(|item| matches!(item.change, WalItemChange::Truncate(_)))
    }

    /// The minimum payload of the next batch, which has at most `batch_bytes`; `None` if nothing is queued.
    pub(crate) fn first_bytes(&self, batch_bytes: usize) -> Option<usize> {
        let first = self.waiting.front()?;
        if first.bytes.len() <= batch_bytes {
            return Some(first.bytes.len());
        }
        let mut bytes = 0;
        for item in &first.items {
            if bytes + item.bytes > batch_bytes {
                break;
            }
            bytes += item.bytes;
        }
        Some(bytes)
    }

    /// Takes the items that fit into a batch with `capacity` payload bytes: whole appends, or a part of an append that
    /// is longer than `batch_bytes`. The capacity must be at least [`WalAppendQueue::first_bytes`].
    pub(crate) fn take(&mut self, capacity: usize, batch_bytes: usize) -> WalBatchContent {
        let capacity = capacity.min(batch_bytes);
        let mut taken = WalBatchContent::default();
        let mut bytes = 0;
        while let Some(first) = self.waiting.front_mut() {
            if bytes + first.bytes.len() <= capacity {
                bytes += first.bytes.len();
                taken.payload.push(first.bytes.clone());
                taken.done = first.ticket.or(taken.done);
                taken.items.extend(first.items.drain(..));
                self.waiting.pop_front();
                continue;
            }
            if first.bytes.len() > batch_bytes && bytes == 0 {
                while let Some(item) = first.items.pop_front_if(|item| bytes + item.bytes <= capacity) {
                    bytes += item.bytes;
                    taken.items.push(item);
                }
                taken.payload.push(first.bytes.split_to(bytes));
            }
            break;
        }
        let indexes = taken.record_spans().map(|record| record.index - record.first + 1);
        self.batched += indexes.sum::<u64>();
        taken.through = self.batched;
        self.waiting_bytes -= bytes;
        self.in_flight_bytes = bytes;
        taken
    }

    /// The batch with the records up to this number is on disk.
    pub(crate) fn persisted(&mut self, through: u64) {
        self.pending.persisted(through);
        self.in_flight_bytes = 0;
    }

    /// The index of the first record that is not on disk yet.
    pub(crate) fn first_pending(&self) -> Option<u64> {
        self.pending.first_index()
    }

    /// The encoded records from `first` to `last`, up to `max_bytes` but at least one. The first record must be in the
    /// queue.
    pub(crate) fn bodies(&self, first: u64, last: u64, max_bytes: usize) -> Vec<Bytes> {
        let mut bytes = 0;
        let mut bodies = Vec::new();
        for body in self.pending.bodies(first, last) {
            if !bodies.is_empty() && bytes + body.len() > max_bytes {
                break;
            }
            bytes += body.len();
            bodies.push(body);
        }
        bodies
    }

    /// The number of bytes that are queued or in flight.
    pub(crate) fn bytes(&self) -> usize {
        self.waiting_bytes + self.in_flight_bytes
    }

    /// Whether no append waits for a batch.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}
