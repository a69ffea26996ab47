//! Exports to a collector on loopback.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use opentelemetry::Context;
use opentelemetry::trace::{Span as _, Tracer as _};
use prometheus_client::metrics::counter::Counter;
use prost::Message as _;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::exporter::SpanExportTask;
use crate::otlp::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use crate::settings::TracingConfig;
use crate::tracer::Tracer;
use crate::{Service, TraceContext};

const PROTOCOLS: [&str; 2] = ["grpc", "http/protobuf"];
const SECRET: &str = "a-secret-token";

thread_local! {
    static WARNINGS: RefCell<String> = const { RefCell::new(String::new()) };
}

fn warn(line: &str) {
    WARNINGS.with_borrow_mut(|warnings| warnings.push_str(line));
}

/// `variables` are separated by spaces, and have no prefix.
pub(crate) fn read(flag: &str, variables: &str) -> anyhow::Result<Option<TracingConfig>> {
    let service = Service {
        name: "test",
        node: None,
        warn,
    };
    TracingConfig::read(service, flag.parse().ok().as_ref(), &|name| {
        let start = format!("{}=", name.replace("OTEL_", "").replace("EXPORTER_OTLP_", ""));
        variables
            .split(' ')
            .find_map(|pair| Some(pair.strip_prefix(&start)?.to_owned()))
    })
}

#[derive(Clone, Copy)]
enum MockOtlpCollectorReply {
    /// Accepts all but this number of spans.
    Accept(i64),
    /// With the seconds to wait.
    Unavailable(Option<u64>),
    Denied,
}

impl MockOtlpCollectorReply {
    fn to_response(self, is_grpc: bool) -> Response<Body> {
        let http = |status| Response::builder().status(status);
        match (self, is_grpc) {
            (Self::Accept(rejected_spans), _) => {
                let partial_success = Some(ExportTracePartialSuccess {
                    rejected_spans,
                    error_message: format!("too old\nfor {SECRET}"),
                });
                let message = ExportTraceServiceResponse { partial_success }.encode_to_vec();
                if !is_grpc {
                    return Response::new(Body::new(Full::<Bytes>::from(message)));
                }
                let length = u32::try_from(message.len()).unwrap().to_be_bytes();
                let trailers = Status::ok("").into_http::<()>().headers().clone();
                let body = Full::<Bytes>::from([&[0], &length[..], &message].concat());
                Response::new(Body::new(body.with_trailers(async { Some(Ok(trailers)) })))
            }
            (Self::Unavailable(wait), true) => {
                let details = ErrorDetails::with_retry_info(wait.map(Duration::from_secs));
                Status::with_error_details(Code::Unavailable, "", details).into_http()
            }
            (Self::Unavailable(None), false) => http(503).body(Body::empty()).unwrap(),
            (Self::Unavailable(Some(wait)), false) => {
                http(503).header("retry-after", wait).body(Body::empty()).unwrap()
            }
            (Self::Denied, true) => Status::permission_denied(SECRET).into_http(),
            (Self::Denied, false) => http(403).body(Body::new(SECRET.to_owned())).unwrap(),
        }
    }
}

type RecordedOtlpRequests = Arc<Mutex<Vec<(Instant, HeaderMap, Bytes)>>>;

/// Starts a mock collector that gives these responses, and then accepts everything. Returns its URL.
async fn collector(
    responses: &[MockOtlpCollectorReply],
    tls: Option<TlsAcceptor>,
) -> (String, RecordedOtlpRequests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    let requests = RecordedOtlpRequests::default();
    let responses = Arc::<[_]>::from(responses);
    let seen = Arc::clone(&requests);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let seen = Arc::clone(&seen);
        let responses = Arc::clone(&responses);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let mut seen = seen.lock().unwrap();
            let response = responses
                .get(seen.len())
                .copied()
                .unwrap_or(MockOtlpCollectorReply::Accept(0));
            seen.push((Instant::now(), head.headers, body));
            Ok::<_, Infallible>(response.to_response(head.uri.path() != "/v1/traces"))
        }
    });
    tokio::spawn(async move {
        let server = auto::Builder::new(TokioExecutor::new());
        while let Ok((stream, _)) = listener.accept().await {
            let Some(tls) = &tls else {
                let _ = server
                    .serve_connection(TokioIo::new(stream), service.clone())
                    .await;
                continue;
            };
            if let Ok(stream) = tls.accept(stream).await {
                let _ = server
                    .serve_connection(TokioIo::new(stream), service.clone())
                    .await;
            }
        }
    });
    (url, requests)
}

/// Exports three spans, while running or at exit. Returns the metrics of exported spans, dropped spans and failures, and the warnings.
async fn export(url: &str, variables: &str, is_exiting: bool) -> ([u64; 3], String) {
    let settings = read(url, &format!("{variables} BSP_SCHEDULE_DELAY=1"))
        .unwrap()
        .unwrap();
    let Tracer { sdk, queue, .. } = Tracer::new(settings.sampler, settings.queued_spans_max);
    let exporter = SpanExportTask::new(settings.export, Arc::clone(&queue), warn).unwrap();
    (0..3).for_each(|_| drop(sdk.start("order")));
    let metrics = &queue.metrics;
    let stop = async {
        let mut polls = tokio::time::interval(Duration::from_millis(5));
        while !is_exiting && metrics.exported.get() + metrics.dropped.get() < 3 {
            polls.tick().await;
        }
        queue.stop();
    };
    let both = async { tokio::join!(biased; stop, exporter.run()) };
    tokio::time::timeout(Duration::from_secs(90), both).await.unwrap();
    let counts = [&metrics.exported, &metrics.dropped, &metrics.failures].map(Counter::get);
    (counts, WARNINGS.take())
}

#[tokio::test]
async fn retry_waits_as_long_as_the_collector_asks() {
    for protocol in PROTOCOLS {
        let (url, requests) = collector(&[MockOtlpCollectorReply::Unavailable(Some(1))], None).await;
        let outcome = export(&url, &format!("PROTOCOL={protocol}"), false).await;
        assert_eq!(outcome, ([3, 0, 1], String::new()), "{protocol}");
        let requests = requests.lock().unwrap();
        assert!(
            requests[1].0 - requests[0].0 >= Duration::from_secs(1),
            "{protocol}"
        );
    }
}

#[tokio::test]
async fn spans_outlast_an_outage_of_seconds() {
    for protocol in PROTOCOLS {
        let (url, _) = collector(&[MockOtlpCollectorReply::Unavailable(None); 4], None).await;
        let outcome = export(&url, &format!("PROTOCOL={protocol}"), false).await;
        assert_eq!(outcome, ([3, 0, 4], String::new()), "{protocol}");
    }
}

#[tokio::test]
async fn losses_are_counted_and_reported_without_secrets() {
    for protocol in PROTOCOLS {
        for (response, is_exiting, expected, words) in [
            (
                MockOtlpCollectorReply::Accept(2),
                false,
                [1, 2, 0],
                "too old for [hidden]",
            ),
            (
                MockOtlpCollectorReply::Denied,
                false,
                [0, 3, 1],
                "check the collector",
            ),
            (
                MockOtlpCollectorReply::Unavailable(None),
                true,
                [0, 3, 1],
                "check the collector",
            ),
        ] {
            let (url, requests) = collector(&[response], None).await;
            let variables = format!("PROTOCOL={protocol} HEADERS=authorization=%2541%20{SECRET}");
            let (counts, warning) = export(&url, &variables, is_exiting).await;
            assert_eq!(counts, expected, "{protocol}: {warning}");
            assert!(warning.contains(words) && !warning.contains(SECRET), "{warning}");
            assert_eq!(
                requests.lock().unwrap()[0].1["authorization"],
                format!("%41 {SECRET}")
            );
        }
    }
}

#[tokio::test]
async fn spans_can_be_exported_as_json() {
    let (url, requests) = collector(&[], None).await;
    let variables = "PROTOCOL=http/json RESOURCE_ATTRIBUTES=service.name=a,team=b%20c SERVICE_NAME=shop";
    assert_eq!(export(&url, variables, false).await, ([3, 0, 0], String::new()));
    let (_, headers, body) = requests.lock().unwrap().remove(0);
    assert_eq!(headers["content-type"], "application/json");
    let body = String::from_utf8_lossy(&body);
    for text in [r#""order""#, r#""shop""#, r#""b c""#] {
        assert!(body.contains(text), "{body}");
    }
}

#[tokio::test]
async fn collector_and_client_verify_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let now = SystemTime::now();
    let [ca, other] = ["ca", "other"].map(|name| CertificateAuthority::create(name, now).unwrap());
    let pair = ca
        .issue("test", &["127.0.0.1".into()], CertificatePurpose::Member, now)
        .unwrap();
    let texts = [
        &ca.pair().certificate,
        &other.pair().certificate,
        &pair.certificate,
        &pair.key,
    ];
    let files = ["ca", "other", "certificate", "key"].map(|name| directory.path().join(name));
    for (file, text) in files.iter().zip(texts) {
        std::fs::write(file, text).unwrap();
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(raftlog_tls::ca_certificates(&files[0]).unwrap());
    let identity = SingleCertAndKey::from(raftlog_tls::key_pair(&files[2], &files[3]).unwrap());
    let mut config = ServerConfig::builder_with_provider(raftlog_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(roots.into(), raftlog_tls::provider())
                .build()
                .unwrap(),
        )
        .with_cert_resolver(Arc::new(identity));
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (url, _) = collector(&[], Some(Arc::new(config).into())).await;

    let [ca, other, certificate, key] = files.map(|file| file.display().to_string());
    let identity = format!("CLIENT_CERTIFICATE={certificate} CLIENT_KEY={key}");
    for protocol in PROTOCOLS {
        for (variables, exported, words) in [
            (format!("CERTIFICATE={ca} {identity}"), 3, ""),
            (format!("CERTIFICATE={ca}"), 0, "cannot export"),
            (
                format!("CERTIFICATE={other} {identity}"),
                0,
                "(OTEL_EXPORTER_OTLP_CERTIFICATE)",
            ),
        ] {
            let (counts, warning) = export(&url, &format!("PROTOCOL={protocol} {variables}"), true).await;
            assert!(
                counts[0] == exported && warning.contains(words),
                "{protocol} {variables}: {warning}"
            );
        }
    }
}

#[test]
fn samplers_follow_their_ratio_or_the_parent() {
    // Of 256 traces: with a sampled parent, and with another parent.
    for (name, expected, is_known) in [
        ("", [256, 0], true),
        ("always_on", [256, 256], true),
        ("ALWAYS_OFF", [0, 0], true),
        ("traceidratio", [64, 64], true),
        ("parentbased_always_off", [256, 0], true),
        ("parentbased_traceidratio", [256, 0], true),
        ("xray", [256, 0], false),
    ] {
        let settings = read(
            "http://a",
            &format!("TRACES_SAMPLER={name} TRACES_SAMPLER_ARG=0.25"),
        );
        let tracer = Tracer::new(settings.unwrap().unwrap().sampler, 1);
        let count = |flags| {
            let parents =
                (0..256).map(|step| format!("00-{:016x}{step:02x}{:014x}-{:016x}-{flags}", 1, 0, 1));
            parents
                .map(|parent| TraceContext::parse(&parent, "").unwrap().to_parent())
                .filter(|parent| tracer.sdk.start_with_context("order", parent).is_recording())
                .count()
        };
        assert_eq!(["01", "00"].map(count), expected, "{name}");
        assert_eq!(WARNINGS.take().is_empty(), is_known, "{name}");
    }
}

#[test]
fn full_queue_drops_and_counts_spans() {
    let Tracer { sdk, queue, .. } = Tracer::new(opentelemetry_sdk::trace::Sampler::AlwaysOn, 600);
    (0..700).for_each(|_| drop(sdk.start_with_context("order", &Context::new())));
    assert_eq!(
        (queue.metrics.queued.get(), queue.metrics.dropped.get()),
        (600, 100)
    );
    assert_eq!([(); 3].map(|()| queue.take().len()), [512, 88, 0]);
    assert_eq!(queue.metrics.queued.get(), 0);
}
