//! Handshakes with members, their errors, and changed files.

use std::{fs, time::Duration};

use http::uri::Scheme;
use tempfile::TempDir;

use super::*;
use crate::{
    Client,
    testing::{MockMembers, TestAuthority},
};

const HOST: &str = "127.0.0.1";

fn client(address: &MemberAddress, tls: Option<TlsOptions>) -> Client {
    let mut builder = Client::builder().endpoints([address.clone()]).discover(false);
    if let Some(options) = tls {
        builder = builder.tls(options);
    }
    builder.deadline(Duration::from_secs(10)).build().unwrap()
}

async fn connection_error(address: &MemberAddress, tls: Option<TlsOptions>) -> String {
    client(address, tls).status().await.unwrap_err().to_string()
}

#[tokio::test]
async fn member_needs_a_valid_certificate_for_its_address() {
    let (authority, other) = (TestAuthority::new("first"), TestAuthority::new("second"));
    let trusting = || TlsOptions::default().ca_file(authority.file());
    let mut members = MockMembers::default();
    let (address, member, server) = members.start_tls(authority.server(&authority.issue(HOST)));
    client(&address, Some(trusting())).status().await.unwrap();
    assert_eq!(*member.schemes.lock(), [Some(Scheme::HTTPS)]);

    let unknown = connection_error(&address, Some(TlsOptions::default().ca_file(other.file()))).await;
    assert!(unknown.contains("unknown certificate authority"), "{unknown}");
    let wrong_name = connection_error(&address, Some(trusting().server_name("db.example"))).await;
    assert!(wrong_name.contains("not valid for"), "{wrong_name}");
    server.send_replace(authority.server(&authority.issue_expired(HOST)));
    let expired = connection_error(&address, Some(trusting())).await;
    assert!(expired.contains("has expired"), "{expired}");
    server.send_replace(authority.server(&authority.issue("db.example")));
    let named = client(&address, Some(trusting().server_name("db.example")));
    named.status().await.unwrap();
}

#[tokio::test]
async fn error_explains_that_only_one_side_uses_tls() {
    let authority = TestAuthority::new("first");
    let mut members = MockMembers::default();
    let (plain, _) = members.start(&[]);
    let error = connection_error(&plain, Some(TlsOptions::default().ca_file(authority.file()))).await;
    assert!(error.contains("does not use TLS"), "{error}");
    let (encrypted, ..) = members.start_tls(authority.server(&authority.issue(HOST)));
    let error = connection_error(&encrypted, None).await;
    assert!(error.contains("connect with TLS"), "{error}");
}

#[tokio::test]
async fn refused_client_certificate_is_named_in_the_error() {
    let (authority, other) = (TestAuthority::new("first"), TestAuthority::new("second"));
    let mut members = MockMembers::default();
    let (address, ..) = members.start_tls(authority.server(&authority.issue(HOST)));
    let with_certificate_of = |issuer: &TestAuthority| {
        let files = issuer.issue("pod-1");
        TlsOptions::default()
            .ca_file(authority.file())
            .client_certificate(files.certificate, files.key)
    };
    let accepted = client(&address, Some(with_certificate_of(&authority)));
    accepted.status().await.unwrap();
    let error = connection_error(&address, Some(with_certificate_of(&other))).await;
    assert!(error.contains("this side's certificate"), "{error}");
}

#[tokio::test]
async fn changed_files_apply_to_new_connections_unless_they_are_unusable() {
    let (old, new) = (TestAuthority::new("first"), TestAuthority::new("second"));
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("ca.crt");
    fs::write(&file, old.pem()).unwrap();
    let mut members = MockMembers::default();
    let (address, _, server) = members.start_tls(old.server(&old.issue(HOST)));
    let connector = TlsConnector::new(Arc::new(crate::TcpConnector), TlsOptions::default().ca_file(&file)).unwrap();
    let connect = || async { connector.connect(&address).await.map(drop) };
    // The second connection may resume the session of the first one.
    connect().await.unwrap();
    connect().await.unwrap();

    fs::write(&file, "nothing useful").unwrap();
    connect().await.unwrap();
    fs::remove_file(&file).unwrap();
    connect().await.unwrap();
    fs::write(&file, new.pem()).unwrap();
    connect().await.unwrap_err();
    server.send_replace(new.server(&new.issue(HOST)));
    connect().await.unwrap();
    connect().await.unwrap();
}

#[test]
fn invalid_options_are_rejected_when_the_client_is_built() {
    let authority = TestAuthority::new("first");
    let (one, another) = (authority.issue("a"), authority.issue("b"));
    let trusting = || TlsOptions::default().ca_file(authority.file());
    for (options, problem) in [
        (
            TlsOptions::default().ca_file("/nonexistent/ca.crt"),
            "/nonexistent/ca.crt",
        ),
        (TlsOptions::default().ca_file(&one.key), "no certificate"),
        (
            trusting().client_certificate(&one.certificate, &another.key),
            "cannot configure TLS",
        ),
        (trusting().server_name("a b"), "\"a b\""),
    ] {
        let builder = Client::builder()
            .endpoints(["127.0.0.1:1".parse().unwrap()])
            .tls(options);
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
    let secure = Arc::new(crate::testing::FakeTlsConnector);
    assert!(TlsConnector::new(secure, trusting()).is_err());
}

#[test]
fn expired_client_certificate_does_not_replace_a_valid_one() {
    let (authority, directory) = (quorate_certificates::Authority::new("first"), TempDir::new().unwrap());
    let files = authority.client("pod-1").write(directory.path(), "client");
    let options = TlsOptions::default()
        .ca_file(authority.write(directory.path()))
        .client_certificate(files.certificate, files.key);
    let connector = TlsConnector::new(Arc::new(crate::TcpConnector), options).unwrap();
    let first = connector.loaded();
    authority.expired_client("pod-1").write(directory.path(), "client");
    assert!(Arc::ptr_eq(&first, &connector.loaded()));
    authority.client("pod-1").write(directory.path(), "client");
    assert!(!Arc::ptr_eq(&first, &connector.loaded()));
}
