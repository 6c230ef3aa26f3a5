//! The claims of origins, and the demotion of active copies that stay suspect.

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    Instance, LeaseId, LogTime,
    claim::{ClaimAction, ClaimRequest, ClaimRole, ClaimStatus, DEMOTE_AFTER_MS},
    limits, old_rules,
    traffic::Traffic,
};

use super::{Created, State};
use crate::{
    CopyWrite, Event, LeaseRecord,
    format::ObjectV1,
    origins::{Claim, Demotion, OriginKey, OriginObject, Phase},
};

/// Claims count towards the limit of origins, and each demotion belongs to a lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Claims {
    by_origin: OrdMap<OriginKey, Claim>,
    by_lease: OrdMap<LeaseId, OriginKey>,
    demotions: OrdMap<LeaseId, Demotion>,
    due: OrdSet<(LogTime, LeaseId)>,
}

// === impl Claims ===

impl Claims {
    pub(super) fn into_objects(self) -> impl Iterator<Item = ObjectV1> + Send {
        let claims = self
            .by_origin
            .into_iter()
            .map(|(key, claim)| ObjectV1::claim(&key, &claim));
        claims.chain(self.demotions.into_iter().map(|(id, it)| ObjectV1::demotion(id, it)))
    }

    pub(super) fn object_count(&self) -> usize {
        self.by_origin.len() + self.demotions.len()
    }

    pub(super) fn next_due(&self) -> Option<LogTime> {
        self.due.get_min().map(|(at, _)| *at)
    }

    /// Adds the demotion of an instance to its traffic.
    pub(super) fn complete(&self, instance: &Instance, mut traffic: Traffic) -> Traffic {
        let demotion = instance.lapse().and_then(|_| self.demotions.get(&instance.lease()?));
        traffic.is_demoted = demotion == Some(&Demotion::Done) && !instance.is_standby();
        traffic
    }
}

// === impl State ===

impl State {
    /// The relation of a process to the claim of the origin of `write`, and the lease if the process is the holder.
    pub fn claim_status(&self, write: &CopyWrite, request: &ClaimRequest) -> (ClaimStatus, Option<LeaseId>) {
        let Some(claim) = self.claim(&write.key()) else {
            return (ClaimStatus::default(), None);
        };
        let is_own = claim.process == request.process;
        let is_active = self.is_active(claim);
        let copies = self.origin(&write.namespace, &write.origin.name);
        let is_renewed = is_active || copies.is_some_and(|it| it.suspect < it.count);
        // An observer learns of another source in any case, so that it can compare the copies before it takes over.
        let checks_source = is_renewed || request.action == ClaimAction::Observe;
        let role = if is_own && claim.phase == Phase::Released {
            ClaimRole::Released
        } else if !is_own && checks_source && !claim.source.overlaps(&request.source) {
            ClaimRole::Refused
        } else if self.precedes_restore(claim) {
            ClaimRole::Vacant
        } else if is_own {
            ClaimRole::Holder
        } else {
            ClaimRole::Spare
        };
        let status = ClaimStatus::new(role, is_active && claim.phase == Phase::CaughtUp, claim.has_spare);
        (status, (role == ClaimRole::Holder).then_some(claim.lease))
    }

    /// Whether a request needs a log entry.
    pub fn changes_claim(&self, write: &CopyWrite, request: &ClaimRequest) -> bool {
        self.next_claim(write, request).is_some()
    }

    /// Whether the origin of `write` has a claim that no process renews.
    pub(crate) fn has_inactive_claim(&self, write: &CopyWrite) -> bool {
        self.claim(&write.key()).is_some_and(|claim| !self.is_active(claim))
    }

    /// Whether its lease has also lapsed. The last renewal of copies by a holder may arrive after its release.
    pub fn has_lapsed_claim(&self, write: &CopyWrite) -> bool {
        let record = self.claim(&write.key()).and_then(|claim| self.lease(claim.lease));
        record.is_some_and(|record| record.lapsed().is_some())
    }

    /// The claim after a request, if it changes. For a new holder, it names the lease that this entry has to create.
    pub(crate) fn next_claim(&self, write: &CopyWrite, request: &ClaimRequest) -> Option<Claim> {
        let phase = match request.action {
            ClaimAction::Observe => return None,
            ClaimAction::Take | ClaimAction::Wait | ClaimAction::Keep => Phase::Starting,
            ClaimAction::Confirm => Phase::CaughtUp,
            ClaimAction::Release => Phase::Released,
        };
        let taken = Claim {
            lease: self.revision().into(),
            process: request.process,
            source: request.source.clone(),
            keeps_suspect: request.keeps_suspect,
            phase,
            has_spare: false,
        };
        let current = self.claim(&write.key());
        let waits = request.action == ClaimAction::Wait;
        let next = match self.claim_status(write, request).0.role {
            ClaimRole::Vacant => (phase != Phase::Released).then_some(taken),
            ClaimRole::Holder => current.map(|it| Claim {
                lease: it.lease,
                phase: phase.max(it.phase),
                has_spare: it.has_spare,
                ..taken
            }),
            ClaimRole::Spare if waits && self.is_active(current?) => current.map(|it| Claim {
                has_spare: true,
                ..it.clone()
            }),
            ClaimRole::Spare => (waits || request.action == ClaimAction::Take).then_some(taken),
            ClaimRole::Released | ClaimRole::Refused => None,
        };
        next.filter(|next| Some(next) != current)
    }

    pub(crate) fn claim(&self, key: &OriginKey) -> Option<&Claim> {
        self.claims.by_origin.get(key)
    }

    fn is_active(&self, claim: &Claim) -> bool {
        let is_live = self.lease(claim.lease).is_some_and(|record| record.lapsed().is_none());
        is_live && claim.phase != Phase::Released && !self.precedes_restore(claim)
    }

    /// The holder in a backup may have ended long ago, and must not delay the repair of the copies.
    pub(crate) fn precedes_restore(&self, claim: &Claim) -> bool {
        self.cluster().is_some_and(|it| claim.lease.get() <= it.base.get())
    }

    /// Sets or removes a claim. Also removes the lease of a previous holder.
    pub(crate) fn put_claim(&mut self, key: &OriginKey, claim: Option<Claim>) {
        let previous = self.claims.by_origin.remove(key);
        let existed = previous.is_some() || self.has_origin(&key.0, &key.1);
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::claim(key, &previous));
            self.claims.by_lease.remove(&previous.lease);
            if claim.as_ref().is_none_or(|it| it.lease != previous.lease) {
                self.remove_lease(previous.lease);
            }
        }
        if let Some(claim) = claim {
            self.add_to_hash(&ObjectV1::claim(key, &claim));
            self.claims.by_lease.insert(claim.lease, key.clone());
            self.claims.by_origin.insert(key.clone(), claim);
        }
        self.count_created(&Created::Origin(key.0.clone(), key.1.clone()), existed);
    }

    /// Follows the lapse, the revival or the removal of a lease.
    pub(super) fn follow_lease_of_mirror(&mut self, id: LeaseId) {
        let Some(record) = self.lease(id) else {
            if let Some(key) = self.claims.by_lease.get(&id).cloned() {
                self.put_claim(&key, None);
            }
            return self.put_demotion(id, None);
        };
        if !record.holds_copies() {
            return;
        }
        let copy = self.lease_instances(id).next().and_then(|key| self.instance(&key));
        let claim = copy.and_then(|it| self.claim(&(it.key().namespace.clone(), it.origin()?.name.clone())));
        let lapsed = record.lapsed().filter(|_| claim.is_some_and(|it| !it.keeps_suspect));
        let demotion = lapsed.map(|it| Demotion::Due(it.lapse.at.plus_ms(DEMOTE_AFTER_MS)));
        self.put_demotion(id, demotion);
    }

    fn put_demotion(&mut self, id: LeaseId, demotion: Option<Demotion>) {
        if let Some(previous) = self.claims.demotions.get(&id).copied() {
            self.claims.demotions.remove(&id);
            self.remove_from_hash(&ObjectV1::demotion(id, previous));
            if let Demotion::Due(at) = previous {
                self.claims.due.remove(&(at, id));
            }
        }
        if let Some(demotion) = demotion {
            self.claims.demotions.insert(id, demotion);
            self.add_to_hash(&ObjectV1::demotion(id, demotion));
            if let Demotion::Due(at) = demotion {
                self.claims.due.insert((at, id));
            }
        }
    }

    /// Demotes the copies of due leases, and leaves half of the remaining events for expiries. Returns the number of leases.
    pub(crate) fn demote_copies(&mut self, events: &mut Vec<Event>) -> usize {
        let mut count = 0;
        let mut cost = events.len();
        let half = usize::midpoint(cost, limits::EVENTS_PER_ENTRY_MAX);
        while let Some((at, id)) = self.claims.due.get_min().copied() {
            cost += self.lease(id).map_or(0, LeaseRecord::instance_count);
            if at > self.log_time || cost > limits::EVENTS_PER_ENTRY_MAX || (cost > half && count > 0) {
                break;
            }
            self.apply_demotion(id, Demotion::Done, events);
            count += 1;
        }
        count
    }

    fn apply_demotion(&mut self, id: LeaseId, demotion: Demotion, events: &mut Vec<Event>) {
        self.put_demotion(id, Some(demotion));
        for copy in self.instances_of(id) {
            let traffic = self.claims.complete(&copy, copy.traffic().clone());
            events.extend(self.replace_traffic(&copy, traffic));
        }
    }

    /// Rejects an object that exists already, or whose lease does not fit it.
    pub(super) fn restore_origin_object(&mut self, object: OriginObject) -> bool {
        let (OriginObject::Claim(_, Claim { lease: id, .. }) | OriginObject::Demotion(id, _)) = &object;
        let is_unused = !self.claims.by_lease.contains_key(id) && !self.claims.demotions.contains_key(id);
        let record = self.lease(*id).filter(|it| it.holds_copies() && is_unused);
        let Some(record) = record.filter(|_| self.feature_level >= old_rules::CLAIMS) else {
            return false;
        };
        let is_empty = record.instance_count() == 0;
        let has_lapsed = record.lapsed().is_some();
        match object {
            OriginObject::Claim(key, claim) if is_empty && self.claim(&key).is_none() => {
                self.put_claim(&key, Some(claim));
            }
            OriginObject::Demotion(id, demotion) if has_lapsed => self.apply_demotion(id, demotion, &mut Vec::new()),
            OriginObject::Claim(..) | OriginObject::Demotion(..) => return false,
        }
        true
    }
}
