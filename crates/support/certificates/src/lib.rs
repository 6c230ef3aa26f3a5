//! Certificates for the tests of TLS. They are created at run time, so that none expires.
//!
//! An [`Authority`] issues certificates for servers, for peers and for clients. Some are expired or have a wrong name.
//!
//! All functions panic, and so fail the test, when a certificate or a file cannot be created.

#![expect(clippy::missing_panics_doc, reason = "documented for the whole crate")]

mod jwt;

pub use jwt::JwtKey;

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};

/// The name for which the certificates of peers are valid.
const PEER_NAME: &str = "peer.quorate";

/// A certificate authority.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The certificates that follow each issued certificate, in PEM. Empty for a root.
    intermediates: String,
}

/// A certificate with its private key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// The files of a certificate.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The validity of a certificate.
#[derive(Clone, Copy)]
enum Validity {
    Current,
    Expired,
}

// === impl Authority ===

impl Authority {
    /// Creates an authority with this name.
    pub fn new(name: &str) -> Self {
        Self::valid_in(name, 1_975..4_096)
    }

    /// Creates an authority that is valid only in these years.
    pub fn valid_in(name: &str, years: Range<i32>) -> Self {
        let key = KeyPair::generate().expect("a key can be generated");
        let issuer = CertifiedIssuer::self_signed(authority_params(name, years), key);
        Self {
            issuer: issuer.expect("the parameters are valid"),
            intermediates: String::new(),
        }
    }

    /// Creates an intermediate authority that is valid only in these years.
    #[must_use]
    pub fn intermediate(&self, name: &str, years: Range<i32>) -> Self {
        let key = KeyPair::generate().expect("a key can be generated");
        let issuer = CertifiedIssuer::signed_by(authority_params(name, years), key, &self.issuer);
        let issuer = issuer.expect("the parameters are valid");
        Self {
            intermediates: issuer.pem() + &self.intermediates,
            issuer,
        }
    }

    /// The certificate and the key of the authority itself.
    pub fn own(&self) -> Issued {
        Issued {
            certificate: self.pem(),
            key: self.issuer.key().serialize_pem(),
        }
    }

    /// The certificate of the authority, in PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Writes the certificate of the authority to `directory`, and returns the path.
    pub fn write(&self, directory: &Path) -> PathBuf {
        let path = directory.join("ca.crt");
        fs::write(&path, self.pem()).expect("the directory is writable");
        path
    }

    /// A certificate for a server with these host names or IP addresses.
    pub fn server(&self, names: &[&str]) -> Issued {
        self.issue(
            names[0],
            names,
            &[ExtendedKeyUsagePurpose::ServerAuth],
            Validity::Current,
        )
    }

    /// A certificate for the peer port of a member.
    pub fn peer(&self) -> Issued {
        self.peer_named(PEER_NAME, Validity::Current)
    }

    /// Like [`Authority::peer`], but expired.
    pub fn expired_peer(&self) -> Issued {
        self.peer_named(PEER_NAME, Validity::Expired)
    }

    /// Like [`Authority::peer`], but with another name.
    pub fn wrong_peer(&self) -> Issued {
        self.peer_named("other.example", Validity::Current)
    }

    /// A certificate for a client.
    pub fn client(&self, name: &str) -> Issued {
        self.issue(name, &[], &[ExtendedKeyUsagePurpose::ClientAuth], Validity::Current)
    }

    /// Like [`Authority::server`], but expired.
    pub fn expired_server(&self, names: &[&str]) -> Issued {
        self.issue(
            names[0],
            names,
            &[ExtendedKeyUsagePurpose::ServerAuth],
            Validity::Expired,
        )
    }

    /// Like [`Authority::client`], but expired.
    pub fn expired_client(&self, name: &str) -> Issued {
        self.issue(name, &[], &[ExtendedKeyUsagePurpose::ClientAuth], Validity::Expired)
    }

    /// Members use one certificate on both sides of a connection.
    fn peer_named(&self, name: &str, validity: Validity) -> Issued {
        let purposes = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(name, &[name], &purposes, validity)
    }

    fn issue(&self, name: &str, names: &[&str], purposes: &[ExtendedKeyUsagePurpose], validity: Validity) -> Issued {
        let mut params = params(name, names);
        params.extended_key_usages = purposes.to_vec();
        // Python requires it.
        params.use_authority_key_identifier_extension = true;
        if let Validity::Expired = validity {
            params.not_after = date_time_ymd(2_000, 1, 1);
        }
        let key = KeyPair::generate().expect("a key can be generated");
        let certificate = params.signed_by(&key, &self.issuer).expect("the parameters are valid");
        Issued {
            certificate: certificate.pem() + &self.intermediates,
            key: key.serialize_pem(),
        }
    }
}

/// The start of a year, since the Unix epoch.
pub fn year(year: i32) -> Duration {
    Duration::from_secs(date_time_ymd(year, 1, 1).unix_timestamp().unsigned_abs())
}

fn authority_params(name: &str, years: Range<i32>) -> CertificateParams {
    let mut params = params(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    (params.not_before, params.not_after) = (date_time_ymd(years.start, 1, 1), date_time_ymd(years.end, 1, 1));
    params
}

fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).expect("the names are valid");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

// === impl Issued ===

impl Issued {
    /// Writes `name.crt` and `name.key` to `directory`, and returns the paths.
    pub fn write(&self, directory: &Path, name: &str) -> CertificateFiles {
        let write = |extension: &str, text: &str| {
            let path = directory.join(format!("{name}.{extension}"));
            fs::write(&path, text).expect("the directory is writable");
            path
        };
        CertificateFiles {
            certificate: write("crt", &self.certificate),
            key: write("key", &self.key),
        }
    }
}
