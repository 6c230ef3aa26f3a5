//! Responses about access control.

use std::{net::IpAddr, time::Duration};

use quorate_model::{
    InvalidValue, MemberId, MirrorRule, RoleName, Rule, TokenDescription, TokenId, TokenText, keys::KeyRule,
};
use quorate_proto::{
    cluster as pb,
    convert::{self, FieldContext as _, InvalidField},
};

use super::{ClusterResponse, ResponsePage, parse::parse_list};
use crate::model::Role;

/// Whether access is enforced, and the permissions of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessStatus {
    /// Whether the cluster refuses requests without the necessary permission.
    pub enforced: bool,
    /// The client's token. Absent without a valid one, and for the administrator token of the member.
    pub token: Option<TokenId>,
    /// The roles of the token.
    pub roles: Vec<RoleName>,
    /// The rules that apply to the client. Empty without a valid token.
    pub rules: Vec<Rule>,
    /// Why the client's token is not accepted. Absent if it is, or if there is none.
    pub token_problem: Option<String>,
    /// The members, ordered by id. Empty without the permission `cluster-read`.
    pub members: Vec<PeerSecurity>,
}

/// The permissions of the client, with those for keys and mirrors.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessReport {
    /// The status.
    pub status: AccessStatus,
    /// The rules for keys that apply to the client.
    pub key_rules: Vec<KeyRule>,
    /// The rules for mirrors that apply to the client.
    pub mirror_rules: Vec<MirrorRule>,
    /// The issuer and the subject of the client's JWT. Both are empty unless it has a valid signature.
    pub identity: (String, String),
    /// When the client's token expires, in wall-clock milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
}

/// The protection of a member's peer port, which is not subject to access control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerSecurity {
    /// The member.
    pub id: MemberId,
    /// Whether the port accepts only members with a valid certificate.
    pub secure: bool,
    /// Why that is unknown. Absent if the member responded.
    pub problem: Option<String>,
}

/// The callers of one member that lacked a permission, since it started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCallers {
    /// The callers, ordered by address and token. While access is open, their requests were accepted.
    pub callers: Vec<RefusedCaller>,
    /// Whether there were more callers than the member records.
    pub incomplete: bool,
}

/// A caller that lacked a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCaller {
    /// The IP address.
    pub address: IpAddr,
    /// Its token. Absent without a token, or with an unknown one.
    pub token: Option<TokenId>,
    /// Why its token is not accepted. Absent if it is, or if there is none.
    pub token_problem: Option<String>,
    /// A permission that it lacked, such as `read default/payments`.
    pub permission: String,
    /// The number of requests that lacked this permission.
    pub requests: u64,
    /// The time since the last of them.
    pub last: Duration,
}

/// The result of enforcing or opening access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EnforcementSet {
    /// Whether anything changed.
    pub changed: bool,
}

/// The result of setting a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleSet {
    /// Whether anything changed.
    pub changed: bool,
}

/// The result of replacing all rules of a role.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleReplaced {
    /// Whether anything changed.
    pub changed: bool,
    /// The rules that the role has lost, such as `key-write default/shop/*`.
    pub removed_rules: Vec<String>,
}

/// The result of deleting a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleDeleted {
    /// Whether the role existed.
    pub existed: bool,
}

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenState {
    /// Its public id.
    pub id: TokenId,
    /// The names of its roles.
    pub roles: Vec<RoleName>,
    /// A note for operators.
    pub description: TokenDescription,
    /// When it was created, in wall-clock milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// When it expires, in wall-clock milliseconds since the Unix epoch. Absent if never.
    pub expires_at_ms: Option<u64>,
    /// Whether it has expired, by the clock of the member that responded.
    pub expired: bool,
    /// Its last use at any member, in wall-clock milliseconds since the Unix epoch, if the members know one. Only lists
    /// have it.
    pub last_used_at_ms: Option<u64>,
    /// The time since which every use is known. Only lists have it, and only if all members have reported their uses.
    pub observed_since_ms: Option<u64>,
}

/// A new token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenCreated {
    /// The stored token.
    pub token: TokenState,
    /// The text that its holder presents. It cannot be retrieved later. [`TokenText::reveal`] returns it as a string.
    pub text: TokenText,
}

/// The result of storing a token that the caller has generated or imported.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenStored {
    /// The stored token.
    pub token: TokenState,
    /// Whether the cluster already had it.
    pub existed: bool,
}

/// The result of revoking a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenRevoked {
    /// Whether the token existed.
    pub existed: bool,
    /// The number of its sessions of the Consul API, which remain.
    pub sessions: u64,
}

/// The result of ending the sessions of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionsEnded {
    /// The number of sessions and other leases.
    pub ended: u64,
}

pub(super) fn present(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

pub(super) fn token_id(text: &str) -> Result<Option<TokenId>, InvalidField> {
    let id = Some(text).filter(|text| !text.is_empty()).map(str::parse);
    id.transpose().field("token_id")
}

fn role_names(names: Vec<String>) -> Result<Vec<RoleName>, InvalidField> {
    let names: Result<_, InvalidValue> = names.into_iter().map(RoleName::try_from).collect();
    names.field("roles")
}

impl TryFrom<pb::CheckAccessResponse> for ClusterResponse<AccessStatus> {
    type Error = InvalidField;

    fn try_from(message: pb::CheckAccessResponse) -> Result<Self, InvalidField> {
        let value = AccessStatus {
            enforced: message.enforced,
            token: token_id(&message.token_id)?,
            roles: role_names(message.roles)?,
            rules: convert::rules(&message.rules)?,
            token_problem: present(message.token_problem),
            members: parse_list("members", message.members)?,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::CheckAccessResponse> for ClusterResponse<AccessReport> {
    type Error = InvalidField;

    fn try_from(message: pb::CheckAccessResponse) -> Result<Self, InvalidField> {
        let key_rules: Result<_, InvalidValue> = message.key_rules.iter().map(|rule| rule.parse()).collect();
        let key_rules = key_rules.field("key_rules")?;
        let mirror_rules: Result<_, InvalidValue> = message.mirror_rules.iter().map(|rule| rule.parse()).collect();
        let mirror_rules = mirror_rules.field("mirror_rules")?;
        let identity = (message.issuer.clone(), message.subject.clone());
        let expires_at_ms = message.expires_at_ms;
        let response = ClusterResponse::<AccessStatus>::try_from(message)?;
        Ok(response.map(|status| AccessReport {
            status,
            key_rules,
            mirror_rules,
            identity,
            expires_at_ms,
        }))
    }
}

impl TryFrom<pb::PeerSecurity> for PeerSecurity {
    type Error = InvalidField;

    fn try_from(message: pb::PeerSecurity) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.member_id.try_into().field("member_id")?,
            secure: message.secure,
            problem: present(message.problem),
        })
    }
}

impl TryFrom<pb::ListRefusedCallersResponse> for ClusterResponse<RefusedCallers> {
    type Error = InvalidField;

    fn try_from(message: pb::ListRefusedCallersResponse) -> Result<Self, InvalidField> {
        let value = RefusedCallers {
            callers: parse_list("callers", message.callers)?,
            incomplete: message.incomplete,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::RefusedCaller> for RefusedCaller {
    type Error = InvalidField;

    fn try_from(message: pb::RefusedCaller) -> Result<Self, InvalidField> {
        let address = message.address.parse();
        let address =
            address.map_err(|_| InvalidValue::new("address", format!("{:?} is no IP address", message.address)));
        Ok(Self {
            address: address.field("address")?,
            token: token_id(&message.token_id)?,
            token_problem: present(message.token_problem),
            permission: message.permission,
            requests: message.requests,
            last: Duration::from_millis(message.last_ms),
        })
    }
}

impl TryFrom<pb::SetEnforcementResponse> for ClusterResponse<EnforcementSet> {
    type Error = InvalidField;

    fn try_from(message: pb::SetEnforcementResponse) -> Result<Self, InvalidField> {
        let changed = message.changed;
        Self::new(message.header, EnforcementSet { changed })
    }
}

impl TryFrom<pb::SetRoleResponse> for ClusterResponse<RoleSet> {
    type Error = InvalidField;

    fn try_from(message: pb::SetRoleResponse) -> Result<Self, InvalidField> {
        let changed = message.changed;
        Self::new(message.header, RoleSet { changed })
    }
}

impl From<&Role> for pb::AccessRole {
    fn from(role: &Role) -> Self {
        Self::from(&role.inner)
    }
}

impl TryFrom<pb::AccessRole> for Role {
    type Error = InvalidField;

    fn try_from(message: pb::AccessRole) -> Result<Self, InvalidField> {
        quorate_model::Role::try_from(message).map(Self::from)
    }
}

impl TryFrom<pb::ListRolesResponse> for ClusterResponse<Vec<Role>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListRolesResponse) -> Result<Self, InvalidField> {
        let roles = parse_list("roles", message.roles)?;
        Self::new(message.header, roles)
    }
}

impl TryFrom<pb::DeleteRoleResponse> for ClusterResponse<RoleDeleted> {
    type Error = InvalidField;

    fn try_from(message: pb::DeleteRoleResponse) -> Result<Self, InvalidField> {
        let existed = message.existed;
        Self::new(message.header, RoleDeleted { existed })
    }
}

impl TryFrom<pb::Token> for TokenState {
    type Error = InvalidField;

    fn try_from(message: pb::Token) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.id.parse().field("id")?,
            roles: role_names(message.roles)?,
            description: message.description.try_into().field("description")?,
            created_at_ms: message.created_at_ms,
            expires_at_ms: message.expires_at_ms,
            expired: message.expired,
            last_used_at_ms: message.last_used_at_ms,
            observed_since_ms: message.observed_since_ms,
        })
    }
}

impl TryFrom<pb::CreateTokenResponse> for ClusterResponse<TokenCreated> {
    type Error = InvalidField;

    fn try_from(message: pb::CreateTokenResponse) -> Result<Self, InvalidField> {
        let token = message
            .token
            .ok_or_else(|| InvalidField::missing("token", "the token"))?;
        let value = TokenCreated {
            token: token.try_into().map_err(|error: InvalidField| error.within("token"))?,
            text: message.secret.parse().field("secret")?,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::CreateTokenResponse> for ClusterResponse<TokenStored> {
    type Error = InvalidField;

    fn try_from(message: pb::CreateTokenResponse) -> Result<Self, InvalidField> {
        let existed = message.existed;
        let ClusterResponse { header, value } = ClusterResponse::<TokenCreated>::try_from(message)?;
        let token = value.token;
        let value = TokenStored { token, existed };
        Ok(Self { header, value })
    }
}

impl TryFrom<pb::ImportTokenResponse> for ClusterResponse<TokenStored> {
    type Error = InvalidField;

    fn try_from(message: pb::ImportTokenResponse) -> Result<Self, InvalidField> {
        let token = message
            .token
            .ok_or_else(|| InvalidField::missing("token", "the token"))?;
        let value = TokenStored {
            token: token.try_into().map_err(|error: InvalidField| error.within("token"))?,
            existed: message.existed,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::ListTokensResponse> for ClusterResponse<ResponsePage<Vec<TokenState>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListTokensResponse) -> Result<Self, InvalidField> {
        let items = parse_list("tokens", message.tokens)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::EndSessionsResponse> for ClusterResponse<SessionsEnded> {
    type Error = InvalidField;

    fn try_from(message: pb::EndSessionsResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, SessionsEnded { ended: message.ended })
    }
}

impl TryFrom<pb::RevokeTokenResponse> for ClusterResponse<TokenRevoked> {
    type Error = InvalidField;

    fn try_from(message: pb::RevokeTokenResponse) -> Result<Self, InvalidField> {
        let pb::RevokeTokenResponse { existed, sessions, .. } = message;
        Self::new(message.header, TokenRevoked { existed, sessions })
    }
}
