//! Calls whose messages are already encoded, and stay so. A response may have megabytes of operations, which a node only passes on.

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::encoding::{WireType, decode_key, decode_varint};
use raftlog_proto::MESSAGE_BYTES_MAX;
use tonic::client::Grpc;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Each call begins with two buffers of this size, which grow as needed. The default is too large for the allocator's caches.
const BUFFER_BYTES: usize = 512;

/// Makes a unary call, and returns the message of its response.
pub(super) async fn call(
    channel: Channel,
    path: PathAndQuery,
    request: Request<Vec<u8>>,
) -> Result<Bytes, Status> {
    let mut client = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let ready = client.ready().await;
    ready.map_err(|error| Status::unknown(format!("the connection is not ready: {error}")))?;
    Ok(client.unary(request, path, PassthroughCodec).await?.into_inner())
}

/// The message in the first field of another, such as the response in a `ConsumerAnswer`.
pub(super) fn first_field(mut message: Bytes) -> Option<Bytes> {
    let (_, wire_type) = decode_key(&mut message).ok()?;
    let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
    (wire_type == WireType::LengthDelimited && length <= message.len()).then(|| message.split_to(length))
}

struct PassthroughCodec;

impl Codec for PassthroughCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for PassthroughCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES)
    }
}

impl Decoder for PassthroughCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(length)))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BUFFER_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use raftlog_proto::v1::{self, consumer_answer::Response};

    use super::*;

    #[test]
    fn response_is_cut_out_of_a_whole_answer() {
        let long = v1::AcknowledgeResponse {
            lost: vec!["token".to_owned(); 100],
            postponed: false,
        };
        for response in [v1::AcknowledgeResponse::default(), long] {
            let expected = response.encode_to_vec();
            let answer = v1::ConsumerAnswer {
                response: Some(Response::Acknowledge(response)),
            };
            let answer = Bytes::from(answer.encode_to_vec());
            assert_eq!(first_field(answer.slice(..answer.len() - 1)), None);
            assert_eq!(first_field(answer), Some(expected.into()));
        }
        assert_eq!(first_field(Bytes::new()), None);
        assert_eq!(first_field(Bytes::from_static(&[8, 0])), None, "a number");
    }
}
