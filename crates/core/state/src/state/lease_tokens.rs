//! Lookups of leases that depend on a token.

use quorate_model::{Incarnation, Instance, LeaseId, Owner, TokenId, old_rules};

use super::State;
use crate::{
    LeaseRecord, Sender,
    leases::{Team, TeamToken},
};

/// The owners of all released agents begin with this text.
const AGENT_OWNER_PREFIX: &str = "agent:";

/// The most leases that one grant abandons, which limits the instances that its entry changes.
const LEFT_LEASES_MAX: usize = 4;

impl State {
    /// Records the token and the team of the sender in a new lease.
    pub(crate) fn created_by_sender(&self, record: LeaseRecord) -> LeaseRecord {
        let team = self.sender_with_token().and_then(|sender| match sender {
            Sender::Token(id) => Team::new(self.access().token(*id)?.roles()),
            Sender::Jwt(identity) => Team::new(&identity.team()),
            Sender::Administrator => None,
        });
        record.with_token(self.sender_token()).with_team(team)
    }

    /// The creator of the lease of an instance.
    pub(crate) fn team_token_of(&self, instance: &Instance) -> Option<TeamToken> {
        let record = self.lease(instance.lease()?)?;
        let team = record.team()?.clone();
        let token = record.token()?;
        Some(TeamToken { team, token })
    }

    /// The leases that a token has created, with ids after `after`, in order and without timers.
    pub fn leases_of_token(&self, token: TokenId, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        self.leases().of_token(token, after)
    }

    /// The number of sessions of the Consul API that a token has created.
    pub fn session_count_of(&self, token: TokenId) -> usize {
        self.leases().sessions().all.of(Some(token))
    }

    /// The existing lease that a grant for this holder returns to a token: its own, or else the oldest that it may use.
    /// It ignores the others, so that no token can take an incarnation from another.
    pub fn lease_for_grant(
        &self,
        owner: Option<&Owner>,
        incarnation: Incarnation,
        sender: Option<&Sender>,
    ) -> Option<&LeaseRecord> {
        let token = sender.and_then(Sender::token);
        let candidates = || self.leases().of_holder(owner, incarnation);
        let is_judged = self.access().is_enforced() && self.feature_level() >= old_rules::TOKEN_SHARES;
        let oldest = candidates().next()?;
        candidates().find(|record| record.token() == token).or_else(|| {
            let Some(sender) = sender.filter(|_| is_judged && token.is_some()) else {
                return Some(oldest);
            };
            let roles = self.access().roles_of(sender);
            candidates().find(|record| !self.is_protected(record) || record.may_be_used_by(&roles))
        })
    }

    /// The same, if that counts as a use of the lease.
    pub fn lease_used_by_grant(
        &self,
        owner: Option<&Owner>,
        incarnation: Incarnation,
        sender: Option<&Sender>,
    ) -> Option<LeaseId> {
        let record = self.lease_for_grant(owner, incarnation, sender)?;
        self.is_protected(record).then(|| record.lease().id)
    }

    /// The further leases of an agent's incarnation that the sender may use, beside the lease that its grant returns.
    /// A narrower token has created them, and an agent of 0.3.0 neither finds nor reports them.
    pub(crate) fn leases_left_by_agent(&self, owner: Option<&Owner>, incarnation: Incarnation) -> Vec<LeaseId> {
        let is_agent = owner.is_some_and(|it| it.as_str().starts_with(AGENT_OWNER_PREFIX));
        let sender = self.sender_with_token().filter(|_| is_agent);
        let Some(roles) = sender.map(|sender| self.access().roles_of(sender)) else {
            return Vec::new();
        };
        let granted = self.lease_for_grant(owner, incarnation, sender).map(|it| it.lease().id);
        (self.leases().of_holder(owner, incarnation))
            .filter(|it| Some(it.lease().id) != granted && it.can_be_abandoned() && it.may_be_used_by(&roles))
            .map(|it| it.lease().id)
            .take(LEFT_LEASES_MAX)
            .collect()
    }

    /// Any caller that may register gets a lease again whose grantor is not recorded: from level 4 on, only an empty one.
    fn is_protected(&self, record: &LeaseRecord) -> bool {
        record.grantor().is_some()
            || record.strict().is_some()
            || (record.instance_count() > 0 && self.feature_level() >= old_rules::TOKEN_SHARES)
    }
}
