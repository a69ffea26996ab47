//! The values of the table that concern only the running cluster: leases, waits, updates that wait, and the last erasure. A new
//! cluster forgets them with its first entry, as it forgets sessions, and archivers do not get them. They exist from feature level 5 on.
//!
//! The crate `raftlog-consumer-model` defines their format, and depends on this one. A test in `raftlog-archive` checks that both agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta};
use crate::ids::OperationIndex;

/// The key of a consumer's pending update.
const UPDATE: u8 = b'u';
/// The whole key of the shorter delay that an update has asked for.
const SHORTENING: u8 = b'r';
/// The whole key of a consumer's delay. It is a setting, so a new cluster keeps it.
const DELAY: u8 = b'd';
/// The key of the last erasure that a consumer has applied.
const ERASURE: u8 = b'e';
/// The first byte of the key of a lease, which a subject follows.
const LEASE: u8 = b'l';
/// The first byte of the key of a queue's row.
const QUEUE: u8 = b'q';
/// The first byte of the key of a row with a wait.
const WAITING_QUEUE: u8 = b'w';
/// The first byte of the key of a row with a wait, whose value begins with `postponements u32`.
const POSTPONED_QUEUE: u8 = b'z';
/// The first byte of the key of a dormant queue. Its value is an extent, the first byte of the key of another row, and that row.
const DORMANT_QUEUE: u8 = b'o';
const EXTENT_BYTES: usize = 8;
/// The size of the fields with which all rows begin: `next u64, time u64, is_parked u8`.
const ROW_START_BYTES: usize = 17;
/// The rest of a row without attempts and error.
const NO_ATTEMPTS: [u8; 4] = 0_u32.to_le_bytes();

impl ReplicatedKvTable {
    /// Whether any consumer has a delay.
    pub fn has_delays(&self) -> bool {
        self.groups().any(|(_, group)| group.contains_key(&[DELAY][..]))
    }

    /// Whether every consumer has cleared the errors that may quote data of the erasures up to this index.
    pub fn has_applied_erasures(&self, through: OperationIndex) -> bool {
        self.groups().all(|(_, group)| {
            let value = group.get(&[ERASURE][..]).and_then(<[u8]>::first_chunk);
            value.map_or(0, |bytes| u64::from_le_bytes(*bytes)) >= through.0
        })
    }

    /// The changes that remove these values; `None` if the table has none. A queue that waits stays open, without its attempts.
    pub fn changes_to_forget_workers(&self) -> Option<ReplicatedKvTableDelta> {
        let changes = self.groups().map(|(name, group)| KvTableGroupChange {
            name: Arc::clone(name),
            clears: false,
            values: values_to_forget_workers(group.entries()),
        });
        let changes: Vec<_> = changes.filter(|change| !change.values.is_empty()).collect();
        (!changes.is_empty()).then_some(ReplicatedKvTableDelta(changes))
    }
}

impl KvTableGroupChange {
    /// Removes these values from a change that only adds values.
    pub fn forget_workers(&mut self) {
        let entries = self
            .values
            .iter()
            .filter_map(|(key, value)| Some((&key[..], value.as_deref()?)));
        let changed = values_to_forget_workers(entries);
        self.values.extend(changed);
        self.values.retain(|_, value| value.is_some());
    }
}

fn values_to_forget_workers<'a>(
    entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> BTreeMap<Bytes, Option<Bytes>> {
    let mut values = BTreeMap::new();
    for (key, value) in entries {
        match key {
            [UPDATE | SHORTENING | ERASURE] | [LEASE, ..] => {
                values.insert(Bytes::copy_from_slice(key), None);
            }
            [DORMANT_QUEUE, ..] => {
                if let Some((extent, [kind, row @ ..])) = value.split_at_checked(EXTENT_BYTES)
                    && let Some(row) = without_wait(*kind, row)
                {
                    let value = [extent, &[QUEUE], &row].concat();
                    values.insert(Bytes::copy_from_slice(key), Some(Bytes::from(value)));
                }
            }
            [kind, subject @ ..] => {
                if let Some(row) = without_wait(*kind, value) {
                    values.insert(Bytes::copy_from_slice(key), None);
                    values.insert([&[QUEUE][..], subject].concat().into(), Some(row.into()));
                }
            }
            [] => {}
        }
    }
    values
}

/// The row without its wait and its attempts, if it is of a kind that has a wait.
fn without_wait(kind: u8, row: &[u8]) -> Option<Vec<u8>> {
    let row = match kind {
        WAITING_QUEUE => row,
        POSTPONED_QUEUE => row.get(size_of::<u32>()..)?,
        _ => return None,
    };
    Some([row.get(..ROW_START_BYTES)?, &NO_ATTEMPTS].concat())
}
