//! Prepared queries: their JSON, their templates, and the instances that they select.

mod go_syntax;
mod json;
mod select;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_model::{
    FeatureLevel, InvalidValue, ServiceKey,
    prepared_query::{QueryDefinition, QueryName, StoredQuery},
};

use crate::{attributes::SERVICES, discovery::MEMBERS_SERVICE, duration, names};

pub use select::Selected;
pub use template::CompiledTemplate;

/// The entries of each list and map in a query. An execution compares them with each instance.
const ENTRIES_MAX: usize = 64;

/// The longest TTL in seconds (RFC 2181, section 8).
const TTL_MAX: u32 = u32::MAX >> 1;

/// The level from which all members can execute queries with `Near` or `NearestN`.
const NEARNESS: FeatureLevel = FeatureLevel::new(5);

/// A valid query or template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    name: String,
    is_template: bool,
    regexp: String,
    removes_empty_tags: bool,
    service: String,
    datacenters: Vec<String>,
    /// The number of further origins for a failover.
    nearest_count: usize,
    near: String,
    only_passing: bool,
    tags: Vec<String>,
    node_meta: BTreeMap<String, String>,
    service_meta: BTreeMap<String, String>,
    ttl: String,
}

/// The reason why a query is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// It is not JSON of the right shape.
    #[error("Request decode failed: {0}")]
    Malformed(String),
    /// A value is wrong, or over a limit.
    #[error("Invalid prepared query: {0}")]
    Invalid(String),
    /// It sets this option, such as `Service.Connect`.
    #[error("Quorate does not support {option} in prepared queries: {advice}", option = .0, advice = advice(.0))]
    Unsupported(String),
}

/// Parses and validates the JSON of a query. Ignores its id and its indexes.
pub fn parse(json: &[u8]) -> Result<Query, QueryError> {
    let query = json::decode(json)?;
    query.validate()?;
    Ok(query)
}

/// Whether [`Query::resolve`] compiles a regular expression, which can take milliseconds and so needs a worker.
pub fn has_regexp(stored: &StoredQuery) -> bool {
    stored.definition.name.is_prefix() && Query::of(stored).is_ok_and(|query| !query.regexp.is_empty())
}

fn advice(option: &str) -> &'static str {
    match option {
        "Token" => "remove it, and let the tokens of the callers read the service",
        "Session" => "remove it, and delete the query when it is no longer needed",
        "Service.Failover.Targets" => "list the origins in Service.Failover.Datacenters",
        _ => "remove it",
    }
}

// === impl Query ===

impl Query {
    /// A stored query. Does not validate it again.
    pub fn of(stored: &StoredQuery) -> Result<Self, QueryError> {
        json::decode(stored.definition.json().as_bytes())
    }

    /// The query to execute for the name or the id by which `stored` was found.
    pub fn resolve(stored: &StoredQuery, name: &str) -> Result<Self, QueryError> {
        if stored.definition.name.is_prefix() {
            template::check_name(stored.id, name)?;
        }
        Self::of(stored)?.render(name)
    }

    /// The name, or the prefix of a template.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it answers all names with its prefix.
    pub fn is_template(&self) -> bool {
        self.is_template
    }

    /// The name of the service. That of a template may contain variables.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// The key of the service, if a service can have its name.
    pub fn service_key(&self) -> Option<ServiceKey> {
        let namespace = SERVICES.clone();
        let service = names::encode(&self.service, false).parse().ok()?;
        Some(ServiceKey { namespace, service })
    }

    /// The tags that an instance must have.
    pub fn required_tags(&self) -> impl Iterator<Item = &String> {
        self.tags.iter().filter(|tag| !tag.starts_with('!'))
    }

    /// The datacenters for a failover, in order.
    pub fn datacenters(&self) -> &[String] {
        &self.datacenters
    }

    /// Whether it also fails over to origins that it does not list.
    pub fn has_nearest(&self) -> bool {
        self.nearest_count > 0
    }

    /// The node whose instances come first, or `_agent`.
    pub fn near(&self) -> Option<&str> {
        Some(self.near.as_str()).filter(|near| !near.is_empty())
    }

    /// The feature level that a cluster needs to store it.
    pub fn required_level(&self) -> FeatureLevel {
        if self.has_nearest() || self.near().is_some() {
            NEARNESS
        } else {
            FeatureLevel::SERVED
        }
    }

    /// Whether it has a filter on the metadata of nodes, which only external nodes and those of copies have.
    pub fn selects_nodes(&self) -> bool {
        !self.node_meta.is_empty()
    }

    /// Whether it selects the members, as the servers of Consul.
    pub fn selects_members(&self) -> bool {
        self.service.eq_ignore_ascii_case(MEMBERS_SERVICE)
            && self.required_tags().next().is_none()
            && self.service_meta.is_empty()
            && self.node_meta.is_empty()
    }

    /// The TTL of its DNS records as it was written; empty for the default.
    pub fn ttl(&self) -> &str {
        &self.ttl
    }

    /// The same in seconds.
    pub fn ttl_seconds(&self) -> Option<u32> {
        let seconds = duration::parse(&self.ttl)?.as_secs();
        Some(u32::try_from(seconds).unwrap_or(TTL_MAX).min(TTL_MAX))
    }

    /// The canonical JSON: equal queries have equal texts.
    pub fn definition(&self) -> String {
        self.to_json().to_string()
    }

    /// The form in which the state stores it.
    pub fn to_stored(&self) -> Result<QueryDefinition, QueryError> {
        let is_constant = !(self.is_template && self.service.contains("${"));
        let service = is_constant.then(|| names::encode(&self.service, false).parse());
        let name = QueryName::new(&self.name, self.is_template)?;
        Ok(QueryDefinition::new(name, service.transpose()?, &self.definition())?)
    }

    fn validate(&self) -> Result<(), QueryError> {
        let invalid = |problem: &str| Err(QueryError::Invalid(problem.to_owned()));
        if self.service.is_empty() {
            return invalid("Must provide a Service name to query");
        }
        if self.name.is_empty() && !self.is_template {
            return invalid("Name is missing, which only a template may omit");
        }
        if !self.ttl.is_empty() && (self.ttl.starts_with('-') || self.ttl_seconds().is_none()) {
            return invalid("DNS.TTL must be a duration such as 10s");
        }
        for (field, len) in [
            ("Tags", self.tags.len()),
            ("NodeMeta", self.node_meta.len()),
            ("ServiceMeta", self.service_meta.len()),
            ("Failover.Datacenters", self.datacenters.len()),
        ] {
            if len > ENTRIES_MAX {
                return invalid(&format!("Service.{field} has {len} entries: use at most {ENTRIES_MAX}"));
            }
        }
        self.to_stored()?;
        self.clone().render(&self.name).map(drop)
    }
}

// === impl QueryError ===

impl From<InvalidValue> for QueryError {
    fn from(error: InvalidValue) -> Self {
        Self::Invalid(error.to_string())
    }
}
