//! Fields of a request from its path and query.

use axum::extract::{RawPathParams, rejection::RawPathParamsRejection};
use quorate_gateway::json_memory;
use quorate_model::InvalidValue;
use quorate_proto::{convert::InvalidField, status::Reason};
use serde_json::{Map, Value as Json};

use super::{error::Failure, json::insert_text};

/// The path segment that stands for a query parameter.
const PLACEHOLDER: &str = "_";

/// The depth of nested fields. The contract has no deeper ones, and each level needs memory.
const DEPTH_MAX: usize = 8;

/// The approximate memory of the fields of a query. Each dot may begin an object.
pub(super) fn query_memory(query: Option<&str>) -> usize {
    let parameters = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let memory = parameters.map(|(name, value)| {
        let objects = name.matches('.').count().min(DEPTH_MAX);
        name.len() + value.len() + objects * json_memory(br#"{"":0}"#) + json_memory(br#","":0"#)
    });
    memory.sum()
}

/// Adds the parameters of a query. Dots separate the names of nested fields.
pub(super) fn add_query(fields: &mut Map<String, Json>, query: Option<&str>) -> Result<(), Failure> {
    for (name, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
        if name.matches('.').count() >= DEPTH_MAX {
            let start: String = name.chars().take(32).collect();
            let problem = InvalidValue::new("name", format!("no parameter has {DEPTH_MAX} dots"));
            return Err(InvalidField::new(start, problem).into());
        }
        if name == "all" {
            let include = match &*value {
                "" | "true" => "all",
                "false" => "available",
                _ => {
                    let problem = InvalidValue::new("value", format!("{value:?} is not true or false"));
                    return Err(InvalidField::new("all", problem).into());
                }
            };
            insert_text(fields, "include", include.to_owned())?;
        } else if !name.is_empty() {
            insert_text(fields, &name, value.into_owned())?;
        }
    }
    Ok(())
}

/// Rejects a request without a field, which may be in the message `nested` instead.
pub(super) fn require(
    fields: &Map<String, Json>,
    name: &'static str,
    nested: Option<&str>,
) -> Result<(), InvalidField> {
    let is_given = |fields: &Map<String, Json>| fields.get(name).is_some_and(|value| !value.is_null());
    let inner = nested.and_then(|nested| fields.get(nested)?.as_object());
    if is_given(fields) || inner.is_some_and(is_given) {
        return Ok(());
    }
    Err(InvalidField::missing(name, "a value, because it has no default"))
}

/// Adds the parameters of a path. A field may be given in the query or in the body instead, with `_` in the path.
pub(super) fn add_path(
    fields: &mut Map<String, Json>,
    parameters: Result<RawPathParams, RawPathParamsRejection>,
) -> Result<(), Failure> {
    let parameters = parameters.map_err(|error| Failure::new(Reason::InvalidArgument, error.to_string()))?;
    for (name, value) in &parameters {
        if fields.get(name).is_some_and(Json::is_null) {
            fields.remove(name);
        }
        let problem = match fields.get(name) {
            Some(_) if value == PLACEHOLDER => continue,
            Some(Json::String(given)) if given == value => continue,
            Some(Json::Number(given)) if given.to_string() == value => continue,
            Some(given) => format!("it is {value} in the path, and {given} in the query or the body"),
            None if matches!(value, "." | "..") => {
                format!("programs remove {value} from paths: write {PLACEHOLDER} there, and ?{name}={value}")
            }
            None if value == PLACEHOLDER => format!("{PLACEHOLDER} stands for a parameter: add ?{name}="),
            None => {
                fields.insert(name.to_owned(), value.into());
                continue;
            }
        };
        return Err(InvalidField::new(name, InvalidValue::new("path", problem)).into());
    }
    Ok(())
}
