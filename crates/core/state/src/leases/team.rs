//! Teams: the tokens that have the same roles.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{Role, RoleName, TokenId};

/// The sorted names of the roles that a token had when it created a lease. They outlast the revocation of the token.
/// The default has no roles. Guards use it for all leases without a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Team(Arc<[RoleName]>);

/// A token with its team.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TeamToken {
    pub(crate) team: Team,
    pub(crate) token: TokenId,
}

impl Team {
    /// None without roles.
    pub(crate) fn new(roles: &BTreeSet<RoleName>) -> Option<Self> {
        (!roles.is_empty()).then(|| Self(roles.iter().cloned().collect()))
    }

    pub(crate) fn roles(&self) -> &[RoleName] {
        &self.0
    }

    /// Whether a caller has all roles of the team.
    pub(super) fn is_covered_by(&self, roles: &[Role]) -> bool {
        self.0.iter().all(|name| roles.iter().any(|role| role.name() == name))
    }
}
