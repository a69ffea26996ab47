//! The protection against requests from foreign web pages.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};

use super::client::{EVENTS, HeaderPairs, TestHttpClient, raw, read_until_closed};

const LISTED: (&str, &str) = ("origin", "https://app.example");
const SUBMIT: &str = "POST /raftlog.v1.Operations/SubmitClientRequest";
const GRPC: (&str, &str) = ("content-type", "application/grpc");
/// A gRPC message that submits `x`.
const FRAME: &str = "\0\0\0\0\x03\x0a\x01x";

#[test_support::test]
async fn only_listed_origins_and_safe_host_names_get_through() {
    let flags = [
        "--cors-origin",
        "http://other,https://app.example",
        "--http-api-host",
        "log.example",
    ];
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1).with_node_flags(&flags)).await;
    let http1 = TestHttpClient::at(cluster.address(1));
    let http2 = http1.clone().with_http2().await;
    for http in [&http1, &http2] {
        let strangers = [
            ("origin", "https://app.example.org"),
            ("origin", "http://app.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
        ];
        for stranger in strangers {
            for line in [
                "POST /v1/operations",
                "GET /v1/operations",
                "OPTIONS /v1/operations",
                "GET /x",
                SUBMIT,
            ] {
                let headers = [stranger, GRPC, EVENTS, ("access-control-request-method", "POST")];
                let rejected = http
                    .request(line, &headers, if line.starts_with("POST") { FRAME } else { "" })
                    .await;
                assert!(
                    rejected.problem(403, "FORBIDDEN")["detail"]
                        .to_string()
                        .contains("--cors-origin")
                );
                assert!(!rejected.headers.contains_key("access-control-allow-origin"));
            }
        }
        let rebound = http
            .request("POST /v1/operations", &[("host", "web.example:80")], "x")
            .await;
        let problem = rebound.problem(403, "FORBIDDEN");
        assert!(
            problem["detail"]
                .to_string()
                .contains("--http-api-host web.example "),
            "{problem}"
        );
        assert_eq!(problem["appended"], "no");
        for header in [
            ("host", "log.example:1"),
            ("host", "a.b.svc"),
            ("sec-fetch-site", "none"),
        ] {
            http.request("GET /v1/status", &[header], "").await.json(200);
        }

        let asked = "idempotency-key,raftlog-header-a";
        let headers = [
            LISTED,
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", asked),
        ];
        let preflight = http.request("OPTIONS /v1/operations", &headers, "").await;
        assert!(preflight.status == 204 && preflight.headers["access-control-allow-headers"] == asked);
        let from_page: HeaderPairs<'_> = &[LISTED, ("sec-fetch-site", "cross-site")];
        let read = http.request("GET /v1/operations", from_page, "").await;
        let problem = http.request("POST /v1/operations", from_page, "").await;
        assert_eq!((read.status, problem.status), (200, 400));
        for response in [preflight, read, problem] {
            assert_eq!(response.headers["access-control-allow-origin"], LISTED.1);
            let exposed = response.headers["access-control-expose-headers"]
                .to_str()
                .unwrap();
            assert!(exposed.contains("Raftlog-Searched-Through"));
        }
    }
    assert_eq!(http1.request(SUBMIT, &[GRPC], FRAME).await.status, 404);
    assert_eq!(
        http2
            .request(SUBMIT, &[("content-type", "text/plain")], FRAME)
            .await
            .status,
        415
    );
    assert_eq!(cluster.status(1).await.unwrap().last_index, 0);

    // Clients of gRPC use any host name, and the API ignores the content type and the headers of members.
    http2
        .request(SUBMIT, &[GRPC, ("host", "web.example")], FRAME)
        .await;
    let forwarded = [GRPC, ("raftlog-forwarded-by", "2"), ("raftlog-forwarded-to", "1")];
    assert_eq!(
        http2
            .request("POST /v1/operations", &forwarded, "x")
            .await
            .json(200)["index"],
        2
    );
}

#[test_support::test]
async fn port_serves_only_grpc_if_the_api_is_off() {
    let cluster = TestCluster::start(
        TestClusterConfig::quick()
            .of(1)
            .with_node_flags(&["--http-api", "false"]),
    )
    .await;
    let at = cluster.address(1);
    let response = read_until_closed(
        raw(
            at,
            b"POST /v1/operations HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx",
        )
        .await,
    )
    .await;
    assert!(!response.unwrap_or_default().contains("HTTP/1.1"));
    assert_eq!(
        TestHttpClient::at(at)
            .with_http2()
            .await
            .request("POST /v1/operations", &[], "x")
            .await
            .status,
        415
    );
    api::submit(at, "first").await.unwrap();
    assert_eq!(cluster.status(1).await.unwrap().last_index, 1);
}
