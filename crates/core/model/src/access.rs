//! Access control: the permissions that requests need, the rules of roles that grant them, tokens, and the issuers of JWTs.

mod binding;
mod issuer;
mod jwt_identity;
mod key_rule;
mod mirror_rule;
mod pattern;
mod permission;
mod readable;
mod role;
mod rule;
mod service_rule;
mod token;

pub use binding::{Binding, BindingParts, Claims};
pub use issuer::{ISSUERS_MAX, Issuer, IssuerParts, KEYS_PER_ISSUER_MAX, KeyOrigin};
pub use jwt_identity::{JWT_LEN_MAX, JwtIdentity, JwtProblem, is_jwt};
pub use key_rule::{KeyAction, KeyPattern, KeyPermission, KeyRule};
pub use mirror_rule::{MirrorPermission, MirrorRule};
pub use pattern::ServicePattern;
pub use permission::{ClusterAction, Permission, ServiceAction};
pub use readable::{ReadableServices, VisibleTarget};
pub use role::{Role, RoleCondition};
pub use rule::{AnyPermission, AnyRule, RuleKind};
pub use service_rule::{Rule, RuleAction};
pub use token::{TOKEN_PREFIX, Token, TokenHash, TokenId, TokenSecret, TokenText};
