//! What a token may do with the leases of others, and what it sees of their guards and overrides.

use quorate_proto::{
    cluster as cl,
    registry::{self as reg, guard_scope::Scope, leases_client::LeasesClient},
};
use quorate_tests::{Cluster, READY_WITHIN, eventually};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::setup::{SERVICE, caller, create_token, enforce, register, registration, set_role};
use crate::grpc_api::{
    wire,
    wire::{Api, reason},
};

/// The service of another caller.
const OTHER: &str = "orders";

const DENIED: &str = "PERMISSION_DENIED";

/// A request with a token, for the generated clients.
pub(super) fn with_token<T>(message: T, token: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let value = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", value);
    request
}

/// A subscription to all services of the default namespace.
pub(super) fn subscribe_to_all() -> reg::WatchRequest {
    use reg::watch_request::{Request, Subscribe, subscribe};
    reg::WatchRequest {
        request: Some(Request::Subscribe(Subscribe {
            subscription_id: 1,
            scope: Some(subscribe::Scope::All(subscribe::All {})),
            ..Subscribe::default()
        })),
    }
}

/// Calls a method, and returns only the reason of its error.
async fn call(api: &Api, method: &str, request: &impl prost::Message) -> Result<(), String> {
    let answer = api.call(method, request.encode_to_vec()).await;
    answer.error.map_or(Ok(()), |status| Err(reason(&status).to_owned()))
}

fn grant_request() -> reg::GrantLeaseRequest {
    reg::GrantLeaseRequest {
        owner: "pod".to_owned(),
        incarnation: 1,
        ttl_ms: 86_400_000,
        remove_after_ms: 0,
        secret_hash: 0,
    }
}

async fn grant(api: &Api) -> u64 {
    let granted: reg::GrantLeaseResponse = api
        .ask("registry.v1.Leases/GrantLease", &grant_request())
        .await
        .unwrap();
    granted.lease_id
}

/// Renews a lease with a load. The renewal must succeed.
async fn report(api: &Api, lease: u64, load: u32) {
    let request = reg::RenewRequest {
        lease_ids: vec![lease],
        loads: vec![load + 1],
    };
    let response: reg::RenewResponse = api.ask("registry.v1.Leases/Renew", &request).await.unwrap();
    assert_eq!(response.renewed[0].state(), reg::RenewalState::Live);
}

async fn resolve(api: &Api) -> reg::ResolveResponse {
    let request = reg::ResolveRequest {
        service: SERVICE.to_owned(),
        ..reg::ResolveRequest::default()
    };
    api.ask("registry.v1.Registry/Resolve", &request).await.unwrap()
}

/// The load of an instance on a cluster of one, which has it when the renewal is acknowledged.
async fn load(admin: &Api) -> Option<u32> {
    let request = reg::GetInstanceRequest {
        service: SERVICE.to_owned(),
        id: "one".to_owned(),
        ..reg::GetInstanceRequest::default()
    };
    let found: reg::GetInstanceResponse = admin.ask("registry.v1.Registry/GetInstance", &request).await.unwrap();
    found.instance.unwrap().load
}

#[tokio::test]
#[ignore = "long: processes"]
async fn lease_without_instances_is_only_for_callers_that_overlap_its_grantor() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    let owner = caller(&admin, "owner", &["register default/payments"]).await;
    let team = caller(&admin, "team", &["register default/pay*"]).await;
    let other = caller(&admin, "other", &["register default/orders", "read */*"]).await;
    let lease_id = grant(&owner).await;

    let key = Some(reg::RequestKey {
        lease_id,
        sequence: 1,
        acked_below: 0,
    });
    let with_key = reg::RegisterRequest {
        key,
        ..registration(OTHER, "one", 0)
    };
    let write = Some(reg::write_batch_request::item::Write::Register(registration(
        OTHER, "one", 0,
    )));
    let items = vec![reg::write_batch_request::Item { write }];
    let revoke = reg::RevokeLeaseRequest { lease_id };
    assert_ne!(grant(&other).await, lease_id);
    for result in [
        call(
            &other,
            "registry.v1.Registry/Register",
            &registration(OTHER, "one", lease_id),
        )
        .await,
        call(&other, "registry.v1.Registry/Register", &with_key).await,
        call(
            &other,
            "registry.v1.Registry/WriteBatch",
            &reg::WriteBatchRequest {
                items,
                key,
                atomic: false,
            },
        )
        .await,
        call(&other, "registry.v1.Leases/RevokeLease", &revoke).await,
    ] {
        assert_eq!(result, Err(DENIED.to_owned()));
    }
    let consistency = None;
    let get = reg::GetLeaseRequest { lease_id, consistency };
    let hidden = call(&other, "registry.v1.Leases/GetLease", &get).await;
    assert_eq!(hidden, Err("LEASE_NOT_FOUND".to_owned()));
    report(&other, lease_id, 900).await;

    assert_eq!(grant(&team).await, lease_id);
    assert_eq!(call(&team, "registry.v1.Leases/GetLease", &get).await, Ok(()));
    register(&owner, &registration(SERVICE, "one", lease_id)).await.unwrap();
    assert_eq!(load(&admin).await, None);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn load_is_ignored_without_the_permission_to_register() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    let owner = caller(&admin, "owner", &["register default/payments"]).await;
    let lease = grant(&owner).await;
    register(&owner, &registration(SERVICE, "one", lease)).await.unwrap();
    report(&owner, lease, 1).await;
    for rules in [&[][..], &["operate */*"], &["register default/orders"]] {
        report(&caller(&admin, "other", rules).await, lease, 900).await;
        assert_eq!(load(&admin).await, Some(1), "{rules:?}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn stream_reports_loads_only_while_the_rules_and_the_lease_allow_it() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "owner", &["register default/payments"]).await;
    let token = create_token(&admin, &["owner"], 0).await.secret;
    let lease = grant(&admin).await;
    for id in ["one", "two"] {
        register(&admin, &registration(SERVICE, id, lease)).await.unwrap();
    }
    let (frames, requests) = mpsc::channel(1);
    let mut client = LeasesClient::new(wire::channel(cluster.member(1)).await);
    let opened = client.keep_alive(with_token(ReceiverStream::new(requests), &token));
    let mut responses = opened.await.unwrap().into_inner();
    let mut load_after = async |reported: u32| {
        let frame = reg::KeepAliveRequest {
            frame: reported.into(),
            lease_ids: vec![lease],
            loads: vec![reported + 1],
        };
        frames.send(frame).await.unwrap();
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!(response.renewed[0].state(), reg::RenewalState::Live);
        load(&admin).await
    };
    assert_eq!(load_after(1).await, Some(1));
    register(&admin, &registration(OTHER, "three", lease)).await.unwrap();
    assert_eq!(
        load_after(2).await,
        Some(1),
        "the lease has an instance of another service"
    );
    set_role(&admin, "owner", &["register default/*"]).await;
    assert_eq!(load_after(3).await, Some(3));
    set_role(&admin, "owner", &["register default/payments"]).await;
    assert_eq!(load_after(4).await, Some(3), "the role has lost the other service");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn load_for_a_new_lease_is_accepted_by_every_member() {
    let cluster = Cluster::start(3).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "owner", &["register default/payments"]).await;
    let token = create_token(&admin, &["owner"], 0).await.secret;
    let follower = Api::of(cluster.member(3)).await.with_token(&token);
    let lease = grant(&admin.with_token(&token)).await;
    report(&follower, lease, 7).await;
    register(&admin, &registration(SERVICE, "one", lease)).await.unwrap();
    eventually(READY_WITHIN, "the load arrives", async || {
        let loads: Vec<_> = resolve(&admin).await.instances.iter().map(|one| one.load).collect();
        (loads == [Some(7)]).then_some(()).ok_or(format!("{loads:?}"))
    })
    .await;
}

/// Registers one leased instance in each of the namespaces `default` and `merger`.
async fn register_in_two_namespaces(admin: &Api) {
    let lease = grant(admin).await;
    for namespace in ["default", "merger"] {
        let request = reg::RegisterRequest {
            namespace: namespace.to_owned(),
            ..registration(SERVICE, "one", lease)
        };
        register(admin, &request).await.unwrap();
    }
}

/// Raises the guards of both namespaces, and then that of the cluster.
async fn raise_guards(admin: &Api) {
    let namespaces = ["default", "merger"].map(|name| Scope::Namespace(name.to_owned()));
    for scope in namespaces
        .into_iter()
        .chain([Scope::Cluster(reg::guard_scope::Cluster {})])
    {
        let request = cl::RaiseGuardRequest {
            scope: Some(reg::GuardScope { scope: Some(scope) }),
            lasts_ms: 0,
        };
        call(admin, "cluster.v1.Operator/RaiseGuard", &request).await.unwrap();
    }
}

/// The scopes of guards, each with its number of leased instances.
fn describe(guards: &[reg::Guard]) -> String {
    let described = guards.iter().map(|guard| match guard.scope.clone().unwrap().scope {
        Some(Scope::Namespace(name)) => format!("{name} {}", guard.leased),
        _ => format!("cluster {}", guard.leased),
    });
    described.collect::<Vec<_>>().join(", ")
}

#[tokio::test]
#[ignore = "long: processes"]
async fn reads_show_guards_and_overrides_only_of_readable_services() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    register_in_two_namespaces(&admin).await;
    raise_guards(&admin).await;
    let zone_out = cl::override_target::ZoneOut { zone: "b".to_owned() };
    let set = cl::SetOverrideRequest {
        target: Some(cl::OverrideTarget {
            namespace: "merger".to_owned(),
            service: String::new(),
            target: Some(cl::override_target::Target::ZoneOut(zone_out)),
        }),
        reason: "incident".to_owned(),
        in_advance: true,
        ..cl::SetOverrideRequest::default()
    };
    call(&admin, "cluster.v1.Operator/SetOverride", &set).await.unwrap();
    let list = cl::ListOverridesRequest {
        namespace: "merger".to_owned(),
        ..cl::ListOverridesRequest::default()
    };
    for (rules, guards, overrides) in [
        (&[][..], "", 0),
        (&["read default/payments"], "default 0, cluster 0", 0),
        (&["read default/*"], "default 1, cluster 0", 0),
        (&["read merger/a"], "merger 0, cluster 0", 1),
        (&["read */*"], "default 1, merger 1, cluster 2", 1),
        (&["cluster-read"], "default 1, merger 1, cluster 2", 0),
    ] {
        let reader = caller(&admin, "reader", rules).await;
        let request = cl::ListGuardsRequest::default();
        let listed: cl::ListGuardsResponse = reader.ask("cluster.v1.Operator/ListGuards", &request).await.unwrap();
        assert_eq!(describe(&listed.guards), guards, "{rules:?}");
        assert_eq!(listed.header.unwrap().guards_raised as usize, listed.guards.len());
        if guards.starts_with("default") && overrides == 0 && rules != ["cluster-read"] {
            assert_eq!(describe(&resolve(&reader).await.guards), guards, "{rules:?}");
        }
        let listed: cl::ListOverridesResponse = reader.ask("cluster.v1.Operator/ListOverrides", &list).await.unwrap();
        assert_eq!(listed.overrides.len(), overrides, "{rules:?}");
    }
    let anonymous = Api::of(cluster.member(1)).await;
    let status: cl::StatusResponse = anonymous
        .ask("cluster.v1.Cluster/Status", &cl::StatusRequest {})
        .await
        .unwrap();
    assert_eq!(status.header.unwrap().guards_raised, 0);
    assert_eq!(status.verdict, "");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn watches_show_guards_only_of_readable_services() {
    use reg::{event::Change, watch_response::Told};
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    register_in_two_namespaces(&admin).await;
    let mut watchers = Vec::new();
    for (name, rule, expected) in [
        ("all", "read */*", "default 1, cluster 2"),
        ("namespace", "read default/*", "default 1, cluster 0"),
        ("service", "read default/payments", "default 0, cluster 0"),
        ("other", "read merger/*", ""),
    ] {
        let (sender, requests) = mpsc::channel(1);
        let mut responses = caller(&admin, name, &[rule])
            .await
            .watch(ReceiverStream::new(requests))
            .await;
        sender.send(subscribe_to_all()).await.unwrap();
        while !matches!(responses.message().await.unwrap().unwrap().told, Some(Told::Reset(_))) {}
        watchers.push((sender, responses, expected));
    }
    raise_guards(&admin).await;
    let last = resolve(&admin).await.header.unwrap().revision;
    for (sender, mut responses, expected) in watchers {
        let request = Some(reg::watch_request::Request::AskProgress(<_>::default()));
        sender.send(reg::WatchRequest { request }).await.unwrap();
        let mut guards = Vec::new();
        loop {
            let response = timeout(READY_WITHIN, responses.message()).await.unwrap();
            match response.unwrap().unwrap().told {
                Some(Told::Batch(batch)) => {
                    for event in batch.events {
                        if let Some(Change::GuardRaised(guard)) = event.change {
                            guards.push(guard);
                        }
                    }
                }
                Some(Told::Progress(progress)) if progress.revision >= last => break,
                _ => {}
            }
        }
        assert_eq!(describe(&guards), expected);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn enforcing_again_without_a_token_is_an_ordinary_refusal() {
    let cluster = Cluster::start(1).await;
    enforce(&cluster).await;
    let request = cl::SetEnforcementRequest {
        enforced: true,
        peer_network_is_private: true,
    };
    let anonymous = Api::of(cluster.member(1)).await;
    let refused = call(&anonymous, "cluster.v1.Access/SetEnforcement", &request).await;
    assert_eq!(refused, Err("UNAUTHENTICATED".to_owned()));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn lease_shows_its_token_only_to_that_token_and_to_readers_of_the_cluster() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    let owner = caller(&admin, "owner", &["register default/payments"]).await;
    let team = caller(&admin, "team", &["register default/pay*"]).await;
    let (lease_id, consistency) = (grant(&owner).await, None);
    let get = reg::GetLeaseRequest { lease_id, consistency };
    for (api, len) in [(&owner, 12), (&admin, 12), (&team, 0)] {
        let found: reg::GetLeaseResponse = api.ask("registry.v1.Leases/GetLease", &get).await.unwrap();
        assert_eq!(found.lease.unwrap().token_id.len(), len);
    }
}
