//! The output of `callers`.

use quorate_client::{Caller, CallerEdge, Callers, ClusterResponse, MemberObservation, Observation};
use serde::Serialize;

use super::{
    format::{cell, count_text, duration_text, milliseconds, time_text},
    header::HeaderView,
    member_label,
    table::{Column, table},
    view::{Detail, View},
};
use crate::args::CallersArgs;

/// The callers that all members have recorded.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CallersView {
    header: HeaderView,
    callers: Vec<CallerView>,
    readers: Vec<CallerView>,
    edges: Vec<EdgeView>,
    /// The time for which the lists are complete; absent if the records of a member are missing.
    observed_ms: Option<u64>,
    since_ms: Option<u64>,
    members: Vec<ObservationView>,
    #[serde(skip)]
    has_one_service: bool,
    /// Whether options may have hidden lookups.
    #[serde(skip)]
    is_filtered: bool,
    #[serde(skip)]
    period: String,
}

/// The graph in the DOT language.
#[derive(Debug, Serialize)]
pub(crate) struct GraphView(String);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CallerView {
    namespace: String,
    service: String,
    name: String,
    name_source: &'static str,
    api: String,
    version: String,
    address: String,
    lookups: u64,
    idle_ms: u64,
    last_lookup_at_ms: u64,
    watching: bool,
    service_missing: bool,
}

#[derive(Debug, Serialize)]
struct EdgeView {
    caller: String,
    service: String,
    lookups: u64,
    watching: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ObservationView {
    member_id: u64,
    state: &'static str,
    observed_ms: Option<u64>,
    since_ms: Option<u64>,
    dropped: bool,
}

/// The list of one service omits the first column.
const CALLER_COLUMNS: &[Column<CallerView>] = &[
    Column::new("SERVICE", |caller| {
        let note = if caller.service_missing { " (missing)" } else { "" };
        format!("{}{note}", cell(&caller.service))
    }),
    Column::new("CALLER", |caller| cell(&caller.name)),
    Column::wide("NAMED BY", |caller| caller.name_source.to_owned()),
    Column::new("API", |caller| cell(&caller.api)),
    Column::new("VERSION", |caller| cell(&caller.version)),
    Column::new("ADDRESS", |caller| cell(&caller.address)),
    Column::new("LOOKUPS", |caller| caller.lookups.to_string()),
    Column::new("LAST LOOKUP", CallerView::last_lookup),
];

const READER_COLUMNS: &[Column<CallerView>] = &[
    Column::new("READER", |reader| cell(&reader.name)),
    Column::wide("NAMED BY", |reader| reader.name_source.to_owned()),
    Column::new("READS", |reader| cell(&format!("{}*", reader.service))),
    Column::new("API", |reader| cell(&reader.api)),
    Column::new("ADDRESS", |reader| cell(&reader.address)),
    Column::new("LOOKUPS", |reader| reader.lookups.to_string()),
    Column::new("LAST LOOKUP", CallerView::last_lookup),
];

// === impl CallersView ===

impl CallersView {
    pub(crate) fn new(response: &ClusterResponse<Callers>, args: &CallersArgs) -> Self {
        let all = &response.value;
        let members: Vec<_> = all.members.iter().map(ObservationView::from).collect();
        let shortest = members.iter().min_by_key(|member| member.observed_ms);
        Self {
            header: (&response.header).into(),
            callers: all.callers.iter().map(CallerView::from).collect(),
            readers: all.readers.iter().map(CallerView::from).collect(),
            edges: all.edges().into_iter().map(EdgeView::from).collect(),
            observed_ms: shortest.and_then(|member| member.observed_ms),
            since_ms: shortest.and_then(|member| member.since_ms),
            members,
            has_one_service: args.service.is_some(),
            is_filtered: args.version.is_some() || !args.ignore.is_empty(),
            period: period(all),
        }
    }

    fn summary(&self) -> String {
        let callers = count_text(self.callers.len() as u64, "caller");
        let found = match (self.callers.len(), self.readers.len()) {
            (0, 0) if self.observed_ms.is_none() => "no lookups on the other members".to_owned(),
            (0, 0) if self.is_filtered => "no matching lookups".to_owned(),
            (0, 0) => "no lookups".to_owned(),
            (_, 0) => callers,
            (_, readers) => format!(
                "{callers} and {} of many services",
                count_text(readers as u64, "reader")
            ),
        };
        // A list can contain earlier lookups, which other members have recorded.
        let separator = match self.observed_ms {
            None => "; ",
            Some(_) if self.callers.is_empty() && self.readers.is_empty() => " ",
            Some(_) => "; the list is complete ",
        };
        format!("{found}{separator}{}", self.period)
    }
}

impl View for CallersView {
    fn text(&self, detail: Detail) -> String {
        let columns = &CALLER_COLUMNS[usize::from(self.has_one_service)..];
        let mut parts = vec![table(columns, &self.callers, detail)];
        if !self.readers.is_empty() {
            parts.push(table(READER_COLUMNS, &self.readers, detail));
        }
        parts.push(self.summary());
        parts.join("\n\n")
    }
}

/// States since when the records are complete, and names the members that limit that time.
fn period(callers: &Callers) -> String {
    let label = |member: &MemberObservation| member_label(member.id.get());
    let shortest = callers.members.iter().min_by_key(|member| member.observation.time());
    if let Some(member) = shortest
        && let Observation::Since {
            observed,
            since_ms,
            dropped,
        } = member.observation
    {
        let since = time_text(since_ms);
        let length = duration_text(milliseconds(observed));
        let cause = if dropped { "dropped records" } else { "started" };
        return format!("since {since} ({length}), when member {} {cause}", label(member));
    }
    let missing = callers
        .members
        .iter()
        .filter(|member| member.observation.time().is_none());
    let problems = missing.map(|member| format!("member {} did not respond", label(member)));
    let problems: Vec<_> = problems.collect();
    format!("the time of observation is unknown: {}", problems.join(", "))
}

// === impl GraphView ===

impl From<&Callers> for GraphView {
    fn from(callers: &Callers) -> Self {
        let complete = if callers.observed().is_some() { "complete " } else { "" };
        Self(format!("{}\n// {complete}{}", callers.to_dot(), period(callers)))
    }
}

impl View for GraphView {
    fn text(&self, _detail: Detail) -> String {
        self.0.clone()
    }
}

// === impl CallerView ===

impl CallerView {
    fn last_lookup(&self) -> String {
        if self.watching {
            return "watching".to_owned();
        }
        format!("{} ago", duration_text(self.idle_ms))
    }
}

impl From<&Caller> for CallerView {
    fn from(caller: &Caller) -> Self {
        Self {
            namespace: caller.namespace.clone(),
            service: caller.service.clone(),
            name: caller.name.clone(),
            name_source: caller.name_source.as_str(),
            api: caller.api.clone(),
            version: caller.version.clone(),
            address: caller.address.clone(),
            lookups: caller.lookups,
            idle_ms: milliseconds(caller.idle),
            last_lookup_at_ms: caller.last_lookup_at_ms,
            watching: caller.watching,
            service_missing: caller.service_missing,
        }
    }
}

impl From<CallerEdge> for EdgeView {
    fn from(edge: CallerEdge) -> Self {
        Self {
            caller: edge.caller,
            service: edge.service,
            lookups: edge.lookups,
            watching: edge.watching,
        }
    }
}

impl From<&MemberObservation> for ObservationView {
    fn from(member: &MemberObservation) -> Self {
        let (state, since_ms, dropped) = match member.observation {
            Observation::Since { since_ms, dropped, .. } => ("observing", Some(since_ms), dropped),
            Observation::Silent | _ => ("silent", None, false),
        };
        Self {
            member_id: member.id.get(),
            state,
            observed_ms: member.observation.time().map(milliseconds),
            since_ms,
            dropped,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_client::NameSource;

    use super::*;
    use crate::output::tests::{check, response};

    fn caller(service: &str, name: &str, api: &str, idle_s: u64) -> Caller {
        let mut caller = Caller::default();
        (caller.namespace, caller.service) = ("default".to_owned(), service.to_owned());
        (caller.name, caller.name_source) = (name.to_owned(), NameSource::Client);
        (caller.api, caller.address) = (api.to_owned(), "10.0.0.7".to_owned());
        (caller.lookups, caller.watching) = (12, idle_s == 0);
        caller.idle = Duration::from_secs(idle_s);
        caller.last_lookup_at_ms = 1_760_000_000_000 - idle_s * 1_000;
        caller
    }

    fn since(seconds: u64, dropped: bool) -> Observation {
        Observation::Since {
            observed: Duration::from_secs(seconds),
            since_ms: 1_760_000_000_000 - seconds * 1_000,
            dropped,
        }
    }

    fn observed_by(members: &[Observation]) -> Callers {
        let member = |(id, observation): (u64, _)| MemberObservation::new(id.try_into().unwrap(), observation);
        let mut callers = Callers::default();
        callers.members = (1..).zip(members.iter().copied()).map(member).collect();
        callers
    }

    fn view(callers: Callers, service: Option<&str>) -> CallersView {
        let args = CallersArgs {
            service: service.map(|name| name.parse().unwrap()),
            version: None,
            ignore: Vec::new(),
            dot: false,
        };
        CallersView::new(&response(callers), &args)
    }

    #[test]
    fn callers_and_readers_are_listed_apart_with_escaped_names() {
        let mut callers = observed_by(&[since(9_000, false), since(300, false)]);
        callers.callers = vec![
            caller("payments", "checkout", "grpc", 0),
            caller("paymnets", "a\nb\u{1b}[2J", "dns", 3),
        ];
        callers.callers[0].version = "^1.2".to_owned();
        callers.callers[1].service_missing = true;
        callers.readers = vec![caller("", "prometheus", "http", 20)];
        check("callers", &view(callers.clone(), None));
        let graph = GraphView::from(&callers).text(Detail::Brief);
        assert!(graph.contains("\n  \"checkout\" -> \"payments\";\n"), "{graph}");
        assert!(graph.ends_with("(5 min), when member 2 started"), "{graph}");
    }

    #[test]
    fn empty_list_states_the_time_of_observation_or_that_it_is_unknown() {
        let summary = |members: &[Observation]| view(observed_by(members), Some("payments")).summary();
        assert_eq!(
            summary(&[since(60, true), since(300, false)]),
            "no lookups since 2025-10-09T08:52:20Z (60 s), when member 1 dropped records"
        );
        let incomplete = observed_by(&[since(60, false), Observation::Silent, Observation::Silent]);
        check("callers-incomplete", &view(incomplete, Some("payments")));
    }
}
