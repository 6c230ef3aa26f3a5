//! The traces of requests, from the client over the forwarding to the commit.

#![expect(clippy::disallowed_methods, reason = "the collector is no part of a member")]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use quorate_proto::registry::{Endpoint, RegisterRequest};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use crate::{grpc_api::wire::registry, http::client::HttpApi};

/// The span of the client, in which all its requests are made.
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

/// A collector that keeps the received spans, each with the member that sent it.
#[derive(Debug, Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

// === impl Collector ===

impl Collector {
    /// Starts a collector, and returns its address.
    async fn start(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("the listener has an address");
        let service = TraceServiceServer::new(self.clone());
        let connections = TcpListenerStream::new(listener);
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(connections));
        format!("http://{address}")
    }

    /// The spans of a trace by their names. Each has the member that sent it.
    fn spans(&self, trace: &str) -> BTreeMap<String, (String, Span)> {
        let spans = self.0.lock().expect("no test panics with this lock").clone();
        let of_trace = spans.into_iter().filter(|(_, span)| hex(&span.trace_id) == trace);
        of_trace
            .map(|(member, span)| (span.name.clone(), (member, span)))
            .collect()
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            let attributes = resource.resource.expect("members identify themselves").attributes;
            let member = attributes
                .iter()
                .find(|attribute| attribute.key == "service.instance.id");
            let member = format!("{:?}", member.expect("members have an address").value);
            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            let mut received = self.0.lock().expect("no test panics with this lock");
            received.extend(spans.map(|span| (member.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn trace_of_a_client_leads_over_the_forwarding_to_the_commit() {
    let collector = Collector::default();
    // Members start no traces of their own, but continue those of clients.
    let configuration = format!("trace_endpoint = \"{}\"\ntrace_percent = 0\n", collector.start().await);
    let cluster = Cluster::start_with(3, &configuration).await;
    let leader = cluster.leader().await.number();

    let mut traces = Vec::new();
    for member in 1..=3 {
        for (is_http, interface) in [(true, 1), (false, 2)] {
            let trace = format!("{member:016x}{interface:016x}");
            let context = format!("00-{trace}-{CLIENT_SPAN}-01");
            let id = format!("{member}-{interface}");
            let http = HttpApi::of(cluster.member(member));
            let path = format!("/v1/services/web/instances/{id}");
            let body = r#"{"endpoints":[{"address":"10.0.0.1","port":80}]}"#;
            if is_http {
                http.with("traceparent", &context).send("PUT", &path, body).await.ok();
            } else {
                let mut request = Request::new(RegisterRequest {
                    service: "web".to_owned(),
                    id,
                    endpoints: vec![Endpoint {
                        address: "10.0.0.1".to_owned(),
                        port: 80,
                        ..Endpoint::default()
                    }],
                    ..RegisterRequest::default()
                });
                let context = context.parse().expect("a context is ASCII");
                request.metadata_mut().insert("traceparent", context);
                let registered = registry(cluster.member(member)).await.register(request).await;
                registered.expect("the cluster accepts writes");
            }
            // Without a trace of the client, there is none.
            http.send("PUT", &path, body).await.ok();
            traces.push((member, trace));
        }
    }

    for (member, trace) in traces {
        eventually(READY_WITHIN, "the collector has the whole trace", async || {
            let expected = if member == leader { 2 } else { 3 };
            let spans = collector.spans(&trace);
            let names: Vec<&String> = spans.keys().collect();
            ensure(
                spans.len() == expected,
                format!("member {member}, leader {leader}: {names:?}"),
            )
        })
        .await;
        let spans = collector.spans(&trace);
        let (own, request) = &spans["Registry.Register"];
        assert_eq!(hex(&request.parent_span_id), CLIENT_SPAN);
        let (committing, commit) = &spans["commit"];
        let Some((forwarding, forward)) = spans.get("forward") else {
            assert_eq!((committing, &commit.parent_span_id), (own, &request.span_id));
            continue;
        };
        assert_eq!((forwarding, &forward.parent_span_id), (own, &request.span_id));
        assert_eq!(commit.parent_span_id, forward.span_id);
        assert_ne!(committing, own, "the leader commits");
    }
    let traces = collector.0.lock().expect("no test panics with this lock");
    assert!(
        traces
            .iter()
            .all(|(_, span)| hex(&span.trace_id).starts_with("000000000000000"))
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn failed_exports_are_logged_and_counted() {
    // A gRPC server that is no collector.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the listener has an address");
    let routes = tonic::service::Routes::default();
    tokio::spawn(Server::builder().serve_with_incoming(routes, TcpListenerStream::new(listener)));
    let cluster = Cluster::start_with(1, &format!("trace_endpoint = \"{address}\"\ntrace_percent = 100\n")).await;
    let http = HttpApi::of(cluster.member(1));
    eventually(READY_WITHIN, "the member reports the failure", async || {
        http.get("/v1/services").await.ok();
        let metrics = String::from_utf8_lossy(&http.get("/metrics").await.body).into_owned();
        let mut counts = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("quorate_trace_exports_failed_total "));
        let log = cluster.member(1).log();
        ensure(
            counts.any(|count| count != "0") && log.contains("cannot export traces"),
            log,
        )
    })
    .await;
}
