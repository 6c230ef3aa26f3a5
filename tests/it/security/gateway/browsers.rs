//! Requests that browsers send for pages of other sites.

use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;

use super::{ADMIN_TOKEN, Fixture, instance};
use crate::http::client::HttpApi;

const INSTANCE: &str = "/v1/services/web/instances/a";

fn browser(api: &HttpApi) -> HttpApi {
    api.with(
        "user-agent",
        "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0",
    )
}

#[tokio::test]
#[ignore = "long: processes"]
async fn image_or_form_of_a_foreign_page_changes_nothing_and_calls_no_instance() {
    let fixture = Fixture::open("").await;
    // Without TLS, the request for an image has neither `Origin` nor `Sec-Fetch-Site`.
    let image = browser(&fixture.http());
    for path in [
        "/simple/invoke?name=web&method=DELETE",
        "/simple/dispatch",
        "/simple/web/1/heartbeat",
    ] {
        let refused = image.get(path).await;
        assert_eq!(
            (refused.status.as_u16(), refused.reason().as_str()),
            (403, "FOREIGN_ORIGIN"),
            "{path}"
        );
    }
    let form = browser(&fixture.consul()).with("origin", "http://evil.example");
    let service = json!({"Name": "web"}).to_string();
    assert_eq!(
        form.send("PUT", "/v1/agent/service/register", service).await.status,
        403
    );
    image.get("/v1/services").await.ok();
    let program = image.with_token(ADMIN_TOKEN);
    program.send("PUT", INSTANCE, instance().to_string()).await.ok();
}

#[tokio::test]
#[ignore = "long: processes"]
async fn page_under_a_foreign_host_name_needs_a_token_of_its_own() {
    let fixture = Fixture::open("allowed_hosts = ['Registry.example']").await;
    let page = |api: HttpApi, host: &str| {
        browser(&api)
            .with("host", host)
            .with("origin", &format!("http://{host}"))
    };
    let requests = [
        (fixture.http(), "GET", "/v1/snapshot", String::new()),
        (fixture.http(), "GET", "/metrics", String::new()),
        (fixture.http(), "PUT", INSTANCE, instance().to_string()),
        (fixture.consul(), "GET", "/v1/catalog/services", String::new()),
        (
            fixture.consul(),
            "PUT",
            "/v1/agent/service/register",
            json!({"Name": "db"}).to_string(),
        ),
    ];
    for (api, method, path, body) in requests {
        let node = api.with("accept-language", "*").with("sec-fetch-mode", "cors");
        for (page, status) in [
            (page(api.clone(), "evil.example:7300"), 403),
            (page(api.with_token("invented"), "evil.example:7300"), 403),
            (page(api.with_token(ADMIN_TOKEN), "evil.example:7300"), 200),
            (page(api.clone(), "registry.example"), 200),
            // A page can replace the user agent in requests to its own host.
            (api.with("host", "evil.example").with("accept-language", ""), 403),
            // Other programs use any name.
            (node.with("host", "quorate.internal"), 200),
            (api.with("host", "quorate.internal"), 200),
        ] {
            assert_eq!(
                page.send(method, path, body.clone()).await.status,
                status,
                "{path} {page:?}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn default_token_of_the_consul_port_does_not_admit_a_foreign_host_name() {
    let fixture = Fixture::with_default_token("consul_token_file").await;
    fixture.set_default_token(&fixture.token("all", &["register default/*"]).await);
    let (path, service) = ("/v1/agent/service/register", json!({"Name": "db"}).to_string());
    eventually(READY_WITHIN, "the member uses the token", async || {
        let reply = fixture.consul().send("PUT", path, service.clone()).await;
        ensure(reply.status == 200, format!("{reply:?}"))
    })
    .await;
    let page = browser(&fixture.consul()).with("host", "evil.example:8500");
    let page = page.with("origin", "http://evil.example:8500");
    assert_eq!(page.send("PUT", path, service).await.status, 403);
}
