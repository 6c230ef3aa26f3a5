//! Certificates with their private keys.

use std::{fmt, path::Path};

use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::ParsedCertificate,
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer as _};

use crate::{
    TlsError, Validity, defects,
    defects::{SUPPORTED_KEYS, unsupported_key},
    files::{file_error, read_certificates, read_key},
    provider,
};

/// A certificate chain with its private key.
pub struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    validity: Validity,
}

// === impl Identity ===

impl Identity {
    /// Reads the certificate, with its intermediates, and the key.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let chain = read_certificates(certificate)?;
        let parsed = parse_all(&chain, certificate)?;
        let validity = chain_validity(&parsed[0], &parsed[1..], certificate);
        let private_key = read_key(key)?;
        let loaded = provider().key_provider.load_private_key(private_key.clone_key());
        if loaded.is_err() {
            let problem = match unsupported_key(&parsed[0], true) {
                Some(kind) => format!("the private key is not supported ({kind}): {SUPPORTED_KEYS}"),
                None => format!("the private key is damaged or not supported: {SUPPORTED_KEYS}"),
            };
            return Err(file_error(key, problem));
        }
        Ok(Self {
            chain,
            key: private_key,
            validity,
        })
    }

    /// A certificate that was issued with the secret in `file`.
    pub(crate) fn issued(
        certificate: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
        file: &Path,
    ) -> Result<Self, TlsError> {
        let chain = vec![certificate];
        let validity = Validity::of(&parse_all(&chain, file)?[0], file);
        Ok(Self { chain, key, validity })
    }

    /// The time in which all certificates of the chain are valid.
    pub fn validity(&self) -> &Validity {
        &self.validity
    }

    /// The time in which the chain and an authority in the file `authorities` are valid.
    ///
    /// If the file has the issuer of the chain, only that counts. Otherwise any authority does: the file keeps an old
    /// authority while a new one replaces it.
    pub fn validity_with(&self, authorities: &Path) -> Result<Validity, TlsError> {
        let encoded = read_certificates(authorities)?;
        let mut roots = parse_all(&encoded, authorities)?;
        let is_issuer = |root: &X509Certificate<'_>| self.parsed().any(|own| own.issuer() == root.subject());
        if roots.iter().any(is_issuer) {
            roots.retain(is_issuer);
        }
        let roots = roots.iter().map(|root| Validity::of(root, authorities));
        let roots = roots.reduce(Validity::or);
        Ok(roots.into_iter().fold(self.validity.clone(), Validity::and))
    }

    /// Why members and the clients of Quorate refuse the chain at any time. Other programs may accept it.
    pub fn defects(&self) -> Vec<String> {
        let described = self.parsed().enumerate().flat_map(|(place, certificate)| {
            let defects = defects(&certificate, place == 0).into_iter();
            defects.map(move |defect| format!("the certificate \"{}\" {defect}", certificate.subject()))
        });
        described.collect()
    }

    /// Whether a client that connects to `host`, a name or an IP address, accepts the names of the certificate.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let Some(Ok(certificate)) = self.chain.first().map(ParsedCertificate::try_from) else {
            return false;
        };
        ServerName::try_from(host).is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
    }

    fn parsed(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        let parsed = self.chain.iter().filter_map(|der| X509Certificate::from_der(der).ok());
        parsed.map(|(_, certificate)| certificate)
    }
}

/// Hides the key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("expires_at", &self.validity.expires_at())
            .finish_non_exhaustive()
    }
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            validity: self.validity.clone(),
        }
    }
}

/// The time in which `leaf` and the certificates above it are valid.
///
/// Of several certificates for one subject, any will do. A certificate above the issuer that had expired before the
/// leaf was issued is a cross-certificate for old clients, which a path does not need (RFC 5280, section 6.1).
fn chain_validity(leaf: &X509Certificate<'_>, others: &[X509Certificate<'_>], file: &Path) -> Validity {
    let is_needed = |other: &&X509Certificate<'_>| {
        other.subject() == leaf.issuer() || other.validity().not_after >= leaf.validity().not_before
    };
    let of_subjects = others.iter().filter(is_needed).filter_map(|needed| {
        let alternatives = others.iter().filter(|other| other.subject() == needed.subject());
        alternatives.map(|other| Validity::of(other, file)).reduce(Validity::or)
    });
    of_subjects.fold(Validity::of(leaf, file), Validity::and)
}

fn parse_all<'a>(encoded: &'a [CertificateDer<'_>], file: &Path) -> Result<Vec<X509Certificate<'a>>, TlsError> {
    let parsed = encoded.iter().map(|der| match X509Certificate::from_der(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(error) => Err(file_error(file, format!("the certificate is malformed: {error}"))),
    });
    parsed.collect()
}

/// The subject of a certificate for display: its common name, or else its first alternative name.
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let common_name = parsed.subject().iter_common_name().next();
    if let Some(name) = common_name.and_then(|name| name.as_str().ok()) {
        return Some(name.to_owned());
    }
    let names = parsed.subject_alternative_name().ok().flatten()?;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) | GeneralName::RFC822Name(name) => Some((*name).to_owned()),
        _ => None,
    })
}
