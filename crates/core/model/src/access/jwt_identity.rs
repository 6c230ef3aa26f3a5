//! The callers that present a JWT.

use std::{collections::BTreeSet, fmt};

use super::{AnyRule, Role, TokenId};
use crate::{InvalidValue, IssuerName, RoleName, Subject, error::check_count, limits::ROLES_PER_TOKEN_MAX};

/// The longest JWT, in bytes. HTTP/2 libraries accept 16 KiB for all headers of a request.
pub const JWT_LEN_MAX: usize = 12 << 10;

/// The rules that bindings give to one identity. Each of its log entries contains them.
const OWN_RULES_MAX: usize = 16;

/// A subject of an issuer, with the permissions that its JWT gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtIdentity {
    issuer: IssuerName,
    subject: Subject,
    id: TokenId,
    roles: BTreeSet<RoleName>,
    /// The rules of its bindings, as a role that no other identity has. So it is a team of its own.
    own_role: Option<Role>,
}

/// The reason why a JWT is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum JwtProblem {
    #[error("the JWT is malformed or unsigned, has a time that is no number, or is longer than {JWT_LEN_MAX} bytes")]
    Malformed,
    #[error("the algorithm of the JWT is not supported: use RSA, ES256, ES384 or Ed25519")]
    Algorithm,
    #[error("no issuer has the claim iss of the JWT as its url")]
    Issuer,
    #[error("no issuer has both the claim iss of the JWT as its url, and an audience in its claim aud")]
    Audience,
    #[error("the JWT is not of the issuer that the login names")]
    AuthMethod,
    #[error("no issuer with the audience of the JWT has the key that signed it: see `quorate issuer list`")]
    UnknownKey,
    #[error("the signature of the JWT is wrong")]
    Signature,
    #[error("the JWT has no expiry")]
    NoExpiry,
    #[error("the JWT has expired: use a new one, or log in again")]
    Expired,
    #[error("the JWT is not valid yet: check the clocks")]
    Early,
    #[error("the subject_claim of the JWT is missing, longer than 256 bytes, or an email that is not verified")]
    NoSubject,
    #[error("no binding of its issuer gives the JWT a role or a rule")]
    NoBinding,
    #[error("the bindings give the JWT more than {ROLES_PER_TOKEN_MAX} roles or {OWN_RULES_MAX} rules")]
    TooManyPermissions,
    #[error("the subject of the JWT is blocked")]
    Blocked,
}

/// Whether a token has the form of a JWT: three parts, the first of which encodes a JSON object.
pub fn is_jwt(token: &str) -> bool {
    token.starts_with("eyJ") && token.matches('.').count() == 2
}

impl JwtIdentity {
    /// An identity with these roles, and these rules of its own.
    pub fn new(
        (issuer, subject, id): (IssuerName, Subject, TokenId),
        roles: BTreeSet<RoleName>,
        own_rules: Vec<AnyRule>,
    ) -> Result<Self, InvalidValue> {
        check_count("roles of an identity", roles.len(), ROLES_PER_TOKEN_MAX)?;
        check_count("rules of an identity", own_rules.len(), OWN_RULES_MAX)?;
        let own_role = (!own_rules.is_empty()).then(|| Role::new(format!("jwt-{id}").parse()?, own_rules));
        Ok(Self {
            issuer,
            subject,
            id,
            roles,
            own_role: own_role.transpose()?,
        })
    }

    /// The name of its issuer.
    pub fn issuer(&self) -> &IssuerName {
        &self.issuer
    }

    /// Its name at that issuer.
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Stands in for the id of a token, in leases, shares and events. All JWTs of the subject have the same.
    pub fn id(&self) -> TokenId {
        self.id
    }

    /// The names of its roles, which may not exist.
    pub fn roles(&self) -> &BTreeSet<RoleName> {
        &self.roles
    }

    /// The rules that it has apart from these roles.
    pub fn own_role(&self) -> Option<&Role> {
        self.own_role.as_ref()
    }

    /// The names of all its roles, including its own.
    pub fn team(&self) -> BTreeSet<RoleName> {
        let own = self.own_role().map(Role::name);
        self.roles.iter().chain(own).cloned().collect()
    }
}

/// Such as `alice@example.com (company)`.
impl fmt::Display for JwtIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.subject, self.issuer)
    }
}
