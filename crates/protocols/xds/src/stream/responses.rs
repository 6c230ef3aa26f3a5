//! Builds the responses of a stream.

use std::{mem, sync::Arc, time::Duration};

use axum::body::Body;
use futures::FutureExt as _;
use quorate_gateway::{Error, WAITING_LEN_MIN};
use quorate_registry::ReadableCatalog;
use tokio::time::Instant;

use super::Stream;
use crate::{
    endpoints::EndpointList,
    localities::{Localities, Program},
    name::Name,
    request::Variant,
    resources::{self, Kind},
    response::{Response, Version},
    wildcard::LISTED_MAX,
};

/// The processor time for a resource, for an instance or a service that is examined, and for a byte of a response.
const TIME_PER_RESOURCE: Duration = Duration::from_micros(3);
const TIME_PER_INSTANCE: Duration = Duration::from_micros(1);
const TIME_PER_BYTE: Duration = Duration::from_nanos(1);

/// The estimated processor time after which a long response of endpoints is sent. No limit counts such a response before
/// it is complete, so it is built without a pause.
const BUILD_TIME_MAX: Duration = Duration::from_millis(10);

/// The hash of clusters and listeners, which never change for a client.
const CONSTANT: u64 = 0;

/// How long a list waits for the first lookup of a host name. It delays the drains of its service, and Envoy's start.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// The same for the first list of a name, if the client may lose endpoints by it, or needs it only for this service.
/// Resolvers try their second server after 5 s, and clients give up on a resource after 15 s.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_secs(12);

impl Stream {
    /// The next response of a type, if one is due and the client has replied to the last one.
    /// `admitted` is a postponed list of endpoints for which the member has memory now.
    pub(super) async fn next_response(
        &mut self,
        kind: Kind,
        mut admitted: Option<Arc<Name>>,
    ) -> Result<Option<Body>, Error> {
        let resources = &self.types[kind as usize];
        if !resources.is_requested || resources.subscriptions.is_awaiting_reply() {
            return Ok(None);
        }
        if kind == Kind::Endpoints && admitted.is_none() {
            // A stream with frequent changes is never idle, and must still get its postponed lists.
            let wait = self.memory_wait.next(&self.call, &resources.subscriptions);
            admitted = wait.now_or_never().transpose()?;
        }
        let response = loop {
            self.take_changes(kind).await?;
            let resources = &mut self.types[kind as usize];
            let needs_response = mem::take(&mut resources.needs_response);
            if !needs_response && admitted.is_none() && !resources.subscriptions.has_due() {
                return Ok(None);
            }
            let response = self.build(kind, admitted.take()).await?;
            if needs_response || !response.is_empty() {
                break response;
            }
        };
        self.count_names()?;
        self.last_nonce += 1;
        let nonce = self.last_nonce.to_string();
        self.subscriptions(kind).await_reply(nonce.clone());
        self.shared.responses.add(1);
        let message = response.encode(self.variant, nonce);
        let len = message.len();
        // Before other streams run, so that they see its memory.
        let body = self.call.stream_message(message);
        self.spend(len, TIME_PER_BYTE).await;
        Ok(Some(body))
    }

    /// A response with the due resources that differ from those of the client.
    async fn build(&mut self, kind: Kind, admitted: Option<Arc<Name>>) -> Result<Response, Error> {
        // Loaded after the changes were taken, so that it contains them.
        let catalog = self.catalog()?;
        let epoch = self.epoch;
        let revision = catalog.revision();
        let session = self.session_id;
        let mut response = Response::new(
            kind,
            Version {
                epoch,
                revision,
                session,
            },
        );
        response.removed = self.subscriptions(kind).take_removed();
        match kind {
            Kind::Clusters => {
                let program = self.layout.program;
                let encode = |name: &str| resources::cluster(name, program);
                self.add_constant(kind, &catalog, encode, &mut response).await;
            }
            Kind::Endpoints => self.add_endpoints(&catalog, admitted, &mut response).await,
            Kind::Listeners => {
                self.add_constant(kind, &catalog, resources::listener, &mut response)
                    .await;
            }
        }
        self.types[kind as usize].was_full = response.is_full() && self.subscriptions(kind).has_due();
        Ok(response)
    }

    pub(super) async fn take_changes(&mut self, kind: Kind) -> Result<(), Error> {
        let resources = &mut self.types[kind as usize];
        // The rest of a long response comes first, so that frequent changes cannot displace it.
        if kind == Kind::Endpoints && !mem::take(&mut resources.was_full) {
            for service in self.session.take_changed() {
                resources.subscriptions.check_service(&service);
            }
        }
        if kind == Kind::Clusters && resources.is_wildcard {
            let changed = self.session.take_listed();
            if changed.as_ref().is_none_or(|changed| !changed.is_empty()) {
                let catalog = self.catalog()?;
                let clusters = &mut self.types[kind as usize].subscriptions;
                let (count, has_room) = self.wildcard.update(&catalog, changed, clusters);
                if !has_room {
                    let problem = format!("the wildcard lacks services beyond its limit of {LISTED_MAX}: set patterns");
                    self.session.report_problem(problem);
                }
                let counted = self.count_names();
                self.spend(count, TIME_PER_INSTANCE).await;
                counted?;
            }
        }
        Ok(())
    }

    async fn add_endpoints(
        &mut self,
        catalog: &ReadableCatalog,
        mut admitted: Option<Arc<Name>>,
        response: &mut Response,
    ) {
        let mut unchanged = Vec::new();
        while !response.is_full()
            && let Some(name) = admitted
                .clone()
                .or_else(|| self.subscriptions(Kind::Endpoints).next_due())
        {
            let (list, examined) = self
                .shared
                .lists
                .get(self.call.registry(), catalog, &name, &self.layout);
            let list = self.without_needless_spares(&name, list);
            if let Some(lifetime) = list.lifetime {
                self.subscriptions(Kind::Endpoints).recheck_within(&name, lifetime);
            }
            let len = list.localities.encoded_len();
            let has_memory = admitted.take().is_some() || self.call.has_stream_memory(len);
            if list.pending_since.is_some_and(|since| self.defer(&name, since)) {
                tracing::trace!(name = &*name.text, "the endpoints wait for the lookup of a host name");
            } else if !has_memory && self.subscriptions(Kind::Endpoints).sent_hash(&name) != Some(list.hash) {
                self.subscriptions(Kind::Endpoints).postpone(&name, len);
            } else if self.subscriptions(Kind::Endpoints).offer(&name, list.hash) {
                let resource = self.layout.resource(&name.text, &list.localities, &mut self.slots);
                response.push(&name.text, list.hash, list.revision, resource);
                // Several short responses need no wait, after which Envoy might start without endpoints.
                response.is_closed = !self.call.has_stream_memory(response.len);
            } else {
                unchanged.push(name);
            }
            if let Some(count) = examined {
                self.shared.encodes.add(1);
                self.spent += TIME_PER_INSTANCE * u32::try_from(count).unwrap_or(u32::MAX);
            }
            if response.len < WAITING_LEN_MIN {
                self.spend(1, TIME_PER_RESOURCE).await;
            } else {
                self.spent += TIME_PER_RESOURCE;
                response.is_closed |= self.spent >= BUILD_TIME_MAX;
            }
        }
        response.version_suffix = self.slots.version_suffix();
        self.confirm(unchanged.iter().map(AsRef::as_ref), false);
    }

    /// A client that has never had endpoints of a name needs no spare localities, which would obscure its error.
    fn without_needless_spares(&mut self, name: &Name, list: Arc<EndpointList>) -> Arc<EndpointList> {
        if list.has_instances || self.is_resumed {
            return list;
        }
        let empty = EndpointList::new(Localities::default(), list.revision);
        match self.subscriptions(Kind::Endpoints).sent_hash(name) {
            Some(hash) if hash != empty.hash => list,
            _ => Arc::new(empty),
        }
    }

    /// Defers the list of a name for a pending lookup. Returns false if it has waited long enough.
    fn defer(&mut self, name: &Name, lookup_start: Instant) -> bool {
        let can_wait = self.is_resumed || self.layout.program != Program::Proxy;
        let endpoints = self.subscriptions(Kind::Endpoints);
        let wait = if can_wait && endpoints.sent_hash(name).is_none() {
            FIRST_LOOKUP_WAIT
        } else {
            LOOKUP_WAIT
        };
        // The second limit applies to a service that keeps getting new names.
        lookup_start.elapsed() < wait && endpoints.defer(name).elapsed() < wait
    }

    async fn add_constant(
        &mut self,
        kind: Kind,
        catalog: &ReadableCatalog,
        encode: impl Fn(&str) -> Vec<u8>,
        response: &mut Response,
    ) {
        // In state of the world, a resource that is missing from a response is removed.
        let is_complete = self.variant == Variant::StateOfTheWorld;
        if is_complete {
            self.subscriptions(kind).check_all();
        }
        while (is_complete || !response.is_full())
            && let Some(name) = self.subscriptions(kind).next_due()
        {
            // Envoy uses a new cluster only after it has received endpoints for it.
            if self.subscriptions(kind).offer(&name, CONSTANT) && kind == Kind::Clusters {
                self.subscriptions(Kind::Endpoints).repeat(&name);
            }
            response.push(&name.text, CONSTANT, catalog.revision(), encode(&name.text));
            self.spend(1, TIME_PER_RESOURCE).await;
        }
    }
}
