//! The permissions of xDS clients.

use envoy_types::pb::google::protobuf::value::Kind;
use serde_json::json;
use tonic::Code;

use super::{ADMIN_TOKEN, Fixture, UNKNOWN_TOKEN};
use crate::{
    grpc_api::wire,
    xds::{
        client::{Ads, CLUSTERS, ENDPOINTS, node},
        register,
    },
};

/// A stream with its token in the header, as Envoy sends it, or in the metadata, as gRPC does.
async fn open(fixture: &Fixture, is_envoy: bool, token: &str) -> Ads {
    let metadata = [("quorate.token", Kind::StringValue(token.to_owned()))];
    let node = node("a", if is_envoy { &[] } else { &metadata });
    Ads::new(
        wire::channel(fixture.member()).await,
        is_envoy,
        node,
        is_envoy.then_some(token),
    )
}

#[tokio::test]
async fn stream_has_the_services_that_its_token_may_read_until_the_token_is_revoked() {
    let fixture = Fixture::enforcing("").await;
    let admin = fixture.admin();
    for service in ["db", "web"] {
        register(&admin, service, 80, json!({})).await;
    }
    for (is_envoy, role) in [(true, "envoy"), (false, "grpc")] {
        let token = fixture.token(role, &["read default/web"]).await;
        let mut ads = open(&fixture, is_envoy, &token).await;
        ads.subscribe(CLUSTERS, &["*"]);
        assert_eq!(ads.accept().await.clusters(), ["web"]);
        ads.subscribe(ENDPOINTS, &["db", "web"]);
        assert_eq!(ads.accept().await.ports(), ["db", "web 80"]);
        let listed = admin.get("/v1/xds/clients").await.ok();
        assert_eq!(listed["clients"][0]["forbiddenServices"], json!(["default/db"]));
        assert!(!listed.to_string().contains(&token));

        let rules = json!({"rules": ["read default/db"]}).to_string();
        admin.send("PUT", &format!("/v1/roles/{role}"), rules).await.ok();
        assert_eq!(ads.accept().await.clusters(), ["db"]);
        assert_eq!(ads.accept().await.ports(), ["db 80", "web"]);

        let path = format!("/v1/tokens/{}", listed["clients"][0]["tokenId"].as_str().unwrap());
        admin.send("DELETE", &path, String::new()).await.ok();
        let error = loop {
            if let Err(error) = ads.try_next().await {
                break error;
            }
        };
        assert_eq!(error.code(), Code::Unauthenticated, "{error}");
        assert!(!fixture.member().log().contains(&token));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn metadata_may_only_contain_a_valid_token_that_can_only_read() {
    let fixture = Fixture::enforcing("").await;
    let writer = fixture.token("writer", &["read */*", "register default/web"]).await;
    for (token, code) in [
        (&*writer, Code::PermissionDenied),
        (ADMIN_TOKEN, Code::PermissionDenied),
        (UNKNOWN_TOKEN, Code::Unauthenticated),
        ("", Code::Unauthenticated),
    ] {
        let mut ads = open(&fixture, false, token).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        assert_eq!(ads.try_next().await.unwrap_err().code(), code, "{token}");
    }
    // A first request above the length of small bodies, and a role that gains a rule afterwards.
    let mut ads = open(&fixture, false, &fixture.token("reader", &["read */*"]).await).await;
    let names: Vec<String> = (0..300).map(|number| format!("{number:040}")).collect();
    ads.subscribe(ENDPOINTS, &names);
    assert_eq!(ads.accept().await.ports(), names);
    fixture.token("reader", &["read */*", "operate */*"]).await;
    assert_eq!(ads.try_next().await.unwrap_err().code(), Code::PermissionDenied);

    let mut ads = Ads::new(wire::channel(fixture.member()).await, false, node("a", &[]), None);
    ads.subscribe(ENDPOINTS, &["web"]);
    let error = ads.try_next().await.unwrap_err();
    assert!(error.message().contains("quorate xds bootstrap"), "{error}");

    let mut ads = open(&fixture, true, &writer).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    assert_eq!(ads.accept().await.ports(), ["web"]);
}
