//! Invalid bytes on all ports.

use bytes::Bytes;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{api, seed};
use rand::Rng;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

/// A codec that sends and returns raw bytes.
#[derive(Debug, Clone, Copy, Default)]
struct RawBytesCodec;

impl Codec for RawBytesCodec {
    type Encode = Bytes;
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

impl Encoder for RawBytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put(buffer, item);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

impl Decoder for RawBytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = bytes::Buf::remaining(buffer);
        Ok(Some(bytes::Buf::copy_to_bytes(buffer, length)))
    }
}

/// Writes `bytes`, and reads until the connection is closed or idle for a moment.
async fn send_garbage(port: u16, bytes: &[u8]) {
    let mut stream = TcpStream::connect(("127.0.0.1", port))
        .await
        .expect("the port is open");
    // The process may close the connection before the end.
    let _ = stream.write_all(bytes).await;
    let mut response = Vec::new();
    let _ = timeout(Duration::from_millis(200), stream.read_to_end(&mut response)).await;
}

#[test_support::test]
async fn garbage_on_any_port_does_not_affect_the_cluster() {
    let (_, mut random) = seed::announce("garbage::garbage_on_any_port_does_not_affect_the_cluster");
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(3)).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    let node = before.node;
    let mut noise = vec![0; 64 << 10];
    random.fill_bytes(&mut noise);
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let long_line = [b"GET /".as_slice(), &vec![b'a'; 256 << 10], b" HTTP/1.1\r\n\r\n"].concat();
    let payloads: [&[u8]; 7] = [
        &noise,
        b"",
        b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        &[preface.as_slice(), &noise].concat(),
        &[preface.as_slice(), b"\xff\xff\xff\x00\x00\x00\x00\x00\x00"].concat(),
        &long_line,
    ];
    let ports = [
        cluster.port(node),
        cluster.replicator_port(node),
        cluster.http_port(node),
        cluster.replicator_http_port(node),
    ];
    // Idle connections do not block others.
    let mut silent = Vec::new();
    for port in ports {
        for _ in 0..100 {
            silent.push(
                TcpStream::connect(("127.0.0.1", port))
                    .await
                    .expect("the port is open"),
            );
        }
        for payload in payloads {
            send_garbage(port, payload).await;
        }
    }
    cluster.wait_until_ready().await;
    let after = cluster.leader_among(&cluster.numbers()).await;
    assert_eq!((after.node, after.term), (before.node, before.term));
    cluster
        .submit(node, "after all that")
        .await
        .expect("the cluster works");
    cluster.check_history(&[]).await;
}

/// Returns random bytes in an unknown field, and then a tag of field 0, which every decoder rejects.
fn noise(random: &mut impl Rng, length: usize) -> Vec<u8> {
    const FIELD_200_OF_BYTES: [u8; 2] = [0xc2, 0x0c];
    const FIELD_0: u8 = 0x07;
    let mut noise = vec![0; length];
    random.fill_bytes(&mut noise);
    let field = |chunk: &[u8]| {
        let length = u8::try_from(chunk.len()).expect("a short chunk");
        [&FIELD_200_OF_BYTES[..], &[length], chunk].concat()
    };
    let mut message: Vec<u8> = noise.chunks(100).flat_map(field).collect();
    message.push(FIELD_0);
    message
}

/// Sends valid gRPC frames with random messages to every method.
#[test_support::test]
async fn malformed_messages_are_refused_by_every_method() {
    let (_, mut random) = seed::announce("garbage::malformed_messages_are_refused_by_every_method");
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(3)).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    let node = before.node;
    let to_node = cluster.port(node);
    let to_replicator = cluster.replicator_port(node);
    let methods = [
        (to_node, "Operations/SubmitClientRequest"),
        (to_node, "Operations/SubmitStream"),
        (to_node, "Operations/OpenSession"),
        (to_node, "Operations/GetStatus"),
        (to_node, "Cluster/Bootstrap"),
        (to_node, "Cluster/TransferLeadership"),
        (to_node, "Cluster/WatchStatus"),
        (to_node, "Raft/RequestVote"),
        (to_node, "Raft/AppendEntries"),
        (to_node, "Raft/TimeoutNow"),
        (to_node, "Raft/NoSuchMethod"),
        (to_replicator, "Replicator/ReplicateLog"),
        (to_replicator, "OperationLog/Watch"),
        (to_replicator, "OperationLog/Read"),
    ];
    for (port, method) in methods {
        let path = PathAndQuery::try_from(format!("/raftlog.v1.{method}")).expect("a path");
        for length in [1, 7, 100, 10_000] {
            let noise = noise(&mut random, length);
            let mut client = tonic::client::Grpc::new(api::channel(port));
            client.ready().await.expect("the port is open");
            let request = Request::new(tokio_stream::once(Bytes::from(noise)));
            let response = async {
                let mut responses = client
                    .streaming(request, path.clone(), RawBytesCodec)
                    .await?
                    .into_inner();
                while responses.message().await?.is_some() {}
                Ok::<(), Status>(())
            };
            let response = timeout(api::CALL_TIMEOUT, response).await;
            assert!(
                matches!(response, Ok(Err(_))),
                "{method} answers {response:?} to noise of {length} bytes"
            );
        }
    }
    cluster.wait_until_ready().await;
    let after = cluster.leader_among(&cluster.numbers()).await;
    assert_eq!((after.node, after.term), (before.node, before.term));
    assert!(cluster.node(node).is_running() && cluster.replicator(node).is_running());
    cluster.check_history(&[]).await;
}
