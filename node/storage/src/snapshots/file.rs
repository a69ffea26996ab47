//! A snapshot in a separate file with any name: a copy that was saved, or a file from a data directory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use crc32fast::Hasher;

use super::chunk::{data_of, locate};
use super::format::{self, DecodedStart, SNAPSHOT_VERSION, START_BYTES_MAX};
use super::{Manifest, Whole};

/// The file, open for reading. Each error is one line: the failure, the file, and what to do.
#[derive(Debug)]
pub struct SnapshotFile {
    file: File,
    name: String,
    manifest: Manifest,
}

impl SnapshotFile {
    /// Opens the file and checks its header, metadata and length.
    pub fn open(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let cannot = |error: io::Error| format!("cannot read {name}: {error}");
        let file = File::open(path).map_err(cannot)?;
        let metadata = file.metadata().map_err(cannot)?;
        if !metadata.is_file() {
            return Err(format!(
                "{name} is not a regular file: give the file of a snapshot"
            ));
        }
        let bytes = metadata.len();
        let start = read(&file, 0, START_BYTES_MAX).map_err(cannot)?;
        let manifest = match format::decode_start(&start) {
            DecodedStart::Good(manifest, Some(_)) => manifest,
            DecodedStart::Good(_, None) => {
                return Err(format!(
                    "{name} is a snapshot that was never finished: use another"
                ));
            }
            DecodedStart::Version(found) => {
                return Err(format!(
                    "{name} has format version {found}, this program reads version {SNAPSHOT_VERSION}: use the program that wrote it"
                ));
            }
            DecodedStart::Bad(..) if !format::is_snapshot(&start) => {
                return Err(format!("{name} is not a snapshot of this system: check the name"));
            }
            DecodedStart::Bad(offset, problem) => return Err(corrupt(&name, offset, problem)),
        };
        let length = format::file_bytes(manifest.metadata.len(), manifest.whole.bytes);
        if bytes < length {
            let problem = format!("the file is cut short: it had {length} bytes");
            return Err(corrupt(&name, bytes, &problem));
        }
        Ok(Self { file, name, manifest })
    }

    /// The path that was passed to [`SnapshotFile::open`].
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The description of the snapshot.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads and checks the data from this offset to the end of its chunk. Empty only at the end of the data.
    pub fn read(&self, offset: u64) -> Result<Bytes, String> {
        let (number, _) = locate(offset);
        let length = format::chunk_length(self.manifest.whole.bytes, number);
        let at = format::frame_offset(self.manifest.metadata.len(), number);
        let chunk = read(&self.file, at, format::frame_bytes(length))
            .map_err(|error| format!("cannot read {} at offset {at}: {error}", self.name))?;
        data_of(&self.manifest, offset, &chunk).map_err(|(at, problem)| corrupt(&self.name, at, &problem))
    }

    /// Reads and checks all data. Calls `seen` with the number of bytes that are checked so far.
    pub fn check(&self, seen: &mut dyn FnMut(u64)) -> Result<(), String> {
        let whole = self.manifest.whole;
        let (mut crc, mut offset) = (Hasher::new(), 0);
        while offset < whole.bytes {
            let data = self.read(offset)?;
            crc.update(&data);
            offset += data.len() as u64;
            seen(offset);
        }
        let found = Whole {
            bytes: offset,
            crc: crc.finalize(),
        };
        if found != whole {
            let problem = "its data as a whole do not match their CRC";
            return Err(corrupt(&self.name, 0, problem));
        }
        Ok(())
    }
}

/// Reads up to `length` bytes; fewer at the end of the file.
fn read(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut buffer = vec![0; length];
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.into())
}

fn corrupt(name: &str, offset: u64, problem: &str) -> String {
    format!("{name} is corrupt at offset {offset}: {problem}: use another copy")
}
