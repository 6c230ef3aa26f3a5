//! Both ends of a forwarded query: the member that is behind, and the voter that responds (ADR 58).

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use hickory_proto::op::ResponseCode;
use quorate_gateway::{Call, ClientConnection, Credentials, Error, Reason};
use quorate_model::Revision;
use quorate_registry::{DnsQuery, DnsResponse};
use tokio::time::Instant;

use super::{QUERY, Resolver, TIMEOUT, code};
use crate::{
    encoded_answers::append_provenance,
    forwarder::{SHORT_LEN_MAX, Wait, Wanted},
    hosts,
    instance_filter::may_contain,
    message::{Answer, Request, Transport, has_answers},
    provenance::Provenance,
    records::Omitted,
};

impl Resolver {
    /// The response of this member or of another member, whichever is newer.
    pub(super) async fn newest_response(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        source: SocketAddr,
        mut wait: Wait,
    ) -> Result<Vec<u8>, Error> {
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
            && let Some((adopted, provenance)) = request.adopt(&newer.message, self.draw())
        {
            let is_old = exchange.is_old() && has_answers(&adopted);
            let live = is_old.then(|| self.without_removed(call, request, &provenance, newer.revision, &adopted));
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

    /// A forwarded response without the instances that were removed after its revision; none if it is about no service.
    fn without_removed(
        &self,
        call: &Call,
        request: &Request<'_>,
        provenance: &[u8],
        revision: Revision,
        response: &[u8],
    ) -> Option<Vec<u8>> {
        let (provenance, catalog) = (Provenance::decode(provenance)?, call.registry().catalog().ok()?);
        let filters = self.forwarder.removals.filters_after(revision, &catalog);
        request.retain_answers(response, |host, port| {
            provenance.is_live(host, port, |entries| may_contain(&filters, entries))
        })
    }

    /// None if the message is too long.
    fn message_for_peer(&self, request: &Request<'_>, answer: &Answer, accepts_long: bool) -> Option<Vec<u8>> {
        let mut message =
            Some(request.respond(answer, self.draw())).filter(|it| accepts_long || it.len() <= SHORT_LEN_MAX)?;
        if let Some(provenance) = answer.records.as_ref().and_then(|it| it.provenance.as_ref()) {
            let mut addresses = BTreeSet::new();
            request.retain_answers(&message, |host, _| {
                addresses.extend(host.ip());
                false
            });
            append_provenance(&mut message, &provenance.encode(&addresses));
        }
        (accepts_long || message.len() <= 3 * SHORT_LEN_MAX).then_some(message)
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
        let message = (!query.known_fingerprints.contains(&fingerprint))
            .then(|| self.message_for_peer(&request, &answer, query.accepts_long));
        (answer.code != ResponseCode::ServFail).then(|| DnsResponse {
            message: message.flatten().unwrap_or_default().into(),
            revision,
            fingerprint,
        })
    }
}
