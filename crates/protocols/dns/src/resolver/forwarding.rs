//! Both ends of a forwarded query: the member that is behind, and the voter that responds (ADR 58).

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hickory_proto::op::ResponseCode;
use quorate_consul_mapping::discovery::MEMBERS_SERVICE;
use quorate_gateway::{Call, ClientConnection, Credentials, Error, Reason};
use quorate_model::{Consistency, Revision};
use quorate_registry::{DnsQuery, DnsResponse, Registry, RequestSource};
use tokio::time::{Instant, sleep};

use super::{QUERY, Resolver, SYNCHRONIZE, TIMEOUT, code};
use crate::{
    forwarder::{CHECK_INTERVAL, SHORT_LEN_MAX, Wait, Wanted},
    hosts,
    instance_filter::{ServiceDigests, finds_same_query, may_contain},
    message::{Answer, Request, Transport, has_answers},
    name::{Subject, parse_labels},
    pauses::PAUSE_MIN,
    records::Omitted,
};

/// The interval at which a member that is behind looks for a voter, and for a replaced DNS token.
const LAG_INTERVAL: Duration = Duration::from_secs(1);

impl Resolver {
    /// Keeps the filters current without queries too: over a slow link, a filter takes longer than a client waits.
    pub(crate) async fn observe_lag(self: Arc<Self>, registry: Registry) {
        let connection = ClientConnection::from(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let credentials = Credentials::of_connection(&connection);
        let anonymous = registry.on_behalf_of(registry.authenticate(None, RequestSource::default()));
        let mut readiness = registry.readiness();
        while readiness.wait_for(|is_ready| !is_ready).await.is_ok() {
            if self.forwarder.peer(&anonymous).is_some()
                && let Ok(call) = self.gateway.admit(SYNCHRONIZE, credentials, Some(TIMEOUT)).await
            {
                let filtering = async {
                    // Without a valid token, the voter would only record refusals.
                    if call.registry().catalog().is_ok() {
                        self.forwarder.keep_filtering(call.registry());
                    }
                    Ok(())
                };
                let _retried_anyway: Result<(), Error> = call.run(filtering).await;
            }
            sleep(LAG_INTERVAL).await;
        }
    }

    /// The response of this member or of another member, whichever is newer.
    pub(super) async fn newest_response(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        source: SocketAddr,
        mut wait: Wait,
    ) -> Result<Vec<u8>, Error> {
        // For clients, this only prolongs the pause.
        while self.pauses.is_recovering(&**call.registry().clock()) && !self.has_contact(call).await {
            sleep(CHECK_INTERVAL).await;
            wait.deadline += CHECK_INTERVAL;
            call.next_step();
        }
        let (registry, removals) = (call.registry(), &self.forwarder.removals);
        let (first_version, started) = ((registry.revision(), removals.generation()), Instant::now());
        let mut own = self.answer(call, request).await?;
        // The own lookups may be for replaced host names, and must not use up the time for the other member.
        wait.deadline += started.elapsed().min(hosts::WAIT_MAX);
        let wanted = || Wanted::of(request.query.name(), &self.datacenter).with_selection(registry, &self.templates);
        let exchange = self.forwarder.ask(call, request, source, &own, wanted, wait).await;
        // A barrier may have passed this member meanwhile.
        let revision = registry.revision();
        if (revision, removals.generation()) != first_version {
            own = self.answer(call, request).await?;
        }
        let (fingerprint, omitted) = (own.fingerprint(), own.records.as_ref().map(|it| it.omitted));
        let only_removed = || {
            let message = "this member is behind, and knows only removed instances: ask again, or use another member";
            Error::new(Reason::Overloaded, message)
        };
        if let Some(exchange) = &exchange
            && let Some(newer) = exchange.newest()
            && newer.revision > revision
            && newer.fingerprint != fingerprint
            && let Some(adopted) = request.adopt(&newer.message, self.draw())
        {
            let is_old = exchange.is_old() && has_answers(&adopted);
            let live = is_old.then(|| self.without_removed(call, request, &own, newer.revision, &adopted));
            match live.flatten() {
                None => return Ok(adopted),
                Some(live) if has_answers(&live) => return Ok(live),
                Some(_) if own.records.as_ref().is_none_or(|it| it.is_empty()) => return Err(only_removed()),
                Some(_) => {}
            }
        }
        if omitted == Some(Omitted::All) && !exchange.is_some_and(|it| it.has_answer(fingerprint)) {
            return Err(only_removed());
        }
        Ok(request.respond(&own, self.draw()))
    }

    /// Whether this member is current, or can ask a voter. Right after a pause, the readiness is outdated.
    async fn has_contact(&self, call: &Call) -> bool {
        let registry = call.registry();
        if !registry.is_ready() {
            return self.forwarder.peer(registry).is_some();
        }
        // A caller without a valid token gets no instances.
        if registry.catalog().is_err() {
            return true;
        }
        let read = registry.read_catalog(Consistency::Stale, call.time_left()).await;
        let staleness = read.ok().and_then(|read| read.header.staleness);
        staleness.is_some_and(|time| time < PAUSE_MIN)
    }

    /// A forwarded response without the instances that were removed after its revision; none if no filter can tell.
    fn without_removed(
        &self,
        call: &Call,
        request: &Request<'_>,
        own: &Answer,
        revision: Revision,
        response: &[u8],
    ) -> Option<Vec<u8>> {
        let catalog = call.registry().catalog().ok()?;
        let filters = self.forwarder.removals.filters_after(revision, &catalog);
        let (_, subject) = parse_labels(request.query.name(), &self.datacenter)?;
        if let Subject::Query { name, .. } = &subject
            && !finds_same_query(&filters, name, catalog.all_queries().find(name)?)
        {
            return None;
        }
        let key = if let Subject::Service { selections, .. } = &subject
            && let [only] = &selections[..]
        {
            only.key()
        } else {
            own.records.as_ref()?.service.clone()?
        };
        let service = ServiceDigests::of(&key);
        if key.service.as_str().eq_ignore_ascii_case(MEMBERS_SERVICE) || may_contain(&filters, &[service.indirect()]) {
            return None;
        }
        request.retain_answers(response, |ip, port| {
            may_contain(&filters, &service.endpoint(&ip.into(), port))
        })
    }

    /// The response to a query that another member has forwarded; none if this member cannot answer now.
    pub(crate) async fn respond_to_peer(self: &Arc<Self>, query: &DnsQuery) -> Option<DnsResponse> {
        let transport = if query.is_tcp { Transport::Tcp } else { Transport::Udp };
        let request = Request::parse(&query.message, transport).ok()?;
        let connection = ClientConnection::from(query.client);
        let credentials = Credentials::forwarded(&connection, query.sender);
        // Also for a reverse query: the registry then refuses an invalid token, and that refusal has a revision.
        let admitted = self.gateway.admit(QUERY, credentials, Some(TIMEOUT)).await;
        let call = admitted.ok().filter(|call| call.registry().is_ready())?;
        let revision = call.registry().revision();
        let answer = call.run(self.answer(&call, &request)).await;
        let answer = answer.unwrap_or_else(|error| code(&error).into());
        let fingerprint = answer.fingerprint();
        let message = (!query.known_fingerprints.contains(&fingerprint)).then(|| request.respond(&answer, self.draw()));
        let message = message.filter(|message| query.accepts_long || message.len() <= SHORT_LEN_MAX);
        (answer.code != ResponseCode::ServFail).then(|| DnsResponse {
            message: message.unwrap_or_default().into(),
            revision,
            fingerprint,
        })
    }
}
