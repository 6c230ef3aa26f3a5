//! The events of the timeline, and the instances of an earlier time.

use quorate_model::{Address, Endpoint, InstanceId, InvalidValue, ResolveRule, Revision, Version, Weight, ZoneName};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
    registry,
};

use super::{ClusterResponse, ResponsePage, parse_list, parse_optional};
use crate::client::Paged;

/// A part of the timeline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeline {
    /// The events, the oldest first.
    pub events: Vec<ServiceEvent>,
    /// The beginning of the member's timeline, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Whether there were earlier events.
    pub dropped: bool,
    /// The ranges whose events the member lacks, the oldest first.
    pub gaps: Vec<TimelineGap>,
    /// The revision with which the member's timeline begins.
    pub first_revision: Revision,
    /// The newest revision that the list covers completely, also if it has no event.
    pub last_revision: Revision,
    /// Whether the list has reached its limit, so that more events may match.
    pub truncated: bool,
}

/// A range of revisions whose events a member lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimelineGap {
    /// The first missing revision.
    pub first_revision: Revision,
    /// The last missing revision.
    pub last_revision: Revision,
    /// The last known time before it, in milliseconds since the Unix epoch; 0 if there is none.
    pub since_ms: u64,
    /// The first known time after it.
    pub until_ms: u64,
}

/// An event in the timeline, or a summary of the events of one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceEvent {
    /// The time of the change in milliseconds since the Unix epoch, by the clock of the leader.
    pub at_ms: u64,
    /// The revision of the change, which the audit file has too.
    pub revision: Revision,
    /// What happened to an instance or a guard. `category` and `action` tell all other events apart.
    pub kind: EventKind,
    /// The id of the instance or the member; otherwise empty.
    pub id: String,
    /// The rule that excludes or keeps the instance, or that no longer excludes it. Absent for a registration, a
    /// removal and a gap.
    pub rule: Option<ResolveRule>,
    /// The cause in words.
    pub explanation: String,
    /// The namespace; empty for events of the whole cluster.
    pub namespace: String,
    /// The service, if the event belongs to one.
    pub service: String,
    /// The key, if the event belongs to one.
    pub key: String,
    /// The topic, such as `instance`, `key` or `leader`. Empty from members before 0.4.0.
    pub category: String,
    /// What happened, such as `entered` or `elected`. Empty from members before 0.4.0.
    pub action: String,
    /// The author. Absent if the change has none, or if the client lacks the permission `operate`.
    pub author: Option<EventAuthor>,
    /// Whether `at_ms` is by the clock of a member that applied the change, as below feature level 4.
    pub local_time: bool,
    /// The number of events that this one stands for: more than 1 for a summary.
    pub count: u32,
    /// The addresses of the instance or the member, before and after the change.
    pub addresses: Vec<String>,
    /// The instance before the change, if default responses contained it.
    pub before: Option<TrafficTarget>,
    /// The instance after the change, if default responses contain it.
    pub after: Option<TrafficTarget>,
}

/// The author of a change. Unknown parts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventAuthor {
    /// The description of the token.
    pub name: String,
    /// The id of the token.
    pub token_id: String,
    /// The roles of the token.
    pub team: String,
    /// The IP address of the caller.
    pub address: String,
}

/// An instance in a default response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrafficTarget {
    /// The id of the instance.
    pub id: InstanceId,
    /// Its main endpoint; absent if it has no port for traffic.
    pub endpoint: Option<Endpoint>,
    /// Its version.
    pub version: Option<Version>,
    /// Its zone.
    pub zone: Option<ZoneName>,
    /// Its effective weight, which may be 0.
    pub weight: Weight,
}

/// The instances that a default resolve returned at an earlier time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastInstances {
    /// The instances, ordered by id.
    pub instances: Vec<TrafficTarget>,
    /// A revision at which the service had these instances: the requested one, if there is one.
    pub revision: Revision,
    /// The requested time in milliseconds since the Unix epoch; absent if a revision was requested.
    pub at_ms: Option<u64>,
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
            events: parse_list("events", message.events)?,
            since_ms: message.since_ms,
            dropped: message.dropped,
            gaps: message.gaps.into_iter().map(gap).collect(),
            first_revision: Revision::new(message.first_revision),
            last_revision: Revision::new(message.last_revision),
            truncated: !message.next_page_token.is_empty(),
        };
        Self::new(message.header, timeline)
    }
}

impl TryFrom<pb::ListEventsResponse> for ClusterResponse<ResponsePage<Timeline>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListEventsResponse) -> Result<Self, InvalidField> {
        let next_page_token = message.next_page_token.clone();
        let response = ClusterResponse::<Timeline>::try_from(message)?;
        Ok(response.map(|items| ResponsePage { items, next_page_token }))
    }
}

impl TryFrom<pb::ResolveAtResponse> for ClusterResponse<ResponsePage<PastInstances>> {
    type Error = InvalidField;

    fn try_from(message: pb::ResolveAtResponse) -> Result<Self, InvalidField> {
        let items = PastInstances {
            instances: parse_list("instances", message.instances)?,
            revision: Revision::new(message.revision),
            at_ms: (message.at_ms != 0).then_some(message.at_ms),
        };
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl Paged for PastInstances {
    fn append_page(mut self, next: Self) -> Self {
        self.instances.extend(next.instances);
        self
    }
}

impl TryFrom<pb::TrafficTarget> for TrafficTarget {
    type Error = InvalidField;

    fn try_from(message: pb::TrafficTarget) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.id.parse().field("id")?,
            endpoint: message.endpoint.map(endpoint).transpose().field("endpoint")?,
            version: optional(message.version).field("version")?,
            zone: optional(message.zone).field("zone")?,
            weight: message.weight.try_into().field("weight")?,
        })
    }
}

fn endpoint(message: registry::Endpoint) -> Result<Endpoint, InvalidValue> {
    Ok(Endpoint {
        address: Address::from_input(&message.address)?,
        port: message.port.try_into()?,
        protocol: optional(message.protocol)?,
    })
}

fn optional<T: TryFrom<String, Error = InvalidValue>>(text: String) -> Result<Option<T>, InvalidValue> {
    (!text.is_empty()).then(|| T::try_from(text)).transpose()
}

fn gap(message: pb::TimelineGap) -> TimelineGap {
    TimelineGap {
        first_revision: Revision::new(message.first_revision),
        last_revision: Revision::new(message.last_revision),
        since_ms: message.since_ms,
        until_ms: message.until_ms,
    }
}

/// Keeps an event with a kind or rule of a later release: its explanation is still useful.
impl TryFrom<pb::ServiceEvent> for ServiceEvent {
    type Error = InvalidField;

    fn try_from(message: pb::ServiceEvent) -> Result<Self, InvalidField> {
        Ok(Self {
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
            namespace: message.namespace,
            service: message.service,
            key: message.key,
            category: message.category,
            action: message.action,
            author: message.author.map(|author| EventAuthor {
                name: author.name,
                token_id: author.token_id,
                team: author.team,
                address: author.address,
            }),
            local_time: message.local_time,
            count: message.count.max(1),
            addresses: message.addresses,
            before: parse_optional("before", message.before)?,
            after: parse_optional("after", message.after)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_of_a_later_release_keeps_its_explanation() {
        let event = ServiceEvent::try_from(pb::ServiceEvent {
            kind: 99,
            rule: 99,
            explanation: "why".to_owned(),
            ..pb::ServiceEvent::default()
        })
        .unwrap();
        assert_eq!((event.kind, event.rule), (EventKind::Unknown, None));
        assert_eq!(event.explanation, "why");
    }
}
