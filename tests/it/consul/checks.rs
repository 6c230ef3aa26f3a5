//! Checks, and the passing of time.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket},
    time::{Instant, sleep},
};

use super::{address, api, passing, put_ok, register, sessions, start, wait_passing};
use crate::http::client::HttpApi;

#[tokio::test]
#[ignore = "long: processes"]
async fn expired_check_stays_critical_until_it_is_passed() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let web = json!({ "name": "web", "check": { "ttl": "2s" } });
    let pass = || {
        eventually(READY_WITHIN, "the service passes", async || {
            put_ok(&api, "/v1/agent/check/pass/service:web", "").await;
            ensure(passing(&api, "web").await == ["web"], "it is critical")
        })
    };
    register(&api, web.clone()).await;
    assert!(passing(&api, "web").await.is_empty(), "no result was reported");
    for _ in 0..2 {
        pass().await;
        wait_passing(&api, "web", &[]).await;
        assert_eq!(api.get("/v1/health/checks/web").await.ok()[0]["Output"], "TTL expired");
    }
    for enable in [true, false] {
        put_ok(&api, &format!("/v1/agent/service/maintenance/web?enable={enable}"), "").await;
    }
    register(&api, web).await;
    assert!(passing(&api, "web").await.is_empty(), "other writes are no results");
    pass().await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn each_ttl_check_expires_while_others_are_passed() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let check = |id: &str, ttl: &str| json!({ "checkid": id, "ttl": ttl, "status": "passing" });
    register(
        &api,
        json!({ "name": "web", "checks": [check("long", "1h"), check("short", "2s")] }),
    )
    .await;
    for (passed, expected) in [("long", "critical"), ("short", "passing"), ("long", "critical")] {
        eventually(READY_WITHIN, &format!("the short check is {expected}"), async || {
            put_ok(&api, &format!("/v1/agent/check/pass/{passed}"), "").await;
            let checks = api.get("/v1/agent/checks").await.ok();
            assert_eq!(checks["long"]["Status"], "passing");
            ensure(checks["short"]["Status"] == expected, checks.to_string())
        })
        .await;
    }
    put_ok(&api, "/v1/agent/service/deregister/web", "").await;
    let leases = HttpApi::of(cluster.member(1)).get("/v1/leases").await;
    assert_eq!(leases.ok()["leases"], json!([]));
}

/// Serves the responses that the checks of the next test expect.
async fn serve_checked(listener: TcpListener) {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let respond = async move {
            let mut request = vec![0; 4_096];
            sleep(Duration::from_millis(50)).await;
            let len = stream.read(&mut request).await.unwrap_or_default();
            let request = String::from_utf8_lossy(&request[..len]).into_owned();
            let head = match request.split(' ').take(2).collect::<Vec<_>>()[..] {
                ["POST", "/rpc"] if request.ends_with("\r\n{}") => "200 OK",
                ["POST", "/kept"] => "307 Moved\r\nLocation: rpc",
                [_, "/moved"] => "302 Moved\r\nLocation: /busy",
                ["GET", "/busy"] => "429 Busy",
                ["GET", "/loop"] => "302 Moved\r\nLocation: /loop",
                ["GET", "/slow"] => sleep(Duration::from_millis(1_500)).map(|()| "200 OK").await,
                _ => "500 Failed",
            };
            let response = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n");
            let _closed = stream.write_all(response.as_bytes()).await;
        };
        #[expect(clippy::disallowed_methods, reason = "it ends with its response")]
        tokio::spawn(respond);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn http_checks_run_as_in_consul() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    #[expect(clippy::disallowed_methods, reason = "the test is the checked service")]
    let listener = TcpListener::bind((address(&cluster, 1).ip(), 0)).await.unwrap();
    let target = listener.local_addr().unwrap();
    let post = json!({ "Method": "POST", "Body": "{}" });
    let expected = [
        ("rpc", post.clone(), "passing", "HTTP 200"),
        ("kept", post.clone(), "passing", "HTTP 200"),
        ("moved", post, "warning", "HTTP 429"),
        ("loop", json!({}), "critical", "stopped after 10 redirects"),
        ("slow", json!({ "Timeout": "30s" }), "passing", "HTTP 200"),
        (
            "initial",
            json!({ "Status": "warning", "Interval": "1h" }),
            "warning",
            "",
        ),
    ];
    for (name, mut check, ..) in expected.clone() {
        check["HTTP"] = format!("http://{target}/{name}").into();
        check["Interval"] = check.get("Interval").cloned().unwrap_or("1s".into());
        register(&api, json!({ "Name": name, "Check": check })).await;
    }
    let checked = eventually(READY_WITHIN, "all checks have their results", async || {
        let checks = api.get("/v1/agent/checks").await.ok();
        let are_right = expected.iter().all(|(name, _, status, output)| {
            let check = &checks[format!("service:{name}")];
            check["Status"] == *status && check["Output"].as_str().unwrap().starts_with(output)
        });
        ensure(are_right, checks.to_string())
    });
    tokio::select! {
        () = serve_checked(listener) => {}
        () = checked => {}
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn services_that_stay_critical_for_a_minute_are_deregistered_unless_guarded() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let probe = json!({ "http": format!("http://{}/nothing", address(&cluster, 1)), "interval": "1s" });
    cluster
        .run_ok(&["guard", "raise", "--service", "guarded", "--for", "1h"])
        .await;
    let started = Instant::now();
    for (name, mut check) in [
        ("guarded", probe.clone()),
        ("recovered", json!({ "ttl": "1h" })),
        ("probed", probe),
        ("failed", json!({ "ttl": "1h", "status": "critical" })),
        ("expired", json!({ "ttl": "2s", "status": "passing" })),
    ] {
        check["DeregisterCriticalServiceAfter"] = "1s".into();
        register(&api, json!({ "name": name, "check": check })).await;
    }
    put_ok(&api, "/v1/agent/check/pass/service:recovered", "").await;
    let minute = Duration::from_secs(60);
    eventually(minute + READY_WITHIN, "critical services are removed", async || {
        let services = api.get("/v1/agent/services").await.ok();
        let ids: Vec<_> = services.as_object().unwrap().keys().collect();
        assert!(ids.len() == 5 || started.elapsed() >= minute, "removed early: {ids:?}");
        ensure(ids == ["guarded", "recovered"], format!("{ids:?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn initial_status_does_not_revive_a_critical_check() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    for (id, check) in [
        ("expired", json!({ "TTL": "2s", "Status": "passing" })),
        (
            "refused",
            json!({ "TCP": "127.0.0.1:1", "Interval": "2s", "Status": "passing" }),
        ),
    ] {
        let service = |name: &str| json!({ "Name": name, "ID": id, "Port": 80, "Check": check });
        register(&api, service("web")).await;
        wait_passing(&api, "web", &[]).await;
        for name in ["web", "web", "shop", "shop"] {
            register(&api, service(name)).await;
            assert_eq!(passing(&api, name).await, [""; 0], "{id} as {name}");
        }
    }
    put_ok(
        &api,
        "/v1/agent/check/register",
        json!({ "ID": "service:expired", "Name": "a", "ServiceID": "expired", "TTL": "1h" }),
    )
    .await;
    put_ok(&api, "/v1/agent/check/pass/service:expired", "").await;
    assert_eq!(passing(&api, "shop").await, ["expired"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn initial_status_does_not_revive_a_failed_service_under_new_names() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((address(&cluster, 1).ip(), 0).into()).unwrap();
    let target = socket.local_addr().unwrap().to_string();
    let service = |[name, id, check]: [&str; 3], interval: &str| {
        let check = json!({
            "CheckID": check, "TCP": target, "Interval": interval, "FailuresBeforeCritical": 2, "Status": "passing"
        });
        json!({ "Name": name, "ID": id, "Port": 80, "Check": check })
    };
    register(&api, service(["web", "a", "first"], "1s")).await;
    wait_passing(&api, "web", &[]).await;
    for names in [["web", "a", "second"], ["shop", "a", "second"], ["shop", "b", "third"]] {
        put_ok(&api, "/v1/agent/service/deregister/a", "").await;
        register(&api, service(names, "1h")).await;
        assert_eq!(passing(&api, names[0]).await, [""; 0], "{names:?}");
    }
    // Nomad would restart a task whose own check is critical. Load balancers read `/v1/health`.
    let local = api.get("/v1/agent/checks").await.ok();
    assert_eq!(
        [&local["third"]["Status"], &local["_earlier_failure:third"]["Status"]],
        ["passing", "critical"]
    );
    assert_eq!(api.get("/v1/health/checks/shop").await.ok()[0]["Status"], "critical");
    let explained = cluster.run(&["resolve", "shop", "--explain"]).await;
    assert!(format!("{explained:?}").contains("earlier probe"), "{explained:?}");
    let _listener = socket.listen(16).unwrap();
    wait_passing(&api, "shop", &["b"]).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn unchanged_probe_keeps_its_status_and_its_sessions_in_a_new_generation() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let open = address(&cluster, 1).to_string();
    let service = |name: &str, ttl: &str, target: &str| {
        let probe = json!({ "CheckID": "probe", "TCP": target, "Interval": "2s", "Timeout": "2s" });
        json!({ "Name": name, "ID": "a", "Port": 80, "Checks": [probe, { "TTL": ttl, "Status": "passing" }] })
    };
    register(&api, service("web", "1h", &open)).await;
    wait_passing(&api, "web", &["a"]).await;
    let session = sessions::create(&api, json!({ "Checks": ["probe"] })).await;
    // Another TTL needs another lease.
    for ttl in ["2h", "2h", "1h"] {
        register(&api, service("web", ttl, &open)).await;
        assert_eq!(sessions::renew(&api, &session).await, 200, "{ttl}");
    }
    // The interval and the timeout.
    sleep(Duration::from_secs(4)).await;
    register(&api, service("shop", "1h", &open)).await;
    assert_eq!(passing(&api, "shop").await, ["a"]);
    register(&api, service("shop", "2h", "127.0.0.1:1")).await;
    assert_eq!(passing(&api, "shop").await, [""; 0]);
}
