//! A CloudEvent 1.0 in the binary or the structured mode of its HTTP binding. Both modes lead to the same attributes and data, of which
//! the operation and its idempotency key are made.

use std::collections::BTreeMap;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use raftlog_model::attributes::TAGS_MAX;
use raftlog_proto::{reason, v1};
use raftlog_trace::{TRACEPARENT, TRACESTATE};
use ring::digest::{Context, SHA256};
use serde_json::value::RawValue;

use super::tags;
use crate::model::endpoints::APPEND_CLOUD_EVENT;
use crate::model::submissions::CloudEventBody;
use crate::parameters::percent_decoded;
use crate::problem::{HttpProblem, quoted};
use crate::strict::BoundedJsonMap;

/// The media types of structured mode and of batches begin with this.
const EVENT_TYPES: &str = "application/cloudevents";
const STRUCTURED: &str = "application/cloudevents+json";
const DATA_TYPE: &str = "datacontenttype";
/// The attributes of the specification, which are strings in JSON.
const STRING_ATTRIBUTES: [&str; 8] = [
    "specversion",
    "id",
    "source",
    "type",
    "subject",
    "time",
    "dataschema",
    DATA_TYPE,
];
/// The extension that has tags, joined by commas. Deliveries set it too, so an event that is passed on to a cluster keeps its tags.
const TAGS: &str = "raftlogtags";
/// A broker of Knative sets this attribute anew each time that a sender repeats an event.
const ARRIVAL_TIME: &str = "knativearrivaltime";
/// Knative adds attributes with this prefix to a dead letter. They say at which subscriber the event has failed, and how.
const DEAD_LETTER_PREFIX: &str = "knativeerror";
/// The data of an operation whose event has none, because an operation cannot be empty.
const NO_DATA: &str = "null";
/// This header tells `raftctl deliver` that an event really has those bytes as its data. No attribute has a hyphen in its name.
const LITERAL_NULL: &str = "literal-null";

type CloudEventAttributes = BTreeMap<String, String>;

/// The operation for an event, and its idempotency key. It gets `further_tags` besides those of the event.
pub(super) fn parse(
    headers: &HeaderMap,
    further_tags: &[&str],
    body: Bytes,
) -> Result<(v1::NewOperation, String), HttpProblem> {
    let content_type = super::headers::content_type(headers)?;
    let (mut attributes, data) = match media_type(content_type) {
        media_type if media_type == STRUCTURED => structured(body)?,
        media_type if media_type.starts_with(EVENT_TYPES) => {
            let detail = format!(
                "this Content-Type is not supported: send one event, in binary mode or as {STRUCTURED}"
            );
            return Err(HttpProblem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                reason::INVALID_REQUEST,
                detail,
            ));
        }
        _ => (binary(headers, content_type)?, body),
    };
    if expects_reply(headers) || is_dead_letter(&attributes) {
        attributes.remove(ARRIVAL_TIME);
    }
    let key = key(&attributes, &data)?;
    let subject = attributes.remove("subject").unwrap_or_default();
    if let Some(content_type) = attributes.remove(DATA_TYPE) {
        attributes.insert(CONTENT_TYPE.to_string(), content_type);
    }
    if data == NO_DATA {
        attributes.insert(LITERAL_NULL.to_owned(), true.to_string());
    }
    let own_tags = attributes.remove(TAGS).filter(|text| !text.is_empty());
    let own_tags = own_tags
        .iter()
        .flat_map(|text| text.split(','))
        .take(TAGS_MAX + 1);
    let all_tags: Vec<&str> = own_tags.chain(further_tags.iter().copied()).collect();
    tags::add(&all_tags, &mut attributes)?;
    let operation = v1::NewOperation {
        data: if data.is_empty() { NO_DATA.into() } else { data },
        subject,
        headers: attributes,
    };
    Ok((operation, key))
}

/// The reason why a CloudEvent cannot become an operation.
#[derive(Debug, thiserror::Error)]
pub enum CloudEventError {
    /// The HTTP API would reject the event with this detail, which may quote the event.
    #[error("{0}")]
    Invalid(String),
}

/// The operation for a CloudEvent in JSON. Its tags are in [`raftlog_proto::TAGS_HEADER`].
pub fn cloud_event_operation(json: Bytes) -> Result<v1::NewOperation, CloudEventError> {
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(STRUCTURED))]);
    let (operation, _) =
        parse(&headers, &[], json).map_err(|problem| CloudEventError::Invalid(problem.detail))?;
    Ok(operation)
}

/// Whether the request has `Prefer: reply`, as those of Knative have. Its sender takes the body of the response for another event, and
/// counts the delivery as failed if the body is anything else.
pub(super) fn expects_reply(headers: &HeaderMap) -> bool {
    let lines = headers
        .get_all("prefer")
        .iter()
        .filter_map(|line| line.to_str().ok());
    let mut preferences = lines.flat_map(|line| line.split(','));
    preferences.any(|preference| preference.trim().eq_ignore_ascii_case("reply"))
}

/// Whether a CloudEvent with these attributes, or the operation with these headers, is a dead letter of Knative.
pub fn is_dead_letter(attributes: &BTreeMap<String, String>) -> bool {
    attributes.keys().any(|name| name.starts_with(DEAD_LETTER_PREFIX))
}

/// Checks the attributes, and returns the event's idempotency key. It is a cryptographic hash of source and ID, so that no sender can take
/// the key of another source. One event can have many dead letters, so the key of a dead letter covers all that a repeat has to match.
fn key(attributes: &CloudEventAttributes, data: &[u8]) -> Result<String, HttpProblem> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    if let Some(name) = attributes.keys().find(|name| !is_name(name)) {
        return Err(invalid_attribute(name, "a name of a-z and 0-9"));
    }
    let required = |name: &str| {
        let value = attributes.get(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| {
            HttpProblem::invalid(format!(
                "the event has no {name}: send the header ce-{name}, or the whole event with the Content-Type {STRUCTURED}"
            ))
        })
    };
    if required("specversion")? != "1.0" {
        return Err(invalid_attribute("specversion", "the value 1.0"));
    }
    required("type")?;
    let mut parts = vec![required("source")?.as_bytes(), required("id")?.as_bytes()];
    if is_dead_letter(attributes) {
        let compared = attributes
            .iter()
            .filter(|(name, _)| ![TRACEPARENT, TRACESTATE].contains(&name.as_str()));
        parts.extend(compared.flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]));
        parts.push(data);
    }
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    Ok(format!("ce-{}", URL_SAFE_NO_PAD.encode(hash.finish())))
}

fn invalid_attribute(attribute: &str, needed: &str) -> HttpProblem {
    HttpProblem::invalid(format!(
        "the attribute '{}' of the event needs {needed}",
        quoted(attribute)
    ))
}

/// The media type of a content type: without parameters, and in lower case.
fn media_type(content_type: &str) -> String {
    let name = content_type.split(';').next().unwrap_or_default();
    name.trim().to_ascii_lowercase()
}

fn binary(headers: &HeaderMap, content_type: &str) -> Result<CloudEventAttributes, HttpProblem> {
    let mut attributes = CloudEventAttributes::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix("ce-") else {
            continue;
        };
        if attributes
            .insert(name.to_owned(), header_text(value.as_bytes()))
            .is_some()
        {
            return Err(invalid_attribute(name, "a single header"));
        }
    }
    if !content_type.is_empty() {
        attributes.insert(DATA_TYPE.to_owned(), content_type.to_owned());
    }
    Ok(attributes)
}

/// Decodes the value of a header. The binding asks for percent-encoding, but the senders for Go and JavaScript do not encode: they send a
/// `%` as it is, and other characters in UTF-8 or in Latin-1.
fn header_text(bytes: &[u8]) -> String {
    let content = quoted_content(bytes);
    let bytes = content.as_deref().unwrap_or(bytes);
    let plain = || str::from_utf8(bytes).ok().map(str::to_owned);
    let text = percent_decoded(bytes).map(String::from).or_else(plain);
    text.unwrap_or_else(|| bytes.iter().copied().map(char::from).collect())
}

/// The content of a value that is exactly one quoted string of RFC 9110.
fn quoted_content(value: &[u8]) -> Option<Vec<u8>> {
    let mut rest = value.strip_prefix(b"\"")?.iter().copied();
    let mut content = Vec::new();
    loop {
        content.push(match rest.next()? {
            b'"' => return rest.next().is_none().then_some(content),
            b'\\' => rest.next()?,
            other => other,
        });
    }
}

fn structured(body: Bytes) -> Result<(CloudEventAttributes, Bytes), HttpProblem> {
    let CloudEventBody(BoundedJsonMap(mut members)) =
        APPEND_CLOUD_EVENT.parse_body(body, "a CloudEvent in JSON")?;
    members.retain(|_, value| value.get() != "null");
    let text = |value: &RawValue| serde_json::from_str::<String>(value.get()).ok();
    let given = ["data", "data_base64"].map(|name| members.remove(name));
    let mut attributes = CloudEventAttributes::new();
    for (name, value) in members {
        let json = value.get();
        let is_plain = (json.parse::<i64>().is_ok() || json.parse::<bool>().is_ok())
            && !STRING_ATTRIBUTES.contains(&name.as_str());
        let value = text(&value).or_else(|| is_plain.then(|| json.to_owned()));
        let value = value.ok_or_else(|| {
            invalid_attribute(
                &name,
                "a string; only an extension may be a whole number or a boolean",
            )
        })?;
        attributes.insert(name, value);
    }
    let data = match given {
        [None, None] => Vec::new(),
        [Some(data), None] => {
            // The JSON format implies this type, and other modes have to state it.
            let data_type = attributes.entry(DATA_TYPE.to_owned());
            let data_type = media_type(data_type.or_insert_with(|| "application/json".to_owned()));
            let is_json = data_type.ends_with("/json") || data_type.ends_with("+json");
            let content = if is_json { None } else { text(&data) };
            content.unwrap_or_else(|| data.get().to_owned()).into_bytes()
        }
        [None, Some(encoded)] => {
            let data = text(&encoded).and_then(|encoded| STANDARD.decode(encoded).ok());
            data.ok_or_else(|| {
                HttpProblem::invalid("the event needs valid Base64 with padding in data_base64")
            })?
        }
        [Some(_), Some(_)] => {
            return Err(HttpProblem::invalid(
                "the event has data and data_base64: give one",
            ));
        }
    };
    Ok((attributes, data.into()))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    const EVENT: &str = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","subject":"é 1%","n":7,"no":null,"data":{"b": 1.10}}"#;
    const HEADERS: &str = "ce-specversion:1.0|ce-id:1|ce-source:/s|ce-type:t|ce-subject:%C3%A9%201%25|ce-n:7|content-type:application/json";

    fn send(headers: &str, body: &str) -> Result<(v1::NewOperation, String), u16> {
        let pairs = headers.split('|').map(|line| line.split_once(':').unwrap());
        let pairs = pairs.map(|(name, value)| {
            (
                name.parse::<HeaderName>().unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            )
        });
        parse(&pairs.collect(), &[], body.to_owned().into()).map_err(|problem| problem.status.as_u16())
    }

    fn send_structured(from: &str, to: &str) -> Result<(v1::NewOperation, String), u16> {
        let headers = "content-type:Application/CloudEvents+JSON; charset=utf-8";
        send(headers, &EVENT.replacen(from, to, 1))
    }

    #[test]
    fn both_modes_give_the_same_operation_and_key() {
        let event = send_structured("", "").unwrap();
        let headers = event
            .0
            .headers
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(
            headers.collect::<Vec<_>>().join(" "),
            "content-type=application/json id=1 n=7 source=/s specversion=1.0 type=t"
        );
        assert_eq!(
            (&*event.0.subject, &event.0.data[..]),
            ("é 1%", &br#"{"b": 1.10}"#[..])
        );
        for headers in [HEADERS.to_owned(), HEADERS.replace("%C3%A9%201%25", "é 1%")] {
            assert_eq!(send(&headers, r#"{"b": 1.10}"#).as_ref(), Ok(&event), "{headers}");
        }
        assert_eq!(header_text(b"\xe9 1%"), "é 1%");
        let shifted = send_structured(r#""1","source":"/s""#, r#""s1","source":"/""#);
        assert_ne!(shifted.unwrap().1, event.1);
    }

    #[test]
    fn the_extension_for_tags_is_no_header() {
        let event = send_structured(r#""no":null"#, r#""raftlogtags":"é 1,a""#).unwrap();
        assert_eq!(event.0.headers["$tags"], "a,é 1");
        assert!(!event.0.headers.contains_key(TAGS));
        let headers = format!("{HEADERS}|ce-raftlogtags:a,%C3%A9%201");
        assert_eq!(send(&headers, r#"{"b": 1.10}"#), Ok(event));
        let too_many = format!("ce-raftlogtags:{}a", "a,".repeat(TAGS_MAX));
        for header in ["ce-raftlogtags:a,", "ce-$tags:a", &too_many] {
            assert_eq!(send(&format!("{HEADERS}|{header}"), "a"), Err(400), "{header}");
        }
    }

    #[test]
    fn data_follow_their_content_type() {
        for (members, expected) in [
            (r#""data":"a""#, r#""a""#),
            (r#""data":"a","datacontenttype":"a/b+json; c=d""#, r#""a""#),
            (r#""data":"a\n","datacontenttype":"text/plain""#, "a\n"),
            (r#""data_base64":"YQ==""#, "a"),
            (r#""data":null"#, "null"),
            (r#""other":true"#, "null"),
        ] {
            let (operation, _) = send_structured(r#""data":{"b": 1.10}"#, members).unwrap();
            assert_eq!(operation.data, expected, "{members}");
        }
        assert_eq!(send(HEADERS, "").unwrap().0.data, "null");
    }

    #[test]
    fn invalid_events_and_batches_are_refused() {
        for (from, to) in [
            ("1.0", "0.3"),
            (r#""id":"1","#, ""),
            (r#""/s""#, r#""""#),
            (r#""t""#, "null"),
            (r#""n""#, r#""content-type""#),
            (r#""n""#, r#""id""#),
            ("7", "[7]"),
            (r#""t""#, "7"),
            (r#""no":null"#, r#""data_base64":"YQ==""#),
            (r#""data":{"b": 1.10}"#, r#""data_base64":"YQ""#),
            ("}}", "}}{}"),
        ] {
            assert_eq!(send_structured(from, to), Err(400), "{to}");
        }
        assert_eq!(send(&format!("{HEADERS}|ce-id:2"), "a"), Err(400));
        assert_eq!(send("content-type:application/json", EVENT), Err(400));
        assert_eq!(
            send("content-type:application/cloudevents-batch+json", "[]"),
            Err(415)
        );
    }

    #[test]
    fn quotes_are_removed_before_percent_decoding() {
        for (value, text) in [
            (r#""a b""#, "a b"),
            (r#""a\"\\\b%21""#, r#"a"\b!"#),
            ("%22a%22", r#""a""#),
            (r#""""#, ""),
        ] {
            assert_eq!(header_text(value.as_bytes()), text);
        }
        for value in [r#"""#, r#""a"#, r#""a" or "b""#, r#"["a"]"#, r#""a\""#] {
            assert_eq!(header_text(value.as_bytes()), value);
        }
    }
}
