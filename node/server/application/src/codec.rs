//! The fields of stored formats: little-endian numbers, and texts after their length. Reading never goes beyond the end.

use bytes::{Buf as _, BufMut as _, Bytes};
use raftlog_raft::feature::FeatureLevel;
use thiserror::Error;

/// The bytes are not an entry or a replicated state of this format.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LogDecodeError {
    /// The bytes end too early.
    #[error("cut short")]
    Truncated,
    /// Bytes are left after the end.
    #[error("{0} bytes too long")]
    TrailingBytes(usize),
    /// The entry kind is unknown to this version.
    #[error("unknown entry kind {0}")]
    Kind(u8),
    /// A field has an invalid value.
    #[error("bad {0}")]
    Field(&'static str),
    /// The encoding is that of a feature level that this version does not know.
    #[error("of feature level {0}, which this version does not know")]
    FeatureLevel(FeatureLevel),
}

pub(crate) fn put_text(text: &str, out: &mut Vec<u8>) {
    put_bytes(text.as_bytes(), out);
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u16_le(u16::try_from(bytes.len()).expect("texts are bounded where they come in"));
    out.put_slice(bytes);
}

pub(crate) fn get_text(from: &mut Bytes) -> Result<String, LogDecodeError> {
    String::from_utf8(get_bytes(from)?.to_vec()).map_err(|_| LogDecodeError::Field("text"))
}

pub(crate) fn get_bytes(from: &mut Bytes) -> Result<Bytes, LogDecodeError> {
    let length = usize::from(get_u16(from)?);
    if from.len() < length {
        return Err(LogDecodeError::Truncated);
    }
    Ok(from.split_to(length))
}

pub(crate) fn get_flag(from: &mut Bytes, what: &'static str) -> Result<bool, LogDecodeError> {
    match get_u8(from)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(LogDecodeError::Field(what)),
    }
}

#[inline]
pub(crate) fn get_u8(from: &mut Bytes) -> Result<u8, LogDecodeError> {
    get_array(from).map(u8::from_le_bytes)
}

#[inline]
pub(crate) fn get_u16(from: &mut Bytes) -> Result<u16, LogDecodeError> {
    get_array(from).map(u16::from_le_bytes)
}

#[inline]
pub(crate) fn get_u32(from: &mut Bytes) -> Result<u32, LogDecodeError> {
    get_array(from).map(u32::from_le_bytes)
}

#[inline]
pub(crate) fn get_u64(from: &mut Bytes) -> Result<u64, LogDecodeError> {
    get_array(from).map(u64::from_le_bytes)
}

#[inline]
fn get_array<const LENGTH: usize>(from: &mut Bytes) -> Result<[u8; LENGTH], LogDecodeError> {
    let bytes = *from.first_chunk().ok_or(LogDecodeError::Truncated)?;
    from.advance(LENGTH);
    Ok(bytes)
}
