//! Records which token the holder of a lease uses, and when tokens were revoked. Renewals are not in the log.

use imbl::OrdMap;
use quorate_model::{FeatureLevel, LeaseId, LogTime, Term, TokenId, limits};

use super::State;
use crate::format::ObjectV1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Holders {
    /// The token that has last repeated the grant of a lease with checks, unless it has created the lease.
    pub(super) adopters: OrdMap<LeaseId, TokenId>,
    /// The latest revocations: as many as the cluster can have tokens.
    pub(super) revocations: OrdMap<TokenId, (LogTime, Term)>,
}

// === impl Holders ===

impl Holders {
    pub(super) fn object_count(&self) -> usize {
        self.adopters.len() + self.revocations.len()
    }

    pub(super) fn into_objects(self) -> impl Iterator<Item = ObjectV1> + Send {
        let adopters = self
            .adopters
            .into_iter()
            .map(|(id, token)| ObjectV1::adopter(id, token));
        adopters.chain(
            self.revocations
                .into_iter()
                .map(|(id, at)| ObjectV1::revocation(id, at)),
        )
    }
}

// === impl State ===

impl State {
    /// Records the sender of a repeated grant. Only a lease with a grantor is protected from foreign grants.
    pub(crate) fn adopt_lease(&mut self, id: LeaseId) {
        if let Some(token) = self.sender_token().filter(|_| self.access.is_enforced())
            && let Some(record) = self.lease(id).filter(|it| it.grantor().is_some())
            && self.instances_of(id).iter().any(|it| !it.spec().checks().is_empty())
        {
            let adopter = (record.token() != Some(token)).then_some(token);
            self.set_adopter(id, adopter);
        }
    }

    /// Returns whether the lease had none.
    pub(super) fn set_adopter(&mut self, id: LeaseId, token: Option<TokenId>) -> bool {
        let previous = self.holders.adopters.get(&id).copied();
        if let Some(previous) = previous {
            self.holders.adopters.remove(&id);
            self.remove_from_hash(&ObjectV1::adopter(id, previous));
        }
        if let Some(token) = token {
            self.holders.adopters.insert(id, token);
            self.add_to_hash(&ObjectV1::adopter(id, token));
        }
        previous.is_none()
    }

    pub(super) fn restore_adopter(&mut self, id: LeaseId, token: TokenId) -> bool {
        self.feature_level >= FeatureLevel::TOKEN_SHARES
            && self.lease(id).is_some()
            && self.set_adopter(id, Some(token))
    }

    pub(crate) fn record_revocation(&mut self, token: TokenId, term: Term) {
        self.put_revocation(token, (self.log_time, term));
        let all = &self.holders.revocations;
        if all.len() > limits::TOKENS_MAX
            && let Some((at, oldest)) = all.iter().map(|(id, at)| (*at, *id)).min()
        {
            self.holders.revocations.remove(&oldest);
            self.remove_from_hash(&ObjectV1::revocation(oldest, at));
        }
    }

    /// Returns whether it is stored, and the first one of this id.
    pub(super) fn put_revocation(&mut self, token: TokenId, at: (LogTime, Term)) -> bool {
        if self.feature_level < FeatureLevel::TOKEN_SHARES {
            return false;
        }
        self.add_to_hash(&ObjectV1::revocation(token, at));
        let previous = self.holders.revocations.insert(token, at);
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::revocation(token, previous));
        }
        previous.is_none()
    }
}
