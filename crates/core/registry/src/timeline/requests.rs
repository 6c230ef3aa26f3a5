//! Requests for the timeline. They work without a quorum.

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{Consistency, Filter, InstanceId, PageRequest, Permission, Revision, ServiceKey};
use quorate_state::State;
use quorate_timeline::{Gap, Selection, Store, Target};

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

impl CallerRegistry {
    /// Catches up with the cluster if there is a quorum, so that the following queries include all earlier writes.
    pub async fn catch_up_timeline(&self, time_left: Duration) {
        if self.shared.readiness.is_ready() {
            self.confirm(&self.deadline(time_left / 2)).await;
        }
    }

    /// Lists the events that the caller may read, up to the current view.
    #[boxed]
    pub async fn list_events(&self, query: &EventQuery, time_left: Duration) -> Result<WithHeader<EventPage>, Error> {
        let deadline = self.deadline(time_left);
        let permission = match &query.selection {
            Selection::Service(service) => read_service(service),
            Selection::Namespace(_) | Selection::All => Permission::Token,
        };
        let (view, grants, _admission) = self.begin_scan(permission, query.known_revision(), &deadline).await?;
        let (header, slice) = (self.header(&view), self.deadline(PAGE_TIME.min(deadline.left()? / 2)));
        let page = query.run(self.timeline_store()?, grants, header.revision, &slice);
        let value = deadline.wait_for(page).await?;
        Ok(WithHeader { header, value })
    }

    /// Waits until the timeline has a revision after this one.
    pub async fn timeline_passed(&self, revision: Revision) {
        let Some(store) = &self.shared.timeline else { return };
        let mut recorded = store.subscribe();
        let _is_open = recorded.wait_for(|last| *last > revision).await.is_ok();
    }

    /// Whether this member still asks the others for a part of these gaps.
    pub fn may_fill(&self, gaps: &[Gap]) -> bool {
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
        let deadline = self.deadline(time_left);
        let known = match moment {
            Moment::TimeMs(_) => None,
            Moment::Revision(revision) => Some(revision),
        };
        let (view, _, _admission) = self.begin_scan(read_service(service), known, &deadline).await?;
        let (header, rewind) = (self.header(&view), self.rewind(&view.state, service)?);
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
        let deadline = self.deadline(time_left);
        let (view, _, _admission) = self.begin_scan(read_service(service), None, &deadline).await?;
        let (header, rewind) = (self.header(&view), self.rewind(&view.state, service)?);
        let chart = query.run(&rewind, targets(&view.state, service));
        let value = deadline.wait_for(chart).await?;
        Ok(WithHeader { header, value })
    }

    /// Judges the caller by a view that contains `known`, waits until the timeline has that view, and admits a scan.
    async fn begin_scan(
        &self,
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
        let (view, grants) = self.authorize_read(permission, consistency, deadline).await?;
        let recorded = self.timeline_store()?.recorded(view.state.revision());
        if !deadline.wait_for(recorded).await? {
            return Err(overloaded("changes that its timeline has not loaded or recorded yet"));
        }
        let admission = deadline
            .wait_for(self.shared.timeline_scans.enter(self.caller_key(), 1))
            .await;
        let admission = admission.map_err(|_| overloaded(&format!("{} scans of the timeline", super::SCANS_MAX)))?;
        Ok((view, grants, admission))
    }

    fn timeline_store(&self) -> Result<&Store, Error> {
        self.shared.timeline.as_ref().ok_or_else(|| Error::OutsideTimeline {
            problem: "the timeline of this member is off: set timeline_bytes_max, or use another member".to_owned(),
        })
    }

    fn rewind<'a>(&'a self, state: &State, service: &'a ServiceKey) -> Result<Rewind<'a>, Error> {
        Ok(Rewind {
            store: self.timeline_store()?,
            service,
            revision: state.revision(),
            now_ms: self.shared.clock.wall_ms().max(state.wall_ms().unwrap_or(0)),
        })
    }
}

/// The default response for a service.
fn targets(state: &State, key: &ServiceKey) -> BTreeMap<InstanceId, Target> {
    let (service, filter) = (state.service(key), Filter::default());
    let instances = service.iter().flat_map(|it| select_instances(state, it, &filter));
    instances
        .filter_map(|it| Some((it.instance.key().id.clone(), Target::of(&it)?)))
        .collect()
}
