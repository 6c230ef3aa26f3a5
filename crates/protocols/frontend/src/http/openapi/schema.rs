//! JSON schemas of the messages of the contract.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the contract has no fields of other types"
)]

use std::collections::BTreeMap;

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value as Json, json};

use crate::http::json::{enum_word, only_list};

/// The numbers that clients choose. Responses have them as texts above 2^53, which no other number reaches.
const CHOSEN_BY_CLIENTS: [&str; 4] = ["flags", "incarnation", "session_id", "window_start"];

/// The schemas that others refer to, by name.
#[derive(Default)]
pub(super) struct Schemas(BTreeMap<String, Json>);

/// Requests may omit fields. Responses have all fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Request,
    Response,
}

/// The comment on the element at `path` in its file, as one line.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let info = file.file_descriptor_proto().source_code_info.as_ref();
    let locations = info.map_or_default(|info| info.location.as_slice());
    let location = locations.iter().find(|location| location.path == path);
    let comment = location.map_or_default(|location| location.leading_comments().trim());
    comment.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn field_comment(field: &FieldDescriptor) -> String {
    comment(&field.parent_file(), field.path())
}

// === impl Schemas ===

impl Schemas {
    pub(super) fn into_json(self) -> Json {
        self.0.into_iter().collect::<Map<_, _>>().into()
    }

    /// A reference to the schema of a message.
    pub(super) fn reference(&mut self, message: &MessageDescriptor, direction: Direction) -> Json {
        let name = message
            .full_name()
            .trim_start_matches(message.package_name())
            .trim_start_matches('.');
        let name = match direction {
            Direction::Response => name.to_owned(),
            Direction::Request => format!("{name}Input"),
        };
        if !self.0.contains_key(&name) {
            // Messages may contain themselves.
            self.0.insert(name.clone(), Json::Null);
            let schema = self.message(message, direction, &[]);
            self.0.insert(name.clone(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    /// The schema of a message without the fields in `omitted`.
    pub(super) fn message(&mut self, message: &MessageDescriptor, direction: Direction, omitted: &[&str]) -> Json {
        let fields: Vec<FieldDescriptor> = message
            .fields()
            .filter(|field| !omitted.contains(&field.json_name()))
            .collect();
        let properties: Map<String, Json> = fields
            .iter()
            .map(|field| (field.json_name().to_owned(), self.described_field(field, direction)))
            .collect();
        let mut schema = json!({ "type": "object", "properties": properties });
        let about = comment(&message.parent_file(), message.path());
        if !about.is_empty() && !about.starts_with("See ") {
            schema["description"] = about.into();
        }
        if direction == Direction::Response {
            schema["required"] = fields.iter().map(|field| field.json_name().to_owned()).collect();
        } else {
            schema["additionalProperties"] = false.into();
        }
        schema
    }

    fn described_field(&mut self, field: &FieldDescriptor, direction: Direction) -> Json {
        let mut schema = self.field(field, direction);
        schema["description"] = field_comment(field).into();
        schema
    }

    /// The schema of a field without its description.
    pub(super) fn field(&mut self, field: &FieldDescriptor, direction: Direction) -> Json {
        if field.is_map() {
            return json!({ "type": "object", "additionalProperties": { "type": "string" } });
        }
        let mut value = self.value(&field.kind(), direction);
        if crate::http::json::is_base64(field) {
            value["contentEncoding"] = "base64".into();
        }
        if direction == Direction::Response && CHOSEN_BY_CLIENTS.contains(&field.name()) {
            value = json!({ "anyOf": [value, { "type": "string", "pattern": "^[0-9]+$" }] });
        }
        if field.is_list() {
            return json!({ "type": "array", "items": value });
        }
        if direction == Direction::Response && field.supports_presence() {
            return nullable(value);
        }
        value
    }

    fn value(&mut self, kind: &Kind, direction: Direction) -> Json {
        let is_request = direction == Direction::Request;
        match kind {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Uint32 | Kind::Uint64 => integer(),
            Kind::String | Kind::Bytes => json!({ "type": "string" }),
            Kind::Enum(kind) => enumeration(kind, direction),
            Kind::Message(message) => match only_list(message).filter(|_| is_request) {
                Some(list) => json!({ "anyOf": [self.reference(message, direction), self.field(&list, direction)] }),
                None => self.reference(message, direction),
            },
            other => unreachable!("the contract has no {other:?}"),
        }
    }
}

/// Without a format, generators use a signed type of 32 bits, which even `uint32` exceeds. They ignore the format of a
/// schema with the types `integer` and `string`.
pub(super) fn integer() -> Json {
    json!({ "type": "integer", "format": "int64", "minimum": 0 })
}

/// The words of an enum. Responses have `null` for a value that is not specified.
fn enumeration(kind: &EnumDescriptor, direction: Direction) -> Json {
    let mut words: Vec<Json> = kind
        .values()
        .filter_map(|value| enum_word(kind, value.number()))
        .map(Json::from)
        .collect();
    if direction == Direction::Response && words.len() < kind.values().len() {
        words.push(Json::Null);
        return json!({ "type": ["string", "null"], "enum": words });
    }
    json!({ "type": "string", "enum": words })
}

fn nullable(schema: Json) -> Json {
    match schema.get("type") {
        Some(Json::String(kind)) => {
            let kinds = json!([kind, "null"]);
            with(schema, "type", kinds)
        }
        // It has `null` already.
        Some(Json::Array(_)) => schema,
        _ => json!({ "anyOf": [schema, { "type": "null" }] }),
    }
}

fn with(mut schema: Json, key: &str, value: Json) -> Json {
    schema[key] = value;
    schema
}
