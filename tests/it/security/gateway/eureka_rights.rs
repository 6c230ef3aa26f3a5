//! Each route of the Eureka API, called with different tokens. The expected results are written by hand.

use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;

use super::{ADMIN_TOKEN, Fixture, UNKNOWN_TOKEN};
use crate::eureka::{instance, lines, text};

/// A route, and the callers for which it has an effect or shows the instance.
const ROWS: [(&str, &str); 13] = [
    ("Eureka.Applications", "reader owner operator"),
    ("Eureka.Delta", "reader owner operator"),
    ("Eureka.Application", "reader owner operator"),
    ("Eureka.Instance", "reader owner operator"),
    ("Eureka.InstanceById", "reader owner operator"),
    ("Eureka.Vip", "reader owner operator"),
    ("Eureka.SecureVip", "reader owner operator"),
    ("Eureka.Register", "owner"),
    ("Eureka.SetStatus", "owner operator"),
    ("Eureka.SetMetadata", "owner"),
    ("Eureka.Heartbeat", "owner"),
    ("Eureka.ClearStatus", "owner operator"),
    ("Eureka.Deregister", "owner"),
];

const CALLERS: [(&str, &[&str]); 5] = [
    ("no-rules", &[]),
    ("other", &["register default/ads", "operate default/ads"]),
    ("reader", &["read default/shop"]),
    ("operator", &["operate default/shop"]),
    ("owner", &["register default/shop"]),
];

#[tokio::test]
async fn each_route_serves_only_the_callers_with_its_rule() {
    let fixture = Fixture::enforcing("").await;
    let (anonymous, mut callers) = (fixture.eureka(), Vec::new());
    for (name, rules) in CALLERS {
        callers.push((name, anonymous.with_password(&fixture.token(name, rules).await)));
    }
    // The revision of the cluster also rises when it records that clients of Eureka have read it.
    let stored = async || fixture.admin().get("/v1/services/shop/instances/a").await.ok()["instance"].take();
    anonymous.with_password(ADMIN_TOKEN).register("a", json!({})).await;
    assert_eq!(quorate_eureka::routes().count(), ROWS.len());
    for ((method, pattern, operation), (route, allowed)) in quorate_eureka::routes().zip(ROWS) {
        assert_eq!(operation.name, route);
        let path = pattern.replace("{app}", "SHOP").replace("{vip}", "shop");
        let path = path.replace("/eureka/", "").replace("{id}", "a") + "?value=DOWN";
        let body = || instance("a", &json!({"metadata": {"changed": "yes"}})).to_string();
        for stranger in [anonymous.clone(), anonymous.with_password(UNKNOWN_TOKEN)] {
            let reply = stranger.send(method.as_str(), &path, body()).await;
            assert!(reply.status == 401 && text(&reply).contains("password"), "{reply:?}");
            assert_eq!(reply.headers["www-authenticate"], r#"Basic realm="Quorate""#);
        }
        for (name, caller) in &callers {
            let (before, reply) = (stored().await, caller.send(method.as_str(), &path, body()).await);
            let (is_allowed, seen) = (allowed.contains(name), format!("{route} by {name}: {reply:?}"));
            if method == "GET" {
                // The hash counts instances.
                let is_shown = text(&reply).contains("10.0.0.5") || text(&reply).contains("UP_");
                assert!(
                    is_shown == is_allowed && [200, 404].contains(&reply.status.as_u16()),
                    "{seen}"
                );
            } else if is_allowed {
                assert!(reply.status.is_success(), "{seen}");
            } else {
                assert!(
                    reply.status == 403 && before.is_object() && stored().await == before,
                    "{seen}"
                );
            }
        }
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn refusal_does_not_reveal_whether_an_instance_exists() {
    let fixture = Fixture::enforcing("").await;
    fixture
        .eureka()
        .with_password(ADMIN_TOKEN)
        .register("a", json!({}))
        .await;
    let other = fixture.token("ads", &["register default/ads"]).await;
    let other = fixture.eureka().with_password(&other);
    for method in ["GET", "PUT", "DELETE"] {
        let existing = other.send(method, "apps/SHOP/a", String::new()).await;
        let missing = other.send(method, "apps/SHOP/b", String::new()).await;
        assert_eq!((existing.status, existing.body), (missing.status, missing.body));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn vip_of_another_service_needs_its_rule_in_every_api() {
    let fixture = Fixture::enforcing("").await;
    let token = fixture.token("shop", &["register default/shop"]).await;
    let shop = fixture.eureka().with_password(&token);
    for field in ["vipAddress", "secureVipAddress"] {
        let body = instance("a", &json!({field: "shop,PAYMENTS"})).to_string();
        let reply = shop.send("POST", "apps/SHOP", body).await;
        assert!(reply.status == 403 && text(&reply).contains("payments"), "{reply:?}");
    }
    let attributes = json!({"vip": "payments"}).to_string();
    for (key, value, status) in [
        ("eureka.aliases", "payments", 403),
        ("eureka.attributes", &attributes, 200),
    ] {
        let mut native = super::instance();
        native["metadata"] = json!({key: value});
        let api = fixture.http().with_token(&token);
        let reply = api.send("PUT", "/v1/services/shop/instances/b", native.to_string());
        assert_eq!(reply.await.status, status, "{key}");
    }
    shop.register("c", json!({"metadata": {"eureka.aliases": "payments"}}))
        .await;

    fixture
        .token("shop", &["register default/shop", "register default/payments"])
        .await;
    shop.register("d", json!({"vipAddress": "payments"})).await;
    let admin = fixture.eureka().with_password(ADMIN_TOKEN);
    assert_eq!(lines(&admin.get("vips/payments").await, &["/instanceId"]), ["d"]);
    let vips = lines(&admin.get("apps").await, &["/instanceId", "/vipAddress"]);
    assert_eq!(vips, ["b shop", "c shop", "d payments"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn default_token_applies_only_to_clients_without_a_token_and_not_to_foreign_pages() {
    let fixture = Fixture::with_default_token("eureka_token_file").await;
    let eureka = fixture.eureka();
    assert_eq!(eureka.status("GET", "apps").await, 401);
    fixture.set_default_token(&fixture.token("shop", &["register default/shop"]).await);
    eventually(READY_WITHIN, "the member uses the token", async || {
        ensure(eureka.status("GET", "apps").await == 200, "it is refused")
    })
    .await;
    eureka.register("a", json!({})).await;
    assert_eq!(eureka.status("PUT", "apps/ADS/a").await, 403);
    assert_eq!(eureka.with_password("wrong").status("GET", "apps").await, 401);
    assert_eq!(fixture.consul().get("/v1/catalog/nodes").await.status, 403);

    let reader = fixture.token("reader", &["read default/shop"]).await;
    let bearer = eureka.0.with_token(&reader);
    bearer.get("/eureka/apps/SHOP/a").await.ok();
    assert_eq!(bearer.send("DELETE", "/eureka/apps/SHOP/a", "").await.status, 403);
    let form = eureka.0.with("origin", "http://evil.example");
    let body = instance("b", &json!({})).to_string();
    assert_eq!(form.send("POST", "/eureka/apps/SHOP", body).await.status, 403);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn missing_token_gets_advice_for_the_clients_of_each_api() {
    let fixture = Fixture::with_default_token("eureka_token_file").await;
    let eureka = fixture.eureka().send("GET", "apps", String::new()).await;
    let consul = fixture.consul().get("/v1/catalog/nodes").await;
    for (reply, advice) in [(eureka, "password in the URL"), (consul, "CONSUL_HTTP_TOKEN")] {
        let text = text(&reply);
        assert!(text.contains(advice) && !text.contains("QUORATE_"), "{text}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn removal_of_the_override_up_needs_the_right_to_register() {
    let fixture = Fixture::with_default_token("eureka_token_file").await;
    let token = fixture.token("operator", &["operate default/shop"]).await;
    let [admin, operator] = [ADMIN_TOKEN, &token].map(|token| fixture.eureka().with_password(token));
    admin.register("a", json!({"status": "OUT_OF_SERVICE"})).await;
    assert_eq!(admin.status("PUT", "apps/SHOP/a/status?value=UP").await, 200);
    assert_eq!(operator.status("DELETE", "apps/SHOP/a/status").await, 403);
    assert_eq!(admin.status("DELETE", "apps/SHOP/a/status").await, 200);
    assert_eq!(operator.status("PUT", "apps/SHOP/a/status?value=UP").await, 200);
}
