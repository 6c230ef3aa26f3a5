//! Access control: judges the requests of callers by the roles of their tokens.
//!
//! Front ends create a [`Caller`] for each request, and call the registry through
//! [`Registry::on_behalf_of`](crate::Registry::on_behalf_of). There is no other way to read or write, so that no
//! handler can omit the check.
//!
//! # Invariants
//!
//! - A read is judged by the view that answers it.
//! - A write carries the revision of the access rules that allowed it. The state machine rejects it if a caller has lost
//!   permissions since, or if its sender may not use one of its leases. This member then judges it again by a newer view.
//! - A request is refused only by a view that a quorum has confirmed, because this member may lag behind the change that
//!   gave the permission.
//! - After a start, a member serves callers only once it has caught up, if it may have missed a revocation.

mod aliases;
mod audit;
pub(crate) mod authorization;
mod caller;
mod caller_key;
mod grants;
mod judge;
mod jwt;
mod key_refresh;
mod load_reporter;
mod lockout;
mod logins;
mod needs;
mod policy;
mod refused_callers;
pub(crate) mod requests;
mod sources;
pub(crate) mod token_expiry;
mod token_uses;

pub use aliases::{ALIASES_KEY, ALIASES_MAX, aliases};
pub use audit::{AuditEvent, AuditLog, AuditRecord, AuditStatus};
pub use caller::{AdminToken, Caller, CallerLabel, Credential, InvalidAdminToken, RequestSource};
pub use caller_key::CallerKey;
pub use jwt::check_listed_keys;
pub use key_refresh::FetchKeys;
pub use logins::LoginRequests;
pub use policy::AccessPolicy;
pub use refused_callers::{RefusedCaller, RefusedCallerList};
pub use sources::SourcePage;

pub(crate) use audit::Audit;
pub(crate) use caller::{TokenProblem, hash_imported, hash_secret};
pub(crate) use grants::Grants;
pub(crate) use judge::{Judge, Refusal};
pub(crate) use jwt::JwtCache;
pub(crate) use key_refresh::KeyRefresh;
pub(crate) use load_reporter::LoadReporter;
pub(crate) use needs::{Needs, target_of, target_of_mutation};
pub(crate) use refused_callers::RefusedCallers;
pub(crate) use token_uses::{OpenCall, TokenUses};
