//! Queries of the timeline.

use std::time::Duration;

use quorate_model::{Epoch, Revision, ServiceName};
use quorate_proto::cluster as pb;

use super::{Client, governance::governance_client, reads::advance_page};
use crate::{
    ClusterResponse, Error, PastInstances, Reason, Timeline,
    response::ResponsePage,
    rpc::{Deadline, RequestKind},
};

/// The most events that a member returns in one response.
const PAGE_LEN: u16 = 1_000;

/// How long a member waits for new events, or for its peers to fill a gap. A member that hangs delays a follower by
/// as much.
const FOLLOW_WAIT_MS: u64 = 10_000;

/// Selects events. The default selects the newest 1,000 of the client's namespace and of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventQuery {
    /// Only the events of this service, which need not exist any more.
    pub service: Option<ServiceName>,
    /// Include all namespaces. Cannot be combined with `service`.
    pub all_namespaces: bool,
    /// Only events at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Only events at or before this time.
    pub until_ms: Option<u64>,
    /// Only events whose category or action is one of these words; all if it is empty.
    pub kinds: Vec<String>,
    /// Only events of instances and members at this IP address or host name, with or without a port.
    pub address: Option<String>,
    /// Only the events of this revision, which is above 0.
    pub revision: Option<Revision>,
    /// Only events after this revision.
    pub after_revision: Option<Revision>,
    /// Return one summary in place of the events of a revision that has more than 10.
    pub grouped: bool,
    /// The maximum number of events, at least 1: the newest, or with `revision` or `after_revision` the oldest.
    pub limit: usize,
}

/// A point in the timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PointInTime {
    /// A time in milliseconds since the Unix epoch.
    UnixMs(u64),
    /// A revision.
    Revision(Revision),
}

/// Returns new events in order and each once, also if members fail. See [`Client::follow_timeline`].
#[derive(Debug)]
pub struct TimelineFollower {
    client: Client,
    /// Its `after_revision` is the position from which `page_token` continues.
    query: EventQuery,
    page_token: String,
    /// The epoch of the first response.
    epoch: Option<Epoch>,
}

// === impl EventQuery ===

impl Default for EventQuery {
    fn default() -> Self {
        Self {
            service: None,
            all_namespaces: false,
            since_ms: None,
            until_ms: None,
            kinds: Vec::new(),
            address: None,
            revision: None,
            after_revision: None,
            grouped: false,
            limit: PAGE_LEN.into(),
        }
    }
}

// === impl Client ===

impl Client {
    /// Lists the selected events that this client may read. Check [`Timeline::since_ms`], [`Timeline::gaps`] and
    /// [`Timeline::truncated`] before concluding that something did not happen.
    ///
    /// Requests several pages if necessary, each with its own deadline. The header is that of the last page.
    pub async fn timeline(&self, query: &EventQuery) -> Result<ClusterResponse<Timeline>, Error> {
        let is_forward = query.revision.is_some() || query.after_revision.is_some();
        let mut request = self.events_request(query)?;
        let ClusterResponse { mut header, value } = self.events_page(&request).await?;
        let mut next = value.next_page_token;
        let mut timeline = value.items;
        if !is_forward {
            timeline.events.reverse();
        }
        while timeline.events.len() < query.limit && advance_page(&mut request.page_token, next, &header)? {
            request.page_size = page_size(query.limit - timeline.events.len());
            let page = self.events_page(&request).await?;
            header = page.header;
            next = page.value.next_page_token;
            add_page(&mut timeline, page.value.items, is_forward);
        }
        if !is_forward {
            timeline.events.reverse();
        }
        timeline.gaps.sort_by_key(|gap| gap.first_revision);
        Ok(ClusterResponse {
            header,
            value: timeline,
        })
    }

    /// Follows the timeline. The follower first returns the result of [`timeline`](Self::timeline), unless the query
    /// has `after_revision`, and then all later events.
    pub fn follow_timeline(&self, query: EventQuery) -> TimelineFollower {
        TimelineFollower {
            client: self.clone(),
            query,
            page_token: String::new(),
            epoch: None,
        }
    }

    /// Lists the instances that a resolve without a filter returned at an earlier time or revision.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `INVALID_ARGUMENT` for a future time, and if the timeline is not complete since then:
    /// the message names the earliest possible time. With `REVISION_AHEAD` for a future revision.
    pub async fn resolve_at(
        &self,
        service: &ServiceName,
        at: PointInTime,
    ) -> Result<ClusterResponse<PastInstances>, Error> {
        let (time, revision) = match at {
            PointInTime::UnixMs(ms) => (time_text(ms), 0),
            PointInTime::Revision(revision) => (String::new(), revision.get()),
        };
        let request = |_consistency, page_token| pb::ResolveAtRequest {
            namespace: self.namespace.to_string(),
            service: service.to_string(),
            time: time.clone(),
            revision,
            page_size: 0,
            page_token,
        };
        let send = |channel, request| async move { governance_client(channel).resolve_at(request).await };
        self.read_pages(request, send).await
    }

    fn events_request(&self, query: &EventQuery) -> Result<pb::ListEventsRequest, Error> {
        // The API would take 0 for an absent value.
        if query.limit == 0 || query.revision == Some(Revision::ZERO) {
            return Err(Error::invalid_argument("the limit and the revision must be at least 1"));
        }
        Ok(pb::ListEventsRequest {
            namespace: self.namespace.to_string(),
            service: query.service.as_ref().map_or_default(ToString::to_string),
            all_namespaces: query.all_namespaces,
            since: query.since_ms.map_or_default(time_text),
            until: query.until_ms.map_or_default(time_text),
            kinds: query.kinds.clone(),
            address: query.address.clone().unwrap_or_default(),
            page_size: page_size(query.limit),
            revision: query.revision.map_or(0, Revision::get),
            grouped: query.grouped,
            after_revision: query.after_revision.map(Revision::get),
            ..pb::ListEventsRequest::default()
        })
    }

    /// Requests one page.
    async fn events_page(
        &self,
        request: &pb::ListEventsRequest,
    ) -> Result<ClusterResponse<ResponsePage<Timeline>>, Error> {
        let send = |channel, request| async move { governance_client(channel).list_events(request).await };
        let deadline = Deadline::with_wait(self.rpc.deadline(), Duration::from_millis(request.wait_ms));
        self.rpc.call_until(deadline, RequestKind::Lookup, request, &send).await
    }
}

// === impl TimelineFollower ===

impl TimelineFollower {
    /// Waits for the next events and gaps. After some seconds without any, returns an empty list. Cancel safe.
    ///
    /// # Errors
    ///
    /// After an error that [is retryable](Error::is_retryable), a later call continues at the same position.
    /// [`Error::Refused`] with `EPOCH_MISMATCH` or `REVISION_AHEAD` if the cluster was restored from a backup.
    pub async fn next(&mut self) -> Result<ClusterResponse<Timeline>, Error> {
        if self.query.after_revision.is_none() {
            let response = self.client.timeline(&self.query).await?;
            self.query.after_revision = Some(response.value.last_revision);
            self.epoch = Some(response.header.epoch);
            return Ok(response);
        }
        let request = pb::ListEventsRequest {
            page_size: PAGE_LEN.into(),
            page_token: self.page_token.clone(),
            wait_ms: FOLLOW_WAIT_MS,
            ..self.client.events_request(&self.query)?
        };
        let ClusterResponse { header, value: page } = self.client.events_page(&request).await?;
        if *self.epoch.get_or_insert(header.epoch) != header.epoch {
            let message = "the cluster was restored from a backup, and has another timeline: start again";
            return Err(Error::refused(Reason::EpochMismatch, message.to_owned()));
        }
        self.page_token = page.next_page_token;
        let mut value = page.items;
        value.truncated = false;
        if self.page_token.is_empty() {
            // This member may be behind the previous one.
            self.query.after_revision = self.query.after_revision.max(Some(value.last_revision));
        }
        Ok(ClusterResponse { header, value })
    }
}

fn page_size(wanted: usize) -> u32 {
    u16::try_from(wanted).unwrap_or(PAGE_LEN).min(PAGE_LEN).into()
}

/// Adds a page to a timeline whose events are in the order of the pages.
fn add_page(timeline: &mut Timeline, mut page: Timeline, is_forward: bool) {
    if is_forward {
        timeline.last_revision = page.last_revision;
    } else {
        page.events.reverse();
    }
    // Pages may come from members whose timelines begin at different times.
    timeline.since_ms = timeline.since_ms.max(page.since_ms);
    timeline.first_revision = timeline.first_revision.max(page.first_revision);
    timeline.dropped |= page.dropped;
    timeline.truncated = page.truncated;
    timeline.events.extend(page.events);
    timeline.gaps.extend(page.gaps);
}

/// Members refuse a number outside of this range, and have no events there.
fn time_text(ms: u64) -> String {
    let range = quorate_model::limits::UNIX_MS;
    ms.clamp(range.start, range.end - 1).to_string()
}

#[cfg(test)]
mod tests;
