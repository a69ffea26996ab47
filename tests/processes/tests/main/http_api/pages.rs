//! What keeps web pages out.

use processes::api;
use processes::cluster::{Cluster, Options};

use super::client::{EVENTS, Headers, Http, raw, rest};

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
    let cluster = Cluster::start(Options::quick().of(1).with_node_flags(&flags)).await;
    let http1 = Http::at(cluster.address(1));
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
                let refused = http
                    .ask(line, &headers, if line.starts_with("POST") { FRAME } else { "" })
                    .await;
                assert!(
                    refused.problem(403, "FORBIDDEN")["detail"]
                        .to_string()
                        .contains("--cors-origin")
                );
                assert!(!refused.headers.contains_key("access-control-allow-origin"));
            }
        }
        let rebound = http
            .ask("POST /v1/operations", &[("host", "web.example:80")], "x")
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
            http.ask("GET /v1/status", &[header], "").await.json(200);
        }

        let asked = "idempotency-key,raftlog-header-a";
        let headers = [
            LISTED,
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", asked),
        ];
        let preflight = http.ask("OPTIONS /v1/operations", &headers, "").await;
        assert!(preflight.status == 204 && preflight.headers["access-control-allow-headers"] == asked);
        let from_page: Headers<'_> = &[LISTED, ("sec-fetch-site", "cross-site")];
        let read = http.ask("GET /v1/operations", from_page, "").await;
        let problem = http.ask("POST /v1/operations", from_page, "").await;
        assert_eq!((read.status, problem.status), (200, 400));
        for answer in [preflight, read, problem] {
            assert_eq!(answer.headers["access-control-allow-origin"], LISTED.1);
            let exposed = answer.headers["access-control-expose-headers"].to_str().unwrap();
            assert!(exposed.contains("Raftlog-Searched-Through"));
        }
    }
    assert_eq!(http1.ask(SUBMIT, &[GRPC], FRAME).await.status, 404);
    assert_eq!(
        http2
            .ask(SUBMIT, &[("content-type", "text/plain")], FRAME)
            .await
            .status,
        415
    );
    assert_eq!(cluster.status(1).await.unwrap().last_index, 0);

    // Clients of gRPC use any host name, and the API ignores the content type and the headers of members.
    http2.ask(SUBMIT, &[GRPC, ("host", "web.example")], FRAME).await;
    let forwarded = [GRPC, ("raftlog-forwarded-by", "2"), ("raftlog-forwarded-to", "1")];
    assert_eq!(
        http2.ask("POST /v1/operations", &forwarded, "x").await.json(200)["index"],
        2
    );
}

#[test_support::test]
async fn port_serves_only_grpc_if_the_api_is_off() {
    let cluster = Cluster::start(Options::quick().of(1).with_node_flags(&["--http-api", "false"])).await;
    let at = cluster.address(1);
    let answer = rest(
        raw(
            at,
            b"POST /v1/operations HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx",
        )
        .await,
    )
    .await;
    assert!(!answer.unwrap_or_default().contains("HTTP/1.1"));
    assert_eq!(
        Http::at(at)
            .with_http2()
            .await
            .ask("POST /v1/operations", &[], "x")
            .await
            .status,
        415
    );
    api::submit(at, "first").await.unwrap();
    assert_eq!(cluster.status(1).await.unwrap().last_index, 1);
}
