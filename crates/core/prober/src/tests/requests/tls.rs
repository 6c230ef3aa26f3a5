//! TLS connections and the verification of certificates.

use bytes::Bytes;
use http_body_util::Empty;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{
    ServerConfig,
    crypto::ring,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio_rustls::TlsAcceptor;

use super::*;

/// A certificate authority, and a server with a certificate of that authority for web.example and 10.0.0.1.
struct TestServer {
    authority_pem: String,
    server: Arc<ServerConfig>,
}

fn test_server() -> TestServer {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["web.example".to_owned(), "10.0.0.1".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &authority).unwrap();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    #[expect(deprecated, reason = "the provider of the members")]
    let server = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    TestServer {
        authority_pem: authority.pem(),
        server: Arc::new(server),
    }
}

/// Probes a server that accepts TLS connections and responds with 200.
async fn probe_server(address: &str, server: &Arc<ServerConfig>, tls: Tls, trust: Trust) -> ProbeResult {
    let probe = http(HttpProbeParts {
        tls: Some(tls),
        ..HttpProbeParts::default()
    });
    let acceptor = TlsAcceptor::from(Arc::clone(server));
    let target = target(address, probe);
    let (result, ()) = probe_target(&target, trust, async |io| {
        // The handshake fails if the prober rejects the certificate.
        let Ok(mut io) = acceptor.accept(io).await else {
            return;
        };
        if io.get_ref().1.alpn_protocol().is_none() {
            request(&mut io).await;
            let _ = io.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
            let _ = io.shutdown().await;
        }
    })
    .await;
    result
}

fn authority(pem: &str) -> Tls {
    Tls {
        ca_pem: Some(pem.parse().unwrap()),
        ..Tls::default()
    }
}

#[tokio::test(start_paused = true)]
async fn certificate_is_verified_against_the_authority_and_server_name_of_the_check() {
    let TestServer { authority_pem, server } = test_server();
    let tls = authority(&authority_pem);
    assert_result(
        &probe_server("10.0.0.1", &server, tls.clone(), Trust::none()).await,
        true,
        "HTTP 200",
    );
    let other = probe_server("10.0.0.9", &server, tls.clone(), Trust::none()).await;
    assert!(
        !other.is_passing() && other.output.as_str().starts_with("TLS: "),
        "{other:?}"
    );
    let named = Tls {
        server_name: Some("web.example".parse().unwrap()),
        ..tls
    };
    assert_result(
        &probe_server("10.0.0.9", &server, named, Trust::none()).await,
        true,
        "HTTP 200",
    );
}

#[tokio::test(start_paused = true)]
async fn member_authorities_apply_unless_the_check_has_its_own() {
    let TestServer { authority_pem, server } = test_server();
    let trust = Trust::from_pem(&authority_pem).unwrap();
    assert_result(
        &probe_server("10.0.0.1", &server, Tls::default(), trust.clone()).await,
        true,
        "HTTP 200",
    );
    let untrusted = test_server();
    let other = probe_server("10.0.0.1", &untrusted.server, Tls::default(), trust.clone()).await;
    assert!(!other.is_passing(), "{other:?}");
    let other = probe_server("10.0.0.1", &server, authority(&untrusted.authority_pem), trust).await;
    assert!(!other.is_passing(), "the check has another authority: {other:?}");
}

#[tokio::test(start_paused = true)]
async fn skip_verify_accepts_any_certificate() {
    let skipped = Tls {
        skip_verify: true,
        ..Tls::default()
    };
    assert_result(
        &probe_server("10.0.0.9", &test_server().server, skipped, Trust::none()).await,
        true,
        "HTTP 200",
    );
}

#[tokio::test(start_paused = true)]
async fn missing_authorities_are_reported() {
    let result = probe_server("10.0.0.1", &test_server().server, Tls::default(), Trust::none()).await;
    assert!(
        result
            .output
            .as_str()
            .starts_with("this member trusts no certificate authority"),
        "{result:?}"
    );
}

#[test]
fn invalid_pem_is_rejected() {
    let empty = "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n";
    let half = "-----BEGIN CERTIFICATE-----\nAAAA\n";
    for bad in ["", "nothing", empty, half, &empty.replace("\n-", "\nAAAA\n-")] {
        assert!(Trust::from_pem(bad).is_err(), "{bad:?}");
    }
    assert!(Trust::from_pem(&test_server().authority_pem).is_ok());
}

/// Runs a gRPC check over TLS and returns the URI of the request that the server receives.
async fn requested_uri(tls: Tls) -> String {
    let mut config = ServerConfig::clone(&test_server().server);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let probe = Probe::Grpc(GrpcProbe {
        service: None,
        tls: Some(tls),
    });
    let uri = Arc::new(Mutex::new(String::new()));
    let received = Arc::clone(&uri);
    let service = service_fn(move |request: http::Request<Incoming>| {
        *received.lock() = request.uri().to_string();
        let unimplemented = http::Response::builder().header("grpc-status", "12");
        std::future::ready(unimplemented.body(Empty::<Bytes>::new()))
    });
    let target = target("10.0.0.1", probe);
    probe_target(&target, Trust::none(), async |io| {
        let io = TokioIo::new(acceptor.accept(io).await.unwrap());
        let server = http2::Builder::new(TokioExecutor::new());
        // The client closes the connection when it has its response.
        let _closed = server.serve_connection(io, service).await;
    })
    .await;
    let uri = uri.lock();
    uri.clone()
}

#[tokio::test(start_paused = true)]
async fn grpc_check_over_tls_names_the_scheme_https_and_the_server_name() {
    let tls = |server_name: Option<&str>| Tls {
        server_name: server_name.map(|name| name.parse().unwrap()),
        skip_verify: true,
        ..Tls::default()
    };
    for (server_name, origin) in [
        (None, "https://10.0.0.1:8080"),
        (Some("web.example"), "https://web.example"),
        (Some("2001:db8::1"), "https://[2001:db8::1]"),
    ] {
        let path = "/grpc.health.v1.Health/Check";
        assert_eq!(requested_uri(tls(server_name)).await, format!("{origin}{path}"));
    }
}
