//! The replicated table: groups of keyed values, from feature level 4 on. Each consumer is a group, but nothing here knows what the
//! values mean.

mod group;
mod parts;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};

use crate::codec::{LogDecodeError, get_bytes, get_flag, get_text, get_u16, get_u32, put_bytes, put_text};
use crate::feature::FeatureLevel;
pub use group::TableGroup;
pub use parts::KvTableCursor;

/// Maximum size of the changes in one entry, by [`KvTableGroupChange::bytes`]. Below feature level 6, every group fits into one entry.
pub const CHANGES_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the table. The largest pool of open queues needs less than half of it.
pub const TABLE_BYTES_MAX: usize = 2 << 30;
/// Maximum number of groups.
pub const GROUPS_MAX: usize = 128;

/// The size of the count with which encoded [`ReplicatedKvTableDelta`] begin.
const COUNT_BYTES: usize = size_of::<u16>();
/// The size of the length before a name, a key or a value.
const LENGTH_BYTES: usize = size_of::<u16>();
/// The size of `clears` and of `is_present` in the encoding.
const FLAG_BYTES: usize = size_of::<u8>();

/// The groups by their names. No group is empty. Clones share the values that neither changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedKvTable {
    groups: BTreeMap<Arc<str>, TableGroup>,
    /// The sum of the bytes of all groups.
    bytes: usize,
}

/// Undoes a [`ReplicatedKvTableDelta`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvTableUndo(Vec<KvTableGroupUndo>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum KvTableGroupUndo {
    Change(KvTableGroupChange),
    /// The group was cleared. Keeping it costs less than a change with all its values.
    Restore(Arc<str>, TableGroup),
}

/// A change of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvTableGroupChange {
    /// The name of the group.
    pub name: Arc<str>,
    /// All earlier values are removed.
    pub clears: bool,
    /// The new values; `None` removes one.
    pub values: BTreeMap<Bytes, Option<Bytes>>,
}

/// Changes that take effect together, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedKvTableDelta(pub Vec<KvTableGroupChange>);

impl ReplicatedKvTable {
    /// The groups, by name.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &TableGroup)> {
        self.groups.iter()
    }

    /// The size of all keys and values in their encoding.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an entry may have these changes: there is at least one, each names another group, and the table stays within its limits.
    pub fn accepts(&self, changes: &ReplicatedKvTableDelta, level: FeatureLevel) -> bool {
        let mut names = BTreeSet::new();
        let mut groups = self.groups.len();
        let mut total = self.bytes;
        for change in &changes.0 {
            let before = self.groups.get(&change.name);
            let bytes = change.bytes_after(before);
            let is_named = !change.name.is_empty() && names.insert(&change.name);
            let fits =
                level >= FeatureLevel::QUEUE_POOL || name_bytes(&change.name) + bytes <= CHANGES_BYTES_MAX;
            if !is_named || !fits {
                return false;
            }
            groups = groups + usize::from(bytes > 0) - usize::from(before.is_some());
            total = total + bytes - before.map_or(0, TableGroup::bytes);
        }
        !names.is_empty()
            && groups <= GROUPS_MAX
            && total <= TABLE_BYTES_MAX
            && changes.bytes() <= CHANGES_BYTES_MAX
    }

    /// Applies changes.
    pub fn apply(&mut self, changes: &ReplicatedKvTableDelta) -> KvTableUndo {
        KvTableUndo(changes.0.iter().map(|change| self.change(change)).collect())
    }

    /// Undoes the last changes.
    pub fn undo(&mut self, undo: &KvTableUndo) {
        for step in undo.0.iter().rev() {
            match step {
                KvTableGroupUndo::Change(change) => _ = self.change(change),
                KvTableGroupUndo::Restore(name, group) => _ = self.replace(name, group.clone()),
            }
        }
    }

    fn change(&mut self, change: &KvTableGroupChange) -> KvTableGroupUndo {
        let name = Arc::clone(&change.name);
        let mut group = self.replace(&name, TableGroup::new());
        let cleared = change.clears.then(|| std::mem::take(&mut group));
        let values = group.change(&change.values);
        self.replace(&name, group);
        match cleared {
            Some(cleared) => KvTableGroupUndo::Restore(name, cleared),
            None => KvTableGroupUndo::Change(KvTableGroupChange {
                name,
                clears: false,
                values,
            }),
        }
    }

    /// Returns the earlier group.
    fn replace(&mut self, name: &Arc<str>, group: TableGroup) -> TableGroup {
        let earlier = self.groups.remove(name).unwrap_or_default();
        self.bytes = self.bytes + group.bytes() - earlier.bytes();
        if !group.is_empty() {
            self.groups.insert(Arc::clone(name), group);
        }
        earlier
    }
}

/// The size of a change without its values.
fn name_bytes(name: &str) -> usize {
    LENGTH_BYTES + name.len() + FLAG_BYTES + size_of::<u32>()
}

/// The size of a value in a change, or of its removal.
pub fn value_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    LENGTH_BYTES + key.len() + FLAG_BYTES + value.map_or(0, |value| LENGTH_BYTES + value.len())
}

/// Appends one change, as [`ReplicatedKvTableDelta::encode`] describes.
fn put_change<'a>(
    name: &str,
    clears: bool,
    values: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    out: &mut Vec<u8>,
) {
    put_text(name, out);
    out.put_u8(clears.into());
    out.put_u32_le(u32::try_from(values.len()).expect("changes are bounded"));
    for (key, value) in values {
        put_bytes(key, out);
        out.put_u8(value.is_some().into());
        if let Some(value) = value {
            put_bytes(value, out);
        }
    }
}

impl KvTableGroupChange {
    /// The change after which the group has exactly these values.
    pub fn replacing(name: &Arc<str>, group: &TableGroup) -> Self {
        let values = group
            .entries()
            .map(|(key, value)| (Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value))));
        Self {
            name: Arc::clone(name),
            clears: true,
            values: values.collect(),
        }
    }

    /// The size of its encoding.
    pub fn bytes(&self) -> usize {
        let values = self.values.iter();
        let values = values.map(|(key, value)| value_bytes(key, value.as_deref()));
        name_bytes(&self.name) + values.sum::<usize>()
    }

    /// The size of the group after this change. It is an upper bound, which saves the lookups, if the group exceeds an entry, or if it
    /// clearly fits into one and keeps a value.
    fn bytes_after(&self, before: Option<&TableGroup>) -> usize {
        let kept = before.filter(|_| !self.clears);
        let mut bytes = kept.map_or(0, TableGroup::bytes);
        let upper_bound = bytes + self.bytes();
        let clearly_fits = name_bytes(&self.name) + upper_bound <= CHANGES_BYTES_MAX;
        if bytes > CHANGES_BYTES_MAX || (clearly_fits && self.values.values().any(Option::is_some)) {
            return upper_bound;
        }
        for (key, value) in &self.values {
            let size = |value: Option<&[u8]>| value.map_or(0, |value| value_bytes(key, Some(value)));
            bytes = bytes + size(value.as_deref()) - size(kept.and_then(|group| group.get(key)));
        }
        bytes
    }
}

impl ReplicatedKvTableDelta {
    /// The sum of [`KvTableGroupChange::bytes`].
    pub fn bytes(&self) -> usize {
        self.0.iter().map(KvTableGroupChange::bytes).sum()
    }

    /// Approximate size in memory, in bytes.
    pub fn weight(&self) -> usize {
        let values: usize = self.0.iter().map(|change| change.values.len()).sum();
        self.bytes()
            + self.0.len() * size_of::<KvTableGroupChange>()
            + values * size_of::<(Bytes, Option<Bytes>)>()
    }

    /// Appends the encoding: `count u16`, and for each change `name, clears u8, count u32` and its values as `key, is_present u8,
    /// [value]`. Names, keys and values follow their length, a `u16`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16_le(u16::try_from(self.0.len()).expect("there are few groups"));
        for change in &self.0 {
            let values = change
                .values
                .iter()
                .map(|(key, value)| (&key[..], value.as_deref()));
            put_change(&change.name, change.clears, values, out);
        }
    }

    /// Decodes the output of [`ReplicatedKvTableDelta::encode`].
    pub fn decode(from: &mut Bytes) -> Result<Self, LogDecodeError> {
        let mut changes = Vec::new();
        let length = from.len();
        for _ in 0..get_u16(from)? {
            let name = get_text(from)?.into();
            let clears = get_flag(from, "clearing flag")?;
            let count = get_u32(from)?;
            // The keys ascend, so collecting them needs no search.
            let values = (0..count).map(|_| {
                let key = get_bytes(from)?;
                let value = get_flag(from, "value flag")?.then(|| get_bytes(from));
                Ok((key, value.transpose()?))
            });
            let values = values.collect::<Result<BTreeMap<_, _>, LogDecodeError>>()?;
            if values.len() != count as usize {
                return Err(LogDecodeError::Field("key, which occurs twice"));
            }
            changes.push(KvTableGroupChange { name, clears, values });
        }
        if length - from.len() > COUNT_BYTES + CHANGES_BYTES_MAX {
            return Err(LogDecodeError::Field("size of the changes"));
        }
        Ok(Self(changes))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn changes() -> impl Strategy<Value = ReplicatedKvTableDelta> {
        let bytes = || vec(0..3_u8, 0..2).prop_map(Bytes::from);
        let values = btree_map(bytes(), proptest::option::of(bytes()), 0..4);
        let change = ("[ab]", any::<bool>(), values).prop_map(|(name, clears, values)| KvTableGroupChange {
            name: name.into(),
            clears,
            values,
        });
        vec(change, 0..4).prop_map(ReplicatedKvTableDelta)
    }

    fn setting(name: &str, keys: std::ops::Range<u8>, value: Option<&Bytes>) -> KvTableGroupChange {
        KvTableGroupChange {
            name: name.into(),
            clears: false,
            values: keys.map(|key| (vec![key].into(), value.cloned())).collect(),
        }
    }

    #[test]
    fn table_accepts_changes_within_its_limits() {
        let small = Some(Bytes::from_static(b"v"));
        let large = Some(Bytes::from(vec![0; 60_000]));
        let mut table = ReplicatedKvTable::default();
        let groups = (1..GROUPS_MAX).map(|number| setting(&number.to_string(), 0..1, small.as_ref()));
        table.apply(&ReplicatedKvTableDelta(
            groups.chain([setting("large", 0..17, large.as_ref())]).collect(),
        ));
        let new = || setting("new", 0..1, small.as_ref());
        let cleared = KvTableGroupChange {
            clears: true,
            ..setting("large", 17..18, large.as_ref())
        };
        for (name, changes, is_accepted) in [
            ("no change", vec![], false),
            ("a change without values", vec![setting("1", 0..0, None)], true),
            ("no name", vec![setting("", 0..0, None)], false),
            ("one group twice", vec![setting("1", 0..0, None); 2], false),
            ("a group too many", vec![new()], false),
            ("a group for another", vec![new(), setting("1", 0..1, None)], true),
            (
                "a value too many",
                vec![setting("large", 17..18, large.as_ref())],
                false,
            ),
            (
                "a value for another",
                vec![setting("large", 16..17, large.as_ref())],
                true,
            ),
            ("a value for all others", vec![cleared], true),
            (
                "more than an entry",
                vec![
                    setting("1", 0..9, large.as_ref()),
                    setting("2", 0..9, large.as_ref()),
                ],
                false,
            ),
        ] {
            assert_eq!(
                table.accepts(&ReplicatedKvTableDelta(changes), FeatureLevel::CHUNKS),
                is_accepted,
                "{name}"
            );
        }
    }

    proptest! {
        #[test]
        fn changes_are_undone_and_survive_their_encoding(first in changes(), second in changes()) {
            let mut table = ReplicatedKvTable::default();
            table.apply(&first);
            let before = table.clone();
            let undo = table.apply(&second);
            prop_assert!(table.groups().all(|(_, group)| !group.is_empty()));
            let names = table.groups().map(|(name, _)| name_bytes(name)).sum::<usize>();
            prop_assert_eq!(table.bytes() + names, ReplicatedKvTableDelta(table.to_changes().collect()).bytes());
            table.undo(&undo);
            prop_assert_eq!(table, before);

            let mut encoded = Vec::new();
            second.encode(&mut encoded);
            prop_assert_eq!(encoded.len(), 2 + second.bytes());
            prop_assert_eq!(ReplicatedKvTableDelta::decode(&mut encoded.into()), Ok(second));
        }
    }
}
