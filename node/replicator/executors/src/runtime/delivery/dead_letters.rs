//! Skipped operations, recorded as lines of JSON in files of bounded size in the data directory.
//!
//! There are two files, each of half the size: the newer file replaces the older file when it is full. A
//! letter is on disk before its operation counts as executed, so after a crash in between the operation may
//! be recorded twice.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftlog_model::attributes::OperationAttributes;
use raftlog_replicate_log::LogOperation;
use serde::Serialize;

/// The newer file.
const FILE: &str = "dead-letters.jsonl";
/// The older file.
const OLD_FILE: &str = "dead-letters.old.jsonl";
/// The limit for dead letters is divided among the newer and the older file.
const FILES: u64 = 2;

#[derive(Debug, Serialize)]
struct DeadLetterRecord<'a> {
    index: u64,
    term: u64,
    attempts: u64,
    /// Why the last attempt failed.
    error: &'a str,
    /// In base64.
    operation: String,
    /// Absent for an operation from before feature level 3.
    #[serde(flatten)]
    attributes: Option<DeadLetterAttributes<'a>>,
}

#[derive(Debug, Serialize)]
struct DeadLetterAttributes<'a> {
    subject: &'a str,
    headers: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    /// RFC 3339; `null` beyond the year 9999.
    time: Option<String>,
    submitter: &'a str,
    submission_continues: bool,
}

impl<'a> DeadLetterAttributes<'a> {
    fn of(attributes: &'a OperationAttributes) -> Self {
        Self {
            subject: attributes.envelope.subject(),
            headers: attributes.envelope.headers().collect(),
            tags: attributes.envelope.tags().iter().collect(),
            time: raftlog_delivery::rfc3339(attributes.time.0),
            submitter: attributes.submitter.as_str(),
            submission_continues: attributes.continues,
        }
    }
}

#[derive(Debug)]
pub(crate) struct DeadLetterFiles {
    directory: PathBuf,
    file_bytes_max: u64,
    file: File,
    bytes: u64,
}

/// Whether the directory of a replicator has dead letters.
pub fn has_dead_letters(directory: &Path) -> bool {
    let has_letters = |name: &&str| fs::metadata(directory.join(name)).is_ok_and(|file| file.len() > 0);
    [FILE, OLD_FILE].iter().any(has_letters)
}

impl DeadLetterFiles {
    /// Opens the files in a directory. A line that a crash cut off is dropped, as its operation does not count
    /// as executed. The last whole line is written again: if its fsync failed, the page cache still shows it,
    /// but no later fsync would write it to disk.
    pub(crate) fn open(directory: &Path, bytes_max: u64) -> io::Result<Self> {
        let mut file = open(directory)?;
        let bytes = whole_lines(&mut file, None)?;
        let last = whole_lines(&mut file, Some(bytes))?;
        let mut line = Vec::new();
        file.seek(SeekFrom::Start(last))?;
        io::Read::by_ref(&mut file)
            .take(bytes - last)
            .read_to_end(&mut line)?;
        // Written in place through a second handle, as the first handle can only append.
        let again = OpenOptions::new().write(true).open(directory.join(FILE))?;
        again.write_all_at(&line, last)?;
        file.set_len(bytes)?;
        file.sync_data()?;
        Ok(Self {
            directory: directory.to_owned(),
            file_bytes_max: bytes_max / FILES,
            file,
            bytes,
        })
    }

    /// Records an operation on disk; returns whether the oldest letters were deleted to make room. After an
    /// error the contents of the newer file are unknown, and this must not be called again.
    pub(super) fn record(
        &mut self,
        operation: &LogOperation,
        attempts: u64,
        error: &str,
    ) -> io::Result<bool> {
        let letter = DeadLetterRecord {
            index: operation.index.0,
            term: operation.term.0,
            attempts,
            error,
            operation: STANDARD.encode(&operation.data),
            attributes: operation.attributes.as_ref().map(DeadLetterAttributes::of),
        };
        let mut line = serde_json::to_vec(&letter)?;
        line.push(b'\n');
        let bytes = line.len() as u64;
        if !self.has_its_name()? {
            *self = Self::open(&self.directory, self.file_bytes_max * FILES)?;
        }
        let mut deletes_oldest = false;
        if self.bytes > 0 && self.bytes.saturating_add(bytes) > self.file_bytes_max {
            let old = self.directory.join(OLD_FILE);
            deletes_oldest = fs::exists(&old)?;
            fs::rename(self.directory.join(FILE), old)?;
            self.file = open(&self.directory)?;
            self.bytes = 0;
        }
        self.file.write_all(&line)?;
        self.file.sync_data()?;
        self.bytes = self.bytes.saturating_add(bytes);
        Ok(deletes_oldest)
    }

    /// Whether the newer file still has its name: a user may remove or rename it after handling its letters.
    fn has_its_name(&self) -> io::Result<bool> {
        let found = match fs::metadata(self.directory.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            found => found?,
        };
        let ours = self.file.metadata()?;
        Ok((found.dev(), found.ino()) == (ours.dev(), ours.ino()))
    }
}

/// Opens the newer file for appending, and fsyncs its directory.
fn open(directory: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .append(true)
        .create(true)
        .open(directory.join(FILE))?;
    File::open(directory)?.sync_all()?;
    Ok(file)
}

/// The end of the last whole line; with `before`, the end of the line before the line that ends there.
fn whole_lines(file: &mut File, before: Option<u64>) -> io::Result<u64> {
    const CHUNK: u64 = 64 << 10;
    let mut end = match before {
        Some(before) => before.saturating_sub(1),
        None => file.metadata()?.len(),
    };
    while end > 0 {
        let begin = end.saturating_sub(CHUNK);
        file.seek(SeekFrom::Start(begin))?;
        let mut chunk = Vec::new();
        io::Read::by_ref(file).take(end - begin).read_to_end(&mut chunk)?;
        if let Some(at) = chunk.iter().rposition(|byte| *byte == b'\n') {
            return Ok(begin + at as u64 + 1);
        }
        end = begin;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity};
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_time::UnixMicros;
    use serde_json::Value;
    use tempfile::TempDir;

    use super::*;
    use crate::runtime::flags::DEAD_LETTERS_MIN as BYTES_MIN;

    fn operation(index: u64, bytes: usize) -> LogOperation {
        LogOperation {
            index: OperationIndex(index),
            term: Term(7),
            running_hash: 0,
            data: vec![b'x'; bytes].into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        }
    }

    fn indexes(directory: &Path, file: &str) -> Vec<u64> {
        let text = fs::read_to_string(directory.join(file)).unwrap_or_default();
        let letters = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        letters.map(|letter| letter["index"].as_u64().unwrap()).collect()
    }

    #[test]
    fn users_may_remove_the_file_at_any_time() {
        let directory = TempDir::new().unwrap();
        let mut letters = DeadLetterFiles::open(directory.path(), BYTES_MIN).unwrap();
        letters.record(&operation(1, 1), 1, "no").unwrap();
        fs::rename(directory.path().join(FILE), directory.path().join("handled")).unwrap();
        letters.record(&operation(2, 1), 1, "no").unwrap();
        assert_eq!(indexes(directory.path(), "handled"), [1]);
        assert_eq!(indexes(directory.path(), FILE), [2]);
        fs::remove_file(directory.path().join(FILE)).unwrap();
        letters.record(&operation(3, 1), 1, "no").unwrap();
        assert_eq!(indexes(directory.path(), FILE), [3]);
        // A full file may be removed as well.
        letters.record(&operation(4, 1 << 20), 1, "no").unwrap();
        fs::remove_file(directory.path().join(FILE)).unwrap();
        letters.record(&operation(5, 1 << 20), 1, "no").unwrap();
        assert_eq!(indexes(directory.path(), FILE), [5]);
        fs::remove_file(directory.path().join(FILE)).unwrap();
        fs::create_dir(directory.path().join(FILE)).unwrap();
        assert!(letters.record(&operation(6, 1), 1, "no").is_err());
    }

    #[test]
    fn a_letter_has_the_operation_and_the_reason() {
        let directory = TempDir::new().unwrap();
        let mut letters = DeadLetterFiles::open(directory.path(), BYTES_MIN).unwrap();
        let error = "410 Gone: \"no\"\nmore";
        letters.record(&operation(4, 3), 2, error).unwrap();
        let text = fs::read_to_string(directory.path().join(FILE)).unwrap();
        assert_eq!(text.lines().count(), 1);
        let letter: Value = serde_json::from_str(&text).unwrap();
        let expected =
            serde_json::json!({"index": 4, "term": 7, "attempts": 2, "error": error, "operation": "eHh4"});
        assert_eq!(letter, expected);

        let tags = raftlog_model::attributes::TagSet::new(["b", "a"]).unwrap();
        let attributes = OperationAttributes {
            envelope: EncodedSubjectAndHeaders::tagged("orders/42", tags.tags(), [("type", "paid")]).unwrap(),
            time: UnixMicros(1_000_002),
            submitter: SubmitterIdentity::new("cn:billing".into()).unwrap(),
            continues: true,
            hash: 1,
        };
        let operation = LogOperation {
            attributes: Some(attributes),
            ..operation(5, 3)
        };
        letters.record(&operation, 1, "no").unwrap();
        let text = fs::read_to_string(directory.path().join(FILE)).unwrap();
        let letter: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
        let expected = serde_json::json!({
            "index": 5, "term": 7, "attempts": 1, "error": "no", "operation": "eHh4",
            "subject": "orders/42", "headers": {"type": "paid"}, "time": "1970-01-01T00:00:01.000002Z",
            "submitter": "cn:billing", "submission_continues": true, "tags": ["a", "b"],
        });
        assert_eq!(letter, expected);
    }

    #[test]
    fn both_files_stay_within_the_limit_by_deleting_the_oldest_letters() {
        let directory = TempDir::new().unwrap();
        let mut letters = DeadLetterFiles::open(directory.path(), BYTES_MIN).unwrap();
        for index in 1..=40 {
            let deletes_oldest = letters.record(&operation(index, 300_000), 1, "no").unwrap();
            assert_eq!(deletes_oldest, index > 10 && index % 5 == 1, "{index}");
            let size = |file| fs::metadata(directory.path().join(file)).map_or(0, |file| file.len());
            assert!(size(FILE) + size(OLD_FILE) <= BYTES_MIN, "{index}");
        }
        // Five letters fill a file.
        assert_eq!(indexes(directory.path(), FILE), [36, 37, 38, 39, 40]);
        assert_eq!(indexes(directory.path(), OLD_FILE), [31, 32, 33, 34, 35]);
        letters.record(&operation(41, 1), 1, "no").unwrap();
        letters.record(&operation(42, 1 << 20), 1, "no").unwrap();
        assert_eq!(indexes(directory.path(), OLD_FILE), [36, 37, 38, 39, 40, 41]);
    }

    #[test]
    fn a_line_that_was_cut_off_is_dropped() {
        let directory = TempDir::new().unwrap();
        for (left, index) in [("", 1), ("{\"index\":2,\"ter", 2), (&"x".repeat(200_000), 3)] {
            let before = fs::read_to_string(directory.path().join(FILE)).unwrap_or_default();
            fs::write(directory.path().join(FILE), before + left).unwrap();
            let mut letters = DeadLetterFiles::open(directory.path(), BYTES_MIN).unwrap();
            letters.record(&operation(index, 1), 1, "no").unwrap();
        }
        assert_eq!(indexes(directory.path(), FILE), [1, 2, 3]);
    }
}
