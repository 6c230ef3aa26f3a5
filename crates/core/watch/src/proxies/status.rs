//! The xDS streams as operators see them.

use std::{collections::BTreeMap, iter::successors, ops::Bound, time::Duration};

use quorate_model::{MemberId, PageRequest, ReadableServices, Revision, ServiceKey};

use super::{Presence, Proxies, ProxyClient, RosterClient};
use crate::Hub;

/// The streams in a page, and the services that each lists: a page stays below the 4 MiB that gRPC clients accept.
const PAGE_SIZE_MAX: usize = 100;
const SERVICES_MAX: usize = 50;

/// The numbers of all xDS streams of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProxyCounts {
    /// Open streams.
    pub streams: usize,
    /// Those whose client lacks a resource because it has rejected the response.
    pub rejecting: usize,
    /// The missing clients that this member names in barriers.
    pub missing: usize,
}

/// An open xDS stream, or a missing client.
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
    /// The last member of the client, if the client is missing.
    pub former_member: Option<MemberId>,
}

// === impl Proxies ===

impl Proxies {
    pub(crate) fn counts(&self) -> ProxyCounts {
        let table = self.table();
        let connected = table
            .open
            .values()
            .filter(|proxy| proxy.presence == Presence::Connected);
        let silent = table.open.values().filter(|proxy| proxy.presence == Presence::Absent);
        ProxyCounts {
            missing: table.adopted.values().filter(|(_, it)| it.mirror.is_none()).count() + silent.count(),
            streams: connected.clone().count(),
            rejecting: connected.filter(|proxy| proxy.is_rejecting).count(),
        }
    }
}

// === impl ProxyStatus ===

impl ProxyStatus {
    /// A page of the streams, the oldest first. Also returns the number of the last one, if more follow.
    pub fn list(hub: &Hub, page: &PageRequest<u64>) -> (Vec<Self>, Option<u64>) {
        let (after, size) = (page.after.unwrap_or_default(), page.size.clamp(1, PAGE_SIZE_MAX));
        // One stream at a time, so that changes do not wait for the whole page.
        let streams = successors(Self::first_after(hub, after), |(number, _)| {
            Self::first_after(hub, *number)
        });
        let mut listed: BTreeMap<_, _> = streams.take(size + 1).collect();
        for (_, client) in hub.proxies().table().adopted.values() {
            let fits = listed.len() <= size || listed.last_key_value().is_some_and(|(last, _)| client.stream < *last);
            if client.stream > after && fits && client.mirror.is_none() {
                listed.insert(client.stream, Self::missing(client));
                if listed.len() > size + 1 {
                    listed.pop_last();
                }
            }
        }
        let last = listed.keys().nth(size - 1).filter(|_| listed.len() > size).copied();
        (listed.into_values().take(size).collect(), last)
    }

    /// A roster has only the name and the address of a client, and the number of its services.
    fn missing(client: &RosterClient) -> Self {
        let (count, problem) = if client.is_unknown() {
            (0, "the former member at this address may have unknown clients")
        } else {
            (client.services.len(), "the client is missing")
        };
        Self {
            client: ProxyClient {
                session: client.watcher.session,
                node_id: client.watcher.client.clone().map(String::from).unwrap_or_default(),
                node_cluster: String::new(),
                user_agent: String::new(),
                address: client.watcher.address.clone(),
                token: None,
                is_delta: false,
                wildcard: ReadableServices::matching([]),
            },
            age: Duration::ZERO,
            has_wildcard: false,
            services: (Vec::new(), count),
            forbidden: (Vec::new(), 0),
            confirmed: Revision::ZERO,
            is_rejecting: false,
            last_rejection: None,
            problem: Some(format!(
                "{problem}, which fails --wait: see `quorate xds dismiss --help`"
            )),
            former_member: client.former_member,
        }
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
            former_member: table.member.filter(|_| proxy.presence == Presence::Absent),
        };
        Some((*number, status))
    }
}
