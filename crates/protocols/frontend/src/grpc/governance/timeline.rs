//! The methods for the timeline.

use std::time::Duration;

use quorate_gateway::Call;
use quorate_proto::{cluster as pb, convert, registry::Endpoint};
use quorate_registry::{EventPage, EventQuery, EventRange, ListedEvent, WithHeader};
use quorate_timeline::{Category, Gap, Kind, Subject, Target};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::parse;
use crate::grpc::{error::status, response};

/// A follower pauses for a multiple of the time of its last scan, so that many followers scan less often.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How long a follower waits for other members to fill a gap, before it receives the gap.
const FILL_TIME: Duration = Duration::from_secs(10);

pub(super) async fn list_events(
    call: &Call,
    message: pb::ListEventsRequest,
    stopping: &CancellationToken,
) -> Result<pb::ListEventsResponse, Status> {
    let (query, wait) = parse::events(&message, call.registry().clock().wall_ms())?;
    let end = Instant::now() + wait;
    if query.range != EventRange::Newest {
        call.registry().timeline().catch_up_timeline(call.time_left()).await;
    }
    let period_start_ms = (!message.since.is_empty()).then_some(*query.times_ms.start());
    let page = follow(call, query, end, stopping).await?;
    Ok(pb::ListEventsResponse {
        period_start_ms,
        ..events_to_wire(page)
    })
}

async fn list(call: &Call, query: &EventQuery) -> Result<WithHeader<EventPage>, Status> {
    let timeline = call.registry().timeline();
    let page = timeline.list_events(query, call.time_left());
    page.await.map_err(status)
}

/// Lists a page, and waits until `end` for one that is not empty. Each scan judges the caller again.
async fn follow(
    call: &Call,
    mut query: EventQuery,
    end: Instant,
    stopping: &CancellationToken,
) -> Result<WithHeader<EventPage>, Status> {
    let registry = call.registry();
    let fill_end = Instant::now() + FILL_TIME;
    let mut empty = None;
    loop {
        let started = Instant::now();
        let listed = list(call, &query).await?;
        let page = &listed.value;
        let left = end.duration_since(Instant::now());
        let last = page.last;
        let may_fill = registry.timeline().may_fill(&page.gaps);
        if may_fill && let Some(empty) = empty.take() {
            // The next request has its whole time to wait for the missing events.
            return Ok(empty);
        }
        let is_empty = page.events.is_empty() && page.gaps.is_empty() && page.next.is_none();
        let waits = is_empty || (may_fill && started < fill_end);
        if left.is_zero() || !waits {
            return Ok(listed);
        }
        if is_empty {
            query.range = EventRange::After(last);
            query.page.after = None;
        }
        // A waiting request retains no events.
        empty = is_empty.then_some(listed);
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        let changed = timeout(left, async {
            sleep(pause).await;
            if is_empty {
                registry.timeline().timeline_passed(last).await;
            }
        });
        if call.block(left, stopping.run_until_cancelled(changed)).await?.is_none() {
            let problem = "this member".to_owned();
            return Err(status(quorate_registry::Error::Stopping { problem }));
        }
    }
}

pub(super) async fn resolve_at(call: &Call, message: pb::ResolveAtRequest) -> Result<pb::ResolveAtResponse, Status> {
    let registry = call.registry();
    let request = parse::resolve_at(&message, registry.clock().wall_ms())?;
    let timeline = registry.timeline();
    let past = timeline.resolve_at(&request.service, request.moment, &request.page, call.time_left());
    let WithHeader { header, value } = past.await.map_err(status)?;
    let revision = value.revision.get();
    let instances = value.instances.into_iter();
    Ok(pb::ResolveAtResponse {
        header: Some(response::header(header)),
        instances: instances.map(|(id, it)| target_to_wire(id.into(), it)).collect(),
        revision,
        at_ms: request.at_ms.unwrap_or(0),
        next_page_token: text(value.next.map(|id| format!("{revision}.{id}"))),
    })
}

pub(super) async fn chart(
    call: &Call,
    message: pb::GetServiceChartRequest,
) -> Result<pb::GetServiceChartResponse, Status> {
    let registry = call.registry();
    let (service, query) = parse::chart(&message, registry.clock().wall_ms())?;
    let timeline = registry.timeline();
    let chart = timeline.service_chart(&service, query, call.time_left());
    let WithHeader { header, value } = chart.await.map_err(status)?;
    let has_others = value.points.iter().any(|point| point.others > 0);
    let versions = value.versions.into_iter().map(text);
    let points = value.points.into_iter().map(|point| pb::ChartPoint {
        at_ms: point.at_ms,
        counts: point
            .counts
            .into_iter()
            .chain(has_others.then_some(point.others))
            .collect(),
        lowest: point.lowest,
    });
    Ok(pb::GetServiceChartResponse {
        header: Some(response::header(header)),
        versions: versions.chain(has_others.then(|| "*".to_owned())).collect(),
        points: points.collect(),
        truncated: value.is_truncated,
    })
}

fn events_to_wire(WithHeader { header, value }: WithHeader<EventPage>) -> pb::ListEventsResponse {
    let gap = |gap: &Gap| pb::TimelineGap {
        first_revision: gap.first.get(),
        last_revision: gap.last.get(),
        since_ms: gap.from_ms,
        until_ms: gap.until_ms,
    };
    pb::ListEventsResponse {
        header: Some(response::header(header)),
        events: value.events.into_iter().map(event_to_wire).collect(),
        since_ms: value.since_ms,
        dropped: value.has_dropped,
        filters_applied: true,
        next_page_token: text(value.next.map(|it| format!("{}.{}", it.revision.get(), it.listed))),
        gaps: value.gaps.iter().map(gap).collect(),
        first_revision: value.first.get(),
        last_revision: value.last.get(),
        period_start_ms: None,
    }
}

fn event_to_wire(ListedEvent { record, event, count }: ListedEvent) -> pb::ServiceEvent {
    let kind = match (event.category, event.kind) {
        (Category::Instance, Kind::Entered) => pb::EventKind::Entered,
        (Category::Instance, Kind::Left) => pb::EventKind::Left,
        (Category::Instance, Kind::Kept) => pb::EventKind::Kept,
        (Category::Instance, Kind::Removed) => pb::EventKind::Removed,
        (_, Kind::GuardRaised) => pb::EventKind::GuardRaised,
        (_, Kind::GuardDropped) => pb::EventKind::GuardDropped,
        (_, _) => pb::EventKind::Changed,
    };
    let (service, key) = match &event.subject {
        Subject::Service(key) => (key.service.as_str(), ""),
        Subject::Key(key) => ("", key.name.as_str()),
        Subject::Namespace(_) | Subject::Cluster => ("", ""),
    };
    let id = text(event.id.as_ref());
    let team = record.team;
    let addresses = event.all_addresses().map(|it| it.to_string()).collect();
    pb::ServiceEvent {
        at_ms: record.at_ms,
        revision: record.revision.get(),
        kind: kind.into(),
        rule: event.rule.map_or_default(convert::rule_to_wire).into(),
        explanation: event.explanation.into_owned(),
        namespace: text(event.subject.namespace()),
        service: service.to_owned(),
        key: key.to_owned(),
        category: event.category.as_str().to_owned(),
        action: event.kind.as_str().to_owned(),
        author: record.author.map(|author| pb::EventAuthor {
            name: author.name.to_string(),
            token_id: text(author.token),
            team: team.to_string(),
            address: text(author.address),
        }),
        local_time: record.is_local_time,
        count,
        addresses,
        before: event.before.map(|it| target_to_wire(id.clone(), it)),
        after: event.after.map(|it| target_to_wire(id.clone(), it)),
        id,
    }
}

fn target_to_wire(id: String, target: Target) -> pb::TrafficTarget {
    pb::TrafficTarget {
        id,
        endpoint: target.endpoint.map(|endpoint| Endpoint {
            address: endpoint.address.to_string(),
            port: endpoint.port.get().into(),
            protocol: text(endpoint.protocol),
        }),
        version: text(target.version),
        zone: text(target.zone),
        weight: target.weight.get().into(),
    }
}

fn text(value: Option<impl ToString>) -> String {
    value.map_or_default(|value| value.to_string())
}
