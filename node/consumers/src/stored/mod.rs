//! How a consumer is stored in the replicated [table](raftlog_application::table). Each consumer is one group, which has its name and these
//! keys:
//!
//! | key | value |
//! | --- | --- |
//! | `s` | the settings, as `raftlog.v1.ConsumerSettings` |
//! | `p` | `position u64` |
//! | `q` and the subject of an open queue | `next u64, time u64, is_parked u8, attempts u32`, and the error |
//!
//! Numbers are little-endian.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use raftlog_application::attributes::check_subject;
use raftlog_application::codec::DecodeError;
use raftlog_application::table::{CHANGES_BYTES_MAX, Change, GROUPS_MAX, Group, Table};
use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

use crate::settings::{Settings, check_name};

const SETTINGS: &[u8] = b"s";
const POSITION: &[u8] = b"p";
const QUEUE: u8 = b'q';

/// The size of a row in a checkpoint, without subject and error.
pub(crate) const ROW_BYTES: usize = 27;
/// The bytes that a checkpoint needs for the lengths of a key and its value.
const LENGTHS_BYTES: usize = 5;
/// An upper bound of the bytes that a checkpoint needs for a group, besides its keys and values.
const GROUP_HEADER_BYTES: usize = 256;

/// The state of a consumer that survives a change of leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Its settings.
    pub settings: Settings,
    /// Its position.
    pub position: OperationIndex,
    /// Its open queues by subject.
    pub rows: BTreeMap<Arc<str>, Row>,
}

/// The stored state of an open queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The operations of the queue before this index are done. The index is at least 1, and need not belong to an operation of the queue.
    pub next: OperationIndex,
    /// None of the queue's remaining operations is older than this.
    pub time: UnixMicros,
    /// The queue gets no lease until its owner retries it or drops its operation.
    pub is_parked: bool,
    /// The number of failed attempts. It is stored only for the oldest parked queues, and is 0 for all others.
    pub attempts: u32,
    /// Why the last attempt has failed. It is stored for the same queues as `attempts`.
    pub error: String,
}

/// The consumers of a table, by name.
pub fn decode(table: &Table) -> Result<BTreeMap<Arc<str>, Stored>, DecodeError> {
    let consumers = table.groups().map(|(name, group)| {
        check_name(name).map_err(|_| DecodeError::Field("name of a consumer"))?;
        Ok((Arc::clone(name), Stored::decode(group)?))
    });
    consumers.collect()
}

/// Checks that the table is no larger than checkpoints can make it: each consumer has to fit into one checkpoint.
pub(crate) fn check_size(table: &Table) -> Result<(), DecodeError> {
    let fits = |group: &Group| {
        let sizes = group
            .iter()
            .map(|(key, value)| LENGTHS_BYTES + key.len() + value.len());
        sizes.sum::<usize>() < CHANGES_BYTES_MAX - GROUP_HEADER_BYTES
    };
    let is_valid = table.groups().len() <= GROUPS_MAX && table.groups().all(|(_, group)| fits(group));
    is_valid
        .then_some(())
        .ok_or(DecodeError::Field("size of the table"))
}

impl Stored {
    /// Whether the operation matches the filter, and is not done.
    pub fn is_pending(&self, index: OperationIndex, subject: &str) -> bool {
        let row = self.rows.get(self.settings.queue_of(subject));
        self.settings.selection().matches(subject)
            && (index > self.position || row.is_some_and(|row| row.next <= index))
    }

    /// The consumer needs no operation before this.
    pub fn first_needed(&self) -> OperationIndex {
        let rows = self.rows.values().map(|row| row.next);
        rows.fold(self.position.saturating_add(1), Ord::min)
    }

    /// Forgets the operations after `last`, whose indexes a restored cluster uses again.
    pub fn truncate(&mut self, last: OperationIndex) {
        self.position = self.position.min(last);
        self.rows.retain(|_, row| row.next <= self.position);
    }

    /// Returns the change of the table that turns `before` into this consumer. Without `before`, the change replaces the whole group.
    pub fn change(&self, name: &Arc<str>, before: Option<&Self>) -> Change {
        let mut values = BTreeMap::new();
        if before.is_none_or(|before| before.settings != self.settings) {
            values.insert(
                SETTINGS.into(),
                Some(self.settings.to_wire().encode_to_vec().into()),
            );
        }
        if before.is_none_or(|before| before.position != self.position) {
            values.insert(
                POSITION.into(),
                Some(Bytes::copy_from_slice(&self.position.0.to_le_bytes())),
            );
        }
        let key = |subject: &str| Bytes::from([&[QUEUE], subject.as_bytes()].concat());
        for (subject, row) in &self.rows {
            if before.is_none_or(|before| before.rows.get(subject) != Some(row)) {
                values.insert(key(subject), Some(row.encode()));
            }
        }
        let earlier = before.iter().flat_map(|before| before.rows.keys());
        values.extend(
            earlier
                .filter(|subject| !self.rows.contains_key(*subject))
                .map(|subject| (key(subject), None)),
        );
        let change = Change {
            name: Arc::clone(name),
            clears: before.is_none(),
            values,
        };
        // The removals and the new rows together may exceed an entry, but a whole consumer does not.
        if before.is_some() && change.bytes() > CHANGES_BYTES_MAX {
            self.change(name, None)
        } else {
            change
        }
    }

    fn decode(group: &Group) -> Result<Self, DecodeError> {
        let settings = group
            .get(SETTINGS)
            .and_then(|value| v1::ConsumerSettings::decode(&**value).ok());
        let settings = settings.and_then(|settings| Settings::new(String::new()).with(&settings).ok());
        let position = group
            .get(POSITION)
            .and_then(|value| Some(u64::from_le_bytes((**value).try_into().ok()?)));
        let rows = group
            .iter()
            .filter(|(key, _)| **key != SETTINGS && **key != POSITION)
            .map(|(key, value)| {
                let subject = str::from_utf8(key.strip_prefix(&[QUEUE])?).ok()?;
                check_subject(subject).ok()?;
                Some((subject.into(), Row::decode(value)?))
            });
        Ok(Self {
            settings: settings.ok_or(DecodeError::Field("settings of a consumer"))?,
            position: OperationIndex(
                position
                    .filter(|it| *it < u64::MAX)
                    .ok_or(DecodeError::Field("position of a consumer"))?,
            ),
            rows: rows
                .collect::<Option<_>>()
                .ok_or(DecodeError::Field("queue of a consumer"))?,
        })
    }
}

impl Row {
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(ROW_BYTES + self.error.len());
        out.put_u64_le(self.next.0);
        out.put_u64_le(self.time.0);
        out.put_u8(self.is_parked.into());
        out.put_u32_le(self.attempts);
        out.put_slice(self.error.as_bytes());
        out.into()
    }

    fn decode(mut from: &[u8]) -> Option<Self> {
        Some(Self {
            next: OperationIndex(from.try_get_u64_le().ok().filter(|next| *next > 0)?),
            time: UnixMicros(from.try_get_u64_le().ok()?),
            is_parked: from.try_get_u8().ok()? != 0,
            attempts: from.try_get_u32_le().ok()?,
            error: str::from_utf8(from).ok()?.to_owned(),
        })
    }
}
