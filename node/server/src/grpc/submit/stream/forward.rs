//! Passes a `SubmitStream` on to the leader. A message keeps its credit until it is on its way, and is passed on in pieces, because the
//! encoder of tonic and the buffer of h2 would each keep a whole message for every stream.

use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::SubmitStreamRequest;
use raftlog_proto::v1::operations_client::OperationsClient;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt as _;

use super::{SubmitRequestStream, SubmitResponseSender, wait_without_reading, without_header};
use crate::grpc::forward::{self, RequestForwardingContext};
use crate::grpc::intake::{GrpcMessageMemoryPermit, put_message};
use crate::grpc::operations::OperationsService;
use crate::http2::Http2WindowDemand;

/// Short messages are batched up to this length. A stream has up to three pieces without credit: here, in its queue, and in h2.
const PIECE_BYTES: usize = 16 << 10;
/// The time for the leader to take a piece while others wait for its credit. An overloaded leader lets a stream wait for many seconds.
const SLOW_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Why no more pieces are sent.
#[derive(Debug)]
enum StreamForwardingStopReason {
    /// The client or the leader has ended the stream.
    Closed,
    /// The client's stream broke. The operations before that remain submitted, and get their responses.
    Invalid(Status),
    /// The leader is slow to read, and other streams need the credit of the current message.
    Evicted,
}

impl OperationsService {
    pub(super) async fn forward_stream(
        &self,
        hop: RequestForwardingContext<'_>,
        first: (SubmitStreamRequest, GrpcMessageMemoryPermit),
        later: SubmitRequestStream,
        demand: Option<Arc<Http2WindowDemand>>,
        responses: &SubmitResponseSender,
    ) -> Result<(), Status> {
        let leader = hop.leader;
        let (channel, request) = self.to_leader(tokio_stream::empty(), hop)?;
        let (pieces, queue) = mpsc::channel(1);
        let frames = ReceiverStream::new(queue).map(|piece| Ok::<_, Status>(Frame::data(piece)));
        let mut body = Body::new(StreamBody::new(frames));
        let channel = channel.map_request(move |request: Request<Body>| request.map(|_| take(&mut body)));
        let mut client = OperationsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut answering = pin!(async {
            let call = client.submit_stream(request);
            let mut answers = self.forwarder.await_response(leader, call).await?.into_inner();
            while let Some(response) = self.forwarder.await_response(leader, answers.message()).await?
                && responses.send(Ok(Box::new(response))).await.is_ok()
            {}
            Ok(())
        });
        let end = tokio::select! {
            answered = &mut answering => return answered,
            end = send(first, later, demand.as_deref(), pieces) => end,
        };
        match end {
            StreamForwardingStopReason::Closed => answering.await,
            StreamForwardingStopReason::Invalid(status) => answering.await.and(Err(status)),
            StreamForwardingStopReason::Evicted => Err(forward::connection_broken(
                &leader.client_address,
                "it reads no more of this stream, and other streams need the memory",
            )),
        }
    }
}

/// Sends the client's messages to the leader in pieces. While it holds credit, it always waits by [`GrpcMessageMemoryPermit::wait_unless_evicted`], so that it can lose
/// the credit to other streams.
async fn send(
    first: (SubmitStreamRequest, GrpcMessageMemoryPermit),
    mut later: SubmitRequestStream,
    demand: Option<&Http2WindowDemand>,
    pieces: mpsc::Sender<Bytes>,
) -> StreamForwardingStopReason {
    let mut next = Ok(Some(first));
    let mut gathered = Vec::new();
    let end = loop {
        let (message, credit) = match next {
            Ok(Some(next)) => next,
            Ok(None) => break StreamForwardingStopReason::Closed,
            Err(status) => break StreamForwardingStopReason::Invalid(status),
        };
        put_message(&message, &mut gathered);
        drop(message);
        if gathered.len() >= PIECE_BYTES {
            for piece in take(&mut gathered).chunks(PIECE_BYTES) {
                match credit
                    .wait_unless_evicted(
                        SLOW_LEADER_TIMEOUT,
                        wait_without_reading(demand, pieces.reserve()),
                    )
                    .await
                {
                    Some(Ok(slot)) => slot.send(Bytes::copy_from_slice(piece)),
                    Some(Err(_)) => return StreamForwardingStopReason::Closed,
                    None => return StreamForwardingStopReason::Evicted,
                }
            }
        }
        drop(credit);
        let arrived = loop {
            tokio::select! {
                biased;
                arrived = later.next() => break arrived,
                Ok(slot) = pieces.reserve(), if !gathered.is_empty() => slot.send(take(&mut gathered).into()),
            }
        };
        next = arrived
            .map(|arrived| arrived.and_then(|next| without_header(&next.0).map(|()| next)))
            .transpose();
    };
    if !gathered.is_empty() {
        // If the call has ended, its response says why.
        let _ = pieces.send(gathered.into()).await;
    }
    end
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use tokio::time::Instant;

    use super::*;
    use crate::grpc::intake::GrpcMessageReader;
    use crate::grpc::limits::RequestMemoryLimits;
    use crate::telemetry::metrics::NodeMetrics;

    /// Messages with an operation of each length, as they are encoded.
    fn encoded(lengths: &[usize]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for &length in lengths {
            let message = SubmitStreamRequest {
                operations: vec![vec![7; length].into()],
                ..Default::default()
            };
            put_message(&message, &mut bytes);
        }
        bytes
    }

    async fn forward(
        bytes: Vec<u8>,
        limits: &RequestMemoryLimits,
        pieces: mpsc::Sender<Bytes>,
    ) -> StreamForwardingStopReason {
        let messages = GrpcMessageReader::of(&mut Request::new(Body::new(Full::new(Bytes::from(bytes)))));
        let mut later: SubmitRequestStream = Box::pin(messages.decoded(limits.arriving_streams.clone()));
        send(later.next().await.unwrap().unwrap(), later, None, pieces).await
    }

    #[tokio::test]
    async fn short_messages_share_a_piece_and_those_before_a_broken_one_are_sent() {
        let whole = encoded(&[1, 2, 2 * PIECE_BYTES, 3, 4]);
        let (pieces, queue) = mpsc::channel(1);
        let limits = RequestMemoryLimits::new(&NodeMetrics::default());
        let (end, pieces) = tokio::join!(
            forward([&whole[..], b"\0\0"].concat(), &limits, pieces),
            ReceiverStream::new(queue).collect::<Vec<_>>()
        );
        assert!(matches!(end, StreamForwardingStopReason::Invalid(_)), "{end:?}");
        assert_eq!((pieces.len(), pieces.concat()), (4, whole));
    }

    #[tokio::test(start_paused = true)]
    async fn message_that_the_leader_does_not_read_keeps_its_credit_until_others_need_it() {
        let (pieces, _unread) = mpsc::channel(1);
        let limits = RequestMemoryLimits::new(&NodeMetrics::default());
        let began = Instant::now();
        let mut other = limits.arriving_streams.long.share();
        let (end, waited) = tokio::join!(biased; forward(encoded(&[1 << 20]), &limits, pieces), async {
            other.grow(usize::MAX).await;
            began.elapsed()
        });
        assert!(matches!(end, StreamForwardingStopReason::Evicted), "{end:?}");
        assert_eq!(waited, SLOW_LEADER_TIMEOUT);
    }
}
