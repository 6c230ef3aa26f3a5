//! gRPC health checks.

use tokio_stream::StreamExt as _;
use tonic::transport::Server;
use tonic_health::{ServingStatus, server::health_reporter};

use super::*;

/// Probes a server on which `web` has this status.
async fn probe_server(service: Option<&str>, status: ServingStatus) -> ProbeResult {
    let probe = Probe::Grpc(GrpcProbe {
        service: service.map(|service| service.parse().unwrap()),
        tls: None,
    });
    let target = target("10.0.0.1", probe);
    let (reporter, health) = health_reporter();
    reporter.set_service_status("web", status).await;
    let (local, remote) = duplex(CONNECTION_CAPACITY);
    let dial = SingleConnection {
        io: Mutex::new(Some(local)),
        ..SingleConnection::default()
    };
    let incoming = tokio_stream::once(Ok::<_, io::Error>(remote)).chain(tokio_stream::pending());
    let serving = Server::builder().add_service(health).serve_with_incoming(incoming);
    let prober = prober(dial, Trust::none());
    tokio::select! {
        result = prober.probe(&target) => result,
        served = serving => panic!("the server ended: {served:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn serving_status_passes() {
    assert_result(&probe_server(None, ServingStatus::NotServing).await, true, "SERVING");
    assert_result(
        &probe_server(Some("web"), ServingStatus::Serving).await,
        true,
        "SERVING",
    );
}

#[tokio::test(start_paused = true)]
async fn other_statuses_and_unknown_services_fail() {
    assert_result(
        &probe_server(Some("web"), ServingStatus::NotServing).await,
        false,
        "NOT_SERVING",
    );
    assert_result(
        &probe_server(Some("web"), ServingStatus::Unknown).await,
        false,
        "UNKNOWN",
    );
    let unknown = probe_server(Some("other"), ServingStatus::Serving).await;
    assert_result(&unknown, false, "the server has no health status for this service");
}

#[tokio::test(start_paused = true)]
async fn invalid_or_missing_grpc_response_fails() {
    let target = target("10.0.0.1", Probe::Grpc(GrpcProbe::default()));
    for response in ["HTTP/1.1 400 Bad Request\r\n\r\n", ""] {
        let (result, ()) = probe_target(&target, Trust::none(), async |mut io| {
            let _ = io.write_all(response.as_bytes()).await;
        })
        .await;
        assert!(!result.is_passing(), "{result:?}");
    }
    let (result, ()) = probe_target(&target, Trust::none(), async |mut io| {
        // The server reads the request and never responds.
        while io.read_u8().await.is_ok() {}
    })
    .await;
    assert_result(&result, false, "no response within 500 ms");
}
