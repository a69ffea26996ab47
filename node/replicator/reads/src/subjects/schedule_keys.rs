//! The second keys, under which the index lists the settings and cursors of schedules. They begin with a byte that UTF-8 lacks, so they
//! follow all subjects in a file, and also the [keys of tags](super::tag_keys). Their numbers are big-endian, so they sort as bytes.
//!
//! | key | content |
//! | --- | --- |
//! | cursor | `ff 00`, cluster u64, and the complements of time and index u64. So the highest cursor of a cluster comes first |
//! | setting | `ff 01`, time u64, index u64, weight u32, subject. So a cancelled setting is passed without a read of the log |

use bytes::{Buf as _, BufMut as _};
use raftlog_model::attributes::SUBJECT_BYTES_MAX;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::schedule::{ScheduleCursor, ScheduleKey};
use raftlog_time::UnixMicros;

use super::tag_keys;

const FIRST_BYTE: u8 = 0xff;
const CURSOR_TAG: &[u8] = &[FIRST_BYTE, 0];
pub(super) const SETTING_TAG: &[u8] = &[FIRST_BYTE, 1];
/// The length of the key of a setting, without its subject.
const SETTING_BYTES: usize = SETTING_TAG.len() + 2 * size_of::<u64>() + size_of::<u32>();
/// No subject or second key is longer.
pub(super) const KEY_BYTES_MAX: usize = tag_keys::KEY_BYTES_MAX;
const _: () =
    assert!(SETTING_BYTES + SUBJECT_BYTES_MAX <= KEY_BYTES_MAX && tag_keys::FIRST_BYTE < FIRST_BYTE);

pub(super) fn is_second_key(key: &[u8]) -> bool {
    key.first().is_some_and(|first| *first >= tag_keys::FIRST_BYTE)
}

/// The content of the second key of a setting.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IndexedScheduleSetting<'a> {
    pub(super) key: ScheduleKey,
    pub(super) weight: usize,
    pub(super) subject: &'a [u8],
}

impl<'a> IndexedScheduleSetting<'a> {
    pub(super) fn encode(self) -> Box<[u8]> {
        let mut out = Vec::with_capacity(SETTING_BYTES + self.subject.len());
        out.put_slice(SETTING_TAG);
        out.put_u64(self.key.time.0);
        out.put_u64(self.key.index.0);
        out.put_u32(u32::try_from(self.weight).unwrap_or(u32::MAX));
        out.put_slice(self.subject);
        out.into()
    }

    pub(super) fn decode(encoded: &'a [u8]) -> Option<Self> {
        let mut rest = encoded.strip_prefix(SETTING_TAG)?;
        let time = UnixMicros(rest.try_get_u64().ok()?);
        let index = OperationIndex(rest.try_get_u64().ok()?);
        let weight = usize::try_from(rest.try_get_u32().ok()?).ok()?;
        Some(Self {
            key: ScheduleKey { time, index },
            weight,
            subject: rest,
        })
    }
}

/// The keys of all cursors of a cluster begin with this.
pub(super) fn cursor_prefix(cluster: u64) -> Vec<u8> {
    let mut out = CURSOR_TAG.to_vec();
    out.put_u64(cluster);
    out
}

pub(super) fn encode_cursor(cursor: ScheduleCursor) -> Box<[u8]> {
    let mut out = cursor_prefix(cursor.cluster);
    out.put_u64(!cursor.key.time.0);
    out.put_u64(!cursor.key.index.0);
    out.into()
}

/// `None` unless the key has this [prefix](cursor_prefix).
pub(super) fn decode_cursor(encoded: &[u8], prefix: &[u8]) -> Option<ScheduleKey> {
    let mut rest = encoded.strip_prefix(prefix)?;
    let time = UnixMicros(!rest.try_get_u64().ok()?);
    let index = OperationIndex(!rest.try_get_u64().ok()?);
    Some(ScheduleKey { time, index })
}

/// A setting that is pending unless a part of the index has a later operation of its subject.
#[derive(Debug)]
pub(super) struct PendingScheduleCandidate {
    pub(super) key: ScheduleKey,
    pub(super) weight: usize,
    pub(super) subject: Box<[u8]>,
    pub(super) is_superseded: bool,
}

impl PendingScheduleCandidate {
    pub(super) fn of(setting: IndexedScheduleSetting<'_>) -> Self {
        Self {
            key: setting.key,
            weight: setting.weight,
            subject: setting.subject.into(),
            is_superseded: false,
        }
    }

    /// Whether the operations up to `highest` still have to be searched.
    pub(super) fn depends_on(&self, highest: OperationIndex) -> bool {
        !self.is_superseded && self.key.index < highest
    }

    /// Takes an operation of its subject.
    pub(super) fn compare_with(&mut self, index: OperationIndex) {
        self.is_superseded |= index > self.key.index;
    }
}
