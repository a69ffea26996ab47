//! The fields of stored formats: little-endian numbers, and texts after their length. Reading never goes beyond the end.

use bytes::{Buf as _, BufMut as _, Bytes};
use thiserror::Error;

use crate::feature::FeatureLevel;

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

/// Appends a text after its length (u16).
pub fn put_text(text: &str, out: &mut Vec<u8>) {
    put_bytes(text.as_bytes(), out);
}

/// Appends bytes after their length (u16).
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u16_le(u16::try_from(bytes.len()).expect("texts are bounded where they come in"));
    out.put_slice(bytes);
}

/// Reads the output of [`put_text`].
pub fn get_text(from: &mut Bytes) -> Result<String, LogDecodeError> {
    String::from_utf8(get_bytes(from)?.to_vec()).map_err(|_| LogDecodeError::Field("text"))
}

/// Reads the output of [`put_bytes`], which shares the buffer.
pub fn get_bytes(from: &mut Bytes) -> Result<Bytes, LogDecodeError> {
    let length = usize::from(get_u16(from)?);
    if from.len() < length {
        return Err(LogDecodeError::Truncated);
    }
    Ok(from.split_to(length))
}

/// Reads a byte that is 0 or 1. `what` names the field in the error.
pub fn get_flag(from: &mut Bytes, what: &'static str) -> Result<bool, LogDecodeError> {
    match get_u8(from)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(LogDecodeError::Field(what)),
    }
}

/// Reads a u8.
#[inline]
pub fn get_u8(from: &mut Bytes) -> Result<u8, LogDecodeError> {
    get_array(from).map(u8::from_le_bytes)
}

/// Reads a u16.
#[inline]
pub fn get_u16(from: &mut Bytes) -> Result<u16, LogDecodeError> {
    get_array(from).map(u16::from_le_bytes)
}

/// Reads a u32.
#[inline]
pub fn get_u32(from: &mut Bytes) -> Result<u32, LogDecodeError> {
    get_array(from).map(u32::from_le_bytes)
}

/// Reads a u64.
#[inline]
pub fn get_u64(from: &mut Bytes) -> Result<u64, LogDecodeError> {
    get_array(from).map(u64::from_le_bytes)
}

#[inline]
fn get_array<const LENGTH: usize>(from: &mut Bytes) -> Result<[u8; LENGTH], LogDecodeError> {
    let bytes = *from.first_chunk().ok_or(LogDecodeError::Truncated)?;
    from.advance(LENGTH);
    Ok(bytes)
}

const FRAME_LENGTH_BYTES: usize = size_of::<u32>();

/// Appends a *frame*: the length (u32) of the bytes that `encode` appends, and those bytes.
#[inline]
pub fn put_frame(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    out.put_u32_le(0);
    let start = out.len();
    encode(out);
    let length = u32::try_from(out.len() - start).expect("a frame is bounded");
    out[start - FRAME_LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
}

/// Takes the content of the first frame, which shares the buffer.
#[inline]
pub fn get_frame(from: &mut Bytes) -> Result<Bytes, LogDecodeError> {
    let (length, _) = split_frame(from).ok_or(LogDecodeError::Truncated)?;
    from.advance(FRAME_LENGTH_BYTES);
    Ok(from.split_to(length))
}

/// The number of frames to reserve memory for. It ends before a frame with less than `bytes_min`, so a message cannot reserve much more
/// than its own size.
pub fn count_frames(mut from: &[u8], bytes_min: usize) -> usize {
    let skip = || {
        let (length, rest) = split_frame(from)?;
        from = rest;
        (length >= bytes_min).then_some(())
    };
    std::iter::from_fn(skip).count()
}

/// The length of the first frame's content and the bytes after it, if it is whole.
#[inline]
fn split_frame(from: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = from.split_first_chunk()?;
    let length = u32::from_le_bytes(*length).try_into().ok()?;
    Some((length, rest.get(length..)?))
}
