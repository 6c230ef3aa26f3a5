//! Signs JWTs, as an issuer does.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};

/// A random key for ES256.
#[derive(Debug)]
pub struct JwtKey {
    id: String,
    pair: EcdsaKeyPair,
    pem: String,
}

impl JwtKey {
    /// A new key with this id.
    pub fn new(id: &str) -> Self {
        let generated =
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("the system has random numbers");
        let pair = EcdsaKeyPair::from_pkcs8(&ES256, generated.serialized_der(), &SystemRandom::new());
        Self {
            id: id.to_owned(),
            pair: pair.expect("the key is one of P-256"),
            pem: generated.public_key_pem(),
        }
    }

    /// The public key in PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The public key as a JWK.
    pub fn jwk(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    /// A JWT with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_as(&json!({"alg": "ES256", "kid": self.id}), claims)
    }

    /// The same with any header.
    pub fn sign_as(&self, header: &Value, claims: &Value) -> String {
        let [header, claims] = [header, claims].map(|it| BASE64.encode(it.to_string()));
        let message = format!("{header}.{claims}");
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes());
        format!(
            "{message}.{}",
            BASE64.encode(signature.expect("the system has random numbers"))
        )
    }
}
