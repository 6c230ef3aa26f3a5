//! Checks whose results can no longer be reported: the holder of their lapsed lease has said that it is denied.
//!
//! Such checks are critical, so that a guard keeps no outdated result in responses. A revival restores the result,
//! because holders report only changes.

use std::collections::BTreeSet;

use quorate_model::{
    Check, CheckOutput, CheckState, Health, Incarnation, Instance, LeaseId, Owner, Revision, Verdict, old_rules,
};

use super::State;
use crate::LeaseRecord;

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

/// The states after `change` of each reported check, if one differs.
fn changed_checks(
    instance: &Instance,
    change: impl Fn(&Check, &CheckState) -> CheckState,
) -> Option<Box<[CheckState]>> {
    let states = instance.checks().map(|(check, state)| {
        if check.probe.is_active() || instance.origin().is_some() {
            state.clone()
        } else {
            change(check, state)
        }
    });
    let states: Box<[CheckState]> = states.collect();
    (*states != *instance.check_states()).then_some(states)
}

// === impl State ===

impl State {
    /// The leases of an owner whose incarnation or stored hash is `proven`. The indexes lack those that a registration
    /// has created, so these have to be `named`.
    fn reported_leases(&self, owner: Option<&Owner>, proven: Incarnation, named: Option<LeaseId>) -> Vec<&LeaseRecord> {
        let is_proven = |it: &&LeaseRecord| {
            it.lease().owner.as_ref() == owner && (it.lease().incarnation == proven || it.secret_hash() == Some(proven))
        };
        if let Some(id) = named {
            return self.leases.of_client(id).into_iter().filter(is_proven).collect();
        }
        let stored = self.leases.of_secret(owner, proven).filter(is_proven);
        let further = stored.filter(|it| it.lease().incarnation != proven);
        self.leases.of_holder(owner, proven).chain(further).collect()
    }

    /// The leases that a report covers, each with the hash that proves it. This examines no instance.
    pub fn leases_of_report(
        &self,
        owner: Option<&Owner>,
        (incarnation, stored): (Incarnation, Incarnation),
        named: Option<LeaseId>,
    ) -> Vec<(LeaseId, Incarnation)> {
        let by_incarnation = (self.reported_leases(owner, incarnation, named).into_iter())
            .filter(|it| it.lease().incarnation == incarnation)
            .map(|it| (it.lease().id, incarnation));
        let by_stored = (self.reported_leases(owner, stored, named).into_iter())
            .filter(|it| it.secret_hash() == Some(stored) && it.lease().incarnation != incarnation)
            .map(|it| (it.lease().id, stored));
        by_incarnation.chain(by_stored).collect()
    }

    /// The lapsed leases of a holder that its denial would change, each with the revision of its lapse.
    pub fn lapses_to_deny(
        &self,
        owner: Option<&Owner>,
        proven: Incarnation,
        named: Option<LeaseId>,
    ) -> Vec<(LeaseId, Revision)> {
        self.reported_leases(owner, proven, named)
            .into_iter()
            .filter_map(|record| Some((record.lease().id, record.lapsed()?.lapse.revision)))
            .filter(|(id, _)| {
                self.instances_of(*id)
                    .iter()
                    .any(|it| self.checks_after_denial(it).is_some())
            })
            .collect()
    }

    /// The leases of a denied holder that the report of its stop would change.
    pub fn leases_to_abandon(
        &self,
        owner: Option<&Owner>,
        proven: Incarnation,
        named: Option<LeaseId>,
    ) -> Vec<LeaseId> {
        self.reported_leases(owner, proven, named)
            .into_iter()
            .filter(|record| record.can_be_abandoned())
            .map(|record| record.lease().id)
            .collect()
    }

    /// The leases among `ids` whose revival would undo a denial, each once.
    pub fn denied_leases(&self, ids: impl Iterator<Item = LeaseId>) -> BTreeSet<LeaseId> {
        let mut lapsed: BTreeSet<LeaseId> = ids.filter(|id| self.leases.is_lapsed(*id)).collect();
        lapsed.retain(|id| {
            self.leases.get(*id).is_some_and(LeaseRecord::is_abandoned)
                || (self.instances_of(*id).iter()).any(|it| self.checks_after_revival(it).is_some())
        });
        lapsed
    }

    pub(crate) fn set_secret_hash(&mut self, id: LeaseId, hash: Incarnation) {
        self.change_lease(id, |leases| leases.set_secret_hash(id, hash));
    }

    pub(crate) fn set_abandoned(&mut self, id: LeaseId, is_abandoned: bool) {
        self.change_lease(id, |leases| leases.set_abandoned(id, is_abandoned));
    }

    /// The states of the checks of an instance whose holder is denied, if they change.
    pub(crate) fn checks_after_denial(&self, instance: &Instance) -> Option<Box<[CheckState]>> {
        changed_checks(instance, |check, state| {
            let Some((_, output)) = OUTPUTS.iter().find(|(it, _)| Health::from(*it) == state.health) else {
                return state.clone();
            };
            let timer = self.check_timer(instance.key(), &check.name);
            let output = match timer.and_then(|id| self.lease(id)) {
                None => CheckOutput::from_lossy(output),
                // Only a guard has postponed the expiry.
                Some(timer) if timer.lapsed().is_some() => CheckOutput::expired(state.output.as_str()),
                // Another process may report a check with a TTL.
                Some(_) => return state.clone(),
            };
            state.after_report(Verdict::Critical, output)
        })
    }

    /// The states of the checks of a revived instance, if they change.
    pub(super) fn checks_after_revival(&self, instance: &Instance) -> Option<Box<[CheckState]>> {
        changed_checks(instance, |_, state| self.last_reported(state))
    }

    /// The state of a check by its last report.
    pub(crate) fn last_reported(&self, state: &CheckState) -> CheckState {
        let is_judged = self.feature_level >= old_rules::TOKEN_SHARES && state.health == Health::Critical;
        match OUTPUTS
            .iter()
            .find(|(_, output)| is_judged && *output == state.output.as_str())
        {
            Some((verdict, _)) => state.after_report(*verdict, CheckOutput::default()),
            None => state.clone(),
        }
    }
}
