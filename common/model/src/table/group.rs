//! One group of the table. It may have millions of small values, so they are packed into pages, which copies of the group share.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use immutable_chunkmap::map::Map;

use super::value_bytes;
use crate::codec::put_bytes;

/// A page has about one to two times this size, unless it is the last or its values are larger. A change of a value copies its page.
/// glibc takes much longer to allocate more than 1 KiB.
const PAGE_BYTES: usize = 480;
/// The number of pages in a node of the tree.
const PAGES_PER_NODE: usize = 16;

type SharedBytes = Arc<[u8]>;
type Pages = Map<SharedBytes, SharedBytes, PAGES_PER_NODE>;

/// The values of a group by their keys. Keys and values are shorter than 64 KiB. A clone takes constant time.
#[derive(Clone, Default)]
pub struct TableGroup {
    /// The pages by their ends. An end is at least the page's last key, and below the keys of the next. A page has keys and values in turn,
    /// each after its length as `u16`.
    pages: Pages,
    /// The sum of [`value_bytes`].
    bytes: usize,
}

impl TableGroup {
    /// An empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether the group has no value.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// The size of its keys and values in a change.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (found, value) = self.entries_from(key).next()?;
        (found == key).then_some(value)
    }

    /// Whether the key has a value.
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// The keys in ascending order, with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.entries_from(&[])
    }

    /// Like [`Self::entries`], from the key `first` on.
    pub fn entries_from<'a>(&'a self, first: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let first = SharedBytes::from(first);
        let pages = self.pages.range::<SharedBytes, _>(Arc::clone(&first)..);
        pages
            .flat_map(|(_, page)| entries_of(page))
            .skip_while(move |(key, _)| *key < &first[..])
    }

    /// Sets or removes values. Returns the earlier values of their keys.
    pub(super) fn change(
        &mut self,
        values: &BTreeMap<Bytes, Option<Bytes>>,
    ) -> BTreeMap<Bytes, Option<Bytes>> {
        let mut earlier = Vec::with_capacity(values.len());
        let mut changes = values.iter().peekable();
        let mut merged = Vec::new();
        while let Some(&(first, _)) = changes.peek() {
            let own = page_from(&self.pages, first);
            // The last page also takes the keys after its end.
            let page = own.or_else(|| (&self.pages).into_iter().next_back());
            let mut kept = entries_of(page.map_or(&[], |(_, page)| page)).peekable();
            merged.clear();
            while let Some((key, value)) =
                changes.next_if(|(key, _)| own.is_none_or(|(end, _)| key[..] <= end[..]))
            {
                while let Some(entry) = kept.next_if(|(other, _)| *other < &key[..]) {
                    put_entry(entry, &mut merged);
                }
                let replaced = kept
                    .next_if(|(other, _)| *other == &key[..])
                    .map(|(_, value)| value);
                self.bytes -= replaced.map_or(0, |value| value_bytes(key, Some(value)));
                earlier.push((key.clone(), replaced.map(Bytes::copy_from_slice)));
                if let Some(value) = value.as_deref() {
                    self.bytes += value_bytes(key, Some(value));
                    put_entry((&key[..], value), &mut merged);
                }
            }
            for entry in kept {
                put_entry(entry, &mut merged);
            }
            let keeps_its_place = own.is_some() && (PAGE_BYTES / 2..2 * PAGE_BYTES).contains(&merged.len());
            match page.map(|(end, _)| Arc::clone(end)) {
                Some(end) if keeps_its_place => {
                    *self.pages.get_mut_cow(&end).expect("it was just read") = merged[..].into();
                }
                Some(end) => self.replace_page(&end, &mut merged),
                None => self.insert_pages(&merged),
            }
        }
        earlier.into_iter().collect()
    }

    /// Replaces a page by as many as these entries need. If they are few, they join the next page.
    fn replace_page(&mut self, end: &SharedBytes, entries: &mut Vec<u8>) {
        self.pages.remove_cow(end);
        if entries.len() < PAGE_BYTES / 2
            && let Some(next) = page_from(&self.pages, end).map(|(next, _)| Arc::clone(next))
        {
            entries.extend_from_slice(&self.pages.remove_cow(&next).unwrap_or_default());
        }
        self.insert_pages(entries);
    }

    /// Divides consecutive entries into pages.
    fn insert_pages(&mut self, mut entries: &[u8]) {
        let mut rest = entries;
        while let Some((key, _)) = take_entry(&mut rest) {
            let length = entries.len() - rest.len();
            if rest.is_empty() || length.min(rest.len()) >= PAGE_BYTES {
                self.pages.insert_cow(key.into(), entries[..length].into());
                entries = rest;
            }
        }
    }
}

/// The end and the entries of the first page that does not end before `key`.
fn page_from<'a>(pages: &'a Pages, key: &'a [u8]) -> Option<(&'a SharedBytes, &'a SharedBytes)> {
    let later = (Bound::Included(key), Bound::Unbounded);
    pages.range::<[u8], _>(later).next()
}

fn put_entry((key, value): (&[u8], &[u8]), page: &mut Vec<u8>) {
    put_bytes(key, page);
    put_bytes(value, page);
}

fn entries_of(mut page: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || take_entry(&mut page))
}

fn take_entry<'a>(page: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    Some((take_field(page)?, take_field(page)?))
}

fn take_field<'a>(page: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = page.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
    *page = rest;
    Some(field)
}

impl FromIterator<(Bytes, Bytes)> for TableGroup {
    fn from_iter<I: IntoIterator<Item = (Bytes, Bytes)>>(entries: I) -> Self {
        let mut group = Self::new();
        group.change(
            &entries
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .collect(),
        );
        group
    }
}

/// The boundaries of pages depend on the history of a group, and do not count.
impl PartialEq for TableGroup {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes && self.entries().eq(other.entries())
    }
}

impl Eq for TableGroup {}

impl fmt::Debug for TableGroup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self
            .entries()
            .map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        formatter.debug_map().entries(entries).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn changes() -> impl Strategy<Value = BTreeMap<Bytes, Option<Bytes>>> {
        let key = any::<u8>().prop_map(|key| Bytes::from(vec![key]));
        let value = (0..900_usize).prop_map(|length| Bytes::from(vec![7; length]));
        btree_map(key, proptest::option::of(value), 0..120)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn group_agrees_with_a_map_and_leaves_its_copies_alone(steps in vec(changes(), 1..10)) {
            let mut group = TableGroup::new();
            let mut model = BTreeMap::<Bytes, Bytes>::new();
            for values in steps {
                let copy = group.clone();
                let before = TableGroup::from_iter(model.clone());
                let earlier = group.change(&values);
                for (key, value) in values {
                    prop_assert_eq!(group.get(&key), value.as_deref());
                    prop_assert_eq!(&earlier[&key], &model.remove(&key));
                    model.extend(value.map(|value| (key, value)));
                }
                prop_assert!(group.entries().eq(model.iter().map(|(key, value)| (&key[..], &value[..]))));
                prop_assert_eq!(copy, before);
            }
        }
    }

    #[test]
    fn change_of_a_shared_group_copies_one_page() {
        let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
        let copy: TableGroup = (0..10_000).map(|number| (key(number), key(0))).collect();
        let mut group = copy.clone();
        group.change(&[(key(5_000), Some(key(1)))].into());
        let pairs = (&group.pages).into_iter().zip(&copy.pages);
        let copied = pairs.filter(|((_, own), (_, other))| own.as_ptr() != other.as_ptr());
        let bytes: usize = copied.map(|((_, page), _)| page.len()).sum();
        assert!((1..2 * PAGE_BYTES).contains(&bytes), "{bytes}");
    }
}
