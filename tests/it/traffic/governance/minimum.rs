//! The minimum of available instances.

use quorate_tests::Cluster;
use serde_json::json;

use super::{change, register, resolve, run_ok, set_minimum};
use crate::{
    consul,
    http::client::{HttpApi, Reply},
};

/// The exit code of a command that the minimum refuses.
const BELOW_MINIMUM: i32 = 7;

#[track_caller]
fn assert_refused(reply: &Reply) {
    let error = reply.json();
    assert_eq!(reply.status, 409, "{error}");
    assert!(
        error["reason"] == "BELOW_MINIMUM" && error["retryable"] == false,
        "{error}"
    );
}

#[tokio::test]
async fn commands_below_the_minimum_have_an_exit_code_of_their_own_and_need_force() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    register(&api, "web", 1, json!({"zone": "a", "version": "1.0"})).await;
    register(&api, "web", 2, json!({"zone": "b", "version": "2.0"})).await;
    let set = cluster.run(&["service", "set", "web", "--min-available=2"]).await;
    set.exited_with(0).assert_stderr_line(&["warning"]);

    for (command, undo) in [
        ("drain web --id=1", "enable web --id=1"),
        ("disable web --id=1", "enable web --id=1"),
        (
            "override set web --id=1 --disable --reason=test",
            "override clear web --id=1 --disable",
        ),
        ("override set --zone-out=a --reason=test", "override clear --zone-out=a"),
        (
            "override set web --version=1.0 --disable --reason=test",
            "override clear web --version=1.0 --disable",
        ),
    ] {
        let refused = cluster.run(&command.split(' ').collect::<Vec<_>>()).await;
        refused
            .exited_with(BELOW_MINIMUM)
            .assert_stderr_line(&["default/web would have 1 and needs 2"]);
        assert_eq!(resolve(&api, "web").await, ["1", "2"], "{command}");
        run_ok(&cluster, &format!("{command} --force")).await;
        assert_eq!(resolve(&api, "web").await, ["2"], "{command}");
        run_ok(&cluster, undo).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn owners_deregistrations_consul_clients_and_unavailable_instances_are_exempt() {
    let cluster = super::start(1).await;
    let (api, consul) = (HttpApi::of(cluster.member(1)), consul::api(&cluster, 1));
    let generation = register(&api, "web", 1, json!({})).await["generation"].clone();
    register(&api, "web", 2, json!({})).await;
    register(&api, "web", 3, json!({"checks": [{"name": "works", "reported": {}}]})).await;
    register(&api, "web", 4, json!({})).await;
    let service = json!({"ID": "5", "Name": "web", "Address": "10.0.0.5", "Port": 5});
    consul::put_ok(&consul, "/v1/agent/service/register", service).await;
    set_minimum(&api, "web", 4).await;
    assert_refused(&change(&api, "web", 1, "drain").await);

    // Its check has no result yet.
    change(&api, "web", 3, "drain").await.ok();
    let as_owner = format!("drain?generation={generation}");
    change(&api, "web", 1, &as_owner).await.ok();
    api.send("DELETE", "/v1/services/web/instances/2", "").await.ok();
    consul::put_ok(&consul, "/v1/agent/service/maintenance/5?enable=true", "").await;
    assert_eq!(resolve(&api, "web").await, ["4"]);

    assert_refused(&change(&api, "web", 4, "disable").await);
    set_minimum(&api, "web", 0).await;
    change(&api, "web", 4, "disable").await.ok();
}
