//! The description of the API.

use quorate_tests::Cluster;
use serde_json::Value;

use super::client::HttpApi;

/// Fields that a route sets itself, or whose own fields are its parameters.
const IMPLIED: [(&str, &str); 12] = [
    ("/watch", "mirror"),
    ("/watch", "subscriptionId"),
    ("/watch", "filter"),
    ("/pick", "among"),
    ("/overrides", "target"),
    ("/guards", "scope"),
    ("/drain", "availability"),
    ("/enable", "availability"),
    ("/disable", "availability"),
    ("/roles/{name}", "role"),
    ("/locks", "held"),
    ("/locks/{key}", "held"),
];

#[tokio::test]
async fn member_serves_the_description_health_and_the_web_interface() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let description = http.get("/openapi.json").await.ok();
    assert_eq!(description["openapi"], "3.1.0");
    // Each path without parameters responds to GET, if the description contains that.
    let paths = description["paths"].as_object().expect("the description has paths");
    let readable = paths
        .iter()
        .filter(|(path, operations)| !path.contains('{') && !operations["get"].is_null());
    let mut count = 0;
    for (path, _) in readable.filter(|(path, _)| !path.starts_with("/v1/watch")) {
        let query = if path == "/v1/rollback/preview" {
            "?key=a&revision=1"
        } else {
            ""
        };
        let reply = http.get(&format!("{path}{query}")).await;
        assert!(reply.status.is_success(), "{path}: {reply:?}");
        count += 1;
    }
    assert!(count >= 12, "the description has only {count} readable paths");

    let redirect = http.get("/").await;
    assert_eq!(
        (redirect.status.as_u16(), &redirect.headers["location"]),
        (307, &"ui/".parse().expect("a header"))
    );
    let page = http.get("/ui/").await;
    assert_eq!(page.status, 200);
    let policy = page.headers["content-security-policy"]
        .to_str()
        .expect("the policy is text");
    assert!(
        policy.starts_with("default-src 'none'") && !policy.contains("unsafe"),
        "{policy}"
    );
}

/// The error about an unknown parameter lists the parameters that the route accepts.
#[tokio::test]
async fn description_has_all_parameters_that_routes_accept() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let description = http.get("/openapi.json").await.ok();
    let paths = description["paths"].as_object().expect("the description has paths");
    let mut missing = Vec::new();
    let has_parameters = |path: &str| path.starts_with("/v1/") && !path.starts_with("/v1/watch/sessions/");
    for (path, operations) in paths.iter().filter(|(path, _)| has_parameters(path)) {
        for (method, operation) in operations.as_object().expect("a path has operations") {
            let parts = path
                .split('/')
                .map(|part| if part.starts_with('{') { "1" } else { part });
            let mut target = parts.collect::<Vec<_>>().join("/") + "?unknown=1";
            match (method.as_str(), path.as_str()) {
                ("put", "/v1/access") => target += "&enforced=false",
                ("put", "/v1/issuers/{name}/blocks") => target += "&blocked=true",
                ("put", "/v1/roles/{name}") => target += "&rules.permission=read",
                ("put", _) if path.ends_with("/keys/{key}") => target += "&value=",
                ("delete", _) if path.ends_with("/keys") => target += "&prefix=a/",
                _ => {}
            }
            let reply = http.send(&method.to_uppercase(), &target, "").await.json();
            let message = reply["message"].as_str().unwrap_or_default();
            let (_, accepted) = message
                .split_once("there are ")
                .unwrap_or_else(|| panic!("{target}: {reply}"));
            let is_implied = |name| IMPLIED.iter().any(|(end, field)| path.ends_with(end) && *field == name);
            let accepted = accepted
                .split(", ")
                .filter(|name| *name != "none" && !is_implied(*name));
            let absent = accepted.filter(|name| !has_parameter(operation, name));
            missing.extend(absent.map(|name| format!("{method} {path}: {name}")));
        }
    }
    assert_eq!(missing, [""; 0]);
    assert_eq!(http.get("/v1/watch?mirror=true").await.status, 400);
    assert!(has_parameter(&paths["/v1/watch"]["get"], "Last-Event-ID"));
    // Generated clients write an empty object as `true` in a query, and a missing body as `null`.
    http.send("PUT", "/v1/guards?cluster=true", "null").await.ok();
}

fn has_parameter(operation: &Value, name: &str) -> bool {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let mut names = parameters.filter_map(|parameter| parameter["name"].as_str()?.split('.').next());
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    names.any(|known| known == name) || !body["properties"][name].is_null()
}

/// Generators use 32 bits for other integers, and then cannot decode the epoch of any response.
#[test]
fn all_integers_of_the_description_have_64_bits() {
    fn count(schema: &Value) -> usize {
        let is_integer = !schema["type"].is_object() && schema["type"].to_string().contains("integer");
        if is_integer {
            assert!(
                schema["format"] == "int64" && !schema["type"].to_string().contains("string"),
                "{schema}"
            );
        }
        let values = schema.as_object().into_iter().flat_map(|fields| fields.values());
        let inner = values.chain(schema.as_array().into_iter().flatten());
        usize::from(is_integer) + inner.map(count).sum::<usize>()
    }
    let text = include_str!("../../../crates/protocols/frontend/src/gen/openapi.json");
    assert!(count(&serde_json::from_str(text).expect("the description is JSON")) > 100);
}
