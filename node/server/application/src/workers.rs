//! The values of the table that concern only the running cluster: leases, waits, updates that wait, and the last erasure. A new
//! cluster forgets them with its first entry, as it forgets sessions, and archivers do not get them. They exist from feature level 5 on.
//!
//! The crate `raftlog-consumers` defines their format, and depends on this one. A test in `raftlog-archive` checks that both agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_raft::ids::OperationIndex;

use crate::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta, TableGroup};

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
            let value = group.get(&[ERASURE][..]).and_then(|value| value.first_chunk());
            value.map_or(0, |bytes| u64::from_le_bytes(*bytes)) >= through.0
        })
    }

    /// The changes that remove these values; `None` if the table has none. A queue that waits stays open, without its attempts.
    pub fn changes_to_forget_workers(&self) -> Option<ReplicatedKvTableDelta> {
        let changes = self.groups().map(|(name, group)| KvTableGroupChange {
            name: Arc::clone(name),
            clears: false,
            values: values_to_forget_workers(group),
        });
        let changes: Vec<_> = changes.filter(|change| !change.values.is_empty()).collect();
        (!changes.is_empty()).then_some(ReplicatedKvTableDelta(changes))
    }
}

fn values_to_forget_workers(group: &TableGroup) -> BTreeMap<Bytes, Option<Bytes>> {
    let mut values = BTreeMap::new();
    for (key, value) in group {
        let row_at = if key.starts_with(&[POSTPONED_QUEUE]) {
            size_of::<u32>()
        } else {
            0
        };
        match (&key[..], value.get(row_at..row_at + ROW_START_BYTES)) {
            ([UPDATE | SHORTENING | ERASURE] | [LEASE, ..], _) => {
                values.insert(key.clone(), None);
            }
            ([WAITING_QUEUE | POSTPONED_QUEUE, subject @ ..], Some(start)) => {
                let row_key = [&[QUEUE][..], subject].concat();
                let row = [start, &NO_ATTEMPTS[..]].concat();
                values.insert(key.clone(), None);
                values.insert(Bytes::from(row_key), Some(Bytes::from(row)));
            }
            _ => {}
        }
    }
    values
}
