//! The callers of services.

use std::ops::Range;

use futures::future::join_all;
use hickory_proto::rr::RecordType;
use quorate_proto::registry::ResolveRequest;
use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure, resident};
use serde_json::json;
use tokio::{net::UdpSocket, time::timeout};

use super::{line, list, register, run_ok, start, texts};
use crate::{
    consul, dns,
    dns::DnsClient,
    grpc_api::wire,
    http::client::HttpApi,
    security::access::setup::enforce,
    xds::client::{Ads, ENDPOINTS, node},
};

pub(super) const CLIENT_ID: &str = "quorate-client-id";

/// The records that a member keeps for missing services.
pub(super) const MISSING_MAX: usize = 5_000;

/// Twelve times that limit. A member without optimizations needs about 40 seconds for these lookups.
/// `QUORATE_TEST_NAMES` overrides the number.
const INVENTED_NAMES: u32 = 60_000;

/// The callers for a query, from all pages: sorted, each as a line with these fields.
pub(super) async fn callers(api: &HttpApi, query: &str, fields: &[&str]) -> Vec<String> {
    let (mut lines, mut token) = (Vec::new(), json!(""));
    loop {
        let body = json!({"pageToken": token}).to_string();
        let mut page = api.send("GET", &format!("/v1/callers?{query}"), body).await.ok();
        lines.extend(list(&page["callers"]).iter().map(|caller| line(caller, fields)));
        token = page["nextPageToken"].take();
        if token == "" {
            lines.sort();
            return lines;
        }
    }
}

async fn wait_for_callers(api: &HttpApi, fields: &[&str], expected: &[&str]) {
    eventually(READY_WITHIN, &format!("the callers are {expected:?}"), async || {
        let found = callers(api, "service=web", fields).await;
        ensure(found == expected, format!("{found:?}"))
    })
    .await;
}

pub(super) async fn look_up(api: &HttpApi, name: &str, query: &str) {
    let path = format!("/v1/services/web/instances?{query}");
    api.with(CLIENT_ID, name).get(&path).await.ok();
}

#[tokio::test]
async fn lookups_of_all_protocols_are_counted_also_when_responses_are_cached() {
    let cluster = start(1).await;
    let (member, dns) = (cluster.member(1), DnsClient::of(&cluster, 1));
    let (api, mut grpc) = (HttpApi::of(member), wire::registry(member).await);
    register(&api, "web", 1, json!({})).await;
    // DNS queries come from the address of this service.
    let shop = json!({"endpoints": [{"address": dns.0.ip(), "port": 80}]}).to_string();
    api.send("PUT", "/v1/services/shop/instances/1", shop).await.ok();
    let consul = consul::api(&cluster, 1).with_source([127, 0, 0, 9]);

    // The catalog does not change, so the caches respond from the second round on.
    let mut proxies = Vec::new();
    for round in 0..3 {
        let mut request = tonic::Request::new(ResolveRequest {
            service: "web".to_owned(),
            ..ResolveRequest::default()
        });
        request.metadata_mut().insert(CLIENT_ID, "billing".parse().unwrap());
        assert_eq!(grpc.resolve(request).await.unwrap().into_inner().instances.len(), 1);
        look_up(&api, "script", "").await;
        assert_eq!(dns.ask("web.service.quorate.", RecordType::A).await.1, ["10.0.0.1"]);
        assert_eq!(list(&consul.get("/v1/health/service/web?passing").await.ok()).len(), 1);
        let proxy = node(&format!("proxy-{round}"), &[]);
        let mut ads = Ads::new(wire::channel(member).await, round == 1, proxy, None);
        ads.subscribe(ENDPOINTS, &["web"]);
        assert_eq!(ads.accept().await.ports(), ["web 1"]);
        proxies.push(ads);
    }
    // Operators are not callers.
    for command in ["resolve web", "instances web", "pick web"] {
        run_ok(&cluster, command).await;
    }
    let expected = [
        "consul 127.0.0.9 address 3 false",
        "dns shop service 3 false",
        "grpc billing client 3 false",
        "http script client 3 false",
        "xds proxy-0 client 1 true",
        "xds proxy-1 client 1 true",
        "xds proxy-2 client 1 true",
    ];
    wait_for_callers(&api, &["api", "name", "nameSource", "lookups", "watching"], &expected).await;

    let (table, graph) = (
        run_ok(&cluster, "callers web").await,
        run_ok(&cluster, "callers --dot").await,
    );
    for name in ["127.0.0.9", "shop", "billing", "script", "proxy-2"] {
        assert!(table.contains(name), "{name}: {table}");
        assert!(graph.contains(&format!("\"{name}\" -> \"web\"")), "{name}: {graph}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn watches_and_blocking_queries_are_present_until_they_end_and_readers_are_apart() {
    let cluster = start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let revision = register(&api, "web", 1, json!({})).await["header"]["revision"].clone();
    let mut watch = api.with(CLIENT_ID, "cache").events("/v1/watch?service=web").await;
    watch.next_of("reset").await;
    let mut reader = api.with(CLIENT_ID, "mirror").events("/v1/watch").await;
    reader.next_of("reset").await;

    let fields = ["api", "watching"];
    let (consul, path) = (
        consul::api(&cluster, 1),
        format!("/v1/health/service/web?index={revision}"),
    );
    let release = async {
        wait_for_callers(&api, &fields, &["consul true", "http true"]).await;
        register(&api, "web", 2, json!({})).await;
    };
    tokio::join!(consul.get(&path), release).0.ok();
    drop(watch);
    wait_for_callers(&api, &fields, &["consul false", "http false"]).await;
    let listed = api.get("/v1/callers?service=web").await.ok();
    assert_eq!(texts(&listed["readers"], "/name"), ["mirror"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn version_selects_the_callers_that_no_other_version_satisfies() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    register(&api, "web", 1, json!({"version": "1.4.0"})).await;
    register(&api, "web", 2, json!({"version": "2.0.0"})).await;
    look_up(&api, "old", "version=%5E1").await;
    look_up(&api, "new", "version=2.0.0").await;
    look_up(&api, "any", "").await;
    assert_eq!(callers(&api, "service=web&version=1.4.0", &["name"]).await, ["old"]);
    register(&api, "web", 3, json!({"version": "1.5.0"})).await;
    assert_eq!(callers(&api, "service=web&version=1.4.0", &["name"]).await, [""; 0]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lookups_in_any_case_count_for_every_spelling_also_the_agent_health_of_consul() {
    let cluster = start(1).await;
    let (api, consul) = (HttpApi::of(cluster.member(1)), consul::api(&cluster, 1));
    register(&api, "web", 1, json!({})).await;
    register(&api, "Web", 2, json!({})).await;
    let dns = DnsClient::of(&cluster, 1);
    dns.ask("WEB.service.quorate.", RecordType::A).await;
    consul.get("/v1/health/service/WEB").await.ok();
    // The status depends on the instances of the client's node.
    consul.get("/v1/agent/health/service/name/web").await;
    let mut ads = Ads::new(wire::channel(cluster.member(1)).await, false, node("proxy", &[]), None);
    ads.subscribe(ENDPOINTS, &["web"]);
    ads.accept().await;
    let expected = ["Web", "web"].map(|name| ["consul 2", "dns 1", "xds 1"].map(|rest| format!("{name} {rest}")));
    assert_eq!(
        callers(&api, "", &["service", "api", "lookups"]).await,
        expected.concat()
    );
}

#[tokio::test]
async fn command_warns_about_a_mistyped_service_or_version() {
    let cluster = Cluster::start(1).await;
    register(&HttpApi::of(cluster.member(1)), "web", 1, json!({"version": "1.0"})).await;
    for (line, warning) in [
        ("callers web --version=1.0", ""),
        ("callers wbe", "wbe has no instance in"),
        ("events wbe", "wbe has no instance in"),
        ("callers web --version=1.O", "web has no instance of version 1.O in"),
    ] {
        let output = cluster.run(&line.split(' ').collect::<Vec<_>>()).await.exited_with(0);
        assert!(output.stderr.contains(warning), "{line}: {output:#?}");
        assert_eq!(output.stderr.is_empty(), warning.is_empty(), "{line}: {output:#?}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn peers_return_only_the_callers_and_readers_of_services_that_the_token_may_operate() {
    let cluster = Cluster::start(2).await;
    let (serving, listing) = (HttpApi::of(cluster.member(1)), HttpApi::of(cluster.member(2)));
    let token = async |role: &str, rule: &str| {
        let rules = json!({"rules": [rule]}).to_string();
        serving.send("PUT", &format!("/v1/roles/{role}"), rules).await.ok();
        let request = json!({"roles": [role], "description": role}).to_string();
        line(&serving.send("POST", "/v1/tokens", request).await.ok(), &["secret"])
    };
    let operator = token("payments-team", "operate default/pay*").await;
    let reader = token("shop", "read default/*").await;
    for service in ["payments", "orders"] {
        register(&serving, service, 1, json!({})).await;
    }
    enforce(&cluster).await;
    cluster.converge(SETTLED_WITHIN).await;
    let shop = serving.with_token(&reader);
    for (service, id) in [("payments", "a"), ("payments", "b"), ("orders", "a")] {
        let path = format!("/v1/services/{service}/instances");
        shop.with(CLIENT_ID, id).get(&path).await.ok();
    }
    for prefix in ["p", "payr", "ord"] {
        let mut watch = shop.events(&format!("/v1/watch?prefix={prefix}")).await;
        watch.next_of("reset").await;
    }

    // The description of the token names the caller, so its client ids share a record.
    let team = listing.with_token(&operator);
    let found = callers(&team, "pageSize=1", &["service", "name", "lookups"]).await;
    assert_eq!(found, ["payments shop 2"]);
    let readers = async |path| texts(&team.get(path).await.ok()["readers"], "/service");
    assert_eq!(readers("/v1/callers").await, ["p", "payr"]);
    assert_eq!(readers("/v1/callers?service=payments").await, ["p"]);
    for (token, query, rule) in [
        (&operator, "service=orders", "`operate default/orders`"),
        (&reader, "", "`operate NAMESPACE/SERVICE`"),
    ] {
        let refused = listing.with_token(token).get(&format!("/v1/callers?{query}")).await;
        assert_eq!(refused.reason(), "PERMISSION_DENIED");
        assert!(line(&refused.json(), &["message"]).contains(rule), "{}", refused.json());
    }
}

/// Asks for the services `invented-NUMBER`, over several sockets.
pub(super) async fn ask_for_invented_names(dns: DnsClient, numbers: Range<u32>) {
    const SOCKETS: usize = 16;
    let asking = (0..SOCKETS).map(async |first| {
        let socket = UdpSocket::bind((dns.0.ip(), 0)).await.unwrap();
        let template = dns::query("invented-0000000.service.quorate.", RecordType::A);
        let (mut query, mut response) = (template.to_vec().unwrap(), [0; 512]);
        let at = query.windows(7).position(|digits| digits == b"0000000").unwrap();
        for number in numbers.clone().skip(first).step_by(SOCKETS) {
            query[at..at + 7].copy_from_slice(format!("{number:07}").as_bytes());
            socket.send_to(&query, dns.0).await.unwrap();
            timeout(READY_WITHIN, socket.recv(&mut response))
                .await
                .unwrap()
                .unwrap();
        }
    });
    join_all(asking).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn invented_names_fill_only_their_share_and_displace_no_real_caller() {
    let cluster = start(1).await;
    let (api, dns) = (HttpApi::of(cluster.member(1)), DnsClient::of(&cluster, 1));
    register(&api, "web", 1, json!({})).await;
    // These records are older than all others, and one has the address of the invented lookups.
    look_up(&api, "billing", "").await;
    dns.ask("web.service.quorate.", RecordType::A).await;

    let names = std::env::var("QUORATE_TEST_NAMES").map_or(INVENTED_NAMES, |names| names.parse().unwrap());
    let tenth = names / 10;
    ask_for_invented_names(dns, 0..tenth).await;
    let early = resident(&cluster)[0];
    ask_for_invented_names(dns, tenth..names).await;
    let late = resident(&cluster)[0];

    let real = callers(&api, "service=web", &["api", "lookups"]).await;
    assert_eq!(real, ["dns 1", "http 1"]);
    let listed = api.get("/v1/callers?service=web").await.ok();
    assert_eq!(
        listed["members"][0]["dropped"], false,
        "the observation of a real service is complete"
    );
    let all = callers(&api, "", &["serviceMissing"]).await;
    // A full table drops several records at once.
    let missing = all.iter().filter(|missing| *missing == "true").count();
    assert!((MISSING_MAX / 2..=MISSING_MAX).contains(&missing), "{missing} records");
    let metrics = api.get("/v1/service-metrics").await.ok();
    assert_eq!(texts(&metrics["services"], "/service"), ["web"]);
    report_figure(format_args!(
        "resident memory: {early} KiB after {tenth} invented names, {late} KiB after {names}"
    ));
}
