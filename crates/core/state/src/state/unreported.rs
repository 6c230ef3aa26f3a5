//! Checks whose results can no longer be reported, because the token of their lease has ended or lost its rule.
//!
//! Such checks are critical while the lease is lapsed, so that a guard keeps no outdated result in responses. A revival
//! restores the result: the holder may have another token by now, and reports only changes.

use std::{cell::OnceCell, collections::BTreeSet};

use quorate_model::{
    CheckOutput, CheckState, FeatureLevel, Health, Instance, LeaseId, Role, RoleName, ServiceKey, Term, Token, TokenId,
    Verdict,
};

use super::State;
use crate::{Grantor, Sender, leases::may_register};

/// The output for each last result. These texts are stored, so they must never change.
const OUTPUTS: [(Verdict, &str); 2] = [
    (
        Verdict::Passing,
        "the token may no longer report results for this service; last result: passing",
    ),
    (
        Verdict::Warning,
        "the token may no longer report results for this service; last result: warning",
    ),
];

/// The time that the leader may take to commit a lapse after the end of the TTL.
const LAPSE_DELAY_MS: u64 = 2_000;

/// The data that the lapses of one entry share.
pub(crate) struct LapseContext {
    term: Term,
    wall_ms: Option<u64>,
    /// The roles of all valid tokens, apart from `admin`.
    roles_in_use: OnceCell<Vec<Role>>,
}

/// The permissions by which the holder of a lease is judged.
pub(super) enum HolderRights<'a> {
    Known(Vec<Role>),
    /// The holder has replaced its token by an unknown one.
    Presumed {
        /// The successor may have registered other services with roles of its own.
        grantor: Grantor,
        /// The roles of the first token, unless one was deleted. The successor probably has the same.
        former: Option<Vec<Role>>,
        /// Absent if the first token had the role `admin`.
        in_use: Option<&'a [Role]>,
    },
}

// === impl LapseContext ===

impl LapseContext {
    pub(crate) fn new(term: Term, wall_ms: Option<u64>) -> Self {
        Self {
            term,
            wall_ms,
            roles_in_use: OnceCell::new(),
        }
    }

    fn is_valid(&self, token: &Token) -> bool {
        self.wall_ms.is_none_or(|now| !token.has_expired(now))
    }

    fn roles_in_use(&self, state: &State) -> &[Role] {
        self.roles_in_use
            .get_or_init(|| {
                let mut names = BTreeSet::<&RoleName>::new();
                for token in state.access.tokens_after(None).filter(|token| self.is_valid(token)) {
                    names.extend(token.roles());
                }
                state
                    .access
                    .roles()
                    .filter(|role| names.contains(role.name()))
                    .cloned()
                    .collect::<Vec<Role>>()
            })
            .as_slice()
    }

    /// The milliseconds since a token has expired or was revoked. Log time measures them only within one term.
    fn ms_since_end(&self, state: &State, id: TokenId) -> Option<u64> {
        if let Some(token) = state.access.token(id) {
            return self.wall_ms?.checked_sub(token.expires_at_ms?);
        }
        let (at, term) = *state.holders.revocations.get(&id)?;
        (term == self.term).then(|| state.log_time.ms_since(at))
    }
}

// === impl HolderRights ===

impl HolderRights<'_> {
    fn has_lost(&self, service: &ServiceKey) -> bool {
        let lacks_rule = |roles: &[Role]| !may_register(roles, service);
        match self {
            Self::Known(roles) => lacks_rule(roles),
            Self::Presumed {
                grantor,
                former,
                in_use,
            } => {
                (grantor.is_full() || grantor.matches(service))
                    && (former.as_deref().is_some_and(lacks_rule) || in_use.is_some_and(lacks_rule))
            }
        }
    }
}

// === impl State ===

impl State {
    /// The rights of the holder of a lease that lapses now. Only a renewal after the end of its last known token shows
    /// that it has another one.
    pub(super) fn rights_of_holder<'a>(&self, id: LeaseId, context: &'a LapseContext) -> Option<HolderRights<'a>> {
        let record = self.lease(id).filter(|_| self.access.is_enforced())?;
        let adopter = self.holders.adopters.get(&id).copied();
        let (token, grantor) = (adopter.or(record.token())?, record.grantor()?);
        if self.access.token(token).is_some_and(|it| context.is_valid(it)) {
            return Some(HolderRights::Known(self.access.roles_of(Sender::Token(token))));
        }
        let silent_ms = record.lease().ttl.as_ms() + LAPSE_DELAY_MS;
        if context.ms_since_end(self, token).is_some_and(|ms| ms <= silent_ms) {
            return Some(HolderRights::Known(Vec::new()));
        }
        let names = record.team()?.roles();
        let former: Option<Vec<Role>> = names.iter().map(|name| self.access.role(name)).collect();
        Some(HolderRights::Presumed {
            grantor: grantor.clone(),
            former: former.filter(|_| adopter.is_none()),
            in_use: (!names.contains(&RoleName::admin())).then(|| context.roles_in_use(self)),
        })
    }

    /// The states of the checks of an instance after the lapse of a holder with these rights, or else without a lapse.
    pub(super) fn checks_after_lapse(
        &self,
        instance: &Instance,
        rights: Option<&HolderRights<'_>>,
    ) -> Box<[CheckState]> {
        if instance.origin().is_some() {
            return instance.check_states().into();
        }
        let rights = rights.filter(|_| !instance.spec().checks().is_empty());
        let is_denied = rights.is_some_and(|rights| rights.has_lost(&instance.key().service_key()));
        let states = instance.checks().enumerate().map(|(index, (check, state))| {
            let options = instance.spec().checks().options(index);
            if check.probe.is_active() || options.ttl.is_some() || options.remove_after.is_some() {
                return state.clone();
            }
            let last = self.last_reported(state);
            match OUTPUTS
                .iter()
                .find(|(verdict, _)| is_denied && Health::from(*verdict) == last.health)
            {
                Some((_, output)) => last.after_report(Verdict::Critical, CheckOutput::from_lossy(output)),
                None => last,
            }
        });
        states.collect()
    }

    /// The state of a check by its last report.
    pub(crate) fn last_reported(&self, state: &CheckState) -> CheckState {
        let is_judged = self.feature_level >= FeatureLevel::TOKEN_SHARES && state.health == Health::Critical;
        match OUTPUTS
            .iter()
            .find(|(_, output)| is_judged && *output == state.output.as_str())
        {
            Some((verdict, _)) => state.after_report(*verdict, CheckOutput::default()),
            None => state.clone(),
        }
    }
}
