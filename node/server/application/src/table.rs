//! The replicated table: groups of keyed values, from feature level 4 on. Each consumer is a group, but nothing here knows what the
//! values mean.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};

use crate::codec::{LogDecodeError, get_bytes, get_flag, get_text, get_u16, get_u32, put_bytes, put_text};

/// Maximum size of the changes in one entry, by [`KvTableGroupChange::bytes`]. Every group fits into one entry.
pub const CHANGES_BYTES_MAX: usize = 1 << 20;
/// Maximum number of groups.
pub const GROUPS_MAX: usize = 128;

/// The size of the count with which encoded [`ReplicatedKvTableDelta`] begin.
const COUNT_BYTES: usize = size_of::<u16>();
/// The size of the length before a name, a key or a value.
const LENGTH_BYTES: usize = size_of::<u16>();
/// The size of `clears` and of `is_present` in the encoding.
const FLAG_BYTES: usize = size_of::<u8>();

/// The values of a group by their keys. Keys and values are shorter than 64 KiB.
pub type TableGroup = BTreeMap<Bytes, Bytes>;

/// The groups by their names. No group is empty. Clones share the groups that neither changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedKvTable {
    groups: BTreeMap<Arc<str>, SizedKvTableGroup>,
    /// The sum of the bytes of all groups.
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct SizedKvTableGroup {
    values: Arc<TableGroup>,
    /// The sum of [`value_bytes`].
    bytes: usize,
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
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Arc<TableGroup>)> {
        self.groups.iter().map(|(name, group)| (name, &group.values))
    }

    /// Whether this group is too large for feature level 5.
    pub fn exceeds_share(&self, name: &str) -> bool {
        let group = self.groups.get(name);
        group.is_some_and(|group| name_bytes(name) + group.bytes > CHANGES_BYTES_MAX)
    }

    /// The size of all keys and values in their encoding.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The groups whose names come after `after`, each as a change of an empty table. No name is empty.
    pub fn groups_after(&self, after: &str) -> impl Iterator<Item = KvTableGroupChange> {
        let later = self.range_after(after);
        later.map(|(name, group)| KvTableGroupChange::replacing(name, &group.values))
    }

    /// As many of [`ReplicatedKvTable::groups_after`] as fit into `bytes_max`, but at least one if there is any. Also returns whether more follow.
    pub fn part_after(&self, after: &str, bytes_max: usize) -> (ReplicatedKvTableDelta, bool) {
        let mut part = Vec::new();
        let mut bytes = 0;
        for (name, group) in self.range_after(after) {
            bytes += name_bytes(name) + group.bytes;
            if bytes > bytes_max && !part.is_empty() {
                return (ReplicatedKvTableDelta(part), true);
            }
            part.push(KvTableGroupChange::replacing(name, &group.values));
        }
        (ReplicatedKvTableDelta(part), false)
    }

    fn range_after(&self, after: &str) -> impl Iterator<Item = (&Arc<str>, &SizedKvTableGroup)> {
        self.groups
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
    }

    /// Whether an entry may have these changes: there is at least one, each names another group, and the table stays within its limits.
    pub fn accepts(&self, changes: &ReplicatedKvTableDelta) -> bool {
        let mut names = BTreeSet::new();
        let mut groups = self.groups.len();
        for change in &changes.0 {
            let before = self.groups.get(&change.name);
            let bytes = change.bytes_after(before);
            let is_named = !change.name.is_empty() && names.insert(&change.name);
            if !is_named || name_bytes(&change.name) + bytes > CHANGES_BYTES_MAX {
                return false;
            }
            groups = groups + usize::from(bytes > 0) - usize::from(before.is_some());
        }
        !names.is_empty() && groups <= GROUPS_MAX && changes.bytes() <= CHANGES_BYTES_MAX
    }

    /// Applies changes, and returns those that undo them.
    pub fn apply(&mut self, changes: &ReplicatedKvTableDelta) -> ReplicatedKvTableDelta {
        let mut undo: Vec<_> = changes.0.iter().map(|change| self.change(change)).collect();
        undo.reverse();
        ReplicatedKvTableDelta(undo)
    }

    fn change(&mut self, change: &KvTableGroupChange) -> KvTableGroupChange {
        let before = self.groups.remove(&change.name).unwrap_or_default();
        let bytes = change.bytes_after(Some(&before));
        self.bytes = self.bytes + bytes - before.bytes;
        let mut group = before.values;
        let mut undo = if change.clears {
            KvTableGroupChange::replacing(&change.name, std::mem::take(&mut group).as_ref())
        } else {
            KvTableGroupChange {
                name: Arc::clone(&change.name),
                clears: false,
                values: BTreeMap::new(),
            }
        };
        let values = Arc::make_mut(&mut group);
        for (key, value) in &change.values {
            // Copies, because a slice would keep the whole buffer of its entry in memory.
            let before = match value {
                Some(value) => values.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
                None => values.remove(key),
            };
            if !change.clears {
                undo.values.insert(key.clone(), before);
            }
        }
        if !values.is_empty() {
            let group = SizedKvTableGroup { values: group, bytes };
            self.groups.insert(Arc::clone(&change.name), group);
        }
        undo
    }

    /// Appends the groups after `after` as a snapshot has them, until they take `bytes`. Returns the name of the last, if more follow.
    ///
    /// Each group is `length u32`, and the [`ReplicatedKvTableDelta`] that consist of its [`KvTableGroupChange::replacing`].
    pub(crate) fn encode_after(&self, after: &str, bytes: usize, out: &mut Vec<u8>) -> Option<Arc<str>> {
        let (ReplicatedKvTableDelta(part), has_more) = self.part_after(after, bytes);
        let last = part.last().map(|change| Arc::clone(&change.name));
        for change in part {
            let group = ReplicatedKvTableDelta(vec![change]);
            out.put_u32_le(u32::try_from(COUNT_BYTES + group.bytes()).expect("a group is bounded"));
            group.encode(out);
        }
        last.filter(|_| has_more)
    }

    /// Decodes the next group of a snapshot.
    pub(crate) fn decode_next(&mut self, from: &mut Bytes) -> Result<(), LogDecodeError> {
        const INVALID: LogDecodeError = LogDecodeError::Field("group of the table");
        let length = usize::try_from(get_u32(from)?).unwrap_or(usize::MAX);
        if length > COUNT_BYTES + CHANGES_BYTES_MAX {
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
        let is_whole =
            change.clears && !change.values.is_empty() && change.values.values().all(Option::is_some);
        let is_next = (self.groups.last_key_value()).is_none_or(|(last, _)| *last < change.name);
        if !(encoded.is_empty() && is_whole && is_next && self.accepts(&changes)) {
            return Err(INVALID);
        }
        self.change(change);
        Ok(())
    }
}

/// The size of a change without its values.
fn name_bytes(name: &str) -> usize {
    LENGTH_BYTES + name.len() + FLAG_BYTES + size_of::<u32>()
}

/// The size of a value in a change, or of its removal.
fn value_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    LENGTH_BYTES + key.len() + FLAG_BYTES + value.map_or(0, |value| LENGTH_BYTES + value.len())
}

impl KvTableGroupChange {
    /// The change after which the group has exactly these values.
    pub fn replacing(name: &Arc<str>, group: &TableGroup) -> Self {
        let values = group
            .iter()
            .map(|(key, value)| (key.clone(), Some(value.clone())));
        Self {
            name: Arc::clone(name),
            clears: true,
            values: values.collect(),
        }
    }

    /// The size of its encoding.
    pub fn bytes(&self) -> usize {
        let values = self.values.iter();
        let values = values.map(|(key, value)| value_bytes(key, value.as_ref()));
        name_bytes(&self.name) + values.sum::<usize>()
    }

    /// The size of the group after this change.
    fn bytes_after(&self, before: Option<&SizedKvTableGroup>) -> usize {
        let kept = before.filter(|_| !self.clears);
        let mut bytes = kept.map_or(0, |group| group.bytes);
        for (key, value) in &self.values {
            let size = |value: Option<&Bytes>| value.map_or(0, |value| value_bytes(key, Some(value)));
            bytes = bytes + size(value.as_ref()) - size(kept.and_then(|group| group.values.get(key)));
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
            put_text(&change.name, out);
            out.put_u8(change.clears.into());
            out.put_u32_le(u32::try_from(change.values.len()).expect("changes are bounded"));
            for (key, value) in &change.values {
                put_bytes(key, out);
                out.put_u8(value.is_some().into());
                if let Some(value) = value {
                    put_bytes(value, out);
                }
            }
        }
    }

    /// Decodes the output of [`ReplicatedKvTableDelta::encode`].
    pub fn decode(from: &mut Bytes) -> Result<Self, LogDecodeError> {
        let mut changes = Vec::new();
        let length = from.len();
        for _ in 0..get_u16(from)? {
            let name = get_text(from)?.into();
            let clears = get_flag(from, "clearing flag")?;
            let mut values = BTreeMap::new();
            for _ in 0..get_u32(from)? {
                let key = get_bytes(from)?;
                let value = get_flag(from, "value flag")?.then(|| get_bytes(from));
                if values.insert(key, value.transpose()?).is_some() {
                    return Err(LogDecodeError::Field("key, which occurs twice"));
                }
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
                table.accepts(&ReplicatedKvTableDelta(changes)),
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
            prop_assert_eq!(table.bytes() + names, ReplicatedKvTableDelta(table.groups_after("").collect()).bytes());
            table.apply(&undo);
            prop_assert_eq!(table, before);

            let mut encoded = Vec::new();
            second.encode(&mut encoded);
            prop_assert_eq!(encoded.len(), 2 + second.bytes());
            prop_assert_eq!(ReplicatedKvTableDelta::decode(&mut encoded.into()), Ok(second));
        }
    }
}
