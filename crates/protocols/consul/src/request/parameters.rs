//! The parameters of a request's query.

use std::time::Duration;

use quorate_model::{Consistency, MaxStaleness, Revision};
use serde_json::Value as Json;

use super::{
    duration,
    filter::{self, Filter},
};
use crate::{
    mapping::entities::{Node, Service},
    refusal::Refusal,
};

/// How long a request waits for a change by default, and at most.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Parameters of a request: enough for all tags of an instance and all metadata of its node.
const PARAMETERS_MAX: usize = 256;

/// The parameters. Of most flags, only the presence counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

/// How a read is answered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadOptions {
    /// The index of the last response to the client. Zero if it does not wait.
    pub(crate) after: Revision,
    pub(crate) wait: Duration,
    pub(crate) mode: ReadMode,
    pub(crate) is_cached: bool,
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// Consul reads at its leader, so clients expect to see all earlier writes.
    Default,
    Consistent,
    Stale,
    /// At most as stale as this.
    Bounded(Duration),
}

// === impl Parameters ===

impl Parameters {
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, Refusal> {
        let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
        if pairs.count() > PARAMETERS_MAX {
            return Err(Refusal::bad_request(format!(
                "A request has at most {PARAMETERS_MAX} parameters"
            )));
        }
        Ok(Self(pairs.into_owned().collect()))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The first value, which may be empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(other, _)| other == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Removes a parameter that the route ignores.
    pub(crate) fn without(mut self, name: &str) -> Self {
        self.0.retain(|(other, _)| other != name);
        self
    }

    /// Refuses a request with more than one of these parameters.
    pub(crate) fn check_exclusive(&self, names: &[&str]) -> Result<(), Refusal> {
        if names.iter().filter(|name| self.has(name)).count() < 2 {
            return Ok(());
        }
        let mut pairs: Vec<_> = self.0.iter().filter(|(name, _)| name != "token").collect();
        pairs.sort_by_key(|(name, _)| name);
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs)
            .finish();
        Err(Refusal::bad_request(format!("Conflicting flags: {query}")))
    }

    /// The value of a boolean. An empty one is true.
    pub(crate) fn boolean(&self, name: &str) -> Result<bool, Refusal> {
        match self.get(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => {
                filter::boolean(value).ok_or_else(|| Refusal::bad_request(format!("Invalid value for ?{name}")))
            }
        }
    }

    pub(crate) fn read_options(&self) -> Result<ReadOptions, Refusal> {
        let duration = |text: &str| duration::parse(text).ok_or_else(|| Refusal::bad_request("Invalid wait time"));
        let wait = self
            .get("wait")
            .filter(|text| !text.is_empty())
            .map(duration)
            .transpose()?;
        let index = self.get("index").filter(|text| !text.is_empty()).map(str::parse);
        let index = index.transpose().map_err(|_| Refusal::bad_request("Invalid index"))?;
        Ok(ReadOptions {
            after: Revision::new(index.unwrap_or(0)),
            wait: wait
                .filter(|wait| !wait.is_zero())
                .unwrap_or(WAIT_DEFAULT)
                .min(WAIT_MAX),
            mode: self.read_mode()?,
            is_cached: self.has("cached"),
        })
    }

    fn read_mode(&self) -> Result<ReadMode, Refusal> {
        let stale = ["stale", "cached"].into_iter().find(|name| self.has(name));
        let bound = self.get("max_stale").filter(|text| !text.is_empty()).map(|text| {
            duration::parse(text).ok_or_else(|| Refusal::bad_request(format!("Invalid max_stale value {text:?}")))
        });
        match (self.has("consistent"), stale, bound.transpose()?) {
            (true, Some(name), _) => Err(Refusal::bad_request(format!(
                "Cannot specify ?{name} with ?consistent, conflicting semantics."
            ))),
            (true, None, _) => Ok(ReadMode::Consistent),
            (false, _, Some(bound)) if !bound.is_zero() => Ok(ReadMode::Bounded(bound)),
            (false, Some(_), _) => Ok(ReadMode::Stale),
            (false, None, _) => Ok(ReadMode::Default),
        }
    }

    /// The parameters that may affect the body of a response.
    pub(crate) fn selection(&self) -> Vec<&(String, String)> {
        self.0
            .iter()
            .filter(|(name, _)| !["index", "wait", "token"].contains(&name.as_str()))
            .collect()
    }

    /// The reason of the maintenance that the client requests; none to end it.
    pub(crate) fn maintenance(&self) -> Result<Option<String>, Refusal> {
        let enable = self
            .get("enable")
            .ok_or_else(|| Refusal::bad_request("Missing value for enable"))?;
        let begins = filter::boolean(enable);
        let begins = begins.ok_or_else(|| Refusal::bad_request(format!("Invalid value for enable: {enable:?}")))?;
        Ok(begins.then(|| self.get("reason").unwrap_or_default().to_owned()))
    }

    /// Refuses requests for other namespaces and partitions.
    pub(crate) fn check_namespace(&self) -> Result<(), Refusal> {
        for name in ["ns", "partition", "sameness-group"] {
            if self
                .get(name)
                .is_some_and(|value| !["", "default", "*"].contains(&value))
            {
                return Err(Refusal::unsupported(&format!("the parameter {name}")));
            }
        }
        Ok(())
    }

    pub(crate) fn peer(&self) -> Option<&str> {
        self.get("peer").filter(|name| !name.is_empty())
    }

    /// The requested datacenter, unless it is `own`.
    pub(crate) fn other_datacenter(&self, own: &str) -> Option<&str> {
        (self.get("dc")).filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case(own))
    }

    /// The filter for objects of this shape.
    pub(crate) fn filter(&self, shape: &Json) -> Result<Filter, Refusal> {
        let filter = self.get("filter").filter(|filter| !filter.trim().is_empty());
        let filter = Filter::parse(filter, shape);
        filter.map_err(|problem| Refusal::internal(format!("Failed to create boolean expression evaluator: {problem}")))
    }

    /// Whether [`Self::accepts_node`] may be false.
    pub(crate) fn selects_nodes(&self) -> bool {
        self.has("node-meta")
    }

    /// Whether a node has all required metadata.
    pub(crate) fn accepts_node(&self, node: &Node) -> bool {
        self.all("node-meta").all(|required| {
            let (key, value) = required.split_once(':').unwrap_or((required, ""));
            let found = node.meta.as_ref().and_then(|meta| meta.get(key));
            found.is_some_and(|found| found == value)
        })
    }

    /// Whether a service has all required tags, and its node all required metadata.
    pub(crate) fn accepts_service(&self, service: &Service) -> bool {
        let has_tag = |tag: &str| service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        self.accepts_node(&service.node) && self.all("tag").all(has_tag)
    }
}

// === impl ReadMode ===

impl From<ReadMode> for Consistency {
    fn from(mode: ReadMode) -> Self {
        match mode {
            ReadMode::Default | ReadMode::Consistent => Self::Linearizable,
            ReadMode::Stale => Self::Stale,
            ReadMode::Bounded(bound) => Self::Bounded {
                max_staleness: MaxStaleness::from_ms(duration::ms(bound).max(1)).expect("it is not zero"),
            },
        }
    }
}
