//! The codec of all generated clients and servers.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::Buf as _;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, EncodeBuf};
use tonic_prost::{ProstCodec, ProstDecoder};

use crate::{READ_MANY_REQUEST_BYTES_MAX, append_parts, v1};

/// Each call begins with two buffers of this size, which grow as needed. The default of 8 KiB is too large for the allocator's caches.
const BUFFER_BYTES: usize = 512;
/// A stream sends the messages that are ready together, up to this many bytes.
const CHUNK_BYTES: usize = 32 << 10;

/// Protobuf with small buffers.
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = PreallocatingEncoder<T>;
    type Decoder = PartLimitDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        PreallocatingEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        PartLimitDecoder(ProstCodec::<T, U>::raw_decoder(BufferSettings::new(
            BUFFER_BYTES,
            CHUNK_BYTES,
        )))
    }
}

/// Checks the parts of an `AppendRequest` and the size of a `ReadManyRequest`, because both grow when they are decoded. It gets whole
/// messages, after decompression.
pub(crate) struct PartLimitDecoder<U>(ProstDecoder<U>);

impl<U: Message + Default + 'static> tonic::codec::Decoder for PartLimitDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        if TypeId::of::<U>() == TypeId::of::<v1::AppendRequest>() {
            assert_eq!(
                buffer.chunk().len(),
                buffer.remaining(),
                "a message is contiguous"
            );
            append_parts::check(buffer.chunk())?;
        }
        if TypeId::of::<U>() == TypeId::of::<v1::ReadManyRequest>()
            && buffer.remaining() > READ_MANY_REQUEST_BYTES_MAX
        {
            // This is the code of tonic's own limit, which nodes use.
            return Err(Status::out_of_range(format!(
                "the request has more than {READ_MANY_REQUEST_BYTES_MAX} bytes: send several requests"
            )));
        }
        self.0.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Reserves the space for a whole message. A buffer that grows field by field copies a batch of operations several times.
pub(crate) struct PreallocatingEncoder<T>(PhantomData<T>);

impl<T: Message> tonic::codec::Encoder for PreallocatingEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message
            .encode(buffer)
            .map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES)
    }
}
