//! How a consumer is stored in the replicated [table](raftlog_model::table). Each consumer is one [`TableGroup`], which has its name and
//! these keys:
//!
//! | key | value |
//! | --- | --- |
//! | `s` | the settings, as `raftlog.v1.ConsumerSettings`; the field of the delay has the earlier delay |
//! | `p` | `position u64` |
//! | `q` and the subject of an open queue | a [`StoredQueueRow`] without a wait |
//! | `w` and the subject of an open queue | a [`StoredQueueRow`] with a [`StoredRetryWait`] |
//! | `l` and the subject of a queue | a [`StoredLease`], from a planned stop until the first checkpoint of the next epoch |
//! | `u` | an [`PendingFilterUpdate`] |
//! | `e` | `index u64` of the last erasure that was applied to the rows |
//! | `d` | `delay u64` in milliseconds, unless it is 0 |
//! | `r` | a [`PendingDeliveryDelayReduction`] |
//! | `h` | the byte 1, while the consumer is paused |
//! | `m` | `max_leases` and `max_rate` as `raftlog.v1.ConsumerSettings`, if there is a limit |
//! | `z` and the subject of an open queue | `postponements u32`, and a value as for `w`, if the queue has postponements |
//! | `o` and the subject of a dormant queue | a [`StoredQueueExtent`], the byte `q`, `w` or `z`, and a value as for that key |
//! | `t` | `raftlog.v1.ConsumerTags`, if there are tags. A version without tags rejects this key, whereas it would drop a field of `s` |
//! | `g` | `group_depth`, `priorities` and `max_leases_per_group` as `raftlog.v1.ConsumerSettings`, if there are groups |
//! | `b` and the name of a group with a backlog | a [`StoredGroupRow`] |
//!
//! Numbers are little-endian. The keys from `w` on need feature level 5, those from `m` on level 6, and those from `t` on level 7.

pub mod round;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use raftlog_model::attributes::{Tags, check_subject};
use raftlog_model::codec::LogDecodeError;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::{
    CHANGES_BYTES_MAX, GROUPS_MAX, KvTableGroupChange, ReplicatedKvTable, TABLE_BYTES_MAX, TableGroup,
};
use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_time::milliseconds;

use crate::grouping::ConsumerGrouping;
use crate::settings::{DeliveryLimits, DeliveryOrder, ValidatedConsumerSettings, check_name, checked_tags};
pub use values::{
    PendingDeliveryDelayReduction, PendingFilterUpdate, QueueWaitCause, StoredGroupRow, StoredLease,
    StoredQueueExtent, StoredQueueRow, StoredRetryWait,
};
use values::{decode_delay, encode_delay};

/// The minimum time between two checkpoints.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);

const SETTINGS: &[u8] = b"s";
const POSITION: &[u8] = b"p";
const UPDATE: &[u8] = b"u";
const ERASURE: &[u8] = b"e";
const DELAY: &[u8] = b"d";
const DELAY_REDUCTION: &[u8] = b"r";
const PAUSED: &[u8] = b"h";
const LIMITS: &[u8] = b"m";
const TAGS: &[u8] = b"t";
const GROUPING: &[u8] = b"g";
const GROUP_BACKLOG: u8 = b'b';
const QUEUE: u8 = b'q';
const WAITING_QUEUE: u8 = b'w';
const POSTPONED_QUEUE: u8 = b'z';
const DORMANT_QUEUE: u8 = b'o';
const LEASE: u8 = b'l';

/// The size of a row in a checkpoint, without subject, wait and error.
pub const ROW_BYTES: usize = 27;
/// The bytes that a checkpoint needs for the lengths of a key and its value.
const LENGTHS_BYTES: usize = 5;
/// An upper bound of the bytes that a checkpoint needs for a group, besides its keys and values.
const GROUP_HEADER_BYTES: usize = 256;

/// The state of a consumer that survives a change of leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredConsumer {
    /// Its settings.
    pub settings: ValidatedConsumerSettings,
    /// Its position.
    pub position: OperationIndex,
    /// Its open queues by subject.
    pub rows: BTreeMap<Arc<str>, StoredQueueRow>,
    /// Its groups with a backlog, by name.
    pub groups: BTreeMap<Arc<str>, StoredGroupRow>,
    /// The leases that the next epoch continues, by subject. A lease without operations may have no row.
    pub leases: BTreeMap<Arc<str>, StoredLease>,
    /// The latest update, if it lacks entries that the filter still has.
    pub update: Option<PendingFilterUpdate>,
    /// The latest update or rollback, if it has a shorter delay than the settings.
    pub delay_reduction: Option<PendingDeliveryDelayReduction>,
    /// No row has an error that may quote data of the erasures up to this index.
    pub erasure: OperationIndex,
}

/// The consumers of a table by name, without the rows that an unfinished round has left beyond the position or outside the filter.
pub fn decode(table: &ReplicatedKvTable) -> Result<BTreeMap<Arc<str>, StoredConsumer>, LogDecodeError> {
    let mut consumers = decode_without_dormant_rows(table)?;
    for (consumer, (_, group)) in consumers.values_mut().zip(table.groups()) {
        let mut rows = consumer.rows.clone();
        for dormant in consumer.dormant_rows(group) {
            let (subject, row) = dormant?;
            rows.insert(subject.into(), row);
        }
        rows.retain(|subject, row| consumer.is_open(subject, row));
        consumer.rows = rows;
        let mut groups = std::mem::take(&mut consumer.groups);
        groups.retain(|name, row| consumer.has_backlog(name, *row));
        consumer.groups = groups;
    }
    Ok(consumers)
}

/// The consumers of a table by name, with the rows of their groups and active queues as they are stored.
pub fn decode_without_dormant_rows(
    table: &ReplicatedKvTable,
) -> Result<BTreeMap<Arc<str>, StoredConsumer>, LogDecodeError> {
    let consumers = table.groups().map(|(name, group)| {
        check_name(name).map_err(|_| LogDecodeError::Field("name of a consumer"))?;
        Ok((Arc::clone(name), StoredConsumer::decode(group)?))
    });
    consumers.collect()
}

/// Checks that the table is no larger than checkpoints can make it.
pub fn check_size(table: &ReplicatedKvTable) -> Result<(), LogDecodeError> {
    let is_valid = table.groups().len() <= GROUPS_MAX && table.bytes() <= TABLE_BYTES_MAX;
    is_valid
        .then_some(())
        .ok_or(LogDecodeError::Field("size of the table"))
}

impl StoredConsumer {
    /// Whether the operation matches the filter and the tags, and is not done.
    pub fn is_pending(&self, index: OperationIndex, subject: &str, tags: Tags<'_>) -> bool {
        let row = self.rows.get(self.settings.queue_of(subject));
        self.settings.selection().matches(subject, tags)
            && (index > self.position_of(subject) || row.is_some_and(|row| row.next <= index))
    }

    /// The position for the operations of a subject: that of its group if this has a backlog, and otherwise the consumer's.
    pub fn position_of(&self, subject: &str) -> OperationIndex {
        let group = self.settings.group_of(subject);
        let row = group.and_then(|group| self.groups.get(group));
        row.map_or(self.position, |row| self.position.min(row.next - 1))
    }

    /// Whether a row stands for an open queue, and is not left over from an unfinished round.
    pub fn is_open(&self, subject: &str, row: &StoredQueueRow) -> bool {
        let is_selected = self.settings.order == DeliveryOrder::Log
            || crate::filter::matches(&self.settings.filter, subject);
        row.next <= self.position_of(subject) && is_selected
    }

    /// Whether the row of a group stands for a backlog, and is not left over from an unfinished round.
    pub fn has_backlog(&self, name: &str, row: StoredGroupRow) -> bool {
        row.next <= self.position && crate::filter::overlaps_group(&self.settings.filter, name)
    }

    /// Decodes the rows that [`decode_without_dormant_rows`] has left out of this consumer.
    pub fn dormant_rows<'a>(
        &'a self,
        group: &'a TableGroup,
    ) -> impl Iterator<Item = Result<(&'a str, StoredQueueRow), LogDecodeError>> {
        let entries = group
            .entries_from(&[DORMANT_QUEUE])
            .map_while(|(key, value)| Some((key.strip_prefix(&[DORMANT_QUEUE])?, value)));
        entries.map(|(subject, value)| {
            let subject = decode_subject(subject)
                .filter(|it| !self.rows.contains_key(*it) && !self.leases.contains_key(*it));
            subject
                .zip(StoredQueueRow::decode_dormant(value))
                .ok_or(LogDecodeError::Field("queue of a consumer"))
        })
    }

    /// The consumer needs no operation before this.
    pub fn first_needed(&self) -> OperationIndex {
        let rows = self.rows.values().map(|row| row.next);
        let groups = self.groups.values().map(|row| row.next);
        rows.chain(groups).fold(self.position.saturating_add(1), Ord::min)
    }

    /// Forgets the operations after `last`, whose indexes a restored cluster uses again.
    pub fn truncate(&mut self, last: OperationIndex) {
        self.position = self.position.min(last);
        self.rows.retain(|_, row| row.next <= self.position);
        self.groups.retain(|_, row| row.next <= self.position);
    }

    /// Clears the state that concerns only the running cluster: leases, waits, pending updates, and the erasure index.
    pub fn forget_workers(&mut self) {
        self.leases.clear();
        self.update = None;
        self.delay_reduction = None;
        self.erasure = OperationIndex(0);
        for row in self.rows.values_mut() {
            if row.wait.take().is_some() {
                row.attempts = 0;
                row.error.clear();
            }
        }
    }

    /// The bytes that leases may add to the consumer, so that it still fits into one checkpoint.
    pub fn room_for_leases(&self, name: &Arc<str>) -> usize {
        let bytes = self.change(name, None).bytes();
        CHANGES_BYTES_MAX.saturating_sub(bytes + 2 * GROUP_HEADER_BYTES)
    }

    /// Returns the changes that add this consumer to a table. Each fits into an entry, and within the share there is only one.
    pub fn to_changes(&self, name: &Arc<str>) -> impl Iterator<Item = KvTableGroupChange> {
        let without_rows = Self {
            settings: self.settings.clone(),
            rows: BTreeMap::new(),
            groups: BTreeMap::new(),
            leases: self.leases.clone(),
            update: self.update.clone(),
            delay_reduction: self.delay_reduction.clone(),
            ..*self
        };
        let mut first = Some(without_rows.change(name, None));
        let groups = self.groups.iter();
        let mut rows = self
            .rows
            .iter()
            .map(|(subject, row)| (row_key(subject, row), row.encode()))
            .chain(groups.map(|(name, row)| (key(GROUP_BACKLOG, name), row.encode())))
            .peekable();
        std::iter::from_fn(move || {
            let further = || KvTableGroupChange {
                name: Arc::clone(name),
                clears: false,
                values: BTreeMap::new(),
            };
            let mut change = first.take().or_else(|| rows.peek().map(|_| further()))?;
            let mut bytes = change.bytes();
            while let Some((key, value)) = rows
                .next_if(|(key, value)| bytes + LENGTHS_BYTES + key.len() + value.len() <= CHANGES_BYTES_MAX)
            {
                bytes += LENGTHS_BYTES + key.len() + value.len();
                change.values.insert(key, Some(value));
            }
            Some(change)
        })
    }

    /// Returns the change of the table that turns `before` into this consumer. Without `before`, the change replaces the whole group.
    pub fn change(&self, name: &Arc<str>, before: Option<&Self>) -> KvTableGroupChange {
        let mut values = BTreeMap::new();
        if before.is_none_or(|before| before.settings != self.settings) {
            let mut settings = self.settings.to_wire_without_groups();
            settings.delay_milliseconds = self.settings.earlier_delay.map(milliseconds);
            settings.max_leases = None;
            settings.max_rate = None;
            let tags = settings.tags.take();
            if before.and_then(|before| before.settings.tags.as_ref()) != self.settings.tags.as_ref() {
                values.insert(TAGS.into(), tags.map(|tags| tags.encode_to_vec().into()));
            }
            values.insert(SETTINGS.into(), Some(settings.encode_to_vec().into()));
        }
        if before.is_none_or(|before| before.position != self.position) {
            values.insert(
                POSITION.into(),
                Some(Bytes::copy_from_slice(&self.position.0.to_le_bytes())),
            );
        }
        if before.and_then(|before| before.update.as_ref()) != self.update.as_ref() {
            values.insert(
                UPDATE.into(),
                self.update.as_ref().map(PendingFilterUpdate::encode),
            );
        }
        if before.and_then(|before| before.delay_reduction.as_ref()) != self.delay_reduction.as_ref() {
            values.insert(
                DELAY_REDUCTION.into(),
                self.delay_reduction
                    .as_ref()
                    .map(PendingDeliveryDelayReduction::encode),
            );
        }
        let delay = self.settings.delay;
        if before.map_or(Duration::ZERO, |before| before.settings.delay) != delay {
            values.insert(DELAY.into(), (!delay.is_zero()).then(|| encode_delay(delay)));
        }
        let limits = self.settings.limits;
        if before.map_or_default(|before| before.settings.limits) != limits {
            let value = limits.has_any().then(|| limits.to_wire().encode_to_vec().into());
            values.insert(LIMITS.into(), value);
        }
        let grouping = self.settings.grouping.as_ref();
        if before.and_then(|before| before.settings.grouping.as_ref()) != grouping {
            values.insert(GROUPING.into(), grouping.map(encode_grouping));
        }
        let is_paused = self.settings.is_paused;
        if before.is_some_and(|before| before.settings.is_paused) != is_paused {
            values.insert(PAUSED.into(), is_paused.then(|| Bytes::from_static(&[1])));
        }
        if before.map_or(OperationIndex(0), |before| before.erasure) != self.erasure {
            values.insert(
                ERASURE.into(),
                Some(Bytes::copy_from_slice(&self.erasure.0.to_le_bytes())),
            );
        }
        for (subject, earlier) in before.iter().flat_map(|before| &before.rows) {
            plant!(ClosedQueueStaysStored if !self.rows.contains_key(subject), continue);
            let keeps_key = |row: &StoredQueueRow| row_kind(row) == row_kind(earlier);
            if !self.rows.get(subject).is_some_and(keeps_key) {
                values.insert(row_key(subject, earlier), None);
            }
        }
        for (subject, row) in &self.rows {
            if before.is_none_or(|before| before.rows.get(subject) != Some(row)) {
                values.insert(row_key(subject, row), Some(row.encode()));
            }
        }
        for group in before.iter().flat_map(|before| before.groups.keys()) {
            if !self.groups.contains_key(group) {
                values.insert(key(GROUP_BACKLOG, group), None);
            }
        }
        for (group, row) in &self.groups {
            if before.is_none_or(|before| before.groups.get(group) != Some(row)) {
                values.insert(key(GROUP_BACKLOG, group), Some(row.encode()));
            }
        }
        for subject in before.iter().flat_map(|before| before.leases.keys()) {
            if !self.leases.contains_key(subject) {
                values.insert(key(LEASE, subject), None);
            }
        }
        for (subject, lease) in &self.leases {
            if before.is_none_or(|before| before.leases.get(subject) != Some(lease)) {
                values.insert(key(LEASE, subject), Some(lease.encode()));
            }
        }
        KvTableGroupChange {
            name: Arc::clone(name),
            clears: before.is_none(),
            values,
        }
    }

    fn decode(group: &TableGroup) -> Result<Self, LogDecodeError> {
        let settings = decode_settings(group);
        let position = group.get(POSITION).and_then(decode_index);
        let erasure = group.get(ERASURE).map_or(Some(OperationIndex(0)), decode_index);
        let update = group.get(UPDATE).map(PendingFilterUpdate::decode);
        let update = update.map(|update| update.ok_or(LogDecodeError::Field("update of a consumer")));
        let shortening = group
            .get(DELAY_REDUCTION)
            .map(PendingDeliveryDelayReduction::decode);
        let shortening =
            shortening.map(|it| it.ok_or(LogDecodeError::Field("requested delay of a consumer")));
        let mut stored = Self {
            settings: settings.ok_or(LogDecodeError::Field("settings of a consumer"))?,
            position: position.ok_or(LogDecodeError::Field("position of a consumer"))?,
            erasure: erasure.ok_or(LogDecodeError::Field("erasure of a consumer"))?,
            rows: BTreeMap::new(),
            groups: BTreeMap::new(),
            leases: BTreeMap::new(),
            update: update.transpose()?,
            delay_reduction: shortening.transpose()?,
        };
        let before_dormant = group
            .entries()
            .take_while(|(key, _)| key.first() < Some(&DORMANT_QUEUE));
        for (key, value) in before_dormant.chain(group.entries_from(&[DORMANT_QUEUE + 1])) {
            if ![
                SETTINGS,
                POSITION,
                UPDATE,
                ERASURE,
                DELAY,
                DELAY_REDUCTION,
                PAUSED,
                LIMITS,
                TAGS,
                GROUPING,
            ]
            .contains(&key)
            {
                let added = stored.add_row_or_lease(key, value);
                added.ok_or(LogDecodeError::Field("queue of a consumer"))?;
            }
        }
        Ok(stored)
    }

    /// Returns `None` if the value is invalid, or if the queue already has one of its kind.
    fn add_row_or_lease(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (kind, subject) = key.split_first()?;
        let subject: Arc<str> = decode_subject(subject)?.into();
        let is_new = match *kind {
            LEASE => self.leases.insert(subject, StoredLease::decode(value)?).is_none(),
            GROUP_BACKLOG => {
                self.settings
                    .group_of(&subject)
                    .filter(|group| **group == *subject)?;
                self.groups
                    .insert(subject, StoredGroupRow::decode(value)?)
                    .is_none()
            }
            kind => self
                .rows
                .insert(subject, StoredQueueRow::decode(kind, value)?)
                .is_none(),
        };
        is_new.then_some(())
    }
}

fn decode_settings(group: &TableGroup) -> Option<ValidatedConsumerSettings> {
    let given = v1::ConsumerSettings::decode(group.get(SETTINGS)?).ok()?;
    let mut settings = ValidatedConsumerSettings::new(String::new()).with(&given).ok()?;
    settings.delay = group.get(DELAY).map_or(Some(Duration::ZERO), decode_delay)?;
    settings.earlier_delay = given.delay_milliseconds.map(Duration::from_millis);
    settings.is_paused = group.contains_key(PAUSED);
    let limits = group.get(LIMITS).unwrap_or_default();
    plant!(LimitsNotLoaded, let limits = &[][..]);
    let limits = v1::ConsumerSettings::decode(limits).ok()?;
    settings.limits = DeliveryLimits::default().with(&limits).ok()?;
    let tags = v1::ConsumerTags::decode(group.get(TAGS).unwrap_or_default()).ok()?;
    settings.tags = checked_tags(&tags).ok()?;
    let grouping = v1::ConsumerSettings::decode(group.get(GROUPING).unwrap_or_default()).ok()?;
    settings.grouping = ConsumerGrouping::with(None, &grouping).ok()?;
    (settings.order == DeliveryOrder::Subject || settings.grouping.is_none()).then_some(settings)
}

fn encode_grouping(grouping: &ConsumerGrouping) -> Bytes {
    let mut settings = v1::ConsumerSettings::default();
    ConsumerGrouping::describe(Some(grouping), &mut settings);
    settings.encode_to_vec().into()
}

fn decode_subject(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|subject| check_subject(subject).is_ok())
}

fn decode_index(value: &[u8]) -> Option<OperationIndex> {
    let index = u64::from_le_bytes(value.try_into().ok()?);
    (index < u64::MAX).then_some(OperationIndex(index))
}

/// The key of a row or a lease.
fn key(kind: u8, subject: &str) -> Bytes {
    [&[kind], subject.as_bytes()].concat().into()
}

fn row_key(subject: &str, row: &StoredQueueRow) -> Bytes {
    key(row_kind(row), subject)
}

fn row_kind(row: &StoredQueueRow) -> u8 {
    if row.extent.is_some() {
        DORMANT_QUEUE
    } else {
        wait_kind(row)
    }
}

fn wait_kind(row: &StoredQueueRow) -> u8 {
    match row.wait {
        None => QUEUE,
        Some(wait) if wait.postponements > 0 => POSTPONED_QUEUE,
        Some(_) => WAITING_QUEUE,
    }
}

/// The size of a lease in a checkpoint.
pub fn lease_bytes(subject: &str, lease: &StoredLease) -> usize {
    LENGTHS_BYTES + key(LEASE, subject).len() + lease.encode().len()
}
