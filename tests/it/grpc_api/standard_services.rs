//! Standard gRPC services that tools expect: health checks and reflection.

use std::time::Duration;

use quorate_tests::{Cluster, Member, READY_WITHIN, ensure, eventually, run, skip};
use tonic::{Code, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::grpc_api::wire;

const REGISTRY: &str = "quorate.registry.v1.Registry";
const LEASES: &str = "quorate.registry.v1.Leases";
const WATCHES: &str = "quorate.registry.v1.Watches";
const KEYS: &str = "quorate.registry.v1.Keys";
const LOCKS: &str = "quorate.registry.v1.Locks";
const CLUSTER: &str = "quorate.cluster.v1.Cluster";
const OPERATOR: &str = "quorate.cluster.v1.Operator";
const ACCESS: &str = "quorate.cluster.v1.Access";
const GOVERNANCE: &str = "quorate.cluster.v1.Governance";
const QUERIES: &str = "quorate.cluster.v1.Queries";
const QUOTAS: &str = "quorate.cluster.v1.Quotas";
const LOGINS: &str = "quorate.cluster.v1.Logins";
const SOURCES: &str = "quorate.cluster.v1.Sources";
const XDS: &str = "quorate.cluster.v1.Xds";
const MIRRORS: &str = "quorate.cluster.v1.Mirrors";

/// Calls one version of the reflection service. Both versions have the same messages, in different packages.
macro_rules! listed_services {
    ($version:ident, $channel:expr) => {{
        use tonic_reflection::pb::$version::{
            ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
            server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
        };
        let request = |message_request| ServerReflectionRequest {
            host: String::new(),
            message_request: Some(message_request),
        };
        let requests = [
            request(MessageRequest::ListServices(String::new())),
            request(MessageRequest::FileContainingSymbol(REGISTRY.to_owned())),
        ];
        let mut client = ServerReflectionClient::new($channel);
        let responses = client.server_reflection_info(tokio_stream::iter(requests)).await;
        let mut responses = responses.expect("reflection is served").into_inner();
        let mut next = async || {
            let response = responses
                .message()
                .await
                .expect("a response")
                .expect("a response to each request");
            response.message_response.expect("the response has a message")
        };
        let MessageResponse::ListServicesResponse(listed) = next().await else {
            panic!("not a list of services");
        };
        let MessageResponse::FileDescriptorResponse(files) = next().await else {
            panic!("not a description");
        };
        assert!(!files.file_descriptor_proto.is_empty());
        listed
            .service
            .into_iter()
            .map(|service| service.name)
            .collect::<Vec<_>>()
    }};
}

#[tokio::test]
async fn reflection_lists_the_services_in_both_versions() {
    let cluster = Cluster::start(1).await;
    let channel = wire::channel(cluster.member(1)).await;
    for (mut listed, own) in [
        (
            listed_services!(v1, channel.clone()),
            "grpc.reflection.v1.ServerReflection",
        ),
        (
            listed_services!(v1alpha, channel.clone()),
            "grpc.reflection.v1alpha.ServerReflection",
        ),
    ] {
        listed.sort_unstable();
        assert_eq!(
            listed,
            [
                "grpc.health.v1.Health",
                own,
                ACCESS,
                CLUSTER,
                GOVERNANCE,
                LOGINS,
                MIRRORS,
                OPERATOR,
                QUERIES,
                QUOTAS,
                SOURCES,
                XDS,
                KEYS,
                LEASES,
                LOCKS,
                REGISTRY,
                WATCHES
            ],
            "the services of the client listener"
        );
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn member_is_serving_only_while_it_is_ready() {
    let cluster = Cluster::start(3).await;
    for service in [
        "", REGISTRY, LEASES, WATCHES, KEYS, LOCKS, CLUSTER, OPERATOR, ACCESS, GOVERNANCE, MIRRORS, QUERIES, QUOTAS,
        LOGINS, SOURCES, XDS,
    ] {
        assert_eq!(
            health(cluster.member(1), service).await,
            Ok(ServingStatus::Serving),
            "{service:?}"
        );
    }
    assert_eq!(health(cluster.member(1), "no.such.Service").await, Err(Code::NotFound));

    // A member without a quorum responds, but is not ready.
    cluster.kill_all();
    let alone = cluster.member(1);
    alone.start();
    eventually(READY_WITHIN, "the member reports its status", async || {
        let response = alone.status().await.map_err(|error| error.to_string())?;
        ensure(!response.value.ready, "the member is ready without a quorum".to_owned())
    })
    .await;
    for service in ["", REGISTRY] {
        assert_eq!(
            health(alone, service).await,
            Ok(ServingStatus::NotServing),
            "{service:?}"
        );
    }

    // A health watcher is notified when that changes.
    let mut client = HealthClient::new(wire::channel(alone).await);
    let request = HealthCheckRequest {
        service: REGISTRY.to_owned(),
    };
    let mut watch = client.watch(request).await.expect("health can be watched").into_inner();
    let first = watch.message().await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::NotServing);
    cluster.member(2).start();
    let next = tokio::time::timeout(READY_WITHIN, watch.message()).await;
    assert_eq!(
        next.expect("in time").unwrap().unwrap().status(),
        ServingStatus::Serving
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn unknown_method_is_rejected_as_unimplemented() {
    let cluster = Cluster::start(1).await;
    let channel = wire::channel(cluster.member(1)).await;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.expect("the member is up");
    let path = PathAndQuery::from_static("/quorate.registry.v1.Registry/Fly");
    let codec = tonic_prost::ProstCodec::<HealthCheckRequest, HealthCheckRequest>::default();
    let request = tonic::Request::new(HealthCheckRequest::default());
    let refused = client
        .unary(request, path, codec)
        .await
        .expect_err("the method does not exist");
    assert_eq!(
        (refused.code(), wire::reason(&refused)),
        (Code::Unimplemented, "UNIMPLEMENTED")
    );
    assert!(refused.message().contains("Fly"), "{}", refused.message());
}

/// `grpcurl`, if it is installed: a client that learns the whole API by reflection.
#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn grpcurl_registers_and_resolves() {
    let Ok(version) = tokio::process::Command::new("grpcurl").arg("-version").output().await else {
        return skip("grpcurl is not installed");
    };
    assert!(version.status.success(), "{version:?}");
    let cluster = Cluster::start(3).await;
    let address = cluster.followers().await[0].addresses().client.to_string();
    let call = async |method: &str, body: &str| {
        let command = tokio::process::Command::new("grpcurl")
            .args(["-plaintext", "-max-time", "10", "-d", body, &address, method])
            .output();
        let output = tokio::time::timeout(Duration::from_secs(20), command)
            .await
            .expect("in time")
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).expect("grpcurl prints JSON")
    };
    let body = r#"{"service":"s","id":"i","endpoints":[{"address":"10.0.0.1","port":80}]}"#;
    let registered = call(&format!("{REGISTRY}/Register"), body).await;
    assert_eq!(registered["change"], "REGISTER_CHANGE_CREATED");
    let body = r#"{"service":"s","consistency":{"linearizable":{}}}"#;
    let resolved = call(&format!("{REGISTRY}/Resolve"), body).await;
    assert_eq!(resolved["instances"][0]["id"], "i");
    run(["services", &format!("--endpoints={address}")])
        .await
        .exited_with(0);
}

async fn health(member: &Member, service: &str) -> Result<ServingStatus, Code> {
    let mut client: HealthClient<Channel> = HealthClient::new(wire::channel(member).await);
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    let response = client.check(request).await.map_err(|status| status.code())?;
    Ok(response.into_inner().status())
}
