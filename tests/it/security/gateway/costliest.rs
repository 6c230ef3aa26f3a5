//! The costliest requests for each row of the route tables, from callers that may do nothing.

use std::{sync::LazyLock, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use hickory_proto::rr::RecordType;
use prost::encoding::{WireType, encode_key};
use prost_reflect::{DescriptorPool, FieldDescriptor};
use quorate_gateway::Operation;
use quorate_model::limits::REQUEST_LEN_MAX;
use quorate_proto::DESCRIPTORS;
use quorate_tests::report_figure;
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Fixture, instance};
use crate::{grpc_api::wire::Api, http::client::HttpApi};

const CONCURRENT: usize = 32;
const GROWTH_MIB_MAX: u64 = 128;
const TTL: Duration = Duration::from_secs(2);

/// The leader records its time this often while leases exist.
const STAMP_INTERVAL: Duration = Duration::from_secs(15);

/// The longest body that a member accepts, and the longest one that it reads from every caller with a token.
const BODY_LENS: [usize; 2] = [REQUEST_LEN_MAX, quorate_gateway::SMALL_BODY_LEN_MAX];

/// The service that all requests name.
const SERVICE: &str = "web";

static CONTRACT: LazyLock<DescriptorPool> = LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).unwrap());

/// A row of a route table.
enum Route {
    Grpc(&'static str),
    Http(http::Method, String),
    Consul(http::Method, &'static str),
    Eureka(http::Method, &'static str),
    Dns(&'static str, RecordType),
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: limits"]
async fn no_route_lets_a_caller_without_rights_take_memory_or_cause_a_lapse() {
    let fixture = Fixture::with_default_token("dns_token_file").await;
    let token = fixture.token("nobody", &[]).await;
    let mut renewals = JoinSet::new();
    renewals.spawn(renew_forever(fixture.admin(), register_service(&fixture).await));
    let started_at = Instant::now();
    let first = revision(&fixture).await;
    let memory = fixture.memory();

    let mut count = 0;
    for token in [None, Some(token.as_str())] {
        if let Some(token) = token {
            fixture.set_default_token(token);
        }
        for (operation, route) in routes() {
            route.flood(&fixture, token).await;
            let (name, growth) = (operation.name, fixture.peak_memory() - memory);
            assert!(growth <= GROWTH_MIB_MAX, "{name}: {growth} MiB");
            let entries = revision(&fixture).await - first;
            let stamps = started_at.elapsed().as_secs() / STAMP_INTERVAL.as_secs();
            assert!(entries <= stamps + 1, "{name} caused a lapse or a write");
            count += 1;
        }
    }
    assert!(!fixture.member().log().contains("panicked"));
    assert!(renewals.try_join_next().is_none(), "a renewal has failed");
    let growth = fixture.peak_memory() - memory;
    report_figure(format_args!(
        "{count} floods of {CONCURRENT} calls have grown the member by {growth} MiB"
    ));
}

/// The rows of all tables. DNS comes last, when the member has noticed the token in its file.
fn routes() -> impl Iterator<Item = (Operation, Route)> {
    let grpc = quorate_frontend::grpc::methods().map(|method| (method.operation, Route::Grpc(method.path)));
    let http = quorate_frontend::http::routes().map(|(method, path, operation)| (operation, Route::Http(method, path)));
    let consul = quorate_consul::routes().map(|(method, path, operation)| (operation, Route::Consul(method, path)));
    let eureka = quorate_eureka::routes().map(|(method, path, operation)| (operation, Route::Eureka(method, path)));
    let dns = [
        (quorate_dns::QUERY, Route::Dns("WEB.service.quorate.", RecordType::SRV)),
        (
            quorate_dns::REVERSE_QUERY,
            Route::Dns("1.0.0.10.in-addr.arpa.", RecordType::PTR),
        ),
    ];
    let xds = quorate_xds::routes().map(|(path, operation)| (operation, Route::Grpc(path)));
    grpc.chain(xds).chain(http).chain(consul).chain(eureka).chain(dns)
}

/// Registers a thousand instances, and returns the lease of one of them.
async fn register_service(fixture: &Fixture) -> Value {
    let item = |id: usize| json!({"register": {"service": SERVICE, "id": id.to_string(), "endpoints": instance()["endpoints"]}});
    let batch = json!({"items": (0..1_000).map(item).collect::<Vec<_>>()});
    fixture.admin().send("POST", "/v1/batch", batch.to_string()).await.ok();
    let mut leased = instance();
    leased["ttlMs"] = json!(TTL.as_millis());
    let path = format!("/v1/services/{SERVICE}/instances/leased");
    fixture.admin().send("PUT", &path, leased.to_string()).await.ok()["leaseId"].clone()
}

async fn renew_forever(admin: HttpApi, lease: Value) {
    let request = json!({"leaseIds": [lease]}).to_string();
    loop {
        admin.send("POST", "/v1/leases/renew", request.clone()).await.ok();
        sleep(TTL / 8).await;
    }
}

/// Changes with each write, and with each lapse.
async fn revision(fixture: &Fixture) -> u64 {
    let path = format!("/v1/services/{SERVICE}/instances/leased");
    let found = fixture.admin().get(&path).await.ok();
    found["header"]["revision"].as_u64().expect("a number")
}

// === impl Route ===

impl Route {
    async fn flood(&self, fixture: &Fixture, token: Option<&str>) {
        let with_token = |api: HttpApi| token.map_or(api.clone(), |token| api.with_token(token));
        match self {
            Self::Grpc(path) => {
                let apis = join_all((0..CONCURRENT).map(|_| Api::of(fixture.member()))).await;
                let apis = apis
                    .iter()
                    .map(|api| token.map_or(api.clone(), |token| api.with_token(token)));
                let renewal = longest_renewal(path);
                for message in BODY_LENS.iter().map(|len| empty_elements(path, *len)).chain(renewal) {
                    join_all(apis.clone().map(async |api| api.begin(path, message.clone()).await)).await;
                }
            }
            Self::Http(method, path) => {
                let parameter = |segment| match segment {
                    "{service}" => SERVICE,
                    "{namespace}" => "default",
                    segment if segment.starts_with('{') => "1",
                    segment => segment,
                };
                let path = path.split('/').map(parameter).collect::<Vec<_>>().join("/");
                let queries = [String::new(), "a.b=0&".repeat(4_000)];
                flood_http(&with_token(fixture.http()), method, &path, queries).await;
            }
            Self::Consul(method, path) => {
                let argument = if path.ends_with('/') { SERVICE } else { "" };
                let filter = |count| format!("filter=Node+matches+%60(?i){}%60", "%5Cp%7BAny%7D".repeat(count));
                let queries = [filter(1), filter(1_000)];
                flood_http(
                    &with_token(fixture.consul()),
                    method,
                    &format!("{path}{argument}"),
                    queries,
                )
                .await;
            }
            Self::Eureka(method, path) => {
                let path = path
                    .replace("{app}", SERVICE)
                    .replace("{vip}", SERVICE)
                    .replace("{id}", "1");
                let queries = [String::new(), "a.b=0&".repeat(4_000)];
                flood_http(&with_token(fixture.eureka().0), method, &path, queries).await;
            }
            Self::Dns(name, kind) => {
                let answers = join_all((0..CONCURRENT).map(|_| fixture.dns().ask(name, *kind))).await;
                assert!(answers.iter().all(|(_, records)| records.is_empty()), "{answers:?}");
            }
        }
    }
}

/// Sends the longest body with the first query, and the short one with the second query.
async fn flood_http(api: &HttpApi, method: &http::Method, path: &str, queries: [String; 2]) {
    for (len, query) in BODY_LENS.into_iter().zip(queries) {
        // Each of these objects takes 700 bytes in a tree.
        let objects = r#"{"":0},"#.repeat((len - 16) / 7);
        let body = Bytes::from(format!(r#"{{"items":[{objects}0]}}"#));
        let target = format!("{path}?{query}");
        let responses = (0..CONCURRENT).map(|_| api.open(method.as_str(), &target, body.clone()));
        join_all(responses).await;
    }
}

/// The longest valid request, if the method renews leases.
fn longest_renewal(path: &str) -> Option<Vec<u8>> {
    let field = match path.rsplit_once('/')?.1 {
        "Renew" => 1,
        "KeepAlive" => 2,
        _ => return None,
    };
    let (ids, mut request): (Vec<u64>, _) = ((1_000..11_000).collect(), Vec::new());
    prost::encoding::uint64::encode_packed(field, &ids, &mut request);
    Some(request)
}

/// A request of `len` bytes that consists of empty elements of a list, if the method has one. They take two bytes each,
/// and up to some hundred when they are decoded.
fn empty_elements(path: &str, len: usize) -> Vec<u8> {
    let (service, method) = path[1..].split_once('/').unwrap();
    let method = (CONTRACT.get_service_by_name(service))
        .and_then(|service| service.methods().find(|found| found.name() == method));
    let list = method.and_then(|method| method.input().fields().find(FieldDescriptor::is_list));
    let mut element = Vec::new();
    encode_key(
        // The contract has no xDS, whose requests have their names in field 3.
        list.map_or(if service.starts_with("envoy") { 3 } else { 1 }, |list| list.number()),
        WireType::LengthDelimited,
        &mut element,
    );
    element.push(0);
    element.repeat(len / element.len())
}
