//! Checks whose results can no longer be reported, because the token of their lease has lost the rule for the service.
//!
//! Such checks are critical while the lease is lapsed, so that a guard keeps no outdated result in responses. A revival
//! restores the result: the holder may have another token by now, and reports only changes.

use quorate_model::{CheckOutput, CheckState, FeatureLevel, Health, Instance, LeaseId, Role, Verdict};

use super::State;
use crate::{Sender, leases::may_register};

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

impl State {
    /// The roles of the token that has granted a lease. None for a revoked token, which has probably been replaced.
    pub(super) fn roles_of_holder(&self, id: LeaseId) -> Option<Vec<Role>> {
        let token = self.lease(id).filter(|record| record.grantor().is_some())?.token()?;
        let is_judged = self.access.is_enforced() && self.access.token(token).is_some();
        is_judged.then(|| self.access.roles_of(Sender::Token(token)))
    }

    /// The states of the checks of an instance after the lapse of a holder with these roles, or else without a lapse.
    pub(super) fn checks_after_lapse(&self, instance: &Instance, roles: Option<&[Role]>) -> Box<[CheckState]> {
        if instance.origin().is_some() {
            return instance.check_states().into();
        }
        let is_denied = roles.is_some_and(|roles| !may_register(roles, &instance.key().service_key()));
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
