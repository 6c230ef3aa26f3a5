//! Tokens, by which callers authenticate.

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
    ops::RangeInclusive,
    str::FromStr,
};

use crate::{InvalidValue, RoleName, TokenDescription, error::check_count, limits::ROLES_PER_TOKEN_MAX};

/// The beginning of every token, by which secret scanners recognize it.
pub const TOKEN_PREFIX: &str = "qrt_";

/// The lengths of imported secrets. A shorter one could be guessed, and clients send neither that nor a longer one.
const SECRET_LENS: RangeInclusive<usize> = 32..=1_024;

/// The public part of a token: 12 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId(u64);

/// The SHA-256 hash of a token's secret. The secret is long and random, so that a fast hash is sufficient.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenHash([u8; 32]);

/// The text of a token, `qrt_<id>_<secret>`, as a caller presents it. Its secret is never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenText {
    id: TokenId,
    secret: [u8; 32],
}

/// The secret of a token from another system, such as a UUID of Consul. It is never displayed.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenSecret(String);

/// A token, as the cluster stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Its public id.
    pub id: TokenId,
    /// The hash of its secret.
    pub hash: TokenHash,
    /// Its roles: 1 to [`ROLES_PER_TOKEN_MAX`].
    roles: BTreeSet<RoleName>,
    /// A note for operators.
    pub description: TokenDescription,
    /// Wall-clock milliseconds since the Unix epoch at which it was created; for display, and to remove expired tokens.
    pub created_at_ms: u64,
    /// Wall-clock milliseconds since the Unix epoch at which it expires; never, if absent.
    pub expires_at_ms: Option<u64>,
}

// === impl TokenId ===

impl TokenId {
    /// The largest id.
    const MAX: u64 = (1 << 48) - 1;

    /// An id from random bits.
    pub const fn from_random(bits: u64) -> Self {
        Self(bits & Self::MAX)
    }

    /// The number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl TryFrom<u64> for TokenId {
    type Error = InvalidValue;

    fn try_from(id: u64) -> Result<Self, InvalidValue> {
        if id <= Self::MAX {
            return Ok(Self(id));
        }
        Err(InvalidValue::new("token id", format!("{id} has more than 48 bits")))
    }
}

impl FromStr for TokenId {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let is_id = text.len() == 12 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let id = is_id.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        // The text may be a whole token, which must not appear in a message.
        let invalid = || InvalidValue::new("token id", "it is not 12 hexadecimal digits; see `quorate token list`");
        id.map(Self).ok_or_else(invalid)
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0)
    }
}

// === impl TokenHash ===

impl TokenHash {
    /// The hash with these bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The bytes.
    pub const fn get(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Hides the hash, which does not belong in logs.
impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(…)")
    }
}

// === impl TokenText ===

impl TokenText {
    /// A new token.
    pub const fn new(id: TokenId, secret: [u8; 32]) -> Self {
        Self { id, secret }
    }

    /// The public part.
    pub const fn id(&self) -> TokenId {
        self.id
    }

    /// The secret part.
    pub const fn secret(&self) -> &[u8; 32] {
        &self.secret
    }

    /// The whole text, which is secret.
    pub fn reveal(&self) -> String {
        let mut text = format!("{TOKEN_PREFIX}{}_", self.id);
        for byte in self.secret {
            write!(text, "{byte:02x}").expect("a string accepts all text");
        }
        text
    }
}

impl FromStr for TokenText {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        // The message must not contain the text.
        let invalid = || {
            InvalidValue::new(
                "token",
                "it does not have the form qrt_<id>_<secret>; copy it completely",
            )
        };
        let parts = text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('_'));
        let (id, digits) = parts.ok_or_else(invalid)?;
        let mut secret = [0; 32];
        let is_secret = digits.len() == 64 && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if !is_secret {
            return Err(invalid());
        }
        for (byte, index) in secret.iter_mut().zip((0..64).step_by(2)) {
            *byte = u8::from_str_radix(&digits[index..index + 2], 16).map_err(|_| invalid())?;
        }
        Ok(Self {
            id: id.parse().map_err(|_| invalid())?,
            secret,
        })
    }
}

/// Hides the secret.
impl fmt::Debug for TokenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOKEN_PREFIX}{}_…", self.id)
    }
}

// === impl TokenSecret ===

impl TokenSecret {
    /// A secret in the form of a UUID, which clients of Consul expect.
    pub fn uuid(bits: u128) -> Self {
        let mut text = format!("{bits:032x}");
        for position in [20, 16, 12, 8] {
            text.insert(position, '-');
        }
        Self(text)
    }

    /// The text, which is secret.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl FromStr for TokenSecret {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let problem = if !SECRET_LENS.contains(&text.len()) {
            "it needs 32 to 1,024 characters; create a new token instead"
        } else if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            "it has spaces, or characters other than printable ASCII; create a new token instead"
        } else if super::is_jwt(text) {
            "it is a JWT, which needs no import; define its issuer with `quorate apply`"
        } else if text.contains(TOKEN_PREFIX) {
            "it looks like a token of Quorate; store that with `quorate token create --from-file`"
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(InvalidValue::new("secret", problem))
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(…)")
    }
}

// === impl Token ===

impl Token {
    /// Creates a token with 1 to [`ROLES_PER_TOKEN_MAX`] roles.
    pub fn new(
        (id, hash): (TokenId, TokenHash),
        roles: BTreeSet<RoleName>,
        description: TokenDescription,
        created_at_ms: u64,
        expires_at_ms: Option<u64>,
    ) -> Result<Self, InvalidValue> {
        Self::check_roles(&roles)?;
        Ok(Self {
            id,
            hash,
            roles,
            description,
            created_at_ms,
            expires_at_ms,
        })
    }

    /// Checks the number of roles.
    pub fn check_roles(roles: &BTreeSet<RoleName>) -> Result<(), InvalidValue> {
        if roles.is_empty() {
            return Err(InvalidValue::new(
                "roles of a token",
                "there is none; name at least one role",
            ));
        }
        check_count("roles of a token", roles.len(), ROLES_PER_TOKEN_MAX)
    }

    /// The names of its roles.
    pub fn roles(&self) -> &BTreeSet<RoleName> {
        &self.roles
    }

    /// Whether it has expired at `now_ms`, in wall-clock milliseconds since the Unix epoch.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_parsed_from_its_text_and_never_displayed() {
        let token = TokenText::new(TokenId::from_random(0xabc), [0x5a; 32]);
        let text = token.reveal();
        assert_eq!(text, format!("qrt_000000000abc_{}", "5a".repeat(32)));
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), "qrt_000000000abc_…");
        assert_eq!(format!("{:?}", TokenHash::new([1; 32])), "TokenHash(…)");
    }

    #[test]
    fn imported_secret_is_long_and_printable_and_never_displayed() {
        let shortest = "5a".repeat(16);
        let secret: TokenSecret = shortest.parse().unwrap();
        assert_eq!(format!("{secret:?}"), "TokenSecret(…)");
        for (text, problem) in [
            (shortest[1..].to_owned(), "32 to 1,024"),
            ("5a".repeat(513), "32 to 1,024"),
            (format!("{shortest} x"), "spaces"),
            (format!("{shortest}é"), "ASCII"),
            (format!("\"qrt_{shortest}\""), "--from-file"),
        ] {
            let error = text.parse::<TokenSecret>().unwrap_err().to_string();
            assert!(error.contains(problem) && !error.contains("5a"), "{error}");
        }
    }

    #[test]
    fn error_about_a_malformed_token_does_not_contain_it() {
        let secret = "5a".repeat(32);
        for text in [
            String::new(),
            secret.clone(),
            format!("qrt_abc_{secret}"),
            format!("qrt_000000000abc_{secret}0"),
            format!("qrt_000000000ABC_{secret}"),
            format!("QRT_000000000abc_{secret}"),
            format!("qrt_000000000abc_{}é", &secret[2..]),
        ] {
            let error = text.parse::<TokenText>().unwrap_err().to_string();
            assert!(!error.contains("5a"), "{error}");
            let error = text.parse::<TokenId>().unwrap_err().to_string();
            assert!(!error.contains("5a"), "{error}");
        }
    }
}
