//! Invalid requests are rejected with the field and the rule, and change nothing.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use quorate_model::limits;
use quorate_proto::registry::{self as pb, registry_client::RegistryClient};
use quorate_tests::Cluster;
use tokio::{net::TcpStream, task::JoinSet};
use tonic::{Code, Status, transport::Channel};

use crate::grpc_api::wire;

#[tokio::test]
#[ignore = "long: processes"]
async fn request_one_byte_over_the_limit_is_rejected_as_too_large() {
    let cluster = Cluster::start(1).await;
    let mut raw = wire::registry(cluster.member(1)).await;
    let at_limit = request_of_len(limits::REQUEST_LEN_MAX);
    let refused = register(&mut raw, at_limit).await;
    assert_eq!(
        wire::reason(&refused),
        "INVALID_ARGUMENT",
        "a request at the limit must be decoded: {refused}"
    );

    let over = request_of_len(limits::REQUEST_LEN_MAX + 1);
    let refused = register(&mut raw, over).await;
    assert_eq!(
        (refused.code(), wire::reason(&refused)),
        (Code::ResourceExhausted, "REQUEST_TOO_LARGE")
    );
    assert!(refused.message().contains("1048576"), "{}", refused.message());

    // The connection stays usable.
    raw.register(plain_request())
        .await
        .expect("a valid request must be accepted");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn invalid_message_on_a_stream_has_its_reason() {
    let cluster = Cluster::start(1).await;
    let api = wire::Api::of(cluster.member(1)).await;
    for method in ["Watches/Watch", "Keys/WatchKeys", "Leases/KeepAlive"] {
        let method = format!("registry.v1.{method}");
        let too_long = vec![0; limits::REQUEST_LEN_MAX + 1];
        for (message, reason) in [(vec![0xff], "INVALID_ARGUMENT"), (too_long, "REQUEST_TOO_LARGE")] {
            let refused = api.call(&method, message).await.error.unwrap();
            assert_eq!(wire::reason(&refused), reason, "{method}: {refused}");
        }
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn compressed_or_unfinished_request_is_refused_with_its_cause() {
    let cluster = Cluster::start(1).await;
    let stream = TcpStream::connect(cluster.addresses(1).client).await.unwrap();
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let mut send = async |path: &str, encoding| {
        let request = http::Request::post(format!("http://127.0.0.1/{path}"))
            .header("content-type", "application/grpc")
            .header("grpc-encoding", encoding)
            .header("grpc-timeout", "200m")
            .body(StreamBody::new(futures::stream::pending::<
                Result<Frame<Bytes>, Infallible>,
            >()));
        let response = sender.send_request(request.unwrap()).await.unwrap();
        Status::from_header_map(response.headers()).unwrap()
    };
    let unary = [
        "quorate.registry.v1.Registry/Resolve",
        "quorate.registry.v1.Registry/Register",
    ];
    let streams = [
        "quorate.registry.v1.Watches/Watch",
        "envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
    ];
    for path in unary.into_iter().chain(streams) {
        let refused = send(path, "gzip").await;
        assert_eq!(refused.code(), Code::Unimplemented, "{path}: {refused}");
        assert_eq!(refused.metadata().get("grpc-accept-encoding").unwrap(), "identity");
    }
    for path in unary {
        let refused = send(path, "identity").await;
        assert!(refused.message().contains("did not arrive"), "{path}: {refused}");
    }
}

fn plain_endpoint() -> pb::Endpoint {
    pb::Endpoint {
        address: "10.0.0.1".to_owned(),
        port: 80,
        protocol: String::new(),
    }
}

fn plain_request() -> pb::RegisterRequest {
    pb::RegisterRequest {
        service: "s".to_owned(),
        id: "kept".to_owned(),
        endpoints: vec![plain_endpoint()],
        ..pb::RegisterRequest::default()
    }
}

/// A request of exactly `len` bytes on the wire. Most of them are the service name.
fn request_of_len(len: usize) -> pb::RegisterRequest {
    let mut request = plain_request();
    // Long enough for its length prefix to have its final size.
    request.service = "x".repeat(len - 100);
    let missing = len - request.encoded_len();
    request.service.push_str(&"x".repeat(missing));
    assert_eq!(request.encoded_len(), len);
    request
}

async fn register(raw: &mut RegistryClient<Channel>, request: pb::RegisterRequest) -> Status {
    raw.register(request)
        .await
        .expect_err("a service name of this length must be rejected")
}
