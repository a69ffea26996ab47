//! The schemas that cannot be derived, and the changes to derived schemas that generators of clients need.

use std::borrow::Cow;

use raftlog_model::attributes::{TAG_ALTERNATIVES_MAX, TAG_BYTES_MAX, TAGS_MAX};
use raftlog_proto::groups::PRIORITIES_MAX;
use raftlog_proto::{FILTERS_MAX, SUBJECT_BYTES_MAX};
use schemars::generate::SchemaSettings;
use schemars::transform::transform_subschemas;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::json::{Base64Json, TimestampJson};
use crate::model::consumer_values::{ConsumerStartJson, DurationJson, PrioritiesJson};
use crate::model::filter::FilterList;
use crate::model::route::{OpenApiDocumentBody, RawBytesBody};
use crate::model::submissions::{CloudEventBody, HEADERS_MAX};
use crate::model::tags::{TagFilterJson, TagListJson};
use crate::strict::{BoundedJsonArray, StrictJsonObject, UnparsedJsonItem};

pub(crate) const CONSUMER_NAME: &str = "^[a-z0-9][a-z0-9._-]{0,127}$";
pub(crate) const SCHEDULE_NAME: &str = "^[a-z0-9._-]{1,64}$";
pub(crate) const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{4}|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=|[A-Za-z0-9+/][AQgw]==)$";
const CONTROL_CHARACTERS: &str = r"\u0000-\u001f\u007f-\u009f";

// Marks on a field, which `adapt` removes.
const ADDED_LATER: &str = "x-added-later";
const KEEP_NULL: &str = "x-keep-null";

pub(super) fn settings() -> SchemaSettings {
    let mut settings = SchemaSettings::draft2020_12().with_transform(adapt);
    settings.definitions_path = "/components/schemas".into();
    settings
}

/// The schema of a type, or a reference to it.
pub(super) fn of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    let mut schema = generator.subschema_for::<T>();
    adapt(&mut schema);
    schema.to_value()
}

/// Marks a field that responses always have, but that clients must not require, because older servers lack it.
pub(crate) fn added_later(field: &mut Schema) {
    field.insert(ADDED_LATER.into(), true.into());
}

/// Marks an optional field whose null means something else than its absence.
pub(crate) fn keep_null(field: &mut Schema) {
    field.insert(KEEP_NULL.into(), true.into());
}

fn adapt(schema: &mut Schema) {
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ");
    }
    // OpenAPI has no unsigned formats. An integer without a format has 32 bits in generated clients.
    match schema.get("format").and_then(Value::as_str) {
        Some("uint32" | "uint64") => {
            schema.insert("format".into(), "int64".into());
        }
        Some("uint8" | "uint16" | "uint") => {
            schema.remove("format");
        }
        _ => {}
    }
    adapt_fields(schema);
    transform_subschemas(&mut adapt, schema);
}

fn adapt_fields(schema: &mut Schema) {
    let mut required = schema
        .get("required")
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default();
    let Some(Value::Object(fields)) = schema.get_mut("properties") else {
        return;
    };
    for (name, field) in fields {
        let field: &mut Schema = field.try_into().unwrap();
        if field.remove(KEEP_NULL).is_none() && !required.contains(&json!(name)) {
            remove_null(field);
        }
        if field.remove(ADDED_LATER).is_some() {
            required.retain(|other| other != name.as_str());
        }
    }
    if let Some(listed) = schema.get_mut("required") {
        *listed = required.into();
    }
    // Responses may gain fields, which generated Java clients reject unless the schema says so.
    schema
        .ensure_object()
        .entry("additionalProperties")
        .or_insert(true.into());
}

/// A nullable field would get a wrapper type in Go.
fn remove_null(field: &mut Schema) {
    if let Some(Value::Array(values)) = field.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    if let Some(types) = field.get_mut("type").filter(|types| types[1] == "null") {
        *types = types[0].take();
    }
    if field
        .get("anyOf")
        .is_some_and(|options| options[1]["type"] == "null")
    {
        let mut options = field.remove("anyOf").unwrap();
        field.ensure_object().append(options[0].as_object_mut().unwrap());
    }
}

/// The methods of `JsonSchema`: for a component with `Some(name)`, and for an inline schema with `None`.
macro_rules! schema_methods {
    ($name:expr, |$generator:pat_param| $schema:expr) => {
        fn inline_schema() -> bool {
            Option::<&str>::is_none(&$name)
        }

        fn schema_name() -> Cow<'static, str> {
            Option::unwrap_or($name, std::any::type_name::<Self>()).into()
        }

        fn json_schema($generator: &mut SchemaGenerator) -> Schema {
            $schema
        }
    };
}

impl<T: JsonSchema> JsonSchema for StrictJsonObject<T> {
    schema_methods!(None, |generator| generator.subschema_for::<T>());
}

impl<T: JsonSchema> JsonSchema for UnparsedJsonItem<T> {
    schema_methods!(None, |generator| generator.subschema_for::<T>());
}

impl<T: JsonSchema, const MAX: usize> JsonSchema for BoundedJsonArray<T, MAX> {
    schema_methods!(None, |generator| json_schema!({
        "type": "array",
        "maxItems": MAX,
        "items": generator.subschema_for::<T>(),
    }));
}

impl JsonSchema for RawBytesBody {
    schema_methods!(None, |_| json_schema!({"type": "string", "format": "binary"}));
}

impl JsonSchema for OpenApiDocumentBody {
    schema_methods!(None, |_| json_schema!({"type": "object"}));
}

impl JsonSchema for Base64Json<'_> {
    schema_methods!(None, |_| json_schema!({"type": "string"}));
}

impl JsonSchema for TimestampJson {
    schema_methods!(Some("Time"), |_| json_schema!({
        "type": ["string", "null"],
        "format": "date-time",
        "description": "RFC 3339 in UTC with six decimals; null for operations from before feature level 3.",
    }));
}

impl JsonSchema for DurationJson {
    schema_methods!(None, |generator| if generator.contract().is_deserialize() {
        json_schema!({"type": "string", "pattern": "^((0|[1-9][0-9]{0,10})(ms|s|m|h|d))+$"})
    } else {
        json_schema!({"type": "string"})
    });
}

/// Any subject, or its beginning.
pub(crate) enum SubjectTextSchema {}

impl JsonSchema for SubjectTextSchema {
    schema_methods!(None, |_| json_schema!({
        "type": "string",
        "maxLength": SUBJECT_BYTES_MAX,
        "pattern": format!("^[^{CONTROL_CHARACTERS}]*$"),
    }));
}

/// A subject to which a client may append.
pub(crate) enum NewSubjectSchema {}

impl JsonSchema for NewSubjectSchema {
    schema_methods!(Some("Subject"), |_| json_schema!({
        "type": "string",
        "maxLength": SUBJECT_BYTES_MAX,
        "pattern": format!("^([^${CONTROL_CHARACTERS}][^{CONTROL_CHARACTERS}]*)?$"),
        "description": "The entity that the operation is about, such as orders/42: up to 256 bytes. Empty: none.",
    }));
}

pub(crate) enum HeadersSchema {}

impl JsonSchema for HeadersSchema {
    schema_methods!(Some("Headers"), |_| json_schema!({
        "type": "object",
        "description": "Up to 4 KiB in all.",
        "maxProperties": HEADERS_MAX,
        "propertyNames": {"pattern": "^[a-z0-9-]+$"},
        "additionalProperties": {"type": "string", "pattern": format!("^[^{CONTROL_CHARACTERS}]*$")},
    }));
}

pub(super) fn filter_entry(generator: &mut SchemaGenerator) -> Value {
    let mut schema = of::<SubjectTextSchema>(generator);
    schema["minLength"] = json!(1);
    schema
}

impl JsonSchema for FilterList {
    schema_methods!(None, |generator| json_schema!({
        "type": ["array", "null"],
        "maxItems": FILTERS_MAX,
        "items": filter_entry(generator),
        KEEP_NULL: true,
    }));
}

impl JsonSchema for TagListJson {
    schema_methods!(None, |_| json_schema!({
        "type": "array",
        "maxItems": TAGS_MAX,
        "items": {
            "type": "string",
            "minLength": 1,
            "maxLength": TAG_BYTES_MAX,
            "pattern": format!("^[^,{CONTROL_CHARACTERS}]*$"),
            "description": "A tag, such as student:7: 1 to 128 bytes.",
        },
    }));
}

/// It is nullable, or some generated clients would send an empty list in place of none.
impl JsonSchema for TagFilterJson {
    schema_methods!(None, |generator| {
        let mut alternative = of::<TagListJson>(generator);
        alternative["minItems"] = json!(1);
        alternative["description"] =
            json!("An alternative, which matches the operations that have all of its tags.");
        json_schema!({
            "type": ["array", "null"],
            "maxItems": TAG_ALTERNATIVES_MAX,
            "items": alternative,
            KEEP_NULL: true,
        })
    });
}

/// It is nullable, or some generated clients would send an empty object in place of none, which removes the priorities.
impl JsonSchema for PrioritiesJson {
    schema_methods!(None, |generator| json_schema!({
        "type": ["object", "null"],
        "maxProperties": PRIORITIES_MAX,
        "propertyNames": filter_entry(generator),
        "additionalProperties": {"type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX},
        KEEP_NULL: true,
    }));
}

/// The alternatives of a filter in a URL.
pub(super) fn joined_tag_alternatives() -> Value {
    let tag = format!("[^,{CONTROL_CHARACTERS}]{{1,{TAG_BYTES_MAX}}}");
    json!({
        "type": "array",
        "maxItems": TAG_ALTERNATIVES_MAX,
        "items": {"type": "string", "pattern": format!("^{tag}(,{tag}){{0,{}}}$", TAGS_MAX - 1)},
    })
}

impl JsonSchema for CloudEventBody {
    schema_methods!(Some("CloudEvent"), |_| json_schema!({
        "type": "object",
        "description": "The JSON format of CloudEvents. Further members are data or data_base64, and other attributes.",
        "required": ["specversion", "id", "source", "type"],
        "properties": {
            "specversion": {"type": "string", "enum": ["1.0"]},
            "id": {"type": "string", "minLength": 1},
            "source": {"type": "string", "minLength": 1},
            "type": {"type": "string", "minLength": 1},
            "subject": {"type": ["string", "null"], KEEP_NULL: true},
            "datacontenttype": {"type": ["string", "null"], KEEP_NULL: true},
        },
    }));
}

impl JsonSchema for ConsumerStartJson {
    schema_methods!(Some("AnyStart"), |generator| json_schema!({
        "description": "The string first or new, a StartIndex or a StartTime. It is a Start without a type, because several \
            generators cannot make a class that is either a string or an object.",
        "if": {},
        "then": typed_start(generator),
    }));
}

fn typed_start(generator: &mut SchemaGenerator) -> Value {
    let mut define = |name: &str, schema: Value| {
        generator.definitions_mut().insert(name.to_owned(), schema);
        json!({"$ref": format!("#/components/schemas/{name}")})
    };
    let object = |field: &str, schema: Value| {
        json!({
            "type": "object",
            "required": [field],
            "properties": {field: schema},
            "additionalProperties": false,
        })
    };
    let name = json!({
        "type": "string",
        "enum": [ConsumerStartJson::First, ConsumerStartJson::New],
        "description": "The oldest operation that is kept, or the next that is committed.",
    });
    let index = json!({
        "type": "integer",
        "format": "int64",
        "minimum": 0,
        "description": "At most the index of the next operation; 0 means 1.",
    });
    let time = json!({
        "type": "string",
        "format": "date-time",
        "description": "The first operation at or after this time.",
    });
    let forms = [
        define("StartName", name),
        define("StartIndex", object("index", index)),
        define("StartTime", object("time", time)),
    ];
    define(
        "Start",
        json!({"description": "The first operation of a consumer.", "anyOf": forms}),
    )
}
