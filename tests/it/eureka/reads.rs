//! Lists, deltas and formats.

use std::io::Read as _;

use flate2::read::GzDecoder;
use serde_json::json;

use super::{Eureka, address, line, lines, start, text};
use crate::http::client::HttpApi;

/// With one of 20, the probability of none or of more than a quarter is below 10^-13.
const DELTAS: usize = 600;

#[tokio::test]
async fn each_read_selects_its_instances_under_both_prefixes() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    eureka.register("a", json!({})).await;
    let other = json!({"app": "ADS", "vipAddress": "ads,shop", "secureVipAddress": "ads", "status": "DOWN"});
    eureka.register("b", other).await;
    for prefix in ["", "v2/"] {
        for (path, hash, ids) in [
            ("apps", "DOWN_1_UP_1_", &["a", "b"][..]),
            ("apps/", "DOWN_1_UP_1_", &["a", "b"]),
            ("vips/shop", "DOWN_1_UP_1_", &["a", "b"]),
            ("svips/shop", "UP_1_", &["a"]),
            ("vips/missing", "", &[]),
        ] {
            let found = eureka.get(&format!("{prefix}{path}")).await;
            assert_eq!(lines(&found, &["/instanceId"]), ids, "{path}");
            assert_eq!(found["applications"]["apps__hashcode"], hash, "{path}");
        }
        let application = eureka.get(&format!("{prefix}apps/ads")).await;
        let pointers = ["/name", "/instance/0/instanceId", "/instance/1"];
        assert_eq!(line(&application["application"], &pointers), "ADS b null");
        let by_id = eureka.get(&format!("{prefix}instances/a")).await;
        assert_eq!(by_id, eureka.get(&format!("{prefix}apps/SHOP/a")).await);
        let pointers = [
            "/hostName",
            "/ipAddr",
            "/port/$",
            "/securePort/@enabled",
            "/homePageUrl",
        ];
        let expected = "shop.test 10.0.0.5 8080 false http://shop.test:8080/";
        assert_eq!(line(&by_id["instance"], &pointers), expected);
    }
    for path in ["apps/MISSING", "apps/ADS/a", "instances/missing"] {
        assert_eq!(eureka.status("GET", path).await, 404, "{path}");
    }
}

#[tokio::test]
async fn response_is_xml_unless_json_is_accepted_and_is_compressed_on_request() {
    let cluster = start(1).await;
    Eureka::of(&cluster, 1).register("a", json!({})).await;
    for (accept, content_type, part) in [
        ("*/*", "application/xml", r#"<port enabled="true">8080</port>"#),
        (
            "application/json, application/*+json",
            "application/json",
            r#""$":8080"#,
        ),
    ] {
        let api = HttpApi::at(address(&cluster, 1)).with("accept", accept);
        let plain = api.get("/eureka/apps").await;
        let found_type = plain.headers["content-type"].to_str().unwrap();
        assert!(found_type.starts_with(content_type), "{plain:?}");
        assert!(text(&plain).contains(part), "{plain:?}");

        let compressed = api.with("accept-encoding", "gzip, deflate").get("/eureka/apps").await;
        assert_eq!(compressed.headers["content-encoding"], "gzip");
        let mut decoded = String::new();
        GzDecoder::new(&*compressed.body).read_to_string(&mut decoded).unwrap();
        assert_eq!(decoded, text(&plain));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn delta_has_the_last_change_of_each_instance_and_sometimes_a_hash_that_cannot_match() {
    let cluster = start(1).await;
    let eureka = Eureka::of(&cluster, 1);
    for id in ["added", "modified", "removed"] {
        eureka.register(id, json!({})).await;
    }
    eureka.register("modified", json!({"status": "DOWN"})).await;
    assert_eq!(eureka.status("DELETE", "apps/SHOP/removed").await, 200);

    let mut mismatches = 0;
    for _ in 0..DELTAS {
        let delta = eureka.get("apps/delta").await;
        // The Node.js client finds a removed instance by its host and its port.
        let expected = [
            "added ADDED UP shop.test 8080",
            "modified MODIFIED DOWN shop.test 8080",
            "removed DELETED UP shop.test 8080",
        ];
        let pointers = ["/instanceId", "/actionType", "/status", "/hostName", "/port/$"];
        assert_eq!(lines(&delta, &pointers), expected);
        mismatches += usize::from(delta["applications"]["apps__hashcode"] != "DOWN_1_UP_1_");
    }
    assert!((1..=DELTAS / 4).contains(&mismatches), "{mismatches} of {DELTAS}");
}
