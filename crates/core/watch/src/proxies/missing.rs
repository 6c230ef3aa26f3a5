//! The xDS clients that may still call their last endpoints, and that no member reaches.
//!
//! A client that is cut off looks like a host that is gone, however long that lasts. So barriers name such a client until
//! the client arrives at a member, or an operator dismisses the client.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use quorate_model::{MemberId, ServiceKey, SessionId, WatchScope};

use super::{LONG_MISSING_AFTER, Mirror, RosterClient, lower_case, roster::service_hash};
use crate::LaggingSession;

/// The clients of five full members. At this limit, the older half is merged into summaries of their services.
const CLIENTS_MAX: usize = 50_000;

/// The services of a summary: as many as a stream has, so that it fits in a page of a roster.
const SUMMARY_SERVICES_MAX: usize = 10_000;

/// The summaries: 80 MB. Further ones count as the unknown clients of their member.
const SUMMARIES_MAX: u64 = 1_000;

/// The address that operators see for a summary.
const SUMMARY_ADDRESS: &str = "several";

/// The services for which the unknown clients of a member can be dismissed one by one: as many as a stream has.
const DISMISSED_SERVICES_MAX: usize = 10_000;

/// The removed members whose stop is remembered. Other rosters are outdated only for seconds.
const STOPPED_MAX: usize = 64;

/// The last member of a client, and its session. No session stands for the unknown clients of that member.
pub(super) type MissingKey = (MemberId, Option<SessionId>);

/// Selects the missing clients that barriers no longer wait for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dismissal {
    /// The clients stay missing for their other services. Absent for all services.
    pub service: Option<ServiceKey>,
    /// The address of the clients, with or without a port. Absent for all addresses.
    pub address: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct MissingClients {
    pub(super) clients: BTreeMap<MissingKey, RosterClient>,
    /// The clients that were added last. Most of them soon arrive at a member, which removes no summary.
    recent: VecDeque<MissingKey>,
    /// Removed members without unknown clients, the latest first. The roster of another member may still have these.
    stopped: Vec<MemberId>,
    /// When this process began to miss each client.
    since: BTreeMap<MissingKey, Duration>,
    /// The time of the last update of `since`.
    updated_at: Duration,
}

// === impl Dismissal ===

impl Dismissal {
    pub(super) fn has_address(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let forms = [address, host, host.trim_matches(['[', ']'])];
        self.address.as_deref().is_none_or(|wanted| forms.contains(&wanted))
    }

    fn selects(&self, client: &RosterClient) -> bool {
        let has_address = self.has_address(&client.watcher.address);
        client.mirror.as_ref().map_or(has_address, |mirror| {
            let has_token = mirror
                .token
                .is_some_and(|id| self.has_address(&Mirror::token_label(id)));
            (has_address || has_token || self.has_address(&Mirror::label(mirror.id)))
                && (self.service.clone()).is_none_or(|key| mirror.copies(&WatchScope::Service(key)))
        })
    }

    /// Adds the sessions of the selected clients to `dismissed`.
    pub(super) fn apply<K: Ord>(
        &self,
        clients: &mut BTreeMap<K, RosterClient>,
        is_exempt: impl Fn(&RosterClient) -> bool,
        dismissed: &mut BTreeSet<MissingKey>,
    ) {
        let hash = self.service.as_ref().map(|key| service_hash(&lower_case(key)));
        clients.retain(|_, client| {
            let is_selected = self.selects(client)
                && !is_exempt(client)
                && hash.is_none_or(|hash| client.services.binary_search(&hash).is_ok() != client.lists_dismissed());
            let Some(member) = client.former_member.filter(|_| is_selected) else {
                return true;
            };
            let mut services = client.services.to_vec();
            match hash.map(|hash| (hash, services.binary_search(&hash))) {
                None => services.clear(),
                Some((_, Ok(index))) => _ = services.remove(index),
                Some((hash, Err(index))) if services.len() < DISMISSED_SERVICES_MAX => services.insert(index, hash),
                Some(_) => return true,
            }
            dismissed.insert((member, client.watcher.session));
            client.services = services.into();
            !client.services.is_empty()
        });
    }
}

// === impl MissingClients ===

impl MissingClients {
    /// Adds a client of the roster of a member.
    pub(super) fn add(&mut self, member: MemberId, client: RosterClient) {
        let member = client.former_member.unwrap_or(member);
        self.recent.push_front((member, client.watcher.session));
        self.recent.truncate(CLIENTS_MAX / 2);
        self.insert(member, client);
        if self.clients.len() > CLIENTS_MAX {
            self.summarize();
        }
    }

    /// Barriers then wait for the same services as before, but cannot name the older clients.
    fn summarize(&mut self) {
        let recent: BTreeSet<_> = self.recent.iter().copied().collect();
        let mut used = BTreeMap::<MemberId, BTreeSet<u64>>::new();
        self.clients.retain(|key, client| {
            let is_kept = client.lists_dismissed() || recent.contains(key);
            if !is_kept {
                used.entry(key.0).or_default().extend(client.services.iter());
            }
            is_kept
        });
        let mut sessions = summary_sessions();
        for (member, services) in used {
            self.fill_summaries(member, services, &mut sessions);
        }
    }

    /// Adds the services of a client to the summaries of its member. Returns whether these lacked any service.
    pub(super) fn add_to_summaries(&mut self, member: MemberId, mut services: BTreeSet<u64>) -> bool {
        for summary in summary_sessions().filter_map(|id| self.clients.get(&(member, Some(id)))) {
            services.retain(|hash| summary.services.binary_search(hash).is_err());
        }
        let has_new = !services.is_empty();
        self.fill_summaries(member, services, summary_sessions());
        has_new
    }

    fn fill_summaries(&mut self, member: MemberId, services: BTreeSet<u64>, mut ids: impl Iterator<Item = SessionId>) {
        let mut services = services.into_iter();
        while services.len() > 0 {
            let mut summary = RosterClient::unknown(SUMMARY_ADDRESS);
            let Some(id) = ids.next() else {
                summary.former_member = Some(member);
                self.clients.insert((member, None), summary);
                return;
            };
            let used = self.clients.get(&(member, Some(id))).map_or(0, |it| it.services.len());
            if used < SUMMARY_SERVICES_MAX {
                summary.services = services.by_ref().take(SUMMARY_SERVICES_MAX - used).collect();
                summary.watcher.session = Some(id);
                self.insert(member, summary);
            }
        }
    }

    fn insert(&mut self, member: MemberId, mut client: RosterClient) {
        if client.is_unknown() && self.stopped.contains(&member) {
            return;
        }
        if let Some(earlier) = self.clients.get(&(member, client.watcher.session)) {
            let mut services: BTreeSet<_> = client.services.iter().copied().collect();
            if client.mirror.is_some() {
                // A mirror that has returned since a dismissal is awaited again.
                services.retain(|hash| earlier.services.binary_search(hash).is_ok());
            } else {
                services.extend(earlier.services.iter().copied());
            }
            client.services = services.into_iter().collect();
        }
        client.former_member = Some(member);
        self.since.remove(&(member, client.watcher.session));
        self.clients.insert((member, client.watcher.session), client);
    }

    /// Records that a removed member has stopped. Returns whether it had unknown clients until now.
    pub(super) fn note_stopped(&mut self, member: MemberId) -> bool {
        self.stopped.insert(0, member);
        self.stopped.truncate(STOPPED_MAX);
        self.clients.remove(&(member, None)).is_some()
    }

    /// Advances the time. `subscribed` has the records of the mirrors that are present.
    pub(super) fn pass_time(&mut self, now: Duration, subscribed: &BTreeSet<Option<SessionId>>) {
        let absent = self.clients.keys().filter(|key| !subscribed.contains(&key.1));
        self.since = absent
            .map(|key| (*key, self.since.get(key).copied().unwrap_or(now)))
            .collect();
        self.updated_at = now;
    }

    pub(super) fn is_long_missing(&self, key: MissingKey) -> bool {
        self.since
            .get(&key)
            .is_some_and(|at| self.updated_at > *at + LONG_MISSING_AFTER)
    }

    /// Returns whether any client was removed.
    pub(super) fn remove_if(&mut self, is_removed: impl Fn(&RosterClient) -> bool) -> bool {
        let count = self.clients.len();
        self.clients.retain(|_, client| !is_removed(client));
        self.clients.len() != count
    }

    /// The xDS clients that use a service of a scope in lower case.
    pub(super) fn lagging(&self, scope: &WatchScope) -> Vec<LaggingSession> {
        let users = self
            .clients
            .iter()
            .filter(|(_, it)| it.mirror.is_none() && it.uses(scope));
        users.map(|(key, it)| it.lagging(self.is_long_missing(*key))).collect()
    }
}

fn summary_sessions() -> impl Iterator<Item = SessionId> {
    (1..=SUMMARIES_MAX).filter_map(|number| SessionId::try_from(u64::MAX - number).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_clients_delay_only_their_own_services() {
        let service = |name: &str| ServiceKey {
            namespace: "shop".parse().unwrap(),
            service: name.parse().unwrap(),
        };
        let (mut missing, mut session) = (MissingClients::default(), 0_u64);
        for (name, count) in [("old", 1), ("flood", CLIENTS_MAX), ("new", 1)] {
            let mut client = RosterClient::unknown(name);
            client.services = vec![service_hash(&service(name))].into();
            for _ in 0..count {
                session += 1;
                client.watcher.session = session.try_into().ok();
                missing.add(MemberId::try_from(2_u64).unwrap(), client.clone());
            }
        }
        assert!(missing.clients.len() < CLIENTS_MAX);
        for (name, expected) in [("old", vec![SUMMARY_ADDRESS]), ("new", vec!["new"]), ("other", vec![])] {
            let lagging = missing.lagging(&WatchScope::Service(service(name)));
            let addresses: Vec<_> = lagging.iter().map(|it| it.address.as_str()).collect();
            assert_eq!(addresses, expected);
        }
    }
}
