//! The events of instances, with the rules and the words of explanations.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use quorate_model::{
    Availability, Endpoint, Filter, Health, Instance, InstanceChange, InstanceKey, Liveness, Mismatch, Override,
    OverrideKind, ResolveRule, ResolvedInstance, Resync, ServiceKey, WatchScope, Weight, traffic::Impairment,
};
use quorate_state::{
    Command, EffectiveStates, Exemption, Mutation, ServiceChange, State,
    applied_entry::AppliedEntry,
    causes::{disabled_by, excluded, lapsed_lease, maintenance_reason},
};

use super::{list, services, shorten, with_reason};
use crate::record::{Category, Event, EventAddress, Kind, Subject, Target};

/// The bytes of a cause. The outputs of checks would otherwise determine the size of the timeline.
const CAUSE_LEN_MAX: usize = 384;

/// Whether default responses contain an instance, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    /// With the weight of an override.
    Available(Option<Weight>),
    /// Available with this weight, although it warns.
    Warning(Weight),
    Suspect,
    Unhealthy(Health),
    Lapsed,
    Unavailable(Availability),
    Overridden,
    /// A standby copy that is not needed.
    Idle,
}

/// The command that has changed instances.
#[derive(Debug)]
struct Context<'a> {
    command: Option<&'a Command>,
    /// The filter of default responses, which is too large to build for each instance.
    filter: Filter,
    /// The instances for which it overrules the minimum.
    forced: BTreeSet<&'a InstanceKey>,
    /// The instances whose availability it sets for another API. Others may have the reason of an earlier maintenance.
    maintained: BTreeSet<&'a InstanceKey>,
}

type Description = (Option<ResolveRule>, Cow<'static, str>);

/// Adds the events of instances, and the deployments and failovers that follow from them.
pub(super) fn add_events(entry: &AppliedEntry, events: &mut Vec<Event>) {
    let context = Context::new(entry.command.as_ref());
    if let Some((before, after)) = entry.states.as_deref() {
        for service in affected_services(entry, [before, after]) {
            context.compare(&service, [before, after], events);
        }
        return;
    }
    let mut overrides = entry.disabling.iter().peekable();
    for change in &entry.changes.instances {
        let disabling = overrides.next_if(|(key, _)| key == change.key());
        let of_node = entry.node_causes.get(change.key()).map(String::as_str);
        context.add_event(change, disabling.map(|(_, it)| &**it), of_node, events);
    }
    events.extend(entry.services.iter().map(services::of_change));
}

/// The services that an entry may have changed, if it has changed too many instances to list them all.
fn affected_services(entry: &AppliedEntry, states: [&State; 2]) -> BTreeSet<ServiceKey> {
    let changes = &entry.changes;
    let mut services: BTreeSet<_> = changes.instances.iter().map(|it| it.key().service_key()).collect();
    let mut namespaces = BTreeSet::new();
    for scope in &changes.anew {
        match scope {
            Resync::All => {
                let all = states.into_iter().flat_map(State::all_services);
                return all.map(|service| service.key().clone()).collect();
            }
            Resync::Scope(WatchScope::Service(service)) => services.insert(service.clone()),
            Resync::Scope(scope) => namespaces.insert(scope.namespace()),
        };
    }
    // Only guards and the overrides of zones affect a whole namespace.
    let overrides = entry.overrides.iter().flat_map(|it| it.before.iter().chain(&it.after));
    let zones: BTreeSet<&str> = overrides.map(|it| it.spec.target().subject()).collect();
    let is_affected = |instance: &Arc<Instance>| {
        let zone = instance.spec().locality().zone.as_ref();
        !changes.guards.is_empty() || zone.is_some_and(|zone| zones.contains(zone.as_str()))
    };
    for namespace in namespaces {
        for state in states {
            let affected = state.services(namespace).filter(|it| it.instances().any(is_affected));
            services.extend(affected.map(|service| service.key().clone()));
        }
    }
    services
}

fn resolve(instance: Option<&Arc<Instance>>, states: &EffectiveStates) -> Option<ResolvedInstance> {
    instance.map(|instance| ResolvedInstance {
        standing: states.effective_state(instance),
        instance: Arc::clone(instance),
    })
}

/// Describes a new version, address, zone, tags and weight. `needs_weight` includes a weight that the owner has kept.
fn differences(before: &ResolvedInstance, after: &ResolvedInstance, needs_weight: bool) -> Vec<String> {
    let old = &*before.instance;
    let new = &*after.instance;
    let mut texts = Vec::new();
    let mut add = |name: &str, [from, to]: [String; 2]| texts.push(format!("its {name} changed from {from} to {to}"));
    if old.version() != new.version() {
        add("version", [old.version(), new.version()].map(list));
    }
    if old.spec().endpoints() != new.spec().endpoints() || old.main_endpoint() != new.main_endpoint() {
        add("address", [old, new].map(endpoints_text));
    }
    let zones = [old, new].map(|it| it.spec().locality().zone.as_ref());
    if zones[0] != zones[1] {
        add("zone", zones.map(list));
    }
    if old.spec().tags() != new.spec().tags() {
        add("tags", [old, new].map(|it| list(it.spec().tags().iter())));
    }
    if before.weight() != after.weight() && (needs_weight || old.exact_weights() != new.exact_weights()) {
        add("weight", [before, after].map(|it| it.weight().to_string()));
        if before.scale() != after.scale() {
            texts.push("the weights of the service have a new scale".to_owned());
        }
    }
    texts
}

/// Each endpoint with its address, which omits a port that is a placeholder.
fn addresses(instance: &Instance) -> impl Iterator<Item = (&Endpoint, EventAddress)> {
    let has_no_port = instance.traffic().has_no_port;
    instance
        .spec()
        .endpoints()
        .iter()
        .enumerate()
        .map(move |(index, endpoint)| {
            let has_port = (index > 0 || !has_no_port) && (endpoint.takes_traffic() || endpoint.is_for_checks());
            let address = endpoint.address.clone();
            let port = has_port.then_some(endpoint.port);
            (endpoint, EventAddress { address, port })
        })
}

/// Adds the addresses that the targets of an event lack.
fn add_addresses(event: &mut Event, change: &InstanceChange) {
    let has_endpoint = |target: &Target| target.endpoint.is_some();
    let sides = [
        (&change.after, event.after.as_ref().is_some_and(has_endpoint)),
        (&change.before, event.before.as_ref().is_some_and(has_endpoint)),
    ];
    for (side, has_main) in sides {
        // Most instances have only their main endpoint.
        if let Some(resolved) = side
            && resolved.instance.spec().endpoints().as_slice().len() > usize::from(has_main)
        {
            for (_, address) in addresses(&resolved.instance) {
                event.add_address(address);
            }
        }
    }
}

fn endpoints_text(instance: &Instance) -> String {
    list(addresses(instance).map(|(endpoint, address)| match &endpoint.protocol {
        Some(protocol) => format!("{address} ({protocol})"),
        None => address.to_string(),
    }))
}

fn became_available(is_standby: bool, before: Option<Status>, weight: Option<Weight>) -> Description {
    let (rule, explanation) = match (before, weight) {
        (None, _) => return (None, "it was registered".into()),
        (Some(Status::Available(_) | Status::Warning(_)), Some(weight)) => {
            let explanation = format!("an override sets its weight to {weight}");
            return (Some(ResolveRule::Override), explanation.into());
        }
        (Some(Status::Available(_)), None) => (ResolveRule::Override, "no override sets its weight any more"),
        (Some(Status::Suspect | Status::Lapsed), _) => (ResolveRule::Lease, "it has a live lease again"),
        (Some(Status::Unhealthy(_) | Status::Warning(_)), _) => (ResolveRule::Health, "its checks pass"),
        (Some(Status::Unavailable(_)), _) => (ResolveRule::Availability, "it is enabled"),
        (Some(Status::Idle), _) if !is_standby => (ResolveRule::Lease, "its mirror renews the copy again"),
        (Some(Status::Idle), _) => (
            ResolveRule::Override,
            "it is a standby copy, and no local instance is live",
        ),
        (Some(Status::Overridden), _) => (ResolveRule::Override, "no override disables it any more"),
    };
    (Some(rule), explanation.into())
}

// === impl Context ===

impl<'a> Context<'a> {
    fn new(command: Option<&'a Command>) -> Self {
        let mutations: Vec<&Mutation> = match command {
            Some(Command::Mutate(mutation)) => vec![mutation],
            Some(Command::Batch { items, .. }) => items.iter().map(|(_, item)| item).collect(),
            Some(Command::Atomic(batch)) => batch.mutations().collect(),
            _ => Vec::new(),
        };
        let mut forced = BTreeSet::new();
        let mut maintained = BTreeSet::new();
        for mutation in mutations {
            if mutation.is_forced() {
                forced.insert(mutation.key());
            }
            if let Mutation::ForceAvailability {
                key,
                exemption: Exemption::ForeignApi,
                ..
            } = mutation
            {
                maintained.insert(key);
            }
        }
        Self {
            command,
            filter: Filter::default(),
            forced,
            maintained,
        }
    }

    /// Adds the events of a service by comparing all its instances in two states.
    fn compare(&self, key: &ServiceKey, [before, after]: [&State; 2], events: &mut Vec<Event>) {
        let [old, new] = [before, after].map(|state| state.service(key));
        let [old_states, new_states] = [before, after].map(|state| state.effective_states(key));
        let instances = old.iter().chain(&new).flat_map(|service| service.instances());
        let ids: BTreeSet<_> = instances.map(|instance| &instance.key().id).collect();
        let changes = ids.into_iter().map(|id| InstanceChange {
            before: resolve(old.as_ref().and_then(|service| service.get(id)), &old_states),
            after: resolve(new.as_ref().and_then(|service| service.get(id)), &new_states),
        });
        let changes: Vec<_> = changes.filter(InstanceChange::has_changed).collect();
        for change in &changes {
            let disabling = change
                .after
                .as_ref()
                .and_then(|it| new_states.disabling_override(&it.instance));
            let of_node = change.after.as_ref().and_then(|it| after.node_cause(&it.instance));
            self.add_event(change, disabling, of_node.as_deref(), events);
        }
        events.extend(ServiceChange::find(after, &changes).iter().map(services::of_change));
    }

    /// `disabling` is the override that disables the instance after the change, `of_node` the cause on its node.
    fn add_event(
        &self,
        change: &InstanceChange,
        disabling: Option<&Override>,
        of_node: Option<&str>,
        events: &mut Vec<Event>,
    ) {
        let old = change.before.as_ref();
        let new = change.after.as_ref();
        let before = old.map(|it| Status::of(it, &self.filter));
        let after = new.map(|it| Status::of(it, &self.filter));
        let [was_returned, is_returned] = [before, after].map(|status| status.is_some_and(Status::is_returned));
        let needs_weight = before == after && is_returned;
        let differences = old
            .zip(new)
            .map_or_else(Vec::new, |(old, new)| differences(old, new, needs_weight));
        if before == after && differences.is_empty() {
            return;
        }
        let kind = match [was_returned, is_returned] {
            [false, true] => Kind::Entered,
            [true, false] => Kind::Left,
            [true, true] if before != after && after == Some(Status::Suspect) => Kind::Kept,
            [false, false] if after.is_none() => Kind::Removed,
            [true, true] | [false, false] => Kind::Changed,
        };
        let (rule, mut explanation): Description = match new.zip(after) {
            None => (None, old.map_or("", |it| self.removal(&it.instance)).into()),
            Some(_) if before == after => (None, "".into()),
            Some((new, Status::Available(weight))) => became_available(new.instance.is_standby(), before, weight),
            Some((new, status)) => {
                let (rule, mut cause) = self.cause((before, status), &new.instance, disabling);
                if let Some(reason) = of_node.filter(|_| cause == Impairment::NodeFails.description()) {
                    cause = with_reason(cause, reason);
                }
                let registered = if before.is_none() { "it was registered; " } else { "" };
                (Some(rule), format!("{registered}{cause}").into())
            }
        };
        shorten(&mut explanation, CAUSE_LEN_MAX);
        if !differences.is_empty() {
            // The cause comes last, because it may end with the text of a user.
            let separator = if explanation.is_empty() { "" } else { "; " };
            explanation = format!("{}{separator}{explanation}", differences.join("; ")).into();
        }
        let key = change.key();
        events.push(Event {
            subject: Subject::Service(key.service_key()),
            category: Category::Instance,
            kind,
            id: Some(key.id.clone()),
            addresses: Vec::new(),
            rule,
            explanation,
            before: old.filter(|_| was_returned).map(Target::of_available),
            after: new.filter(|_| is_returned).map(Target::of_available),
        });
        if let Some(event) = events.last_mut() {
            add_addresses(event, change);
        }
    }

    fn removal(&self, instance: &Instance) -> &'static str {
        // A deregistration has no reason, whatever the state of the instance.
        if matches!(
            self.command,
            Some(Command::Mutate(_) | Command::Batch { .. } | Command::Atomic(_))
        ) {
            return "it was removed";
        }
        match self.command {
            _ if instance.lapse().is_some() => "it was removed after its lease had lapsed",
            _ if instance.origin().is_some() => "its mirror removed it",
            Some(Command::RevokeLease { .. } | Command::EndLeases(_)) => {
                "it was removed, because its lease was revoked"
            }
            Some(Command::PassTime) if instance.health() == Health::Critical => {
                "it was removed, because a check stayed critical"
            }
            _ => "it was removed",
        }
    }

    /// Why an instance is not simply available.
    fn cause(
        &self,
        (before, after): (Option<Status>, Status),
        instance: &Instance,
        disabling: Option<&Override>,
    ) -> (ResolveRule, Cow<'static, str>) {
        let explain = |mismatch| excluded(mismatch, &self.filter, instance).explanation;
        match after {
            Status::Idle if instance.traffic().is_demoted => {
                let text = "the copy has stayed suspect, and other instances serve the service";
                (ResolveRule::Override, text.into())
            }
            Status::Idle => {
                let text = "it is a standby copy, and other instances serve the service";
                (ResolveRule::Override, text.into())
            }
            Status::Suspect if instance.origin().is_none() => {
                let text = format!("{}, and a guard keeps it in responses", lapsed_lease(instance));
                (ResolveRule::Guard, text.into())
            }
            Status::Lapsed if before == Some(Status::Suspect) => {
                let text = format!(
                    "{}, and no guard keeps it in responses any more",
                    lapsed_lease(instance)
                );
                (ResolveRule::Lease, text.into())
            }
            Status::Suspect | Status::Lapsed => (ResolveRule::Lease, lapsed_lease(instance).into()),
            Status::Overridden => {
                let text = disabling.map(|it| Cow::Owned(disabled_by(it).explanation));
                (
                    ResolveRule::Override,
                    text.unwrap_or(Cow::Borrowed("an override disables it")),
                )
            }
            Status::Warning(weight) => {
                let text = format!("it warns, so its weight is {weight}; {}", explain(Mismatch::Health));
                (ResolveRule::Health, text.into())
            }
            Status::Unhealthy(_) => (ResolveRule::Health, explain(Mismatch::Health).into()),
            Status::Available(_) | Status::Unavailable(_) => {
                let mut text = explain(Mismatch::Availability);
                let was_draining = before == Some(Status::Unavailable(Availability::Draining));
                if self.forced.contains(instance.key()) {
                    text.push_str(" (forced)");
                } else if was_draining && matches!(self.command, Some(Command::PassTime)) {
                    text.push_str(", because its drain has ended");
                }
                let reason = maintenance_reason(instance).filter(|_| self.maintained.contains(instance.key()));
                (
                    ResolveRule::Availability,
                    with_reason(text, &reason.unwrap_or_default()),
                )
            }
        }
    }
}

// === impl Status ===

impl Status {
    fn of(instance: &ResolvedInstance, filter: &Filter) -> Self {
        let own = instance.instance.availability();
        match filter.mismatch(&instance.instance, &instance.standing) {
            Some(Mismatch::Health) => Self::Unhealthy(instance.health()),
            Some(Mismatch::Liveness) => Self::Lapsed,
            Some(_) if instance.is_idle() => Self::Idle,
            Some(_) if own == Availability::Enabled => Self::Overridden,
            Some(_) => Self::Unavailable(own),
            None if instance.liveness() == Liveness::Suspect => Self::Suspect,
            None if instance.overrides().contains(OverrideKind::Weight) => Self::Available(Some(instance.weight())),
            None if instance.health() == Health::Warning
                || instance.weight() != instance.scale().apply(instance.exact_weights().passing) =>
            {
                Self::Warning(instance.weight())
            }
            None => Self::Available(None),
        }
    }

    const fn is_returned(self) -> bool {
        matches!(self, Self::Available(_) | Self::Warning(_) | Self::Suspect)
    }
}
