//! Converts the state to the objects of a snapshot, and restores it from them.

use quorate_model::{
    Checks, FeatureLevel, GuardScope, Instance, JoinNonce, Lapse, LogTime, MemberId, RoleName, ServiceKey,
    ServiceSettings, old_rules,
};

use super::{BootstrappedCluster, State};
use crate::{
    Event, LeaseRecord, Service,
    access::Enforcement,
    catalog::Catalog,
    check_deadlines::{CheckKey, Deadlines},
    format::{Object, ObjectV1, is_extended},
    guards::{AgingCursor, GuardState},
    is_timer, lease_revision,
};

impl State {
    /// All replicated objects, in the same order on all members. Each object follows the objects that it refers to.
    pub(crate) fn objects(&self) -> impl Iterator<Item = ObjectV1> + Send + use<> {
        let bootstrapped = self.bootstrapped.clone();
        let cluster = bootstrapped.as_ref().map(BootstrappedCluster::object);
        let nonces = bootstrapped.map_or_default(|cluster| cluster.member_ids.nonces().clone());
        let all = |catalog: Catalog| catalog.into_services().flat_map(Service::into_instances);
        let extended_instances = all(self.catalog.clone()).filter(|instance| is_extended(instance));
        let instances = all(self.catalog.clone()).filter(|instance| !is_extended(instance));
        let guards = self.guards.clone().into_iter();
        let leases = self.leases.clone().into_leases().map(|record| ObjectV1::from(&*record));
        let outcomes = self.leases.clone().into_outcomes();
        let [overrides, overrides_of_versions] = [false, true].map(|is_version| {
            let all = self.overrides.clone().into_iter();
            all.filter(move |current| current.spec.target().is_version() == is_version)
        });
        let minimums = self.minimums.clone().into_iter();
        let settings = self.settings.clone().into_iter();
        let deadlines = self.check_deadlines.clone().into_entries();
        let backup_tokens = self.access.backup_tokens().clone().into_iter();
        let confined = self.guards.confined().clone().into_iter();
        let drains = self.retained_drains.clone().into_values();
        let creators = self.creators.tokens.clone().into_iter();
        let mirrors = self.mirrors.clone().into_iter();
        let (roles, tokens) = self.access.clone().into_parts();
        let logins = self.access.logins().clone().into_objects();
        let sources = self.sources.clone().into_iter();
        cluster
            .into_iter()
            .chain(ObjectV1::feature_level(self.feature_level))
            .chain(self.quota_objects())
            .chain(nonces.into_iter().map(|(id, nonce)| ObjectV1::nonce(id, nonce)))
            .chain(instances.map(|instance| ObjectV1::from(&*instance)))
            .chain(ObjectV1::log_time(self.log_time))
            .chain(self.aging_cursor.map(ObjectV1::aging_cursor))
            .chain(leases)
            .chain(outcomes.map(|(key, outcome)| ObjectV1::retained_outcome(&key, &outcome)))
            .chain(overrides.map(|current| ObjectV1::from(&*current)))
            .chain(settings.map(|(service, settings)| ObjectV1::settings(&service, settings)))
            .chain(guards.map(|(scope, state)| ObjectV1::guard(&scope, &state)))
            .chain(extended_instances.map(|instance| ObjectV1::from(&*instance)))
            .chain(self.probers.as_ref().map(ObjectV1::probers))
            .chain(ObjectV1::enforcement(self.access.enforcement()))
            .chain(roles.into_iter().map(|(_, role)| ObjectV1::from(&role)))
            .chain(tokens.into_iter().map(|(_, token)| ObjectV1::from(&*token)))
            .chain(deadlines.filter_map(|(check, deadlines)| ObjectV1::deadlines(&check, deadlines)))
            .chain(backup_tokens.map(|id| ObjectV1::BackupToken { id: id.get() }))
            .chain(minimums.map(|(service, minimum)| ObjectV1::minimum(&service, minimum)))
            .chain(overrides_of_versions.map(|current| ObjectV1::from(&*current)))
            .chain(self.claims.clone().into_objects())
            .chain(self.queries.objects())
            .chain(creators.map(|(object, token)| ObjectV1::creator(&object, token)))
            .chain(confined.map(|(scope, it)| ObjectV1::guard_faults(&scope, &it.faults)))
            .chain(drains.map(|drain| ObjectV1::from(&drain)))
            .chain(self.failed_probes.clone().into_values().map(|it| ObjectV1::from(&it)))
            .chain(self.uses_xds.then_some(ObjectV1::XdsUse))
            .chain(mirrors.map(|mirror| ObjectV1::MirrorUse((&mirror).into())))
            .chain((self.client_bound_s > 0).then_some(ObjectV1::ClientBound(self.client_bound_s)))
            .chain(self.last_backup_ms.map(ObjectV1::LastBackup))
            .chain(logins.map(|object| ObjectV1::from(&object)))
            .chain(sources.map(|(object, source)| ObjectV1::source(&object, &source)))
            .chain(self.wall_ms().map(ObjectV1::WallTime))
            .chain(self.keys.clone().into_objects())
    }

    /// Number of objects that [`State::objects`] returns.
    pub(crate) fn object_count(&self) -> usize {
        let cluster_objects = self
            .bootstrapped
            .as_ref()
            .map_or(0, |cluster| 1 + cluster.member_ids.nonces().len());
        cluster_objects
            + usize::from(self.feature_level > FeatureLevel::ZERO)
            + usize::from(self.log_time > LogTime::ZERO)
            + usize::from(self.aging_cursor.is_some())
            + self.instance_count()
            + self.lease_count()
            + self.retained_outcome_count()
            + self.override_count()
            + self.settings_count()
            + self.minimum_count()
            + self.guards.len()
            + self.guards.confined().len()
            + usize::from(self.probers.is_some())
            + usize::from(ObjectV1::enforcement(self.access.enforcement()).is_some())
            + self.access.role_count()
            + self.access.token_count()
            + self.check_deadlines.len()
            + self.access.backup_tokens().len()
            + self.claims.object_count()
            + self.creators.tokens.len()
            + self.retained_drains.len()
            + self.failed_probes.len()
            + self.queries.count()
            + self.quotas.all().len()
            + usize::from(self.uses_xds)
            + self.mirrors.len()
            + usize::from(self.client_bound_s > 0)
            + usize::from(self.last_backup_ms.is_some())
            + self.access.logins().object_count()
            + self.sources.len()
            + usize::from(self.wall_ms > 0)
            + self.keys.object_count()
    }

    /// Restores an object from a snapshot. Returns false if it exists already, or comes before an object that it
    /// refers to.
    ///
    /// Limits apply to commands: a bound that some log exceeds would keep every member from starting. Only roles, tokens,
    /// quotas and nonces are counted here, because the one command that adds each of them enforces the same bound.
    pub(crate) fn restore(&mut self, object: Object) -> bool {
        match object {
            Object::Cluster { cluster, last_member } => {
                let absent = self.bootstrapped.is_none();
                if absent {
                    self.bootstrap(cluster, last_member);
                }
                absent
            }
            Object::LogTime(time) => self.restore_log_time(time),
            Object::WallTime(ms) => ms > 0 && std::mem::replace(&mut self.wall_ms, ms) == 0,
            // Must come before all objects that require it.
            Object::FeatureLevel(level) => {
                let comes_first = self.feature_level == FeatureLevel::ZERO && self.instance_count() == 0;
                self.bootstrapped.is_some() && comes_first && self.raise_feature_level(level)
            }
            Object::AgingCursor(cursor) => self.restore_aging_cursor(cursor),
            Object::JoinNonce { member, nonce } => self.restore_nonce(member, nonce),
            Object::Instance(instance) => self.bootstrapped.is_some() && self.restore_instance(instance),
            Object::Guard { scope, state } => self.bootstrapped.is_some() && self.restore_guard(&scope, &state),
            Object::GuardFaults(scope, faults) => self.confine_guard(&scope, &faults),
            Object::Probers(probers) => self.restore_probers(probers),
            Object::Enforcement(enforcement) => self.restore_enforcement(enforcement),
            Object::Role(role) => {
                let is_valid = self.supports_access()
                    && *role.name() != RoleName::admin()
                    && self.access.check_role_capacity(role.name()).is_ok();
                is_valid && self.put_role(&role)
            }
            Object::Token(token) => {
                let has_roles = token.roles().iter().all(|role| self.access.role(role).is_some());
                let is_valid = self.supports_access() && has_roles && self.access.check_token_capacity().is_ok();
                is_valid && self.put_token(token)
            }
            Object::BackupToken(id) => self.feature_level >= old_rules::KEYS && self.add_backup_token(id),
            Object::Minimum(service, minimum) => self.restore_minimum(&service, minimum),
            Object::Origin(object) => self.restore_origin_object(object),
            Object::Creator(object, token) => self.restore_creator(&object, token),
            Object::RetainedDrain(drain) => self.put_retained_drain(drain),
            Object::ProbeFailure(failure) => self.put_failure(failure),
            Object::Query(query) => self.restore_query(query),
            Object::Quota(pattern, limits) => self.restore_quota(&pattern, limits),
            Object::XdsUse => self.feature_level >= old_rules::TRAFFIC && self.record_xds_use(),
            Object::MirrorUse(it) => self.feature_level >= old_rules::TRAFFIC && self.record_mirror(&it, true),
            Object::ClientBound(seconds) => {
                self.feature_level >= FeatureLevel::CLIENT_BOUND
                    && self.client_bound_s == 0
                    && self.raise_client_bound(seconds)
            }
            Object::LastBackup(at_ms) => self.restore_last_backup(at_ms),
            Object::Login(object) => self.feature_level >= FeatureLevel::LOGINS && self.put_login_object(object),
            Object::Source(object, source) => self.restore_source(&object, &source),
            Object::Keys(object) => self.restore_key_object(object),
            Object::Deadlines(check, deadlines) => self.restore_deadlines(&check, deadlines),
            Object::Lease(record) => self.bootstrapped.is_some() && self.restore_lease(record),
            Object::RetainedOutcome { key, outcome } => self.retain_outcome(key, outcome),
            Object::Override(current) => {
                let has_level = !current.spec.target().is_version() || self.feature_level >= old_rules::GOVERNANCE;
                let is_valid = has_level && self.bootstrapped.is_some();
                is_valid && matches!(self.put_override(current), Event::OverrideSet { previous: None, .. })
            }
            Object::ServiceSettings { service, settings } => self.restore_settings(&service, settings),
        }
    }

    fn restore_log_time(&mut self, time: LogTime) -> bool {
        let is_valid = self.log_time == LogTime::ZERO && self.lease_count() == 0 && time > LogTime::ZERO;
        if is_valid {
            self.move_log_time(time);
        }
        is_valid
    }

    fn restore_probers(&mut self, probers: crate::Probers) -> bool {
        let is_valid = self.bootstrapped.is_some() && self.probers.is_none() && probers.revision() <= self.revision();
        if is_valid {
            self.put_probers(probers);
        }
        is_valid
    }

    fn restore_enforcement(&mut self, enforcement: Enforcement) -> bool {
        let absent = self.access.enforcement() == Enforcement::default();
        let is_valid = self.supports_access()
            && absent
            && enforcement != Enforcement::default()
            && enforcement.narrowed_at <= self.revision();
        if is_valid {
            self.put_enforcement(enforcement);
        }
        is_valid
    }

    fn supports_access(&self) -> bool {
        self.bootstrapped.is_some() && self.feature_level >= old_rules::ACCESS
    }

    /// Rejects a cursor that follows a lease, because it determines which lapses are still to be aged. Also rejects one
    /// that is ahead of the log time or the revision.
    fn restore_aging_cursor(&mut self, cursor: AgingCursor) -> bool {
        let comes_first = self.bootstrapped.is_some() && self.aging_cursor.is_none() && self.lease_count() == 0;
        let is_valid = comes_first && cursor.until <= self.log_time && cursor.revision <= self.revision();
        if is_valid {
            self.set_aging_cursor(Some(cursor));
        }
        is_valid
    }

    fn restore_nonce(&mut self, id: MemberId, nonce: JoinNonce) -> bool {
        let member_ids = self.bootstrapped.as_mut().map(|cluster| &mut cluster.member_ids);
        let restored = member_ids.is_some_and(|member_ids| member_ids.restore(id, nonce));
        if restored {
            self.add_to_hash(&ObjectV1::nonce(id, nonce));
        }
        restored
    }

    /// Rejects an instance if its lease does not exist or has another lapse.
    fn restore_instance(&mut self, instance: Instance) -> bool {
        let find_lease = |id| match instance.origin() {
            Some(_) => self.lease(id).filter(|record| record.holds_copies()),
            None => self.leases.of_client(id),
        };
        let is_valid = match instance.lease() {
            None => instance.lapse().is_none() && instance.origin().is_none(),
            Some(id) => find_lease(id).is_some_and(|record| {
                let lapse = record.lapsed().map(|lapsed| lapsed.lapse);
                lapse.as_ref() == instance.lapse()
            }),
        };
        is_valid && matches!(self.put(instance), Event::Put { previous: None, .. })
    }

    /// Rejects a guard that follows a leased instance, because guards determine how those are counted.
    fn restore_guard(&mut self, scope: &GuardScope, state: &GuardState) -> bool {
        let is_valid = self.guards.has_no_tallies() && self.guards.state(scope).is_none();
        if is_valid {
            self.put_guard(scope, *state);
        }
        is_valid
    }

    /// Rejects a lease that was granted at a later revision, because its id would collide with that of a new lease.
    /// Rejects a later use as well, because the order of eviction would be wrong.
    fn restore_lease(&mut self, record: LeaseRecord) -> bool {
        let id = record.lease().id;
        let granted = lease_revision(id).get();
        let used = record.last_used().get();
        let changed = record.changed_at().get();
        let lapse = record.lapsed().map(|lapsed| lapsed.lapse);
        let in_order = granted <= used && granted <= changed && used.max(changed) <= self.revision().get();
        let is_plain = record.grantor().is_none() && record.strict().is_none() && !is_timer(id);
        let is_supported = (is_plain || self.feature_level >= old_rules::SENDERS)
            && (record.strict().is_none() || lapse.is_none() && !is_timer(id));
        // The aging of a recent lapse would subtract instances from tallies that do not contain them.
        let is_never_recent =
            |lapse: Lapse| lapse.recent_until == LogTime::ZERO && !self.aging_cursor().is_recent(&lapse);
        let may_be_unguarded = self.feature_level >= old_rules::UNGUARDED_LEASES && lapse.is_none_or(is_never_recent);
        let is_supported = is_supported && (!record.is_unguarded() || may_be_unguarded);
        let is_valid = in_order && is_supported && lapse.is_none_or(|lapse| lapse.revision == record.changed_at());
        let needs_shares = record.token().is_some() || record.is_abandoned() || record.secret_hash().is_some();
        let has_level = !needs_shares || self.feature_level >= old_rules::TOKEN_SHARES;
        let inserted = is_valid && has_level && self.put_lease(record).is_ok();
        if let Some(lapse) = lapse.filter(|_| inserted) {
            self.leases.add_recent(&lapse, id, self.aging_cursor());
        }
        inserted
    }

    /// Rejects the deadlines of a check that does not exist, and a timer that does not exist or has another check.
    fn restore_deadlines(&mut self, check: &CheckKey, deadlines: Deadlines) -> bool {
        let (key, name) = check;
        let has_check = |checks: &Checks| checks.has_options() && checks.get(name).is_some();
        let is_free = |id| is_timer(id) && self.lease(id).is_some() && self.check_deadlines.check_of(id).is_none();
        let is_valid = self
            .instance(key)
            .is_some_and(|instance| has_check(instance.spec().checks()))
            && deadlines.timer.is_none_or(is_free)
            && deadlines != Deadlines::default()
            && self.check_deadlines.get(check) == Deadlines::default();
        if is_valid {
            self.put_deadlines(check, deadlines);
        }
        is_valid
    }

    fn restore_last_backup(&mut self, at_ms: u64) -> bool {
        let is_valid = self.feature_level >= FeatureLevel::BACKUP_TIME && self.last_backup_ms.is_none();
        if is_valid {
            self.set_last_backup(Some(at_ms));
        }
        is_valid
    }

    fn restore_settings(&mut self, service: &ServiceKey, settings: ServiceSettings) -> bool {
        let absent = !self.settings.contains_key(service);
        let is_valid = self.bootstrapped.is_some() && absent && settings.is_customized();
        if is_valid {
            self.put_settings(service, settings);
        }
        is_valid
    }
}

// === impl BootstrappedCluster ===

impl BootstrappedCluster {
    pub(super) fn object(&self) -> ObjectV1 {
        ObjectV1::cluster(self.cluster, self.member_ids.last())
    }
}
