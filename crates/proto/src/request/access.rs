//! Requests about access control.

use std::{collections::BTreeSet, num::NonZeroU64};

use quorate_model::{
    AnyRule, InvalidValue, PageRequest, Role, RoleCondition, RoleName, RuleKind, Token, TokenDescription, TokenId,
    TokenSecret, TokenText, limits::RULES_PER_ROLE_MAX,
};

use crate::{
    cluster as pb,
    convert::{
        InvalidField,
        field::{FieldContext as _, optional_to_wire, text},
    },
    request::read::{page_size_from_wire, page_size_to_wire},
};

/// 32 random bytes have fewer different values with a probability below 10^-12. A placeholder has far fewer.
const DIFFERENT_SECRET_BYTES_MIN: usize = 14;

/// See `Access.SetEnforcement`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetEnforcement {
    /// Refuse requests without the necessary permission.
    Enforce {
        /// Whether members may accept plain text on their peer ports, because only members can reach these.
        peer_network_is_private: bool,
    },
    /// Accept all requests.
    Open,
}

/// See `Access.SetRole`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetRole {
    /// The role.
    pub role: Role,
    /// The state that the role must have.
    pub condition: Option<RoleCondition>,
    /// Whether it may remove the last way to administer the cluster.
    pub force: bool,
}

/// See `Access.DeleteRole`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRole {
    /// The name of the role.
    pub name: RoleName,
}

/// See `Access.CreateToken`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateToken {
    roles: BTreeSet<RoleName>,
    /// A note for operators.
    pub description: TokenDescription,
    /// The lifetime in milliseconds; unlimited if absent.
    pub expires_after_ms: Option<NonZeroU64>,
    text: Option<TokenText>,
}

/// See `Access.ImportToken`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportToken {
    /// The text that its holders present.
    pub secret: TokenSecret,
    /// The names of its roles.
    pub roles: BTreeSet<RoleName>,
    /// A note for operators.
    pub description: TokenDescription,
    /// The wall-clock time of its expiry; never if absent.
    pub expires_at_ms: Option<u64>,
    /// Whether it may change an earlier import.
    pub replace: bool,
}

/// See `Access.ListTokens`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListTokens {
    /// The requested page.
    pub page: PageRequest<TokenId>,
}

/// See `Access.EndSessions`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndSessions {
    /// The id of the token.
    pub id: TokenId,
    /// Whether the leases of its registrations end too.
    pub all_leases: bool,
}

/// See `Access.RevokeToken`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevokeToken {
    /// The id of the token.
    pub id: TokenId,
    /// Whether it may remove the last way to administer the cluster.
    pub force: bool,
}

// === impl SetEnforcement ===

impl TryFrom<pb::SetEnforcementRequest> for SetEnforcement {
    type Error = InvalidField;

    fn try_from(message: pb::SetEnforcementRequest) -> Result<Self, InvalidField> {
        match (message.enforced, message.peer_network_is_private) {
            (true, peer_network_is_private) => Ok(Self::Enforce {
                peer_network_is_private,
            }),
            (false, false) => Ok(Self::Open),
            (false, true) => Err(InvalidValue::new(
                "enforcement",
                "whether the peer network is private only matters when access is enforced",
            ))
            .field("peer_network_is_private"),
        }
    }
}

impl From<SetEnforcement> for pb::SetEnforcementRequest {
    fn from(request: SetEnforcement) -> Self {
        let (enforced, peer_network_is_private) = match request {
            SetEnforcement::Enforce {
                peer_network_is_private,
            } => (true, peer_network_is_private),
            SetEnforcement::Open => (false, false),
        };
        Self {
            enforced,
            peer_network_is_private,
        }
    }
}

// === impl SetRole ===

impl TryFrom<pb::SetRoleRequest> for SetRole {
    type Error = InvalidField;

    fn try_from(message: pb::SetRoleRequest) -> Result<Self, InvalidField> {
        let role = message.role.ok_or_else(|| InvalidField::missing("role", "a role"))?;
        Ok(Self {
            role: role.try_into().map_err(|error: InvalidField| error.within("role"))?,
            condition: message.condition.as_ref().map(condition_from_wire).transpose()?,
            force: message.force,
        })
    }
}

impl From<SetRole> for pb::SetRoleRequest {
    fn from(request: SetRole) -> Self {
        Self {
            role: Some((&request.role).into()),
            condition: request.condition.as_ref().map(condition_to_wire),
            force: request.force,
        }
    }
}

fn condition_from_wire(message: &pb::RoleCondition) -> Result<RoleCondition, InvalidField> {
    let count_max = RuleKind::ALL.len() * RULES_PER_ROLE_MAX;
    let invalid = |problem: String| Err(InvalidValue::new("condition", problem));
    let condition: Result<RoleCondition, InvalidValue> = match (message.absent, message.rules.len()) {
        (true, 0) => Ok(RoleCondition::Absent),
        (true, _) => invalid("an absent role has no rules".to_owned()),
        (false, count) if count > count_max => invalid(format!("it has {count} rules; allowed are {count_max}")),
        (false, _) => {
            let rules = message.rules.iter().map(|rule| rule.parse::<AnyRule>());
            rules.collect::<Result<_, _>>().map(RoleCondition::Rules)
        }
    };
    condition.field("condition.rules")
}

fn condition_to_wire(condition: &RoleCondition) -> pb::RoleCondition {
    let (absent, rules) = match condition {
        RoleCondition::Absent => (true, Vec::new()),
        RoleCondition::Rules(rules) => (false, rules.iter().map(ToString::to_string).collect()),
    };
    pb::RoleCondition { absent, rules }
}

// === impl DeleteRole ===

impl TryFrom<pb::DeleteRoleRequest> for DeleteRole {
    type Error = InvalidField;

    fn try_from(message: pb::DeleteRoleRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            name: text("name", message.name)?,
        })
    }
}

impl From<DeleteRole> for pb::DeleteRoleRequest {
    fn from(request: DeleteRole) -> Self {
        Self {
            name: request.name.into(),
        }
    }
}

// === impl CreateToken ===

impl CreateToken {
    /// Requests a token with 1 to [`ROLES_PER_TOKEN_MAX`](quorate_model::limits::ROLES_PER_TOKEN_MAX) roles.
    pub fn new(
        roles: BTreeSet<RoleName>,
        description: TokenDescription,
        expires_after_ms: Option<NonZeroU64>,
    ) -> Result<Self, InvalidValue> {
        Token::check_roles(&roles)?;
        Ok(Self {
            roles,
            description,
            expires_after_ms,
            text: None,
        })
    }

    /// Requests this token, instead of one that the member generates.
    pub fn with_text(self, text: TokenText) -> Result<Self, InvalidValue> {
        if text.secret().iter().collect::<BTreeSet<_>>().len() < DIFFERENT_SECRET_BYTES_MIN {
            let problem = "its secret is not random; generate the 64 digits with `openssl rand -hex 32`";
            return Err(InvalidValue::new("token", problem));
        }
        let text = Some(text);
        Ok(Self { text, ..self })
    }

    /// The token, if the caller has generated it.
    pub fn text(&self) -> Option<&TokenText> {
        self.text.as_ref()
    }

    /// The names of its roles.
    pub fn roles(&self) -> &BTreeSet<RoleName> {
        &self.roles
    }
}

impl TryFrom<pb::CreateTokenRequest> for CreateToken {
    type Error = InvalidField;

    fn try_from(message: pb::CreateTokenRequest) -> Result<Self, InvalidField> {
        let name = |(index, name)| text(&format!("roles[{index}]"), name);
        let roles: Result<_, _> = message.roles.into_iter().enumerate().map(name).collect();
        let description = text("description", message.description)?;
        let request = Self::new(roles?, description, NonZeroU64::new(message.expires_after_ms)).field("roles")?;
        if message.secret.is_empty() {
            return Ok(request);
        }
        (message.secret.parse().and_then(|text| request.with_text(text))).field("secret")
    }
}

impl From<CreateToken> for pb::CreateTokenRequest {
    fn from(request: CreateToken) -> Self {
        Self {
            roles: request.roles.into_iter().map(Into::into).collect(),
            description: request.description.into(),
            expires_after_ms: request.expires_after_ms.map_or(0, NonZeroU64::get),
            secret: request.text.as_ref().map_or_default(TokenText::reveal),
        }
    }
}

// === impl ImportToken ===

impl TryFrom<pb::ImportTokenRequest> for ImportToken {
    type Error = InvalidField;

    fn try_from(message: pb::ImportTokenRequest) -> Result<Self, InvalidField> {
        let CreateToken { roles, description, .. } = CreateToken::try_from(pb::CreateTokenRequest {
            roles: message.roles,
            description: message.description,
            ..pb::CreateTokenRequest::default()
        })?;
        Ok(Self {
            secret: message.secret.parse::<TokenSecret>().field("secret")?,
            roles,
            description,
            expires_at_ms: message.expires_at_ms.map(unix_ms).transpose().field("expires_at_ms")?,
            replace: message.replace,
        })
    }
}

fn unix_ms(ms: u64) -> Result<u64, InvalidValue> {
    let invalid = || InvalidValue::new("time", format!("{ms} is not in milliseconds since 1970"));
    quorate_model::limits::UNIX_MS
        .contains(&ms)
        .then_some(ms)
        .ok_or_else(invalid)
}

impl From<ImportToken> for pb::ImportTokenRequest {
    fn from(request: ImportToken) -> Self {
        Self {
            secret: request.secret.reveal().to_owned(),
            roles: request.roles.into_iter().map(Into::into).collect(),
            description: request.description.into(),
            expires_at_ms: request.expires_at_ms,
            replace: request.replace,
        }
    }
}

// === impl ListTokens ===

impl TryFrom<pb::ListTokensRequest> for ListTokens {
    type Error = InvalidField;

    fn try_from(message: pb::ListTokensRequest) -> Result<Self, InvalidField> {
        let after = match message.page_token.as_str() {
            "" => None,
            token => Some(token.parse().field("page_token")?),
        };
        Ok(Self {
            page: PageRequest::new(page_size_from_wire(message.page_size), after),
        })
    }
}

impl From<ListTokens> for pb::ListTokensRequest {
    fn from(request: ListTokens) -> Self {
        Self {
            page_size: page_size_to_wire(&request.page),
            page_token: optional_to_wire(request.page.after.as_ref()),
        }
    }
}

// === impl EndSessions ===

impl TryFrom<pb::EndSessionsRequest> for EndSessions {
    type Error = InvalidField;

    fn try_from(message: pb::EndSessionsRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.id.parse().field("id")?,
            all_leases: message.all_leases,
        })
    }
}

impl From<EndSessions> for pb::EndSessionsRequest {
    fn from(request: EndSessions) -> Self {
        Self {
            id: request.id.to_string(),
            all_leases: request.all_leases,
        }
    }
}

// === impl RevokeToken ===

impl TryFrom<pb::RevokeTokenRequest> for RevokeToken {
    type Error = InvalidField;

    fn try_from(message: pb::RevokeTokenRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.id.parse().field("id")?,
            force: message.force,
        })
    }
}

impl From<RevokeToken> for pb::RevokeTokenRequest {
    fn from(request: RevokeToken) -> Self {
        Self {
            id: request.id.to_string(),
            force: request.force,
        }
    }
}
