//! The routes that read. All of them use the state of this member, so that they work without a quorum.
//!
//! A member that is cut off from all voters serves its last state, and only writes and heartbeats fail there. The Java
//! client keeps reading from it, even after its heartbeats have moved to another member.

use std::time::Duration;

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use quorate_model::{Consistency, NamespaceName, ReadableServices, Revision, WatchScope};
use quorate_registry::Cache;
use rand::RngExt as _;

use crate::{
    catalog::Name,
    listing::{self, Query, Subject},
    names,
    refusal::Refusal,
    repairs::{Host, Repair},
    request::Request,
    writer::{Encoding, Format},
};

/// One of this many deltas repairs the cache of its client. A hash only counts, so it misses a replaced instance.
const REPAIR_INTERVAL: u32 = 20;

/// How long a request waits for a member that is behind. Its client then tries the next one.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// `GET apps`
pub(crate) async fn applications(request: &Request<'_>) -> Result<Response, Refusal> {
    count_reader(request);
    let response = list(request, Subject::Applications).await?;
    if request.encoding().format == Format::Xml {
        let ((_, readable), now) = (begin(request).await?, request.call.registry().clock().now());
        request
            .shared
            .repairs()
            .record_full_fetch(Host::of(request), &readable, now);
    }
    Ok(response)
}

/// `GET apps/delta`
pub(crate) async fn delta(request: &Request<'_>) -> Result<Response, Refusal> {
    count_reader(request);
    let Request { shared, call, .. } = request;
    let drawn = {
        let mut random = shared.random.lock();
        random
            .random_ratio(1, REPAIR_INTERVAL)
            .then(|| Repair::draw(&mut *random))
    };
    let repair = match request.encoding().format {
        Format::Json => drawn.and(Some(Repair::Refresh)),
        Format::Xml => {
            let (applied, readable) = begin(request).await?;
            let gaps = shared.follower.catalog(applied).await?.history.gaps;
            let host = Host::of(request);
            let now = call.registry().clock().now();
            shared.repairs().select(host, &readable, gaps, now, drawn)
        }
    };
    list(request, Subject::Delta(repair)).await
}

/// `GET vips/VIP` and `GET svips/VIP`
pub(crate) async fn vip(request: &Request<'_>, is_secure: bool) -> Result<Response, Refusal> {
    count_lookup(request)?;
    // Any application can have this address.
    (request.call.registry())
        .propagation()
        .record_cached_namespace(&NamespaceName::default(), Cache::EUREKA);
    let vip = names::in_upper_case(&request.arguments.name);
    list(request, Subject::Vip { vip, is_secure }).await
}

/// `GET apps/APP`
pub(crate) async fn application(request: &Request<'_>) -> Result<Response, Refusal> {
    count_lookup(request)?;
    list(
        request,
        Subject::Application(names::in_upper_case(&request.arguments.name)),
    )
    .await
}

/// `GET instances/ID`
pub(crate) async fn instance_by_id(request: &Request<'_>) -> Result<Response, Refusal> {
    names::check_id(&request.arguments.id)?;
    list(request, Subject::InstanceById(request.arguments.id.clone())).await
}

/// `GET apps/APP/ID`. It is not counted as a lookup: Spring requests its own instance in this way.
pub(crate) async fn instance(request: &Request<'_>) -> Result<Response, Refusal> {
    let (applied, readable) = begin(request).await?;
    let catalog = request.shared.follower.catalog(applied).await?;
    let name = Name::new(&request.arguments.name, &request.arguments.id);
    let encoding = request.encoding();
    let bytes = listing::encode_instance(catalog.get(&name, &readable), encoding)?;
    Ok(response(encoding, bytes.len(), request.call.respond(bytes)?))
}

fn count_lookup(request: &Request<'_>) -> Result<(), Refusal> {
    let registry = request.call.registry();
    let service = request.service()?;
    drop(registry.lookups().count_in_any_case(&service, None));
    registry
        .propagation()
        .record_cached_in_any_case(&service, Cache::EUREKA);
    Ok(())
}

fn count_reader(request: &Request<'_>) {
    let registry = request.call.registry();
    let namespace = NamespaceName::default();
    registry.lookups().count_reader(&namespace);
    registry
        .propagation()
        .record_cached_namespace(&namespace, Cache::EUREKA);
}

async fn list(request: &Request<'_>, subject: Subject) -> Result<Response, Refusal> {
    let Request { shared, call, .. } = request;
    let ((applied, readable), encoding) = (begin(request).await?, request.encoding());
    let query = Query {
        subject,
        readable,
        encoding,
    };
    let bytes = shared.responses.get(call, &shared.follower, applied, query).await?;
    Ok(response(encoding, bytes.len(), call.respond_shared(bytes)?))
}

/// Returns the revision of this member, and the services that the caller may read.
///
/// Fails if the member has not caught up since its start, or is behind a working quorum: a client replaces its cache
/// with the response.
async fn begin(request: &Request<'_>) -> Result<(Revision, ReadableServices), Refusal> {
    let registry = request.call.registry();
    let mut read = registry.read_catalog(Consistency::Stale, CATCH_UP_TIME).await?;
    if read.header.staleness.is_none() || !registry.is_ready() && !registry.peers_with_quorum().is_empty() {
        read = registry.read_catalog(Consistency::Linearizable, CATCH_UP_TIME).await?;
    }
    // Callers that may read the whole namespace share their responses, whichever other rules they have.
    let namespace = WatchScope::Namespace(NamespaceName::default());
    Ok((read.value.revision(), read.value.readable().within(&namespace)))
}

fn response(encoding: Encoding, len: usize, body: Body) -> Response {
    let content_type = match encoding.format {
        Format::Json => "application/json",
        Format::Xml => "application/xml; charset=utf-8",
    };
    let compression = encoding.is_compressed.then_some([(CONTENT_ENCODING, "gzip")]);
    (
        [(CONTENT_TYPE, content_type)],
        [(CONTENT_LENGTH, len)],
        compression,
        body,
    )
        .into_response()
}
