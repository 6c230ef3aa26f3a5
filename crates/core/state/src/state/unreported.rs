//! Checks whose results can no longer be reported, because the token of their lease has lost the rule for the service.
//!
//! Such checks are critical while the lease is lapsed, so that a guard keeps no outdated result in responses. A revival
//! restores the result: the holder may have another token by now, and reports only changes.

use quorate_model::{CheckOutput, CheckState, FeatureLevel, Health, Instance, LeaseId, Role, ServiceKey, Verdict};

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

/// The permissions by which the holder of a lease is judged.
pub(super) struct HolderRights {
    roles: Vec<Role>,
    /// The patterns of a revoked token. Its successor may have registered other services with roles of its own.
    revoked: Option<Grantor>,
}

// === impl HolderRights ===

impl HolderRights {
    fn has_lost(&self, service: &ServiceKey) -> bool {
        !may_register(&self.roles, service)
            && self
                .revoked
                .as_ref()
                .is_none_or(|grantor| grantor.is_full() || grantor.matches(service))
    }
}

// === impl State ===

impl State {
    /// The rights of the token that has granted a lease. A revoked token has probably been replaced by one with the same
    /// roles, unless one of them was deleted.
    pub(super) fn rights_of_holder(&self, id: LeaseId) -> Option<HolderRights> {
        let record = self.lease(id).filter(|_| self.access.is_enforced())?;
        let (token, grantor) = (record.token()?, record.grantor()?);
        if self.access.token(token).is_some() {
            let roles = self.access.roles_of(Sender::Token(token));
            return Some(HolderRights { roles, revoked: None });
        }
        let names = record.team()?.roles().iter();
        Some(HolderRights {
            roles: names
                .map(|name| self.access.role(name))
                .collect::<Option<Vec<Role>>>()?,
            revoked: Some(grantor.clone()),
        })
    }

    /// The states of the checks of an instance after the lapse of a holder with these rights, or else without a lapse.
    pub(super) fn checks_after_lapse(&self, instance: &Instance, rights: Option<&HolderRights>) -> Box<[CheckState]> {
        if instance.origin().is_some() {
            return instance.check_states().into();
        }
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
