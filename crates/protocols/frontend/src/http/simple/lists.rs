//! Lists of services.

use std::collections::HashSet;

use quorate_model::InvalidValue;
use quorate_proto::{
    convert::InvalidField,
    registry::{Instance, ResolveRequest},
};
use serde_json::{Map, Value as Json, json};

use super::{Answer, SimpleRequest, address, registrations::register_instance, text};
use crate::http::{catalog::InstanceList, error::Failure};

/// The conditions of a query. Each may need as many reads as there are services.
const CONDITIONS_MAX: usize = 64;

/// Registers a service with `name`, `address` and `version`. It stays registered until it is removed, unless `ttlMs` is
/// given.
pub(super) async fn register(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let name = request
        .take_text("name")
        .ok_or_else(|| InvalidField::missing("name", "the name of the service"))?;
    request.fields.insert("service".to_owned(), name.into());
    register_instance(request).await?;
    Ok(Answer::ok(
        &json!({ "status": "success", "message": "Service registered successfully" }),
    ))
}

/// Returns the instances that may be called and meet at least one of the `conditions`. Without conditions, the fields of
/// the request itself are the condition.
pub(super) async fn query(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let conditions = match request.fields.remove("conditions") {
        None => vec![Json::Object(request.fields)],
        Some(Json::Array(conditions)) if conditions.is_empty() => vec![json!({})],
        Some(Json::Array(conditions)) if conditions.len() <= CONDITIONS_MAX => conditions,
        Some(condition @ Json::Object(_)) => vec![condition],
        Some(_) => {
            let problem = InvalidValue::new("list", format!("expected a list of at most {CONDITIONS_MAX} objects"));
            return Err(InvalidField::new("conditions", problem).into());
        }
    };
    let mut queries = Vec::new();
    for (index, condition) in conditions.into_iter().enumerate() {
        queries.push(condition_query(condition).map_err(|error| error.within(&format!("conditions[{index}]")))?);
    }
    let mut found = InstanceList::new(&request.http.rpc).await?;
    let mut known = HashSet::new();
    for query in queries {
        let if_new = |instance: &Instance| {
            let is_new = known.insert((instance.service.clone(), instance.id.clone()));
            is_new.then(|| service_metadata(instance))
        };
        found.add(query, if_new).await?;
    }
    Ok(Answer::of_text(found.finish(r#"{"data":"#, r#","status":"success"}"#)))
}

/// The instances with the name, version and address of a condition.
pub(super) fn condition_query(condition: Json) -> Result<ResolveRequest, InvalidField> {
    let invalid = |field: &str, problem: &str| InvalidField::new(field, InvalidValue::new("condition", problem));
    let Json::Object(mut fields): Json = condition else {
        return Err(invalid("name", "expected an object with a name"));
    };
    let take = |fields: &mut Map<String, Json>, name: &str| fields.remove(name).and_then(text).unwrap_or_default();
    let mut query = ResolveRequest {
        service: take(&mut fields, "name"),
        version: take(&mut fields, "version"),
        ..ResolveRequest::default()
    };
    let host = take(&mut fields, "address");
    let port = take(&mut fields, "port");
    if let Some((name, _)) = fields.iter().next() {
        return Err(invalid(name, "it is not one of name, version, address, port"));
    }
    if !host.is_empty() {
        // An address without a port is a condition as well.
        match address::endpoint(&host, Some(port.as_str()).filter(|port| !port.is_empty())) {
            Ok(endpoint) => (query.address, query.port) = (endpoint.address, endpoint.port),
            Err(error) if !port.is_empty() => return Err(error),
            Err(_) => query.address = host,
        }
    }
    Ok(query)
}

/// An instance as this API shows it.
fn service_metadata(instance: &Instance) -> Json {
    json!({
        "name": instance.service,
        "address": instance.endpoints.first().map(address::text),
        "version": instance.version,
    })
}
