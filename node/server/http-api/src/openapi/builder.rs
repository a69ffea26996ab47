//! Assembles the document. The path, the parameters and the bodies of an operation come from its endpoint.

use std::any::TypeId;

use axum::http::StatusCode;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::problems::{self, OpenApiErrorResponse};
use super::schemas;
use crate::model::parameters;
use crate::model::problem::HttpProblemDetailsJson;
use crate::model::route::{ApiRoute, RawBytesBody, TypedApiRoute};
use crate::model::submissions::CloudEventBody;
use crate::parameters::typed::{AnyApiParameter, ParameterLocation};
use crate::problem::TEMPORARY_STATUSES;

const API_DESCRIPTION: &str = "The HTTP API on the client port of every node. Unknown parameters and JSON fields are rejected, \
    and so are If-Match, If-None-Match and If-Unmodified-Since on a POST, PUT or DELETE. In a \
    request, an optional field may also be null, which means that it is not set. Responses may gain \
    fields. A failed submission without a problem document has an unknown outcome.";
const TOKEN_DESCRIPTION: &str = "The token of a Kubernetes ServiceAccount, over TLS. A client may show a certificate of the \
    client CA instead.";

/// The parameters that are components, with their names in generated clients.
const SHARED_PARAMETERS: [(&str, &AnyApiParameter); 6] = [
    ("wait", &parameters::WAIT_FOR),
    ("timeout", &parameters::TIMEOUT),
    ("stale", &parameters::STALE),
    ("consumer", &parameters::CONSUMER_NAME),
    ("worker", &parameters::WORKER),
    ("idempotencyKey", &parameters::IDEMPOTENCY_KEY),
];

pub(super) struct OpenApiBuilder {
    document: Value,
    request_schemas: SchemaGenerator,
    response_schemas: SchemaGenerator,
}

impl OpenApiBuilder {
    pub(super) fn new() -> Self {
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Raft Log Replicator",
                "version": "1",
                "description": API_DESCRIPTION,
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            "servers": [{"url": "/"}],
            "security": [{}, {"token": []}],
            "components": {
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": TOKEN_DESCRIPTION}},
            },
        });
        Self {
            document,
            request_schemas: schemas::settings().for_deserialize().into_generator(),
            response_schemas: schemas::settings().for_serialize().into_generator(),
        }
    }

    pub(super) fn operation<B: JsonSchema + 'static, R: JsonSchema + 'static>(
        &mut self,
        endpoint: &'static TypedApiRoute<B, R>,
        id: &str,
    ) -> OpenApiOperationBuilder<'_> {
        let route = &endpoint.route;
        let mut operation = json!({"operationId": id});
        if !route.parameters.is_empty() {
            operation["parameters"] = route
                .parameters
                .iter()
                .map(|it| self.parameter_or_reference(it))
                .collect();
        }
        if TypeId::of::<B>() != TypeId::of::<()>() {
            operation["requestBody"] =
                json!({"required": true, "content": content::<B>(&mut self.request_schemas)});
        }
        let response_content = content::<R>(&mut self.response_schemas);
        let mut builder = OpenApiOperationBuilder {
            api: self,
            route,
            response_content,
        };
        *builder.json() = operation;
        builder.problems(problems::OF_EVERY_REQUEST);
        if route.body_max > 0 {
            builder.problems(problems::OF_EVERY_BODY);
        }
        builder
    }

    pub(super) fn finish(mut self) -> Value {
        let mut schemas = self.request_schemas.take_definitions(true);
        for (name, schema) in self.response_schemas.take_definitions(true) {
            let known = schemas.entry(&name).or_insert_with(|| schema.clone());
            assert_eq!(*known, schema, "{name} differs between requests and responses");
        }
        self.document["components"]["schemas"] = schemas.into();
        self.document
    }

    fn parameter_or_reference(&mut self, declared: &AnyApiParameter) -> Value {
        let parameter = self.parameter(declared);
        match SHARED_PARAMETERS
            .into_iter()
            .find(|(_, shared)| self.parameter(shared) == parameter)
        {
            Some((name, _)) => self.component("parameters", name, parameter),
            None => parameter,
        }
    }

    fn parameter(&mut self, declared: &AnyApiParameter) -> Value {
        let mut parameter = match declared.location {
            ParameterLocation::Path => json!({"in": "path", "required": true}),
            ParameterLocation::Query if declared.value_type.is_required() => {
                json!({"in": "query", "required": true})
            }
            ParameterLocation::Query => json!({"in": "query"}),
            ParameterLocation::Header => json!({"in": "header"}),
        };
        parameter["name"] = json!(declared.name);
        parameter["description"] = json!(declared.description);
        parameter["schema"] = declared.value_type.schema(&mut self.request_schemas);
        if parameter["schema"]["type"] == "array" {
            parameter["explode"] = json!(true);
        }
        parameter
    }

    fn problem(&mut self, problem: &OpenApiErrorResponse) -> Value {
        let mut response = json!({
            "description": problem.description,
            "content": content::<HttpProblemDetailsJson<'_>>(&mut self.response_schemas),
        });
        if TEMPORARY_STATUSES.contains(&StatusCode::from_u16(problem.status).unwrap()) {
            response["headers"]["Retry-After"] =
                json!({"description": "Seconds to wait.", "schema": {"type": "integer"}});
        }
        self.component("responses", problem.name, response)
    }

    /// Adds a component, and returns a reference to it.
    fn component(&mut self, kind: &str, name: &str, component: Value) -> Value {
        self.document["components"][kind][name] = component;
        json!({"$ref": format!("#/components/{kind}/{name}")})
    }
}

/// The media type and the schema of a body.
fn content<T: JsonSchema + 'static>(generator: &mut SchemaGenerator) -> Value {
    let special = [
        (TypeId::of::<RawBytesBody>(), "application/octet-stream"),
        (TypeId::of::<CloudEventBody>(), "application/cloudevents+json"),
        (
            TypeId::of::<HttpProblemDetailsJson<'_>>(),
            "application/problem+json",
        ),
        (TypeId::of::<String>(), "text/plain"),
    ];
    let found = special.into_iter().find(|(id, _)| *id == TypeId::of::<T>());
    let media_type = found.map_or("application/json", |(_, name)| name);
    json!({media_type: {"schema": schemas::of::<T>(generator)}})
}

/// Describes one operation. Headers and streams belong to its response with the status 200.
pub(super) struct OpenApiOperationBuilder<'a> {
    api: &'a mut OpenApiBuilder,
    route: &'static ApiRoute,
    response_content: Value,
}

impl OpenApiOperationBuilder<'_> {
    pub(super) fn summary(&mut self, text: &str) -> &mut Self {
        self.set(&["summary"], text)
    }

    pub(super) fn description(&mut self, text: &str) -> &mut Self {
        self.set(&["description"], text)
    }

    pub(super) fn body_description(&mut self, text: &str) -> &mut Self {
        self.set(&["requestBody", "description"], text)
    }

    pub(super) fn optional_body(&mut self) -> &mut Self {
        self.set(&["requestBody", "required"], false)
    }

    pub(super) fn response(&mut self, status: u16, description: &str) -> &mut Self {
        let response = json!({"description": description, "content": self.response_content});
        self.set(&["responses", &status.to_string()], response)
    }

    pub(super) fn no_content(&mut self, description: &str) -> &mut Self {
        self.set(&["responses", "204", "description"], description)
    }

    pub(super) fn header<T: JsonSchema>(&mut self, name: &str, description: &str) -> &mut Self {
        let schema = schemas::of::<T>(&mut self.api.response_schemas);
        let header = json!({"description": description, "schema": schema});
        self.set(&["responses", "200", "headers", &title_case(name)], header)
    }

    pub(super) fn required_header<T: JsonSchema>(&mut self, name: &str, description: &str) -> &mut Self {
        self.header::<T>(name, description);
        self.set(
            &["responses", "200", "headers", &title_case(name), "required"],
            true,
        )
    }

    pub(super) fn json_lines<T: JsonSchema>(&mut self, description: &str) -> &mut Self {
        let line = schemas::of::<T>(&mut self.api.response_schemas);
        let content = json!({"schema": {"type": "string", "description": description}, "x-itemSchema": line});
        self.set(&["responses", "200", "content", "application/x-ndjson"], content)
    }

    pub(super) fn event_stream(&mut self, description: &str) -> &mut Self {
        let content = json!({"schema": {"type": "string", "description": description}});
        self.set(&["responses", "200", "content", "text/event-stream"], content)
    }

    pub(super) fn problems(&mut self, problems: &[OpenApiErrorResponse]) {
        for problem in problems {
            let reference = self.api.problem(problem);
            self.set(&["responses", &problem.status.to_string()], reference);
        }
    }

    /// Only for an operation that has a response without content anyway. In generated TypeScript, the data of any other would become optional.
    pub(super) fn problem_without_document(&mut self, problem: &OpenApiErrorResponse) -> &mut Self {
        let response = json!({"description": problem.description});
        let reference = self.api.component("responses", problem.name, response);
        self.set(&["responses", &problem.status.to_string()], reference)
    }

    fn set(&mut self, path: &[&str], value: impl Into<Value>) -> &mut Self {
        let member = path.iter().fold(self.json(), |object, name| &mut object[*name]);
        *member = value.into();
        self
    }

    fn json(&mut self) -> &mut Value {
        &mut self.api.document["paths"][self.route.path][self.route.method.as_str().to_lowercase()]
    }
}

fn title_case(header: &str) -> String {
    let words = header
        .split('-')
        .map(|word| word[..1].to_uppercase() + &word[1..]);
    words.collect::<Vec<_>>().join("-")
}
