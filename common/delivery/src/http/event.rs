//! Operations as CloudEvents: one in binary mode, where its attributes are headers and its data are the body, or several as a batch.

use std::borrow::Cow;

use anyhow::anyhow;
use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftlog_trace::TraceContext;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use serde::{Serialize, Serializer};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::appended_event::CloudEventDeliveryOverrides;
use super::media_type;
use crate::endpoint::{DeliveryCall, DeliveryCaller};
use crate::operation::{Base64Bytes, DeliveryHeaders, DeliveryMetadata, OperationToDeliver};

const BATCH_TYPE: &str = "application/cloudevents-batch+json";
/// A longer `--http-content-type` is left out of batches, whose size has to be known beforehand. RFC 6838 allows no longer name.
const DEFAULT_TYPE_BYTES_MAX: usize = 255;
const SPEC_VERSION: &str = "1.0";
const EVENT_TYPE: &str = "io.raftlog.operation";
/// The characters that the HTTP binding of CloudEvents encodes in the values of headers, besides all that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// The part of a request that depends on its operations.
pub(super) struct CloudEventRequest {
    /// The idempotency key. The same key always comes with the same body.
    pub(super) key: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// An element of a batch. Indexes and terms are strings, as the integers of CloudEvents have only 32 bits.
#[derive(Serialize)]
struct BatchedCloudEvent<'a> {
    specversion: &'static str,
    id: &'a str,
    source: &'a str,
    r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    subject: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacontenttype: Option<&'a str>,
    #[serde(serialize_with = "as_string")]
    raftlogindex: u64,
    #[serde(serialize_with = "as_string")]
    raftlogterm: u64,
    raftlogsubmitter: &'a str,
    raftlogheaders: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    raftlogtags: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracestate: Option<&'a str>,
    #[serde(flatten)]
    attributes: DeliveryHeaders<'a>,
    data_base64: Base64Bytes<'a>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn as_string<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

impl CloudEventRequest {
    /// `default_type` is the content type of an operation that has none of its own. The error is one line.
    pub(super) fn of(call: &DeliveryCall<'_>, default_type: &str) -> anyhow::Result<Self> {
        let message = match call.operations {
            [operation] if !call.is_batch => Self::single(call, operation, default_type),
            _ => Self::batch(call, default_type),
        };
        message.map_err(|error| anyhow!("cannot make the request: {error}"))
    }

    fn single(
        call: &DeliveryCall<'_>,
        operation: &OperationToDeliver<'_>,
        default_type: &str,
    ) -> Result<Self, CloudEventEncodeError> {
        let key = operation.key.clone();
        let fields = operation.fields_or_empty();
        let name = HeaderName::from_static;
        let mut headers = HeaderMap::with_capacity(24);
        headers.extend([
            (name("raftlog-index"), operation.index.into()),
            (name("raftlog-term"), operation.term.into()),
            (name("ce-specversion"), HeaderValue::from_static(SPEC_VERSION)),
            (name("ce-id"), HeaderValue::from_str(&key)?),
            (name("ce-source"), source(call).try_into()?),
            (name("ce-type"), encoded(event_type(call, fields))?),
            (name("ce-raftlogindex"), operation.index.into()),
            (name("ce-raftlogterm"), operation.term.into()),
        ]);
        let event = CloudEventDeliveryOverrides::of(call.caller, operation);
        if let Some(content_type) = own_type(fields).or((!event.is_empty).then_some(default_type)) {
            headers.insert(CONTENT_TYPE, content_type.as_bytes().try_into()?);
        }
        for (attribute, text) in event.attributes.0 {
            headers.insert(HeaderName::try_from(format!("ce-{attribute}"))?, encoded(text)?);
        }
        if let Some(term) = call.leader_term {
            headers.insert(name("raftlog-leader-term"), term.into());
            headers.insert(name("ce-raftlogleaderterm"), term.into());
        }
        let trace = event_trace(call, operation);
        let traceparent = trace.map_or_default(TraceContext::traceparent);
        let tracestate = trace.and_then(TraceContext::tracestate).unwrap_or_default();
        for (header, text) in [
            ("ce-subject", fields.subject),
            ("ce-raftlogtags", &fields.joined_tags()),
            ("ce-time", fields.time.as_deref().unwrap_or_default()),
            ("ce-traceparent", traceparent.as_str()),
            ("ce-tracestate", tracestate),
            ("raftlog-submitter", fields.submitter),
        ] {
            if !text.is_empty() {
                headers.insert(name(header), encoded(text)?);
            }
        }
        for (header, text) in &fields.headers.0 {
            let header = HeaderName::try_from(format!("raftlog-header-{header}"))?;
            headers.insert(header, encoded(text)?);
        }
        let body = if event.is_empty {
            // The client would leave this header out, and some servers require it in a POST.
            headers.insert(CONTENT_LENGTH, 0.into());
            Bytes::new()
        } else {
            operation.data.clone()
        };
        Ok(Self { key, headers, body })
    }

    /// The leader's term is only a header, so that a repeat by another leader has the same body.
    fn batch(call: &DeliveryCall<'_>, default_type: &str) -> Result<Self, CloudEventEncodeError> {
        let default_type = Some(default_type).filter(|it| it.len() <= DEFAULT_TYPE_BYTES_MAX);
        let source = source(call);
        let events = call.operations.iter().map(|operation| {
            let fields = operation.fields_or_empty();
            let event = CloudEventDeliveryOverrides::of(call.caller, operation);
            let trace = event_trace(call, operation);
            BatchedCloudEvent {
                specversion: SPEC_VERSION,
                id: &operation.key,
                source: &source,
                r#type: event_type(call, fields),
                subject: fields.subject,
                datacontenttype: own_type(fields).or(default_type.filter(|_| !event.is_empty)),
                raftlogindex: operation.index,
                raftlogterm: operation.term,
                raftlogsubmitter: fields.submitter,
                raftlogheaders: fields.headers.to_json(),
                raftlogtags: fields.joined_tags(),
                traceparent: trace.map(TraceContext::traceparent),
                tracestate: trace.and_then(TraceContext::tracestate),
                time: fields.time.as_deref(),
                attributes: event.attributes,
                data_base64: Base64Bytes(if event.is_empty { &[] } else { &operation.data }),
            }
        });
        let mut body = Vec::new();
        serde_json::Serializer::new(&mut body).collect_seq(events)?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(BATCH_TYPE));
        if let Some(term) = call.leader_term {
            headers.insert(HeaderName::from_static("raftlog-leader-term"), term.into());
        }
        Ok(Self {
            key: batch_key(call),
            headers,
            body: body.into(),
        })
    }
}

type CloudEventEncodeError = Box<dyn std::error::Error>;

fn source(call: &DeliveryCall<'_>) -> String {
    match call.caller {
        DeliveryCaller::Executor { cluster, .. } => format!("/raftlog/{cluster}"),
        DeliveryCaller::Consumer(name) => format!("/raftlog/consumers/{name}"),
    }
}

/// The receivers of executors rely on a type that never changes.
fn event_type<'a>(call: &DeliveryCall<'_>, fields: &DeliveryMetadata<'a>) -> &'a str {
    let own = match call.caller {
        DeliveryCaller::Executor { .. } => None,
        DeliveryCaller::Consumer(_) => fields.headers.get("type"),
    };
    own.filter(|own| !own.is_empty()).unwrap_or(EVENT_TYPE)
}

/// The context for the attributes of an event. An executor has none, because its context changes with each attempt, and the event must not.
fn event_trace<'a>(call: &DeliveryCall<'_>, operation: &OperationToDeliver<'a>) -> Option<&'a TraceContext> {
    match call.caller {
        DeliveryCaller::Executor { .. } => None,
        DeliveryCaller::Consumer(_) => operation.trace,
    }
}

/// The idempotency key of a batch. An executor's is `CLUSTER/FIRST-LAST-HASH`, with a hash of all indexes: batches of several subjects can
/// differ in the middle. A consumer's batch is a part of one queue without gaps, so the keys of its ends are enough, unless
/// the last is derived: after a restore, other operations may come before that one.
fn batch_key(call: &DeliveryCall<'_>) -> String {
    let DeliveryCaller::Executor { cluster, .. } = call.caller else {
        let ends = [call.operations.first(), call.operations.last()];
        let key = ends.map(|end| end.map_or("", |end| &end.key)).join("_");
        return match call.operations {
            [_, middle @ .., last]
                if !middle.is_empty() && !last.key.starts_with(&format!("{}-", last.index)) =>
            {
                let keys: Vec<&str> = middle.iter().map(|operation| operation.key.as_str()).collect();
                format!("{key}_{:032x}", xxh3_128(keys.join("_").as_bytes()))
            }
            _ => key,
        };
    };
    let indexes = || call.operations.iter().map(|operation| operation.index);
    let mut hash = Xxh3::new();
    indexes().for_each(|index| hash.update(&index.to_le_bytes()));
    let [first, last] = [indexes().next(), indexes().next_back()].map(Option::unwrap_or_default);
    format!("{cluster}/{first}-{last}-{:032x}", hash.digest128())
}

/// Whether the request is a consumer's, and has its content type from `--http-content-type`.
pub(super) fn uses_default_type(call: &DeliveryCall<'_>) -> bool {
    match (call.caller, call.operations) {
        (DeliveryCaller::Consumer(_), [operation]) if !call.is_batch => {
            own_type(operation.fields_or_empty()).is_none()
                && !CloudEventDeliveryOverrides::of(call.caller, operation).is_empty
        }
        _ => false,
    }
}

/// The operation's header `content-type`, if it may be used.
fn own_type<'a>(fields: &DeliveryMetadata<'a>) -> Option<&'a str> {
    media_type::of_submitter(fields.headers.get("content-type")?)
}

fn encoded(text: &str) -> Result<HeaderValue, CloudEventEncodeError> {
    Ok(HeaderValue::from_str(&Cow::from(utf8_percent_encode(
        text, ENCODED,
    )))?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::operation::batch_bytes;
    use crate::operation::tests::{call, operation, tagged};

    fn single(operation: OperationToDeliver<'_>) -> HeaderMap {
        let operations = [operation];
        let mut call = call(&operations);
        call.is_batch = false;
        CloudEventRequest::of(&call, "a/b").unwrap().headers
    }

    #[test]
    fn users_text_is_percent_encoded_and_stays_under_its_prefix() {
        let headers = single(operation(
            7,
            "Euro € \"100%\"/a+b",
            &[("ce-id", ""), ("host", " x")],
        ));
        for (name, value) in [
            ("ce-subject", "Euro%20%E2%82%AC%20%22100%25%22/a+b"),
            ("ce-time", "2027-01-15T08:00:00.000001Z"),
            ("raftlog-submitter", "cn:Ann%20%22A%22"),
            ("raftlog-header-host", "%20x"),
            ("raftlog-header-ce-id", ""),
            ("ce-id", "00000000000000c1/7"),
            ("content-type", "a/b"),
        ] {
            assert_eq!(headers[name], value, "{name}");
        }
        assert_eq!(headers.len(), 14, "{headers:?}");
        let mut old = operation(7, "", &[]);
        old.fields = None;
        assert_eq!(single(old).len(), 9);
    }

    #[test]
    fn a_batch_is_an_array_whose_body_does_not_depend_on_the_leader() {
        let mut operations = [
            operation(7, "a", &[("content-type", "text/plain")]),
            operation(1 << 40, "", &[]),
        ];
        operations[1].fields = None;
        let mut call = call(&operations);
        let message = CloudEventRequest::of(&call, "a/b").unwrap();
        let expected = json!([
            {
                "specversion": "1.0", "id": "00000000000000c1/7", "source": "/raftlog/00000000000000c1",
                "type": "io.raftlog.operation", "subject": "a", "time": "2027-01-15T08:00:00.000001Z",
                "datacontenttype": "text/plain", "raftlogindex": "7", "raftlogterm": "2", "raftlogsubmitter": "cn:Ann \"A\"",
                "raftlogheaders": r#"{"content-type":"text/plain"}"#, "data_base64": "/2hp",
            },
            {
                "specversion": "1.0", "id": "00000000000000c1/1099511627776", "source": "/raftlog/00000000000000c1",
                "type": "io.raftlog.operation", "datacontenttype": "a/b", "raftlogindex": "1099511627776", "raftlogterm": "2",
                "raftlogsubmitter": "", "raftlogheaders": "{}", "data_base64": "/2hp",
            },
        ]);
        assert_eq!(serde_json::from_slice::<Value>(&message.body).unwrap(), expected);
        call.leader_term = Some(9);
        let again = CloudEventRequest::of(&call, "a/b").unwrap();
        assert_eq!(again.headers["raftlog-leader-term"], "9");
        assert_eq!((again.key, again.body), (message.key, message.body));
    }

    #[test]
    fn tags_are_an_extension_that_no_header_forges() {
        let event = ["id", "raftlogtags", "source", "specversion", "type"].map(|name| (name, "forged"));
        let operations = [
            tagged(operation(7, "", &event), &[" 100%", "\"é\""]),
            operation(8, "", &event),
        ];
        let mut call = call(&operations);
        call.caller = DeliveryCaller::Consumer("shop");
        let body = CloudEventRequest::of(&call, "a/b").unwrap().body;
        let events: Vec<Value> = serde_json::from_slice(&body).unwrap();
        assert_eq!(events[0]["raftlogtags"], " 100%,\"é\"");
        assert_eq!(events[1].get("raftlogtags"), None);
        call.is_batch = false;
        for (operation, expected) in operations.chunks(1).zip([Some("%20100%25,%22%C3%A9%22"), None]) {
            call.operations = operation;
            let headers = CloudEventRequest::of(&call, "a/b").unwrap().headers;
            assert_eq!(
                headers.get("ce-raftlogtags").map(|it| it.to_str().unwrap()),
                expected
            );
        }
    }

    #[test]
    fn only_a_consumer_passes_the_type_on() {
        let typed = || operation(7, "a", &[("type", "order paid")]);
        assert_eq!(single(typed())["ce-type"], EVENT_TYPE);
        let mut operations = [
            typed(),
            operation(8, "a", &[("type", "")]),
            operation(9, "a", &[]),
        ];
        operations[0].key = "7-70".to_owned();
        operations[2].key = "9-90".to_owned();
        let mut call = call(&operations);
        call.caller = DeliveryCaller::Consumer("shop.bill");
        let batch = CloudEventRequest::of(&call, "a/b").unwrap();
        assert_eq!(batch.key, "7-70_9-90");
        let events: Vec<Value> = serde_json::from_slice(&batch.body).unwrap();
        let types: Vec<_> = events.iter().map(|event| &event["type"]).collect();
        assert_eq!(types, ["order paid", EVENT_TYPE, EVENT_TYPE]);
        call.operations = &operations[..1];
        call.is_batch = false;
        let headers = CloudEventRequest::of(&call, "a/b").unwrap().headers;
        assert_eq!(
            ["ce-id", "ce-source", "ce-type"].map(|name| &headers[name]),
            ["7-70", "/raftlog/consumers/shop.bill", "order%20paid"]
        );
    }

    #[test]
    fn each_event_in_the_batch_of_a_consumer_has_its_own_trace_context() {
        let parents = [1, 2].map(|trace| format!("00-{trace:032}-00000000000000a7-01"));
        let first = TraceContext::parse(&parents[0], "a=b");
        let last = TraceContext::parse(&parents[1], "");
        let mut operations = [7, 8, 9].map(|index| operation(index, "a", &[]));
        operations[0].trace = first.as_ref();
        operations[2].trace = last.as_ref();
        let contexts = |call: &DeliveryCall<'_>| -> Value {
            let events: Vec<Value> =
                serde_json::from_slice(&CloudEventRequest::of(call, "a/b").unwrap().body).unwrap();
            events
                .iter()
                .map(|event| json!([event["traceparent"], event["tracestate"]]))
                .collect()
        };
        let mut call = call(&operations);
        assert_eq!(contexts(&call), json!([[null, null], [null, null], [null, null]]));
        call.caller = DeliveryCaller::Consumer("shop");
        assert_eq!(
            contexts(&call),
            json!([[parents[0], "a=b"], [null, null], [parents[1], null]])
        );
    }

    #[test]
    fn the_key_of_a_batch_depends_on_all_its_indexes() {
        let keys = [&[1, 2, 4][..], &[1, 3, 4], &[1, 4]].map(|indexes| {
            let operations: Vec<_> = indexes.iter().map(|index| operation(*index, "", &[])).collect();
            batch_key(&call(&operations))
        });
        assert!(keys[0].starts_with("00000000000000c1/1-4-"), "{keys:?}");
        assert!(keys[0] != keys[1] && keys[1] != keys[2] && keys[0] != keys[2]);
    }

    #[test]
    fn no_event_is_larger_than_its_bound() {
        let quotes = format!("a/b;c=\"{}\"", "\\\"".repeat(2000));
        let names = ('a'..='z').chain('0'..='1').map(String::from);
        let names: Vec<String> = names
            .chain(["id", "source", "specversion", "type"].map(String::from))
            .collect();
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), "")).collect();
        for headers in [&[("content-type", quotes.as_str())][..], &many, &[]] {
            for default_type in ["\"".repeat(DEFAULT_TYPE_BYTES_MAX), "x".repeat(9999)] {
                let subject = "\"".repeat(256);
                let field_bytes = headers
                    .iter()
                    .fold(subject.len() + "\"".len(), |sum, (name, value)| {
                        sum + name.len() + value.len()
                    });
                let mut operations = [tagged(operation(u64::MAX, &subject, headers), &["\""])];
                operations[0].term = u64::MAX;
                let mut call = call(&operations);
                let name = "n".repeat(128);
                for caller in [call.caller, DeliveryCaller::Consumer(&name)] {
                    call.caller = caller;
                    let body = CloudEventRequest::of(&call, &default_type).unwrap().body;
                    assert!(
                        body.len() <= batch_bytes(operations[0].data.len(), field_bytes),
                        "{}",
                        body.len()
                    );
                }
            }
        }
    }

    #[test]
    fn an_executor_sends_an_appended_event_as_it_is_stored() {
        let headers = ["id", "source", "specversion", "tenant", "type"].map(|name| (name, "1.0"));
        let mut operations = [operation(7, "a", &headers)];
        operations[0].data = "null".into();
        let mut call = call(&operations);
        call.is_batch = false;
        let message = CloudEventRequest::of(&call, "a/b").unwrap();
        assert_eq!(message.body, "null");
        assert!(!message.headers.contains_key("ce-tenant"));
    }
}
