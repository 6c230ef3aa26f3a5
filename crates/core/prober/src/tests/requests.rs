//! Requests of probes and the evaluation of responses, over in-memory connections with a scripted server.

mod health;
mod own_address;
mod tls;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_model::{
    Check, Clock, Endpoint, GrpcProbe, HttpProbe, HttpProbeParts, Pace, PaceParts, Probe, ProbeHeaders, StatusRange,
    Tls,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use crate::{
    BoxIo, CheckTarget, Confirmation, Dial, ProbeConfig, ProbePolicy, Trust,
    probe::{Contact, ProbeClient, ProbeResult},
};

/// The time at which certificates are verified: in 2026.
const WALL_MS: u64 = 1_780_000_000_000;

/// The capacity of a connection: more than any response here.
const CONNECTION_CAPACITY: usize = 1 << 20;

/// A dialer with a single connection and a few host names. It records the addresses that are dialed.
#[derive(Debug, Default)]
struct SingleConnection {
    io: Mutex<Option<DuplexStream>>,
    names: Vec<(&'static str, Vec<IpAddr>)>,
    /// An address that neither accepts nor refuses connections.
    unresponsive: Option<IpAddr>,
    dialed: Arc<Mutex<Vec<SocketAddr>>>,
}

#[derive(Debug)]
struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS
    }
}

impl Dial for SingleConnection {
    fn resolve(&self, host: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        let entry = self.names.iter().find(|(name, _)| *name == host);
        let ips = entry.map(|(_, ips)| ips.clone());
        std::future::ready(ips.ok_or_else(|| io::ErrorKind::NotFound.into())).boxed()
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>> {
        self.dialed.lock().push(address);
        if self.unresponsive == Some(address.ip()) {
            return std::future::pending().boxed();
        }
        let io = self.io.lock().take();
        let io = io.map(|io| Box::pin(io) as BoxIo);
        std::future::ready(io.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())).boxed()
    }
}

fn prober(dial: SingleConnection, trust: Trust) -> ProbeClient {
    let config = ProbeConfig {
        dial: Arc::new(dial),
        policy: ProbePolicy::default(),
        trust,
    };
    ProbeClient::new(config, Arc::new(FixedClock))
}

fn target(address: &str, probe: Probe) -> CheckTarget {
    let pace = Pace::new(PaceParts {
        timeout_ms: 500,
        ..PaceParts::default()
    });
    let check = Check {
        pace: pace.unwrap(),
        ..Check::new("alive".parse().unwrap(), probe)
    };
    let endpoint = Endpoint {
        address: address.parse().unwrap(),
        port: "8080".parse().unwrap(),
        protocol: None,
    };
    super::harness::target("a", endpoint, check)
}

fn http(parts: HttpProbeParts) -> Probe {
    Probe::Http(Box::new(HttpProbe::new(parts).unwrap()))
}

fn expecting_body(text: &str) -> Probe {
    http(HttpProbeParts {
        body_contains: Some(text.parse().unwrap()),
        ..HttpProbeParts::default()
    })
}

/// Probes the target. `serve` handles its end of the connection.
async fn probe_target<P: Future>(
    target: &CheckTarget,
    trust: Trust,
    serve: impl FnOnce(DuplexStream) -> P,
) -> (ProbeResult, P::Output) {
    let (local, remote) = duplex(CONNECTION_CAPACITY);
    let dial = SingleConnection {
        io: Mutex::new(Some(local)),
        ..SingleConnection::default()
    };
    let prober = prober(dial, trust);
    tokio::join!(prober.probe(target), serve(remote))
}

#[tokio::test(start_paused = true)]
async fn check_of_a_host_fails_only_if_the_host_does_not_respond() {
    for (address, passes, contact) in [
        ("10.0.0.1", true, Contact::Responded),
        ("10.0.0.2", false, Contact::NoResponse),
        ("127.0.0.1", true, Contact::Forbidden),
    ] {
        // It refuses all other connections.
        let dial = SingleConnection {
            unresponsive: "10.0.0.2".parse().ok(),
            ..SingleConnection::default()
        };
        let endpoint = target(address, Probe::Tcp).endpoint().clone();
        let target = super::harness::target("a", endpoint, Check::of_host());
        let result = prober(dial, Trust::none()).probe(&target).await;
        assert_eq!((result.is_passing(), result.contact), (passes, contact), "{address}");
    }
}

/// Reads a request up to the end of its headers.
async fn request(io: &mut (impl tokio::io::AsyncRead + Unpin)) -> String {
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        read.push(io.read_u8().await.expect("the request is incomplete"));
    }
    String::from_utf8(read).unwrap()
}

/// Probes a target that sends `response` and closes the connection. Returns the result and the request.
async fn probe_response(probe: Probe, response: &[u8]) -> (ProbeResult, String) {
    probe_target(&target("10.0.0.1", probe), Trust::none(), async |mut io| {
        let request = request(&mut io).await;
        // The prober may close the connection before it has read everything.
        let _ = io.write_all(response).await;
        request
    })
    .await
}

fn assert_result(result: &ProbeResult, is_good: bool, output: &str) {
    assert_eq!((result.is_passing(), result.output.as_str()), (is_good, output));
}

#[tokio::test(start_paused = true)]
async fn only_failures_without_a_complete_response_need_a_confirmation() {
    for (response, contact) in [
        ("HTTP/1.1 500 Failed\r\n\r\n", Contact::Responded),
        ("HTTP/1.1 200 OK\r\n\r\nbad", Contact::Responded),
        ("SSH-2.0\r\n", Contact::Responded),
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n", Contact::NoResponse),
        ("", Contact::NoResponse),
    ] {
        let (result, _) = probe_response(expecting_body("good"), response.as_bytes()).await;
        assert_eq!(
            (result.verdict, result.contact),
            (quorate_model::Verdict::Critical, contact),
            "{response}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn member_confirms_no_probe_of_an_address_that_it_refuses() {
    let dial = SingleConnection::default();
    let dialed = Arc::clone(&dial.dialed);
    let prober = prober(dial, Trust::none());
    assert_eq!(
        prober.confirm(&target("127.0.0.1", Probe::Tcp)).await,
        Confirmation::Unavailable
    );
    assert_eq!(*dialed.lock(), []);
    assert_eq!(
        prober.confirm(&target("10.0.0.1", Probe::Tcp)).await,
        Confirmation::NoResponse
    );
}

#[tokio::test(start_paused = true)]
async fn default_request_is_get_over_http_1_1_and_closes_the_connection() {
    let (result, request) = probe_response(http(HttpProbeParts::default()), b"HTTP/1.1 200 OK\r\n\r\n").await;
    assert_result(&result, true, "HTTP 200");
    let lines: Vec<&str> = request.lines().collect();
    assert_eq!(lines[0], "GET / HTTP/1.1");
    for header in ["host: 10.0.0.1:8080", "user-agent: quorate-probe", "connection: close"] {
        assert!(lines.contains(&header), "{header} of {lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_contains_the_method_path_and_headers_of_the_check() {
    let header = |name: &str, value: &str| (name.parse().unwrap(), value.parse().unwrap());
    let probe = http(HttpProbeParts {
        path: "/health?deep=1".parse().unwrap(),
        method: "HEAD".parse().unwrap(),
        headers: ProbeHeaders::try_from(vec![header("Host", "web.example"), header("X-Key", "a b")]).unwrap(),
        ..HttpProbeParts::default()
    });
    let (result, request) = probe_response(probe, b"HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_result(&result, true, "HTTP 204");
    assert!(request.starts_with("HEAD /health?deep=1 HTTP/1.1\r\n"), "{request}");
    assert!(
        request.contains("host: web.example\r\n") && request.contains("x-key: a b\r\n"),
        "{request}"
    );
    assert_eq!(request.matches("host:").count(), 1, "{request}");
}

#[tokio::test(start_paused = true)]
async fn target_of_a_redirect_is_subject_to_the_policy() {
    let mut target = target("10.0.0.1", http(HttpProbeParts::default()));
    let mut options = quorate_model::CheckOptions::default();
    options.follows_redirects = true;
    let mut parts = quorate_model::Instance::clone(&target.instance).into_parts();
    let mut spec = parts.spec.into_parts();
    spec.checks = quorate_model::Checks::with_options(vec![(target.check().clone(), options)]).unwrap();
    parts.spec = quorate_model::InstanceSpec::new(spec).unwrap();
    target.instance = Arc::new(quorate_model::Instance::new(parts));
    for (location, output) in [
        ("http://127.0.0.1/", "127.0.0.1 must not be probed"),
        ("//0x7f.1:81/", "127.0.0.1 must not be probed"),
        ("file:///etc/hosts", "HTTP 302 to a location that is no HTTP URL"),
        ("http://10.0.0.2/", "cannot connect to 10.0.0.2:80"),
    ] {
        let (result, ()) = probe_target(&target, Trust::none(), async |mut io| {
            request(&mut io).await;
            let response = format!("HTTP/1.1 302 X\r\nlocation: {location}\r\n\r\n");
            io.write_all(response.as_bytes()).await.unwrap();
        })
        .await;
        assert!(result.output.as_str().starts_with(output), "{location}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn status_passes_only_within_the_configured_range() {
    let get = || http(HttpProbeParts::default());
    for (response, is_good, output) in [
        ("HTTP/1.1 199 X\r\n\r\n", false, "HTTP 199"),
        ("HTTP/1.1 299 X\r\n\r\n", true, "HTTP 299"),
        ("HTTP/1.1 503 X\r\n\r\n", false, "HTTP 503"),
        (
            "HTTP/1.1 302 X\r\nlocation: http://10.0.0.2/\r\n\r\n",
            false,
            "HTTP 302",
        ),
    ] {
        let (result, _) = probe_response(get(), response.as_bytes()).await;
        if response.contains("199") {
            // A 1xx status precedes the response, which never comes.
            assert!(!result.is_passing(), "{result:?}");
        } else {
            assert_result(&result, is_good, output);
        }
    }
    let status = StatusRange::new(400, 404).unwrap();
    let probe = http(HttpProbeParts {
        status,
        ..HttpProbeParts::default()
    });
    assert_result(
        &probe_response(probe, b"HTTP/1.1 404 X\r\n\r\n").await.0,
        true,
        "HTTP 404",
    );
}

#[tokio::test(start_paused = true)]
async fn expected_text_must_be_in_the_first_64_kib_of_the_body() {
    let body = |before: usize| {
        let mut response = b"HTTP/1.1 200 OK\r\n\r\n".to_vec();
        response.resize(response.len() + before, b'o');
        response.extend_from_slice(b"ok, it works");
        response
    };
    let fits = (64 << 10) - 3;
    assert_result(
        &probe_response(expecting_body("ok,"), &body(0)).await.0,
        true,
        "HTTP 200",
    );
    assert_result(
        &probe_response(expecting_body("ok,"), &body(fits)).await.0,
        true,
        "HTTP 200",
    );
    let no_match = "HTTP 200, but the body does not contain the expected text";
    assert_result(
        &probe_response(expecting_body("ok,"), &body(fits + 1)).await.0,
        false,
        no_match,
    );
    assert_result(&probe_response(expecting_body("no"), &body(0)).await.0, false, no_match);
    let short = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\no";
    assert_result(&probe_response(expecting_body("ok"), short).await.0, false, no_match);
}

#[tokio::test(start_paused = true)]
async fn expected_text_is_found_across_chunks_of_an_endless_body() {
    let target = target("10.0.0.1", expecting_body("it works"));
    let (result, ()) = probe_target(&target, Trust::none(), async |mut io| {
        request(&mut io).await;
        let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        io.write_all(head).await.unwrap();
        for part in ["2\r\nit\r\n", "3\r\n wo\r\n", "4\r\nrks!\r\n"] {
            io.write_all(part.as_bytes()).await.unwrap();
            tokio::task::yield_now().await;
        }
        // The body never ends.
        let _ = io.read_u8().await;
    })
    .await;
    assert_result(&result, true, "HTTP 200");
}

#[tokio::test(start_paused = true)]
async fn invalid_http_response_fails() {
    let get = || http(HttpProbeParts::default());
    let endless = format!("HTTP/1.1 200 OK\r\nx: {}", "y".repeat(100_000));
    for bad in [
        "",
        "SSH-2.0-OpenSSH_9\r\n",
        "HTTP/1.1 200",
        "HTTP/2 200 OK\r\n\r\n",
        &endless,
    ] {
        let (result, _) = probe_response(get(), bad.as_bytes()).await;
        assert!(!result.is_passing(), "{bad:?}");
    }
    let truncated = b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok";
    assert!(!probe_response(expecting_body("okay"), truncated).await.0.is_passing());
}

#[tokio::test(start_paused = true)]
async fn missing_response_times_out() {
    let target = target("10.0.0.1", http(HttpProbeParts::default()));
    let (result, ()) = probe_target(&target, Trust::none(), async |mut io| {
        request(&mut io).await;
        let _ = io.read_u8().await;
    })
    .await;
    assert_result(&result, false, "no response within 500 ms");
}

#[tokio::test(start_paused = true)]
async fn host_name_that_resolves_to_a_refused_address_is_not_dialed() {
    let dialed = Arc::new(Mutex::new(Vec::new()));
    let dial = || SingleConnection {
        names: vec![
            ("inner.example", vec![[169, 254, 169, 254].into()]),
            ("both.example", vec![[169, 254, 169, 254].into(), [10, 0, 0, 2].into()]),
            ("none.example", vec![]),
        ],
        dialed: Arc::clone(&dialed),
        ..SingleConnection::default()
    };
    let probe = async |host: &str| prober(dial(), Trust::none()).probe(&target(host, Probe::Tcp)).await;
    let refused = "169.254.169.254 must not be probed: this member refuses 169.254.0.0/16";
    assert_result(&probe("inner.example").await, false, refused);
    assert_result(&probe("169.254.169.254").await, false, refused);
    assert!(
        probe("::ffff:169.254.169.254")
            .await
            .output
            .as_str()
            .contains("must not be probed")
    );
    assert_result(&probe("none.example").await, false, "none.example has no IP address");
    let unknown = probe("unknown.example").await;
    assert!(
        unknown.output.as_str().starts_with("cannot resolve unknown.example"),
        "{unknown:?}"
    );
    assert_eq!(*dialed.lock(), []);

    let result = probe("both.example").await;
    assert!(
        result.output.as_str().starts_with("cannot connect to 10.0.0.2:8080"),
        "{result:?}"
    );
    assert_eq!(*dialed.lock(), [SocketAddr::from(([10, 0, 0, 2], 8080))]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_and_refused_addresses_of_a_host_are_skipped() {
    let (unresponsive, refused, good) = ([10, 0, 0, 2], [169, 254, 169, 254], [10, 0, 0, 3]);
    let dialed = Arc::default();
    let dial = SingleConnection {
        io: Mutex::new(Some(duplex(CONNECTION_CAPACITY).0)),
        names: vec![("web.example", vec![unresponsive.into(), refused.into(), good.into()])],
        unresponsive: Some(unresponsive.into()),
        dialed: Arc::clone(&dialed),
    };
    let result = prober(dial, Trust::none())
        .probe(&target("web.example", Probe::Tcp))
        .await;
    assert_result(&result, true, "connected");
    let expected = [unresponsive, good].map(|ip| SocketAddr::from((ip, 8080)));
    assert_eq!(*dialed.lock(), expected);
}
