//! The output of `events` and of `resolve --at`.

use jiff::tz::TimeZone;
use quorate_client::{
    ClusterResponse, EventAuthor, EventKind, EventQuery, PastInstances, ServiceEvent, Timeline, TimelineGap,
    TrafficTarget,
};
use quorate_model::{ResolveRule, Revision, time_text};
use serde::Serialize;

use super::{
    format::{cell, count_text, text_or_empty, value_or_dash},
    header::HeaderView,
    instance::EndpointView,
    table::{Column, table},
    view::{Detail, View},
};

/// A part of the timeline.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimelineView {
    header: HeaderView,
    events: Vec<EventView>,
    since_ms: u64,
    dropped: bool,
    gaps: Vec<GapView>,
    first_revision: u64,
    last_revision: u64,
    truncated: bool,
    #[serde(skip)]
    since: String,
    /// The period of the query, as it was understood.
    #[serde(skip)]
    period: String,
}

/// An event, a summary of a revision, or a gap.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventView {
    at_ms: u64,
    revision: u64,
    kind: &'static str,
    id: String,
    rule: Option<&'static str>,
    explanation: String,
    namespace: String,
    service: String,
    key: String,
    category: String,
    action: String,
    author: Option<AuthorView>,
    local_time: bool,
    count: u32,
    addresses: Vec<String>,
    before: Option<TargetView>,
    after: Option<TargetView>,
    #[serde(skip)]
    time: String,
    /// The namespace and the service or key, as far as the command line does not determine them.
    #[serde(skip)]
    subject: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct AuthorView {
    name: String,
    token_id: String,
    team: String,
    address: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct GapView {
    first_revision: u64,
    last_revision: u64,
    since_ms: u64,
    until_ms: u64,
    #[serde(skip)]
    row: EventView,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct TargetView {
    id: String,
    endpoint: Option<EndpointView>,
    version: String,
    zone: String,
    weight: u16,
}

/// The instances of a service at an earlier time.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PastInstancesView {
    header: HeaderView,
    instances: Vec<TargetView>,
    revision: u64,
    at_ms: u64,
    #[serde(skip)]
    time: Option<String>,
}

const COLUMNS: &[Column<EventView>] = &[
    Column::new("TIME", |event| event.time.clone()),
    Column::new("REVISION", |event| event.revision.to_string()),
    Column::new("EVENT", EventView::label),
    Column::optional(
        "SUBJECT",
        |event| !event.subject.is_empty(),
        |event| cell(&event.subject),
    ),
    Column::new("ID", |event| cell(&event.id)),
    Column::new("RULE", |event| value_or_dash(event.rule)),
    Column::optional(
        "CLOCK",
        |event| event.local_time,
        |event| value_or_dash(event.local_time.then_some("member")),
    ),
    Column::optional(
        "AUTHOR",
        |event| event.author.as_ref().is_some_and(|author| !author.id().is_empty()),
        |event| event.author_cell(AuthorView::id),
    ),
    Column::optional(
        "CALLER",
        |event| event.author.as_ref().is_some_and(|author| !author.caller().is_empty()),
        |event| event.author_cell(AuthorView::caller),
    ),
    Column::wide("ROLES", |event| event.author_cell(|author| &author.team)),
    Column::wide("FROM", |event| event.author_cell(|author| &author.address)),
    Column::wide("ADDRESSES", |event| cell(&event.addresses.join(","))),
    Column::new("EXPLANATION", EventView::explanation_cell),
];

const TARGET_COLUMNS: &[Column<TargetView>] = &[
    Column::new("ID", |target| cell(&target.id)),
    Column::new("ADDRESS", |target| {
        value_or_dash(target.endpoint.as_ref().map(EndpointView::url))
    }),
    Column::new("VERSION", |target| cell(&target.version)),
    Column::new("ZONE", |target| cell(&target.zone)),
    Column::new("WEIGHT", |target| target.weight.to_string()),
];

// === impl TimelineView ===

impl TimelineView {
    pub(crate) fn new(response: &ClusterResponse<Timeline>, query: &EventQuery, zone: &TimeZone) -> Self {
        let timeline = &response.value;
        let bound = |word: &str, ms: Option<u64>| {
            text_or_empty(ms.map(|ms| format!(" {word} {}", time_text::format(ms, zone))).as_ref())
        };
        Self {
            header: (&response.header).into(),
            events: timeline
                .events
                .iter()
                .map(|it| EventView::new(it, query, zone))
                .collect(),
            since_ms: timeline.since_ms,
            dropped: timeline.dropped,
            gaps: timeline
                .gaps
                .iter()
                .map(|gap| GapView::new(gap, response.header.revision, zone))
                .collect(),
            first_revision: timeline.first_revision.get(),
            last_revision: timeline.last_revision.get(),
            truncated: timeline.truncated,
            since: time_text::format(timeline.since_ms, zone),
            period: [bound("since", query.since_ms), bound("until", query.until_ms)].concat(),
        }
    }

    /// The events and the gaps, the oldest first.
    pub(crate) fn rows(&self) -> Vec<&EventView> {
        let mut rows: Vec<_> = self.events.iter().chain(self.gaps.iter().map(|gap| &gap.row)).collect();
        rows.sort_by_key(|row| row.revision);
        rows
    }

    /// The limits of the list, and its summary.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let truncated = "stopped at the limit, and there may be more events: raise --limit, or add filters";
        let clock = "some times are by the clock of one member, which may have applied those changes much later: \
                     they were made below feature level 4";
        let has_local_time = self.events.iter().any(|event| event.local_time);
        let dropped = if self.dropped {
            " (earlier events were dropped)"
        } else {
            ""
        };
        let mut count = count_text(self.events.iter().map(|event| u64::from(event.count)).sum(), "event");
        if !self.gaps.is_empty() {
            count = format!("{count} and {}", count_text(self.gaps.len() as u64, "gap"));
        }
        count.push_str(&self.period);
        if self.events.is_empty() {
            count.push_str(" (the list has only what you may read)");
        }
        let summary = format!(
            "{count}; the timeline begins at {}{dropped}; {}",
            self.since,
            self.header.line()
        );
        let notes = [self.truncated.then_some(truncated), has_local_time.then_some(clock)];
        notes.into_iter().flatten().map(str::to_owned).chain([summary])
    }
}

impl View for TimelineView {
    fn text(&self, detail: Detail) -> String {
        let notes: Vec<_> = self.notes().collect();
        format!("{}\n\n{}", table(COLUMNS, self.rows(), detail), notes.join("\n"))
    }
}

// === impl EventView ===

impl EventView {
    fn new(event: &ServiceEvent, query: &EventQuery, zone: &TimeZone) -> Self {
        let name = if event.key.is_empty() {
            &event.service
        } else {
            &event.key
        };
        let subject = if query.service.is_some() {
            String::new()
        } else if query.all_namespaces && !event.namespace.is_empty() {
            format!("{}/{name}", event.namespace)
        } else {
            name.clone()
        };
        Self {
            at_ms: event.at_ms,
            revision: event.revision.get(),
            kind: event.kind.as_str(),
            id: event.id.clone(),
            rule: event.rule.map(ResolveRule::as_str),
            explanation: event.explanation.clone(),
            namespace: event.namespace.clone(),
            service: event.service.clone(),
            key: event.key.clone(),
            category: event.category.clone(),
            action: event.action.clone(),
            author: event.author.as_ref().map(AuthorView::from),
            local_time: event.local_time,
            count: event.count,
            addresses: event.addresses.clone(),
            before: event.before.as_ref().map(TargetView::from),
            after: event.after.as_ref().map(TargetView::from),
            time: time_text::format(event.at_ms, zone),
            subject,
        }
    }

    fn label(&self) -> String {
        match self.category.as_str() {
            "" | "instance" | "guard" => self.kind.to_owned(),
            category => cell(&format!("{category}/{}", self.action)),
        }
    }

    fn author_cell(&self, field: fn(&AuthorView) -> &str) -> String {
        cell(self.author.as_ref().map_or("", field))
    }

    fn explanation_cell(&self) -> String {
        let explanation = cell(&self.explanation);
        if self.count > 1 {
            return format!("{explanation} (expand with --revision {})", self.revision);
        }
        explanation
    }
}

/// A line of `--follow`.
impl View for EventView {
    fn text(&self, detail: Detail) -> String {
        let wide = match detail {
            Detail::Brief => String::new(),
            Detail::Wide => format!(
                "{}  {}  {}  {}  ",
                self.author_cell(|author| &author.team),
                self.author_cell(|author| &author.address),
                cell(&self.addresses.join(",")),
                value_or_dash(self.rule)
            ),
        };
        format!(
            "{}{}  {:<7}  {:<18}  {:<24}  {:<13}  {:<15}  {wide}{}",
            self.time,
            if self.local_time { " (member's clock)" } else { "" },
            self.revision,
            self.label(),
            cell(format!("{} {}", self.subject, self.id).trim()),
            self.author_cell(AuthorView::id),
            self.author_cell(AuthorView::caller),
            self.explanation_cell()
        )
    }
}

// === impl AuthorView ===

impl AuthorView {
    /// The id of the token, or `administrator`, as in the history of keys and in the audit file. Empty without a token.
    fn id(&self) -> &str {
        if self.token_id.is_empty() {
            &self.name
        } else {
            &self.token_id
        }
    }

    /// The description of the token or the subject of the login, or else the address, as in the list of callers.
    fn caller(&self) -> &str {
        let has_name = !self.token_id.is_empty() && !self.name.is_empty();
        if has_name { &self.name } else { &self.address }
    }
}

impl From<&EventAuthor> for AuthorView {
    fn from(author: &EventAuthor) -> Self {
        Self {
            name: author.name.clone(),
            token_id: author.token_id.clone(),
            team: author.team.clone(),
            address: author.address.clone(),
        }
    }
}

// === impl GapView ===

impl GapView {
    fn new(gap: &TimelineGap, newest: Revision, zone: &TimeZone) -> Self {
        let first_revision = gap.first_revision.get();
        let last_revision = gap.last_revision.get();
        let since = match gap.since_ms {
            0 => String::new(),
            ms => format!(", since {}", time_text::format(ms, zone)),
        };
        Self {
            first_revision,
            last_revision,
            since_ms: gap.since_ms,
            until_ms: gap.until_ms,
            row: EventView {
                at_ms: gap.until_ms,
                revision: last_revision,
                kind: EventKind::Gap.as_str(),
                action: EventKind::Gap.as_str().to_owned(),
                count: 1,
                explanation: if first_revision == last_revision && gap.first_revision > newest {
                    format!("this member has no quorum, and may lack later events{since}")
                } else {
                    format!("the events of revisions {first_revision} to {last_revision} are missing{since}")
                },
                time: time_text::format(gap.until_ms, zone),
                ..EventView::default()
            },
        }
    }
}

impl From<&TrafficTarget> for TargetView {
    fn from(target: &TrafficTarget) -> Self {
        Self {
            id: target.id.to_string(),
            endpoint: target.endpoint.as_ref().map(EndpointView::from),
            version: text_or_empty(target.version.as_ref()),
            zone: text_or_empty(target.zone.as_ref()),
            weight: target.weight.get(),
        }
    }
}

// === impl PastInstancesView ===

impl PastInstancesView {
    pub(crate) fn new(response: &ClusterResponse<PastInstances>, zone: &TimeZone) -> Self {
        let past = &response.value;
        Self {
            header: (&response.header).into(),
            instances: past.instances.iter().map(TargetView::from).collect(),
            revision: past.revision.get(),
            at_ms: past.at_ms.unwrap_or(0),
            time: past.at_ms.map(|ms| time_text::format(ms, zone)),
        }
    }
}

impl View for PastInstancesView {
    fn text(&self, detail: Detail) -> String {
        let table = table(TARGET_COLUMNS, &self.instances, detail);
        let count = count_text(self.instances.len() as u64, "instance");
        let at = self
            .time
            .clone()
            .unwrap_or_else(|| format!("revision {}", self.revision));
        format!("{table}\n\n{count} at {at}; now {}", self.header.line())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::{check, response};

    const START_MS: u64 = 1_760_000_000_000;

    fn event(revision: u64, kind: EventKind, id: &str, explanation: &str) -> ServiceEvent {
        let mut event = ServiceEvent::default();
        (event.at_ms, event.revision) = (START_MS + revision * 1_000, Revision::new(revision));
        (event.kind, event.count) = (kind, 1);
        (event.id, event.explanation) = (id.to_owned(), explanation.to_owned());
        event
    }

    #[test]
    fn events_are_listed_with_their_causes_and_the_beginning_of_the_history() {
        let mut events = vec![
            event(7, EventKind::Entered, "a", "registered"),
            event(9, EventKind::Left, "a", "refused\nagain"),
            event(40, EventKind::Gap, "", "events are missing"),
        ];
        events[1].rule = Some(ResolveRule::Health);
        let mut timeline = Timeline::default();
        (timeline.events, timeline.since_ms, timeline.dropped) = (events, START_MS, true);
        check(
            "events",
            &TimelineView::new(&response(timeline), &EventQuery::default(), &TimeZone::UTC),
        );
    }

    #[test]
    fn gaps_summaries_truncation_and_clocks_of_members_are_shown() {
        let mut events = vec![
            event(7, EventKind::Entered, "a", "registered"),
            event(30, EventKind::Left, "", "drained"),
        ];
        (events[0].local_time, events[1].count) = (true, 5_000);
        let mut gap = TimelineGap::default();
        (gap.first_revision, gap.last_revision) = (Revision::new(8), Revision::new(20));
        let mut timeline = Timeline::default();
        (timeline.events, timeline.gaps) = (events, vec![gap]);
        (timeline.since_ms, timeline.truncated) = (START_MS, true);
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let text = TimelineView::new(&response(timeline), &EventQuery::default(), &zone).text(Detail::Brief);
        let expected = [
            "CLOCK",
            "member  registered",
            "revisions 8 to 20 are missing",
            "drained (expand with --revision 30)",
            "",
            "raise --limit",
            "clock of one member",
            "5001 events and 1 gap; the timeline begins at 2025-10-09T10:53:20.000+02:00",
        ];
        assert_eq!(text.lines().count(), expected.len(), "{text}");
        for (line, part) in text.lines().zip(expected) {
            assert!(line.contains(part), "{part:?} is missing:\n{text}");
        }
    }

    #[test]
    fn author_is_spelled_as_in_the_history_of_keys() {
        let cases = [
            ("5b1c09e2f7aa", "on-call", ["5b1c09e2f7aa", "on-call"]),
            ("5b1c09e2f7aa", "", ["5b1c09e2f7aa", "10.0.0.7"]),
            ("", "administrator", ["administrator", "10.0.0.7"]),
            ("", "", ["", "10.0.0.7"]),
        ];
        for (token_id, name, expected) in cases {
            let author = AuthorView {
                name: name.to_owned(),
                token_id: token_id.to_owned(),
                team: String::new(),
                address: "10.0.0.7".to_owned(),
            };
            assert_eq!([author.id(), author.caller()], expected);
        }
    }

    #[test]
    fn texts_of_users_cannot_add_lines_or_control_the_terminal() {
        let text = || "a\n\r\u{1b}[2J\u{202e}b".to_owned();
        let mut author = EventAuthor::default();
        (author.name, author.team) = (text(), text());
        let mut event = event(7, EventKind::Changed, &text(), &text());
        (event.key, event.author, event.addresses) = (text(), Some(author), vec![text()]);
        let row = EventView::new(&event, &EventQuery::default(), &TimeZone::UTC);
        let wide = table(COLUMNS, [&row], Detail::Wide).replacen('\n', "", 1);
        for line in [wide, row.text(Detail::Brief), row.text(Detail::Wide)] {
            assert!(line.is_ascii() && !line.contains(char::is_control), "{line:?}");
        }
    }
}
