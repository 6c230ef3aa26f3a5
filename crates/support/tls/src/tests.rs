//! Handshakes between both sides, with certificates from files.

use std::{fs, io, path::Path, sync::Arc};

use quorate_certificates::{Authority, Issued};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;

mod files;
mod secret;

/// The size of the buffers between both sides: more than a handshake.
const BUFFER_LEN: usize = 64 << 10;

fn identity(issued: &Issued) -> Identity {
    let directory = tempfile::tempdir().unwrap();
    let files = issued.write(directory.path(), "identity");
    Identity::read(&files.certificate, &files.key).unwrap()
}

fn roots(authority: &Authority) -> Roots {
    Roots::from_pem(&authority.pem()).unwrap()
}

fn peer_server(authority: &Authority, issued: &Issued) -> Arc<ServerConfig> {
    server_config(&identity(issued), ClientCertificates::Peer(&roots(authority))).unwrap()
}

fn peer_client(authority: &Authority, issued: &Issued) -> Arc<ClientConfig> {
    peer_client_config(&roots(authority), &identity(issued)).unwrap()
}

fn name(name: &str) -> ServerName<'static> {
    ServerName::try_from(name.to_owned()).unwrap()
}

/// Connects both sides. Returns the subject of the client's certificate, or the explained errors of client and server.
async fn handshake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<Option<String>, (String, String)> {
    let (near, far) = duplex(BUFFER_LEN);
    let serve = async {
        match accept(far, server).await {
            Ok(mut accepted) => {
                accepted.stream.write_all(b"hello").await.unwrap();
                Ok(accepted.certificate)
            }
            Err((error, _)) => Err(explain(&error)),
        }
    };
    let dial = async {
        let mut stream = connect(near, client, name).await?;
        wait_until_accepted(&mut stream).await?;
        let mut text = [0; 5];
        stream.read_exact(&mut text).await?;
        assert_eq!(&text, b"hello");
        Ok::<_, io::Error>(())
    };
    let results = tokio::join!(serve, dial);
    match results {
        (Ok(certificate), Ok(())) => Ok(certificate),
        (Err(at_server), Err(error)) => Err((explain(&error), at_server)),
        one_sided => panic!("one side failed: {one_sided:?}"),
    }
}

/// Asserts that the handshake failed, and that the errors of client and server contain these texts.
#[track_caller]
fn assert_refused(result: Result<Option<String>, (String, String)>, at_client: &str, at_server: &str) {
    let (client, server) = result.unwrap_err();
    assert!(client.contains(at_client), "client: {client}");
    assert!(server.contains(at_server), "server: {server}");
}

#[tokio::test]
async fn peers_with_certificates_of_their_authority_connect() {
    let authority = Authority::new("peers");
    let server = peer_server(&authority, &authority.peer());
    let client = peer_client(&authority, &authority.peer());
    let certificate = handshake(server, client, peer_server_name()).await;
    assert_eq!(certificate, Ok(Some(PEER_NAME.to_owned())));
}

#[tokio::test]
async fn invalid_certificates_of_connecting_peers_are_refused_with_their_cause_on_both_sides() {
    let authority = Authority::new("peers");
    let server = peer_server(&authority, &authority.peer());
    let refused = async |issued: &Issued, at_client: &str, at_server: &str| {
        let client = peer_client(&authority, issued);
        let result = handshake(Arc::clone(&server), client, peer_server_name()).await;
        assert_refused(result, at_client, at_server);
    };
    refused(
        &authority.expired_peer(),
        "this side's certificate has expired",
        "the certificate of the other side has expired",
    )
    .await;
    refused(
        &authority.wrong_peer(),
        "this side's certificate is not valid for this purpose or name",
        "the certificate of the other side is not valid for peer.quorate, only for",
    )
    .await;
    refused(
        &Authority::new("others").peer(),
        "it does not know the certificate authority of this side's certificate",
        "is of an unknown certificate authority",
    )
    .await;
    // The certificate of a client must not open the peer port.
    refused(
        &authority.client("alice"),
        "this side's certificate is not valid for this purpose or name",
        "the certificate of the other side is not valid for peer.quorate: it has no subjectAltName",
    )
    .await;
    let without = client_config(&roots(&authority), None).unwrap();
    let result = handshake(Arc::clone(&server), without, peer_server_name()).await;
    assert_refused(
        result,
        "it requires a certificate, and this side has presented none",
        "the other side presented no certificate",
    );
}

#[tokio::test]
async fn invalid_certificates_of_servers_are_refused_with_their_cause_on_both_sides() {
    let authority = Authority::new("servers");
    let client = client_config(&roots(&authority), None).unwrap();
    let refused = async |issued: &Issued, at_client: &str, at_server: &str| {
        let server = server_config(&identity(issued), ClientCertificates::Ignored).unwrap();
        let result = handshake(server, Arc::clone(&client), name("node.example")).await;
        assert_refused(result, at_client, at_server);
    };
    refused(
        &authority.expired_server(&["node.example"]),
        "the certificate of the other side has expired",
        "this side's certificate has expired",
    )
    .await;
    refused(
        &authority.server(&["other.example"]),
        "the certificate of the other side is not valid for node.example, only for",
        "this side's certificate is not valid for this purpose or name",
    )
    .await;
    refused(
        &Authority::new("others").server(&["node.example"]),
        "is of an unknown certificate authority",
        "it does not know the certificate authority of this side's certificate",
    )
    .await;
}

#[tokio::test]
async fn client_certificates_are_optional_for_clients() {
    let authority = Authority::new("all");
    let server_identity = identity(&authority.server(&["127.0.0.1"]));
    let server = server_config(&server_identity, ClientCertificates::Optional(&roots(&authority))).unwrap();
    let connect = async |identity: Option<&Identity>| {
        let client = client_config(&roots(&authority), identity).unwrap();
        handshake(Arc::clone(&server), client, name("127.0.0.1")).await
    };
    assert_eq!(connect(None).await, Ok(None));
    let alice = identity(&authority.client("alice"));
    assert_eq!(connect(Some(&alice)).await, Ok(Some("alice".to_owned())));
    let expired = identity(&authority.expired_client("bob"));
    assert_refused(
        connect(Some(&expired)).await,
        "this side's certificate has expired",
        "the certificate of the other side has expired",
    );
}

#[tokio::test]
async fn other_side_without_tls_is_named() {
    let authority = Authority::new("peers");
    let dial = async |answer: &[u8]| {
        let (near, mut far): (DuplexStream, DuplexStream) = duplex(BUFFER_LEN);
        far.write_all(answer).await.unwrap();
        far.shutdown().await.unwrap();
        let client = peer_client(&authority, &authority.peer());
        explain(&connect(near, client, peer_server_name()).await.unwrap_err())
    };
    // The first frame of an HTTP/2 server.
    assert_eq!(
        dial(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await,
        "the other side does not use TLS on this port"
    );
    // The alert of a member without TLS.
    let refused = dial(&[21, 3, 3, 0, 2, 2, 70]).await;
    assert!(refused.contains("it does not use TLS on this port"), "{refused}");
    let closed = dial(&[]).await;
    assert!(closed.contains("check whether it uses TLS"), "{closed}");
}

#[test]
fn unusable_files_are_rejected_with_path_and_problem() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new("all");
    let files = authority.peer().write(directory.path(), "peer");
    let problem = |certificate: &Path, key: &Path| {
        let error = Identity::read(certificate, key).unwrap_err().to_string();
        assert_eq!(error.lines().count(), 1, "{error}");
        error.replace(directory.path().to_str().unwrap(), "DIR")
    };
    let missing = directory.path().join("missing");
    assert_eq!(
        problem(&missing, &files.key),
        "DIR/missing: No such file or directory (os error 2)"
    );
    assert_eq!(
        problem(&files.key, &files.key),
        "DIR/peer.key: it contains no certificate in PEM format (-----BEGIN CERTIFICATE-----)"
    );
    assert_eq!(
        problem(&files.certificate, &files.certificate),
        "DIR/peer.crt: it contains no private key in PEM format (-----BEGIN PRIVATE KEY-----)"
    );
    let encrypted = directory.path().join("encrypted.key");
    fs::write(
        &encrypted,
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    )
    .unwrap();
    assert!(problem(&files.certificate, &encrypted).contains("the private key is encrypted"));
    let cut = directory.path().join("cut.crt");
    fs::write(&cut, &fs::read(&files.certificate).unwrap()[..100]).unwrap();
    assert!(problem(&cut, &files.key).starts_with("DIR/cut.crt: "));
}

#[test]
fn key_of_another_certificate_is_rejected() {
    let authority = Authority::new("all");
    let (one, other) = (authority.peer(), authority.peer());
    let mixed = identity(&Issued {
        certificate: one.certificate,
        key: other.key,
    });
    let error = server_config(&mixed, ClientCertificates::Ignored).unwrap_err();
    assert_eq!(error.to_string(), "the private key does not belong to the certificate");
}

#[test]
fn key_does_not_appear_in_debug_output() {
    let issued = Authority::new("all").peer();
    let shown = format!("{:?}", identity(&issued));
    assert!(
        shown.starts_with("Identity { expires_at: ") && shown.len() < 100,
        "{shown}"
    );
}

#[test]
fn clients_prefer_the_suite_with_sha_256_and_offer_all_others() {
    let config = client_config(&roots(&Authority::new("members")), None).unwrap();
    let suites = &config.crypto_provider().cipher_suites;
    assert_eq!(suites[0].suite(), CipherSuite::TLS13_AES_128_GCM_SHA256);
    assert_eq!(suites.len(), ring::DEFAULT_CIPHER_SUITES.len());
}

#[tokio::test]
async fn listener_that_verifies_certificates_resumes_no_session() {
    use rustls::HandshakeKind::{Full, Resumed};
    let authority = Authority::new("peers");
    let trusted = roots(&authority);
    for (certificates, second) in [
        (ClientCertificates::Peer(&trusted), Full),
        (ClientCertificates::Optional(&trusted), Full),
        (ClientCertificates::Ignored, Resumed),
    ] {
        let server = server_config(&identity(&authority.peer()), certificates).unwrap();
        let client = peer_client(&authority, &authority.peer());
        for expected in [Full, second] {
            let (near, far) = duplex(BUFFER_LEN);
            let dial = connect(near, Arc::clone(&client), peer_server_name());
            let (accepted, connected) = tokio::join!(accept(far, Arc::clone(&server)), dial);
            let (_open, mut stream) = (accepted.unwrap(), connected.unwrap());
            wait_until_accepted(&mut stream).await.unwrap();
            assert_eq!(stream.0.get_ref().1.handshake_kind(), Some(expected));
        }
    }
}

#[test]
fn certificate_is_valid_for_its_addresses_and_for_one_label_of_a_wildcard() {
    let names = [
        "node-1.example.com",
        "*.quorate-members.registry.svc",
        "10.0.0.1",
        "2001:db8::1",
    ];
    let identity = identity(&Authority::new("clients").server(&names));
    for host in [
        "node-1.example.com",
        "quorate-0.quorate-members.registry.svc",
        "10.0.0.1",
        "2001:db8::1",
    ] {
        assert!(identity.is_valid_for(host), "{host}");
    }
    for host in [
        "node-1",
        "node-2.example.com",
        "quorate-members.registry.svc",
        "10.0.0.2",
    ] {
        assert!(!identity.is_valid_for(host), "{host}");
    }
}
