//! zstd, with one context for each thread. A new context would take about as long as the work on a block.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, DDict, compress_bound, train_from_buffer};

/// Higher levels take longer, and save next to nothing in blocks of this length.
const LEVEL: i32 = 1;
/// Maximum length of a dictionary.
pub(crate) const DICTIONARY_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::default();
}

/// The dictionary that the blocks of a chunk need, or none. Clones share it.
///
/// It has pieces of the chunk's operations, so whoever keeps it also keeps their data.
#[derive(Clone, Default)]
pub struct ChunkDictionary(Option<Arc<(u32, DDict<'static>)>>);

impl ChunkDictionary {
    /// `None` if the bytes are no dictionary.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let prepared = DDict::try_create(bytes)?;
        Some(Self(Some(Arc::new((crc32fast::hash(bytes), prepared)))))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.is_some()
    }

    fn crc(&self) -> Option<u32> {
        self.0.as_ref().map(|dictionary| dictionary.0)
    }

    /// The bytes in a frame. `None` if it is invalid or has more than `bytes_max`, whatever length it claims.
    pub(crate) fn decompress(&self, frame: &[u8], bytes_max: usize) -> Option<Bytes> {
        let mut plain = Vec::with_capacity(bytes_max);
        let length = DECOMPRESSOR.with_borrow_mut(|context| match self.0.as_deref() {
            Some((_, prepared)) => context.decompress_using_ddict(&mut plain, frame, prepared),
            None => context.decompress(&mut plain, frame),
        });
        length.ok().map(|_| plain.into())
    }
}

impl PartialEq for ChunkDictionary {
    fn eq(&self, other: &Self) -> bool {
        self.crc() == other.crc()
    }
}

impl Eq for ChunkDictionary {}

impl fmt::Debug for ChunkDictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ChunkDictionary").field(&self.crc()).finish()
    }
}

/// Compresses the blocks of one chunk. The default has no dictionary.
#[derive(Default)]
pub(crate) struct BlockCompressor {
    /// It has loaded the dictionary.
    context: Option<CCtx<'static>>,
    /// The dictionary as it is stored, or nothing.
    pub(crate) encoded: Vec<u8>,
    pub(crate) dictionary: ChunkDictionary,
}

impl BlockCompressor {
    /// With a dictionary of up to `bytes_max` for blocks like these. `None` if zstd finds none.
    pub(crate) fn trained(samples: &[Vec<u8>], bytes_max: usize) -> Option<Self> {
        let lengths: Vec<usize> = samples.iter().map(Vec::len).collect();
        let mut encoded = vec![0; bytes_max.min(DICTIONARY_BYTES_MAX)];
        let length = train_from_buffer(&mut encoded[..], &samples.concat(), &lengths).ok()?;
        encoded.truncate(length);
        let mut context = CCtx::try_create()?;
        context.set_parameter(CParameter::CompressionLevel(LEVEL)).ok()?;
        // The table has the length, and the chunk has only one dictionary.
        context.set_parameter(CParameter::ContentSizeFlag(false)).ok()?;
        context.set_parameter(CParameter::DictIdFlag(false)).ok()?;
        context.load_dictionary(&encoded).ok()?;
        Some(Self {
            context: Some(context),
            dictionary: ChunkDictionary::decode(&encoded)?,
            encoded,
        })
    }

    /// A frame with these bytes, or the bytes themselves if a frame would be as long.
    pub(crate) fn compress(&mut self, plain: &[u8]) -> Bytes {
        let mut frame = Vec::with_capacity(compress_bound(plain.len()));
        let length = match &mut self.context {
            Some(context) => context.compress2(&mut frame, plain),
            None => COMPRESSOR.with_borrow_mut(|context| context.compress(&mut frame, plain, LEVEL)),
        };
        match length {
            Ok(length) if length < plain.len() => frame.into(),
            _ => Bytes::copy_from_slice(plain),
        }
    }
}

impl fmt::Debug for BlockCompressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BlockCompressor").field(&self.dictionary).finish()
    }
}
