//! Answers the queries that other members forward, with the settings of those members.

use std::{collections::VecDeque, panic::AssertUnwindSafe, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, stream};
use hickory_proto::op::ResponseCode;
use quorate_gateway::{ClientConnection, Credentials, Gateway};
use quorate_registry::{DnsQueries, DnsQuery};
use rand::rngs::StdRng;

use crate::{
    CONCURRENT_QUERIES, Hosts, QUERY, Settings, TimesToLive,
    message::{Request, Transport},
    resolver::{Resolver, TIMEOUT, failure},
};

/// Each combination of settings has a resolver with its own caches. Usually, all members have the same settings.
const RESOLVERS_MAX: usize = 4;

/// Answers the queries of other members. Needs no DNS port.
pub async fn serve_peers(mut queries: DnsQueries, gateway: Gateway, hosts: Hosts, mut random: StdRng) {
    let mut resolvers = VecDeque::<Arc<Resolver>>::new();
    let mut resolver_with = move |settings: Settings| {
        if let Some(resolver) = resolvers.iter().find(|it| it.settings == settings) {
            return Arc::clone(resolver);
        }
        let resolver = Arc::new(Resolver::new(settings, hosts.clone(), &mut random));
        resolvers.push_front(Arc::clone(&resolver));
        resolvers.truncate(RESOLVERS_MAX);
        resolver
    };
    let gateway = &gateway;
    let queries = stream::poll_fn(move |context| queries.poll_recv(context));
    let served = queries.for_each_concurrent(CONCURRENT_QUERIES, move |(query, reply)| {
        let resolver = resolver_with(settings_of(&query));
        async move {
            // All queries share one task, which a fault in one of them must not end.
            let responding = AssertUnwindSafe(respond(gateway, &resolver, &query));
            if let Ok(Some(response)) = responding.catch_unwind().await {
                let _member_has_given_up = reply.send(response);
            }
        }
    });
    served.await;
}

fn settings_of(query: &DnsQuery) -> Settings {
    Settings {
        ttl: TimesToLive {
            positive: query.ttl,
            negative: query.negative_ttl,
        },
        datacenter: query.datacenter.clone(),
    }
}

/// None if this member cannot answer now.
async fn respond(gateway: &Gateway, resolver: &Arc<Resolver>, query: &DnsQuery) -> Option<Vec<u8>> {
    let transport = if query.is_tcp { Transport::Tcp } else { Transport::Udp };
    let request = Request::parse(&query.message, transport).ok()?;
    let connection = ClientConnection::from(query.client);
    let credentials = Credentials::forwarded(&connection, query.sender.as_ref());
    // Also for a reverse query: the registry then refuses an invalid token.
    let admitted = gateway.admit(QUERY, credentials, Some(TIMEOUT)).await;
    let call = admitted.ok().filter(|call| call.registry().is_ready())?;
    match call.run(resolver.respond(&call, &request)).await {
        Ok(response) => Some(response),
        Err(error) => {
            let answer = failure(&error);
            (answer.code != ResponseCode::ServFail).then(|| request.respond(&answer, 0))
        }
    }
}
