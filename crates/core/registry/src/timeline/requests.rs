//! Requests for the timeline. They work without a quorum.

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{Consistency, Filter, InstanceId, PageRequest, Permission, Revision, ServiceKey};
use quorate_state::{State, applied_entry::CLOCK_SKEW_MS_MAX};
use quorate_timeline::{Gap, Selection, Store, Target};
use tokio::time::sleep;

use super::{Chart, ChartQuery, EventPage, EventQuery, Moment, PastInstances, rewind::Rewind};
use crate::{
    Admission, CallerRegistry, Error, WithHeader,
    access::Grants,
    catalog::{reads::read_service, selection::select_instances},
    deadline::Deadline,
    read::ReadView,
};

/// The time after which a page of events ends, so that the scans of other callers get their turn.
const PAGE_TIME: Duration = Duration::from_millis(500);

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The requests about events and past states.
#[derive(Debug, Clone, Copy)]
pub struct TimelineRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about events and past states.
    pub fn timeline(&self) -> TimelineRequests<'_> {
        TimelineRequests { registry: self }
    }
}

impl<'a> TimelineRequests<'a> {
    /// Catches up with the cluster if there is a quorum, so that the following queries include all earlier writes.
    /// Returns whether it has.
    pub async fn catch_up_timeline(self, time_left: Duration) -> bool {
        self.registry.shared.readiness.is_ready() && self.registry.confirm(&self.registry.deadline(time_left / 2)).await
    }

    /// Lists the events that the caller may read, up to the current view. Catches up first if it lists the newest ones.
    #[boxed]
    pub async fn list_events(&self, query: &EventQuery, time_left: Duration) -> Result<WithHeader<EventPage>, Error> {
        let deadline = self.registry.deadline(time_left);
        let is_confirmed = query.is_backward() && self.catch_up_timeline(time_left).await;
        let permission = match &query.selection {
            Selection::Service(service) | Selection::OnlyService(service) => read_service(service),
            Selection::Namespace(_) | Selection::All | Selection::Clock => Permission::Token,
        };
        let own_ms = self.registry.shared.clock.wall_ms();
        let (view, grants, _admission) = self.begin_scan(permission, query.known_revision(), &deadline).await?;
        let header = self.registry.header(&view);
        let slice = self.registry.deadline(PAGE_TIME.min(deadline.left()? / 2));
        let page = query.run(self.timeline_store()?, grants, header.revision, &slice);
        let mut value = deadline.wait_for(page).await?;
        let (known_ms, now_ms) = times(&view, own_ms, is_confirmed);
        value.gaps.extend(query.final_gap(header.revision, known_ms, now_ms));
        Ok(WithHeader { header, value })
    }

    /// Waits until the timeline has a revision after this one.
    pub async fn timeline_passed(self, revision: Revision) {
        let Some(store) = &self.registry.shared.timeline else {
            return;
        };
        let mut recorded = store.subscribe();
        let _is_open = recorded.wait_for(|last| *last > revision).await.is_ok();
    }

    /// Whether this member still asks the others for a part of these gaps.
    pub fn may_fill(self, gaps: &[Gap]) -> bool {
        let overlaps = |missing: &Gap| (gaps.iter()).any(|gap| gap.first <= missing.last && missing.first <= gap.last);
        !gaps.is_empty() && self.timeline_store().is_ok_and(|it| it.missing().iter().any(overlaps))
    }

    /// Lists the instances that a default resolve returned at `moment`.
    #[boxed]
    pub async fn resolve_at(
        &self,
        service: &ServiceKey,
        moment: Moment,
        page: &PageRequest<InstanceId>,
        time_left: Duration,
    ) -> Result<WithHeader<PastInstances>, Error> {
        let deadline = self.registry.deadline(time_left);
        let known = match moment {
            Moment::TimeMs(at_ms) => {
                // The "now" of a client whose clock is slightly ahead.
                let ahead_ms = at_ms.saturating_sub(self.registry.shared.clock.wall_ms());
                if (1..=CLOCK_SKEW_MS_MAX).contains(&ahead_ms) {
                    sleep(Duration::from_millis(ahead_ms + 1).min(time_left / 2)).await;
                }
                None
            }
            Moment::Revision(revision) => Some(revision),
        };
        let own_ms = self.registry.shared.clock.wall_ms();
        let is_confirmed = self.catch_up_timeline(deadline.left()?).await;
        let (view, _, _admission) = self.begin_scan(read_service(service), known, &deadline).await?;
        let header = self.registry.header(&view);
        let rewind = self.rewind(&view, service, own_ms, is_confirmed)?;
        let instances = rewind.instances(targets(&view.state, service), moment, page);
        let value = deadline.wait_for(instances).await??;
        Ok(WithHeader { header, value })
    }

    /// Counts the instances that a default resolve returned over time.
    #[boxed]
    pub async fn service_chart(
        &self,
        service: &ServiceKey,
        query: ChartQuery,
        time_left: Duration,
    ) -> Result<WithHeader<Chart>, Error> {
        let deadline = self.registry.deadline(time_left);
        let own_ms = self.registry.shared.clock.wall_ms();
        let is_confirmed = self.catch_up_timeline(deadline.left()?).await;
        let (view, _, _admission) = self.begin_scan(read_service(service), None, &deadline).await?;
        let header = self.registry.header(&view);
        let rewind = self.rewind(&view, service, own_ms, is_confirmed)?;
        let chart = query.run(&rewind, targets(&view.state, service));
        let value = deadline.wait_for(chart).await?;
        Ok(WithHeader { header, value })
    }

    /// Judges the caller by a view that contains `known`, waits until the timeline has that view, and admits a scan.
    async fn begin_scan(
        self,
        permission: Permission,
        known: Option<Revision>,
        deadline: &Deadline,
    ) -> Result<(ReadView, Grants, Admission), Error> {
        let overloaded = |what: &str| Error::Overloaded {
            what: what.to_owned(),
            retry_after: RETRY_AFTER,
        };
        let at_least = |revision| Consistency::AtLeast { epoch: None, revision };
        let consistency = known.map_or(Consistency::Stale, at_least);
        // The token of the administrator is local, so a restarted member needs no quorum to trust it.
        let is_administrator =
            self.registry.caller.is_administrator() && !self.registry.caller.has_replaced_admin_token();
        let (view, grants) = if is_administrator && self.registry.shared.had_state_at_start {
            (
                self.registry.shared.reader.read(consistency, deadline).await?,
                Grants::Everything,
            )
        } else {
            self.registry.authorize_read(permission, consistency, deadline).await?
        };
        let recorded = self.timeline_store()?.recorded(view.state.revision());
        if !deadline.wait_for(recorded).await? {
            return Err(overloaded("changes that its timeline has not loaded or recorded yet"));
        }
        let admission = deadline
            .wait_for(self.registry.shared.timeline_scans.enter(self.registry.caller_key(), 1))
            .await;
        let admission = admission.map_err(|_| overloaded(&format!("{} scans of the timeline", super::SCANS_MAX)))?;
        Ok((view, grants, admission))
    }

    fn timeline_store(self) -> Result<&'a Store, Error> {
        self.registry
            .shared
            .timeline
            .as_ref()
            .ok_or_else(|| Error::OutsideTimeline {
                problem: "the timeline of this member is off: set timeline_bytes_max, or use another member".to_owned(),
            })
    }

    fn rewind(
        self,
        view: &ReadView,
        service: &'a ServiceKey,
        own_ms: u64,
        is_confirmed: bool,
    ) -> Result<Rewind<'a>, Error> {
        let (known_ms, now_ms) = times(view, own_ms, is_confirmed);
        Ok(Rewind {
            store: self.timeline_store()?,
            service,
            revision: view.state.revision(),
            now_ms,
            known_ms,
        })
    }
}

/// The time up to which a view has all changes, and the current time. `own_ms` was read before the view.
pub(super) fn times(view: &ReadView, own_ms: u64, is_confirmed: bool) -> (u64, u64) {
    let is_plausible = |ms: &u64| ms.saturating_sub(own_ms) <= CLOCK_SKEW_MS_MAX;
    let logged_ms = view.state.wall_ms().filter(is_plausible).unwrap_or(0);
    let now_ms = own_ms.max(logged_ms);
    if is_confirmed {
        return (now_ms, now_ms);
    }
    let age_ms = view.staleness.and_then(|age| u64::try_from(age.as_millis()).ok());
    let fresh_ms = age_ms.map_or(0, |age_ms| own_ms.saturating_sub(age_ms));
    // The next entry may have the same time as the last one.
    (fresh_ms.max(logged_ms.saturating_sub(1)), now_ms)
}

/// The default response for a service.
fn targets(state: &State, key: &ServiceKey) -> BTreeMap<InstanceId, Target> {
    let service = state.service(key);
    let filter = Filter::default();
    let instances = service.iter().flat_map(|it| select_instances(state, it, &filter));
    instances
        .filter_map(|it| Some((it.instance.key().id.clone(), Target::of(&it)?)))
        .collect()
}
