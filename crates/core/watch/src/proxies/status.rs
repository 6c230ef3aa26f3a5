//! The xDS streams as operators see them.

use std::{iter::successors, ops::Bound, time::Duration};

use quorate_model::{PageRequest, Revision, ServiceKey};

use super::{Proxies, ProxyClient};
use crate::{Hub, ProxyCounts};

/// The streams in a page, and the services that each lists: a page stays below the 4 MiB that gRPC clients accept.
const PAGE_SIZE_MAX: usize = 100;
const SERVICES_MAX: usize = 50;

/// An open xDS stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyStatus {
    /// Its client.
    pub client: ProxyClient,
    /// The time since it was opened.
    pub age: Duration,
    /// Whether it has subscribed to the wildcard.
    pub has_wildcard: bool,
    /// The first services whose endpoints it receives, and the number of all.
    pub services: (Vec<ServiceKey>, usize),
    /// The same for the services that it has requested and may not read.
    pub forbidden: (Vec<ServiceKey>, usize),
    /// It has acknowledged all changes up to this revision.
    pub confirmed: Revision,
    /// Whether it lacks a resource because it has rejected the response.
    pub is_rejecting: bool,
    /// The message of its last rejection, and the time since then.
    pub last_rejection: Option<(String, Duration)>,
    /// The last part of its requests that is not served.
    pub problem: Option<String>,
}

// === impl Proxies ===

impl Proxies {
    pub(crate) fn counts(&self) -> ProxyCounts {
        let table = self.table();
        ProxyCounts {
            streams: table.open.len(),
            rejecting: table.open.values().filter(|proxy| proxy.is_rejecting).count(),
        }
    }
}

// === impl ProxyStatus ===

impl ProxyStatus {
    /// A page of the streams, the oldest first. Also returns the number of the last one, if more follow.
    pub fn list(hub: &Hub, page: &PageRequest<u64>) -> (Vec<Self>, Option<u64>) {
        let after = page.after.unwrap_or_default();
        let size = page.size.clamp(1, PAGE_SIZE_MAX);
        // One stream at a time, so that changes do not wait for the whole page.
        let streams = successors(Self::first_after(hub, after), |(number, _)| {
            Self::first_after(hub, *number)
        });
        let listed: Vec<_> = streams.take(size + 1).collect();
        let last = (listed.len() > size).then(|| listed[size - 1].0);
        (listed.into_iter().take(size).map(|(_, status)| status).collect(), last)
    }

    fn first_after(hub: &Hub, after: u64) -> Option<(u64, Self)> {
        let (now, (_, reached), table) = (hub.now(), hub.position(), hub.proxies().table());
        let (number, proxy) = table.open.range((Bound::Excluded(after), Bound::Unbounded)).next()?;
        let services = |is_readable: bool| {
            let all = proxy.services.iter();
            let keys = all.filter_map(move |(key, marks)| (marks.is_readable == is_readable).then_some(key));
            (keys.clone().take(SERVICES_MAX).cloned().collect(), keys.count())
        };
        let confirmed = (proxy.services.values()).filter_map(|marks| proxy.confirmed(marks, reached));
        let status = Self {
            client: proxy.client.clone(),
            age: now.saturating_sub(proxy.opened_at),
            has_wildcard: table.wildcards.contains(number),
            services: services(true),
            forbidden: services(false),
            confirmed: confirmed.min().unwrap_or(reached),
            is_rejecting: proxy.is_rejecting,
            last_rejection: (proxy.last_rejection.clone()).map(|(message, at)| (message, now.saturating_sub(at))),
            problem: proxy.problem.clone(),
        };
        Some((*number, status))
    }
}
