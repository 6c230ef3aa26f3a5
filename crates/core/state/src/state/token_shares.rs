//! The numbers of objects by token, over all parts of the state.

use quorate_model::TokenId;

use super::State;
use crate::{
    Counted, LeaseRecord, Rejection, TokenUsage,
    token_shares::{TokenShares, has_room},
};

impl State {
    /// Rejects further sessions of the sender. Sessions can last for ever, so a token inherits the counts of the revoked
    /// and expired tokens of its team: otherwise each rotation would take more of the reserve.
    pub(crate) fn check_sessions(&self, shares: &TokenShares, counted: Counted, more: usize) -> Result<(), Rejection> {
        shares.check(counted, self.sender_token(), more)?;
        let sender = self.sender_token().and_then(|id| self.access().token(id));
        let Some(sender) = sender.filter(|_| more > 0 && shares.total() + more > counted.limit()) else {
            return Ok(());
        };
        let is_own = |id: TokenId| {
            let has_ended = self
                .access()
                .token(id)
                .is_none_or(|it| it.has_expired(sender.created_at_ms));
            let team = || self.leases_of_token(id, None).next().and_then(LeaseRecord::team);
            id == sender.id || (has_ended && team().is_some_and(|team| team.roles().iter().eq(sender.roles())))
        };
        let counts = shares.iter().filter(|(token, _)| token.is_some_and(is_own));
        let own: usize = counts.map(|(_, count)| count).sum();
        if own + more <= counted.floor() || has_room(counted.limit(), own + more - 1, shares.total() + more - 1) {
            return Ok(());
        }
        let own = own as u64;
        let total = shares.total() as u64;
        Err(Rejection::ShareExhausted { counted, own, total })
    }

    /// All counts, ordered by kind and token.
    pub fn token_usage(&self) -> impl Iterator<Item = TokenUsage> {
        self.token_shares().flat_map(|(counted, shares)| {
            shares
                .iter()
                .map(move |(token, count)| TokenUsage { counted, token, count })
        })
    }

    fn token_shares(&self) -> impl Iterator<Item = (Counted, &TokenShares)> {
        let sessions = self.leases().sessions();
        [
            (Counted::Leases, self.leases().shares()),
            (Counted::Sessions, &sessions.all),
            (Counted::EndlessSessions, &sessions.endless),
            (Counted::DependentSessions, &sessions.dependent),
            (Counted::DependentLocks, &sessions.dependent_locks),
            (Counted::LockDelays, self.keys().delay_shares()),
        ]
        .into_iter()
        .chain(self.creator_shares())
    }
}
