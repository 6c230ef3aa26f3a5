//! The output of `events`.

use quorate_client::{ClusterResponse, ServiceEvent, Timeline};
use quorate_model::ResolveRule;
use serde::Serialize;

use super::{
    format::{cell, count_text, time_text, value_or_dash},
    header::HeaderView,
    table::{Column, table},
    view::{Detail, View},
};

/// The events of a service that one member has recorded.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimelineView {
    header: HeaderView,
    events: Vec<EventView>,
    since_ms: u64,
    dropped: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct EventView {
    at_ms: u64,
    revision: u64,
    kind: &'static str,
    id: String,
    rule: Option<&'static str>,
    explanation: String,
}

const COLUMNS: &[Column<EventView>] = &[
    Column::new("TIME", |event| time_text(event.at_ms)),
    Column::new("REVISION", |event| event.revision.to_string()),
    Column::new("EVENT", |event| event.kind.to_owned()),
    Column::new("ID", |event| cell(&event.id)),
    Column::new("RULE", |event| value_or_dash(event.rule)),
    Column::new("EXPLANATION", |event| cell(&event.explanation)),
];

impl View for TimelineView {
    fn text(&self, detail: Detail) -> String {
        let table = table(COLUMNS, &self.events, detail);
        let (count, since) = (count_text(self.events.len() as u64, "event"), time_text(self.since_ms));
        let dropped = if self.dropped {
            " (it has dropped earlier events)"
        } else {
            ""
        };
        let header = self.header.line();
        format!("{table}\n\n{count} since {since}, when the history of this member begins{dropped}; {header}")
    }
}

impl From<&ClusterResponse<Timeline>> for TimelineView {
    fn from(response: &ClusterResponse<Timeline>) -> Self {
        Self {
            header: (&response.header).into(),
            events: response.value.events.iter().map(EventView::from).collect(),
            since_ms: response.value.since_ms,
            dropped: response.value.dropped,
        }
    }
}

impl From<&ServiceEvent> for EventView {
    fn from(event: &ServiceEvent) -> Self {
        Self {
            at_ms: event.at_ms,
            revision: event.revision.get(),
            kind: event.kind.as_str(),
            id: event.id.clone(),
            rule: event.rule.map(ResolveRule::as_str),
            explanation: event.explanation.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::EventKind;
    use quorate_model::Revision;

    use super::*;
    use crate::output::tests::{check, response};

    #[test]
    fn events_are_listed_with_their_causes_and_the_beginning_of_the_history() {
        let event = |(revision, kind, id, rule, explanation): (u64, _, &str, _, &str)| {
            let mut event = ServiceEvent::default();
            (event.at_ms, event.revision) = (1_760_000_000_000 + revision * 1_000, Revision::new(revision));
            (event.kind, event.rule) = (kind, rule);
            (event.id, event.explanation) = (id.to_owned(), explanation.to_owned());
            event
        };
        let events = [
            (7, EventKind::Entered, "a", None, "registered"),
            (9, EventKind::Left, "a", Some(ResolveRule::Health), "refused\nagain"),
            (40, EventKind::Gap, "", None, "events are missing"),
        ];
        let mut timeline = Timeline::default();
        (timeline.events, timeline.since_ms, timeline.dropped) = (events.map(event).into(), 1_760_000_000_000, true);
        check("events", &TimelineView::from(&response(timeline)));
    }
}
