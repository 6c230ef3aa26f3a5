//! The events of services: settings, overrides, guards, deployments and failovers.

use quorate_model::{GuardCause, GuardChange, GuardScope, NamespaceName, OverrideKind, ResolveRule, ServiceKey};
use quorate_state::{
    Command, ConsulCommand, ServiceChange,
    applied_entry::{AppliedEntry, OverrideChange},
};

use super::{list, with_reason};
use crate::record::{Category, Event, Kind, Subject};

/// Adds the events that may cause changes of instances.
pub(super) fn add_events(entry: &AppliedEntry, events: &mut Vec<Event>) {
    let command = entry.command.as_ref();
    events.extend(command.filter(|_| !entry.is_unchanged).and_then(of_settings));
    events.extend(command.filter(|_| !entry.is_unchanged).and_then(of_query));
    events.extend(entry.overrides.iter().filter_map(|change| of_override(change, command)));
    for change in &entry.changes.guards {
        add_guard(change, events);
    }
}

/// The event has neither the id nor the name of the query: its readers may lack the permission for them.
fn of_query(command: &Command) -> Option<Event> {
    let Command::Consul(command) = command else { return None };
    let ConsulCommand::WriteQuery(write) = &**command else {
        return None;
    };
    let (service, kind, text) = match (&write.definition, &write.previous) {
        (Some(new), None) => (new.service_key(), Kind::Added, "a prepared query was created"),
        (Some(new), Some(_)) => (new.service_key(), Kind::Changed, "a prepared query was changed"),
        (None, _) => (None, Kind::Removed, "a prepared query was deleted"),
    };
    let subject = service.map_or_else(|| Subject::Namespace(NamespaceName::default()), Subject::Service);
    Some(Event::new(subject, Category::Settings, kind, text))
}

fn of_settings(command: &Command) -> Option<Event> {
    let Command::SetServiceSettings {
        service,
        patch,
        min_available,
        reset,
    } = command
    else {
        return None;
    };
    let parts = [
        reset.then(|| "reset to the defaults".to_owned()),
        min_available.map(|count| format!("minimum of available instances {}", count.get())),
        patch
            .guard_share
            .map(|share| format!("guard share {} %", share.as_percent())),
        patch
            .protect_minimum
            .map(|count| format!("protected minimum {}", count.get())),
        patch.default_ttl.map(|ttl| format!("default TTL {} ms", ttl.as_ms())),
    ];
    let text = format!("its settings were changed: {}", list(parts.iter().flatten()));
    let subject = Subject::Service(service.clone());
    Some(Event::new(subject, Category::Settings, Kind::Changed, text))
}

fn of_override(change: &OverrideChange, command: Option<&Command>) -> Option<Event> {
    let spec = &change.after.as_ref().or(change.before.as_ref())?.spec;
    let target = spec.target();
    let name = spec.target().subject();
    let noun = match target.kind() {
        _ if target.is_version() => "version",
        OverrideKind::ZoneOut => "zone",
        OverrideKind::Disable | OverrideKind::Weight => "instance",
    };
    let effect = match spec.weight() {
        Some(weight) => format!("sets the weight of {noun} {name} to {weight}"),
        None => format!("disables {noun} {name}"),
    };
    let forced = match command {
        Some(Command::SetOverride { force: true, .. } | Command::ClearOverride { force: true, .. }) => " (forced)",
        _ => "",
    };
    let (kind, text) = if change.after.is_some() {
        let kind = if change.before.is_some() {
            Kind::Changed
        } else {
            Kind::Added
        };
        (
            kind,
            with_reason(format!("an override {effect}{forced}"), spec.reason().as_str()),
        )
    } else if matches!(command, Some(Command::PassTime | Command::ExpireOverrides)) {
        (Kind::Expired, format!("the override that {effect} has expired").into())
    } else {
        (
            Kind::Removed,
            format!("the override that {effect} was cleared{forced}").into(),
        )
    };
    let subject = target
        .service_key()
        .map_or_else(|| Subject::Namespace(target.namespace().clone()), Subject::Service);
    Some(Event {
        id: target.instance().map(|key| key.id.clone()),
        rule: Some(ResolveRule::Override),
        ..Event::new(subject, Category::Override, kind, text)
    })
}

/// The events have no counts: they may include instances that a reader may not see.
fn add_guard(change: &GuardChange, events: &mut Vec<Event>) {
    let (kind, what) = match change.raised.map(|notice| notice.cause) {
        None => (Kind::GuardDropped, "was dropped"),
        Some(GuardCause::Share) => (Kind::GuardRaised, "was raised: too many leases lapsed at once"),
        Some(GuardCause::Floor) => (Kind::GuardRaised, "was raised: too few instances would remain"),
        Some(GuardCause::Operator) => (Kind::GuardRaised, "was raised by an operator"),
    };
    let text = format!("the guard of the {} {what}", change.scope);
    let event = |subject| Event {
        rule: Some(ResolveRule::Guard),
        ..Event::new(subject, Category::Guard, kind, text.clone())
    };
    match &change.scope {
        GuardScope::Service(service) => events.push(event(Subject::Service(service.clone()))),
        GuardScope::Namespace(namespace) => events.push(event(Subject::Namespace(namespace.clone()))),
        GuardScope::Cluster => events.push(event(Subject::Cluster)),
        // Only the affected services show it: their timelines omit events of the cluster that have no rule.
        GuardScope::Zone(_) => {
            events.push(Event::new(Subject::Cluster, Category::Guard, kind, text.clone()));
            events.extend(change.services.iter().cloned().map(Subject::Service).map(event));
        }
    }
}

pub(super) fn of_change((service, change): &(ServiceKey, ServiceChange)) -> Event {
    let subject = Subject::Service(service.clone());
    match change {
        ServiceChange::VersionAdded(version) => {
            let text = format!("version {version} has its first instance");
            Event::new(subject, Category::Deployment, Kind::Started, text)
        }
        ServiceChange::VersionRemoved(version) => {
            let text = format!("version {version} has no instance any more");
            Event::new(subject, Category::Deployment, Kind::Ended, text)
        }
        ServiceChange::FailoverStarted => {
            let text = "standby copies serve the service, because no live local instance gets traffic";
            Event::new(subject, Category::Failover, Kind::Started, text)
        }
        ServiceChange::FailoverEnded => {
            let text = "standby copies no longer serve the service";
            Event::new(subject, Category::Failover, Kind::Ended, text)
        }
    }
}
