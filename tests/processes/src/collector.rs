//! An HTTP server that receives spans by OTLP, and the requests of the executor `http`.

use crate::wait::eventually;
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use raftlog_trace::otlp::{ExportTraceServiceRequest, KeyValue};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tonic::transport::server::{Server, TcpIncoming};

/// A received span.
#[derive(Debug, Clone)]
pub struct CollectedSpan {
    /// ID of its trace, in hexadecimal digits.
    pub trace: String,
    /// Its ID.
    pub id: String,
    /// ID of its parent; empty without a parent.
    pub parent: String,
    /// Its name.
    pub name: String,
    /// Its attributes, and those of its resource.
    pub attributes: BTreeMap<String, String>,
    /// The message of a failed span.
    pub error: Option<String>,
}

/// The server. It runs until the test's runtime ends.
#[derive(Debug, Clone, Default)]
pub struct MockOtlpCollector {
    /// Its URL, for gRPC. `/v1/traces` takes spans by HTTP. `/execute` takes operations, and fails at the first request.
    pub url: String,
    spans: Arc<Mutex<Vec<CollectedSpan>>>,
    executions: Arc<Mutex<Vec<HeaderMap>>>,
}

impl MockOtlpCollector {
    /// Starts it on loopback.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let collector = Self {
            url,
            ..Self::default()
        };
        let [grpc, http, executor] = [(); 3].map(|()| collector.clone());
        let by_grpc = move |body: Bytes| async move {
            // A message of gRPC has a prefix of five bytes. The response is an empty message.
            grpc.receive(body.slice(5..));
            let trailers = tonic::Status::ok("").into_http::<()>().headers().clone();
            let body = Full::new(Bytes::from_static(&[0; 5])).with_trailers(async { Some(Ok(trailers)) });
            (
                [("content-type", "application/grpc")],
                axum::body::Body::new(body),
            )
        };
        let routes = Router::new()
            .route(
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
                post(by_grpc),
            )
            .route("/v1/traces", post(move |body| async move { http.receive(body) }))
            .route(
                "/execute",
                post(move |headers, _: Bytes| async move { executor.execute(headers) }),
            );
        let server = Server::builder().accept_http1(true).add_routes(routes.into());
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        collector
    }

    /// All spans so far.
    pub fn spans(&self) -> Vec<CollectedSpan> {
        self.spans.lock().expect("no panic").clone()
    }

    /// The headers of all requests to `/execute`.
    pub fn executions(&self) -> Vec<HeaderMap> {
        self.executions.lock().expect("no panic").clone()
    }

    /// Waits for `count` spans of this name and their ancestors in a trace, up to the parent `root`. Returns each span with its
    /// ancestors after it.
    pub async fn paths(
        &self,
        (trace, root): (&str, &str),
        name: &str,
        count: usize,
    ) -> Vec<Vec<CollectedSpan>> {
        eventually("the spans of a trace", async || {
            let mut spans = self.spans();
            spans.retain(|span| span.trace == trace);
            let parent = |child: &CollectedSpan| spans.iter().find(|span| span.id == child.parent).cloned();
            let paths: Vec<Vec<CollectedSpan>> = spans
                .iter()
                .filter(|span| span.name == name)
                .map(|span| std::iter::successors(Some(span.clone()), parent).collect::<Vec<_>>())
                .filter(|path| path.last().is_some_and(|top| top.parent == root))
                .collect();
            (paths.len() >= count)
                .then_some(paths)
                .ok_or_else(|| format!("{spans:?}"))
        })
        .await
    }

    fn execute(&self, headers: HeaderMap) -> StatusCode {
        let mut executions = self.executions.lock().expect("no panic");
        executions.push(headers);
        if executions.len() == 1 {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::OK
        }
    }

    fn receive(&self, message: Bytes) {
        let hexadecimal = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect();
        for group in ExportTraceServiceRequest::decode(message)
            .expect("OTLP")
            .resource_spans
        {
            let resource = group.resource.expect("a resource").attributes;
            for span in group.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                self.spans.lock().expect("no panic").push(CollectedSpan {
                    trace: hexadecimal(&span.trace_id),
                    id: hexadecimal(&span.span_id),
                    parent: hexadecimal(&span.parent_span_id),
                    name: span.name,
                    attributes: resource.iter().chain(&span.attributes).map(attribute).collect(),
                    error: span
                        .status
                        .filter(|status| status.code != 0)
                        .map(|status| status.message),
                });
            }
        }
    }
}

fn attribute(pair: &KeyValue) -> (String, String) {
    let value = pair.value.clone().unwrap_or_default();
    let number = value.int_value.map(|number| number.to_string());
    (pair.key.clone(), value.string_value.or(number).expect("a value"))
}
