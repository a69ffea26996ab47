//! Names of files in the data directory.

use std::fmt;

use raftlog_model::ids::{LogIndex, OperationIndex};

/// The name of a file in the data directory. It is made only from numbers and constants in the code, never from input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DataFileName(DataFileKind);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum DataFileKind {
    Segment(u64),
    Snapshot(u64),
    Named(&'static str),
    Map(u64),
    Chunk(u64, u64),
}

impl DataFileName {
    /// The space in which a log continues on a full disk.
    pub(crate) const RESERVE_SEGMENT: Self = Self::named("reserve-segment");

    /// The name of a file next to the log, such as `executed`: only lower-case letters and `-`.
    ///
    /// Panics if the name is invalid, which is a bug in the caller.
    pub const fn named(name: &'static str) -> Self {
        let bytes = name.as_bytes();
        assert!(
            !bytes.is_empty() && bytes.len() <= 32,
            "a file name has 1 to 32 characters"
        );
        let mut at = 0;
        while at < bytes.len() {
            assert!(
                bytes[at].is_ascii_lowercase() || bytes[at] == b'-',
                "a file name is made of a-z and -"
            );
            at += 1;
        }
        Self(DataFileKind::Named(name))
    }

    /// The name of a segment: `log-` and its sequence in 16 hex digits.
    pub(crate) const fn segment(sequence: u64) -> Self {
        Self(DataFileKind::Segment(sequence))
    }

    pub(crate) const fn is_segment(self) -> bool {
        matches!(self.0, DataFileKind::Segment(_))
    }

    /// The name of the map of a segment: `map-` and its sequence in 16 hex digits.
    pub(crate) const fn map(sequence: u64) -> Self {
        Self(DataFileKind::Map(sequence))
    }

    /// Whether the disk keeps the file open, and fails if it vanishes. The log works without a map, and a lost chunk fails only the reads
    /// that need it. Both would displace the handles of segments.
    pub(crate) const fn stays_open(self) -> bool {
        !matches!(self.0, DataFileKind::Map(_) | DataFileKind::Chunk(..))
    }

    /// The name of a chunk of history: `chunk-`, and its first and last index in 16 hex digits each.
    pub const fn chunk(first: OperationIndex, last: OperationIndex) -> Self {
        Self(DataFileKind::Chunk(first.0, last.0))
    }

    /// The first and last index of a chunk from the name of its file; `None` for any other file.
    pub fn parse_chunk(name: &str) -> Option<(OperationIndex, OperationIndex)> {
        let (first, last) = name.strip_prefix("chunk-")?.split_once('-')?;
        let first = OperationIndex(u64::from_str_radix(first, 16).ok()?);
        let last = OperationIndex(u64::from_str_radix(last, 16).ok()?);
        let is_range = OperationIndex(0) < first && first <= last;
        (is_range && Self::chunk(first, last).to_string() == name).then_some((first, last))
    }

    /// The sequence of a segment from the name of its map; `None` for any other file.
    pub(crate) fn parse_map(name: &str) -> Option<u64> {
        let sequence = u64::from_str_radix(name.strip_prefix("map-")?, 16).ok()?;
        (Self::map(sequence).to_string() == name).then_some(sequence)
    }

    /// The name of the snapshot at a log index: `snapshot-` and the index in 16 hex digits.
    pub(crate) const fn snapshot(index: LogIndex) -> Self {
        Self(DataFileKind::Snapshot(index.0))
    }

    /// The index of a snapshot from the name of its file; `None` for any other file.
    pub(crate) fn parse_snapshot(name: &str) -> Option<LogIndex> {
        let digits = name.strip_prefix("snapshot-")?;
        let index = LogIndex(u64::from_str_radix(digits, 16).ok()?);
        (Self::snapshot(index).to_string() == name).then_some(index)
    }

    /// The sequence of a segment from the name of its file; `None` for any other file.
    pub(crate) fn parse_segment(name: &str) -> Option<u64> {
        let digits = name.strip_prefix("log-")?;
        let sequence = u64::from_str_radix(digits, 16).ok()?;
        (Self::segment(sequence).to_string() == name).then_some(sequence)
    }
}

impl fmt::Display for DataFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            DataFileKind::Segment(sequence) => write!(f, "log-{sequence:016x}"),
            DataFileKind::Snapshot(index) => write!(f, "snapshot-{index:016x}"),
            DataFileKind::Named(name) => f.write_str(name),
            DataFileKind::Chunk(first, last) => write!(f, "chunk-{first:016x}-{last:016x}"),
            DataFileKind::Map(sequence) => write!(f, "map-{sequence:016x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_parsed_as_segments() {
        assert_eq!(DataFileName::parse_segment("log-000000000000002a"), Some(42));
        for name in [
            "log-2a",
            "log-000000000000002A",
            "log-+00000000000002a",
            "lost+found",
            "log-",
            "identity",
        ] {
            assert_eq!(DataFileName::parse_segment(name), None, "{name}");
        }
    }
}
