//! The state of the replicator that is written together with its operations.

use std::sync::Arc;

use anyhow::{anyhow, bail};
use bytes::{Buf, BufMut, Bytes};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId, OperationIndex, Term};
use raftlog_replicate_log::OperationPosition;
use raftlog_storage::StorageOpenError;
use raftlog_time::UnixMicros;

use crate::log::ages::CommitTimeIndex;
use crate::log::expiry_progress::ExpiryProgress;

/// The state in every write to the log. No position in it is beyond the operations that were written before or
/// with it, except after a restored snapshot: then all three positions are that of the snapshot, and the log
/// continues there.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatorDurableState {
    /// Absent until the replicator has met a node.
    pub cluster: Option<ClusterId>,
    /// The member ID of the last paired node.
    pub member: Option<MemberId>,
    /// The history begins after this position. Everything up to it is in snapshots.
    pub base: OperationPosition,
    /// The last committed operation.
    pub commit: OperationPosition,
    /// The last executed operation.
    pub executed: OperationPosition,
    /// Records of the age of operations; empty without an age limit.
    pub ages: Arc<CommitTimeIndex>,
    /// The execution mark, which the glossary calls the progress mark: the last operation that the replicators of leaders have
    /// executed. It is absent if every replicator executes.
    pub mark: Option<OperationPosition>,
    /// The first operation with attributes, which may be still to come; 0 below feature level 3.
    pub attributes_from: OperationIndex,
    /// The time of the operation at `commit`; 0 if it has none, or was restored from a snapshot.
    pub commit_time: UnixMicros,
    /// The operation after `base` belongs to the same submission.
    pub base_continues: bool,
    /// Present from feature level 5 on, if the replicator has kept all operations since.
    pub sealed: Option<SealedHistoryState>,
    /// Empty until an operation has expired. No cutoff is above `commit`.
    pub expiry: Arc<ExpiryProgress>,
}

/// The state of the chunks. It says which files must exist, so a missing chunk is never taken for dropped history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealedHistoryState {
    /// The chunks hold the operations after [`ReplicatorDurableState::base`] up to here, and the segments hold the rest. It is at least the base.
    pub last: OperationPosition,
    /// The node relies on this replicator to keep all operations.
    pub is_promised: bool,
    /// A chunk has had short blocks, which no version without their feature level reads.
    pub has_short_blocks: bool,
    /// The verification of a long history has yet to check the chunks up to here. With index 0, the next start checks all chunks.
    pub unverified: OperationPosition,
    /// An operation of the newest chunk that is known to be damaged, or 0. Without it, a restart would make the history look whole.
    pub damaged: OperationIndex,
    /// The last committed `$erase` operation, or 0.
    pub last_erasure: OperationIndex,
    /// No file has data that the erasures up to this index have selected.
    pub erased_through: OperationIndex,
}

impl SealedHistoryState {
    /// The state with chunks up to `last`, and without a promise.
    pub(crate) fn through(last: OperationPosition) -> Self {
        Self {
            last,
            is_promised: false,
            has_short_blocks: false,
            unverified: OperationPosition::default(),
            damaged: OperationIndex(0),
            last_erasure: OperationIndex(0),
            erased_through: OperationIndex(0),
        }
    }
}

/// With cutoffs, which a state of an earlier version follows.
const VERSION_WITH_EXPIRY: u8 = 7;
/// With chunks.
const VERSION: u8 = 6;
/// Flags of [`VERSION`].
const IS_PROMISED: u8 = 4;
const HAS_SHORT_BLOCKS: u8 = 8;

/// With the attributes of feature level 3. Earlier versions are only read.
const VERSION_WITHOUT_CHUNKS: u8 = 5;
/// Flags from [`VERSION_WITHOUT_CHUNKS`] on.
const HAS_MARK: u8 = 1;
const BASE_CONTINUES: u8 = 2;
/// With an execution mark and ages.
const VERSION_WITHOUT_ATTRIBUTES: u8 = 4;
/// Without a mark. Version 2 also has no ages.
const VERSION_WITHOUT_MARK: u8 = 3;
/// Without a base: the log is not compacted.
const VERSION_WITHOUT_BASE: u8 = 1;

/// A later release has written the state, with this version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the replicator's state has version {0}, which is newer than this binary")]
pub(super) struct NewerStateVersion(u8);

impl NewerStateVersion {
    pub(super) fn in_directory(self, directory: &str) -> StorageOpenError {
        StorageOpenError::Version {
            file: format!("the replicator's state in {directory}"),
            found: self.0.into(),
            expected: VERSION_WITH_EXPIRY.into(),
        }
    }
}

impl ReplicatorDurableState {
    /// The position after which the segments begin.
    pub(crate) fn before_segments(&self) -> OperationPosition {
        self.sealed.map_or(self.base, |sealed| sealed.last)
    }

    /// The feature level that a version has to support to read a directory with this state.
    pub fn feature_level(&self) -> FeatureLevel {
        if self.has_short_blocks() {
            FeatureLevel::SHORT_BLOCKS
        } else if !self.expiry.cutoffs().is_empty() {
            FeatureLevel::EXPIRY
        } else if self.sealed.is_some() {
            FeatureLevel::CHUNKS
        } else {
            FeatureLevel::ATTRIBUTES
        }
    }

    /// See [`SealedHistoryState::is_promised`].
    pub fn is_promised(&self) -> bool {
        self.sealed.is_some_and(|sealed| sealed.is_promised)
    }

    /// See [`SealedHistoryState::has_short_blocks`].
    pub(crate) fn has_short_blocks(&self) -> bool {
        self.sealed.is_some_and(|sealed| sealed.has_short_blocks)
    }

    /// `version u8, flags u8, attributes_from u64, commit_time u64, cluster u64 (0: none), member u64 (0: none)`, then commit, executed,
    /// base and, if any, the mark, each as an [`OperationPosition`], and then the ages; little-endian. Version 6 has the two positions and
    /// the three indexes of [`SealedHistoryState`] before the ages.
    ///
    /// Versions before 5 lack the three fields after the version, and `attributes_hash` in each position.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(163);
        if !self.expiry.cutoffs().is_empty() {
            out.put_u8(VERSION_WITH_EXPIRY);
            self.expiry.encode(&mut out);
        }
        out.put_u8(self.sealed.map_or(VERSION_WITHOUT_CHUNKS, |_| VERSION));
        let continues = if self.base_continues { BASE_CONTINUES } else { 0 };
        let promised = if self.is_promised() { IS_PROMISED } else { 0 };
        let short_blocks = if self.has_short_blocks() {
            HAS_SHORT_BLOCKS
        } else {
            0
        };
        out.put_u8(self.mark.map_or(0, |_| HAS_MARK) | continues | promised | short_blocks);
        out.put_u64_le(self.attributes_from.0);
        out.put_u64_le(self.commit_time.0);
        out.put_u64_le(self.cluster.map_or(0, ClusterId::get));
        out.put_u64_le(self.member.map_or(0, MemberId::get));
        for position in [self.commit, self.executed, self.base]
            .into_iter()
            .chain(self.mark)
            .chain(
                self.sealed
                    .iter()
                    .flat_map(|sealed| [sealed.last, sealed.unverified]),
            )
        {
            position.encode(&mut out);
        }
        if let Some(sealed) = self.sealed {
            out.put_u64_le(sealed.damaged.0);
            out.put_u64_le(sealed.last_erasure.0);
            out.put_u64_le(sealed.erased_through.0);
        }
        self.ages.encode(&mut out);
        out.into()
    }

    pub(crate) fn decode(mut from: Bytes) -> anyhow::Result<Self> {
        let mut expiry = ExpiryProgress::default();
        if from.first() == Some(&VERSION_WITH_EXPIRY) {
            from.advance(1);
            expiry = ExpiryProgress::decode(&mut from)
                .ok_or_else(|| anyhow!("the replicator's state has invalid cutoffs"))?;
        }
        let version = match from.try_get_u8() {
            Ok(version @ VERSION_WITHOUT_BASE..=VERSION) => version,
            Ok(newer) if newer > VERSION_WITH_EXPIRY => return Err(NewerStateVersion(newer).into()),
            Ok(other) => {
                bail!("the replicator's state has version {other}, this binary reads {VERSION_WITH_EXPIRY}");
            }
            Err(_) => bail!("the replicator's state is empty"),
        };
        let cut_short = |_| anyhow!("the replicator's state is cut short");
        let flags = match version {
            VERSION_WITHOUT_CHUNKS.. => from.try_get_u8().map_err(cut_short)?,
            VERSION_WITHOUT_ATTRIBUTES => HAS_MARK,
            _ => 0,
        };
        let later_flags = if version == VERSION {
            IS_PROMISED | HAS_SHORT_BLOCKS
        } else {
            0
        };
        if flags & !(HAS_MARK | BASE_CONTINUES | later_flags) != 0 {
            bail!("the replicator's state has the unknown flags {flags:#x}");
        }
        let mut next = || from.try_get_u64_le().map_err(cut_short);
        let (attributes_from, commit_time) = if version >= VERSION_WITHOUT_CHUNKS {
            (next()?, next()?)
        } else {
            (0, 0)
        };
        let cluster = ClusterId::new(next()?);
        let member = MemberId::new(next()?);
        let mut position = || {
            anyhow::Ok(OperationPosition {
                index: OperationIndex(next()?),
                term: Term(next()?),
                running_hash: next()?,
                attributes_hash: if version >= VERSION_WITHOUT_CHUNKS {
                    next()?
                } else {
                    0
                },
            })
        };
        let commit = position()?;
        let executed = position()?;
        let base = if version == VERSION_WITHOUT_BASE {
            OperationPosition::default()
        } else {
            position()?
        };
        let mark = (flags & HAS_MARK != 0).then(&mut position).transpose()?;
        let sealed = match version {
            VERSION => Some(SealedHistoryState {
                last: position()?,
                is_promised: flags & IS_PROMISED != 0,
                has_short_blocks: flags & HAS_SHORT_BLOCKS != 0,
                unverified: position()?,
                damaged: OperationIndex(next()?),
                last_erasure: OperationIndex(next()?),
                erased_through: OperationIndex(next()?),
            }),
            _ => None,
        };
        let ages = if version >= VERSION_WITHOUT_MARK {
            CommitTimeIndex::decode(&mut from, commit.index)?
        } else {
            CommitTimeIndex::default()
        };
        let state = Self {
            cluster,
            member,
            base,
            commit,
            executed,
            ages: Arc::new(ages),
            mark,
            attributes_from: OperationIndex(attributes_from),
            commit_time: UnixMicros(commit_time),
            base_continues: flags & BASE_CONTINUES != 0,
            sealed,
            expiry: Arc::new(expiry),
        };
        if from.has_remaining() {
            bail!("the replicator's state is {} bytes too long", from.remaining());
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::log::ages::RetentionAgeTracker;

    fn position(index: u64) -> OperationPosition {
        OperationPosition {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 11 * index,
            attributes_hash: 0,
        }
    }

    fn state(ages: Arc<CommitTimeIndex>) -> ReplicatorDurableState {
        ReplicatorDurableState {
            cluster: ClusterId::new(5),
            member: None,
            base: position(7),
            commit: position(9),
            executed: position(8),
            ages,
            ..ReplicatorDurableState::default()
        }
    }

    fn commit_times() -> Arc<CommitTimeIndex> {
        let mut ages = RetentionAgeTracker::default();
        ages.tick(
            1_000,
            Duration::from_secs(32),
            OperationIndex(7),
            OperationIndex(8),
        );
        ages.tick(
            2_000,
            Duration::from_secs(32),
            OperationIndex(7),
            OperationIndex(9),
        );
        ages.times()
    }

    /// The state as a directory with one of the versions 1 to 4 has it.
    fn encode_without_attributes(state: &ReplicatorDurableState, version: u8) -> Bytes {
        let mut out = vec![version];
        out.put_u64_le(state.cluster.map_or(0, ClusterId::get));
        out.put_u64_le(state.member.map_or(0, MemberId::get));
        let base = (version > VERSION_WITHOUT_BASE).then_some(state.base);
        for position in [state.commit, state.executed]
            .into_iter()
            .chain(base)
            .chain(state.mark)
        {
            out.put_u64_le(position.index.0);
            out.put_u64_le(position.term.0);
            out.put_u64_le(position.running_hash);
        }
        if version >= VERSION_WITHOUT_MARK {
            state.ages.encode(&mut out);
        }
        out.into()
    }

    #[test]
    fn states_of_all_versions_are_read_and_invalid_states_are_refused() {
        let marked = ReplicatorDurableState {
            mark: Some(position(7)),
            ..state(commit_times())
        };
        let only_marked = ReplicatorDurableState {
            mark: Some(position(7)),
            ..state(Arc::default())
        };
        let with_attributes = |state: &ReplicatorDurableState| ReplicatorDurableState {
            commit: OperationPosition {
                attributes_hash: 4,
                ..state.commit
            },
            attributes_from: OperationIndex(9),
            commit_time: UnixMicros(3),
            base_continues: state.mark.is_some(),
            ..state.clone()
        };
        let without_base = ReplicatorDurableState {
            base: OperationPosition::default(),
            ..state(Arc::default())
        };
        for (state, version) in [
            (with_attributes(&state(Arc::default())), 5),
            (with_attributes(&marked), 5),
            (state(Arc::default()), 5),
            (marked.clone(), 5),
            (without_base, 1),
            (state(Arc::default()), 2),
            (state(commit_times()), 3),
            (marked, 4),
            (only_marked, 4),
        ] {
            let bytes = if version < VERSION_WITHOUT_CHUNKS {
                encode_without_attributes(&state, version)
            } else {
                state.encode()
            };
            assert_eq!(bytes[0], version);
            assert_eq!(ReplicatorDurableState::decode(bytes.clone()).unwrap(), state);
            for length in 0..bytes.len() {
                assert!(
                    ReplicatorDurableState::decode(bytes.slice(..length)).is_err(),
                    "{length} bytes"
                );
            }
            assert!(ReplicatorDurableState::decode([&bytes[..], b"x"].concat().into()).is_err());
            for version in [0, 6, 9] {
                assert!(ReplicatorDurableState::decode([&[version], &bytes[1..]].concat().into()).is_err());
            }
        }
    }
}
