//! Formats, validity and defects of certificate files.

use std::time::Duration;

use quorate_certificates::year;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

use super::*;

/// A certificate with a key on the curve P-521 and a signature with SHA-1.
const UNSUPPORTED: &str = include_str!("unsupported.pem");

fn read(certificate: &[u8], key: &[u8]) -> Result<Identity, String> {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["certificate", "key"].map(|name| directory.path().join(name));
    fs::write(&paths[0], certificate).unwrap();
    fs::write(&paths[1], key).unwrap();
    Identity::read(&paths[0], &paths[1]).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn certificate_and_key_may_be_in_der() {
    let issued = Authority::new("all").peer();
    let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();
    let identity = read(&certificate, key.secret_der()).unwrap();
    server_config(&identity, ClientCertificates::Ignored).unwrap();
    assert_contains(&read(&certificate, &certificate).unwrap_err(), "but no private key");
    assert_contains(&read(&certificate[..99], b"").unwrap_err(), "no complete certificate");
}

#[test]
fn containers_and_encrypted_keys_are_named_with_the_command_that_converts_them() {
    let certificate = Authority::new("all").peer().certificate;
    let traditional = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n\
                       -----END RSA PRIVATE KEY-----\n";
    let binary = b"\x30\x81\xEC\x30\x57\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x05\x0D";
    for key in [traditional.as_bytes(), binary] {
        let error = read(certificate.as_bytes(), key).unwrap_err();
        assert_contains(&error, "is encrypted; decrypt it with `openssl pkey");
    }
    for (contents, advice) in [
        (&b"\x30\x82\x04\x00\x02\x01\x03"[..], "`openssl pkcs12"),
        (b"\x30\x82\x04\x00\x06\x09", "`openssl pkcs7 -inform DER"),
        (b"-----BEGIN PKCS7-----\nAAAA\n-----END PKCS7-----\n", "`openssl pkcs7"),
    ] {
        assert_contains(&read(contents, b"").unwrap_err(), advice);
    }
}

#[test]
fn unsupported_algorithms_are_named() {
    let unreadable = b"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
    let error = read(UNSUPPORTED.as_bytes(), unreadable).unwrap_err();
    assert_contains(&error, "not supported (ECDSA with the curve secp521r1)");
    let key = Authority::new("all").peer().key;
    let defects = read(UNSUPPORTED.as_bytes(), key.as_bytes()).unwrap().defects();
    assert_contains(&defects.join("\n"), "has an unsupported signature");
    assert_eq!(identity(&Authority::new("all").peer()).defects(), [""; 0]);
}

#[tokio::test]
async fn self_signed_certificate_is_named_on_both_sides() {
    let authority = Authority::new("node.example");
    let own = identity(&authority.own());
    assert_contains(&own.defects()[0], "is self-signed");
    let server = server_config(&own, ClientCertificates::Ignored).unwrap();
    let client = client_config(&roots(&authority), None).unwrap();
    let result = handshake(server, client, name("node.example")).await;
    assert_refused(result, "is self-signed or that of an authority", "may be self-signed");
}

#[test]
fn chain_is_valid_only_while_its_intermediate_is() {
    let middle = Authority::new("root").intermediate("middle", 2020..2030);
    let identity = identity(&middle.peer());
    let validity = identity.validity();
    assert_eq!(
        (validity.expires_at(), validity.first_to_expire().1),
        (year(2030), "middle")
    );
    assert_eq!(validity.check(year(2025)), Ok(()));
    let problem = |now: Duration| validity.check(now).unwrap_err().to_string();
    assert_contains(&problem(year(2031)), "\"middle\" expired on Jan  1 00:00:00 2030");
    assert_contains(
        &problem(year(2019)),
        "\"middle\" is not valid before Jan  1 00:00:00 2020",
    );
}

#[test]
fn expired_certificates_that_no_path_needs_do_not_limit_a_chain() {
    let root = Authority::new("root");
    let mut issued = root.intermediate("middle", 2020..2030).peer();
    issued.certificate += &root.intermediate("middle", 2010..2021).pem();
    issued.certificate += &Authority::valid_in("old root", 1960..1971).pem();
    assert_eq!(identity(&issued).validity().expires_at(), year(2030));
}

#[test]
fn only_the_issuer_in_a_file_of_authorities_limits_the_validity() {
    let (old, new) = (
        Authority::valid_in("old", 2020..2030),
        Authority::valid_in("new", 2028..2040),
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), old.pem() + &new.pem()).unwrap();
    let validity = |issuer: &Authority| identity(&issuer.peer()).validity_with(file.path()).unwrap();
    assert_eq!(validity(&old).expires_at(), year(2030));
    assert_eq!(validity(&new).expires_at(), year(2040));
    let of_clients = validity(&Authority::new("servers"));
    assert_eq!(
        (of_clients.expires_at(), of_clients.check(year(2021))),
        (year(2040), Ok(()))
    );
}
