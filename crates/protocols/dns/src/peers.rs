//! Answers the queries that other members forward, with the settings of those members.

use std::{
    collections::VecDeque,
    net::{Ipv4Addr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use futures::{FutureExt as _, StreamExt as _, stream};
use quorate_gateway::{ClientConnection, Credentials, Gateway};
use quorate_registry::{DnsNameRange, DnsNames, DnsQueries, DnsRequest, Sender, Tasks};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::sync::oneshot;

use super::{
    Hosts, Parts, Resolver, TimesToLive, forwarder::TIMEOUT, instance_filter, name_list, reader, resolver::SYNCHRONIZE,
    server::CONCURRENT_QUERIES,
};

/// Each combination of settings has a resolver with its own caches. Usually, all members have the same settings.
const RESOLVERS_MAX: usize = 4;

/// Answers the queries of other members. Needs no DNS port.
pub async fn serve_peers(mut queries: DnsQueries, gateway: Gateway, tasks: Tasks, hosts: Hosts, mut random: StdRng) {
    let (mut resolvers, gateway) = (VecDeque::<Arc<Resolver>>::new(), &gateway);
    let mut resolver_with = move |ttl: TimesToLive, datacenter: &str| {
        if let Some(resolver) = resolvers.iter().find(|it| it.has_settings(ttl, datacenter)) {
            return Arc::clone(resolver);
        }
        let parts = Parts {
            gateway: gateway.clone(),
            tasks: tasks.clone(),
            ttl,
            datacenter: datacenter.to_owned(),
            random: StdRng::from_rng(&mut random),
        };
        let mut resolver = Resolver::new(parts, hosts.clone());
        resolver.serves_peers = true;
        let resolver = Arc::new(resolver);
        resolvers.push_front(Arc::clone(&resolver));
        resolvers.truncate(RESOLVERS_MAX);
        resolver
    };
    let queries = stream::poll_fn(move |context| queries.poll_recv(context));
    let mut salt = 0_u32;
    let served = queries.for_each_concurrent(CONCURRENT_QUERIES, move |request| match request {
        DnsRequest::Answer(query, reply) => {
            let (positive, negative) = (query.ttl, query.negative_ttl);
            let resolver = resolver_with(TimesToLive { positive, negative }, &query.datacenter);
            respond(reply, async move { resolver.respond_to_peer(&query).await }).boxed()
        }
        DnsRequest::ListNames(range, sender, reply) => {
            salt = salt.wrapping_add(1);
            respond(reply, list_names(gateway, range, sender, salt)).boxed()
        }
    });
    served.await;
}

async fn respond<T>(reply: oneshot::Sender<T>, responding: impl Future<Output = Option<T>>) {
    // All requests share one task, which a fault in one of them must not end.
    if let Ok(Some(response)) = AssertUnwindSafe(responding).catch_unwind().await {
        drop(reply.send(response));
    }
}

async fn list_names(gateway: &Gateway, range: DnsNameRange, sender: Option<Sender>, salt: u32) -> Option<DnsNames> {
    // All members count as one caller each for lists, pages and filters, so that these wait for no other work.
    let is_filter = instance_filter::is_request(range);
    let caller = Ipv4Addr::new(0, 0, is_filter.into(), (is_filter || range.first_hash.is_some()).into());
    let connection = ClientConnection::from(SocketAddr::from((caller, 0)));
    let admitted = gateway
        .admit(SYNCHRONIZE, Credentials::forwarded(&connection, sender), Some(TIMEOUT))
        .await;
    let call = admitted.ok().filter(|call| call.registry().is_ready())?;
    let listing = async {
        let (worker, catalog) = (call.worker().await?, call.registry().catalog()?);
        if is_filter {
            let members = reader::members(call.registry());
            return worker
                .run(move || instance_filter::respond(&catalog, &members, range, salt))
                .await;
        }
        worker.run(move || name_list::list_for_peer(&catalog, range)).await
    };
    call.run(listing).await.ok()
}
