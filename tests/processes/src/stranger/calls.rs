//! The requests of a stranger. The product's own lists of methods and routes decide which there are, so none can be forgotten.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message as _;
use prost::encoding::{bytes, uint64};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};
use raftlog_access::CallerIdentity;
use raftlog_replicate_log::relayed;
use serde_json::json;

/// The data and the subject of what a stranger submits.
const OWN_TEXT: &str = "stranger";
/// The beginnings of the gRPC paths that need no permission.
const PUBLIC_METHODS: [&str; 3] = [
    "/raftlog.v1.Operations/GetStatus",
    "/grpc.health.",
    "/grpc.reflection.",
];
/// The routes of the HTTP API that need no permission.
const PUBLIC_ROUTES: [&str; 3] = ["GET /", "GET /openapi.json", "GET /v1/status"];

/// One request.
#[derive(Debug, Clone, Default)]
pub(super) struct StrangerCall {
    pub(super) method: String,
    /// With the query.
    pub(super) path: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    pub(super) is_grpc: bool,
    /// A server may answer without credentials. The response still must not reveal anything.
    pub(super) is_public: bool,
}

impl StrangerCall {
    pub(super) fn grpc(path: &str, message: &[u8]) -> Self {
        let length = u32::try_from(message.len()).expect("the messages are short");
        Self {
            method: "POST".to_owned(),
            path: path.to_owned(),
            headers: vec![
                ("content-type", "application/grpc".to_owned()),
                ("te", "trailers".to_owned()),
            ],
            body: [&[0][..], &length.to_be_bytes(), message].concat(),
            is_grpc: true,
            is_public: PUBLIC_METHODS.iter().any(|public| path.starts_with(public)),
        }
    }

    pub(super) fn http(method: &str, path: &str) -> Self {
        Self {
            method: method.to_owned(),
            path: path.to_owned(),
            ..Self::default()
        }
    }

    fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }
}

/// Every gRPC method: with an empty request, with a plausible one, and with the headers by which members recognize each other. `members`
/// are IDs, whose status is requested too.
pub(super) fn grpc(consumer: &str, members: &[String]) -> Vec<StrangerCall> {
    let files = descriptors();
    let messages: Vec<_> = files.iter().flat_map(|file| &file.message_type).collect();
    let mut methods = Vec::new();
    for file in &files {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let request = plausible_message(&messages, method.input_type(), consumer);
                methods.push((path, request));
            }
        }
    }
    // No descriptor has the reads that a node relays to its replicator.
    let limited = relayed::METHODS.map(|name| format!("{}{name}", relayed::LIMITED));
    let others = relayed::METHODS.into_iter().chain([relayed::LIMITED_READ_ONE]);
    for name in others.map(str::to_owned).chain(limited) {
        methods.push((format!("/raftlog.v1.Replicator/{name}"), Vec::new()));
    }
    let member = serde_json::to_vec(&CallerIdentity::Member).expect("an identity is JSON");
    let mut calls = Vec::new();
    for (path, request) in methods {
        let plausible = StrangerCall::grpc(&path, &request);
        let forwarded = plausible.clone().with("raftlog-forwarded-by", "1");
        let identified = forwarded
            .clone()
            .with("raftlog-identity-bin", &STANDARD_NO_PAD.encode(&member));
        calls.extend([StrangerCall::grpc(&path, &[]), plausible, forwarded, identified]);
    }
    let status = StrangerCall::grpc(PUBLIC_METHODS[0], &[]);
    let of_member = |id: &String| status.clone().with(raftlog_proto::STATUS_OF_MEMBER, id);
    calls.extend(members.iter().map(of_member));
    // Where these succeed, the others should still find the consumer.
    calls.sort_by_key(|call| call.path.ends_with("/DeleteConsumer"));
    calls
}

fn descriptors() -> Vec<FileDescriptorProto> {
    let sets = [
        raftlog_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let decode = |set: &[u8]| FileDescriptorSet::decode(set).expect("descriptors").file;
    sets.into_iter().flat_map(decode).collect()
}

/// Fills the fields that a request usually needs, by their names. Without a filter, a read is for everything.
fn plausible_message(messages: &[&DescriptorProto], name: &str, consumer: &str) -> Vec<u8> {
    let is_named = |message: &&&DescriptorProto| name.rsplit('.').next() == Some(message.name());
    let mut encoded = Vec::new();
    for field in messages
        .iter()
        .find(is_named)
        .into_iter()
        .flat_map(|it| &it.field)
    {
        let tag = field.number().cast_unsigned();
        let value: Vec<u8> = match (field.r#type(), field.name()) {
            (Type::String, "name") => consumer.into(),
            (Type::Bytes, "data" | "operation" | "operations" | "query") => OWN_TEXT.into(),
            (Type::Message, "submissions" | "operations" | "reads" | "header" | "start" | "settings") => {
                plausible_message(messages, field.type_name(), consumer)
            }
            (Type::Uint32 | Type::Uint64, "index" | "indexes" | "from_index" | "node" | "leases")
            | (Type::Bool, "all" | "until_current" | "allow_stale" | "update" | "resume") => {
                uint64::encode(tag, &1, &mut encoded);
                continue;
            }
            _ => continue,
        };
        bytes::encode(tag, &value, &mut encoded);
    }
    encoded
}

/// Every route of the HTTP API, of the status ports and of the web UI, without and with plausible parameters.
pub(super) fn http(consumer: &str) -> Vec<StrangerCall> {
    let api = raftlog_access::TABLE.iter().flat_map(|row| row.routes);
    let api = api.map(|route| {
        let (method, path) = route.split_once(' ').expect("a method and a path");
        (method, path, PUBLIC_ROUTES.contains(route))
    });
    let pages = raftlog_telemetry::http::paths().chain(raftlog_web_ui::paths());
    // Nothing that a page posts is for strangers.
    let pages = pages.flat_map(|path| [("GET", path, true), ("POST", path, false)]);
    let mut calls = Vec::new();
    for (method, pattern, is_public) in api.chain(pages) {
        let path = pattern
            .replace("{name}", consumer)
            .replace("{index}", "1")
            .replace("{prefix}", "");
        assert!(!path.contains('{'), "give the parameter of {pattern} a value");
        let call = |query: &str| StrangerCall {
            is_public,
            ..StrangerCall::http(method, &format!("{path}{query}"))
        };
        calls.push(call(""));
        // A file has no parameters.
        if path.contains('.') {
            continue;
        }
        if method == "GET" {
            let queries = [
                "?from=1".to_owned(),
                "?prefix=&from=1".to_owned(),
                format!("?name={consumer}"),
                format!("?subject={OWN_TEXT}"),
            ];
            calls.extend(queries.iter().map(|query| call(query)));
        } else {
            let action = json!({"token": "", "name": consumer, "action": "retry", "subjects": [OWN_TEXT]});
            let submission = json!({"operations": [{"subject": OWN_TEXT, "data": OWN_TEXT}]});
            for body in [json!({}), json!({"all": true}), submission, action] {
                calls.push(StrangerCall {
                    body: body.to_string().into(),
                    ..call("").with("content-type", "application/json")
                });
            }
        }
    }
    calls.sort_by_key(|call| call.method == "DELETE");
    calls
}
