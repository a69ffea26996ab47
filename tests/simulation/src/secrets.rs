//! In a run with erasures, each operation has a *secret*: a unique text that a search can find in the raw bytes of any file.

use std::collections::BTreeSet;
use std::io::BufRead as _;

use bytes::Bytes;
use raftlog_chunk::ChunkCorruption;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DataFileName, DiskIoOp};

use crate::disk::is_chunk;

const OPENING: &str = "<<";
const CLOSING: &str = ">>";
const SECRET_BYTES_MAX: usize = 24;
/// Each sector of a segment begins with a stamp, which may split a secret.
const SECTOR_BYTES: usize = 512;
const STAMP_BYTES: usize = 8;

/// The secret of the operation with this name.
pub(crate) fn named(name: &str) -> String {
    format!("{OPENING}{name}{CLOSING}")
}

/// The secret with which these bytes begin.
pub(crate) fn at_start(bytes: &[u8]) -> Option<&str> {
    if !bytes.starts_with(OPENING.as_bytes()) {
        return None;
    }
    let mut windows = bytes.windows(CLOSING.len()).take(SECRET_BYTES_MAX);
    let closing = windows.position(|window| window == CLOSING.as_bytes())?;
    str::from_utf8(&bytes[..closing + CLOSING.len()]).ok()
}

/// The secrets in all files of a disk, whether or not a process would read them.
pub(crate) fn on_disk(disk: &MemoryDisk) -> Vec<(DataFileName, String)> {
    let names = disk.names().into_iter();
    names
        .flat_map(|file| in_file(file, disk.content(file).unwrap_or_default()))
        .collect()
}

/// The secrets that a disk operation writes.
pub(crate) fn written_by(op: &DiskIoOp) -> Vec<(DataFileName, String)> {
    match op {
        DiskIoOp::Write { file, data, .. } => in_file(*file, &data.concat()),
        DiskIoOp::Create { file, head: data, .. } | DiskIoOp::Replace { file, data } => in_file(*file, data),
        _ => Vec::new(),
    }
}

fn in_file(file: DataFileName, content: &[u8]) -> Vec<(DataFileName, String)> {
    let mut found = BTreeSet::new();
    if file.to_string().starts_with("log-") {
        search(&without_stamps(content), &mut found);
    } else if is_chunk(file)
        && let Ok(parts) = expanded_parts(&Bytes::copy_from_slice(content))
    {
        for part in parts {
            search(&part, &mut found);
        }
    } else {
        search(content, &mut found);
    }
    found.into_iter().map(|secret| (file, secret)).collect()
}

/// All bytes of a chunk, with each block expanded. A compressed block leaves out repeated text, so the ends of two secrets may meet
/// in it, and look like a third.
fn expanded_parts(chunk: &Bytes) -> Result<Vec<Bytes>, ChunkCorruption> {
    let (head, blocks) = raftlog_chunk::verify(chunk)?;
    let mut parts = Vec::new();
    let mut end = 0;
    for block in blocks {
        parts.push(chunk.slice(end..block.extent().start));
        parts.push(block.records(chunk.slice(block.extent()), &head.dictionary)?);
        end = block.extent().end;
    }
    parts.push(chunk.slice(end..));
    Ok(parts)
}

fn without_stamps(segment: &[u8]) -> Vec<u8> {
    let written = segment
        .chunks(SECTOR_BYTES)
        .filter(|sector| **sector != [0; SECTOR_BYTES]);
    let payloads: Vec<_> = written.filter_map(|sector| sector.get(STAMP_BYTES..)).collect();
    payloads.concat()
}

/// In a debug build, `skip_until` is many times faster than a loop over the bytes.
fn search(bytes: &[u8], found: &mut BTreeSet<String>) {
    let mut rest = bytes;
    while let Ok(1..) = rest.skip_until(OPENING.as_bytes()[0]) {
        let at = bytes.len() - rest.len() - 1;
        found.extend(at_start(&bytes[at..]).map(str::to_owned));
    }
}

#[cfg(test)]
mod tests {
    use raftlog_chunk::{ChunkBuilder, ChunkLayout};
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_replicate_log::{LogOperation, OperationPosition};

    use super::*;

    fn chunk_with(data: String) -> Vec<u8> {
        let before = OperationPosition::default();
        let mut operation = LogOperation {
            index: OperationIndex(1),
            term: Term(1),
            running_hash: 0,
            data: data.into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        operation.running_hash = operation.expected_hash(before);
        let mut builder = ChunkBuilder::after(before, ChunkLayout::LongBlocks);
        builder.push(operation).unwrap();
        builder.finish(7).unwrap().into()
    }

    fn secrets_in(chunk: &[u8]) -> Vec<String> {
        let file = DataFileName::chunk(OperationIndex(1), OperationIndex(1));
        in_file(file, chunk)
            .into_iter()
            .map(|(_, secret)| secret)
            .collect()
    }

    #[test]
    fn compression_makes_no_secret_of_the_ends_of_two_others() {
        let filler = "0123456789".repeat(10);
        let mut chunk = chunk_with(format!("<<w2-1>>{filler}<<c7>> <<c1-1>>{filler}<<c6-0>>"));
        let mut in_stored_bytes = BTreeSet::new();
        search(&chunk, &mut in_stored_bytes);
        assert!(in_stored_bytes.contains("<<c16-0>>"), "{in_stored_bytes:?}");
        assert_eq!(secrets_in(&chunk), ["<<c1-1>>", "<<c6-0>>", "<<c7>>", "<<w2-1>>"]);

        chunk.extend(b"<<left-behind>>");
        assert!(secrets_in(&chunk).contains(&"<<left-behind>>".to_owned()));
    }
}
