//! Conditional requests. The entity tag of an instance or a key is the revision of its last change.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue,
    header::{IF_MATCH, IF_NONE_MATCH},
};
use prost::Message as _;
use prost_reflect::MessageDescriptor;
use quorate_model::InvalidValue;
use quorate_proto::{
    convert::InvalidField,
    registry::{GetInstanceResponse, GetKeyResponse},
};
use serde_json::{Map, Value as Json};

use super::routes::Route;

/// The names of the fields that the headers stand for.
const FIELDS: [&str; 4] = ["ifRevision", "if_revision", "ifExists", "if_exists"];

/// Whether the request of a route can have a condition.
pub(super) fn is_conditional(request: &MessageDescriptor) -> bool {
    request.get_field_by_name("if_revision").is_some()
}

/// Whether the responses of a route have an entity tag.
pub(super) fn has_entity_tag(route: &Route) -> bool {
    matches!(
        route.rpc,
        "registry.v1.Registry/GetInstance" | "registry.v1.Keys/GetKey"
    )
}

/// The entity tag for the encoded response of such a route.
pub(super) fn entity_tag(route: &Route, response: &Bytes) -> Option<HeaderValue> {
    let revision = if route.is_about_keys() {
        GetKeyResponse::decode(response.clone()).ok()?.entry?.revision
    } else {
        GetInstanceResponse::decode(response.clone())
            .ok()?
            .instance?
            .modify_revision
    };
    format!("\"{revision}\"").try_into().ok()
}

/// Adds the condition of `If-Match` or `If-None-Match` to the fields of a write.
pub(super) fn add_condition(fields: &mut Map<String, Json>, headers: &HeaderMap) -> Result<(), InvalidField> {
    let matches = headers
        .get_all(IF_MATCH)
        .iter()
        .map(|value| ("If-Match", if_match(value)));
    let differs = headers.get_all(IF_NONE_MATCH).iter();
    for (header, parsed) in matches.chain(differs.map(|value| ("If-None-Match", if_none_match(value)))) {
        let invalid = |problem: &str| InvalidField::new(header, InvalidValue::new("condition", problem.to_owned()));
        let (name, value) = parsed.map_err(invalid)?;
        if FIELDS
            .iter()
            .any(|name| fields.get(*name).is_some_and(|value| !value.is_null()))
        {
            return Err(invalid("the request has another condition; give only one"));
        }
        fields.insert(name.to_owned(), value);
    }
    Ok(())
}

fn if_match(value: &HeaderValue) -> Result<(&'static str, Json), &'static str> {
    let text = value.to_str().unwrap_or_default().trim();
    if text == "*" {
        return Ok(("ifExists", true.into()));
    }
    let digits = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    let revision = digits.and_then(|digits| digits.parse::<u64>().ok());
    let revision = revision.filter(|revision| *revision > 0);
    let field = revision.map(|revision| ("ifRevision", revision.into()));
    field.ok_or("expected *, or one ETag with its quotes, such as \"42\"")
}

fn if_none_match(value: &HeaderValue) -> Result<(&'static str, Json), &'static str> {
    let is_any = value.as_bytes().trim_ascii() == b"*";
    let field = is_any.then(|| ("ifRevision", 0.into()));
    field.ok_or("a write supports only *, which means that the instance or the key must not exist")
}
