//! Properties of a certificate for which members and clients refuse it at any time.

use x509_parser::{
    certificate::X509Certificate,
    objects::{oid_registry, oid2sn},
    oid_registry::{
        OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_PKCS1_RSASSAPSS, OID_PKCS1_SHA256WITHRSA,
        OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384,
        OID_SIG_ED25519, Oid,
    },
    public_key::PublicKey,
    x509::X509Version,
};

/// The keys that ring can sign with.
pub(crate) const SUPPORTED_KEYS: &str = "use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";

/// The signatures that ring can verify.
pub(crate) const SUPPORTED_SIGNATURES: &str =
    "sign with SHA-256 or SHA-384, and a key of ECDSA with P-256 or P-384, Ed25519, or RSA with at least 2048 bits";

/// Why a self-signed certificate, as `openssl req -x509` creates it, fails even if the other side trusts it.
pub(crate) const AUTHORITY_AS_ENDPOINT: &str = "is self-signed or that of an authority (CA:TRUE), and so cannot identify a \
     server or a client: issue a certificate with `quorate tls issue`, or create it with CA:FALSE";

/// Why a certificate of `openssl x509 -req` without extensions fails.
pub(crate) const OLD_VERSION: &str =
    "has version 1 of X.509: issue it again with a subjectAltName, which sets version 3";

const SIGNATURES: [Oid<'static>; 7] = [
    OID_SIG_ECDSA_WITH_SHA256,
    OID_SIG_ECDSA_WITH_SHA384,
    OID_SIG_ED25519,
    OID_PKCS1_SHA256WITHRSA,
    OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA,
    OID_PKCS1_RSASSAPSS,
];

/// The defects of a certificate, each as the rest of a sentence that begins with "the certificate". `is_endpoint` tells
/// whether it identifies a server or a client, and not an authority.
pub fn defects(certificate: &X509Certificate<'_>, is_endpoint: bool) -> Vec<String> {
    let mut defects = Vec::new();
    if let Some(key) = unsupported_key(certificate, is_endpoint) {
        defects.push(format!("has an unsupported key ({key}): {SUPPORTED_KEYS}"));
    }
    // The signature of a root is never verified.
    let is_root = !is_endpoint && certificate.subject() == certificate.issuer();
    let signature = &certificate.signature_algorithm.algorithm;
    if !is_root && !SIGNATURES.contains(signature) {
        let signature = name(signature);
        defects.push(format!(
            "has an unsupported signature ({signature}): {SUPPORTED_SIGNATURES}"
        ));
    }
    if !is_root && certificate.version() != X509Version::V3 {
        defects.push(OLD_VERSION.to_owned());
    }
    if is_endpoint && certificate.is_ca() {
        defects.push(AUTHORITY_AS_ENDPOINT.to_owned());
    }
    defects
}

/// The kind of the certificate's key, if that is not supported.
pub(crate) fn unsupported_key(certificate: &X509Certificate<'_>, is_endpoint: bool) -> Option<String> {
    let key = certificate.public_key();
    let algorithm = &key.algorithm.algorithm;
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        // ring verifies signatures of longer keys than it signs with.
        let bits_max = if is_endpoint { 4_096 } else { 8_192 };
        let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
        return (!(2_048..=bits_max).contains(&bits)).then(|| format!("RSA with {bits} bits"));
    }
    if *algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY {
        return match key.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok()) {
            Some(curve) if curve == OID_EC_P256 || curve == OID_NIST_EC_P384 => None,
            Some(curve) => Some(format!("ECDSA with the curve {}", name(&curve))),
            None => Some("ECDSA with explicit parameters".to_owned()),
        };
    }
    (*algorithm != OID_SIG_ED25519).then(|| name(algorithm))
}

fn name(oid: &Oid<'_>) -> String {
    oid2sn(oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned)
}
