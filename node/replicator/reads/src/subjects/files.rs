//! The files of the index in the data directory. Everything here blocks its thread.

use std::fs::{self, File};
use std::io::{self, BufWriter, IntoInnerError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftlog_history::fork::SUBJECT_INDEX_FILE_PREFIX;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use tokio_util::sync::CancellationToken;

use super::cutoffs::{PrefixExtentCache, cutoff_of};
use super::format::{
    IndexByteSource, IndexFileCoverage, IndexFileReadError, IndexFileReader, IndexFileWriter,
};
use super::table::SubjectMemtable;
use super::tag_keys::filtered_text;
use crate::disk_wait::DiskWait;

/// The extension of a file that is being written.
const INCOMPLETE_EXTENSION: &str = "new";
/// The index leaves this much of the volume to the log.
const FREE_BYTES_MIN: u64 = 8 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// An open file. It can still be read after it was removed.
#[derive(Debug)]
pub(super) struct SubjectIndexFile {
    pub(super) path: PathBuf,
    pub(super) reader: IndexFileReader<File>,
    pub(super) extents: PrefixExtentCache,
}

/// Why a file was not written.
#[derive(Debug)]
pub(super) enum IndexFileWriteError {
    Output(io::Error),
    /// A file that was to be merged.
    Input(Arc<SubjectIndexFile>, IndexFileReadError),
    Stopping,
}

impl From<io::Error> for IndexFileWriteError {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl IndexByteSource for File {
    fn read(&self, offset: u64, buffer: &mut [u8], wait: DiskWait) -> io::Result<()> {
        wait.read(self, offset, buffer)
    }
}

/// The paths of all complete files. Removes the others.
pub(super) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = list_all(directory)?;
    for path in paths.extract_if(.., |path| is_incomplete(path)) {
        remove(&path);
    }
    Ok(paths)
}

/// The paths of all files, complete or not.
pub(super) fn list_all(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SUBJECT_INDEX_FILE_PREFIX)
            && entry.file_type()?.is_file()
        {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

pub(super) fn is_incomplete(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == INCOMPLETE_EXTENSION)
}

/// If this fails, the next start finds the file, and tries again.
pub(super) fn remove(path: &Path) {
    let _ = fs::remove_file(path);
}

impl SubjectIndexFile {
    pub(super) fn open(path: &Path) -> Result<Self, IndexFileReadError> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self {
            path: path.to_owned(),
            extents: PrefixExtentCache::default(),
            reader: IndexFileReader::open(file, bytes)?,
        })
    }

    /// Writes a table, without an fsync: if a crash damages the file, it is soon rebuilt.
    pub(super) fn of_table(directory: &Path, table: &SubjectMemtable) -> Result<Self, IndexFileWriteError> {
        let first = table.first;
        let last = table.last;
        let coverage = IndexFileCoverage { first, last };
        create(directory, coverage, table.bytes() as u64, |out| {
            let mut writer = IndexFileWriter::new(out, coverage, table.subjects());
            table.write_to(&mut writer)?;
            Ok(written(writer)?)
        })
    }

    /// The number of its subjects and tags, and about its length, without the expired operations.
    fn kept_size(&self, cutoffs: &ExpiryCutoffs) -> Result<(u64, u64), IndexFileReadError> {
        if !self.has_expired(cutoffs)? {
            return Ok((self.reader.subjects(), self.reader.bytes()));
        }
        let mut entries = self.reader.entries()?;
        let mut previous = Vec::new();
        let mut subjects = 0;
        let mut kept = 0;
        let mut all = 0;
        while let Some((subject, index)) = entries.current() {
            all += 1;
            if index > cutoff_of(cutoffs, subject) {
                kept += 1;
                if let Some(text) = filtered_text(subject).filter(|text| *text != previous) {
                    subjects += 1;
                    text.clone_into(&mut previous);
                }
            }
            entries.advance()?;
        }
        Ok((subjects, kept * self.reader.bytes().div_ceil(u64::max(all, 1))))
    }

    /// Merges consecutive files, and leaves out the operations that are before `first`, or have expired.
    pub(super) fn merged(
        directory: &Path,
        files: &[Arc<Self>],
        first: OperationIndex,
        cutoffs: &ExpiryCutoffs,
        stopping: &CancellationToken,
    ) -> Result<Self, IndexFileWriteError> {
        let last = files.last().expect("there is a file").reader.coverage().last;
        let coverage = IndexFileCoverage { first, last };

        let damaged = |at: usize| move |why| IndexFileWriteError::Input(Arc::clone(&files[at]), why);
        let mut subjects = 0_u64;
        let mut bytes = 0;
        for (at, file) in files.iter().enumerate() {
            let (kept_subjects, kept_bytes) = file.kept_size(cutoffs).map_err(damaged(at))?;
            subjects = subjects.saturating_add(kept_subjects);
            bytes += kept_bytes;
        }
        let highest_cutoff = cutoffs.highest();
        create(directory, coverage, bytes, |out| {
            let mut writer = IndexFileWriter::new(out, coverage, subjects);
            let mut inputs = Vec::new();
            for (at, file) in files.iter().enumerate() {
                inputs.push(file.reader.entries().map_err(damaged(at))?);
            }
            for count in 0_u64.. {
                let heads = inputs.iter().enumerate();
                let next = heads.filter_map(|(at, input)| Some((input.current()?, at))).min();
                let Some(((subject, index), at)) = next else { break };
                if index >= first && (index > highest_cutoff || index > cutoff_of(cutoffs, subject)) {
                    writer.add(subject, index, inputs[at].time())?;
                }
                inputs[at].advance().map_err(damaged(at))?;
                if count.is_multiple_of(4_096) && stopping.is_cancelled() {
                    return Err(IndexFileWriteError::Stopping);
                }
            }
            // The files that it replaces are removed next, and may describe a long history.
            let file = written(writer)?;
            file.sync_all()?;
            Ok(file)
        })
    }
}

/// Creates a file of up to about `bytes`. It gets its name when it is complete.
fn create(
    directory: &Path,
    IndexFileCoverage { first, last }: IndexFileCoverage,
    bytes: u64,
    write: impl FnOnce(BufWriter<File>) -> Result<File, IndexFileWriteError>,
) -> Result<SubjectIndexFile, IndexFileWriteError> {
    let volume = rustix::fs::statvfs(directory).map_err(io::Error::from)?;
    if volume.f_bavail.saturating_mul(volume.f_frsize) < bytes.saturating_add(FREE_BYTES_MIN) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the volume is almost full").into());
    }
    let path = directory.join(format!(
        "{SUBJECT_INDEX_FILE_PREFIX}{:016x}-{:016x}",
        first.0, last.index.0
    ));
    let incomplete = path.with_extension(INCOMPLETE_EXTENSION);
    let complete = || {
        write(BufWriter::with_capacity(BUFFER_BYTES, File::create(&incomplete)?))?;
        fs::rename(&incomplete, &path)?;
        SubjectIndexFile::open(&path).map_err(|damaged| io::Error::other(damaged).into())
    };
    complete().inspect_err(|_| remove(&incomplete))
}

fn written(writer: IndexFileWriter<BufWriter<File>>) -> io::Result<File> {
    writer.finish()?.into_inner().map_err(IntoInnerError::into_error)
}
