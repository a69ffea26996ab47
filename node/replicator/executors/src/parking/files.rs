//! The files with parked operations, and the single disk operation that is pending on them.
//!
//! Copies are only appended, so a snapshot can be sent from a prefix of the file while it grows. To get rid of released operations, or to
//! take those of a snapshot, a spare file is filled and replaces the current file. The manifest says which file counts, and
//! how much of it.
//!
//! A copy has the failures up to the time when it was made. The latest failures are in a file of their own. They are only informational, so
//! neither a full disk nor the corruption of that file blocks anything.

use std::collections::BTreeMap;

use anyhow::anyhow;
use bytes::{Buf as _, Bytes};
use raftlog_model::ids::OperationIndex;
use raftlog_model::parked::ParkedOperationSet;
use raftlog_replicate_log::LogOperation;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome, StorageOpenError,
};

use super::format::{self, FRAME_BYTES_MAX, ParkedFailureRecord, ParkedOperationsManifest};
use crate::effect::{ExecutionEffect, ExecutionEffectSink};

/// ID of the operations on these files. Those of the log count from 1.
pub const PARKING_FILES: DiskOpId = DiskOpId(u64::MAX - 1);
/// Opening reads this much at a time, so that each read has at least one whole frame.
const OPEN_READ_BYTES: usize = 2 * FRAME_BYTES_MAX;
/// About this many bytes are read or written at a time.
pub(super) const STEP_BYTES: usize = 1 << 20;

const MANIFEST: DataFileName = DataFileName::named("parked");
const ERRORS: DataFileName = DataFileName::named("parked-errors");
const FIRST: DataFileName = DataFileName::named("parked-a");
const SECOND: DataFileName = DataFileName::named("parked-b");

/// The frames of copies, with the indexes of their operations.
pub(super) type ParkedOperationFrames = Vec<(OperationIndex, Bytes)>;

/// A file with copies of parked operations.
#[derive(Debug)]
struct ParkedOperationsFile {
    name: DataFileName,
    /// The length that is on disk.
    bytes: u64,
    /// Offset and length of each frame, also of operations that are no longer parked.
    frames: BTreeMap<OperationIndex, (u64, usize)>,
}

impl ParkedOperationsFile {
    fn new(name: DataFileName) -> Self {
        Self {
            name,
            bytes: 0,
            frames: BTreeMap::new(),
        }
    }

    fn add(&mut self, index: OperationIndex, length: usize) {
        self.frames.insert(index, (self.bytes, length));
        self.bytes += length as u64;
    }
}

/// The purpose of the pending disk operation.
#[derive(Debug)]
enum ParkedOperationsIoKind {
    Append(DataFileName, ParkedOperationFrames),
    Manifest(Bytes),
    Errors(Bytes),
    /// These frames, each with its offset in the data and its length.
    Read(Vec<(OperationIndex, usize, usize)>),
    Remove,
}

/// The state of the file that is not the current file.
#[derive(Debug)]
enum SpareParkedOperationsFile {
    Absent,
    /// It is being filled.
    Spare(ParkedOperationsFile),
    /// The manifest on disk may still refer to it.
    Replaced,
    /// It has to be removed.
    Obsolete,
}

#[derive(Debug)]
pub(super) struct ParkedOperationsFileSet {
    current: ParkedOperationsFile,
    other: SpareParkedOperationsFile,
    /// The manifest on disk; empty if there is one that has to be written again.
    manifest: Option<Bytes>,
    /// The file with the latest failures on disk; empty if there is none.
    errors: Bytes,
    pending: Option<(DiskIoOp, ParkedOperationsIoKind)>,
    /// The pending operation has failed for lack of space, and waits for [`ParkedOperationsFileSet::retry`].
    waits_for_space: bool,
    /// The last operation has failed for lack of space.
    is_full: bool,
}

impl ParkedOperationsFileSet {
    /// Reads the manifest, and passes every copy to `visit`.
    pub(super) fn open(
        disk: &mut dyn DiskBackend,
        mut visit: impl FnMut(&LogOperation, ParkedFailureRecord),
    ) -> Result<(Self, Option<(ParkedOperationsManifest, ParkedOperationSet)>), StorageOpenError> {
        let directory = disk.directory();
        let corrupt = |file: DataFileName, offset, problem: anyhow::Error| StorageOpenError::Corrupt {
            file: format!("{directory}/{file}"),
            offset,
            problem: problem.to_string(),
        };
        let errors = match read(disk, ERRORS, 0, FRAME_BYTES_MAX) {
            Err(error) if error.kind == DiskErrorKind::Missing => Bytes::new(),
            read => read?,
        };
        let mut files = Self {
            current: ParkedOperationsFile::new(FIRST),
            other: SpareParkedOperationsFile::Absent,
            manifest: None,
            errors,
            pending: None,
            waits_for_space: false,
            is_full: false,
        };
        let manifest = match read(disk, MANIFEST, 0, FRAME_BYTES_MAX) {
            Err(error) if error.kind == DiskErrorKind::Missing => return Ok((files, None)),
            read => read?,
        };
        let (manifest, set) =
            ParkedOperationsManifest::decode(manifest).map_err(|problem| corrupt(MANIFEST, 0, problem))?;
        let name = if manifest.in_second_file { SECOND } else { FIRST };
        let mut copies = ParkedOperationsFile::new(name);
        while copies.bytes < manifest.file_bytes {
            let start = copies.bytes;
            let left = usize::try_from(manifest.file_bytes - start).unwrap_or(usize::MAX);
            let mut data = match read(disk, name, start, left.min(OPEN_READ_BYTES)) {
                Err(error) if error.kind == DiskErrorKind::Missing => Bytes::new(),
                read => read?,
            };
            while let Some(frame) =
                format::take_frame(&mut data).map_err(|why| corrupt(name, copies.bytes, why))?
            {
                let (operation, failures) =
                    format::decode_copy(&frame).map_err(|why| corrupt(name, copies.bytes, why))?;
                copies.add(operation.index, frame.len());
                visit(&operation, failures);
            }
            if copies.bytes == start {
                return Err(corrupt(
                    name,
                    start,
                    anyhow!("parked operations are missing at its end"),
                ));
            }
        }
        files.current = copies;
        // The process may have ended before the rename of the manifest was durable. So the other file is kept until the manifest has been
        // written again.
        files.other = SpareParkedOperationsFile::Replaced;
        files.manifest = Some(Bytes::new());
        Ok((files, Some((manifest, set))))
    }

    /// Removes the files that a crash before the first manifest has left. Their operations are still in the log or in a snapshot.
    pub(super) fn remove_leftovers(&mut self, disk: &mut dyn DiskBackend) -> Result<(), DiskError> {
        if self.manifest.is_some() {
            return Ok(());
        }
        for file in [FIRST, SECOND, ERRORS] {
            if read(disk, file, 0, 1).is_ok() {
                disk.execute(&DiskIoOp::Remove { file })?;
            }
        }
        self.errors = Bytes::new();
        Ok(())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// The file with the copies, and its length.
    pub(super) fn current(&self) -> (DataFileName, u64) {
        (self.current.name, self.current.bytes)
    }

    /// The length of the copy of that operation, if there is one.
    pub(super) fn copy_bytes(&self, index: OperationIndex) -> Option<usize> {
        self.current.frames.get(&index).map(|(_, length)| *length)
    }

    pub(super) fn has(&self, index: OperationIndex) -> bool {
        self.current.frames.contains_key(&index)
    }

    fn other_name(&self) -> DataFileName {
        if self.current.name == FIRST { SECOND } else { FIRST }
    }

    fn start(
        &mut self,
        op: DiskIoOp,
        purpose: ParkedOperationsIoKind,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        assert!(self.is_idle(), "one operation is pending at a time");
        effects.push(ExecutionEffect::Disk(PARKING_FILES, op.clone()));
        self.pending = Some((op, purpose));
    }

    /// Appends copies to the spare file if there is one, and otherwise to the current file.
    pub(super) fn append(&mut self, frames: ParkedOperationFrames, effects: &mut dyn ExecutionEffectSink) {
        let target = match &self.other {
            SpareParkedOperationsFile::Spare(spare) => spare,
            _ => &self.current,
        };
        let file = target.name;
        let offset = target.bytes;
        let data = frames.iter().map(|(_, frame)| &frame[..]).collect::<Vec<_>>();
        let data = Bytes::from(data.concat());
        let op = match offset {
            0 => DiskIoOp::Create {
                file,
                length: data.len() as u64,
                head: data,
            },
            _ => DiskIoOp::Write {
                file,
                offset,
                data: vec![data],
            },
        };
        self.start(op, ParkedOperationsIoKind::Append(file, frames), effects);
    }

    /// Reads the copies of the first of these operations: at least one, and further ones that follow it closely in the file.
    pub(super) fn read(
        &mut self,
        indexes: impl Iterator<Item = OperationIndex>,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let mut start = None;
        let mut end = 0;
        let mut frames = Vec::new();
        for index in indexes {
            let Some(&(offset, length)) = self.current.frames.get(&index) else {
                break;
            };
            let at = offset.checked_sub(*start.get_or_insert(offset));
            let Some(at) = at
                .and_then(|at| usize::try_from(at).ok())
                .filter(|at| *at < STEP_BYTES)
            else {
                break;
            };
            frames.push((index, at, length));
            end = end.max(at + length);
        }
        let op = DiskIoOp::Read {
            file: self.current.name,
            offset: start.expect("the first operation has a copy"),
            length: end,
        };
        self.start(op, ParkedOperationsIoKind::Read(frames), effects);
    }

    /// Makes `set` durable, with all copies so far. Returns whether it is; otherwise call it again once the files are idle.
    pub(super) fn save(
        &mut self,
        set: &ParkedOperationSet,
        on_leader: bool,
        holds_parked: bool,
        effects: &mut dyn ExecutionEffectSink,
    ) -> bool {
        let manifest = ParkedOperationsManifest {
            on_leader,
            holds_parked,
            in_second_file: self.current.name == SECOND,
            file_bytes: self.current.bytes,
        };
        let data = manifest.encode(set);
        // A replicator that has never passed an operation without executing it has no files.
        let is_needless = self.manifest.is_none() && set.is_empty() && self.current.bytes == 0;
        if is_needless || self.manifest.as_ref() == Some(&data) {
            if matches!(self.other, SpareParkedOperationsFile::Replaced) {
                self.other = SpareParkedOperationsFile::Obsolete;
            }
            return true;
        }
        let op = DiskIoOp::Replace {
            file: MANIFEST,
            data: data.clone(),
        };
        self.start(op, ParkedOperationsIoKind::Manifest(data), effects);
        false
    }

    /// The latest failures on disk.
    pub(super) fn errors(&self) -> Vec<(OperationIndex, ParkedFailureRecord)> {
        format::decode_errors(self.errors.clone()).unwrap_or_default()
    }

    /// Replaces the file with the latest failures. Returns whether that needs a disk operation.
    pub(super) fn save_errors(&mut self, data: Bytes, effects: &mut dyn ExecutionEffectSink) -> bool {
        if data == self.errors {
            return false;
        }
        let op = if data.is_empty() {
            DiskIoOp::Remove { file: ERRORS }
        } else {
            DiskIoOp::Replace {
                file: ERRORS,
                data: data.clone(),
            }
        };
        self.start(op, ParkedOperationsIoKind::Errors(data), effects);
        true
    }

    /// Begins to remove the file that is no longer needed. Returns false if there is none.
    pub(super) fn remove_obsolete(&mut self, effects: &mut dyn ExecutionEffectSink) -> bool {
        let is_useless = matches!(self.other, SpareParkedOperationsFile::Obsolete);
        if is_useless {
            let file = self.other_name();
            self.start(DiskIoOp::Remove { file }, ParkedOperationsIoKind::Remove, effects);
        }
        is_useless
    }

    pub(super) fn can_begin_spare(&self) -> bool {
        matches!(self.other, SpareParkedOperationsFile::Absent) && self.is_idle()
    }

    pub(super) fn begin_spare(&mut self) {
        assert!(self.can_begin_spare(), "the other file is free");
        self.other = SpareParkedOperationsFile::Spare(ParkedOperationsFile::new(self.other_name()));
    }

    pub(super) fn abandon_spare(&mut self) {
        if matches!(self.other, SpareParkedOperationsFile::Spare(_)) {
            self.other = SpareParkedOperationsFile::Obsolete;
        }
    }

    /// The spare file becomes the current file. The next manifest makes that durable.
    pub(super) fn take_spare(&mut self) {
        match std::mem::replace(&mut self.other, SpareParkedOperationsFile::Replaced) {
            SpareParkedOperationsFile::Spare(spare) => self.current = spare,
            other => unreachable!("there is a spare file, not {other:?}"),
        }
    }

    /// Repeats an operation that has failed for lack of space.
    pub(super) fn retry(&mut self, effects: &mut dyn ExecutionEffectSink) {
        if !std::mem::take(&mut self.waits_for_space) {
            return;
        }
        match &self.pending {
            // The append was for a spare file that has been abandoned since.
            Some((_, ParkedOperationsIoKind::Append(file, _)))
                if *file != self.current.name
                    && !matches!(self.other, SpareParkedOperationsFile::Spare(_)) =>
            {
                self.pending = None;
                self.is_full = false;
            }
            Some((op, _)) => effects.push(ExecutionEffect::Disk(PARKING_FILES, op.clone())),
            None => {}
        }
    }

    /// Takes the result of the pending operation, and returns the frames if it was a read. An error is fatal.
    pub(super) fn done(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> anyhow::Result<ParkedOperationFrames> {
        self.is_full = false;
        if matches!(&result, Err(error) if error.kind == DiskErrorKind::Full) {
            // The next save writes the errors again.
            self.pending
                .take_if(|(_, purpose)| matches!(purpose, ParkedOperationsIoKind::Errors(_)));
            self.is_full = self.pending.is_some();
            self.waits_for_space = self.pending.is_some();
            return Ok(Vec::new());
        }
        let outcome = result.map_err(anyhow::Error::msg)?;
        match (self.pending.take().map(|(_, purpose)| purpose), outcome) {
            (Some(ParkedOperationsIoKind::Append(file, frames)), _) => {
                let copies = match &mut self.other {
                    _ if file == self.current.name => &mut self.current,
                    SpareParkedOperationsFile::Spare(spare) => spare,
                    _ => return Ok(Vec::new()),
                };
                for (index, frame) in frames {
                    copies.add(index, frame.len());
                }
            }
            (Some(ParkedOperationsIoKind::Manifest(data)), _) => self.manifest = Some(data),
            (Some(ParkedOperationsIoKind::Errors(data)), _) => self.errors = data,
            (Some(ParkedOperationsIoKind::Remove), _) => self.other = SpareParkedOperationsFile::Absent,
            (Some(ParkedOperationsIoKind::Read(frames)), DiskOpOutcome::Data(data)) => {
                let frames = frames.into_iter().map(|(index, at, length)| {
                    let mut from = data.clone();
                    from.advance(at.min(from.len()));
                    let frame = format::take_frame(&mut from).ok().flatten();
                    let frame = frame.filter(|frame| frame.len() == length);
                    frame
                        .map(|frame| (index, frame))
                        .ok_or_else(|| self.corrupt(index))
                });
                return frames.collect();
            }
            (purpose, outcome) => unreachable!("{outcome:?} does not answer {purpose:?}"),
        }
        Ok(Vec::new())
    }

    pub(super) fn corrupt(&self, index: OperationIndex) -> anyhow::Error {
        anyhow!(
            "the copy of parked operation {index} in the file {} of the data directory is corrupt: check the disk; if you can lose the \
             history and parked operations that only this replicator has, and repeat its executions, move its data directory away and \
             start it empty; keep the old directory, which may be the only copy of the history",
            self.current.name
        )
    }
}

fn read(
    disk: &mut dyn DiskBackend,
    file: DataFileName,
    offset: u64,
    length: usize,
) -> Result<Bytes, DiskError> {
    match disk.execute(&DiskIoOp::Read { file, offset, length })? {
        DiskOpOutcome::Data(data) => Ok(data),
        other => unreachable!("data were asked for, not {other:?}"),
    }
}
