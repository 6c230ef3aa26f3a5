//! The ACL objects of Consul's HTTP API. Go encodes an empty list as `null`, or omits it.

use std::fmt;

use serde::Deserialize;

const ANONYMOUS_ID: &str = "00000000-0000-0000-0000-000000000002";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclPolicy {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(super) name: String,
    /// Absent in lists.
    pub(super) rules: Option<String>,
    pub(super) datacenters: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AclRole {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(flatten)]
    pub(super) links: Links,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclToken {
    #[serde(rename = "AccessorID")]
    pub(crate) accessor_id: String,
    #[serde(rename = "SecretID")]
    pub(super) secret: String,
    pub(crate) description: String,
    pub(super) expiration_time: Option<String>,
    /// The auth method whose login has created it; empty for other tokens.
    pub(crate) auth_method: String,
    pub(super) local: bool,
    pub(super) namespace: String,
    pub(super) partition: String,
    /// The rules of a legacy token.
    #[serde(rename = "Rules")]
    pub(super) legacy_rules: String,
    pub(super) roles: Option<Vec<Link>>,
    #[serde(flatten)]
    pub(super) links: Links,
}

/// The sources of rules that both tokens and roles have.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Links {
    pub(super) policies: Option<Vec<Link>>,
    pub(super) service_identities: Option<Vec<ServiceIdentity>>,
    pub(super) node_identities: Option<Vec<NodeIdentity>>,
    pub(super) templated_policies: Option<Vec<TemplatedPolicy>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TemplatedPolicy {
    pub(super) template_name: String,
    pub(super) template_variables: Option<TemplateVariables>,
    pub(super) datacenters: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct TemplateVariables {
    /// Consul writes it in lower case, and its library for Go does not.
    #[serde(alias = "Name")]
    pub(super) name: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Link {
    #[serde(rename = "ID")]
    pub(super) id: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceIdentity {
    pub(super) service_name: String,
    pub(super) datacenters: Option<Vec<String>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeIdentity {
    pub(super) node_name: String,
    pub(super) datacenter: String,
}

// === impl AclToken ===

impl AclToken {
    /// Whether Consul uses this token for requests without one.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.accessor_id == ANONYMOUS_ID
    }

    /// The description, without the secret that an operator may have noted there.
    pub(crate) fn note(&self) -> String {
        if self.secret.is_empty() || self.is_anonymous() {
            return self.description.clone();
        }
        self.description.replace(&self.secret, "…")
    }
}

/// Hides the secret.
impl fmt::Debug for AclToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AclToken({})", self.accessor_id)
    }
}
