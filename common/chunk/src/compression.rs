//! zstd, with one context for each thread. A new context would take about as long as the work on a block.

use std::cell::RefCell;

use bytes::Bytes;
use zstd::zstd_safe::{CCtx, DCtx, compress_bound};

/// Higher levels take longer, and save next to nothing in blocks of this length.
const LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::default();
}

/// A frame with these bytes, unless it would be as long as they are.
pub(crate) fn compress(plain: &[u8]) -> Option<Bytes> {
    let mut frame = Vec::with_capacity(compress_bound(plain.len()));
    let length = COMPRESSOR.with_borrow_mut(|context| context.compress(&mut frame, plain, LEVEL));
    (length.ok()? < plain.len()).then(|| frame.into())
}

/// The bytes in a frame. `None` if it is invalid or has more than `bytes_max`, whatever length it claims.
pub(crate) fn decompress(frame: &[u8], bytes_max: usize) -> Option<Bytes> {
    let mut plain = Vec::with_capacity(bytes_max);
    DECOMPRESSOR
        .with_borrow_mut(|context| context.decompress(&mut plain, frame))
        .ok()?;
    Some(plain.into())
}
