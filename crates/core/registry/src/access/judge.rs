//! Judges a caller by one view.

use std::{collections::BTreeMap, fmt};

use quorate_model::{
    AnyPermission, LeaseId, Permission,
    keys::{KeyAction, KeyPermission},
};
use quorate_state::{Sender, State};

use super::{Caller, Grants, Needs, TokenProblem};
use crate::Error;

/// Judges a caller by one view of the state, as if access were enforced.
pub(crate) struct Judge<'a> {
    state: &'a State,
    grants: Result<Grants, TokenProblem>,
    sender: Option<Sender>,
    /// The verdicts about leases, each of which may have many instances.
    leases: BTreeMap<LeaseId, bool>,
}

/// The reason why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Refusal {
    /// The caller has no valid token.
    Token(TokenProblem),
    /// The caller lacks a permission.
    Permission(AnyPermission),
    /// The caller may not use this lease.
    Lease(LeaseId),
    /// The caller may not use this strict lease.
    StrictLease(LeaseId),
    /// The caller does not use TLS, which is still optional. This is only recorded.
    PlainText,
}

// === impl Refusal ===

impl Refusal {
    /// The permission that a request needed: the missing one if it is known, or else its first.
    pub(crate) fn describe(&self, needs: &Needs) -> String {
        match (self, needs.permissions.first()) {
            (Self::Token(_), Some(first)) => first.to_string(),
            _ => self.to_string(),
        }
    }

    /// The missing permission, as the only need of a request.
    pub(crate) fn missing(&self, needs: &Needs) -> Option<Needs> {
        Some(match self {
            Self::Token(_) => needs
                .permissions
                .first()
                .cloned()
                .map_or(Permission::Token.into(), Needs::from),
            Self::Permission(permission) => permission.clone().into(),
            Self::Lease(lease) | Self::StrictLease(lease) => Needs {
                leases: vec![*lease],
                ..Needs::default()
            },
            Self::PlainText => return None,
        })
    }
}

// === impl Judge ===

impl<'a> Judge<'a> {
    /// `now_ms` is the wall-clock time of this member, which decides whether a token has expired.
    pub(crate) fn new(caller: &Caller, state: &'a State, now_ms: u64) -> Self {
        let sender = caller.verify(state.access(), now_ms);
        let grants = sender.as_ref().map(|sender| Grants::of(sender, state.access()));
        Self {
            state,
            grants: grants.map_err(|problem| *problem),
            sender: sender.ok(),
            leases: BTreeMap::new(),
        }
    }

    /// Checks all needs of a request.
    pub(crate) fn check(&mut self, needs: &Needs) -> Result<(), Refusal> {
        let grants = self.grants.as_ref().map_err(|problem| Refusal::Token(*problem))?;
        let state = self.state;
        let may_be_strict = |lease: &LeaseId| state.lease(*lease).is_none_or(|record| record.strict().is_some());
        let is_about_locks = needs.accepts_strict_leases
            && needs.leases.iter().all(may_be_strict)
            && grants.allows(&KeyPermission::Any(KeyAction::Write).into());
        let missing = needs.permissions.iter().find(|permission| !grants.allows(permission));
        if let Some(missing) = missing.filter(|_| !is_about_locks) {
            return Err(Refusal::Permission(missing.clone()));
        }
        let holder = needs.holder.as_ref();
        let granted = holder.and_then(|(owner, incarnation)| {
            state.lease_used_by_grant(owner.as_ref(), *incarnation, self.sender.as_ref())
        });
        for lease in needs.leases.iter().copied().chain(granted) {
            let may_use = || state.lease(lease).is_none_or(|record| grants.may_use(record));
            if !*self.leases.entry(lease).or_insert_with(may_use) {
                let refusal = if state.is_strict(lease) {
                    Refusal::StrictLease
                } else {
                    Refusal::Lease
                };
                return Err(refusal(lease));
            }
        }
        Ok(())
    }

    /// The permissions of the caller; none without a valid token.
    pub(crate) fn into_grants(self) -> Grants {
        self.grants.unwrap_or(Grants::Roles(Vec::new()))
    }
}

/// The missing permission.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(_) => f.write_str("a valid token"),
            Self::Permission(permission) => permission.fmt(f),
            Self::Lease(lease) => write!(f, "register on the services of lease {lease}"),
            Self::StrictLease(lease) => write!(f, "key-write on the keys of lease {lease}"),
            Self::PlainText => f.write_str("a connection with TLS"),
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Token(TokenProblem::Missing) => Self::NoToken,
            Refusal::Token(TokenProblem::OutdatedJwt) => Self::OutdatedJwt,
            Refusal::Token(problem) => Self::Unauthenticated {
                problem: problem.to_string(),
            },
            // The error advises to add the permission to a role, so it has the form of a rule.
            Refusal::Permission(AnyPermission::Base(Permission::AnyService(action))) => Self::PermissionDenied {
                permission: format!("{} NAMESPACE/SERVICE", action.as_str()),
            },
            Refusal::Permission(_) | Refusal::Lease(_) | Refusal::StrictLease(_) | Refusal::PlainText => {
                Self::PermissionDenied {
                    permission: refusal.to_string(),
                }
            }
        }
    }
}
