//! Answers the queries that other members forward, with the settings of those members.

use std::{collections::VecDeque, panic::AssertUnwindSafe, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, stream};
use quorate_gateway::Gateway;
use quorate_registry::{DnsQueries, Tasks};
use rand::{SeedableRng as _, rngs::StdRng};

use super::{Hosts, Parts, Resolver, TimesToLive, server::CONCURRENT_QUERIES};

/// Each combination of settings has a resolver with its own caches. Usually, all members have the same settings.
const RESOLVERS_MAX: usize = 4;

/// Answers the queries of other members. Needs no DNS port.
pub async fn serve_peers(mut queries: DnsQueries, gateway: Gateway, tasks: Tasks, hosts: Hosts, mut random: StdRng) {
    let mut resolvers = VecDeque::<Arc<Resolver>>::new();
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
        let resolver = Arc::new(Resolver::new(parts, hosts.clone()));
        resolvers.push_front(Arc::clone(&resolver));
        resolvers.truncate(RESOLVERS_MAX);
        resolver
    };
    let queries = stream::poll_fn(move |context| queries.poll_recv(context));
    let served = queries.for_each_concurrent(CONCURRENT_QUERIES, move |(query, sender)| {
        let (positive, negative) = (query.ttl, query.negative_ttl);
        let resolver = resolver_with(TimesToLive { positive, negative }, &query.datacenter);
        async move {
            // All queries share one task, which a fault in one of them must not end.
            if let Ok(Some(response)) = AssertUnwindSafe(resolver.respond_to_peer(&query)).catch_unwind().await {
                drop(sender.send(response));
            }
        }
    });
    served.await;
}
