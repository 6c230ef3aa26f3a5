//! A certificate authority whose key is derived from the cluster secret.

use std::time::Duration;

use p256::ecdsa::{DerSignature, SigningKey, signature::Signer as _};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Port, Secret};

/// A certificate is valid from 1970 until this long after it was issued, so that no wrong clock cuts off a member. An
/// earlier expiry would protect nothing: its key exists only beside the key of the authority.
const VALID_FOR: Duration = Duration::from_hours(100 * 365 * 24);

pub(super) struct Authority {
    port: Port,
    parameters: CertificateParams,
    key: Key,
}

/// ring can neither derive a public key nor sign reproducibly (RFC 6979).
struct Key {
    private: SigningKey,
    public: Vec<u8>,
}

// === impl Authority ===

impl Authority {
    pub(super) fn derive(secret: &Secret, port: Port) -> Self {
        let label = match port {
            Port::Client => "client authority",
            Port::Peer => "peer authority",
        };
        // One value in four billion is no key of the curve.
        let mut keys = (0..=u8::MAX).map(|attempt| secret.derive(&format!("{label} {attempt}")));
        let private = keys.find_map(|bytes| SigningKey::from_slice(&bytes).ok());
        let private = private.expect("not all attempts fail");
        let public = private.verifying_key().to_sec1_point(false).as_bytes().to_vec();
        // Some libraries find an issuer by its name alone, so two secrets need different names.
        let name = format!("Quorate {label} {}", hex::encode(&public[1..9]));
        let mut parameters = parameters(&name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        parameters.not_after = date_time_ymd(2200, 1, 1);
        Self {
            port,
            parameters,
            key: Key { private, public },
        }
    }

    pub(super) fn pem(&self) -> String {
        let certificate = self.parameters.self_signed(&self.key);
        certificate.expect("the parameters are constant and valid").pem()
    }

    pub(super) fn issue(
        &self,
        names: Vec<String>,
        now: Duration,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
        let mut parameters = parameters("Quorate member");
        parameters.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = match self.port {
            Port::Client => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Port::Peer => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        parameters.use_authority_key_identifier_extension = true;
        parameters.not_after = parameters.not_before + now + VALID_FOR;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = parameters.signed_by(&key, &Issuer::from_params(&self.parameters, &self.key))?;
        Ok((certificate.into(), key.into()))
    }
}

fn parameters(common_name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.not_before = date_time_ymd(1970, 1, 1);
    parameters
}

// === impl Key ===

impl PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: DerSignature = self.private.sign(message);
        Ok(signature.as_bytes().to_vec())
    }
}
