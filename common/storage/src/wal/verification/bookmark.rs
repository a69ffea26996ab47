//! The file `verified`, by which the next start continues a verification. Its table is in the documentation of the crate.

use bytes::{BufMut, Bytes};

use crate::disk::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};

pub(crate) const FILE: DataFileName = DataFileName::named("verified");
/// Its first bytes.
const MAGIC: [u8; 8] = *b"raftlogv";
const FILE_BYTES: usize = 28;

fn encode(owner: u64, segment: u64) -> Bytes {
    let mut out = MAGIC.to_vec();
    out.put_u64_le(owner);
    out.put_u64_le(segment);
    let crc = crc32fast::hash(&out);
    out.put_u32_le(crc);
    out.into()
}

/// The segment with which the verification continues; `None` if the file is missing, corrupt or of another log.
pub(super) fn load(disk: &mut dyn DiskBackend, owner: u64) -> Result<Option<u64>, DiskError> {
    let data = match disk.execute(&DiskIoOp::Read {
        file: FILE,
        offset: 0,
        length: FILE_BYTES,
    }) {
        Ok(DiskOpOutcome::Data(data)) => data,
        Ok(other) => unreachable!("expected data, not {other:?}"),
        Err(error) if error.kind == DiskErrorKind::Missing => return Ok(None),
        Err(error) => return Err(error),
    };
    let field = data.get(MAGIC.len() + 8..).and_then(<[u8]>::first_chunk);
    let segment = field.map(|field| u64::from_le_bytes(*field));
    Ok(segment.filter(|&segment| encode(owner, segment) == data))
}

/// The operation that writes the file. Unlike a replacement, it never takes the space that is reserved for `log-start`.
pub(super) fn store(owner: u64, segment: u64) -> DiskIoOp {
    DiskIoOp::Create {
        file: FILE,
        head: encode(owner, segment),
        length: FILE_BYTES as u64,
    }
}
