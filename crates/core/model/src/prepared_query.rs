//! Prepared queries, as far as the state machine and the permissions need them.
//!
//! The state stores the definition as text, so that no result of an entry depends on a library for JSON or regular
//! expressions. A query directs traffic, so the rules for `default/NAME` apply to its name, and a template needs a rule
//! for its whole prefix. Choosing an id needs a rule for `default/*`, because an id precedes all names. A query has no
//! token: it runs with the permissions of its caller.

use std::{fmt, str::FromStr};

use ecow::EcoString;

use crate::{
    InvalidValue, LeaseId, NamespaceName, Revision, Rule, ServiceAction, ServiceKey, ServiceName, keys::ConsulSessionId,
};

/// The queries of one token. All tokens together store at most 32 MiB of definitions.
pub const QUERIES_MAX: usize = 4_096;

/// The longest definition in bytes: ten times a usual one. Each execution parses it.
pub const DEFINITION_LEN_MAX: usize = 4 << 10;

/// The longest name that finds a query, as in DNS.
const LOOKUP_LEN_MAX: usize = 253;

/// The id of a query: the halves of a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(pub [u64; 2]);

/// The name of a query or the prefix of a template, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct QueryName {
    text: EcoString,
    is_prefix: bool,
}

/// The content of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryDefinition {
    /// The name.
    pub name: QueryName,
    /// The service in the default namespace, unless a template computes it.
    pub service: Option<ServiceName>,
    json: EcoString,
}

/// A query in the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredQuery {
    /// The id.
    pub id: QueryId,
    /// The content.
    pub definition: QueryDefinition,
    /// The revision of its creation.
    pub create_revision: Revision,
    /// The revision of its last change. No other query has the same.
    pub modify_revision: Revision,
}

fn in_default_namespace(service: ServiceName) -> ServiceKey {
    let namespace = NamespaceName::default();
    ServiceKey { namespace, service }
}

// === impl QueryId ===

impl fmt::Display for QueryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [high, low] = self.0;
        ConsulSessionId::new(high, LeaseId::new(low)).fmt(f)
    }
}

impl FromStr for QueryId {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let uuid = ConsulSessionId::from_str(text).map_err(|error| InvalidValue::new("query id", error.problem()))?;
        Ok(Self([uuid.nonce(), uuid.lease().get()]))
    }
}

// === impl QueryName ===

impl QueryName {
    /// Accepts the names of services other than UUIDs, and the empty prefix.
    pub fn new(text: &str, is_prefix: bool) -> Result<Self, InvalidValue> {
        if !(is_prefix && text.is_empty()) {
            ServiceName::try_from(text).map_err(|error| InvalidValue::new("query name", error.problem()))?;
        }
        if QueryId::from_str(text).is_ok() {
            return Err(InvalidValue::new(
                "query name",
                "it has the form of an id: choose another",
            ));
        }
        let text = text.to_ascii_lowercase().into();
        Ok(Self { text, is_prefix })
    }

    /// A requested name in lower case; none if it is too long to find a query.
    pub fn for_lookup(name: &str) -> Option<String> {
        (name.len() <= LOOKUP_LEN_MAX).then(|| name.to_ascii_lowercase())
    }

    /// The name or the prefix.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it belongs to a template.
    pub fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    /// Whether a rule allows an action on the services with all names that this one matches.
    pub(crate) fn is_allowed_by(&self, rule: &Rule, action: ServiceAction) -> bool {
        let Rule::Service(_, pattern) = rule else {
            return false;
        };
        let is_covered = if self.is_prefix {
            pattern.covers(&NamespaceName::default(), self.as_str())
        } else {
            ServiceName::try_from(self.as_str()).is_ok_and(|name| pattern.matches(&in_default_namespace(name)))
        };
        is_covered && rule.allows(&crate::Permission::AnyService(action))
    }
}

/// The pattern of a rule that covers it.
impl fmt::Display for QueryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = if self.is_prefix { "*" } else { "" };
        write!(f, "{}/{}{star}", NamespaceName::default(), self.text)
    }
}

// === impl QueryDefinition ===

impl QueryDefinition {
    /// Checks the length of the JSON. Only front ends interpret it.
    pub fn new(name: QueryName, service: Option<ServiceName>, json: &str) -> Result<Self, InvalidValue> {
        let len = json.len();
        if len > DEFINITION_LEN_MAX {
            let problem = format!("{len} bytes are over the limit of {DEFINITION_LEN_MAX}: use fewer filters");
            return Err(InvalidValue::new("query", problem));
        }
        let json = json.into();
        Ok(Self { name, service, json })
    }

    /// The query in the JSON of Consul.
    pub fn json(&self) -> &str {
        &self.json
    }

    /// The key of the service, unless a template computes it.
    pub fn service_key(&self) -> Option<ServiceKey> {
        self.service.clone().map(in_default_namespace)
    }
}
