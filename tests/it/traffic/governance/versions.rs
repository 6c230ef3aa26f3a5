//! Overrides of a version.

use quorate_tests::Cluster;
use serde_json::json;

use super::texts;
use crate::http::client::HttpApi;

#[tokio::test]
#[ignore = "long: processes"]
async fn overrides_of_versions_follow_the_others_and_count_towards_the_page_size() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let targets = [
        json!({"service": "web", "disable": {"id": "1"}}),
        json!({"service": "db", "versionDisable": {"version": "9"}}),
        json!({"service": "web", "versionDisable": {"version": "1.0"}}),
        json!({"service": "web", "versionDisable": {"version": "2.0"}}),
    ];
    for (number, target) in targets.iter().enumerate().rev() {
        let body = json!({"target": target, "reason": number.to_string(), "inAdvance": true});
        api.send("PUT", "/v1/overrides", body.to_string()).await.ok();
    }
    for (size, expected) in [
        (1, &["0", "1", "2", "3"][..]),
        (2, &["01", "23"]),
        (3, &["012", "3"]),
        (4, &["0123"]),
    ] {
        let mut token = String::new();
        for (number, reasons) in (1..).zip(expected) {
            let page = api
                .get(&format!("/v1/overrides?pageSize={size}&pageToken={token}"))
                .await
                .ok();
            let found = ["overrides", "versionOverrides"].map(|field| texts(&page[field], "/reason").concat());
            assert_eq!(found.concat(), *reasons, "{page}");
            token = page["nextPageToken"].as_str().unwrap().to_owned();
            assert_eq!(token.is_empty(), number == expected.len(), "{page}");
        }
    }
}
