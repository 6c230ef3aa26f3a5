//! Changes of the objects that make up the state. Each change also updates the state hash.

use std::sync::Arc;

use quorate_model::{
    AnyOverrideTarget, FeatureLevel, GuardScope, Instance, InstanceId, InstanceKey, InstanceParts, JoinNonce, LeaseId,
    LogTime, MemberId, NamespaceName, Override, Revision, Sequence, ServiceKey, ServiceName, ServiceSettings, TokenId,
    limits, old_rules,
};

use super::{BootstrappedCluster, Cluster, Created, State};
use crate::{
    Event, LeaseRecord, Limit, Rejection,
    catalog::Catalog,
    check_deadlines::{CheckDeadlines, CheckKey, Deadlines},
    format::{ObjectV1, object_hash},
    guards::{AgingCursor, Fault, GuardState, Guards},
    leases::{LapseState, Leases, OutcomeKey, RetainedOutcome},
    member_ids::MemberIds,
    overrides::Overrides,
    probers::Probers,
};

impl State {
    pub(crate) fn require_bootstrapped(&self) -> Result<(), Rejection> {
        self.bootstrapped.as_ref().map(|_| ()).ok_or(Rejection::NotBootstrapped)
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) fn leases(&self) -> &Leases {
        &self.leases
    }

    pub(crate) fn overrides(&self) -> &Overrides {
        &self.overrides
    }

    pub(crate) fn guards(&self) -> &Guards {
        &self.guards
    }

    pub(super) fn add_to_hash(&mut self, object: &ObjectV1) {
        self.hash = self.hash.plus(object_hash(object));
    }

    pub(super) fn remove_from_hash(&mut self, object: &ObjectV1) {
        self.hash = self.hash.minus(object_hash(object));
    }

    /// Advances the log time. An earlier time has no effect.
    pub(super) fn move_log_time(&mut self, time: LogTime) {
        if time <= self.log_time {
            return;
        }
        if let Some(object) = ObjectV1::log_time(self.log_time) {
            self.remove_from_hash(&object);
        }
        self.log_time = time;
        if let Some(object) = ObjectV1::log_time(time) {
            self.add_to_hash(&object);
        }
    }

    /// Raises the feature level. Returns whether it was lower before.
    pub(crate) fn raise_feature_level(&mut self, level: FeatureLevel) -> bool {
        let before = self.feature_level;
        if level <= before {
            return false;
        }
        if let Some(object) = ObjectV1::feature_level(before) {
            self.remove_from_hash(&object);
        }
        self.feature_level = level;
        if level >= old_rules::UNDO {
            self.keys.isolate_prefixes();
        }
        if let Some(object) = ObjectV1::feature_level(level) {
            self.add_to_hash(&object);
        }
        true
    }

    // --- the cluster and its members ---

    pub(crate) fn bootstrap(&mut self, cluster: Cluster, last_member: MemberId) {
        let cluster = BootstrappedCluster {
            cluster,
            member_ids: MemberIds::new(last_member),
        };
        self.add_to_hash(&cluster.object());
        self.bootstrapped = Some(cluster);
    }

    /// Removes the identity of the cluster and its member ids.
    pub(super) fn clear_identity(&mut self) {
        let Some(cluster) = self.bootstrapped.take() else {
            return;
        };
        self.remove_from_hash(&cluster.object());
        for (id, nonce) in cluster.member_ids.nonces() {
            self.remove_from_hash(&ObjectV1::nonce(*id, *nonce));
        }
    }

    /// Returns the id of `nonce`. Assigns the next one if it has none yet.
    pub(crate) fn allocate_member(&mut self, nonce: JoinNonce) -> Result<MemberId, Rejection> {
        let cluster = self.bootstrapped.as_mut().ok_or(Rejection::NotBootstrapped)?;
        if let Some(id) = cluster.member_ids.find(nonce) {
            return Ok(id);
        }
        let limit = Limit::MemberIds;
        let id = cluster
            .member_ids
            .last()
            .next()
            .ok_or(Rejection::LimitExceeded { limit })?;
        let before = cluster.object();
        let evicted = cluster.member_ids.add(id, nonce);
        let after = cluster.object();
        self.remove_from_hash(&before);
        self.add_to_hash(&after);
        self.add_to_hash(&ObjectV1::nonce(id, nonce));
        if let Some((id, nonce)) = evicted {
            self.remove_from_hash(&ObjectV1::nonce(id, nonce));
        }
        Ok(id)
    }

    /// Moves `id` from the nonce that reserved it to `nonce`.
    pub(crate) fn claim_member(
        &mut self,
        id: MemberId,
        reserved: JoinNonce,
        nonce: JoinNonce,
    ) -> Result<(), Rejection> {
        let cluster = self.bootstrapped.as_mut().ok_or(Rejection::NotBootstrapped)?;
        if cluster.member_ids.find(nonce) == Some(id) {
            return Ok(());
        }
        if !cluster.member_ids.reassign(id, reserved, nonce) {
            return Err(Rejection::NotReserved);
        }
        self.remove_from_hash(&ObjectV1::nonce(id, reserved));
        self.add_to_hash(&ObjectV1::nonce(id, nonce));
        Ok(())
    }

    // --- instances ---

    pub(crate) fn put(&mut self, instance: Instance) -> Event {
        let traffic = self.traffic.derive(&instance, self.feature_level);
        let traffic = self.claims.complete(&instance, traffic);
        let (instance, previous) = self.catalog.put(instance.with_traffic(traffic));
        self.add_to_hash(&ObjectV1::from(&*instance));
        if let Some(previous) = &previous {
            self.remove_from_hash(&ObjectV1::from(&**previous));
            self.follow_failed_probes(previous, Some(&instance));
        }
        self.update_indexes(previous.as_deref(), Some(&instance));
        Event::Put { instance, previous }
    }

    /// Replaces `current` with a changed copy, without an event. Only for changes that no reader sees: the votes of a
    /// check.
    pub(crate) fn put_without_event(&mut self, current: &Instance, change: impl FnOnce(&mut InstanceParts)) {
        let mut parts = current.clone().into_parts();
        change(&mut parts);
        self.put(Instance::new(parts));
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) -> Option<Event> {
        let previous = self.catalog.remove(key)?;
        self.remove_from_hash(&ObjectV1::from(&*previous));
        self.follow_failed_probes(&previous, None);
        self.update_indexes(Some(&previous), None);
        let checks = previous.spec().checks();
        for check in checks.iter().filter(|_| checks.has_options()) {
            self.put_deadlines(&(key.clone(), check.name.clone()), Deadlines::default());
        }
        Some(Event::Delete { previous })
    }

    /// Updates everything that is derived from instances: the instances of leases, the tallies of guards, the ends of
    /// drains, the copies of origins, and the instances of nodes.
    pub(super) fn update_indexes(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        self.update_origins(before, after);
        self.traffic.update(before, after);
        self.quotas.count_instance(before, after);
        let cursor = self.aging_cursor();
        if let Some(before) = before {
            if !self.is_unguarded(before) {
                let token = self.team_token_of(before);
                self.guards.remove(before, token.as_ref(), cursor);
            }
            if let Some(at) = before.drains_until() {
                self.drains.remove(&(at, before.key().clone()));
                self.schedule_drain(before, at, false);
            }
        }
        if let Some(after) = after {
            if !self.is_unguarded(after) {
                let token = self.team_token_of(after);
                self.guards.add(after, token, cursor);
            }
            if let Some(at) = after.drains_until() {
                self.drains.insert((at, after.key().clone()));
                self.schedule_drain(after, at, true);
            }
        }
        let created = |instance: &Instance| {
            let has_node = instance.key().id.as_str().contains(':');
            has_node.then(|| (instance.create_revision(), instance.key().clone()))
        };
        match (before, after) {
            (None, Some(after)) => self.created.extend(created(after)),
            (Some(before), None) => drop(created(before).and_then(|entry| self.created.remove(&entry))),
            (Some(_), Some(_)) | (None, None) => {}
        }
        let is_lapsed = |instance: &&Instance| instance.lapse().is_some() && instance.origin().is_none();
        if let Some(before) = before.filter(is_lapsed) {
            self.lapsed.remove(before.key());
        }
        self.lapsed.extend(after.filter(is_lapsed).map(|it| it.key().clone()));
        self.probed_count += usize::from(after.is_some_and(is_probed));
        self.probed_count -= usize::from(before.is_some_and(is_probed));
        let old = before.and_then(Instance::lease);
        let new = after.and_then(Instance::lease);
        if old == new {
            return;
        }
        if let (Some(lease), Some(after)) = (new, after)
            && let Some(service) = self.catalog.service(&after.key().service_key())
        {
            self.leases.attach(lease, service.shared_key(), &after.key().id);
        }
        if let (Some(lease), Some(before)) = (old, before)
            && self.leases.detach(lease, before.key())
        {
            self.remove_lease(lease);
        }
    }

    fn schedule_drain(&mut self, instance: &Instance, at: LogTime, is_scheduled: bool) {
        let token = self.lease_token_of(instance);
        let key = instance.key();
        self.drains_by_token.set(&token, (at, key.clone()), is_scheduled);
        (self.drains_by_service).set(&key.service_key(), (at, key.clone()), is_scheduled);
    }

    /// Instances with a drain that has ended at `now`: of each token in turn, and of each service.
    pub(crate) fn drained_in_turn(&self, now: LogTime) -> [Vec<InstanceKey>; 2] {
        let at = self.revision();
        [self.drains_by_token.due(now, at), self.drains_by_service.due(now, at)]
    }

    /// The instances with a drain that has ended at `now`, the oldest first.
    pub(crate) fn drained(&self, now: LogTime) -> impl Iterator<Item = &InstanceKey> {
        let drained = self.drains.iter().take_while(move |(at, _)| *at <= now);
        drained.map(|(_, key)| key)
    }

    /// The same, the newest first.
    pub(crate) fn last_drained(&self, now: LogTime) -> impl Iterator<Item = &InstanceKey> {
        let lowest = InstanceKey {
            namespace: NamespaceName::lowest(),
            service: ServiceName::lowest(),
            id: InstanceId::lowest(),
        };
        self.drains.range(..(now.plus_ms(1), lowest)).rev().map(|(_, key)| key)
    }

    /// The instances with ids of the form `NODE:ID` that were created after a revision, the newest first.
    pub(crate) fn created_after(&self, since: Revision) -> impl Iterator<Item = &InstanceKey> {
        let created = self.created.iter().rev().take_while(move |(at, _)| *at > since);
        created.map(|(_, key)| key)
    }

    // --- deadlines of checks ---

    pub(crate) fn check_deadlines(&self) -> &CheckDeadlines {
        &self.check_deadlines
    }

    /// Replaces the deadlines of a check, and removes the timer that it no longer has.
    pub(crate) fn put_deadlines(&mut self, check: &CheckKey, deadlines: Deadlines) {
        if self.check_deadlines.get(check) == deadlines {
            return;
        }
        let previous = self.check_deadlines.set(check, deadlines);
        if let Some(object) = ObjectV1::deadlines(check, previous) {
            self.remove_from_hash(&object);
        }
        if let Some(object) = ObjectV1::deadlines(check, deadlines) {
            self.add_to_hash(&object);
        }
        if let Some(timer) = previous.timer.filter(|timer| deadlines.timer != Some(*timer)) {
            self.remove_lease(timer);
        }
    }

    // --- probers ---

    pub(crate) fn put_probers(&mut self, probers: Probers) {
        self.clear_probers();
        self.add_to_hash(&ObjectV1::probers(&probers));
        self.probers = Some(probers);
    }

    pub(super) fn clear_probers(&mut self) {
        if let Some(probers) = self.probers.take() {
            self.remove_from_hash(&ObjectV1::probers(&probers));
        }
    }

    // --- leases ---

    /// Creates a lease, which counts towards the share of the sender.
    pub(crate) fn insert_lease(&mut self, record: LeaseRecord) -> Result<(), Rejection> {
        self.leases.check_capacity(self.sender_token(), 1)?;
        self.put_lease(self.created_by_sender(record))
    }

    /// Adds a lease regardless of the limit.
    pub(crate) fn put_lease(&mut self, record: LeaseRecord) -> Result<(), Rejection> {
        let object = ObjectV1::from(&record);
        self.leases.insert(record)?;
        self.add_to_hash(&object);
        Ok(())
    }

    /// Removes a lease and its retained outcomes. Returns whether it existed.
    pub(crate) fn remove_lease(&mut self, id: LeaseId) -> bool {
        self.remove_outcomes_below(id, None);
        let removed = self.leases.remove(id);
        self.follow_lease_of_mirror(id);
        if let Some(record) = &removed {
            self.remove_from_hash(&ObjectV1::from(&**record));
        }
        removed.is_some()
    }

    /// Marks a lease and its instances as lapsed or live.
    pub(crate) fn set_lapsed(&mut self, id: LeaseId, lapsed: Option<LapseState>) -> Vec<Event> {
        let at = self.revision();
        let cursor = self.aging_cursor();
        self.change_lease(id, |leases| leases.set_lapse(id, at, lapsed, cursor));
        self.follow_lease_of_mirror(id);
        let instances = self.instances_of(id);
        let is_abandoned = self.leases.get(id).is_some_and(LeaseRecord::is_abandoned);
        let lapse = lapsed.map(|lapsed| lapsed.lapse);
        let changed = instances.into_iter().map(|instance| {
            let checks = match lapse {
                None => self.checks_after_revival(&instance),
                Some(_) if is_abandoned => self.checks_after_denial(&instance),
                Some(_) => None,
            };
            if let Some(checks) = checks {
                return crate::apply::update_instance(self, &instance, |it| (it.checks, it.lapse) = (checks, lapse));
            }
            let mut parts = Instance::clone(&instance).into_parts();
            parts.lapse = lapse;
            parts.modify_revision = at;
            self.put(Instance::new(parts))
        });
        changed.collect()
    }

    /// Removes a lease and its instances.
    pub(crate) fn end_lease(&mut self, id: LeaseId) -> Vec<Event> {
        let keys: Vec<InstanceKey> = self.leases.instances_of(id).collect();
        let events = keys.iter().filter_map(|key| self.remove(key)).collect();
        self.remove_lease(id);
        events
    }

    /// The same for a lapsed lease, whose instances retain their drains.
    pub(crate) fn expire_lease(&mut self, id: LeaseId) -> Vec<Event> {
        for instance in self.instances_of(id) {
            self.retain_drain(&instance);
        }
        self.end_lease(id)
    }

    /// The lapsed instances from this service on, in order.
    pub(crate) fn lapsed_from(
        &self,
        ServiceKey { namespace, service }: ServiceKey,
    ) -> impl Iterator<Item = &InstanceKey> {
        let id = InstanceId::lowest();
        self.lapsed.range(InstanceKey { namespace, service, id }..)
    }

    /// Sets a later expiry for a lapsed lease.
    pub(crate) fn postpone_expiry(&mut self, id: LeaseId, expires_at: LogTime) {
        self.change_lease(id, |leases| leases.postpone_expiry(id, expires_at));
    }

    /// The instances of a lease.
    pub(crate) fn instances_of(&self, id: LeaseId) -> Vec<Arc<Instance>> {
        let keys = self.leases.instances_of(id);
        keys.filter_map(|key| self.catalog.instance(&key).cloned()).collect()
    }

    /// The instances of a lease that guards count and keep.
    pub(crate) fn guarded_instances_of(&self, record: &LeaseRecord) -> Vec<Arc<Instance>> {
        if record.is_unguarded() {
            return Vec::new();
        }
        self.instances_of(record.lease().id)
    }

    /// The token that has created the lease of an instance.
    pub(super) fn lease_token_of(&self, instance: &Instance) -> Option<TokenId> {
        self.leases.get(instance.lease()?)?.token()
    }

    /// Whether an instance has an unguarded lease.
    pub(crate) fn is_unguarded(&self, instance: &Instance) -> bool {
        let record = instance.lease().and_then(|id| self.leases.get(id));
        record.is_some_and(LeaseRecord::is_unguarded)
    }

    // --- aging of lapses ---

    /// How far lapses are aged.
    pub(crate) fn aging_cursor(&self) -> AgingCursor {
        self.aging_cursor.unwrap_or_else(|| AgingCursor::end_of(self.log_time))
    }

    /// Ages lapses that are no longer recent, so that they count only where a guard covers them. Returns their number.
    /// Stops at the limit of one entry, so that the first entry after a long time does not stall the member. The
    /// remaining ones count as recent until a later entry ages them.
    pub(crate) fn age_lapses(&mut self) -> usize {
        let mut count = 0;
        let mut cost = 0;
        let mut cursor = None;
        while let Some(next) = self.leases.next_recent().filter(|(at, _)| at.until <= self.log_time) {
            let (at, id) = next;
            if cost >= limits::EVENTS_PER_ENTRY_MAX && cursor != Some(at) {
                self.set_aging_cursor(cursor);
                return count;
            }
            self.leases.remove_recent(next);
            let instances = self.instances_of(id);
            for instance in &instances {
                if let Some(lapse) = instance.lapse() {
                    self.guards.age(instance, lapse);
                }
            }
            cursor = Some(at);
            count += 1;
            cost += 1 + instances.len();
        }
        self.set_aging_cursor(None);
        count
    }

    /// Sets the aging cursor. `None` if all lapses are aged up to the log time.
    pub(super) fn set_aging_cursor(&mut self, cursor: Option<AgingCursor>) {
        let previous = std::mem::replace(&mut self.aging_cursor, cursor);
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::aging_cursor(previous));
        }
        if let Some(cursor) = cursor {
            self.add_to_hash(&ObjectV1::aging_cursor(cursor));
        }
    }

    // --- guards ---

    /// Sets the state of the guard of a scope, which is then not confined.
    pub(crate) fn put_guard(&mut self, scope: &GuardScope, state: GuardState) {
        if let Some(confinement) = self.guards.confined().get(scope).cloned() {
            self.remove_from_hash(&ObjectV1::guard_faults(scope, &confinement.faults));
        }
        let previous = self.guards.set(scope, state);
        self.count_created(&Created::Guard(scope.clone()), previous.is_some());
        self.add_to_hash(&ObjectV1::guard(scope, &state));
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::guard(scope, &previous));
        }
    }

    /// Confines a guard to faults. Returns false if that is not possible, see [`Guards::confine`].
    pub(crate) fn confine_guard(&mut self, scope: &GuardScope, faults: &[Fault]) -> bool {
        let is_confined = self.feature_level >= old_rules::TOKEN_SHARES && self.guards.confine(scope, faults);
        if is_confined {
            self.add_to_hash(&ObjectV1::guard_faults(scope, faults));
        }
        is_confined
    }

    /// Deletes the record of a dropped guard.
    pub(crate) fn remove_guard(&mut self, scope: &GuardScope) {
        if let Some(previous) = self.guards.remove_state(scope) {
            self.count_created(&Created::Guard(scope.clone()), true);
            self.remove_from_hash(&ObjectV1::guard(scope, &previous));
        }
    }

    // --- retained outcomes ---

    /// Moves the outcome window of a lease forward, and removes the outcomes below it.
    pub(crate) fn move_window(&mut self, id: LeaseId, start: Sequence) {
        if self.leases.get(id).is_some_and(|record| record.window_start() < start) {
            self.change_lease(id, |leases| leases.move_window(id, start));
            self.remove_outcomes_below(id, Some(start));
        }
    }

    pub(super) fn change_lease(&mut self, id: LeaseId, change: impl FnOnce(&mut Leases)) {
        if let Some(before) = self.leases.get(id).map(ObjectV1::from) {
            self.remove_from_hash(&before);
        }
        change(&mut self.leases);
        if let Some(after) = self.leases.get(id).map(ObjectV1::from) {
            self.add_to_hash(&after);
        }
    }

    fn remove_outcomes_below(&mut self, id: LeaseId, end: Option<Sequence>) {
        for key in self.leases.outcomes_below(id, end) {
            if let Some(outcome) = self.leases.remove_outcome(&key) {
                self.remove_from_hash(&ObjectV1::retained_outcome(&key, &outcome));
            }
        }
    }

    /// Ensures that another outcome of a lease can be retained. If the cluster is at its limit, evicts the outcomes of
    /// a long unused lease, whose holder has probably stopped. That costs as much as revoking the lease, and
    /// frees the capacity of all its outcomes.
    pub(crate) fn ensure_outcome_capacity(&mut self, id: LeaseId) -> Result<(), Rejection> {
        if let Some(idle) = self.leases.lease_to_evict(id) {
            self.evict_outcomes(idle);
        }
        self.leases.check_outcome_capacity(id)
    }

    /// Removes all outcomes of a lease and moves its window past them, so that retries are rejected as too old.
    fn evict_outcomes(&mut self, id: LeaseId) {
        match self.leases.last_retained_sequence(id) {
            // No window can start after this sequence: only the removal of the lease rejects retries.
            Some(Sequence::LAST) => {
                self.remove_lease(id);
            }
            Some(last) => self.move_window(id, last.next()),
            None => {}
        }
    }

    /// Records that an outcome is retained for a lease at the current revision.
    pub(crate) fn record_lease_use(&mut self, id: LeaseId) {
        let now = self.revision();
        if self.leases.get(id).is_some_and(|record| record.last_used() != now) {
            self.change_lease(id, |leases| leases.record_use(id, now));
        }
    }

    /// Retains an outcome. Returns false if it is outside of its lease's window, or exists already.
    pub(crate) fn retain_outcome(&mut self, key: OutcomeKey, outcome: RetainedOutcome) -> bool {
        let object = ObjectV1::retained_outcome(&key, &outcome);
        let retained = self.leases.retain_outcome(key, outcome);
        if retained {
            self.add_to_hash(&object);
        }
        retained
    }

    // --- overrides and settings ---

    pub(crate) fn put_override(&mut self, current: Override) -> Event {
        let current = Arc::new(current);
        let previous = self.overrides.put(&current);
        self.count_created(&Created::Override(current.spec.target().clone()), previous.is_some());
        self.add_to_hash(&ObjectV1::from(&*current));
        if let Some(previous) = &previous {
            self.remove_from_hash(&ObjectV1::from(&**previous));
        }
        Event::OverrideSet { current, previous }
    }

    pub(crate) fn remove_override(&mut self, target: &AnyOverrideTarget) -> Option<Event> {
        let previous = self.overrides.remove(target)?;
        self.count_created(&Created::Override(target.clone()), true);
        self.remove_from_hash(&ObjectV1::from(&*previous));
        Some(Event::OverrideCleared { previous })
    }

    /// Sets the settings of a service. Settings that equal the defaults are not stored.
    pub(crate) fn put_settings(&mut self, service: &ServiceKey, settings: ServiceSettings) {
        let previous = if settings.is_customized() {
            self.add_to_hash(&ObjectV1::settings(service, settings));
            self.settings.insert(service.clone(), settings)
        } else {
            self.settings.remove(service)
        };
        self.count_created(&Created::Settings(service.clone()), previous.is_some());
        if let Some(previous) = previous {
            self.remove_from_hash(&ObjectV1::settings(service, previous));
        }
    }
}

/// Whether the instance has a check that members run.
fn is_probed(instance: &Instance) -> bool {
    instance.spec().checks().iter().any(|check| check.probe.is_active())
}
