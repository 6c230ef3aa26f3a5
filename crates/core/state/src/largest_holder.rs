//! Finds the token with the most objects, for limits that evict old objects instead of rejecting new ones.

use imbl::OrdSet;
use quorate_model::TokenId;

use crate::token_shares::TokenShares;

/// The numbers of objects by token, in the order of their size.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RankedShares {
    shares: TokenShares,
    by_count: OrdSet<(usize, Option<TokenId>)>,
}

impl RankedShares {
    pub(crate) fn of(&self, token: Option<TokenId>) -> usize {
        self.shares.of(token)
    }

    /// The token with the most objects. The objects without a token count as those of one.
    pub(crate) fn largest(&self) -> Option<TokenId> {
        self.by_count.get_max().and_then(|(_, token)| *token)
    }

    pub(crate) fn add(&mut self, token: Option<TokenId>) {
        self.change(token, TokenShares::add);
    }

    pub(crate) fn remove(&mut self, token: Option<TokenId>) {
        self.change(token, TokenShares::remove);
    }

    fn change(&mut self, token: Option<TokenId>, change: fn(&mut TokenShares, Option<TokenId>, usize)) {
        self.by_count.remove(&(self.shares.of(token), token));
        change(&mut self.shares, token, 1);
        let count = self.shares.of(token);
        self.by_count.extend((count > 0).then_some((count, token)));
    }
}
