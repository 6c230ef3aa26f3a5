//! Tests of whole certificates: their files, and handshakes with the configurations of members and clients.

use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc};

use quorate_tls::{
    ClientCertificates, Identity, Roots, client_config, explain, peer_client_config, peer_server_name, server_config,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{ClientConfig, ServerConfig, pki_types::ServerName},
};

use super::*;
use crate::failure::Failure;

const DAY: Duration = Duration::from_hours(24);
const YEAR: Duration = Duration::from_hours(365 * 24);

/// The memory of a connection. A handshake fits into it.
const BUFFER_LEN: usize = 64 << 10;

/// A directory with an authority that is valid for ten years.
fn with_authority() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    create_authority(directory.path(), 10 * YEAR, now()).unwrap();
    directory
}

fn create(directory: &TempDir, purpose: &Purpose) -> NewCertificate {
    issue(directory.path(), purpose, Existing::Refuse, YEAR, now()).unwrap()
}

fn server(hosts: &[&str]) -> Purpose {
    Purpose::Server(hosts.iter().map(|host| host.parse().unwrap()).collect())
}

fn client(name: &str) -> Purpose {
    Purpose::Client(name.parse().unwrap())
}

fn identity(created: &NewCertificate) -> Identity {
    Identity::read(&created.files.certificate, &created.files.key).unwrap()
}

fn roots(directory: &TempDir) -> Roots {
    Roots::read(&directory.path().join("ca.pem")).unwrap()
}

/// The contents of all files in a directory, by name.
fn contents(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let mut files: Vec<_> = entries
        .filter(|entry| entry.path().is_file())
        .map(|entry| {
            let name = entry.file_name().into_string().unwrap();
            (name, fs::read(entry.path()).unwrap())
        })
        .collect();
    files.sort();
    files
}

/// Sends a byte in both directions over a new connection, so that both sides have accepted each other.
async fn connect(
    accepting: Arc<ServerConfig>,
    opening: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<()> {
    let (near, far) = duplex(BUFFER_LEN);
    let accept = async {
        let mut stream = TlsAcceptor::from(accepting).accept(far).await?;
        let byte = stream.read_u8().await?;
        stream.write_u8(byte).await?;
        stream.flush().await
    };
    let open = async {
        let mut stream = TlsConnector::from(opening).connect(name, near).await?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    };
    let (accepted, opened) = tokio::join!(accept, open);
    accepted.and(opened)
}

fn name(text: &str) -> ServerName<'static> {
    ServerName::try_from(text.to_owned()).unwrap()
}

#[tokio::test]
async fn server_certificate_is_valid_for_the_given_and_the_local_names() {
    let directory = with_authority();
    let created = create(
        &directory,
        &server(&["https://node-1:7300", "10.0.0.1", "*.example.com"]),
    );
    let accepting = server_config(&identity(&created), ClientCertificates::Ignored).unwrap();
    let opening = client_config(&roots(&directory), None).unwrap();
    for host in ["node-1", "10.0.0.1", "a.example.com", "localhost", "127.0.0.1", "::1"] {
        let connected = connect(Arc::clone(&accepting), Arc::clone(&opening), name(host)).await;
        connected.unwrap_or_else(|error| panic!("{host}: {}", explain(&error)));
    }
    let other = connect(accepting, opening, name("node-2")).await;
    assert!(other.is_err(), "the certificate is not valid for this name");
}

#[tokio::test]
async fn client_certificate_authenticates_a_client_only() {
    let directory = with_authority();
    let roots = roots(&directory);
    let member = identity(&create(&directory, &server(&["node-1"])));
    let created = identity(&create(&directory, &client("ci")));
    let accepting = server_config(&member, ClientCertificates::Optional(&roots)).unwrap();
    let opening = client_config(&roots, Some(&created)).unwrap();
    connect(accepting, Arc::clone(&opening), name("localhost"))
        .await
        .unwrap();

    let accepting = server_config(&created, ClientCertificates::Ignored).unwrap();
    assert!(connect(accepting, opening, name("localhost")).await.is_err());
}

#[tokio::test]
async fn only_the_peer_certificate_connects_members() {
    let directory = with_authority();
    let roots = roots(&directory);
    let peer = identity(&create(&directory, &Purpose::Peer));
    let accepting = server_config(&peer, ClientCertificates::Peer(&roots)).unwrap();
    let opening = peer_client_config(&roots, &peer).unwrap();
    let connected = connect(Arc::clone(&accepting), opening, peer_server_name()).await;
    connected.unwrap_or_else(|error| panic!("{}", explain(&error)));

    for purpose in [server(&["node-1"]), client("peer.quorate")] {
        let other = identity(&create(&directory, &purpose));
        let opening = peer_client_config(&roots, &other).unwrap();
        let refused = connect(Arc::clone(&accepting), opening, peer_server_name()).await;
        assert!(refused.is_err(), "{purpose:?}");
    }
}

#[test]
fn certificates_can_be_read_back() {
    let directory = with_authority();
    let created = create(&directory, &Purpose::Peer);
    let [certificate] = &read_certificates(&created.files.certificate).unwrap()[..] else {
        panic!("not one certificate")
    };
    assert_eq!(certificate.subject, "peer.quorate");
    assert_eq!(certificate.names, ["peer.quorate"]);
    assert_eq!(certificate.usages, [Usage::Server, Usage::Client]);
    assert_eq!(certificate.validity.1, created.expires_at);
    assert!(certificate.validity.0 < now());
    let [authority] = &read_certificates(&directory.path().join("ca.pem")).unwrap()[..] else {
        panic!("not one certificate")
    };
    assert_eq!(authority.subject, certificate.issuer);
    assert_eq!(authority.usages, [Usage::Authority]);
    assert_ne!(authority.serial, certificate.serial);
}

#[test]
fn only_the_owner_can_read_keys() {
    let directory = with_authority();
    create(&directory, &Purpose::Peer);
    for file in ["ca-key.pem", "peer-key.pem"] {
        let mode = fs::metadata(directory.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    assert_eq!(contents(directory.path()).len(), 4, "no temporary file is left");
}

#[test]
fn renewed_key_stays_readable_for_the_group() {
    let directory = with_authority();
    let files = create(&directory, &Purpose::Peer).files;
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o644)).unwrap();
    issue(directory.path(), &Purpose::Peer, Existing::Replace, YEAR, now()).unwrap();
    assert_eq!(fs::metadata(&files.key).unwrap().permissions().mode() & 0o777, 0o640);
}

#[test]
fn certificate_expires_with_its_authority_at_the_latest() {
    let directory = tempfile::tempdir().unwrap();
    let authority = create_authority(directory.path(), 30 * DAY, now()).unwrap();
    let created = create(&directory, &Purpose::Peer);
    assert_eq!(created.expires_at, authority.expires_at);
}

#[test]
fn renewed_certificate_keeps_its_names_unless_others_are_given() {
    let directory = with_authority();
    let first = create(&directory, &server(&["node-1", "*.example.com", "10.0.0.1"]));
    let renew = |hosts| issue(directory.path(), &server(hosts), Existing::Replace, YEAR, now()).unwrap();
    let second = renew(&[]);
    assert_eq!(second.names, first.names);
    assert_eq!(
        renew(&["node-2"]).names,
        [first.names, vec!["node-2".to_owned()]].concat()
    );
}

/// Checks that a command fails with this reason, and changes no file.
#[track_caller]
fn check_refused<T: std::fmt::Debug>(directory: &Path, reason: &str, command: impl FnOnce() -> Result<T, Failure>) {
    let before = contents(directory);
    let error = command().unwrap_err().to_string();
    assert!(error.contains(reason) && !error.contains('\n'), "{error}");
    assert!(contents(directory) == before, "a file has changed: {error}");
}

#[test]
fn existing_files_are_not_replaced() {
    let directory = with_authority();
    let path = directory.path();
    create(&directory, &Purpose::Peer);
    check_refused(path, "ca.pem already exists", || create_authority(path, YEAR, now()));
    let again = || issue(path, &Purpose::Peer, Existing::Refuse, YEAR, now());
    check_refused(path, "--renew", again);
    fs::remove_file(path.join("peer.pem")).unwrap();
    check_refused(path, "peer-key.pem already exists", again);
    fs::remove_file(path.join("ca.pem")).unwrap();
    check_refused(path, "ca-key.pem already exists", || {
        create_authority(path, YEAR, now())
    });
}

#[test]
fn unusable_authority_is_refused_with_the_reason() {
    let directory = with_authority();
    let path = directory.path();
    let (certificate, key) = (path.join("ca.pem"), path.join("ca-key.pem"));
    let new = || issue(path, &Purpose::Peer, Existing::Refuse, YEAR, now());
    let original = fs::read_to_string(&key).unwrap();
    let later = now() + 10 * YEAR;
    check_refused(path, "has expired", || {
        issue(path, &Purpose::Peer, Existing::Refuse, YEAR, later)
    });
    fs::write(&key, original.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    check_refused(path, "encrypted", new);
    fs::write(&key, original.replace("PRIVATE", "EC PRIVATE")).unwrap();
    check_refused(path, "damaged or not supported", new);
    let error = authority::read_key(&key).unwrap_err().to_string();
    assert!(error.contains("PKCS#8"), "{error}");
    fs::write(&key, "").unwrap();
    check_refused(path, "no private key", new);
    let other = with_authority();
    fs::copy(other.path().join("ca-key.pem"), &key).unwrap();
    check_refused(path, "is not the key of", new);
    let leaf = create(&other, &Purpose::Peer).files;
    fs::copy(&leaf.certificate, &certificate).unwrap();
    fs::copy(&leaf.key, &key).unwrap();
    check_refused(path, "not that of a certificate authority", new);
    fs::remove_file(&certificate).unwrap();
    check_refused(path, "quorate tls ca", new);
}

#[test]
fn authority_is_found_among_several() {
    let (directory, other) = (with_authority(), with_authority());
    let [own, older] = [&directory, &other].map(|it| fs::read_to_string(it.path().join("ca.pem")).unwrap());
    fs::write(directory.path().join("ca.pem"), older + &own).unwrap();
    create(&directory, &Purpose::Peer);
}

#[test]
fn key_is_restored_if_its_certificate_cannot_be_replaced() {
    let directory = with_authority();
    let path = directory.path();
    let files = create(&directory, &Purpose::Peer).files;
    fs::remove_file(&files.certificate).unwrap();
    fs::create_dir(&files.certificate).unwrap();
    check_refused(path, "cannot write", || {
        issue(path, &Purpose::Peer, Existing::Replace, YEAR, now())
    });
}

#[test]
fn certificate_with_too_many_names_is_refused() {
    let directory = with_authority();
    let hosts: Vec<_> = (0..200).map(|number| format!("node-{number}")).collect();
    let hosts: Vec<_> = hosts.iter().map(String::as_str).collect();
    check_refused(directory.path(), "at most 200 names", || {
        issue(directory.path(), &server(&hosts), Existing::Refuse, YEAR, now())
    });
}

#[test]
fn renewal_without_names_needs_a_certificate() {
    let directory = with_authority();
    let path = directory.path();
    check_refused(path, "name the hosts", || {
        issue(path, &server(&[]), Existing::Replace, YEAR, now())
    });
    fs::write(path.join("server.pem"), "no certificate").unwrap();
    check_refused(path, "no certificate in PEM format", || {
        issue(path, &server(&[]), Existing::Replace, YEAR, now())
    });
}
