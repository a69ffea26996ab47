//! The encoding of the replicated state in snapshots.

use bytes::{BufMut, Bytes};

use super::{Parent, ReplicatedState};
use crate::entry::DecodeError;
use crate::entry::encoding::{
    decode_configuration, decode_joint_configuration, encode_configuration, encode_old_voters, get_flag,
    get_u8, get_u64,
};
use crate::feature::FeatureLevel;
use crate::ids::{ClusterId, LogIndex, OperationIndex};
use crate::session::Sessions;

/// Progress of an encoding in pieces. The replicated state must not change meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EncodeProgress {
    begun: bool,
    /// Sessions last used up to here are encoded.
    sessions_through: LogIndex,
    ended: bool,
}

impl EncodeProgress {
    /// Whether the encoding is complete.
    pub fn is_complete(&self) -> bool {
        self.ended
    }
}

impl ReplicatedState {
    /// Appends the next piece of the encoding that [`ReplicatedState::encode`] describes: about `bytes` of sessions, or
    /// all that remain.
    pub fn encode_piece(&self, encoded: &mut EncodeProgress, bytes: usize, out: &mut Vec<u8>) {
        if !encoded.begun {
            encoded.begun = true;
            self.encode_beginning(out);
        }
        match self.sessions.encode_after(encoded.sessions_through, bytes, out) {
            Some(through) => encoded.sessions_through = through,
            None => encoded.ended = true,
        }
    }

    /// Appends the snapshot encoding: little-endian, `feature_level u8, operation_index u64, running_hash u64,
    /// executed_through u64`, a joint flag (u8: 0 or 1), the configuration as in its entry, the parent (`cluster u64`,
    /// 0: none; else `operation_index u64, running_hash u64`), and the sessions. Each feature level has a separate
    /// encoding, which begins with the level: a level that needs more fields adds them here, and a member that does
    /// not support the level never decodes them. The rehearsed level adds `rehearsed u64` before the sessions.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_piece(&mut EncodeProgress::default(), usize::MAX, out);
    }

    fn encode_beginning(&self, out: &mut Vec<u8>) {
        out.put_u8(self.feature_level.get());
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
        if self.feature_level >= FeatureLevel::REHEARSED {
            out.put_u64_le(self.rehearsed);
        }
        self.sessions.encode_beginning(out);
    }

    /// Decodes the state of a log that ends at `at`. The bytes may come from another member, so every field is checked.
    pub fn decode(from: Bytes, at: LogIndex) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(at);
        decoder.push(from);
        decoder.finish()
    }

    /// Decodes everything before the sessions, and their number.
    fn decode_beginning(from: &mut Bytes, at: LogIndex) -> Result<(Self, usize), DecodeError> {
        let feature_level = FeatureLevel::new(get_u8(from)?).ok_or(DecodeError::Field("feature level"))?;
        if feature_level > FeatureLevel::REHEARSED {
            return Err(DecodeError::FeatureLevel(feature_level));
        }
        let operation_index = OperationIndex(get_u64(from)?);
        let running_hash = get_u64(from)?;
        let executed_through = OperationIndex(get_u64(from)?);
        // Each operation has an entry of its own.
        if operation_index.0 > at.0 {
            return Err(DecodeError::Field("operation index"));
        }
        if executed_through > operation_index {
            return Err(DecodeError::Field("execution progress"));
        }
        let configuration = if get_flag(from, "joint flag")? {
            decode_joint_configuration(from)?
        } else {
            decode_configuration(from)?
        };
        if configuration.version > at {
            return Err(DecodeError::Field("configuration version"));
        }
        let parent = match ClusterId::new(get_u64(from)?) {
            None => None,
            Some(cluster) => Some(Parent {
                cluster,
                operation_index: OperationIndex(get_u64(from)?),
                running_hash: get_u64(from)?,
            }),
        };
        if parent.is_some_and(|parent| parent.operation_index > operation_index) {
            return Err(DecodeError::Field("parent"));
        }
        let rehearsed = if feature_level >= FeatureLevel::REHEARSED {
            get_u64(from)?
        } else {
            0
        };
        let (sessions, count) = Sessions::decode_beginning(from)?;
        let replicated_state = Self {
            operation_index,
            running_hash,
            configuration,
            sessions,
            executed_through,
            parent,
            feature_level,
            rehearsed,
        };
        Ok((replicated_state, count))
    }
}

/// Decodes a replicated state from pieces, in the order of [`ReplicatedState::encode`]. The encoding of sessions is much
/// larger than the memory that they take, so it is never held as a whole.
#[derive(Debug)]
pub struct Decoder {
    at: LogIndex,
    /// The end of the last piece, which is incomplete without the next.
    rest: Bytes,
    /// The state so far, and the number of missing sessions; `None` until everything before the sessions is there.
    decoded: Result<Option<(ReplicatedState, usize)>, DecodeError>,
}

impl Decoder {
    /// Begins with the state of a log that ends at `at`.
    pub fn new(at: LogIndex) -> Self {
        Self {
            at,
            rest: Bytes::new(),
            decoded: Ok(None),
        }
    }

    /// Takes the next piece.
    pub fn push(&mut self, piece: Bytes) {
        if self.decoded.is_err() {
            return;
        }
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
                Err(DecodeError::Short) => {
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
        // A copy, as the piece is much longer.
        self.rest = Bytes::copy_from_slice(&from);
    }

    /// Decodes the beginning or a session. Returns false if nothing is missing.
    fn decode_next(&mut self, from: &mut Bytes) -> Result<bool, DecodeError> {
        match &mut self.decoded {
            Ok(None) => self.decoded = Ok(Some(ReplicatedState::decode_beginning(from, self.at)?)),
            Ok(Some((replicated_state, missing @ 1..))) => {
                let operations = replicated_state.operation_index;
                replicated_state.sessions.decode_next(from, self.at, operations)?;
                *missing -= 1;
            }
            Ok(Some((_, 0))) | Err(_) => return Ok(false),
        }
        Ok(true)
    }

    /// The replicated state, after the last piece.
    pub fn finish(self) -> Result<ReplicatedState, DecodeError> {
        match self.decoded? {
            Some((replicated_state, 0)) if self.rest.is_empty() => Ok(replicated_state),
            Some((_, 0)) => Err(DecodeError::Long(self.rest.len())),
            _ => Err(DecodeError::Short),
        }
    }
}
