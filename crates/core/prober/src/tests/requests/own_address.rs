//! Only harmless checks go to an address of the probing member.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_model::{CheckOptions, Endpoint, GrpcProbe, HttpProbeParts, Probe, ProbeHeaders};
use tokio::io::{AsyncWriteExt as _, duplex};

use super::{CONNECTION_CAPACITY, FixedClock, expecting_body, http, request};
use crate::{
    BoxIo, Dial, InstanceClient, ProbeClient, ProbeConfig, ProbePolicy, Trust, parse_networks, probe::Contact,
};

const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

const TIME_MAX: Duration = Duration::from_secs(5);

/// A host with the address [`OWN`], to which all names resolve and all other hosts redirect.
#[derive(Debug, Default)]
struct Host {
    was_dialed: Mutex<bool>,
}

impl Dial for Host {
    fn resolve(&self, _host: &str) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        std::future::ready(Ok(vec![OWN.into()])).boxed()
    }

    fn is_own(&self, ip: IpAddr) -> io::Result<bool> {
        Ok(ip == OWN)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxIo>> {
        if address.ip() == OWN {
            *self.was_dialed.lock() = true;
            return std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())).boxed();
        }
        let (local, mut remote) = duplex(CONNECTION_CAPACITY);
        #[expect(
            clippy::disallowed_methods,
            reason = "the server of the test ends with its connection"
        )]
        tokio::spawn(async move {
            request(&mut remote).await;
            let response = format!("HTTP/1.1 307 Moved\r\nlocation: http://{OWN}/\r\ncontent-length: 0\r\n\r\n");
            remote.write_all(response.as_bytes()).await.unwrap();
        });
        std::future::ready(Ok(Box::pin(local) as BoxIo)).boxed()
    }
}

fn host(allowed: &[&str]) -> (Arc<Host>, ProbeConfig) {
    let host = Arc::new(Host::default());
    let allowed: Vec<String> = allowed.iter().map(ToString::to_string).collect();
    let config = ProbeConfig {
        dial: Arc::clone(&host) as Arc<dyn Dial>,
        policy: ProbePolicy::default().allow(parse_networks(&allowed).unwrap()).unwrap(),
        trust: Trust::none(),
    };
    (host, config)
}

fn endpoint(address: &str) -> Endpoint {
    Endpoint {
        address: address.parse().unwrap(),
        port: "8080".parse().unwrap(),
        protocol: None,
    }
}

/// Whether a probe of `address` connects to the own address.
async fn connects(allowed: &[&str], address: &str, probe: &Probe, options: &CheckOptions) -> bool {
    let (host, config) = host(allowed);
    let client = ProbeClient::new(config, Arc::new(FixedClock));
    let result = client
        .probe_endpoint(probe, options, &endpoint(address), TIME_MAX)
        .await;
    // So other members repeat the probe.
    assert_eq!(result.contact, Contact::NoResponse, "{result:?}");
    let was_dialed = *host.was_dialed.lock();
    assert_eq!(
        result.output.as_str().contains("probe_allow"),
        !was_dialed,
        "{result:?}"
    );
    was_dialed
}

fn options(method: Option<&str>, body: Option<&str>) -> CheckOptions {
    let mut options = CheckOptions::default();
    options.method = method.map(|method| method.parse().unwrap());
    options.body = body.map(|body| body.parse().unwrap());
    options.follows_redirects = true;
    options
}

#[tokio::test]
async fn harmless_checks_reach_the_own_address() {
    for (probe, method) in [
        (Probe::Tcp, None),
        (Probe::Grpc(GrpcProbe::default()), None),
        (Probe::Http(Box::default()), None),
        (Probe::Http(Box::default()), Some("HEAD")),
    ] {
        assert!(
            connects(&[], "10.0.0.1", &probe, &options(method, None)).await,
            "{probe:?}"
        );
    }
}

#[tokio::test]
async fn other_checks_reach_the_own_address_only_if_the_policy_allows_it() {
    let header = ("x-admin".parse().unwrap(), "1".parse().unwrap());
    let with_header = http(HttpProbeParts {
        headers: ProbeHeaders::try_from(vec![header]).unwrap(),
        ..HttpProbeParts::default()
    });
    for (probe, options) in [
        (Probe::Http(Box::default()), options(Some("DELETE"), None)),
        (Probe::Http(Box::default()), options(None, Some("body"))),
        (with_header, options(None, None)),
        (expecting_body("password"), options(None, None)),
    ] {
        // Directly, by a name, and by a redirect.
        for address in ["10.0.0.1", "own.example", "10.0.0.2"] {
            for (allowed, expected) in [("10.0.0.2/32", false), ("10.0.0.0/24", true), ("127.0.0.0/8", true)] {
                let found = connects(&[allowed], address, &probe, &options).await;
                assert_eq!(found, expected, "{address} {allowed} {probe:?} {options:?}");
            }
        }
    }
}

#[tokio::test]
async fn calls_do_not_reach_the_own_address() {
    let (host, config) = host(&[]);
    let client = InstanceClient::new(config, Arc::new(FixedClock));
    let sent = client
        .send(&endpoint("10.0.0.1"), ::http::Request::default(), 100, TIME_MAX)
        .await;
    assert!(sent.unwrap_err().contains("probe_allow"));
    assert!(!*host.was_dialed.lock());
}
