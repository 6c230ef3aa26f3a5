//! The JSON of a query. Names of fields ignore case, and an option with a zero value counts as absent.

use quorate_model::prepared_query::DEFINITION_LEN_MAX;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{Query, QueryError};

/// The longest input, with room for indentation and zero values.
const INPUT_LEN_MAX: usize = 4 * DEFINITION_LEN_MAX;

/// The only type of templates.
const PREFIX_MATCH: &str = "name_prefix_match";

/// The fields of an object that have not been read yet.
struct Object {
    /// The names of the enclosing fields, each followed by a dot.
    path: String,
    fields: Map<String, Json>,
}

pub(super) fn decode(bytes: &[u8]) -> Result<Query, QueryError> {
    let len = bytes.len();
    if len > INPUT_LEN_MAX {
        let problem = format!("{len} bytes are over the limit of {DEFINITION_LEN_MAX}: use fewer filters");
        return Err(QueryError::Invalid(problem));
    }
    let mut root = Object {
        path: String::new(),
        fields: serde_json::from_slice(bytes).map_err(|error| QueryError::Malformed(error.to_string()))?,
    };
    for ignored in ["ID", "CreateIndex", "ModifyIndex", "RaftIndex"] {
        root.take::<Json>(ignored)?;
    }
    let mut template = root.object("Template")?;
    let mut dns = root.object("DNS")?;
    let mut service = root.object("Service")?;
    let mut failover = service.object("Failover")?;
    let kind: String = template.take("Type")?;
    if !kind.is_empty() && kind != PREFIX_MATCH {
        return Err(QueryError::Invalid(format!("Template.Type must be {PREFIX_MATCH}")));
    }
    for scope in ["Namespace", "Partition"] {
        if !matches!(service.take::<String>(scope)?.as_str(), "" | "default") {
            return Err(QueryError::Unsupported(format!("Service.{scope}")));
        }
    }
    let query = Query {
        name: root.take("Name")?,
        is_template: !kind.is_empty(),
        regexp: template.take("Regexp")?,
        removes_empty_tags: template.take("RemoveEmptyTags")?,
        service: service.take("Service")?,
        datacenters: failover.take("Datacenters")?,
        nearest_count: failover.take("NearestN")?,
        near: service.take("Near")?,
        only_passing: service.take("OnlyPassing")?,
        tags: service.take("Tags")?,
        node_meta: service.take("NodeMeta")?,
        service_meta: service.take("ServiceMeta")?,
        ttl: dns.take("TTL")?,
    };
    [root, template, dns, service, failover]
        .iter()
        .try_for_each(Object::finish)?;
    Ok(query)
}

fn is_zero(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(is_set) => !is_set,
        Json::Number(number) => number.as_u64() == Some(0),
        Json::String(text) => text.is_empty(),
        Json::Array(elements) => elements.is_empty(),
        Json::Object(fields) => fields.is_empty(),
    }
}

fn null_if_empty(value: Json) -> Json {
    if is_zero(&value) { Json::Null } else { value }
}

// === impl Object ===

impl Object {
    fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, QueryError> {
        let key = self.fields.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned();
        match key.and_then(|key| self.fields.remove(&key)) {
            None | Some(Json::Null) => Ok(T::default()),
            Some(value) => serde_json::from_value(value)
                .map_err(|error| QueryError::Malformed(format!("{}{name}: {error}", self.path))),
        }
    }

    fn object(&mut self, name: &str) -> Result<Self, QueryError> {
        Ok(Self {
            path: format!("{}{name}.", self.path),
            fields: self.take(name)?,
        })
    }

    /// Refuses the first remaining field that is set.
    fn finish(&self) -> Result<(), QueryError> {
        match self.fields.iter().find(|(_, value)| !is_zero(value)) {
            Some((name, _)) => {
                let name: String = name.escape_debug().take(64).collect();
                Err(QueryError::Unsupported(format!("{}{name}", self.path)))
            }
            None => Ok(()),
        }
    }
}

// === impl Query ===

impl Query {
    /// The query as Consul returns it, without its id and its indexes.
    pub fn to_json(&self) -> Json {
        let kind = if self.is_template { PREFIX_MATCH } else { "" };
        json!({
            "Name": self.name,
            "Session": "",
            "Token": "",
            "Template": {"Type": kind, "Regexp": self.regexp, "RemoveEmptyTags": self.removes_empty_tags},
            "Service": {
                "Service": self.service,
                "Failover": {"NearestN": self.nearest_count, "Datacenters": null_if_empty(json!(self.datacenters))},
                "OnlyPassing": self.only_passing,
                "IgnoreCheckIDs": null,
                "Near": self.near,
                "Tags": null_if_empty(json!(self.tags)),
                "NodeMeta": null_if_empty(json!(self.node_meta)),
                "ServiceMeta": null_if_empty(json!(self.service_meta)),
                "Connect": false,
            },
            "DNS": {"TTL": self.ttl},
        })
    }
}
