//! The HTTP endpoints for probes and operators.

use std::{convert::Infallible, future::ready, net::SocketAddr, time::Duration};

use futures::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use crate::report::Report;

/// Far more than the kubelet and Prometheus open, and far fewer than the limit of open files.
const CONNECTIONS_MAX: usize = 256;

/// A connection serves one request within this time.
const CONNECTION_TIME: Duration = Duration::from_secs(5);

/// The longest head of a request, in bytes.
const HEAD_LEN_MAX: usize = 16 << 10;

#[expect(clippy::disallowed_methods, reason = "this program has no simulation")]
pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener, String> {
    let failed = |error| format!("cannot listen on {address}: {error}; set another address with --listen");
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    tracing::info!("listening on {}", listener.local_addr().map_err(failed)?);
    Ok(listener)
}

pub(crate) async fn serve(listener: &TcpListener, report: &Report) {
    let accepted = stream::repeat(()).then(|()| async {
        let accepted = listener.accept().await;
        if accepted.is_err() {
            // The process may be out of file descriptors.
            sleep(Duration::from_millis(100)).await;
        }
        accepted
    });
    let serve = accepted.for_each_concurrent(CONNECTIONS_MAX, |accepted| async {
        let Ok((stream, _)) = accepted else { return };
        let service = service_fn(|request| ready(Ok::<_, Infallible>(respond(&request, report))));
        let mut builder = http1::Builder::new();
        let connection = builder.keep_alive(false).max_buf_size(HEAD_LEN_MAX);
        // A failed connection concerns only its client.
        let _ = timeout(
            CONNECTION_TIME,
            connection.serve_connection(TokioIo::new(stream), service),
        )
        .await;
    });
    serve.await;
}

fn respond<B>(request: &Request<B>, report: &Report) -> Response<String> {
    let (status, body) = match request.uri().path() {
        _ if ![Method::GET, Method::HEAD].contains(request.method()) => {
            (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".to_owned())
        }
        "/livez" => (StatusCode::OK, "ok\n".to_owned()),
        "/readyz" => match report.unreadiness() {
            reasons if reasons.is_empty() => (StatusCode::OK, "ok\n".to_owned()),
            reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons),
        },
        "/metrics" => (StatusCode::OK, report.metrics()),
        "/problems" => (StatusCode::OK, report.problems()),
        _ => (
            StatusCode::NOT_FOUND,
            "use /livez, /readyz, /metrics or /problems\n".to_owned(),
        ),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let content_type = http::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
