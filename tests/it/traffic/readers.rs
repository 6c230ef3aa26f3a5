//! Reads each API as its clients do.

use futures::{StreamExt as _, stream};
use hickory_proto::rr::RecordType;
use quorate_model::{Filter, Health};
use quorate_tests::{Cluster, service};
use serde_json::Value;

use super::{
    Sites,
    case::{Domain, Reader, Shares, name},
};
use crate::{
    consul,
    dns::DnsClient,
    eureka::Eureka,
    grpc_api::wire,
    http::client::HttpApi,
    xds::client::{Ads, ENDPOINTS, node, port},
};

/// The shares of all cases.
pub(super) async fn read(sites: &Sites, reader: Reader) -> Vec<Shares> {
    let cluster = if reader == Reader::Mirror {
        &sites.remote
    } else {
        &sites.main
    };
    let reads = (sites.cases.iter()).map(async |(number, _)| read_service(cluster, &name(*number), reader).await);
    stream::iter(reads).buffered(4).collect().await
}

pub(super) async fn read_service(cluster: &Cluster, name: &str, reader: Reader) -> Shares {
    match reader {
        Reader::Grpc => resolve(cluster, name, Filter::default()).await,
        Reader::Mirror => resolve(cluster, name, Filter::default().with_origin("main".parse().unwrap())).await,
        Reader::Http => {
            let path = format!("/v1/services/{name}/instances");
            of_json(&HttpApi::of(cluster.member(1)).get(&path).await.ok())
        }
        Reader::Xds => read_xds(cluster, name).await,
        Reader::Srv(domain) => read_dns(cluster, name, domain, RecordType::SRV).await,
        Reader::A(domain) => read_dns(cluster, name, domain, RecordType::A).await,
        Reader::Consul => read_consul(cluster, name).await,
        Reader::Eureka => read_eureka(cluster, name).await,
        Reader::Export => unreachable!("no member serves the export"),
    }
}

/// The elements of an array, which may be absent.
pub(super) fn elements(array: &Value) -> impl Iterator<Item = &Value> + Clone {
    array.as_array().into_iter().flatten()
}

/// A number, which may be in quotes.
pub(super) fn number<T: std::str::FromStr<Err: std::fmt::Debug>>(value: &Value) -> T {
    value.to_string().trim_matches('"').parse().unwrap()
}

/// The response of the HTTP API or of the command line.
pub(super) fn of_json(response: &Value) -> Shares {
    let shares = elements(&response["instances"]).map(|instance| {
        let main = &instance["endpoints"][0];
        let port = if main["protocol"] == "no-port" {
            0
        } else {
            number(&main["port"])
        };
        (port, number(&instance["weight"]), instance["health"] == "warning")
    });
    shares.collect()
}

async fn resolve(cluster: &Cluster, name: &str, filter: Filter) -> Shares {
    let response = cluster.client().resolve(&service(name), filter).await.unwrap();
    let shares = response.value.instances.iter().map(|instance| {
        let port = instance.main_endpoint().map_or(0, |main| main.port.get());
        (
            port,
            instance.weight().get().into(),
            instance.health() == Health::Warning,
        )
    });
    shares.collect()
}

/// Both kinds of client choose a locality by its weight first.
async fn read_xds(cluster: &Cluster, name: &str) -> Shares {
    let mut ads = Ads::new(wire::channel(cluster.member(1)).await, true, node("reader", &[]), None);
    ads.subscribe(ENDPOINTS, &[name]);
    let localities = ads.accept().await.assignments().remove(0).endpoints;
    let shares = localities.iter().flat_map(|locality| {
        locality.lb_endpoints.iter().map(|endpoint| {
            let count = u32::try_from(locality.lb_endpoints.len()).unwrap();
            (
                port(endpoint).try_into().unwrap(),
                locality.load_balancing_weight.unwrap().value / count,
                false,
            )
        })
    });
    shares.collect()
}

async fn read_dns(cluster: &Cluster, name: &str, domain: Domain, kind: RecordType) -> Shares {
    let (_, records) = DnsClient::of(cluster, 1)
        .ask(&format!("{name}.service.{domain:?}."), kind)
        .await;
    let shares = records.iter().map(|record| {
        let numbers: Vec<u16> = record.split([' ', '.']).map_while(|it| it.parse().ok()).collect();
        // The address of an instance ends with its port.
        if kind == RecordType::A {
            (numbers[3], 1, false)
        } else {
            (numbers[2], numbers[1].into(), false)
        }
    });
    shares.collect()
}

async fn read_consul(cluster: &Cluster, name: &str) -> Shares {
    let entries = consul::api(cluster, 1)
        .get(&format!("/v1/health/service/{name}"))
        .await
        .ok();
    let shares = elements(&entries).filter_map(|entry| {
        let has = |status: &str| elements(&entry["Checks"]).any(|check| check["Status"] == status);
        let weight = &entry["Service"]["Weights"][if has("warning") { "Warning" } else { "Passing" }];
        (!has("critical")).then(|| (number(&entry["Service"]["Port"]), number(weight), has("warning")))
    });
    shares.collect()
}

async fn read_eureka(cluster: &Cluster, name: &str) -> Shares {
    let reply = Eureka::of(cluster, 1)
        .send("GET", &format!("apps/{name}"), String::new())
        .await;
    let response = if reply.status == 404 { Value::Null } else { reply.ok() };
    let up = elements(&response["application"]["instance"]).filter(|instance| instance["status"] == "UP");
    up.map(|instance| {
        (
            number(&instance["port"]["$"]),
            // As in Spring.
            number::<u32>(&instance["metadata"]["weight"]).max(1),
            false,
        )
    })
    .collect()
}
