//! Handles the requests of a stream: replies to responses, and changes of the subscriptions.

use std::{collections::BTreeSet, mem, time::Duration};

use bytes::Bytes;
use quorate_gateway::Error;
use quorate_model::{Consistency, Permission, ServiceAction};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Stream;
use crate::{
    name::{NAME_LEN_MAX, Name},
    request::{Request, Variant, short_text},
    resources::Kind,
    response::Version,
    slots::ClientSlots,
    subscriptions::{NAMES_MAX, Source},
};

/// How long a member may take to reach the revision of a client. Then the client can try another member.
const REACH_TIME: Duration = Duration::from_secs(5);

/// The processor time for a byte of a request, and for a name that may have changed.
const TIME_PER_BYTE: Duration = Duration::from_nanos(20);
const TIME_PER_NAME: Duration = Duration::from_micros(3);

const WILDCARD: &[u8] = b"*";

impl Stream {
    pub(super) async fn handle_message(&mut self, message: Bytes) -> Result<(), Error> {
        self.spend(message.len(), TIME_PER_BYTE).await;
        self.handle(Request::decode(self.variant, &message)?).await
    }

    /// Lists the clusters of a wildcard even after an error: they show which endpoints a refused client still calls.
    pub(super) async fn handle_first(&mut self) -> Result<(), Error> {
        let Some(first) = self.first.take() else {
            return Ok(());
        };
        let handled = self.handle(*first).await;
        handled.and(self.take_changes(Kind::Clusters).await)
    }

    async fn handle(&mut self, mut request: Request) -> Result<(), Error> {
        let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.type_url() == request.type_url) else {
            // The end of the stream would also stop the types that are served.
            let type_url = short_text(request.type_url.as_bytes());
            self.session
                .report_problem(format!("the type {type_url} is not served"));
            return Ok(());
        };
        let is_first = !mem::replace(&mut self.types[kind as usize].is_requested, true);
        if is_first {
            self.is_resumed |= !request.versions.is_empty();
            if kind == Kind::Endpoints {
                self.slots = ClientSlots::of_version(&request.version_text, self.shared.random());
            }
            // Boxed, so that idle streams do not have the memory of this future.
            Box::pin(self.reach(&request.versions)).await?;
        }
        self.record_reply(kind, &request.nonce, request.rejection.take());
        let count = match self.variant {
            Variant::StateOfTheWorld => self.replace_names(kind, &request.names),
            Variant::Delta => self.change_names(kind, &request, is_first),
        };
        let counted = self.count_names();
        let is_rejecting = self.types.iter().any(|it| it.subscriptions.has_rejected());
        self.session.set_rejecting(is_rejecting);
        drop(request);
        self.spend(count, TIME_PER_NAME).await;
        counted
    }

    /// Waits until this member has the state that the client has from an earlier stream.
    async fn reach(&mut self, versions: &[Version]) -> Result<(), Error> {
        // After a restore, the state of the client is of another epoch, and is replaced.
        let versions = versions.iter().filter(|version| version.epoch == self.epoch);
        let Some(revision) = versions.map(|version| version.revision).max() else {
            return Ok(());
        };
        let consistency = Consistency::AtLeast { epoch: None, revision };
        match self.call.registry().read_catalog(consistency, REACH_TIME).await {
            // The leader has confirmed that the version is from another cluster.
            Ok(_) | Err(quorate_registry::Error::RevisionAhead { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn record_reply(&mut self, kind: Kind, nonce: &str, rejection: Option<String>) {
        let Some(names) = self.subscriptions(kind).reply(nonce, rejection.is_none()) else {
            return;
        };
        if let Some(message) = rejection {
            tracing::debug!(address = ?self.call.address(), reason = message, "an xDS client has rejected a response");
            self.shared.rejections.add(1);
            self.session.reject(message);
        } else if kind == Kind::Endpoints {
            self.confirm(names.iter().map(AsRef::as_ref), true);
        }
    }

    /// Confirms the services of these names, if the client has all their current endpoints.
    pub(super) fn confirm<'a>(&self, names: impl Iterator<Item = &'a Name>, has_acknowledged: bool) {
        let endpoints = &self.types[Kind::Endpoints as usize].subscriptions;
        let mut services: Vec<_> = names.filter_map(|name| name.service.as_ref()).collect();
        services.dedup();
        services.retain(|service| endpoints.is_confirmed(service));
        if has_acknowledged || !services.is_empty() {
            self.session.confirm(services, has_acknowledged);
        }
    }

    /// Follows a request with all names. Returns the number of names that it has examined.
    fn replace_names(&mut self, kind: Kind, names: &[Bytes]) -> usize {
        let resources = &mut self.types[kind as usize];
        let hash = names.iter().fold(0, |hash, name| xxh3_64_with_seed(name, hash));
        if resources.names_hash.replace(hash) == Some(hash) {
            return 0;
        }
        resources.has_had_names |= !names.is_empty();
        let is_wildcard = !resources.has_had_names || names.iter().any(|name| name == WILDCARD);
        let wanted: BTreeSet<Name> = names.iter().filter_map(|name| self.parse(name)).collect();
        let current = self.subscriptions(kind).named();
        let unwanted: Vec<_> = current.filter(|name| !wanted.contains(&***name)).cloned().collect();
        self.unsubscribe(kind, unwanted.iter().map(AsRef::as_ref));
        self.set_wildcard(kind, is_wildcard);
        for name in &wanted {
            self.subscribe(kind, name);
        }
        names.len() + unwanted.len()
    }

    /// The same for a request with the changes of the names.
    fn change_names(&mut self, kind: Kind, request: &Request, is_first: bool) -> usize {
        let has_wildcard = |names: &[Bytes]| names.iter().any(|name| name == WILDCARD);
        if has_wildcard(&request.names) || is_first && request.names.is_empty() {
            self.set_wildcard(kind, true);
        } else if has_wildcard(&request.removed_names) {
            self.set_wildcard(kind, false);
        }
        let is_wildcard = self.types[kind as usize].is_wildcard;
        let unwanted: BTreeSet<Name> = request
            .removed_names
            .iter()
            .filter_map(|name| self.parse(name))
            .collect();
        self.unsubscribe(kind, unwanted.iter());
        // The client cannot know whether the wildcard includes the name.
        for name in unwanted.iter().filter(|_| is_wildcard) {
            self.subscriptions(kind).repeat(name);
            self.subscriptions(kind).report_removed(name);
        }
        for name in &request.names {
            if let Some(name) = self.parse(name) {
                self.subscribe(kind, &name);
                // The client may have dropped the resource.
                self.subscriptions(kind).repeat(&name);
                self.subscriptions(kind).report_removed(&name);
            }
        }
        if is_first && is_wildcard && kind == Kind::Clusters {
            let clusters = &mut self.types[kind as usize].subscriptions;
            for name in request.known_names.iter().filter_map(|name| Name::parse(name)) {
                self.wildcard.keep(&name, clusters);
                clusters.report_removed(&name);
            }
        }
        request.names.len() + request.removed_names.len() + request.known_names.len()
    }

    /// An invalid name does not end the stream: Envoy takes names from the requests of its users.
    fn parse(&self, bytes: &[u8]) -> Option<Name> {
        if bytes == WILDCARD {
            return None;
        }
        let name = Name::parse(bytes);
        if name.as_ref().is_none_or(|name| name.service.is_none()) {
            self.session.report_problem(format!(
                "{:?} is no name of a service: use SERVICE or SERVICE.service.NAMESPACE.ns.quorate, with at most \
                 {NAME_LEN_MAX} characters",
                short_text(bytes)
            ));
        }
        name
    }

    fn subscribe(&mut self, kind: Kind, name: &Name) {
        let subscriptions = self.subscriptions(kind);
        let new_service = (name.service.as_ref()).filter(|service| !subscriptions.has_service(service));
        if !subscriptions.add(name, Source::Named) {
            (self.session).report_problem(format!(
                "names beyond the limit of {NAMES_MAX} for a stream are not served"
            ));
        } else if let (Kind::Listeners, Some(service), true) = (kind, new_service, self.may_lose_endpoints) {
            self.session.watch(service);
        } else if let (Kind::Endpoints, Some(service)) = (kind, new_service) {
            self.session.watch(service);
            let watching = self
                .call
                .registry()
                .lookups()
                .count_in_any_case(service, self.client_id.as_ref());
            self.watching.insert(service.clone(), watching);
            // While access is open, this records a caller that would be refused.
            drop((self.call.registry()).catalog_with(Permission::Service(ServiceAction::Read, service.clone())));
        }
    }

    fn unsubscribe<'a>(&mut self, kind: Kind, names: impl Iterator<Item = &'a Name> + Clone) {
        for name in names.clone() {
            if kind == Kind::Endpoints {
                self.slots.remove(&name.text);
            }
            let subscriptions = self.subscriptions(kind);
            subscriptions.remove(name, Source::Named);
            let unused = (name.service.as_ref()).filter(|service| !subscriptions.has_service(service));
            if let (Kind::Endpoints, Some(service)) = (kind, unused) {
                self.session.unwatch(service);
                self.watching.remove(service);
            } else if let (Kind::Listeners, Some(service), true) = (kind, unused, self.may_lose_endpoints)
                && !self.watching.contains_key(service)
            {
                self.session.unwatch(service);
            }
        }
        if kind == Kind::Endpoints {
            self.confirm(names, false);
        }
    }

    /// Endpoints have no wildcard, and that of listeners is empty: Envoy keeps its own.
    fn set_wildcard(&mut self, kind: Kind, is_on: bool) {
        let resources = &mut self.types[kind as usize];
        if kind == Kind::Endpoints || mem::replace(&mut resources.is_wildcard, is_on) == is_on {
            return;
        }
        resources.needs_response = is_on;
        if kind == Kind::Clusters {
            self.session.set_wildcard(is_on);
            self.wildcard.clear(&mut resources.subscriptions);
        }
    }
}
