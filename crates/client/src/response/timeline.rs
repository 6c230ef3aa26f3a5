//! The recent events of a service.

use quorate_model::{ResolveRule, Revision};
use quorate_proto::{cluster as pb, convert::InvalidField, registry};

use super::ClusterResponse;

/// The events of a service that one member has recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeline {
    /// The events, the oldest first.
    pub events: Vec<ServiceEvent>,
    /// The beginning of the history in milliseconds since the Unix epoch, by the clock of the member.
    pub since_ms: u64,
    /// Whether the member has dropped earlier events. Otherwise, the history begins with its start.
    pub dropped: bool,
}

/// An event in the timeline of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceEvent {
    /// When the member applied the change, in milliseconds since the Unix epoch, by its clock.
    pub at_ms: u64,
    /// The revision of the change, which the audit file has too.
    pub revision: Revision,
    /// The kind of the event.
    pub kind: EventKind,
    /// The id of the instance; empty for guards and gaps.
    pub id: String,
    /// The rule that excludes or keeps the instance, or that no longer excludes it. Absent for a registration, a
    /// removal and a gap.
    pub rule: Option<ResolveRule>,
    /// The cause in words.
    pub explanation: String,
}

/// The kinds of events in a timeline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The instance entered default responses.
    Entered,
    /// The instance left default responses.
    Left,
    /// The lease of the instance lapsed, and a guard keeps the instance in default responses.
    Kept,
    /// The instance was removed while it was not in default responses.
    Removed,
    /// The reason for the absence of the instance has changed, or an override has.
    Changed,
    /// A guard that covers the service was raised.
    GuardRaised,
    /// Such a guard was dropped.
    GuardDropped,
    /// Earlier events are missing.
    Gap,
    /// A kind that a later release has added.
    #[default]
    Unknown,
}

// === impl EventKind ===

impl EventKind {
    /// Returns the name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Entered => "entered",
            Self::Left => "left",
            Self::Kept => "kept",
            Self::Removed => "removed",
            Self::Changed => "changed",
            Self::GuardRaised => "guard-raised",
            Self::GuardDropped => "guard-dropped",
            Self::Gap => "gap",
            Self::Unknown => "unknown",
        }
    }
}

impl TryFrom<pb::ListEventsResponse> for ClusterResponse<Timeline> {
    type Error = InvalidField;

    fn try_from(message: pb::ListEventsResponse) -> Result<Self, InvalidField> {
        let timeline = Timeline {
            events: message.events.into_iter().map(event).collect(),
            since_ms: message.since_ms,
            dropped: message.dropped,
        };
        Self::new(message.header, timeline)
    }
}

/// Keeps an event with a kind or rule of a later release: its explanation is still useful.
fn event(message: pb::ServiceEvent) -> ServiceEvent {
    ServiceEvent {
        at_ms: message.at_ms,
        revision: Revision::new(message.revision),
        kind: match message.kind() {
            pb::EventKind::Entered => EventKind::Entered,
            pb::EventKind::Left => EventKind::Left,
            pb::EventKind::Kept => EventKind::Kept,
            pb::EventKind::Removed => EventKind::Removed,
            pb::EventKind::Changed => EventKind::Changed,
            pb::EventKind::GuardRaised => EventKind::GuardRaised,
            pb::EventKind::GuardDropped => EventKind::GuardDropped,
            pb::EventKind::Gap => EventKind::Gap,
            pb::EventKind::Unspecified => EventKind::Unknown,
        },
        rule: match message.rule() {
            registry::ResolveRule::Filter => Some(ResolveRule::Filter),
            registry::ResolveRule::Zone => Some(ResolveRule::Zone),
            registry::ResolveRule::Health => Some(ResolveRule::Health),
            registry::ResolveRule::Lease => Some(ResolveRule::Lease),
            registry::ResolveRule::Availability => Some(ResolveRule::Availability),
            registry::ResolveRule::Override => Some(ResolveRule::Override),
            registry::ResolveRule::Guard => Some(ResolveRule::Guard),
            registry::ResolveRule::Unspecified => None,
        },
        id: message.id,
        explanation: message.explanation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_of_a_later_release_keeps_its_explanation() {
        let event = event(pb::ServiceEvent {
            kind: 99,
            rule: 99,
            explanation: "why".to_owned(),
            ..pb::ServiceEvent::default()
        });
        assert_eq!((event.kind, event.rule), (EventKind::Unknown, None));
        assert_eq!(event.explanation, "why");
    }
}
