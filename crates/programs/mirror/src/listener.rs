//! The status of the workers, and the HTTP endpoints that serve it.

use std::{cell::Cell, convert::Infallible, fmt::Write as _, future::ready, net::SocketAddr, time::Duration};

use futures::{StreamExt as _, stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use quorate_model::{NamespaceName, OriginName, claim::ClaimRole};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use crate::{Error, ErrorKind, Options};

/// Far more than probes and scrapers open, and far fewer than the limit of open files.
const CONNECTIONS_MAX: usize = 256;

/// A connection serves one request within this time.
const CONNECTION_TIME: Duration = Duration::from_secs(5);

/// The longest head of a request, in bytes.
const HEAD_LEN_MAX: usize = 16 << 10;

/// The pause after a failed accept: the process may be out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The name, the type, the description and the value of a metric.
type Metric = (&'static str, &'static str, &'static str, fn(&Status) -> usize);

const METRICS: [Metric; 7] = [
    (
        "quorate_mirror_spare",
        "gauge",
        "1 while another process writes the copies.",
        |status| (status.role.get() == ClaimRole::Spare).into(),
    ),
    (
        "quorate_mirror_refused",
        "gauge",
        "1 while a mirror from another source has the name.",
        |status| (status.role.get() == ClaimRole::Refused).into(),
    ),
    (
        "quorate_mirror_current",
        "gauge",
        "1 while the source is current and the target has its instances.",
        |status| status.is_current.get().into(),
    ),
    (
        "quorate_mirror_skipped_instances",
        "gauge",
        "Instances that cannot be copied, or that the target has refused.",
        |status| status.skipped.get(),
    ),
    (
        "quorate_mirror_withheld_removals",
        "gauge",
        "Copies that a stopped comparison has kept.",
        |status| status.withheld.get(),
    ),
    (
        "quorate_mirror_writes_total",
        "counter",
        "Copies written or removed.",
        |status| status.writes.get(),
    ),
    (
        "quorate_mirror_failures_total",
        "counter",
        "Failed requests to either side, and periods of 5 seconds without a current source.",
        |status| status.failures.get(),
    ),
];

/// The status of one worker.
#[derive(Debug, Default)]
pub(crate) struct Status {
    pub(crate) namespace: NamespaceName,
    pub(crate) is_current: Cell<bool>,
    /// Whether the worker has no recent, fresh marker.
    pub(crate) is_source_silent: Cell<bool>,
    pub(crate) role: Cell<ClaimRole>,
    pub(crate) skipped: Cell<usize>,
    pub(crate) withheld: Cell<usize>,
    pub(crate) writes: Cell<usize>,
    pub(crate) failures: Cell<usize>,
}

impl Status {
    pub(crate) fn new(namespace: NamespaceName) -> Self {
        Self {
            namespace,
            ..Self::default()
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a mirror has no simulation")]
pub(crate) async fn bind(address: SocketAddr, options: &Options) -> Result<TcpListener, Error> {
    let failed = |error| {
        let message = format!("cannot listen on {address}: {error}; set another address with --listen");
        Error::new(ErrorKind::Failed, message)
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    (options.log)(&format!("mirror {}: listening on {bound}", options.origin.name));
    Ok(listener)
}

pub(crate) async fn serve(listener: &TcpListener, origin: &OriginName, statuses: &[Status]) {
    let accepted = stream::repeat(()).then(|()| async {
        let accepted = listener.accept().await;
        if accepted.is_err() {
            sleep(ACCEPT_PAUSE).await;
        }
        accepted
    });
    let serve = accepted.for_each_concurrent(CONNECTIONS_MAX, |accepted| async {
        let Ok((stream, _)) = accepted else { return };
        let service = service_fn(|request| ready(Ok::<_, Infallible>(respond(&request, origin, statuses))));
        let mut builder = http1::Builder::new();
        let builder = builder.keep_alive(false).max_buf_size(HEAD_LEN_MAX);
        // A failed connection concerns only its client.
        let _ = timeout(CONNECTION_TIME, builder.serve_connection(TokioIo::new(stream), service)).await;
    });
    serve.await;
}

fn respond<B>(request: &Request<B>, origin: &OriginName, statuses: &[Status]) -> Response<String> {
    let behind = statuses.iter().find(|status| !status.is_current.get());
    let (status, body) = match (request.uri().path(), behind) {
        _ if ![Method::GET, Method::HEAD].contains(request.method()) => {
            (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".to_owned())
        }
        ("/livez", _) | ("/readyz", None) => (StatusCode::OK, "ok\n".to_owned()),
        ("/readyz", Some(Status { namespace, .. })) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("the copies in {namespace} are not current; see the log\n"),
        ),
        ("/metrics", _) => (StatusCode::OK, metrics(origin, statuses)),
        _ => (StatusCode::NOT_FOUND, "use /livez, /readyz or /metrics\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// Names of origins and namespaces need no escaping.
fn metrics(origin: &OriginName, statuses: &[Status]) -> String {
    let mut text = String::new();
    for (name, kind, help, value) in METRICS {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for status in statuses {
            let namespace = &status.namespace;
            let value = value(status);
            let _ = writeln!(text, "{name}{{origin=\"{origin}\",namespace=\"{namespace}\"}} {value}");
        }
    }
    text
}
