//! The files and settings of a cluster with TLS on all ports, and with tokens.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use quorate_bench::Error;
use quorate_tls::Roots;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

const CA: &str = "ca.pem";
const CERTIFICATE: &str = "member.pem";
const KEY: &str = "member-key.pem";

/// The administrator's token of Quorate. etcd uses it for passwords, and to sign tokens.
const SECRET: &str = "secret";

/// Writes the secret, and a certificate for both ports of all members.
pub(super) fn write_files(directory: &Path) -> io::Result<()> {
    let mut random = [0; 16];
    fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
    let secret = (SECRET, format!("{:032x}", u128::from_le_bytes(random)));
    for (name, text) in certificates().map_err(io::Error::other)?.into_iter().chain([secret]) {
        let file = fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(directory.join(name));
        file?.write_all(text.as_bytes())?;
    }
    Ok(())
}

/// `quorate tls` cannot issue this certificate: etcd requires the address of a peer in it.
fn certificates() -> Result<[(&'static str, String); 3], rcgen::Error> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (ca, key) = (
        CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?,
        KeyPair::generate()?,
    );
    let mut member = CertificateParams::new(["peer.quorate", "127.0.0.1"].map(str::to_owned))?;
    member.distinguished_name.push(DnType::CommonName, "member");
    member.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok([
        (CA, ca.pem()),
        (CERTIFICATE, member.signed_by(&key, &ca)?.pem()),
        (KEY, key.serialize_pem()),
    ])
}

/// The environment of a member of Quorate.
pub(super) fn quorate_variables(directory: &Path) -> Vec<String> {
    let files = [
        ("TLS_CERT", CERTIFICATE),
        ("TLS_KEY", KEY),
        ("PEER_TLS_CERT", CERTIFICATE),
        ("PEER_TLS_KEY", KEY),
        ("PEER_TLS_CLIENT_CA", CA),
        ("ADMIN_TOKEN", SECRET),
    ];
    let files = files.map(|(name, file)| format!("QUORATE_{name}_FILE={}", directory.join(file).display()));
    [&files[..], &["QUORATE_ENFORCE_ACCESS=true".to_owned()]].concat()
}

/// The environment of a member of etcd. Unlike flags, variables that an older version lacks are ignored.
pub(super) fn etcd_variables(directory: &Path, http_port: u16) -> Vec<String> {
    let files = [
        ("CERT", CERTIFICATE),
        ("KEY", KEY),
        ("PEER_CERT", CERTIFICATE),
        ("PEER_KEY", KEY),
        ("PEER_TRUSTED_CA", CA),
    ];
    let files = files.map(|(name, file)| format!("ETCD_{name}_FILE={}", directory.join(file).display()));
    let secret = directory.join(SECRET);
    let others = [
        "ETCD_PEER_CLIENT_CERT_AUTH=true".to_owned(),
        // Signed tokens survive a restart, and HMAC is the cheapest signature.
        format!(
            "ETCD_AUTH_TOKEN=jwt,sign-method=HS256,ttl=240h,priv-key={}",
            secret.display()
        ),
        "ETCD_BCRYPT_COST=4".to_owned(),
        // On a TLS port that also serves HTTP, etcd passes gRPC through a slower server.
        format!("ETCD_LISTEN_CLIENT_HTTP_URLS=https://127.0.0.1:{http_port}"),
    ];
    [&files[..], &others].concat()
}

pub(super) fn roots(directory: &Path) -> Result<Roots, Error> {
    Roots::read(&directory.join(CA)).map_err(|error| Error::Target(error.to_string()))
}

pub(super) fn admin_token(directory: &Path) -> Result<String, Error> {
    let token = fs::read_to_string(directory.join(SECRET));
    token.map_err(|error| Error::Target(format!("the secret of the cluster cannot be read: {error}")))
}
