//! Computes the changes of an entry for watchers from its events. Overrides, guards and failovers also change the
//! effective state of instances that have no event.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::ordmap::DiffItem;
use quorate_model::{
    AnyOverrideTarget, Changes, GuardChange, GuardNotice, GuardScope, Instance, InstanceChange, InstanceKey,
    OverrideTarget, ResolvedInstance, Resync, ServiceKey, WatchScope,
    envelope::DecodeError,
    keys::{KeyVersion, Operation},
};

use crate::{
    Command, EffectiveStates, EntryPosition, Event, Guard, Outcome, Service, State, applied_entry::AppliedEntry,
    event::changed_services, guards::scopes_of,
};

/// Maximum number of instances that one override or guard changes one by one. Finding them delays the next entry, and
/// watchers of so many instances are better served by the whole state.
const INSTANCE_CHANGES_MAX: usize = 16_384;

/// Maximum number of instances that are scanned for all overrides and guards of one entry, in the states before and
/// after it together. That takes some ten milliseconds, in which the member applies nothing else.
const SCANNED_MAX: usize = 8 * INSTANCE_CHANGES_MAX;

/// The instances that an entry may have changed.
#[derive(Debug)]
struct AffectedInstances<'a> {
    before: &'a State,
    after: &'a State,
    keys: BTreeSet<InstanceKey>,
    resync: Vec<Resync>,
    scanned: usize,
    /// The lapsed instances of zones, namespaces and the cluster. Computed once, for the first guard of such a scope.
    lapsed: OnceCell<Option<LapsedByScope>>,
}

/// The instances that were lapsed before an entry or are lapsed after it, by guard scope.
type LapsedByScope = BTreeMap<GuardScope, Vec<InstanceKey>>;

/// Adds the effective state to instances. Looks up overrides and guards once for consecutive instances of a service.
struct InstanceResolver<'a> {
    state: &'a State,
    last: Option<(ServiceKey, EffectiveStates)>,
}

/// What an entry has done to keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyChanges {
    /// The new versions, in the order of their keys.
    pub versions: Vec<KeyVersion>,
    /// Whether the entry erases earlier versions, which watches must not send any more.
    pub has_purged: bool,
    /// Whether the entry has created or ended a session of the Consul API.
    pub has_changed_sessions: bool,
}

impl State {
    /// Like [`State::apply_encoded`], but returns the changes for watchers instead of events: those of the catalog, and
    /// those of keys.
    pub fn apply_with_changes(
        &mut self,
        at: EntryPosition,
        bytes: &[u8],
    ) -> Result<(Outcome, Changes, KeyChanges), DecodeError> {
        self.apply_and_describe(at, bytes, None)
    }

    /// The same, and fills in the parts of `entry` that need the command, its events or the state before it.
    pub(crate) fn apply_and_describe(
        &mut self,
        at: EntryPosition,
        bytes: &[u8],
        entry: Option<&mut AppliedEntry>,
    ) -> Result<(Outcome, Changes, KeyChanges), DecodeError> {
        let (command, author) = match self.decode(bytes)? {
            Ok(decoded) => decoded,
            Err(rejection) => return Ok((self.reject(at, rejection), Changes::default(), KeyChanges::default())),
        };
        let token = entry.as_ref().and_then(|_| author.token(self));
        // While this clone exists, every change copies the nodes that it modifies. Most commands do not need the clone.
        let needs_clone = self.raised_guard_count() > 0 || self.has_fallbacks() || command.affects_other_instances();
        let before = needs_clone.then(|| self.clone());
        let scales = self.scales().clone();
        let (outcome, mut events) = self.apply_unsettled(at, &command, author.sender.as_ref());
        let mut keys = Vec::new();
        events.retain(|event| {
            let Event::Key(version) = event else { return true };
            keys.push(version.clone());
            false
        });
        keys.sort_by(|one, other| one.key().cmp(other.key()));
        // Undoing the events that a large node adds would cost as much as causing them.
        let unsettled = self.catalog().clone();
        let own_events = events.len();
        self.settle_traffic(&mut events);
        let undo = |after: &Self| after.instances_before(unsettled.clone(), &events[..own_events], scales.clone());
        let before = before.or_else(|| (scales != *self.scales()).then(|| undo(self)));
        let is_purge = |operation: &Operation| matches!(operation, Operation::Purge(_));
        let keys = KeyChanges {
            versions: keys,
            has_changed_sessions: self.keys().sessions_changed_at() == self.revision(),
            has_purged: !matches!(outcome, Outcome::Rejected(_))
                && matches!(&command, Command::WriteKeys(write) if write.transaction.operations.iter().any(is_purge)),
        };
        let changes = changes(before.as_ref(), self, &events);
        if let Some(entry) = entry {
            entry.author = author;
            entry.token = token;
            entry.command = (!matches!(outcome, Outcome::Rejected(_))).then_some(command);
            entry.overrides = events.iter().filter_map(Event::override_change).collect();
            entry.has_unlisted_events = events.len() > INSTANCE_CHANGES_MAX;
            if !changes.anew.is_empty() {
                let before = before.unwrap_or_else(|| undo(self));
                entry.states = Some(Box::new((before, self.clone())));
            }
        }
        Ok((outcome, changes, keys))
    }
}

/// Computes what changed between two states. Needs `before` only if overrides, guards or scales have changed, or if
/// there are standby copies or guards.
fn changes(before: Option<&State>, after: &State, events: &[Event]) -> Changes {
    if events.len() <= INSTANCE_CHANGES_MAX {
        return listed_changes(before, after, events);
    }
    // Only nodes and a new feature level cause so many events.
    let others = events.iter().filter(|event| event.instance_key().is_none());
    let mut changes = listed_changes(before, after, &others.cloned().collect::<Vec<_>>());
    let listed = std::mem::take(&mut changes.instances);
    let of_listed = listed.iter().map(|it| it.key().service_key());
    let services: BTreeSet<_> = changed_services(events).chain(of_listed).collect();
    (changes.anew).extend(services.into_iter().map(|it| Resync::Scope(WatchScope::Service(it))));
    changes
}

fn listed_changes(before: Option<&State>, after: &State, events: &[Event]) -> Changes {
    let is_of_instance = |event: &Event| event.instance_key().is_some();
    match before {
        Some(before)
            if before.has_failovers()
                || after.has_failovers()
                || before.guards().has_confined()
                || before.scales() != after.scales()
                || !events.iter().all(is_of_instance) =>
        {
            indirect_changes(before, after, events)
        }
        Some(_) | None => instance_changes(after, events),
    }
}

/// Changes of an entry with events about instances only: overrides and guards are the same as before.
fn instance_changes(after: &State, events: &[Event]) -> Changes {
    let mut events: Vec<_> = events
        .iter()
        .filter_map(|event| Some((event.instance_key()?, event)))
        .collect();
    events.sort_by_key(|(key, _)| *key);
    let mut resolver = InstanceResolver::new(after);
    // The first event of an instance has its old value, the last one its new value.
    let instances = events
        .chunk_by(|(one, _), (other, _)| one == other)
        .filter_map(|events| {
            let ((_, first), (_, last)) = (events.first()?, events.last()?);
            Some(InstanceChange {
                before: first.instance_before().map(|instance| resolver.resolve(instance)),
                after: last.instance_after().map(|instance| resolver.resolve(instance)),
            })
        });
    Changes {
        instances: instances.filter(InstanceChange::has_changed).collect(),
        ..Changes::default()
    }
}

/// Changes of an entry that may affect instances without an event: compares all affected instances in both states.
fn indirect_changes(before: &State, after: &State, events: &[Event]) -> Changes {
    let mut affected = AffectedInstances::new(before, after);
    let mut guards = Vec::new();
    for event in events {
        affected.add_event(event);
        guards.extend(guard_change(&affected, event));
    }
    affected.add_failovers();
    for change in before.scales().diff(after.scales()) {
        let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) = change;
        affected.scan(WatchScope::Service(key.clone()), |_| true);
    }
    let mut resolver_before = InstanceResolver::new(before);
    let mut resolver_after = InstanceResolver::new(after);
    let instances = affected.keys.iter().map(|key| InstanceChange {
        before: before.instance(key).map(|instance| resolver_before.resolve(&instance)),
        after: after.instance(key).map(|instance| resolver_after.resolve(&instance)),
    });
    Changes {
        instances: instances.filter(InstanceChange::has_changed).collect(),
        guards,
        anew: affected.resync,
    }
}

fn guard_change(affected: &AffectedInstances<'_>, event: &Event) -> Option<GuardChange> {
    let (scope, raised) = match event {
        Event::GuardRaised { scope, guard } => (scope, Some(guard_notice(affected.after, scope, guard))),
        Event::GuardDropped { scope } => (scope, None),
        Event::Put { .. }
        | Event::Delete { .. }
        | Event::OverrideSet { .. }
        | Event::OverrideCleared { .. }
        | Event::Key(_) => {
            return None;
        }
    };
    let services = match scope {
        GuardScope::Zone(_) => affected.lapsed_in(scope).map(services_of),
        GuardScope::Service(_) | GuardScope::Namespace(_) | GuardScope::Cluster => None,
    };
    Some(GuardChange {
        scope: scope.clone(),
        services: services.unwrap_or_default(),
        raised,
    })
}

fn services_of(keys: &[InstanceKey]) -> Vec<ServiceKey> {
    let services: BTreeSet<ServiceKey> = keys.iter().map(InstanceKey::service_key).collect();
    services.into_iter().collect()
}

fn guard_notice(after: &State, scope: &GuardScope, guard: &Guard) -> GuardNotice {
    let tally = after.guards().protected_tally(scope);
    GuardNotice {
        revision: guard.revision,
        cause: guard.cause,
        suspect: tally.counted,
        leased: tally.leased,
        remaining_ms: guard.drops_at.ms_since(after.log_time()),
    }
}

/// Finds the instances that are lapsed in one of the states, by zone, namespace and cluster. Omits those of unguarded
/// leases. `None` if there are too many.
fn lapsed_by_scope(states: [&State; 2]) -> Option<LapsedByScope> {
    let mut lapsed = LapsedByScope::new();
    let mut seen = 0;
    for state in states {
        for record in state.lapsed_leases_after(None).filter(|record| !record.is_unguarded()) {
            for key in state.lease_instances(record.lease().id) {
                seen += 1;
                if seen > 2 * INSTANCE_CHANGES_MAX {
                    return None;
                }
                let scopes = state
                    .instance(&key)
                    .into_iter()
                    .flat_map(|instance| scopes_of(&instance));
                for scope in scopes.filter(|scope| !matches!(scope, GuardScope::Service(_))) {
                    lapsed.entry(scope).or_default().push(key.clone());
                }
            }
        }
    }
    Some(lapsed)
}

// === impl AffectedInstances ===

impl<'a> AffectedInstances<'a> {
    fn new(before: &'a State, after: &'a State) -> Self {
        Self {
            before,
            after,
            keys: BTreeSet::new(),
            resync: Vec::new(),
            scanned: 0,
            lapsed: OnceCell::new(),
        }
    }

    fn add_event(&mut self, event: &Event) {
        match event {
            Event::Put { instance, .. } => {
                self.keys.insert(instance.key().clone());
            }
            Event::Delete { previous } => {
                self.keys.insert(previous.key().clone());
            }
            Event::OverrideSet { current, .. } => self.add_target(current.spec.target()),
            Event::OverrideCleared { previous } => self.add_target(previous.spec.target()),
            Event::GuardRaised { scope, .. } | Event::GuardDropped { scope } => self.add_guarded(scope),
            Event::Key(_) => {}
        }
    }

    /// Adds the standby copies and the lapsed instances of the services that other instances serve now. Such a service
    /// has an affected instance already.
    fn add_failovers(&mut self) {
        let before = self.before;
        let after = self.after;
        if !before.has_failovers() && !after.has_failovers() {
            return;
        }
        let mut services: Vec<ServiceKey> = self.keys.iter().map(InstanceKey::service_key).collect();
        services.dedup();
        for service in services {
            if before.effective_states(&service).failover() != after.effective_states(&service).failover() {
                self.scan(WatchScope::Service(service), |instance| {
                    instance.is_standby() || instance.lapse().is_some()
                });
            }
        }
    }

    fn add_target(&mut self, target: &AnyOverrideTarget) {
        match target {
            AnyOverrideTarget::InstanceOrZone(OverrideTarget::Disable { key } | OverrideTarget::Weight { key }) => {
                self.keys.insert(key.clone());
            }
            AnyOverrideTarget::InstanceOrZone(OverrideTarget::ZoneOut { zone, .. }) => {
                self.scan(target.into(), |instance| {
                    instance.spec().locality().zone.as_ref() == Some(zone)
                });
            }
            AnyOverrideTarget::Version(subject) => {
                self.scan(target.into(), |instance| instance.version() == Some(&subject.version));
            }
        }
    }

    /// Adds the lapsed instances in the scope of a guard. A guard affects no others.
    fn add_guarded(&mut self, scope: &GuardScope) {
        let resync = match scope {
            // An entry may have a thousand such guards, each for a few of all lapsed instances: scan the service only.
            GuardScope::Service(key) => {
                return self.scan(WatchScope::Service(key.clone()), |instance| instance.lapse().is_some());
            }
            GuardScope::Namespace(namespace) => Resync::Scope(WatchScope::Namespace(namespace.clone())),
            GuardScope::Zone(_) | GuardScope::Cluster => Resync::All,
        };
        match self.lapsed_in(scope).map(<[InstanceKey]>::to_vec) {
            Some(keys) => self.keys.extend(keys),
            None => self.resync.push(resync),
        }
    }

    /// The lapsed instances of a zone, a namespace or the cluster. `None` if there are too many.
    fn lapsed_in(&self, scope: &GuardScope) -> Option<&[InstanceKey]> {
        let lapsed = self.lapsed.get_or_init(|| lapsed_by_scope([self.before, self.after]));
        Some(lapsed.as_ref()?.get(scope).map_or(&[], Vec::as_slice))
    }

    /// Adds the affected instances of a service or a namespace. If there are too many to scan, or the entry affects too
    /// many already, its watchers have to resync.
    fn scan(&mut self, scope: WatchScope, is_affected: impl Fn(&Instance) -> bool) {
        if self.keys.len() >= INSTANCE_CHANGES_MAX {
            return self.resync.push(Resync::Scope(scope));
        }
        for state in [self.before, self.after] {
            let services: Vec<&Arc<Service>> = match &scope {
                WatchScope::Service(key) => state.catalog().service(key).into_iter().collect(),
                WatchScope::Prefix(namespace, _) | WatchScope::Namespace(namespace) => {
                    state.services(namespace).collect()
                }
            };
            let instances: usize = services.iter().map(|service| service.len()).sum();
            if instances > INSTANCE_CHANGES_MAX.min(SCANNED_MAX - self.scanned) {
                return self.resync.push(Resync::Scope(scope));
            }
            self.scanned += instances;
            let all = services.into_iter().flat_map(|service| service.instances());
            let affected = all.filter(|instance| is_affected(instance));
            self.keys.extend(affected.map(|instance| instance.key().clone()));
        }
    }
}

// === impl InstanceResolver ===

impl<'a> InstanceResolver<'a> {
    fn new(state: &'a State) -> Self {
        Self { state, last: None }
    }

    fn resolve(&mut self, instance: &Arc<Instance>) -> ResolvedInstance {
        let service = instance.key().service_key();
        let last = self.last.take().filter(|(last, _)| *last == service);
        let (_, effective_states) = self.last.insert(last.unwrap_or_else(|| {
            let effective_states = self.state.effective_states(&service);
            (service, effective_states)
        }));
        ResolvedInstance {
            standing: effective_states.effective_state(instance),
            instance: Arc::clone(instance),
        }
    }
}
