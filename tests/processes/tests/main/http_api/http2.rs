//! Client behavior that is possible only over HTTP/2.

use processes::cluster::TestCluster;
use processes::wait::eventually;
use test_support::requirements;
use tokio::io::AsyncWriteExt as _;

use super::client::{TestHttpClient, metric, raw};
use super::stable;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

#[test_support::test]
async fn body_that_is_reset_is_not_appended_and_a_grpc_timeout_is_refused() {
    let cluster = TestCluster::start(stable(1)).await;
    let leader = cluster.leader().await;
    let at = cluster.address(leader);
    let buffered = async |expected| {
        eventually("the bytes of the body", async || {
            let bytes = metric(&cluster, leader, "raftlog_node_http_buffer_bytes").await;
            (bytes == expected).then_some(()).ok_or(bytes.to_string())
        })
        .await;
    };
    // SETTINGS, the HEADERS of a POST, and DATA without END_STREAM.
    let start = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, b""),
        frame(1, 4, 1, b"\x83\x86\x04\x0e/v1/operations\x01\x09localhost"),
        frame(0, 0, 1, b"half"),
    ];
    let mut stream = raw(at, &start.concat()).await;
    buffered(4).await;
    // RST_STREAM with NO_ERROR.
    stream.write_all(&frame(3, 0, 1, &[0; 4])).await.unwrap();
    buffered(0).await;

    let http = TestHttpClient::at(at).with_http2().await;
    let hurried = http
        .request("POST /v1/operations", &[("grpc-timeout", "1n")], "x")
        .await;
    assert_eq!(hurried.problem(400, "INVALID_REQUEST")["appended"], "no");
    assert_eq!(http.append("", vec![0; 1 << 20]).await, 1);
}

#[test_support::test]
async fn curl_gets_a_refusal_that_does_not_need_the_body() {
    let curl = requirements::binary("curl");
    let cluster = TestCluster::start(stable(1)).await;
    let leader = cluster.leader().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, vec![0; (1 << 20) + 1]).unwrap();
    let output = tokio::process::Command::new(curl)
        .args([
            "-sS",
            "--noproxy",
            "*",
            "--max-time",
            "30",
            "--http2-prior-knowledge",
            "--data-binary",
        ])
        .arg(format!("@{}", file.path().display()))
        .arg(format!("http://{}/v1/operations", cluster.address(leader)))
        .output()
        .await
        .unwrap();
    let problem = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && problem.contains("\"status\":413"),
        "{output:?}"
    );
}
