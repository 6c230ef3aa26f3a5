//! Checks on real processes.

mod unreachable;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Write};
use quorate_model::{
    Check, CheckName, Consistency, Endpoint, Filter, Generation, GrpcProbe, Health, HttpProbe, InstanceSpec, Pace,
    PaceParts, Probe, ResolvedInstance, SpecParts,
};
use quorate_tests::{Cluster, ensure, eventually, id, registration, report_figure, service};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};

/// The time between two probes in these tests.
const INTERVAL: Duration = Duration::from_secs(1);

/// How much later than the results a change may be visible to clients of all members.
const SLACK: Duration = Duration::from_secs(2);

/// Every second. An instance is critical after two failures, and passing after one success.
fn fast_pace() -> PaceParts {
    PaceParts {
        interval_ms: 1_000,
        timeout_ms: 500,
        rise: 1,
        fall: 2,
    }
}

fn check(probe: Probe, pace: PaceParts) -> Check {
    Check {
        pace: Pace::new(pace).expect("the pace is valid"),
        ..Check::new(alive(), probe)
    }
}

fn alive() -> CheckName {
    "alive".parse().expect("the name is valid")
}

/// An instance at this address with this check.
fn checked(at: SocketAddr, check: Check) -> SpecParts {
    let endpoint = Endpoint {
        address: at.ip().into(),
        port: at.port().try_into().expect("the port is not 0"),
        protocol: None,
    };
    SpecParts {
        checks: vec![check].try_into().expect("an instance may have a check"),
        ..SpecParts::new(endpoint.into())
    }
}

fn http() -> Probe {
    Probe::Http(Box::<HttpProbe>::default())
}

async fn register(client: &Client, name: &str, parts: SpecParts) -> Generation {
    let registered = client.register(&service("web"), &id(name), registration(parts)).await;
    registered.expect("the request is accepted").value.generation
}

fn linearizable(client: &Client) -> Client {
    client.with_consistency(Consistency::Linearizable)
}

async fn found(client: &Client, name: &str) -> ResolvedInstance {
    linearizable(client)
        .get_instance(&service("web"), &id(name))
        .await
        .expect("the instance is registered")
        .value
}

/// The ids of the available instances.
async fn available(client: &Client) -> Vec<String> {
    let response = linearizable(client).resolve(&service("web"), Filter::default()).await;
    let response = response.expect("the cluster has a leader");
    let instances = response.value.instances.iter();
    instances.map(|found| found.key().id.to_string()).collect()
}

/// Waits until the instance has this health, and returns how long that took.
async fn wait_for_health(client: &Client, name: &str, health: Health, within: Duration) -> Duration {
    let since = Instant::now();
    eventually(within, &format!("{name} becomes {health}"), async || {
        let found = found(client, name).await;
        ensure(found.health() == health, format!("{:?}", found.instance.check_states()))
    })
    .await;
    since.elapsed()
}

/// The backlog of a listener: all probes of a round, in case this process is busy.
const WAITING_MAX: u32 = 4_096;

fn listener() -> TcpListener {
    let socket = TcpSocket::new_v4().expect("this host has sockets");
    let address = (Ipv4Addr::LOCALHOST, 0).into();
    socket.bind(address).expect("this host has a loopback");
    socket.listen(WAITING_MAX).expect("the test has a reactor")
}

/// An HTTP server that responds to every request with a status that tests can change.
struct Target {
    address: SocketAddr,
    status: Arc<AtomicU16>,
    requests: mpsc::UnboundedReceiver<()>,
    _serving: JoinSet<()>,
}

impl Target {
    fn start() -> Self {
        Self::serve(listener())
    }

    fn serve(listener: TcpListener) -> Self {
        let address = listener.local_addr().expect("the listener has an address");
        let status = Arc::new(AtomicU16::new(200));
        let (sender, requests) = mpsc::unbounded_channel();
        let mut serving = JoinSet::new();
        serving.spawn({
            let status = Arc::clone(&status);
            async move {
                let mut answering = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    while answering.try_join_next().is_some() {}
                    let status = status.load(Ordering::SeqCst);
                    answering.spawn(respond(stream, status));
                    let _ = sender.send(());
                }
            }
        });
        Self {
            address,
            status,
            requests,
            _serving: serving,
        }
    }

    fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// The number of requests since the last call.
    fn requests(&mut self) -> usize {
        std::iter::from_fn(|| self.requests.try_recv().ok()).count()
    }
}

async fn respond(mut stream: TcpStream, status: u16) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => request.push(byte),
            Err(_) => return,
        }
    }
    let response = format!("HTTP/1.1 {status} Test\r\ncontent-length: 0\r\n\r\n");
    // The client may have disconnected.
    let _ = stream.write_all(response.as_bytes()).await;
}

/// Accepts connections and sends nothing.
fn silent() -> TcpListener {
    listener()
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn failing_instance_is_unavailable_in_time_until_it_recovers() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let mut good = Target::start();
    let silent = silent();
    let silent_at = silent.local_addr().unwrap();
    register(&client, "a", checked(good.address, check(http(), fast_pace()))).await;
    register(&client, "silent", checked(silent_at, check(http(), fast_pace()))).await;
    let gone = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 1);
    register(&client, "gone", checked(gone, check(Probe::Tcp, fast_pace()))).await;
    let forbidden = SocketAddr::new(IpAddr::from([169, 254, 169, 254]), 80);
    register(&client, "forbidden", checked(forbidden, check(Probe::Tcp, fast_pace()))).await;
    let address = cluster.member(2).addresses().client;
    let grpc = Probe::Grpc(GrpcProbe::default());
    register(&client, "grpc", checked(address, check(grpc, fast_pace()))).await;

    wait_for_health(&client, "a", Health::Passing, Duration::from_secs(15)).await;
    wait_for_health(&client, "grpc", Health::Passing, Duration::from_secs(5)).await;
    for name in ["silent", "gone", "forbidden"] {
        wait_for_health(&client, name, Health::Critical, Duration::from_secs(10)).await;
    }
    assert_eq!(available(&client).await, ["a", "grpc"]);
    let output = |found: &ResolvedInstance| found.instance.check_states()[0].output.to_string();
    assert_eq!(output(&found(&client, "silent").await), "no response within 500 ms");
    assert!(output(&found(&client, "forbidden").await).contains("169.254.0.0/16"));

    good.respond_with(503);
    let took = wait_for_health(&client, "a", Health::Critical, 2 * INTERVAL + SLACK).await;
    report_figure(format!("a failing target was critical after {took:?}"));
    assert_eq!(available(&client).await, ["grpc"]);
    assert_eq!(output(&found(&client, "a").await), "HTTP 503");

    good.respond_with(200);
    wait_for_health(&client, "a", Health::Passing, INTERVAL + SLACK).await;
    assert_eq!(available(&client).await, ["a", "grpc"]);

    good.requests();
    sleep(5 * INTERVAL).await;
    let requests = good.requests();
    assert!(
        (4..=6).contains(&requests),
        "one member probes once a second: {requests} requests in 5 s"
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn invalid_certificate_is_rejected() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let tls = quorate_model::Tls {
        ca_pem: Some(
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"
                .parse()
                .unwrap(),
        ),
        ..quorate_model::Tls::default()
    };
    let grpc = Probe::Grpc(GrpcProbe {
        service: None,
        tls: Some(tls),
    });
    let parts = checked("10.0.0.1:80".parse().unwrap(), Check::new(alive(), grpc));
    let refused = client
        .register(&service("web"), &id("a"), registration(parts.clone()))
        .await;
    let problem = refused.unwrap_err().to_string();
    assert!(problem.contains("invalid PEM certificates"), "{problem}");

    let fine = checked("10.0.0.1:80".parse().unwrap(), Check::new(alive(), Probe::Reported));
    let batch = [("a", parts), ("b", fine)].map(|(name, parts)| {
        let spec = InstanceSpec::new(parts).unwrap();
        Write::register(service("web"), id(name), spec.into())
    });
    let outcomes = client.write_batch(batch.to_vec()).await;
    let done: Vec<bool> = outcomes.iter().map(Result::is_ok).collect();
    assert_eq!(done, [false, true], "{outcomes:?}");
}
