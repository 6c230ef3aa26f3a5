//! The certificate authority of a cluster.

use std::{fs, path::Path, time::Duration};

use quorate_files::read_text;
use quorate_tls::Identity;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use x509_parser::{certificate::X509Certificate, pem::Pem, time::ASN1Time};

use super::{
    CertificateFiles, Existing, NewCertificate,
    certificate::{parse, read_der},
};
use crate::failure::Failure;

/// The file name of the authority, without its extension.
const FILE_NAME: &str = "ca";

/// How long before its creation a certificate becomes valid, because clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// A certificate authority with its key.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The encoded name of the authority.
    name: Vec<u8>,
    expires_at: Duration,
}

/// The files of the authority in `directory`.
pub(crate) fn authority_files(directory: &Path) -> CertificateFiles {
    CertificateFiles::new(directory, FILE_NAME)
}

/// Creates a certificate authority in `directory`, which is created if it is missing.
pub(crate) fn create_authority(
    directory: &Path,
    valid_for: Duration,
    now: Duration,
) -> Result<NewCertificate, Failure> {
    let files = authority_files(directory);
    if let Some(path) = files.first_existing() {
        let advice = "use it, or create another authority in another directory with --dir";
        return Err(Failure::Failed(format!("{} already exists; {advice}", path.display())));
    }
    let key = generate_key()?;
    let mut parameters = CertificateParams::default();
    let id = parameters.key_identifier(&key);
    // Distinguishes the authorities in a file while one replaces another.
    let id = id.iter().take(4).fold(0, |id: u32, byte| id << 8 | u32::from(*byte));
    parameters.distinguished_name = common_name(&format!("Quorate CA {id:08x}"));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let expires_at = now.saturating_add(valid_for);
    set_validity(&mut parameters, now, expires_at)?;
    let certificate = parameters.self_signed(&key).map_err(creation_failure)?;
    fs::create_dir_all(directory).map_err(|error| Failure::unwritable(directory, &error))?;
    files.write(&certificate.pem(), &key.serialize_pem(), Existing::Refuse)?;
    Ok(NewCertificate {
        files,
        names: Vec::new(),
        expires_at,
    })
}

/// A new key for a certificate. The serial number of the certificate is a hash of its public key, and so it is random
/// as well.
pub(super) fn generate_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(creation_failure)
}

/// A subject that consists of a common name.
pub(super) fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

#[expect(clippy::needless_pass_by_value, reason = "passed to map_err")]
pub(super) fn creation_failure(error: rcgen::Error) -> Failure {
    Failure::Failed(format!("cannot create the certificate: {error}"))
}

fn set_validity(parameters: &mut CertificateParams, now: Duration, expires_at: Duration) -> Result<(), Failure> {
    let date = |at: Duration| {
        let seconds = i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
        let time = ASN1Time::from_timestamp(seconds).map(|time| time.to_datetime());
        time.map_err(|_| {
            Failure::Failed("the certificate would expire after the year 9999: check the clock".to_owned())
        })
    };
    parameters.not_before = date(now.saturating_sub(CLOCK_TOLERANCE))?;
    parameters.not_after = date(expires_at)?;
    Ok(())
}

// === impl Authority ===

impl Authority {
    /// Reads the authority in `directory`.
    pub(super) fn open(directory: &Path, now: Duration) -> Result<Self, Failure> {
        let files = authority_files(directory);
        for path in [&files.certificate, &files.key] {
            if !path.exists() {
                let advice = "create an authority with `quorate tls ca`, or name its directory with --dir";
                return Err(Failure::Failed(format!("{} does not exist; {advice}", path.display())));
            }
        }
        // Has errors with advice for encrypted keys and other contents.
        Identity::read(&files.certificate, &files.key).map_err(|error| Failure::Failed(error.to_string()))?;
        let key = read_key(&files.key)?;
        // The file may contain several authorities, while one replaces another.
        let certificates = read_der(&files.certificate)?;
        for der in &certificates {
            let certificate = parse(&files.certificate, der)?;
            if certificate.public_key().subject_public_key.data == key.public_key_raw() {
                return Self::new(&files.certificate, &certificate, key, now);
            }
        }
        Err(Failure::Failed(format!(
            "{} is not the key of {}: restore the file that was created with it",
            files.key.display(),
            files.certificate.display()
        )))
    }

    fn new(path: &Path, certificate: &X509Certificate<'_>, key: KeyPair, now: Duration) -> Result<Self, Failure> {
        let refused = |problem: &str| Err(Failure::Failed(format!("{}: {problem}", path.display())));
        let usage = certificate.key_usage().ok().flatten();
        if !certificate.is_ca() || usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return refused("the certificate is not that of a certificate authority; create one with `quorate tls ca`");
        }
        let expires_at = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or_default();
        let expires_at = Duration::from_secs(expires_at);
        if expires_at <= now {
            return refused("the certificate authority has expired; create another one in another directory");
        }
        let issuer = Issuer::from_ca_cert_der(&certificate.as_raw().into(), key).map_err(creation_failure)?;
        Ok(Self {
            issuer,
            name: certificate.subject().as_raw().to_vec(),
            expires_at,
        })
    }

    /// Signs a certificate for the holder of `key`. It expires with the authority at the latest. Returns it as PEM,
    /// with the time at which it expires.
    pub(super) fn sign(
        &self,
        mut parameters: CertificateParams,
        key: &KeyPair,
        valid_for: Duration,
        now: Duration,
    ) -> Result<(String, Duration), Failure> {
        let expires_at = now.saturating_add(valid_for).min(self.expires_at);
        set_validity(&mut parameters, now, expires_at)?;
        parameters.use_authority_key_identifier_extension = true;
        let certificate = parameters.signed_by(key, &self.issuer).map_err(creation_failure)?;
        // The library represents a name as a map, so that it loses repeated attributes of an authority made elsewhere.
        let has_issuer = x509_parser::parse_x509_certificate(certificate.der())
            .is_ok_and(|(_, parsed)| parsed.issuer().as_raw() == self.name);
        if !has_issuer {
            let problem = "the name of the certificate authority has repeated attributes, which are not supported";
            return Err(Failure::Failed(problem.to_owned()));
        }
        Ok((certificate.pem(), expires_at))
    }
}

/// Reads a private key that can sign certificates.
pub(super) fn read_key(path: &Path) -> Result<KeyPair, Failure> {
    let text = read_text(path).map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
    let mut sections = Pem::iter_from_buffer(text.as_bytes()).filter_map(Result::ok);
    let key = sections.find(|section| section.label == "PRIVATE KEY");
    let key = key.and_then(|section| KeyPair::try_from(section.contents).ok());
    key.ok_or_else(|| {
        let advice = "convert it with `openssl pkcs8 -topk8 -nocrypt`";
        Failure::Failed(format!(
            "{}: the private key is not an RSA, ECDSA or Ed25519 key in PKCS#8 format; {advice}",
            path.display()
        ))
    })
}
