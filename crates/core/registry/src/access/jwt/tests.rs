//! The verification of JWTs.

use std::collections::BTreeMap;

use quorate_certificates::JwtKey;
use quorate_model::Revision;
use serde_json::{Value, json};

use super::*;

const URL: &str = "https://login.example.com";

fn issuer(name: &str, keys: &[String]) -> (IssuerName, Arc<StoredIssuer>) {
    let bindings = json!([{"rules": ["register ${kubernetes.io/namespace}/web"]}]);
    let stored = StoredIssuer {
        name: name.parse().unwrap(),
        issuer: serde_json::from_value(json!({"url": URL, "audience": "quorate", "bindings": bindings})).unwrap(),
        set_at: Revision::ZERO,
        fetched_keys: keys.to_vec(),
        problem: String::new(),
    };
    (stored.name.clone(), Arc::new(stored))
}

fn trusting(key: &JwtKey) -> Issuers {
    Arc::new(BTreeMap::from([issuer("a", &[key.jwk().to_string()])]))
}

fn claims() -> Value {
    json!({"iss": URL, "aud": ["other", "quorate"], "sub": "web", "exp": 2000.5, "nbf": 1000,
           "kubernetes.io": {"namespace": "shop"}})
}

fn problem(text: &str, issuers: &Issuers) -> Option<JwtProblem> {
    Jwt::new(text, None).verify(issuers).err()
}

#[test]
fn valid_jwt_has_its_times_and_the_rules_of_its_claims() {
    let key = JwtKey::new("1");
    for text in [key.jwk().to_string(), key.pem().to_owned()] {
        let issuers = Arc::new(BTreeMap::from([issuer("a", &[text])]));
        let verified = Jwt::new(&key.sign(&claims()), None).verify(&issuers).unwrap();
        assert_eq!((verified.valid_from_ms, verified.expires_at_ms), (940_000, 2_000_500));
        let identity = verified.identity;
        assert_eq!(identity.own_role().unwrap().rules()[0].to_string(), "register shop/web");
        // Stored leases depend on this value.
        assert_eq!(identity.id().to_string(), "41fa0c59e905");
    }
}

#[test]
fn wrong_claims_are_refused() {
    let key = JwtKey::new("1");
    for (claim, value, expected) in [
        ("iss", json!("https://login.example.com/"), JwtProblem::Issuer),
        ("iss", Value::Null, JwtProblem::Issuer),
        ("aud", json!("other"), JwtProblem::Audience),
        ("aud", Value::Null, JwtProblem::Audience),
        ("exp", Value::Null, JwtProblem::NoExpiry),
        ("exp", json!("2000"), JwtProblem::Malformed),
        ("sub", Value::Null, JwtProblem::NoSubject),
        ("sub", json!("a\nb"), JwtProblem::NoSubject),
        ("kubernetes.io", json!({"namespace": "*"}), JwtProblem::NoBinding),
        ("kubernetes.io", json!({"namespace": ["shop"]}), JwtProblem::NoBinding),
        ("padding", json!("x".repeat(JWT_LEN_MAX)), JwtProblem::Malformed),
    ] {
        let mut changed = claims();
        changed[claim] = value;
        changed.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        assert_eq!(problem(&key.sign(&changed), &trusting(&key)), Some(expected), "{claim}");
    }
}

#[test]
fn wrong_algorithms_keys_and_signatures_are_refused() {
    let key = JwtKey::new("1");
    let issuers = trusting(&key);
    for (header, expected) in [
        (json!({"alg": "none"}), JwtProblem::Malformed),
        (json!({"alg": "HS256", "kid": "1"}), JwtProblem::Algorithm),
        (json!({"alg": "ES384", "kid": "1"}), JwtProblem::Signature),
        (json!({"alg": "RS256", "kid": "1"}), JwtProblem::UnknownKey),
        (json!({"alg": "ES256", "kid": "2"}), JwtProblem::UnknownKey),
        (json!({"alg": "ES256", "crit": ["b64"]}), JwtProblem::Malformed),
    ] {
        assert_eq!(
            problem(&key.sign_as(&header, &claims()), &issuers),
            Some(expected),
            "{header}"
        );
    }
    let forger = JwtKey::new("1");
    assert_eq!(problem(&forger.sign(&claims()), &issuers), Some(JwtProblem::Signature));
    let with_own_key = forger.sign_as(&json!({"alg": "ES256", "jwk": forger.jwk()}), &claims());
    assert_eq!(problem(&with_own_key, &issuers), Some(JwtProblem::UnknownKey));
}

#[test]
fn issuers_with_one_url_are_told_apart_by_their_keys() {
    let keys = [JwtKey::new("1"), JwtKey::new("1")];
    let [a, b] = keys.each_ref().map(|key| [key.jwk().to_string()]);
    let issuers = Arc::new(BTreeMap::from([issuer("a", &a), issuer("b", &b)]));
    let [one, other] = keys.map(|key| Jwt::new(&key.sign(&claims()), None).verify(&issuers).unwrap().identity);
    assert_eq!([one.to_string(), other.to_string()], ["web (a)", "web (b)"]);
    assert_ne!(one.id(), other.id());
}

#[test]
fn cached_jwt_is_refused_once_its_key_is_withdrawn() {
    let key = JwtKey::new("1");
    let cache = JwtCache::new();
    let text = key.sign(&claims());
    assert!(cache.get(&text, &trusting(&key)).verify(&trusting(&key)).is_ok());
    let rotated = trusting(&JwtKey::new("2"));
    let jwt = cache.get(&text, &rotated);
    assert_eq!(jwt.verify(&rotated).err(), Some(JwtProblem::UnknownKey));
    assert_eq!(jwt.issuers_to_refresh(&rotated), ["a".parse().unwrap()]);
}

#[test]
fn block_at_any_issuer_with_the_key_applies() {
    let key = JwtKey::new("1");
    let keys = [key.jwk().to_string()];
    let issuers = Arc::new(BTreeMap::from([
        issuer("a", &keys),
        issuer("b", &keys),
        issuer("c", &[]),
    ]));
    let verified = Jwt::new(&key.sign(&claims()), "b".parse().ok())
        .verify(&issuers)
        .unwrap();
    assert_eq!(verified.identity.to_string(), "web (b)");
    assert!(verified.blocks.iter().map(|it| it.issuer().as_str()).eq(["a", "b"]));
}

#[test]
fn key_set_keeps_only_public_keys_for_signatures() {
    let mut usable = JwtKey::new("1").jwk();
    let mut for_encryption = usable.clone();
    for_encryption["use"] = json!("enc");
    usable["x5c"] = json!(["x".repeat(5_000)]);
    let others = [
        for_encryption,
        json!({"kty": "oct", "k": "c2VjcmV0"}),
        json!({"kty": "new"}),
    ];
    assert!(usable_keys(&json!({"keys": others}).to_string()).is_err());
    let keys = usable_keys(&json!({"keys": ([&others[..], &[usable]].concat())}).to_string()).unwrap();
    assert!(keys.len() == 1 && !keys[0].contains("x5c"), "{keys:?}");
}
