//! The callers of services, and the time for which the members have observed them.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::MemberId;
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};

use super::{ClusterResponse, ResponsePage};
use crate::client::Paged;

/// The clients that have looked services up. A lookup does not prove a call, and a client can keep calling an address
/// without another lookup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Callers {
    /// The callers of single services, ordered by service and name.
    pub callers: Vec<Caller>,
    /// The clients that read many services at once. Their lookups do not show which services they use.
    pub readers: Vec<Caller>,
    /// The time for which each member has complete records, ordered by id.
    pub members: Vec<MemberObservation>,
}

/// The lookups of one service by one caller, from one address, over one API.
///
/// Callers choose their client ids, so `name` may contain control characters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The namespace of the service.
    pub namespace: String,
    /// The service. For a reader, the prefix of the names that it reads; empty for the whole namespace.
    pub service: String,
    /// The name of the caller.
    pub name: String,
    /// The source of the name.
    pub name_source: NameSource,
    /// The API: `grpc`, `http`, `dns`, `consul`, `eureka` or `xds`.
    pub api: String,
    /// The version filter; empty without a filter, and `?` if the address has used too many names and filters.
    pub version: String,
    /// The IP address; empty if it is not known.
    pub address: String,
    /// The number of lookups.
    pub lookups: u64,
    /// The time since the last lookup, or since the end of the last watch. Zero while the caller is watching.
    pub idle: Duration,
    /// The time of the last lookup in milliseconds since the Unix epoch, by the clock of the responding member.
    pub last_lookup_at_ms: u64,
    /// Whether the caller has an open watch, xDS subscription or blocking query.
    pub watching: bool,
    /// Whether the service has no instances. False for a reader.
    pub service_missing: bool,
}

/// The source of the name of a caller. Members use the first source that has a name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NameSource {
    /// The description of its token.
    Token,
    /// Its [client id](crate::Builder::client_id).
    Client,
    /// The only service that is registered at its address.
    Service,
    /// Its address.
    Address,
    /// A source that a later release has added.
    #[default]
    Unknown,
}

/// The records of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberObservation {
    /// The member.
    pub id: MemberId,
    /// The time that its records cover.
    pub observation: Observation,
}

/// The time that the records of a member cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// The records are complete since the member started, or since it dropped a record.
    Since {
        /// The length of that time.
        observed: Duration,
        /// Its beginning in milliseconds since the Unix epoch, by the clock of the responding member.
        since_ms: u64,
        /// Whether the member has dropped records.
        dropped: bool,
    },
    /// The member did not respond, so its callers are missing.
    Silent,
}

/// An edge in the graph of services: all lookups of a service by the callers with one name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallerEdge {
    /// The name of the callers.
    pub caller: String,
    /// The service.
    pub service: String,
    /// The number of lookups.
    pub lookups: u64,
    /// Whether one of the callers is watching.
    pub watching: bool,
}

// === impl Callers ===

impl Callers {
    pub(crate) fn sort(&mut self) {
        for list in [&mut self.callers, &mut self.readers] {
            list.sort_by(|one, other| one.key().cmp(&other.key()));
        }
    }

    /// Returns the time for which the list is complete: the shortest time of all members. Absent if the records of a
    /// member are missing.
    pub fn observed(&self) -> Option<Duration> {
        // `None` is less than any time.
        self.members.iter().map(|member| member.observation.time()).min()?
    }

    /// Removes the callers and readers with this name, such as a monitoring system.
    pub fn ignore(&mut self, name: &str) {
        self.callers.retain(|caller| caller.name != name);
        self.readers.retain(|reader| reader.name != name);
    }

    /// Returns the graph of services, ordered by caller and service. Readers are not part of it.
    pub fn edges(&self) -> Vec<CallerEdge> {
        let mut totals = BTreeMap::<_, (u64, bool)>::new();
        for caller in &self.callers {
            let (lookups, watching) = totals.entry((&caller.name, &caller.service)).or_default();
            *lookups = lookups.saturating_add(caller.lookups);
            *watching |= caller.watching;
        }
        let edges = totals.into_iter();
        edges
            .map(|((caller, service), (lookups, watching))| CallerEdge {
                caller: caller.clone(),
                service: service.clone(),
                lookups,
                watching,
            })
            .collect()
    }

    /// Returns the graph in the DOT language of Graphviz, without a final line break. Readers are comments.
    pub fn to_dot(&self) -> String {
        let mut readers: Vec<&str> = self.readers.iter().map(|reader| reader.name.as_str()).collect();
        readers.sort_unstable();
        readers.dedup();
        let mut lines = vec!["digraph callers {".to_owned()];
        let edge = |edge: &CallerEdge| format!("  {} -> {};", dot_id(&edge.caller), dot_id(&edge.service));
        lines.extend(self.edges().iter().map(edge));
        let comment = |name| format!("  // {} reads many services", dot_id(name));
        lines.extend(readers.into_iter().map(comment));
        lines.push("}".to_owned());
        lines.join("\n")
    }
}

impl Paged for Callers {
    fn append_page(self, next: Self) -> Self {
        // A member may have been silent, dropped records or restarted for any page, so its shortest time counts.
        let mut members = self.members.append_page(next.members);
        members.sort_by_key(|member| (member.id, member.observation.time()));
        members.dedup_by_key(|member| member.id);
        Self {
            callers: self.callers.append_page(next.callers),
            readers: self.readers.append_page(next.readers),
            members,
        }
    }
}

/// Quotes a name. Escapes keep it on one line, and keep Graphviz from expanding sequences such as `\N`.
fn dot_id(name: &str) -> String {
    let mut id = String::from('"');
    for c in name.chars() {
        match c {
            '"' | '\\' => id.extend(['\\', c]),
            _ if c.is_control() => id.extend(['\\'].into_iter().chain(c.escape_unicode())),
            _ => id.push(c),
        }
    }
    id.push('"');
    id
}

// === impl Caller ===

impl Caller {
    fn key(&self) -> impl Ord + '_ {
        let name = (&self.name, self.name_source);
        (&self.service, name, &self.api, &self.version, &self.address)
    }
}

// === impl NameSource ===

impl NameSource {
    /// Returns the name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Client => "client",
            Self::Service => "service",
            Self::Address => "address",
            Self::Unknown => "unknown",
        }
    }
}

// === impl MemberObservation ===

impl MemberObservation {
    /// Creates the entry of a member.
    pub const fn new(id: MemberId, observation: Observation) -> Self {
        Self { id, observation }
    }
}

// === impl Observation ===

impl Observation {
    /// Returns the time for which the records are complete; absent without records.
    pub const fn time(self) -> Option<Duration> {
        match self {
            Self::Since { observed, .. } => Some(observed),
            Self::Silent => None,
        }
    }
}

// === Messages ===

impl TryFrom<pb::ListCallersResponse> for ClusterResponse<ResponsePage<Callers>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListCallersResponse) -> Result<Self, InvalidField> {
        let items = Callers {
            callers: message.callers.into_iter().map(caller).collect(),
            readers: message.readers.into_iter().map(caller).collect(),
            members: message.members.into_iter().map(member).collect::<Result<_, _>>()?,
        };
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

fn member(message: pb::MemberObservation) -> Result<MemberObservation, InvalidField> {
    let observation = match message.observed_ms.zip(message.since_ms) {
        Some((observed_ms, since_ms)) => Observation::Since {
            observed: Duration::from_millis(observed_ms),
            since_ms,
            dropped: message.dropped,
        },
        None => Observation::Silent,
    };
    let id = message.member_id.try_into().field("members.member_id")?;
    Ok(MemberObservation { id, observation })
}

fn caller(message: pb::Caller) -> Caller {
    Caller {
        name_source: match message.name_source() {
            pb::NameSource::Token => NameSource::Token,
            pb::NameSource::Client => NameSource::Client,
            pb::NameSource::Service => NameSource::Service,
            pb::NameSource::Address => NameSource::Address,
            pb::NameSource::Unspecified => NameSource::Unknown,
        },
        namespace: message.namespace,
        service: message.service,
        name: message.name,
        api: message.api,
        version: message.version,
        address: message.address,
        lookups: message.lookups,
        idle: Duration::from_millis(message.idle_ms),
        last_lookup_at_ms: message.last_lookup_at_ms,
        watching: message.watching,
        service_missing: message.service_missing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, api: &str, lookups: u64, idle_s: u64) -> Caller {
        Caller {
            service: "payments".to_owned(),
            name: name.to_owned(),
            api: api.to_owned(),
            lookups,
            idle: Duration::from_secs(idle_s),
            last_lookup_at_ms: 100 - idle_s,
            watching: idle_s == 0,
            ..Caller::default()
        }
    }

    fn page(callers: Vec<Caller>, observed_s: [Option<u64>; 2]) -> Callers {
        let members = (1..).zip(observed_s).map(|(member_id, seconds)| pb::MemberObservation {
            member_id,
            observed_ms: seconds.map(|seconds| seconds * 1_000),
            since_ms: seconds,
            ..pb::MemberObservation::default()
        });
        Callers {
            callers,
            readers: vec![record("prometheus", "http", 1, 5)],
            members: members.map(|message| member(message).unwrap()).collect(),
        }
    }

    #[test]
    fn edge_adds_up_the_callers_with_one_name_that_are_not_ignored() {
        let records = [("cart", "dns", 1, 7), ("cart", "grpc", 7, 0), ("shop", "http", 1, 9)];
        let records = records.map(|(name, api, lookups, idle)| record(name, api, lookups, idle));
        let mut callers = page(records.into(), [None; 2]);
        callers.ignore("shop");
        callers.ignore("prometheus");
        let [edge] = &callers.edges()[..] else {
            panic!("{callers:?}");
        };
        assert_eq!((edge.caller.as_str(), edge.lookups, edge.watching), ("cart", 8, true));
        assert_eq!(callers.readers, []);
    }

    #[test]
    fn observed_time_is_the_shortest_of_all_pages_and_unknown_if_a_page_lacks_a_member() {
        let complete = || page(vec![], [Some(60), Some(90)]);
        let restarted = complete().append_page(page(vec![], [Some(61), Some(20)]));
        assert_eq!(restarted.observed(), Some(Duration::from_secs(20)));
        let silent = page(vec![], [None, Some(89)]).append_page(complete());
        assert_eq!((silent.observed(), silent.members.len()), (None, 2));
    }

    #[test]
    fn names_cannot_add_statements_to_the_graph() {
        let callers = page(vec![record("a\" -> \"b\n\\", "grpc", 1, 1)], [None; 2]);
        let expected = r#"digraph callers {
  "a\" -> \"b\\u{a}\\" -> "payments";
  // "prometheus" reads many services
}"#;
        assert_eq!(callers.to_dot(), expected);
    }
}
