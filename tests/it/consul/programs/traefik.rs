//! Traefik with its routes in keys.

use std::fs;

use http::StatusCode;
use quorate_tests::{Program, SETTLED_WITHIN, ensure, eventually, report_figure};
use tokio::time::Instant;

use super::{host::Host, sampling, site::Site};
use crate::consul::put_ok;

const PORT: u16 = 8_000;

/// Two backends for `HAProxy`, which respond with their ports.
const BACKENDS: &str = "
listen backends
    mode http
    bind :9001-9002
    timeout client 1m
    timeout connect 1m
    timeout server 1m
    http-request return status 200 content-type text/plain lf-string %[dst_port]
";

async fn start_traefik(host: &Host) -> Program {
    let arguments = [
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        &format!("--entrypoints.web.address=:{PORT}"),
        &format!("--providers.consul.endpoints={}", host.agent),
        &format!("--providers.consul.token={}", host.token),
    ];
    let program = host.start("traefik", &arguments, &[]);
    host.api(PORT).wait_listening(SETTLED_WITHIN).await;
    program
}

async fn set_backend(site: &Site, name: &str, port: u16) {
    let key = format!("/v1/kv/traefik/http/services/{name}/loadbalancer/servers/0/url");
    put_ok(&site.consul, &key, format!("http://{}:{port}", site.direct.ip)).await;
}

async fn add_route(site: &Site, name: &str, port: u16) {
    set_backend(site, name, port).await;
    let router = format!("/v1/kv/traefik/http/routers/{name}");
    put_ok(&site.consul, &format!("{router}/service"), name).await;
    put_ok(&site.consul, &format!("{router}/rule"), format!("Path(`/{name}`)")).await;
}

async fn delete(site: &Site, prefix: &str) {
    let path = format!("/v1/kv/traefik/{prefix}?recurse");
    assert_eq!(site.consul.send("DELETE", &path, "").await.ok(), true);
}

/// The port of the backend that serves a route. None if there is no such route.
async fn backend(host: &Host, name: &str) -> Option<u64> {
    let reply = host.api(PORT).get(&format!("/{name}")).await;
    (reply.status != StatusCode::NOT_FOUND).then(|| reply.ok().as_u64().unwrap())
}

async fn wait_for_route(site: &Site, name: &str, port: Option<u64>) {
    for host in site.hosts() {
        let what = format!("{} routes {name} to {port:?}", host.name);
        eventually(SETTLED_WITHIN, &what, async || {
            let found = backend(host, name).await;
            ensure(found == port, format!("{found:?}"))
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn routes_are_added_changed_and_removed_while_the_leader_is_killed() {
    let Some(site) = Site::start(&["traefik"], &["key-read default/traefik/*"]).await else {
        return;
    };
    fs::write(site.direct.directory.join("backends.cfg"), BACKENDS).unwrap();
    let _backends = site.direct.start("haproxy", &["-db", "-f", "backends.cfg"], &[]);
    site.direct.api(9_002).wait_listening(SETTLED_WITHIN).await;
    let _proxies = [start_traefik(&site.balanced).await, start_traefik(&site.direct).await];
    for name in ["shop", "constant"] {
        add_route(&site, name, 9_001).await;
        wait_for_route(&site, name, Some(9_001)).await;
    }

    let call = async || {
        for host in site.hosts() {
            assert_eq!(backend(host, "constant").await, Some(9_001), "{}", host.name);
        }
    };
    let steps = async {
        site.kill_leader_behind_balancer().await;
        let elected_at = Instant::now();
        set_backend(&site, "shop", 9_002).await;
        wait_for_route(&site, "shop", Some(9_002)).await;
        report_figure(format_args!(
            "both proxies had a change {:.1?} after the election",
            elected_at.elapsed()
        ));
        add_route(&site, "blog", 9_001).await;
        wait_for_route(&site, "blog", Some(9_001)).await;
        delete(&site, "http/routers/shop/").await;
        wait_for_route(&site, "shop", None).await;
    };
    sampling(call, steps).await;

    // Traefik notices the deletion of all keys only by the index of a response with the status 404.
    delete(&site, "").await;
    wait_for_route(&site, "constant", None).await;
    add_route(&site, "shop", 9_001).await;
    wait_for_route(&site, "shop", Some(9_001)).await;
}
