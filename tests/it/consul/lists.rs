//! Lists that are updated from the changes since their last response.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{api, put, start};
use crate::http::client::HttpApi;

const LISTS: &[&str] = &[
    "health/state/any?",
    "health/state/any?near=n2&pretty",
    "health/state/any?filter=ServiceName%3D%3Dweb",
    "health/state/critical?node-meta=rack:r1",
    "health/service/web?",
    "health/service/WEB?passing&near=n1",
    "health/service/db?tag=t1&filter=Node.Meta.rack%3D%3Dr0",
    "health/service/consul?",
    "health/checks/web?pretty",
    "catalog/service/web?near=n2",
    "catalog/nodes?near=n1",
    "catalog/nodes?filter=Meta.rack%3D%3Dr1",
    "catalog/services?pretty",
    "catalog/services?node-meta=rack:r0",
    "catalog/services?filter=ServicePort%3D%3D1",
];

/// Sends a random change. Many name something that does not exist.
async fn change(api: &HttpApi, random: &mut SmallRng) -> String {
    let mut pick = |prefix: &str, count: u8| format!("{prefix}{}", random.random_range(0..count));
    let (node, id, tag, rack) = (pick("n", 3), pick("i", 4), pick("t", 3), pick("r", 2));
    let name = ["web", "web", "Web", "db", "consul"][random.random_range(0..5)];
    let status = ["passing", "warning", "critical"][random.random_range(0..3)];
    let (port, host) = (random.random_range(1..3), random.random_range(71..73));
    let service = json!({ "ID": id, "Service": name, "Tags": [tag], "Port": port });
    let check = json!({ "CheckID": format!("of-{id}"), "ServiceID": id, "Status": status });
    let on_node = |mut body: Value| {
        (body["Node"], body["Address"]) = (json!(node), json!("127.0.1.1"));
        ("catalog/register".to_owned(), body)
    };
    let (path, body) = match random.random_range(0..14) {
        0..4 => on_node(json!({ "Service": service, "Check": check, "SkipNodeUpdate": true })),
        4 => on_node(json!({ "Check": check, "SkipNodeUpdate": true })),
        5 => on_node(json!({ "Check": { "CheckID": "disk", "Status": status }, "SkipNodeUpdate": true })),
        6 | 7 => on_node(json!({ "NodeMeta": { "rack": rack } })),
        8 => ("catalog/deregister".into(), json!({ "Node": node, "ServiceID": id })),
        9 => ("catalog/deregister".into(), json!({ "Node": node })),
        10 | 11 => {
            let check = json!({ "TTL": "1h", "Status": status });
            let service = json!({ "ID": id, "Name": name, "Tags": [tag], "Check": check });
            ("agent/service/register".into(), service)
        }
        12 => (format!("agent/service/deregister/{id}"), Value::Null),
        _ => (format!("agent/maintenance?enable={}", port == 1), Value::Null),
    };
    let (code, text) = put(&api.with_source([127, 0, 0, host]), &format!("/v1/{path}"), &body).await;
    assert!(
        [200, 404].contains(&code) || text.contains("service"),
        "{path} {body}: {code} {text}"
    );
    format!("{path} {body}")
}

/// The text of a list. Changes of checks raise `ModifyIndex`, but do not count as changes of lists of the catalog.
async fn text(api: &HttpApi, list: &str) -> String {
    let reply = api.get(&format!("/v1/{list}")).await;
    let text = String::from_utf8(reply.body.to_vec()).unwrap();
    assert_eq!(reply.status, 200, "{list}: {text}");
    if !list.starts_with("catalog/") {
        return text;
    }
    let pieces = text.split("\"ModifyIndex\":");
    (pieces.map(|piece| piece.trim_start_matches(char::is_numeric))).collect()
}

/// Makes random changes as `writer`, and compares each cached list of each reader with a newly rendered one.
pub(crate) async fn compare_after_random_changes(writer: &HttpApi, readers: &[HttpApi], steps: usize) {
    let mut random = SmallRng::seed_from_u64(1);
    for step in 0..steps {
        let change = change(writer, &mut random).await;
        for (number, reader) in readers.iter().enumerate() {
            // Some lists skip a step, so that an update covers several changes.
            for list in LISTS.iter().filter(|_| random.random_ratio(3, 4)) {
                let cached = text(reader, list).await;
                let rendered = text(reader, &format!("{list}&unused={step}")).await;
                assert_eq!(
                    cached, rendered,
                    "{list} of reader {number} after step {step}: {change}"
                );
            }
        }
    }
}

#[tokio::test]
#[ignore = "long: limits"]
async fn updated_lists_equal_newly_rendered_ones() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    compare_after_random_changes(&api, std::slice::from_ref(&api), 80).await;
}
