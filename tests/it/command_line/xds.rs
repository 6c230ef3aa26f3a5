//! The commands for xDS. The long tests run real clients with the bootstrap files.

use std::{
    fs::{self, Permissions},
    net::TcpListener,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use futures::{StreamExt as _, future::join_all, stream};
use quorate_tests::{Cluster, Member, run, run_with};
use serde_json::{Value, json};
use tonic::{Request, Streaming, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use crate::grpc_api::wire;

const TOKEN: &str = "a-token-of-more-than-32-characters";

/// The fields of Envoy's message that the tests send.
#[derive(prost::Message)]
struct DiscoveryRequest {
    #[prost(message, optional, tag = "2")]
    node: Option<Node>,
    #[prost(string, repeated, tag = "3")]
    resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    type_url: String,
}

#[derive(prost::Message)]
struct Node {
    #[prost(string, tag = "1")]
    id: String,
}

/// Subscribes to the endpoints of `web`. The stream stays open.
async fn subscribe(member: &Member, id: &str) -> Streaming<()> {
    let request = DiscoveryRequest {
        node: Some(Node { id: id.to_owned() }),
        resource_names: vec!["web".to_owned()],
        type_url: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment".to_owned(),
    };
    let requests = Request::new(stream::iter([request]).chain(stream::pending()));
    let path = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
    let mut client = Grpc::new(wire::channel(member).await);
    client.ready().await.expect("the member is up");
    let response = client.streaming(requests, PathAndQuery::from_static(path), ProstCodec::default());
    let mut responses = response.await.expect("the member serves xDS").into_inner();
    responses.message().await.expect("the member sends endpoints");
    responses
}

/// The file and the messages of `xds bootstrap`.
async fn bootstrap(line: &str, variables: &[(&str, &str)]) -> (Value, String) {
    let line = format!("xds bootstrap {line}");
    let finished = run_with(line.split(' '), variables).await.exited_with(0);
    let file = serde_json::from_str(&finished.stdout).expect("the output is JSON");
    (file, finished.stderr)
}

/// A local port that accepts connections and never responds, with its address.
fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

fn targets(file: &Value) -> Value {
    let servers = file["xds_servers"].as_array().expect("a list of servers");
    servers.iter().map(|server| server["server_uri"].clone()).collect()
}

#[tokio::test]
async fn envoy_file_has_the_options_of_the_command() {
    let (file, messages) = bootstrap("envoy", &[]).await;
    let members = &file["static_resources"]["clusters"][0];
    let endpoints = &members["load_assignment"]["endpoints"][0]["lb_endpoints"];
    assert_eq!(endpoints.as_array().unwrap().len(), 4, "the default endpoints");
    assert_ne!(file["node"]["id"].as_str().unwrap(), "");
    assert_eq!([&file["admin"], &file["node"]["metadata"]], [&Value::Null; 2]);
    assert_eq!((members["type"].as_str(), messages.as_str()), (Some("STATIC"), ""));

    let line = "envoy --node-id=e --node-cluster=edge --zone=a --region=eu --prefer-zone -n shop \
                --services=cart,prod/pay* --services=* --admin=[::1]:9901 --endpoints=one.example,10.0.0.1";
    let (file, messages) = bootstrap(line, &[("QUORATE_TOKEN", TOKEN)]).await;
    let metadata = json!({"quorate.prefer_zone": true, "quorate.services": ["shop/cart", "prod/pay*", "shop/*"]});
    let node = json!({"id": "e", "cluster": "edge", "locality": {"zone": "a", "region": "eu"}, "metadata": metadata});
    assert_eq!(file["node"], node);
    assert_eq!(file["admin"]["address"]["socket_address"]["address"], "::1");
    assert_eq!(file["static_resources"]["clusters"][0]["type"], "STRICT_DNS");
    let service = &file["dynamic_resources"]["ads_config"]["grpc_services"][0];
    assert_eq!(service["initial_metadata"][0]["value"], format!("Bearer {TOKEN}"));
    assert!(messages.contains("contains the token") && messages.contains("/config_dump"));

    let (file, _) = bootstrap("envoy --on-demand-only", &[]).await;
    assert_eq!(file["node"]["metadata"], json!({"quorate.services": []}));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn grpc_file_has_a_target_for_all_members_in_the_form_of_its_language_or_warns() {
    for (options, expected, message) in [
        ("one.example", json!(["one.example:7300"]), ""),
        ("10.0.0.1,10.0.0.1", json!(["10.0.0.1:7300"]), ""),
        (
            "10.0.0.1:1,10.0.0.2:1",
            json!(["dns://0.0.0.0/10.0.0.1:1", "ipv4:10.0.0.1:1@,10.0.0.2:1"]),
            "--language",
        ),
        (
            "10.0.0.1:1,10.0.0.2:1 --language=python",
            json!(["ipv4:10.0.0.1:1@,10.0.0.2:1"]),
            "",
        ),
        (
            "10.0.0.1:1,10.0.0.2:1 --language=node",
            json!(["ipv4:10.0.0.1:1,10.0.0.2:1"]),
            "",
        ),
        (
            "10.0.0.1:1,10.0.0.2:1 --language=java",
            json!(["10.0.0.1:1", "10.0.0.2:1"]),
            "no updates",
        ),
        ("[::1]:1,[::1]:2 --language=node", json!(["ipv6:[::1]:1,[::1]:2"]), ""),
        ("[::1]:1,[::1]:2", json!(["[::1]:1"]), "no updates"),
        ("a:1,b:1", json!(["a:1"]), "no updates"),
        ("10.0.0.1:1,[::1]:1", json!(["10.0.0.1:1"]), "no updates"),
    ] {
        let (file, messages) = bootstrap(&format!("grpc --endpoints={options}"), &[]).await;
        assert_eq!(targets(&file), expected);
        assert!(messages.contains(message), "{options}: {messages}");
        assert_eq!(messages.is_empty(), message.is_empty(), "{options}: {messages}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn files_with_tls_verify_the_name_of_each_member() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    for line in ["tls ca", "tls issue client edge"] {
        run(line.split(' ').chain(["--dir", path])).await.exited_with(0);
    }
    let options = "--tls-ca-file=~/ca.pem --client-cert-file=~/client-edge.pem --client-key-file=~/client-edge-key.pem";
    let [ca, certificate, key] = ["ca", "client-edge", "client-edge-key"].map(|name| format!("{path}/{name}.pem"));

    let line = format!("envoy --endpoints=one.example,[::1]:7300 {options}");
    let (file, _) = bootstrap(&line, &[("HOME", path)]).await;
    let members = &file["static_resources"]["clusters"][0];
    let sockets = members["transport_socket_matches"].as_array().unwrap();
    let expected = [
        ("DNS", "one.example", json!("one.example")),
        ("IP_ADDRESS", "::1", Value::Null),
    ];
    for (index, (kind, name, sni)) in expected.into_iter().enumerate() {
        let endpoint = &members["load_assignment"]["endpoints"][0]["lb_endpoints"][index];
        let selector = &endpoint["metadata"]["filter_metadata"]["envoy.transport_socket_match"];
        // Envoy uses plain text for an endpoint without a match.
        let socket = sockets.iter().find(|socket| socket["match"] == *selector).expect(name);
        let context = &socket["transport_socket"]["typed_config"];
        let names = json!([{"san_type": kind, "matcher": {"exact": name}}]);
        let validation = json!({"trusted_ca": {"filename": ca}, "match_typed_subject_alt_names": names});
        let common = &context["common_tls_context"];
        assert_eq!((&common["validation_context"], &context["sni"]), (&validation, &sni));
        assert_eq!(common["tls_certificates"][0]["private_key"]["filename"], key);
    }

    let line = format!("grpc --language=python --endpoints=10.0.0.1,10.0.0.2 {options}");
    let (file, _) = bootstrap(&line, &[("HOME", path)]).await;
    assert_eq!(targets(&file), json!(["10.0.0.1:7300", "10.0.0.2:7300"]));
    let config = json!({"ca_certificate_file": ca, "certificate_file": certificate, "private_key_file": key});
    let credentials = &file["xds_servers"][1]["channel_creds"];
    assert_eq!(*credentials, json!([{"type": "tls", "config": config}]));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn file_from_a_context_replaces_a_readable_one_and_is_private() {
    let directory = tempfile::tempdir().unwrap();
    let [contexts, token, out] = ["contexts.toml", "token", "out"].map(|name| directory.path().join(name));
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let (_silent, endpoint) = listen();
    let context = format!(
        "[contexts.a]\nendpoints = \"{endpoint}\"\ntoken_file = \"{}\"\n",
        text(&token)
    );
    fs::write(&contexts, context).unwrap();
    fs::write(&token, format!("{TOKEN}\n")).unwrap();
    fs::write(&out, "old").unwrap();
    fs::set_permissions(&out, Permissions::from_mode(0o644)).unwrap();

    let line = ["xds", "bootstrap", "grpc", "--context=a", "--out", &text(&out)];
    let finished = run_with(line, &[("QUORATE_CONTEXTS_FILE", &text(&contexts))]).await;
    let finished = finished.exited_with(0);
    finished.assert_stderr_line(&["may be an administrator's", "`read` rules"]);
    assert_eq!(finished.stdout, "");
    assert_eq!(fs::metadata(&out).unwrap().permissions().mode() & 0o777, 0o600);
    let file: Value = serde_json::from_slice(&fs::read(&out).unwrap()).unwrap();
    assert_eq!(file["node"]["metadata"], json!({"quorate.token": TOKEN}));
    assert_eq!(file["node"]["locality"], json!({}));
    assert_eq!(targets(&file), json!([endpoint]));

    let refused = run(["xds", "bootstrap", "envoy", "--out", &text(directory.path())]).await;
    refused.exited_with(1).assert_stderr_line(&["not a regular file"]);
}

#[tokio::test]
async fn grpc_file_for_local_endpoints_begins_with_one_that_listens() {
    let ((_listener, open), (stopped, closed)) = (listen(), listen());
    drop(stopped);
    let (file, _) = bootstrap(&format!("grpc --language=go --endpoints={closed},{open}"), &[]).await;
    assert_eq!(targets(&file), json!([open]));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn out_warns_of_the_token_of_an_administrator_and_not_of_a_reader() {
    let cluster = Cluster::start(1).await;
    let file = |name| cluster.files().join(name).to_str().unwrap().to_owned();
    cluster.run_ok(&["role", "set", "reader", "read default/web"]).await;
    for role in ["reader", "admin"] {
        let (token, out) = (file(role), file("envoy.json"));
        cluster
            .run_ok(&["token", "create", "--role", role, "--out", &token])
            .await;
        let line = ["xds", "bootstrap", "envoy", "--token-file", &token, "--out", &out];
        let messages = cluster.run(&line).await.exited_with(0).stderr;
        assert_eq!(messages.contains("gets an administrator's token"), role == "admin");
        assert_eq!(messages.is_empty(), role == "reader", "{messages}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn invalid_options_yield_no_file() {
    let too_many = format!("envoy --services={}", ["a"; 1_000].join(","));
    for (options, message) in [
        ("grpc --prefer-zone", "--zone"),
        ("grpc --language=node --endpoints=https://a:1", "cannot use TLS"),
        ("grpc --node-id=", "--node-id"),
        ("grpc --token-file=missing", "missing"),
        ("grpc --tls-ca-file=missing", "missing"),
        ("envoy --endpoints=http://a:1,https://b:1", "https://"),
        ("envoy --services=a*b", "--services"),
        ("envoy --services=a --on-demand-only", "--on-demand-only"),
        ("envoy --listen=10000", "--listen"),
        (&too_many, "patterns"),
    ] {
        let refused = run(format!("xds bootstrap {options}").split(' ')).await.exited_with(2);
        refused.assert_stderr_line(&[message]);
        assert_eq!(refused.stdout, "");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn clients_of_all_members_and_pages_are_listed() {
    let cluster = Cluster::start(3).await;
    let followers = cluster.followers().await;
    let _stream = subscribe(followers[0], "a\n\u{1b}[2J").await;
    // One more than a page.
    let ids: Vec<_> = (0..=100).map(|number| format!("node-{number:03}")).collect();
    let leader = cluster.leader().await;
    let _streams = join_all(ids.iter().map(|id| subscribe(leader, id))).await;
    let listed = super::json(&cluster, &["xds", "clients"]).await;
    let clients = listed["clients"].as_array().unwrap();
    assert_eq!((clients.len(), &clients[101]["nodeId"]), (102, &json!("node-100")));
    assert_eq!(clients[0]["memberId"], followers[0].id().get());
    assert_eq!(clients[0]["services"], json!(["default/web"]));
    let table = cluster.run_ok(&["xds", "clients"]).await;
    assert!(table.contains("102 streams") && !table.contains('\u{1b}'), "{table}");

    followers[0].kill();
    let partial = cluster.run(&["xds", "clients", "--timeout=2s"]).await;
    assert!(partial.stdout.contains("101 streams"), "{}", partial.stdout);
    let member = followers[0].id().to_string();
    partial.exited_with(4).assert_stderr_line(&[&member, "no response"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn explain_names_returned_instances_that_xds_omits() {
    let cluster = Cluster::start(1).await;
    for line in [
        "register web --id=a --address=web.example --port=80",
        "register web --id=b --address=10.0.0.1 --port=80 --weight=0",
        "register web --id=c --address=10.0.0.1 --port=81 --weight=0",
        "disable web --id=c",
    ] {
        cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    }
    let explain = ["resolve", "web", "--explain"];
    let explained = super::json(&cluster, &explain).await;
    let omissions = [0, 1, 2].map(|index| explained["instances"][index]["xdsOmission"].clone());
    assert_eq!(omissions, ["", "its weight is 0", ""]);
    let table = cluster.run_ok(&explain).await;
    let omissions = table
        .lines()
        .filter(|line| line.contains("xDS") && line.contains("weight is 0"));
    assert_eq!(omissions.count(), 1, "{table}");
}
