//! The tokens towards which overrides, settings, origins, guards and prepared queries count.
//!
//! The formats of these objects are released, so the token is a separate object of the state.

use imbl::OrdMap;
use quorate_model::{Instance, TokenId, old_rules};

use super::State;
use crate::{Counted, Rejection, created::Created, format::ObjectV1, token_shares::TokenShares};

/// The tokens of all such objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Creators {
    pub(super) tokens: OrdMap<Created, TokenId>,
    /// Also counts the objects without a token. Omits kinds without objects.
    shares: OrdMap<Counted, TokenShares>,
}

// === impl State ===

impl State {
    pub(crate) fn creator(&self, object: &Created) -> Option<TokenId> {
        self.creators.tokens.get(object).copied()
    }

    pub(crate) fn creator_shares(&self) -> impl Iterator<Item = (Counted, &TokenShares)> {
        self.creators.shares.iter().map(|(counted, shares)| (*counted, shares))
    }

    /// Rejects another object of a token that has used its share.
    pub(crate) fn check_creation(&self, counted: Counted, token: Option<TokenId>) -> Result<(), Rejection> {
        let shares = self.creators.shares.get(&counted);
        shares.map_or(Ok(()), |shares| shares.check(counted, token, 1))
    }

    /// Follows a change of an object. A new object counts towards the sender, and a replaced object keeps its token.
    pub(super) fn count_created(&mut self, object: &Created, existed: bool) {
        let counted = object.counted();
        match (existed, self.has_created(object)) {
            (false, true) => {
                self.creators.shares.entry(counted).or_default().add(None, 1);
                self.set_creator(object, self.sender_token());
            }
            (true, false) => {
                self.set_creator(object, None);
                let shares = self.creators.shares.entry(counted).or_default();
                shares.remove(None, 1);
                if shares.total() == 0 {
                    self.creators.shares.remove(&counted);
                }
            }
            (true, true) | (false, false) => {}
        }
    }

    /// Moves an object that is already counted to the share of another token.
    pub(crate) fn set_creator(&mut self, object: &Created, token: Option<TokenId>) {
        let previous = self.creator(object);
        if let Some(previous) = previous {
            self.creators.tokens.remove(object);
            self.remove_from_hash(&ObjectV1::creator(object, previous));
        }
        if let Some(token) = token {
            self.creators.tokens.insert(object.clone(), token);
            self.add_to_hash(&ObjectV1::creator(object, token));
        }
        let shares = self.creators.shares.entry(object.counted()).or_default();
        shares.remove(previous, 1);
        shares.add(token, 1);
    }

    /// Updates the index of copies. An origin exists while it has a copy or a claim.
    pub(super) fn update_origins(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        let origin_of = |it: &Instance| Some(Created::Origin(it.key().namespace.clone(), it.origin()?.name.clone()));
        if let Some(origin) = before.into_iter().chain(after).find_map(origin_of) {
            let existed = self.has_created(&origin);
            self.origins.update(before, after);
            self.count_created(&origin, existed);
        }
    }

    /// Rejects the token of an object that does not exist, or has one already.
    pub(super) fn restore_creator(&mut self, object: &Created, token: TokenId) -> bool {
        let is_valid =
            self.feature_level >= old_rules::TOKEN_SHARES && self.has_created(object) && self.creator(object).is_none();
        if is_valid {
            self.set_creator(object, Some(token));
        }
        is_valid
    }

    fn has_created(&self, object: &Created) -> bool {
        match object {
            Created::Override(target) => self.overrides.get(target).is_some(),
            Created::Settings(service) => self.settings.contains_key(service),
            Created::Minimum(service) => self.minimums.contains_key(service),
            Created::Origin(namespace, name) => {
                self.has_origin(namespace, name) || self.claim(&(namespace.clone(), name.clone())).is_some()
            }
            Created::Query(id) => self.queries.get(*id).is_some(),
            Created::Guard(scope) => self.guards.state(scope).is_some(),
        }
    }
}
