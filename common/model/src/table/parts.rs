//! The table in parts of a bounded size, for snapshots, for the replicator and for exports. Only a group that exceeds an entry is split.

use std::ops::Bound;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};

use super::{
    CHANGES_BYTES_MAX, COUNT_BYTES, KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta,
    TableGroup, name_bytes, put_change, value_bytes,
};
use crate::codec::{LogDecodeError, get_u32};
use crate::feature::FeatureLevel;

/// This bit of a length in a snapshot says that the next change continues the same group.
const CONTINUED: u32 = 1 << 31;

/// The place at which the next part of a table begins. The default is the beginning, because no name is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvTableCursor {
    /// The last group of the previous part.
    pub group: Arc<str>,
    /// The key with which that group continues, or `None` if it is complete.
    pub next_key: Option<Bytes>,
}

/// One of [`ReplicatedKvTable::to_changes`], with values that are still in the table. Copying each would take most of a snapshot's time.
struct BorrowedChange<'a> {
    name: &'a Arc<str>,
    clears: bool,
    /// The next change continues the same group.
    is_continued: bool,
    values: Vec<(&'a [u8], &'a [u8])>,
    /// See [`KvTableGroupChange::bytes`].
    bytes: usize,
}

impl BorrowedChange<'_> {
    fn into_owned(self) -> KvTableGroupChange {
        let copy = |(key, value)| (Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value)));
        KvTableGroupChange {
            name: Arc::clone(self.name),
            clears: self.clears,
            values: self.values.into_iter().map(copy).collect(),
        }
    }
}

impl ReplicatedKvTable {
    /// The changes that turn an empty table into this one. Each fits into an entry.
    pub fn to_changes(&self) -> impl Iterator<Item = KvTableGroupChange> {
        let mut cursor = KvTableCursor::default();
        std::iter::from_fn(move || self.next_change(&mut cursor).map(BorrowedChange::into_owned))
    }

    /// As many of [`Self::to_changes`] as fit into `bytes_max`, but at least one if there is any. Moves the cursor past them.
    pub fn next_part(&self, cursor: &mut KvTableCursor, bytes_max: usize) -> ReplicatedKvTableDelta {
        let changes = self.next_changes(cursor, bytes_max).into_iter();
        ReplicatedKvTableDelta(changes.map(BorrowedChange::into_owned).collect())
    }

    fn next_changes(&self, cursor: &mut KvTableCursor, bytes_max: usize) -> Vec<BorrowedChange<'_>> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while let Some((name, group)) = self.group_at(cursor) {
            bytes += CHANGES_BYTES_MAX.min(name_bytes(name) + group.bytes());
            if bytes > bytes_max && !part.is_empty() {
                break;
            }
            part.extend(self.next_change(cursor));
        }
        part
    }

    /// Whether another part follows.
    pub fn continues_at(&self, cursor: &KvTableCursor) -> bool {
        self.group_at(cursor).is_some()
    }

    fn group_at(&self, cursor: &KvTableCursor) -> Option<(&Arc<str>, &TableGroup)> {
        if cursor.next_key.is_some() {
            return self.groups.get_key_value(&cursor.group);
        }
        self.groups
            .range::<str, _>((Bound::Excluded(&*cursor.group), Bound::Unbounded))
            .next()
    }

    fn next_change(&self, cursor: &mut KvTableCursor) -> Option<BorrowedChange<'_>> {
        let (name, group) = self.group_at(cursor)?;
        let first = cursor.next_key.take();
        cursor.group = Arc::clone(name);
        let mut values = Vec::new();
        let mut bytes = name_bytes(name);
        for (key, value) in group.entries_from(first.as_deref().unwrap_or_default()) {
            let with_value = bytes + value_bytes(key, Some(value));
            if with_value > CHANGES_BYTES_MAX {
                cursor.next_key = Some(Bytes::copy_from_slice(key));
                break;
            }
            bytes = with_value;
            values.push((key, value));
        }
        Some(BorrowedChange {
            name,
            clears: first.is_none(),
            is_continued: cursor.next_key.is_some(),
            values,
            bytes,
        })
    }

    /// Appends the next part as a snapshot has it. Each change is `length u32`, which may have the bit `CONTINUED`, and the
    /// [`ReplicatedKvTableDelta`] that consists of it.
    pub fn encode_part(&self, cursor: &mut KvTableCursor, bytes: usize, out: &mut Vec<u8>) {
        for change in self.next_changes(cursor, bytes) {
            let length = u32::try_from(COUNT_BYTES + change.bytes).expect("a change is bounded");
            out.put_u32_le(if change.is_continued {
                length | CONTINUED
            } else {
                length
            });
            out.put_u16_le(1);
            let values = change.values.into_iter().map(|(key, value)| (key, Some(value)));
            put_change(change.name, change.clears, values, out);
        }
    }

    /// Decodes the next change of a snapshot. `is_within_group` says whether the previous change was `CONTINUED`, and is updated.
    pub fn decode_next(
        &mut self,
        from: &mut Bytes,
        level: FeatureLevel,
        is_within_group: &mut bool,
    ) -> Result<(), LogDecodeError> {
        const INVALID: LogDecodeError = LogDecodeError::Field("group of the table");
        let header = get_u32(from)?;
        let is_continued = header & CONTINUED != 0;
        let length = usize::try_from(header & !CONTINUED).unwrap_or(usize::MAX);
        if length > COUNT_BYTES + CHANGES_BYTES_MAX || (is_continued && level < FeatureLevel::QUEUE_POOL) {
            return Err(INVALID);
        }
        if from.len() < length {
            return Err(LogDecodeError::Truncated);
        }
        let mut encoded = from.split_to(length);
        let changes = ReplicatedKvTableDelta::decode(&mut encoded).map_err(|_| INVALID)?;
        let [change] = &changes.0[..] else {
            return Err(INVALID);
        };
        let only_adds = !change.values.is_empty() && change.values.values().all(Option::is_some);
        let last = self.groups.keys().next_back();
        let is_next = if *is_within_group {
            !change.clears && last == Some(&change.name)
        } else {
            change.clears && last < Some(&change.name)
        };
        if !(encoded.is_empty() && only_adds && is_next && self.accepts(&changes, level)) {
            return Err(INVALID);
        }
        self.apply(&changes);
        *is_within_group = is_continued;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_group_survives_a_snapshot_only_at_its_feature_level() {
        let mut table = ReplicatedKvTable::default();
        for (name, count) in [("a", 1), ("b", 40), ("c", 1)] {
            let group = (0..count)
                .map(|key: u8| (Bytes::from(vec![key]), Bytes::from(vec![key; 60_000])))
                .collect();
            table.apply(&ReplicatedKvTableDelta(vec![KvTableGroupChange::replacing(
                &name.into(),
                &group,
            )]));
        }
        for piece_bytes in [1, usize::MAX] {
            let mut encoded = Vec::new();
            let mut cursor = KvTableCursor::default();
            while table.continues_at(&cursor) {
                table.encode_part(&mut cursor, piece_bytes, &mut encoded);
            }
            let decode = |level| {
                let mut from = Bytes::from(encoded.clone());
                let mut decoded = ReplicatedKvTable::default();
                let mut is_within_group = false;
                while !from.is_empty() {
                    decoded.decode_next(&mut from, level, &mut is_within_group).ok()?;
                }
                Some(decoded == table && !is_within_group)
            };
            assert_eq!(decode(FeatureLevel::QUEUE_POOL), Some(true));
            assert_eq!(decode(FeatureLevel::CHUNKS), None);
        }
    }
}
