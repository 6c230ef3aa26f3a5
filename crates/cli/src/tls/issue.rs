//! Certificates for members and clients.

use std::{path::Path, time::Duration};

use quorate_tls::PEER_NAME;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};

use super::{
    CertificateFiles, ClientName, Existing, HostName, NewCertificate,
    authority::{Authority, common_name, creation_failure, generate_key},
    read_certificates,
};
use crate::failure::Failure;

/// The names for which the certificate of each client listener is valid, so that commands on the same machine work.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The maximum number of names in a certificate. Every handshake transfers them, in a message of at most 64 KiB.
const NAMES_MAX: usize = 200;

/// The purpose of a certificate, which determines its names and its files.
#[derive(Debug, Clone)]
pub(crate) enum Purpose {
    /// Connections between members, for both sides.
    Peer,
    /// The client listeners of members with these names, and with those of the existing certificate.
    Server(Vec<HostName>),
    /// A client that authenticates itself.
    Client(ClientName),
}

/// Issues a certificate by the authority in `directory`, and writes it there.
pub(crate) fn issue(
    directory: &Path,
    purpose: &Purpose,
    existing: Existing,
    valid_for: Duration,
    now: Duration,
) -> Result<NewCertificate, Failure> {
    let files = purpose.files(directory);
    if existing == Existing::Refuse
        && let Some(path) = files.first_existing()
    {
        let problem = format!("{} already exists; use --renew to replace it", path.display());
        return Err(Failure::Failed(problem));
    }
    let authority = Authority::open(directory, now)?;
    let names = purpose.names(&files)?;
    let mut parameters = CertificateParams::new(names.clone()).map_err(creation_failure)?;
    parameters.distinguished_name = common_name(purpose.common_name());
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = purpose.usages();
    let key = generate_key()?;
    let (certificate, expires_at) = authority.sign(parameters, &key, valid_for, now)?;
    files.write(&certificate, &key.serialize_pem(), existing)?;
    Ok(NewCertificate {
        files,
        names,
        expires_at,
    })
}

// === impl Purpose ===

impl Purpose {
    /// The files of the certificate in `directory`.
    pub(crate) fn files(&self, directory: &Path) -> CertificateFiles {
        match self {
            Self::Peer => CertificateFiles::new(directory, "peer"),
            Self::Server(_) => CertificateFiles::new(directory, "server"),
            Self::Client(name) => CertificateFiles::new(directory, &format!("client-{}", name.as_str())),
        }
    }

    fn common_name(&self) -> &str {
        match self {
            Self::Peer => PEER_NAME,
            Self::Server(_) => "quorate server",
            Self::Client(name) => name.as_str(),
        }
    }

    fn usages(&self) -> Vec<ExtendedKeyUsagePurpose> {
        match self {
            Self::Peer => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Self::Server(_) => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Self::Client(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        }
    }

    /// The names for which the certificate is valid, each once.
    fn names(&self, files: &CertificateFiles) -> Result<Vec<String>, Failure> {
        let given = match self {
            Self::Peer => return Ok(vec![PEER_NAME.to_owned()]),
            Self::Client(_) => return Ok(Vec::new()),
            Self::Server(hosts) if !hosts.is_empty() && !files.certificate.exists() => hosts.clone(),
            Self::Server(hosts) => [existing_names(&files.certificate)?, hosts.clone()].concat(),
        };
        let mut names: Vec<String> = Vec::new();
        let given = given.iter().map(ToString::to_string);
        for name in given.chain(LOCAL_NAMES.map(str::to_owned)) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        if names.len() > NAMES_MAX {
            let advice = "use names such as *.example.com, or several certificates";
            return Err(Failure::Failed(format!(
                "a certificate has at most {NAMES_MAX} names; {advice}"
            )));
        }
        Ok(names)
    }
}

fn existing_names(path: &Path) -> Result<Vec<HostName>, Failure> {
    if !path.exists() {
        let advice = "name the hosts of all members";
        return Err(Failure::Failed(format!("{} does not exist; {advice}", path.display())));
    }
    let certificates = read_certificates(path)?;
    let names = certificates
        .first()
        .into_iter()
        .flat_map(|certificate| &certificate.names);
    let names: Result<_, _> = names.map(|name| name.parse()).collect();
    names.map_err(|problem: String| Failure::Failed(format!("{}: {problem}", path.display())))
}
