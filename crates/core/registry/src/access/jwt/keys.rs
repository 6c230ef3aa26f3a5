//! The public keys of issuers. ring checks the signatures, as it does those of TLS.

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    jwk::{CommonParameters, Jwk, KeyAlgorithm, PublicKeyUse},
    signature::{self, Verifier},
};
use quorate_model::{InvalidValue, Issuer, KEYS_PER_ISSUER_MAX};
use ring::signature::{
    self as algorithms, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

/// The longest JWK: one of RSA with 8,192 bits. All keys of an issuer have to fit into a log entry.
const JWK_LEN_MAX: usize = 1_800;

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| {
        Ok(Box::new(RingVerifier {
            algorithm: *algorithm,
            key: key.clone(),
        }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

pub(super) struct PublicKey {
    pub(super) key: DecodingKey,
    pub(super) id: Option<String>,
    algorithm: Option<KeyAlgorithm>,
}

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

/// Shared secrets are not supported: a secret that verifies JWTs can also sign them.
pub(super) fn is_supported(algorithm: Algorithm) -> bool {
    algorithm.family() != AlgorithmFamily::Hmac
}

/// Fails unless each key that an issuer lists can verify signatures.
pub fn check_listed_keys(issuer: &Issuer) -> Result<(), InvalidValue> {
    let Some(index) = issuer.parts().keys.iter().position(|key| !is_usable_key(key)) else {
        return Ok(());
    };
    let problem = format!("key {} is no public key for signatures, in PEM or as a JWK", index + 1);
    Err(InvalidValue::new("issuer", problem))
}

fn is_usable_key(text: &str) -> bool {
    PublicKey::parse(text).is_some()
}

/// The keys for signatures in a key set, sorted, and without the fields that no check needs.
pub(crate) fn usable_keys(key_set: &str) -> Result<Vec<String>, String> {
    let set: Value = serde_json::from_str(key_set).map_err(|error| format!("the key set is no JSON: {error}"))?;
    let jwks = set["keys"].as_array().into_iter().flatten();
    let jwks = jwks.filter_map(|jwk| serde_json::from_value::<Jwk>(jwk.clone()).ok());
    let texts = jwks.filter_map(|mut jwk| {
        jwk.common = CommonParameters {
            public_key_use: jwk.common.public_key_use,
            key_algorithm: jwk.common.key_algorithm,
            key_id: jwk.common.key_id,
            ..CommonParameters::default()
        };
        serde_json::to_string(&jwk).ok()
    });
    let mut keys: Vec<String> = texts
        .filter(|it| it.len() <= JWK_LEN_MAX && is_usable_key(it))
        .collect();
    keys.sort();
    match keys.len() {
        1..=KEYS_PER_ISSUER_MAX => Ok(keys),
        count => Err(format!(
            "the key set has {count} usable keys, and needs 1 to {KEYS_PER_ISSUER_MAX}"
        )),
    }
}

// === impl PublicKey ===

impl PublicKey {
    pub(super) fn parse(text: &str) -> Option<Self> {
        // Every use of the library needs a key. The call fails only if it was made before.
        let _ = RING.install_default();
        if text.contains("PUBLIC KEY-----") {
            let parsers = [
                DecodingKey::from_rsa_pem,
                DecodingKey::from_ec_pem,
                DecodingKey::from_ed_pem,
            ];
            let key = parsers.iter().find_map(|parse| parse(text.as_bytes()).ok())?;
            return Some(Self {
                key,
                id: None,
                algorithm: None,
            });
        }
        let jwk: Jwk = serde_json::from_str(text).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let signs = (jwk.common.public_key_use).is_none_or(|it| it == PublicKeyUse::Signature);
        (signs && key.family() != AlgorithmFamily::Hmac).then_some(Self {
            key,
            id: jwk.common.key_id,
            algorithm: jwk.common.key_algorithm,
        })
    }

    pub(super) fn may_have_signed(&self, header: &Header) -> bool {
        let has_other_id = self.id.is_some() && header.kid.is_some() && self.id != header.kid;
        !has_other_id
            && self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|own| own == header.alg.into())
    }
}

// === impl RingVerifier ===

impl RingVerifier {
    fn rsa_parameters(&self) -> Option<&'static RsaParameters> {
        let all = [
            (Algorithm::RS256, &algorithms::RSA_PKCS1_2048_8192_SHA256),
            (Algorithm::RS384, &algorithms::RSA_PKCS1_2048_8192_SHA384),
            (Algorithm::RS512, &algorithms::RSA_PKCS1_2048_8192_SHA512),
            (Algorithm::PS256, &algorithms::RSA_PSS_2048_8192_SHA256),
            (Algorithm::PS384, &algorithms::RSA_PSS_2048_8192_SHA384),
            (Algorithm::PS512, &algorithms::RSA_PSS_2048_8192_SHA512),
        ];
        Some(all.into_iter().find(|(it, _)| *it == self.algorithm)?.1)
    }

    fn check(&self, message: &[u8], signature: &[u8]) -> Option<()> {
        let bytes = match self.key.kind() {
            DecodingKeyKind::SecretOrDer(bytes) => bytes,
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let key = RsaPublicKeyComponents { n, e };
                return key.verify(self.rsa_parameters()?, message, signature).ok();
            }
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "the library may add algorithms")]
        let algorithm: &'static dyn VerificationAlgorithm = match self.algorithm {
            Algorithm::ES256 => &algorithms::ECDSA_P256_SHA256_FIXED,
            Algorithm::ES384 => &algorithms::ECDSA_P384_SHA384_FIXED,
            Algorithm::EdDSA => &algorithms::ED25519,
            _ => self.rsa_parameters()?,
        };
        UnparsedPublicKey::new(algorithm, bytes).verify(message, signature).ok()
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        self.check(message, signature).ok_or_else(signature::Error::new)
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
