//! DNS clients, which have no tokens of their own.

use std::{fs, time::Duration};

use hickory_proto::{op::ResponseCode, rr::RecordType};
use quorate_model::{TokenId, TokenText};
use quorate_proto::registry as reg;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use tempfile::TempDir;

use super::setup::{ADDRESS, SERVICE, create_token, enforce, registration, set_role};
use crate::{dns, dns::DnsClient, http::client::HttpApi};

#[tokio::test]
async fn dns_clients_have_the_permissions_of_the_token_in_the_file() {
    let files = TempDir::with_prefix("quorate-test-").unwrap();
    let path = files.path().join("token");
    fs::write(&path, TokenText::new(TokenId::from_random(7), [7; 32]).reveal()).unwrap();
    let cluster = dns::start(1, &format!("dns_token_file = '{}'\n", path.display())).await;
    let admin = enforce(&cluster).await;
    for service in [SERVICE, "web"] {
        let registered = admin
            .ask("registry.v1.Registry/Register", &registration(service, "i1", 0))
            .await;
        let _: reg::RegisterResponse = registered.unwrap();
    }
    let dns = DnsClient::of(&cluster, 1);
    let ask = async |service: &str| dns.ask(&format!("{service}.service.quorate."), RecordType::A).await;
    assert_eq!(ask("web").await.0, ResponseCode::Refused, "the token is unknown");

    set_role(&admin, "resolver", &["read default/web"]).await;
    fs::write(&path, create_token(&admin, &["resolver"], 0).await.secret).unwrap();
    eventually(
        READY_WITHIN + Duration::from_secs(4),
        "the new token is used",
        async || {
            let found = ask("web").await;
            ensure(
                found == (ResponseCode::NoError, vec![ADDRESS.to_owned()]),
                format!("{found:?}"),
            )
        },
    )
    .await;
    for service in [SERVICE, "unknown"] {
        assert_eq!(ask(service).await, (ResponseCode::Refused, vec![]), "{service}");
    }
    let reverse = "7.8.9.10.in-addr.arpa.";
    assert_eq!(dns.ask(reverse, RecordType::PTR).await.1, ["web.service.quorate."]);
    let tagged = dns.ask("blue.web.service.consul.", RecordType::A).await;
    assert_eq!(
        tagged,
        (ResponseCode::NoError, vec![]),
        "the name is also that of `blue.web`"
    );

    set_role(&admin, "resolver", &["read default/other"]).await;
    for kind in [RecordType::A, RecordType::SRV, RecordType::TXT, RecordType::ANY] {
        let found = dns.ask("web.service.quorate.", kind).await;
        assert_eq!(found, (ResponseCode::Refused, vec![]), "{kind}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn unknown_token_gets_servfail_without_a_quorum() {
    let files = TempDir::with_prefix("quorate-test-").unwrap();
    let path = files.path().join("token");
    fs::write(&path, TokenText::new(TokenId::from_random(7), [7; 32]).reveal()).unwrap();
    let cluster = dns::start(3, &format!("dns_token_file = '{}'\n", path.display())).await;
    enforce(&cluster).await;
    let dns = DnsClient::of(&cluster, 3);
    let expect = async |expected| {
        eventually(READY_WITHIN, "the response has the expected code", async || {
            let found = dns.ask("web.service.quorate.", RecordType::A).await;
            ensure(found == (expected, vec![]), format!("{found:?}"))
        })
        .await;
    };
    expect(ResponseCode::Refused).await;
    cluster.member(1).kill();
    cluster.member(2).kill();
    expect(ResponseCode::ServFail).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn invalid_and_expiring_tokens_of_ports_are_in_the_log_and_the_metrics() {
    let files = TempDir::with_prefix("quorate-test-").unwrap();
    let path = files.path().join("token");
    fs::write(&path, TokenText::new(TokenId::from_random(7), [7; 32]).reveal()).unwrap();
    let settings = ["dns_token_file", "consul_token_file"];
    let configuration = settings.map(|setting| format!("{setting} = '{}'\n", path.display()));
    let mut cluster = quorate_tests::Cluster::empty_with(&configuration.concat());
    let flags = [
        "--bootstrap".to_owned(),
        format!("--listen-dns={}", DnsClient::of(&cluster, 1).0),
        format!("--listen-consul={}", crate::consul::address(&cluster, 1)),
    ];
    cluster.add(&flags).wait_ready().await;
    let wait_for = async |warning: &str, metric: &str, value: &str| {
        eventually(READY_WITHIN + Duration::from_secs(4), warning, async || {
            let metrics = HttpApi::of(cluster.member(1)).get("/metrics").await.body;
            let (metrics, log) = (String::from_utf8_lossy(&metrics), cluster.member(1).log());
            let is_reported = |setting: &&str| {
                metrics.contains(&format!("quorate_token_file_{metric}{{setting=\"{setting}\"}} {value}"))
                    && log.lines().any(|line| line.contains(warning) && line.contains(setting))
            };
            ensure(settings.iter().all(is_reported), log.clone())
        })
        .await;
    };
    wait_for("unknown or was revoked", "invalid", "1").await;
    let created = cluster
        .run_ok(&["token", "create", "--role=admin", "--expires-after=1h"])
        .await;
    fs::write(&path, created).unwrap();
    wait_for("expires soon", "expiry_seconds", "3").await;
}
