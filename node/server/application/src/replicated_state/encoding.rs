//! The encoding of the replicated state in snapshots.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use raftlog_model::codec::{LogDecodeError, get_flag, get_u8, get_u32, get_u64};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::parked::ParkedOperationSet;
use raftlog_model::submission::OPERATIONS_MAX;
use raftlog_model::table::{GROUPS_MAX, KvTableCursor, ReplicatedKvTable};
use raftlog_time::UnixMicros;

use super::ReplicatedState;
use crate::entry::encoding::{
    decode_configuration, decode_joint_configuration, encode_configuration, encode_old_voters,
};
use crate::feature_gate::FeatureGateState;
use crate::keys::IdempotencyKeyTable;
use crate::session::{SessionResponseFormat, SessionTable};

/// This is added to the feature level in the first byte if there are groups in the table, or outputs.
const EXTENDED: u8 = 100;

/// Larger operation indexes are rejected, so that the operations that follow a snapshot always have an index.
const OPERATION_INDEX_MAX: u64 = u64::MAX / 2;

/// Progress of an encoding in pieces. The replicated state must not change meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedStateEncodeProgress {
    begun: bool,
    table: KvTableCursor,
    /// Number of idempotency keys that are encoded.
    keys: usize,
    /// Sessions last used up to here are encoded.
    sessions_through: LogIndex,
    ended: bool,
}

impl ReplicatedStateEncodeProgress {
    /// Whether the encoding is complete.
    pub fn is_complete(&self) -> bool {
        self.ended
    }
}

impl ReplicatedState {
    /// Appends the next piece of the encoding that [`ReplicatedState::encode`] describes: about `bytes` of groups, keys or
    /// sessions, or all that remain.
    pub fn encode_piece(&self, encoded: &mut ReplicatedStateEncodeProgress, bytes: usize, out: &mut Vec<u8>) {
        if !encoded.begun {
            encoded.begun = true;
            self.encode_header(out);
        }
        self.table.encode_part(&mut encoded.table, bytes, out);
        if self.table.continues_at(&encoded.table) {
            return;
        }
        if encoded.keys < self.keys.len() {
            encoded.keys = self.keys.encode_after(encoded.keys, bytes, out);
            if encoded.keys < self.keys.len() {
                return;
            }
        }
        match self
            .sessions
            .encode_after(encoded.sessions_through, self.response_format(), bytes, out)
        {
            Some(through) => encoded.sessions_through = through,
            None => encoded.ended = true,
        }
    }

    /// Appends the snapshot encoding: little-endian, `feature_level u8, operation_index u64, running_hash u64,
    /// executed_through u64`, a joint flag (u8: 0 or 1), the configuration as in its entry, the parent (`cluster u64`,
    /// 0: none; else `operation_index u64, running_hash u64`), and the sessions. Each feature level has a separate
    /// encoding, which begins with the level: a level that needs more fields adds them here, and a member that does
    /// not support the level never decodes them. Level 3 adds `attributes_from u64, attributes_hash u64, time u64,
    /// number of keys u32, parked_revision u64` and the [parked set](ParkedOperationSet::encode) after the parent, and the idempotency keys between
    /// the number of sessions and the sessions, whose responses it stores as runs.
    ///
    /// Level 4 adds `table_revision u64` after the parked set. If there are groups or
    /// outputs, the first byte is the level plus 100, `number of groups u8, outputs u64` follow the revision, and the groups come before
    /// the keys. Level 6 then adds `feature_gate u64`, and level 7 `feature_level_after u64`.
    /// The rehearsed level adds `rehearsed u64` before the limit of sessions.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_piece(&mut ReplicatedStateEncodeProgress::default(), usize::MAX, out);
    }

    fn response_format(&self) -> SessionResponseFormat {
        if self.has_attributes() {
            SessionResponseFormat::Runs
        } else {
            SessionResponseFormat::Single
        }
    }

    fn encode_header(&self, out: &mut Vec<u8>) {
        let groups = u8::try_from(self.table.groups().len()).expect("groups are bounded");
        let is_extended = self.feature_level >= FeatureLevel::CONSUMERS && (groups > 0 || self.outputs > 0);
        out.put_u8(self.feature_level.get() + if is_extended { EXTENDED } else { 0 });
        out.put_u64_le(self.operation_index.0);
        out.put_u64_le(self.running_hash);
        out.put_u64_le(self.executed_through.0);
        let joint = self.configuration.is_joint();
        out.put_u8(u8::from(joint));
        encode_configuration(&self.configuration, out);
        if joint {
            encode_old_voters(self.configuration.old_voters(), out);
        }
        match self.parent {
            None => out.put_u64_le(0),
            Some(parent) => {
                out.put_u64_le(parent.cluster.get());
                out.put_u64_le(parent.operation_index.0);
                out.put_u64_le(parent.running_hash);
            }
        }
        if self.has_attributes() {
            out.put_u64_le(self.attributes_from.0);
            out.put_u64_le(self.attributes_hash);
            out.put_u64_le(self.time.0);
            out.put_u32_le(u32::try_from(self.keys.len()).expect("keys are bounded"));
            out.put_u64_le(self.parked_revision);
            self.parked.encode(out);
        }
        if self.feature_level >= FeatureLevel::CONSUMERS {
            out.put_u64_le(self.table_revision);
        }
        if is_extended {
            out.put_u8(groups);
            out.put_u64_le(self.outputs);
        }
        if self.feature_level >= FeatureLevel::EXPIRY {
            out.put_u64_le(self.feature_gate.encode());
        }
        if self.feature_level >= FeatureLevel::DATED_RAISE {
            out.put_u64_le(self.feature_level_after.0);
        }
        if self.feature_level >= FeatureLevel::REHEARSED {
            out.put_u64_le(self.rehearsed);
        }
        self.sessions.encode_header(out);
    }

    /// Decodes the state of a log that ends at `at`. The bytes may come from another member, so every field is checked.
    pub fn decode(from: Bytes, at: LogIndex) -> Result<Self, LogDecodeError> {
        let mut decoder = ReplicatedStateDecoder::new(at);
        decoder.push(from);
        decoder.finish()
    }

    /// Decodes everything before the groups, keys and sessions, and their numbers.
    fn decode_header(
        from: &mut Bytes,
        at: LogIndex,
    ) -> Result<(Self, UndecodedStateItemCounts), LogDecodeError> {
        let (feature_level, is_extended) =
            level_of(get_u8(from)?).ok_or(LogDecodeError::Field("feature level"))?;
        if feature_level > FeatureLevel::REHEARSED {
            return Err(LogDecodeError::FeatureLevel(feature_level));
        }
        if !feature_level.is_used() {
            return Err(LogDecodeError::Field("feature level"));
        }
        let has_attributes = feature_level >= FeatureLevel::ATTRIBUTES;
        let operation_index = OperationIndex(get_u64(from)?);
        let running_hash = get_u64(from)?;
        let executed_through = OperationIndex(get_u64(from)?);
        let per_entry = if has_attributes { OPERATIONS_MAX as u64 } else { 1 };
        if operation_index.0 > at.0.saturating_mul(per_entry).min(OPERATION_INDEX_MAX) {
            return Err(LogDecodeError::Field("operation index"));
        }
        if executed_through > operation_index {
            return Err(LogDecodeError::Field("execution progress"));
        }
        let configuration = if get_flag(from, "joint flag")? {
            decode_joint_configuration(from)?
        } else {
            decode_configuration(from)?
        };
        if configuration.version > at {
            return Err(LogDecodeError::Field("configuration version"));
        }
        let parent = match ClusterId::new(get_u64(from)?) {
            None => None,
            Some(cluster) => Some(RecoverySourceCluster {
                cluster,
                operation_index: OperationIndex(get_u64(from)?),
                running_hash: get_u64(from)?,
            }),
        };
        if parent.is_some_and(|parent| parent.operation_index > operation_index) {
            return Err(LogDecodeError::Field("parent"));
        }
        let (attributes_from, attributes_hash, time, keys) = if has_attributes {
            (
                OperationIndex(get_u64(from)?),
                get_u64(from)?,
                UnixMicros(get_u64(from)?),
                get_u32(from)? as usize,
            )
        } else {
            Default::default()
        };
        let has_none = attributes_from > operation_index;
        if has_attributes
            && (!(1..=operation_index.0 + 1).contains(&attributes_from.0)
                || has_none != (attributes_hash == 0))
        {
            return Err(LogDecodeError::Field("first operation with attributes"));
        }
        let (parked_revision, parked) = if has_attributes {
            decode_parked(from, operation_index)?
        } else {
            Default::default()
        };
        let table_revision = if feature_level >= FeatureLevel::CONSUMERS {
            get_u64(from)?
        } else {
            0
        };
        if table_revision > at.0 {
            return Err(LogDecodeError::Field("table"));
        }
        let (groups, outputs) = if is_extended {
            decode_extension(from, operation_index)?
        } else {
            Default::default()
        };
        let feature_gate = decode_gate(from, feature_level)?;
        let feature_level_after = decode_raise(from, feature_level, operation_index)?;
        let rehearsed = if feature_level >= FeatureLevel::REHEARSED {
            get_u64(from)?
        } else {
            0
        };
        let (sessions, count) = SessionTable::decode_header(from)?;
        let replicated_state = Self {
            operation_index,
            running_hash,
            attributes_hash,
            attributes_from,
            time,
            keys: IdempotencyKeyTable::default(),
            configuration,
            sessions,
            executed_through,
            parked,
            parked_revision,
            table: ReplicatedKvTable::default(),
            table_revision,
            outputs,
            parent,
            feature_level,
            feature_level_after,
            feature_gate,
            rehearsed,
        };
        if keys > replicated_state.keys_max() {
            return Err(LogDecodeError::Field("number of idempotency keys"));
        }
        Ok((
            replicated_state,
            UndecodedStateItemCounts {
                groups,
                keys,
                sessions: count,
            },
        ))
    }
}

/// The last operation before the feature level of a state that ends with the operation `last`.
fn decode_raise(
    from: &mut Bytes,
    level: FeatureLevel,
    last: OperationIndex,
) -> Result<OperationIndex, LogDecodeError> {
    if level < FeatureLevel::DATED_RAISE {
        return Ok(OperationIndex(0));
    }
    Some(OperationIndex(get_u64(from)?))
        .filter(|after| *after <= last)
        .ok_or(LogDecodeError::Field("last operation before the feature level"))
}

/// The feature level in the first byte, and whether that is [`EXTENDED`].
fn level_of(first: u8) -> Option<(FeatureLevel, bool)> {
    let is_extended = first >= EXTENDED + FeatureLevel::CONSUMERS.get();
    let level = FeatureLevel::new(first - if is_extended { EXTENDED } else { 0 })?;
    Some((level, is_extended))
}

fn decode_gate(from: &mut Bytes, level: FeatureLevel) -> Result<FeatureGateState, LogDecodeError> {
    if level < FeatureLevel::EXPIRY {
        return Ok(FeatureGateState::Unused);
    }
    FeatureGateState::decode(get_u64(from)?).ok_or(LogDecodeError::Field("feature gate"))
}

/// Decodes the numbers of groups and of outputs, of a log that ends with the operation `last`.
fn decode_extension(from: &mut Bytes, last: OperationIndex) -> Result<(usize, u64), LogDecodeError> {
    let groups = usize::from(get_u8(from)?);
    let outputs = get_u64(from)?;
    if outputs > last.0 {
        return Err(LogDecodeError::Field("number of outputs"));
    }
    if groups > GROUPS_MAX || (groups, outputs) == (0, 0) {
        return Err(LogDecodeError::Field("table"));
    }
    Ok((groups, outputs))
}

/// Decodes the parked set of a log that ends with the operation `last`, and its revision.
fn decode_parked(
    from: &mut Bytes,
    last: OperationIndex,
) -> Result<(u64, Arc<ParkedOperationSet>), LogDecodeError> {
    let revision = get_u64(from)?;
    let parked = ParkedOperationSet::decode(from)?;
    if parked.last() > last {
        return Err(LogDecodeError::Field("parked set"));
    }
    Ok((revision, Arc::new(parked)))
}

/// The numbers of groups, keys and sessions that are still to be decoded.
#[derive(Debug, PartialEq, Eq, Default)]
struct UndecodedStateItemCounts {
    groups: usize,
    keys: usize,
    sessions: usize,
}

/// Decodes a replicated state from pieces, in the order of [`ReplicatedState::encode`]. The encoding of sessions is much
/// larger than the memory that they take, so it is never held as a whole.
#[derive(Debug)]
pub struct ReplicatedStateDecoder {
    at: LogIndex,
    /// The first byte, once it is there.
    first: Option<u8>,
    /// The end of the last piece, which is incomplete without the next.
    rest: Bytes,
    /// The next change of the table continues its last group.
    is_within_group: bool,
    /// The state so far; `None` until everything before the groups, keys and sessions is there.
    decoded: Result<Option<(ReplicatedState, UndecodedStateItemCounts)>, LogDecodeError>,
}

impl ReplicatedStateDecoder {
    /// Begins with the state of a log that ends at `at`.
    pub fn new(at: LogIndex) -> Self {
        Self {
            at,
            first: None,
            rest: Bytes::new(),
            is_within_group: false,
            decoded: Ok(None),
        }
    }

    /// Takes the next piece.
    pub fn push(&mut self, piece: Bytes) {
        if self.decoded.is_err() {
            return;
        }
        self.first = self.first.or(piece.first().copied());
        let mut from = if self.rest.is_empty() {
            piece
        } else {
            [&self.rest[..], &piece[..]].concat().into()
        };
        loop {
            let before = from.clone();
            match self.decode_next(&mut from) {
                Ok(true) => {}
                Ok(false) => break,
                Err(LogDecodeError::Truncated) => {
                    from = before;
                    break;
                }
                Err(error) => {
                    self.decoded = Err(error);
                    from.clear();
                    break;
                }
            }
        }
        // The rest is copied, because a slice would keep the whole piece in memory.
        self.rest = Bytes::copy_from_slice(&from);
    }

    /// Decodes the header, a group, a key or a session. Returns false if nothing is missing.
    fn decode_next(&mut self, from: &mut Bytes) -> Result<bool, LogDecodeError> {
        match &mut self.decoded {
            Ok(None) => self.decoded = Ok(Some(ReplicatedState::decode_header(from, self.at)?)),
            Ok(Some((
                replicated_state,
                UndecodedStateItemCounts {
                    groups: missing @ 1..,
                    ..
                },
            ))) => {
                replicated_state.table.decode_next(
                    from,
                    replicated_state.feature_level,
                    &mut self.is_within_group,
                )?;
                *missing -= usize::from(!self.is_within_group);
            }
            Ok(Some((
                replicated_state,
                UndecodedStateItemCounts {
                    keys: missing @ 1.., ..
                },
            ))) => {
                let last = (replicated_state.operation_index, replicated_state.time);
                replicated_state.keys.decode_next(from, last)?;
                *missing -= 1;
            }
            Ok(Some((
                replicated_state,
                UndecodedStateItemCounts {
                    sessions: missing @ 1..,
                    ..
                },
            ))) => {
                let format = replicated_state.response_format();
                let operations = replicated_state.operation_index;
                replicated_state
                    .sessions
                    .decode_next(from, format, self.at, operations)?;
                *missing -= 1;
            }
            Ok(Some(_)) | Err(_) => return Ok(false),
        }
        Ok(true)
    }

    /// The replicated state, after the last piece.
    pub fn finish(self) -> Result<ReplicatedState, LogDecodeError> {
        let finished = self.decoded.and_then(|decoded| {
            match decoded.filter(|(_, missing)| *missing == UndecodedStateItemCounts::default()) {
                Some((replicated_state, _)) if self.rest.is_empty() => Ok(replicated_state),
                Some(_) => Err(LogDecodeError::TrailingBytes(self.rest.len())),
                None => Err(LogDecodeError::Truncated),
            }
        });
        // The next version gives the number of the rehearsed level to a real level, whose snapshots are not corrupt.
        finished.map_err(|error| match self.first.and_then(level_of) {
            Some((level, _)) if level > FeatureLevel::LATEST => LogDecodeError::FeatureLevel(level),
            _ => error,
        })
    }
}
