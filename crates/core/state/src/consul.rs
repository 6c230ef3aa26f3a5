//! The commands for the keys and sessions of the Consul API, and their results.
//!
//! They use the keys of the default namespace, and strict leases.
//!
//! In a transaction of Consul, each operation sees the earlier ones, and all failed ones are reported. A translation to
//! native transactions would need a read before each write, so a list of *verbs* is a command of its own.
//!
//! A session is a strict lease that lapses after twice its TTL, or never. Any end removes it at once, because the
//! clients of Consul rely on the lock delay. After each entry, the state machine judges the sessions that depend on the
//! changed instances, so no way of failing a check can miss them. Locks of sessions are advisory in all APIs, and
//! native locks are binding in all.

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
