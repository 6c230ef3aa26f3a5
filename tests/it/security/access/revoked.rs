//! Callers that lose their token.

use std::{fs, time::Duration};

use prost::Message as _;
use quorate_proto::{
    cluster::{SaveSnapshotRequest, cluster_client::ClusterClient},
    registry::{self as reg, leases_client::LeasesClient},
};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, run_with};
use tempfile::TempDir;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Endpoint};

use super::{
    rights::{subscribe_to_all, with_token},
    setup::{SERVICE, create_token, enforce, register, registration, revoke, set_role},
};
use crate::grpc_api::{
    wire,
    wire::{Api, reason},
};

/// Pause between two attempts: short enough to reach a member as soon as it accepts requests.
const PAUSE: Duration = Duration::from_millis(2);

/// Refusals after which a member has certainly caught up.
const REFUSALS: u64 = 50;

/// Lists the services of the member at `address` until it has refused that often. Returns the number of times that it
/// served.
async fn list_services(address: &str, token: &str) -> u64 {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address is a URI");
    let api = Api::through(endpoint.connect_lazy()).with_token(token);
    let (mut served, mut refused) = (0, 0);
    while refused < REFUSALS {
        let request = reg::ListServicesRequest::default().encode_to_vec();
        match api.call("registry.v1.Registry/ListServices", request).await.error {
            None => served += 1,
            Some(status) if reason(&status) == "UNAUTHENTICATED" => refused += 1,
            Some(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
    served
}

/// Reads a stream until it fails, and returns the reason.
async fn reason_of_end<T>(responses: &mut Streaming<T>) -> String {
    let ended = timeout(READY_WITHIN, async {
        loop {
            match responses.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return "no error".to_owned(),
                Err(status) => return reason(&status).to_owned(),
            }
        }
    });
    ended.await.expect("the stream ends")
}

/// Registers about 3 MB of instances: more of a snapshot than a member buffers for a connection with a small window.
async fn fill_catalog(admin: &Api) {
    for batch in 0..16 {
        let items = (0..25).map(|number| {
            let request = reg::RegisterRequest {
                metadata: [("filler".to_owned(), "x".repeat(8_000))].into(),
                ..registration(SERVICE, &format!("i-{batch}-{number}"), 0)
            };
            let write = Some(reg::write_batch_request::item::Write::Register(request));
            reg::write_batch_request::Item { write }
        });
        let request = reg::WriteBatchRequest {
            items: items.collect(),
            key: None,
            atomic: false,
        };
        let _: reg::WriteBatchResponse = admin.ask("registry.v1.Registry/WriteBatch", &request).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn restarted_or_new_member_never_serves_a_revoked_caller() {
    let mut cluster = Cluster::start(3).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "reader", &["read */*"]).await;
    let token = create_token(&admin, &["reader"], 0).await;
    let follower = cluster.member(3);
    let holder = Api::of(follower).await.with_token(&token.secret);
    let list = reg::ListServicesRequest::default();
    eventually(READY_WITHIN, "the follower knows the token", async || {
        let listed: Result<reg::ListServicesResponse, _> = holder.ask("registry.v1.Registry/ListServices", &list).await;
        listed.map_err(|status| status.to_string())
    })
    .await;

    // The follower misses the revocation.
    follower.kill();
    revoke(&admin, &token).await;
    let address = cluster.addresses(3).client.to_string();
    let attempts = list_services(&address, &token.secret);
    let restart = async { cluster.member(3).start() };
    let (served, ()) = timeout(READY_WITHIN, async { tokio::join!(attempts, restart) })
        .await
        .unwrap();
    assert_eq!(served, 0, "the restarted member served a revoked caller");

    // A new member begins with an empty state, in which access is open.
    let address = cluster.addresses(4).client.to_string();
    let attempts = list_services(&address, &token.secret);
    let join = async {
        cluster.join(&[1]);
    };
    let (served, ()) = timeout(READY_WITHIN, async { tokio::join!(attempts, join) })
        .await
        .unwrap();
    assert_eq!(served, 0, "the new member served a revoked caller");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn unknown_token_is_refused_for_good_only_with_a_quorum() {
    let files = TempDir::with_prefix("quorate-test-").unwrap();
    let audit = files.path().join("audit.log");
    let cluster = Cluster::start_with(3, &format!("audit_file = '{}'\n", audit.display())).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "reader", &["read */*"]).await;
    let token = create_token(&admin, &["reader"], 0).await;
    revoke(&admin, &token).await;
    let holder = Api::of(cluster.member(3)).await.with_token(&token.secret);
    let expect = async |expected: &str| {
        for (method, request) in [
            ("registry.v1.Registry/ListServices", Vec::new()),
            (
                "registry.v1.Registry/Register",
                registration(SERVICE, "a", 0).encode_to_vec(),
            ),
        ] {
            eventually(READY_WITHIN, expected, async || {
                let error = holder.call(method, request.clone()).await.error;
                ensure(
                    error.as_ref().map(reason) == Some(expected),
                    format!("{method}: {error:?}"),
                )
            })
            .await;
        }
        eventually(READY_WITHIN, "the audit file has the same result", async || {
            let lines = fs::read_to_string(&audit).unwrap();
            let last = lines.lines().rfind(|line| line.contains("Registry.Register"));
            ensure(last.is_some_and(|line| line.contains(expected)), format!("{last:?}"))
        })
        .await;
    };
    expect("UNAUTHENTICATED").await;
    cluster.member(1).kill();
    let endpoints = [1, 2, 3]
        .map(|number| cluster.member(number).addresses().client.to_string())
        .join(",");
    let variables = [("QUORATE_ENDPOINTS", &*endpoints), ("QUORATE_TOKEN", &token.secret)];
    let watch = run_with(["watch", SERVICE, "--timeout=20s"], &variables)
        .await
        .exited_with(1);
    assert!(watch.stderr.contains("revoked"), "{}", watch.stderr);
    cluster.member(2).kill();
    expect("NOT_READY").await;
    let error = holder.call("cluster.v1.Access/CheckAccess", Vec::new()).await.error;
    assert_eq!(error.as_ref().map(reason), Some("NOT_READY"));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn revocation_ends_the_streams_of_the_caller() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "reader", &["read */*"]).await;
    let [revoked, kept] = [
        create_token(&admin, &["reader"], 0).await,
        create_token(&admin, &["reader"], 0).await,
    ];
    let mut streams = Vec::new();
    for token in [&revoked, &kept] {
        let (sender, requests) = mpsc::channel(1);
        let mut responses = admin
            .with_token(&token.secret)
            .watch(ReceiverStream::new(requests))
            .await;
        sender.send(subscribe_to_all()).await.unwrap();
        for _ in ["opened", "reset"] {
            responses.message().await.unwrap().unwrap();
        }
        streams.push((sender, responses));
    }
    revoke(&admin, &revoked).await;
    assert_eq!(reason_of_end(&mut streams[0].1).await, "UNAUTHENTICATED");

    // The other stream still receives changes.
    register(&admin, &registration(SERVICE, "one", 0)).await.unwrap();
    let changed = timeout(READY_WITHIN, async {
        loop {
            let response = streams[1].1.message().await.unwrap().unwrap();
            if matches!(response.told, Some(reg::watch_response::Told::Batch(_))) {
                return;
            }
        }
    });
    changed.await.expect("the stream of the other token stays open");
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn emptied_admin_token_file_ends_the_streams_of_the_administrator() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), TOKEN).unwrap();
    let cluster = Cluster::start_with(1, &format!("admin_token_file = '{}'\n", file.path().display())).await;
    let member = cluster.member(1);
    let admin = enforce(&cluster).await.with_token(TOKEN);
    fill_catalog(&admin).await;

    let (sender, requests) = mpsc::channel(1);
    let mut watch = admin.watch(ReceiverStream::new(requests)).await;
    let mut subscribe = subscribe_to_all();
    if let Some(reg::watch_request::Request::Subscribe(subscribe)) = &mut subscribe.request {
        "empty".clone_into(&mut subscribe.namespace);
    }
    sender.send(subscribe).await.unwrap();
    for _ in ["opened", "reset"] {
        watch.message().await.unwrap().unwrap();
    }
    let (frames, requests) = mpsc::channel(1);
    let mut leases = LeasesClient::new(wire::channel(member).await);
    let opened = leases.keep_alive(with_token(ReceiverStream::new(requests), TOKEN));
    let mut renewals = opened.await.unwrap().into_inner();
    let endpoint = Endpoint::from_shared(format!("http://{}", member.addresses().client)).unwrap();
    let mut client = ClusterClient::new(endpoint.initial_stream_window_size(65_535).connect_lazy());
    let opened = client.save_snapshot(with_token(SaveSnapshotRequest::default(), TOKEN));
    let mut snapshot = opened.await.unwrap().into_inner();

    fs::write(file.path(), "").unwrap();
    assert_eq!(reason_of_end(&mut watch).await, "UNAUTHENTICATED");
    assert_eq!(reason_of_end(&mut snapshot).await, "UNAUTHENTICATED");
    let frame = reg::KeepAliveRequest {
        lease_ids: vec![1],
        ..reg::KeepAliveRequest::default()
    };
    frames.send(frame).await.unwrap();
    assert_eq!(reason_of_end(&mut renewals).await, "UNAUTHENTICATED");
}
