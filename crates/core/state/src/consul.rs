//! The commands for the keys and sessions of the Consul API, and their results.
//!
//! They use the keys of the default namespace, and strict leases. See docs/adr/0039-consul-keys.md.

mod session;
mod verbs;

use quorate_model::keys::ConsulSessionId;

pub use session::{ConsulSession, Dependency, SessionCounts, SessionGrant};
pub(crate) use session::{
    DEPENDENT_LOCKS_MAX, DEPENDENT_SESSIONS_MAX, ENDLESS_SESSIONS_MAX, SESSION_OWNER, SESSIONS_MAX,
};
pub use verbs::{ConsulEntry, Content, KeyVerb, Verb, VerbFailure, VerbOutcome, Verbs};
pub(crate) use verbs::{READ_LEN_MAX, READ_WITH_WRITES_LEN_MAX};

/// A write through the Consul API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsulCommand {
    /// Applies all verbs, or none.
    Write(Verbs),
    /// Creates a session. The same nonce gets the same session.
    CreateSession(SessionGrant),
    /// Ends a session, if it exists.
    DestroySession(ConsulSessionId),
    /// Stores a token with an imported secret. With `true`, it replaces the roles and the expiry of an earlier import.
    ImportToken(quorate_model::Token, bool),
    /// Creates, replaces or deletes a prepared query.
    WriteQuery(crate::QueryWrite),
}
