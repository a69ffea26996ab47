//! Every gRPC server accepts gzip, and rejects requests that are not gRPC.

use bytes::Bytes;
use http_body_util::Full;
use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::stateless::PositionOnlyStateMachine;
use processes::wait::eventually;
use raftlog_proto::error::reason_of;
use raftlog_proto::v1::SubmitClientRequestRequest;
use raftlog_proto::{MESSAGE_BYTES_MAX, OPERATION_BYTES_MAX, reason};
use state_machine::{Listen, serve_until};
use tonic::Code;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::codegen::Service as _;
use tonic::codegen::http::Request;
use tonic_prost::ProstCodec;

const SUBMIT: &str = "/raftlog.v1.Operations/SubmitClientRequest";

/// Sends a message that submits `x`, and returns the HTTP status.
async fn send(port: u16, method: &str, path: &str, content_type: Option<&str>) -> u16 {
    let mut request = Request::builder().method(method).uri(path);
    if let Some(content_type) = content_type {
        request = request.header("content-type", content_type);
    }
    let body = Body::new(Full::new(Bytes::from_static(b"\0\0\0\0\x03\x0a\x01x")));
    let mut channel = api::channel(port);
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    channel
        .call(request.body(body).unwrap())
        .await
        .unwrap()
        .status()
        .as_u16()
}

/// Calls a method with an empty message in gzip, and returns the code of its first response.
async fn call_compressed(port: u16, path: &'static str) -> Code {
    let mut client = Grpc::new(api::channel(port)).send_compressed(Gzip);
    client.ready().await.unwrap();
    let codec = ProstCodec::<(), ()>::default();
    let answer = client
        .server_streaming(tonic::Request::new(()), path.parse().unwrap(), codec)
        .await;
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[test_support::test]
async fn every_server_takes_gzip_and_only_grpc() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let node = cluster.port(1);
    let replicator = cluster.replicator_port(1);
    let machine = cluster.spare_port(0);
    let listen = Listen::Tcp(([127, 0, 0, 1], machine).into());
    tokio::spawn(async move {
        serve_until(
            &listen,
            PositionOnlyStateMachine::default(),
            std::future::pending(),
        )
        .await
    });
    eventually("the state machine to listen", async || {
        tokio::net::TcpStream::connect(("127.0.0.1", machine))
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    for (port, path) in [
        (node, SUBMIT),
        (node, "/raftlog.v1.Cluster/WatchStatus"),
        (node, "/raftlog.v1.Raft/RequestVote"),
        (replicator, "/raftlog.v1.OperationLog/Read"),
        (replicator, "/raftlog.v1.ResultLog/GetResultHashes"),
        (replicator, "/raftlog.v1.Replicator/HashOperations"),
        (machine, "/raftlog.v1.StateMachine/Query"),
    ] {
        for (method, content_type, expected) in [
            ("GET", Some("application/grpc"), 405),
            ("PUT", Some("application/grpc"), 405),
            ("POST", Some("text/plain"), 415),
            ("POST", Some("application/grpc-web"), 415),
            ("POST", None, 415),
        ] {
            assert_eq!(
                send(port, method, path, content_type).await,
                expected,
                "{method} {path} {content_type:?}"
            );
        }
        for path in [
            path,
            "/grpc.health.v1.Health/Check",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        ] {
            assert_ne!(
                call_compressed(port, path).await,
                Code::Unimplemented,
                "{port} {path}"
            );
        }
    }

    for port in [node, replicator] {
        for path in [
            "/grpc.health.v1.Health/Check",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        ] {
            let mut client = Grpc::new(api::channel(port)).send_compressed(Gzip);
            client.ready().await.unwrap();
            let request = tonic::Request::new("x".repeat(1 << 20));
            let codec = ProstCodec::<String, ()>::default();
            let rejection = match client
                .server_streaming(request, path.parse().unwrap(), codec)
                .await
            {
                Ok(responses) => responses
                    .into_inner()
                    .message()
                    .await
                    .ok()
                    .flatten()
                    .map(|()| Code::Ok),
                Err(status) => Some(status.code()),
            };
            assert!(
                matches!(rejection, None | Some(Code::ResourceExhausted)),
                "{port} {path}: {rejection:?}"
            );
        }
    }

    let mut client = api::operations(node).send_compressed(Gzip);
    let mut submit = async |bytes| {
        let request = SubmitClientRequestRequest {
            operation: vec![b'x'; bytes].into(),
            ..Default::default()
        };
        client
            .submit_client_request(request)
            .await
            .map(|response| response.get_ref().index)
    };
    let too_long = submit(OPERATION_BYTES_MAX + 1).await.unwrap_err();
    assert_eq!(reason_of(&too_long).as_deref(), Some(reason::INVALID_OPERATION));
    assert_eq!(
        submit(MESSAGE_BYTES_MAX).await.unwrap_err().code(),
        Code::ResourceExhausted
    );
    assert_eq!(
        submit(OPERATION_BYTES_MAX).await.unwrap(),
        1,
        "nothing else was appended"
    );
    assert_eq!(
        send(node, "POST", SUBMIT, Some("application/grpc+proto")).await,
        200
    );
    let log = api::read_log(replicator).await.unwrap();
    assert_eq!(
        log.iter().map(|logged| logged.data.len()).collect::<Vec<_>>(),
        [OPERATION_BYTES_MAX, 1]
    );
}
