//! JWTs as tokens. A member verifies each of them once, by the issuers in its state. See docs/adr/0062-logins.md.

mod claims;
mod keys;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use jsonwebtoken::{Header, TokenData, Validation, dangerous::insecure_decode, errors::ErrorKind};
use parking_lot::Mutex;
use quick_cache::{Weighter, sync::Cache};
use quorate_model::{Claims as _, IssuerName, JWT_LEN_MAX, JwtIdentity, JwtProblem, KeyOrigin, TokenId};
use quorate_state::{Block, Issuers, StoredIssuer};
use ring::digest::{SHA256, digest};

use claims::JsonClaims;
use keys::PublicKey;
pub use keys::check_listed_keys;
pub(crate) use keys::usable_keys;

/// The memory for verified JWTs: enough for 20,000 of Kubernetes. Others are verified again with each request.
const CACHE_LEN_MAX: u64 = 32 << 20;

/// The memory of a verified JWT apart from its text.
const VERDICT_LEN: u64 = 600;

/// How far the clock of an issuer may be ahead.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A JWT that a caller has presented.
pub(crate) struct Jwt {
    text: Arc<str>,
    /// The only issuer that may verify it, if the caller has named one.
    issuer: Option<IssuerName>,
    /// The result of its last verification, with the issuers of that time.
    verdict: Mutex<Option<(Issuers, Result<Verified, JwtProblem>)>>,
}

/// The contents of a JWT with a valid signature.
#[derive(Debug, Clone)]
pub(crate) struct Verified {
    pub(crate) identity: Arc<JwtIdentity>,
    /// Each of them refuses it: its subject at all issuers that have its key.
    pub(crate) blocks: Arc<[Block]>,
    pub(crate) valid_from_ms: u64,
    pub(crate) expires_at_ms: u64,
}

/// The verified JWTs by their texts. Invalid ones are not among them, so that a flood of them evicts none.
pub(crate) struct JwtCache(Cache<Arc<str>, Arc<Jwt>, ByLength>);

#[derive(Clone)]
struct ByLength;

// === impl JwtCache ===

impl JwtCache {
    pub(crate) fn new() -> Self {
        Self(Cache::with_weighter(1 << 10, CACHE_LEN_MAX, ByLength))
    }

    pub(crate) fn get(&self, text: &str, issuers: &Issuers) -> Arc<Jwt> {
        if let Some(known) = self.0.get(text) {
            return known;
        }
        let jwt = Arc::new(Jwt::new(text, None));
        if jwt.verify(issuers).is_ok() {
            self.0.insert(Arc::clone(&jwt.text), Arc::clone(&jwt));
        }
        jwt
    }
}

impl fmt::Debug for JwtCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JwtCache").field(&self.0.len()).finish()
    }
}

impl Weighter<Arc<str>, Arc<Jwt>> for ByLength {
    fn weight(&self, text: &Arc<str>, _: &Arc<Jwt>) -> u64 {
        text.len() as u64 + VERDICT_LEN
    }
}

// === impl Jwt ===

impl Jwt {
    pub(crate) fn new(text: &str, issuer: Option<IssuerName>) -> Self {
        Self {
            // An empty text is malformed too.
            text: if text.len() <= JWT_LEN_MAX { text } else { "" }.into(),
            issuer,
            verdict: Mutex::default(),
        }
    }

    /// Checks everything but the time and the blocked subjects. Cheap unless the issuers have changed.
    pub(crate) fn verify(&self, issuers: &Issuers) -> Result<Verified, JwtProblem> {
        let mut verdict = self.verdict.lock();
        verdict.take_if(|(known, _)| !Arc::ptr_eq(known, issuers));
        let (_, result) = verdict.get_or_insert_with(|| (Arc::clone(issuers), self.verify_by_any(issuers)));
        result.clone()
    }

    /// The issuers whose keys may be outdated, because the JWT has an unknown one.
    pub(crate) fn issuers_to_refresh(&self, issuers: &Issuers) -> Vec<IssuerName> {
        if self.verify(issuers).err() != Some(JwtProblem::UnknownKey) {
            return Vec::new();
        }
        let candidates = self.decode().and_then(|jwt| Self::candidates(&jwt.claims, issuers));
        let candidates = candidates.into_iter().flatten();
        let fetched = candidates.filter(|it| !matches!(it.issuer.key_origin(), KeyOrigin::Listed(_)));
        fetched.map(|it| it.name.clone()).collect()
    }

    fn decode(&self) -> Result<TokenData<JsonClaims>, JwtProblem> {
        insecure_decode(self.text.as_bytes()).map_err(|_| JwtProblem::Malformed)
    }

    /// There may be several: many Kubernetes clusters have the same URL, and differ only by their keys.
    fn candidates<'a>(claims: &JsonClaims, issuers: &'a Issuers) -> Result<Vec<&'a StoredIssuer>, JwtProblem> {
        let url = claims.single("iss");
        let audiences = claims.values("aud");
        let mut found: Vec<&StoredIssuer> = issuers.values().map(Arc::as_ref).collect();

        found.retain(|it| it.issuer.parts().url.is_empty() || Some(&it.issuer.parts().url) == url.as_ref());
        if found.is_empty() {
            return Err(JwtProblem::Issuer);
        }
        found.retain(|it| audiences.contains(&it.issuer.parts().audience));
        if found.is_empty() {
            return Err(JwtProblem::Audience);
        }
        Ok(found)
    }

    fn verify_by_any(&self, issuers: &Issuers) -> Result<Verified, JwtProblem> {
        let TokenData { header, claims } = self.decode()?;
        if !keys::is_supported(header.alg) {
            return Err(JwtProblem::Algorithm);
        }
        let mut problem = JwtProblem::UnknownKey;
        let mut signers = Self::candidates(&claims, issuers)?;
        signers.retain(|stored| {
            let result = self.check_signature(&header, stored);
            problem = result
                .err()
                .filter(|it| *it != JwtProblem::UnknownKey)
                .unwrap_or(problem);
            result.is_ok()
        });
        if !signers.is_empty() {
            problem = JwtProblem::AuthMethod;
        }
        let block_at = |it: &&StoredIssuer| Some(Block::new(it.name.clone(), &it.issuer.subject(&claims).ok()?));
        let blocks = signers.iter().filter_map(block_at).collect();
        for stored in signers
            .iter()
            .filter(|it| self.issuer.as_ref().is_none_or(|name| *name == it.name))
        {
            match contents(stored, &claims, &blocks) {
                Ok(verified) => return Ok(verified),
                Err(other) => problem = other,
            }
        }
        Err(problem)
    }

    fn check_signature(&self, header: &Header, stored: &StoredIssuer) -> Result<(), JwtProblem> {
        let mut validation = Validation::new(header.alg);
        // The audience has selected the issuer, and the clock of the cluster decides with each request.
        validation.validate_aud = false;
        validation.validate_exp = false;
        validation.required_spec_claims.clear();
        let mut problem = JwtProblem::UnknownKey;
        let keys = stored.keys().iter().filter_map(|text| PublicKey::parse(text));
        for key in keys.filter(|key| key.may_have_signed(header)) {
            match jsonwebtoken::decode::<JsonClaims>(self.text.as_bytes(), &key.key, &validation) {
                Ok(_) => return Ok(()),
                Err(error) if *error.kind() != ErrorKind::InvalidSignature => return Err(JwtProblem::Malformed),
                // Without ids, another key may have made the signature.
                Err(_) if key.id.is_some() && header.kid.is_some() => problem = JwtProblem::Signature,
                Err(_) => {}
            }
        }
        Err(problem)
    }
}

/// Hides the text.
impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Jwt(…)")
    }
}

fn contents(stored: &StoredIssuer, claims: &JsonClaims, blocks: &Arc<[Block]>) -> Result<Verified, JwtProblem> {
    let expires_at_ms = claims.time_ms("exp")?.ok_or(JwtProblem::NoExpiry)?;
    let not_before_ms = claims.time_ms("nbf")?.unwrap_or_default();
    let subject = stored.issuer.subject(claims)?;
    // Leases store the id, so its computation must never change.
    let hash = digest(&SHA256, format!("{} {subject}", stored.name).as_bytes());
    let bits = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    let id = TokenId::from_random(u64::from_be_bytes(*bits));
    Ok(Verified {
        identity: Arc::new(stored.issuer.bind((stored.name.clone(), subject, id), claims)?),
        blocks: Arc::clone(blocks),
        valid_from_ms: not_before_ms.saturating_sub(CLOCK_SKEW_MS),
        expires_at_ms,
    })
}
