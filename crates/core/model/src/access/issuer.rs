//! Issuers of JWTs, such as a Kubernetes cluster or the OpenID Connect provider of a company.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Binding, Claims, JwtIdentity, JwtProblem, TokenId};
use crate::{InvalidValue, IssuerName, RoleName, Subject, error::check_count};

/// The issuers of a cluster.
pub const ISSUERS_MAX: usize = 32;

/// The public keys of an issuer. A JWT without a key id is tried with each of them.
pub const KEYS_PER_ISSUER_MAX: usize = 32;

/// The bindings of an issuer, each of which is evaluated for every new JWT.
const BINDINGS_MAX: usize = 256;

/// A source of JWTs that the cluster accepts as tokens. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "IssuerParts", into = "IssuerParts")]
pub struct Issuer(Arc<IssuerParts>);

/// The fields of an [`Issuer`], as in its file. An empty text is absent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IssuerParts {
    /// The claim `iss` of its JWTs. Unless another field names the keys, they are discovered at this URL.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// A value that the claim `aud` must have. For people, it is the client id at the provider.
    pub audience: String,
    /// The claim that names the caller. The default is `email` for people, and otherwise `sub`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject_claim: String,
    /// Whether `quorate login` and the web interface offer it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub people: bool,
    /// Whether its keys are those of the Kubernetes cluster in which the members run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kubernetes: bool,
    /// The URL of its key set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keys_url: String,
    /// Its public keys, each in PEM or as a JWK.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The certificate authorities for its URLs in PEM, instead of those of the system.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// Whether `/v1/acl/login` exchanges its JWTs for tokens, which outlast them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub consul_login: bool,
    /// The lifetime of these tokens. Without one, they last until their logout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consul_login_seconds: Option<u32>,
    /// The permissions of its callers. Those of all matching bindings add up.
    pub bindings: Vec<Binding>,
}

/// Where the public keys of an issuer come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOrigin<'a> {
    /// The discovery document of the issuer with this URL.
    Discovery(&'a str),
    /// The key set at this URL.
    Url(&'a str),
    /// The API server of the Kubernetes cluster in which the members run.
    Kubernetes,
    /// The definition of the issuer.
    Listed(&'a [String]),
}

impl TryFrom<IssuerParts> for Issuer {
    type Error = InvalidValue;

    fn try_from(parts: IssuerParts) -> Result<Self, InvalidValue> {
        check_count("bindings of an issuer", parts.bindings.len(), BINDINGS_MAX)?;
        check_count("keys of an issuer", parts.keys.len(), KEYS_PER_ISSUER_MAX)?;
        let origins = [parts.kubernetes, !parts.keys_url.is_empty(), !parts.keys.is_empty()];
        let origins = origins.into_iter().filter(|is_set| *is_set).count();
        let is_https = |url: &str| url.starts_with("https://");
        let problem = if parts.audience.is_empty() {
            "it has no audience, so it would accept the JWTs that are meant for other systems"
        } else if origins > 1 {
            "set only one of kubernetes, keys_url and keys"
        } else if (origins == 0 || parts.people) && !is_https(&parts.url) {
            "its url has to begin with https://"
        } else if !parts.keys_url.is_empty() && !is_https(&parts.keys_url) {
            "its keys_url has to begin with https://"
        } else if parts.consul_login_seconds == Some(0) {
            "consul_login_seconds is 0; omit it for tokens that last until their logout"
        } else if parts.bindings.is_empty() {
            "it has no bindings, so it would refuse every JWT"
        } else {
            return Ok(Self(Arc::new(parts)));
        };
        Err(InvalidValue::new("issuer", problem))
    }
}

impl From<Issuer> for IssuerParts {
    fn from(issuer: Issuer) -> Self {
        Arc::unwrap_or_clone(issuer.0)
    }
}

impl Issuer {
    /// The fields.
    pub fn parts(&self) -> &IssuerParts {
        &self.0
    }

    /// Where its public keys come from.
    pub fn key_origin(&self) -> KeyOrigin<'_> {
        let parts = self.parts();
        if parts.kubernetes {
            KeyOrigin::Kubernetes
        } else if !parts.keys.is_empty() {
            KeyOrigin::Listed(&parts.keys)
        } else if !parts.keys_url.is_empty() {
            KeyOrigin::Url(&parts.keys_url)
        } else {
            KeyOrigin::Discovery(&parts.url)
        }
    }

    /// The roles that its bindings name without a claim.
    pub fn named_roles(&self) -> impl Iterator<Item = RoleName> {
        self.parts().bindings.iter().flat_map(Binding::named_roles)
    }

    /// The caller that the claims of a JWT name.
    pub fn subject(&self, claims: &dyn Claims) -> Result<Subject, JwtProblem> {
        let claim = match self.parts().subject_claim.as_str() {
            "" if self.parts().people => "email",
            "" => "sub",
            claim => claim,
        };
        let subject = claims.single(claim).filter(|_| claims.is_trusted(claim));
        subject.and_then(|text| text.parse().ok()).ok_or(JwtProblem::NoSubject)
    }

    /// The identity with the permissions of all bindings that match the claims of a verified JWT.
    pub fn bind(
        &self,
        (name, subject, id): (IssuerName, Subject, TokenId),
        claims: &dyn Claims,
    ) -> Result<JwtIdentity, JwtProblem> {
        let mut roles = BTreeSet::new();
        let mut own_rules = BTreeSet::new();
        for binding in self.parts().bindings.iter().filter(|it| it.matches(claims)) {
            roles.extend(binding.roles_for(claims));
            own_rules.extend(binding.rules_for(claims));
        }
        // Some issuers, such as those of public CI services, give a valid JWT to any user.
        if roles.is_empty() && own_rules.is_empty() {
            return Err(JwtProblem::NoBinding);
        }
        let identity = JwtIdentity::new((name, subject, id), roles, own_rules.into_iter().collect());
        identity.map_err(|_| JwtProblem::TooManyPermissions)
    }
}

#[cfg(test)]
mod tests;
