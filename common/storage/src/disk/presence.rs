//! Notices that files have vanished from a data directory in use. Writes and fsyncs of an open file still succeed after it was deleted,
//! but the next start does not find them.
//!
//! The cost of a check does not grow with the number of files. It looks at a few files *in turn*, and the next check continues after them.
//! A *sweep* is the larger check that the disk makes every second.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::{Path, PathBuf};

#[cfg(target_os = "linux")]
use rustix::fs::{AtFlags, CWD, StatxFlags};
use rustix::io::Errno;

use super::DataFileName;
use crate::error::FilesLostError;

/// A sweep checks this many of the last files by name: the newest segments, the snapshots, and the files next to the log.
const LAST_FILES: usize = 16;
/// A sweep checks this many files in turn.
const FILES_PER_SWEEP: usize = 16;
/// This many files are checked in turn after a file was created, extended or renamed.
const FILES_PER_CHANGE: usize = 2;

/// The files that the process relies on, and their inodes.
#[derive(Debug)]
pub(super) struct FilePresenceChecker {
    directory: PathBuf,
    files: BTreeMap<DataFileName, Option<u64>>,
    /// The last file that was checked in turn.
    turn: Option<DataFileName>,
    /// A loss is final: files that are put back may lack writes.
    lost: Option<FilesLostError>,
}

impl FilePresenceChecker {
    pub(super) fn of(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            files: BTreeMap::new(),
            turn: None,
            lost: None,
        }
    }

    /// Records that the file exists, and has to stay.
    pub(super) fn expect(&mut self, file: DataFileName) {
        self.files.insert(file, self.inode(file).ok());
    }

    /// Records a file that was found in a listing. It has to stay, although it may never be opened.
    pub(super) fn expect_listed(&mut self, file: DataFileName) {
        self.files.entry(file).or_default();
    }

    /// Stops checking a file that the process removes itself.
    pub(super) fn forget(&mut self, file: DataFileName) {
        self.files.remove(&file);
    }

    /// Checks that the name still leads to an open file.
    pub(super) fn check(&mut self, file: DataFileName) -> Result<(), FilesLostError> {
        if self.lost.is_none() {
            let is_open = true;
            self.lost = self.loss(file, is_open);
        }
        self.lost.clone().map_or(Ok(()), Err)
    }

    /// Checks a file that was created, extended or renamed, and a few others in turn.
    pub(super) fn check_changed(
        &mut self,
        file: DataFileName,
        is_open: impl Fn(DataFileName) -> bool,
    ) -> Result<(), FilesLostError> {
        let others = self.take_turn(FILES_PER_CHANGE);
        self.check_each([file].into_iter().chain(others), is_open)
    }

    /// Checks the files that are most likely in use, and some others in turn.
    pub(super) fn sweep(&mut self, is_open: impl Fn(DataFileName) -> bool) -> Result<(), FilesLostError> {
        let mut files: BTreeSet<_> = self.files.keys().rev().take(LAST_FILES).copied().collect();
        files.extend(self.take_turn(FILES_PER_SWEEP));
        self.check_each(files.into_iter(), is_open)
    }

    /// The next files in turn.
    fn take_turn(&mut self, count: usize) -> Vec<DataFileName> {
        let after = self.turn.map_or(Bound::Unbounded, Bound::Excluded);
        let round = self.files.range((after, Bound::Unbounded)).chain(&self.files);
        let files: Vec<_> = round
            .take(count.min(self.files.len()))
            .map(|(&file, _)| file)
            .collect();
        self.turn = files.last().copied();
        files
    }

    fn check_each(
        &mut self,
        mut files: impl Iterator<Item = DataFileName>,
        is_open: impl Fn(DataFileName) -> bool,
    ) -> Result<(), FilesLostError> {
        if self.lost.is_none() {
            self.lost = files.find_map(|file| self.loss(file, is_open(file)));
        }
        self.lost.clone().map_or(Ok(()), Err)
    }

    fn loss(&self, file: DataFileName, is_open: bool) -> Option<FilesLostError> {
        let expected = self.files.get(&file)?;
        let is_lost = match self.inode(file) {
            // Some file systems keep the number of an inode only while it is open.
            Ok(found) => is_open && expected.is_some_and(|expected| expected != found),
            // Other errors say nothing about the file.
            Err(error) => [Errno::NOENT, Errno::NOTDIR, Errno::STALE].contains(&error),
        };
        is_lost.then(|| FilesLostError {
            directory: self.directory.display().to_string(),
            file: file.to_string(),
        })
    }

    /// The inode of a file. This does not ask for timestamps, because after such a query Linux updates them at the next write, however soon
    /// it follows.
    fn inode(&self, file: DataFileName) -> Result<u64, Errno> {
        let path = self.directory.join(file.to_string());
        #[cfg(target_os = "linux")]
        match rustix::fs::statx(CWD, &path, AtFlags::empty(), StatxFlags::INO) {
            Err(Errno::NOSYS) => {}
            found => return found.map(|found| found.stx_ino),
        }
        rustix::fs::stat(&path).map(|found| found.st_ino)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const SEGMENTS: usize = 160;

    fn with_segments(directory: &Path) -> FilePresenceChecker {
        let mut presence = FilePresenceChecker::of(directory);
        for file in (1..=SEGMENTS as u64).map(DataFileName::segment) {
            std::fs::write(directory.join(file.to_string()), "").unwrap();
            presence.expect(file);
        }
        presence
    }

    #[test]
    fn checks_look_at_few_of_many_files() {
        let directory = tempfile::tempdir().unwrap();
        let mut presence = with_segments(directory.path());
        let count = Cell::new(0);
        let counted = |_| count.replace(count.get() + 1) > 0;
        presence.check_changed(DataFileName::segment(9), counted).unwrap();
        assert_eq!(count.take(), 3);
        presence.sweep(counted).unwrap();
        assert_eq!(count.take(), 32);
    }

    #[test]
    fn loss_of_any_file_is_noticed_in_its_turn() {
        let round = SEGMENTS / FILES_PER_SWEEP;
        for (segment, sweeps) in [(1, round), (17, round), (100, round), (150, 1)] {
            let directory = tempfile::tempdir().unwrap();
            let mut presence = with_segments(directory.path());
            for _ in 0..3 {
                presence.sweep(|_| true).unwrap();
            }
            let file = DataFileName::segment(segment).to_string();
            std::fs::remove_file(directory.path().join(&file)).unwrap();
            let lost = (0..sweeps).find_map(|_| presence.sweep(|_| true).err());
            assert_eq!(lost.map(|lost| lost.file), Some(file));
        }
    }
}
