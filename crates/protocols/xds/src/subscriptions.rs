//! The resources of one type that a client wants, and which of them it has.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use quorate_model::ServiceKey;
use tokio::time::Instant;

use crate::name::Name;

/// The names of one type in a stream. Envoy needs some 800 MB for as many clusters.
pub(crate) const NAMES_MAX: usize = 10_000;

/// The memory for a name in a stream and in the hub, beside twice its length.
const OVERHEAD_LEN: usize = 400;

/// The resources of one type in a stream.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    resources: BTreeMap<Arc<Name>, Resource>,
    /// The resources that may differ from those of the client.
    due: BTreeSet<Arc<Name>>,
    /// The resources that become due at `recheck_at`, because they have host names.
    expiring: BTreeSet<Arc<Name>>,
    recheck_at: Option<Instant>,
    /// The resources that wait for a lookup, each with the start of its wait.
    deferred: BTreeMap<Name, Instant>,
    /// The resources that wait for memory, each with the start of its wait and its length.
    postponed: BTreeMap<Arc<Name>, (Instant, usize)>,
    /// The resources in the last response.
    sent: BTreeSet<Arc<Name>>,
    /// The nonce of that response, until the client has acknowledged or rejected it.
    awaited: Option<String>,
    /// The names that the client has to drop: at most [`NAMES_MAX`].
    removed: BTreeSet<Box<str>>,
    rejected: usize,
    /// The bytes of the names in `resources` and `removed`.
    names_len: usize,
}

#[derive(Debug, Default)]
struct Resource {
    is_named: bool,
    is_listed: bool,
    /// The hash of the content that was sent last.
    hash: Option<u64>,
    reply: Reply,
}

/// The reply of a client to the last response with a resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Reply {
    #[default]
    Missing,
    Acknowledged,
    Rejected,
}

/// The reason why a client gets a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// It has requested the name.
    Named,
    /// The wildcard includes the name.
    Listed,
}

impl Subscriptions {
    /// The approximate memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        (self.resources.len() + self.removed.len()) * OVERHEAD_LEN + 2 * self.names_len
    }

    /// Adds a reason for a resource. Returns false if there is no room for it.
    pub(crate) fn add(&mut self, name: &Name, source: Source) -> bool {
        if !self.resources.contains_key(name) {
            if self.resources.len() >= NAMES_MAX {
                return false;
            }
            let name = Arc::new(name.clone());
            if !self.removed.remove(&name.text) {
                self.names_len += name.text.len();
            }
            self.due.insert(Arc::clone(&name));
            self.resources.insert(name, Resource::default());
        }
        self.set(name, source, true);
        true
    }

    /// Removes a reason for a resource, and the resource with its last one.
    pub(crate) fn remove(&mut self, name: &Name, source: Source) {
        let is_kept = self.set(name, source, false);
        if !is_kept && let Some(resource) = self.resources.remove(name) {
            self.rejected -= usize::from(resource.reply == Reply::Rejected);
            self.names_len -= name.text.len();
            self.due.remove(name);
            self.expiring.remove(name);
            self.deferred.remove(name);
            self.postponed.remove(name);
            self.sent.remove(name);
        }
    }

    /// Returns whether there is a reason for the resource.
    fn set(&mut self, name: &Name, source: Source, applies: bool) -> bool {
        self.resources.get_mut(name).is_some_and(|resource| {
            match source {
                Source::Named => resource.is_named = applies,
                Source::Listed => resource.is_listed = applies,
            }
            resource.is_named || resource.is_listed
        })
    }

    /// Tells the client with the next response that a resource does not exist.
    pub(crate) fn report_removed(&mut self, name: &Name) {
        if self.removed.len() < NAMES_MAX
            && !self.resources.contains_key(name)
            && self.removed.insert(name.text.clone())
        {
            self.names_len += name.text.len();
        }
    }

    /// The names that the client has requested.
    pub(crate) fn named(&self) -> impl Iterator<Item = &Arc<Name>> {
        (self.resources.iter()).filter_map(|(name, resource)| resource.is_named.then_some(name))
    }

    pub(crate) fn has_service(&self, service: &ServiceKey) -> bool {
        of_service(&self.resources, service).next().is_some()
    }

    /// Sends a resource again, even if it is unchanged.
    pub(crate) fn repeat(&mut self, name: &Name) {
        if let Some((shared, _)) = self.resources.get_key_value(name) {
            self.due.insert(Arc::clone(shared));
        }
        if let Some(resource) = self.resources.get_mut(name) {
            resource.hash = None;
        }
    }

    /// Makes all resources due, for a response that has to be complete.
    pub(crate) fn check_all(&mut self) {
        self.due = self.resources.keys().cloned().collect();
    }

    /// Sends the resources of a service that have changed.
    pub(crate) fn check_service(&mut self, service: &ServiceKey) {
        (self.due).extend(of_service(&self.resources, service).map(|(name, _)| Arc::clone(name)));
    }

    /// Makes a resource due again after at most this time.
    pub(crate) fn recheck_within(&mut self, name: &Arc<Name>, time: Duration) {
        let at = Instant::now() + time;
        self.recheck_at = Some(self.recheck_at.map_or(at, |other| other.min(at)));
        self.expiring.insert(Arc::clone(name));
    }

    /// The time for the next call of [`Self::recheck`].
    pub(crate) fn recheck_at(&self) -> Option<Instant> {
        self.recheck_at
    }

    pub(crate) fn recheck(&mut self) {
        self.recheck_at = None;
        self.due.append(&mut self.expiring);
    }

    /// Keeps a resource unconfirmed until it is offered. Returns the start of its wait.
    pub(crate) fn defer(&mut self, name: &Name) -> Instant {
        self.postponed.remove(name);
        *self.deferred.entry(name.clone()).or_insert_with(Instant::now)
    }

    /// Keeps a resource of `len` bytes unconfirmed until the member has memory for it.
    pub(crate) fn postpone(&mut self, name: &Arc<Name>, len: usize) {
        self.postponed
            .entry(Arc::clone(name))
            .or_insert((Instant::now(), len))
            .1 = len;
    }

    pub(crate) fn is_postponed(&self, name: &Name) -> bool {
        self.postponed.contains_key(name)
    }

    /// The resource that has waited longest for memory, with its length.
    pub(crate) fn oldest_postponed(&self) -> Option<(Arc<Name>, usize)> {
        let (name, (_, len)) = self.postponed.iter().min_by_key(|(_, (since, _))| *since)?;
        Some((Arc::clone(name), *len))
    }

    /// The hash of the content that was sent last.
    pub(crate) fn sent_hash(&self, name: &Name) -> Option<u64> {
        self.resources.get(name)?.hash
    }

    /// Whether the client has acknowledged the current resources of a service.
    pub(crate) fn is_confirmed(&self, service: &ServiceKey) -> bool {
        let mut resources = of_service(&self.resources, service);
        resources.all(|(name, resource)| {
            let is_waiting = self.deferred.contains_key(&**name) || self.is_postponed(name);
            resource.reply == Reply::Acknowledged && !self.due.contains(name) && !is_waiting
        })
    }

    pub(crate) fn has_rejected(&self) -> bool {
        self.rejected > 0
    }

    pub(crate) fn is_awaiting_reply(&self) -> bool {
        self.awaited.is_some()
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty() || !self.removed.is_empty()
    }

    pub(crate) fn next_due(&mut self) -> Option<Arc<Name>> {
        self.due.pop_first()
    }

    pub(crate) fn take_removed(&mut self) -> Vec<String> {
        self.names_len -= self.removed.iter().map(|name| name.len()).sum::<usize>();
        mem::take(&mut self.removed).into_iter().map(String::from).collect()
    }

    /// Records a resource for the next response, unless the same content was sent last. So a rejected response is never
    /// repeated.
    pub(crate) fn offer(&mut self, name: &Arc<Name>, hash: u64) -> bool {
        self.deferred.remove(&**name);
        self.postponed.remove(name);
        let Some(resource) = self
            .resources
            .get_mut(name)
            .filter(|resource| resource.hash != Some(hash))
        else {
            return false;
        };
        let was_rejected = resource.reply == Reply::Rejected;
        resource.hash = Some(hash);
        resource.reply = Reply::Missing;
        self.sent.insert(Arc::clone(name));
        if was_rejected {
            // Envoy drops a whole response for one resource, which may have been this one.
            for (name, resource) in self.resources.iter_mut().filter(|(_, it)| it.reply == Reply::Rejected) {
                resource.hash = None;
                resource.reply = Reply::Missing;
                self.due.insert(Arc::clone(name));
            }
            self.rejected = 0;
        }
        true
    }

    /// Records that the offered resources were sent.
    pub(crate) fn await_reply(&mut self, nonce: String) {
        self.awaited = Some(nonce);
    }

    /// Records the reply to the response with this nonce, and returns its resources. None if no such reply is awaited.
    pub(crate) fn reply(&mut self, nonce: &str, is_accepted: bool) -> Option<BTreeSet<Arc<Name>>> {
        self.awaited.take_if(|awaited| awaited == nonce)?;
        for name in &self.sent {
            // A name that was requested again in the meantime has no hash.
            if let Some(resource) = self.resources.get_mut(name).filter(|resource| resource.hash.is_some()) {
                resource.reply = if is_accepted {
                    Reply::Acknowledged
                } else {
                    Reply::Rejected
                };
                self.rejected += usize::from(!is_accepted);
            }
        }
        Some(mem::take(&mut self.sent))
    }
}

fn of_service<'a>(
    resources: &'a BTreeMap<Arc<Name>, Resource>,
    service: &'a ServiceKey,
) -> impl Iterator<Item = (&'a Arc<Name>, &'a Resource)> {
    let from_service = resources.range::<Name, _>(Name::first_of(service)..);
    from_service.take_while(move |(name, _)| name.service.as_ref() == Some(service))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::parse(text.as_bytes()).unwrap()
    }

    /// Sends all due resources with this hash, and returns their number.
    fn send(subscriptions: &mut Subscriptions, hash: u64) -> usize {
        while let Some(name) = subscriptions.next_due() {
            subscriptions.offer(&name, hash);
        }
        subscriptions.await_reply("1".to_owned());
        subscriptions.sent.len()
    }

    #[test]
    fn service_is_confirmed_when_all_its_names_are_acknowledged() {
        let (mut subscriptions, web) = (Subscriptions::default(), name("web").service.unwrap());
        subscriptions.add(&name("web"), Source::Named);
        assert_eq!(send(&mut subscriptions, 7), 1);
        subscriptions.add(&name("web:80"), Source::Named);
        assert!(subscriptions.reply("0", true).is_none());
        assert!(subscriptions.reply("1", true).is_some());
        assert!(!subscriptions.is_confirmed(&web));
        assert_eq!(send(&mut subscriptions, 7), 1);
        subscriptions.reply("1", true);
        assert!(subscriptions.is_confirmed(&web));
    }

    #[test]
    fn resources_of_a_rejected_response_are_sent_again_when_one_of_them_changes() {
        let mut subscriptions = Subscriptions::default();
        for text in ["api", "web"] {
            subscriptions.add(&name(text), Source::Named);
        }
        send(&mut subscriptions, 7);
        subscriptions.reply("1", false);
        subscriptions.check_service(&name("web").service.unwrap());
        assert_eq!(send(&mut subscriptions, 8), 2);
    }

    #[test]
    fn memory_includes_removed_names_and_returns_to_zero() {
        let mut subscriptions = Subscriptions::default();
        subscriptions.add(&name("web"), Source::Named);
        let one = subscriptions.memory();
        send(&mut subscriptions, 7);
        subscriptions.remove(&name("web"), Source::Named);
        subscriptions.report_removed(&name("web"));
        assert_eq!((subscriptions.memory(), subscriptions.sent.len()), (one, 0));
        subscriptions.take_removed();
        assert_eq!(subscriptions.memory(), 0);
    }

    #[test]
    fn rejected_content_is_not_repeated_and_stays_unconfirmed() {
        let (mut subscriptions, web) = (Subscriptions::default(), name("web").service.unwrap());
        subscriptions.add(&name("web"), Source::Named);
        send(&mut subscriptions, 7);
        subscriptions.reply("1", false);
        // Later requests repeat the nonce without the error.
        assert!(subscriptions.reply("1", true).is_none());
        subscriptions.check_service(&web);
        assert_eq!(send(&mut subscriptions, 7), 0);
        assert!(subscriptions.has_rejected() && !subscriptions.is_confirmed(&web));
        subscriptions.check_service(&web);
        assert_eq!(send(&mut subscriptions, 8), 1);
        subscriptions.reply("1", true);
        assert!(!subscriptions.has_rejected() && subscriptions.is_confirmed(&web));
    }
}
