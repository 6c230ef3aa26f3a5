//! The reasons why a resolve returns an instance or not, in words.

use std::sync::Arc;

use quorate_model::{
    Availability, Cause, ExplainedInstance, Filter, Health, Instance, LeaseId, Liveness, Mismatch, Override,
    OverrideKind, ResolveRule, ResolvedInstance, Selector, Tag, claim::DEMOTE_AFTER_MS, traffic::CONSUL_KEY,
};
use serde::Deserialize;

use crate::EffectiveStates;

/// Explains why a resolve with `filter` returns an instance or not.
pub fn explain(effective_states: &EffectiveStates, filter: &Filter, instance: &Arc<Instance>) -> ExplainedInstance {
    let standing = effective_states.effective_state(instance);
    let resolved = ResolvedInstance {
        instance: Arc::clone(instance),
        standing,
    };
    let mismatch = filter.mismatch(instance, &standing);
    let cause = match mismatch {
        Some(Mismatch::Availability) if standing.is_idle() => standby(instance, "other instances serve the service"),
        Some(Mismatch::Liveness) if effective_states.covering_guard(instance).is_some() => {
            let mut cause = excluded(Mismatch::Liveness, filter, instance);
            cause
                .explanation
                .push_str(", and enough live instances serve the service, so a guard only keeps it from expiring");
            Some(cause)
        }
        Some(Mismatch::Availability) => Some(unavailable(effective_states, filter, &resolved)),
        Some(mismatch) => Some(excluded(mismatch, filter, instance)),
        None if standing.is_idle() => standby(instance, "the query requests it, although it is idle"),
        None if instance.is_standby() && standing.availability == Availability::Enabled => {
            standby(instance, "the service has no live local instance")
        }
        None if instance.traffic().is_demoted && standing.availability == Availability::Enabled => {
            standby(instance, "the service has too few live instances without it")
        }
        None => kept(effective_states, instance),
    };
    ExplainedInstance {
        instance: resolved,
        included: mismatch.is_none(),
        cause,
    }
}

/// The cause of a mismatch that does not depend on overrides.
pub fn excluded(mismatch: Mismatch, filter: &Filter, instance: &Instance) -> Cause {
    let changed = instance.modify_revision();
    let (rule, explanation, since) = match mismatch {
        Mismatch::Version => (ResolveRule::Filter, wrong_version(filter, instance), changed),
        Mismatch::Endpoint => {
            let explanation = "no endpoint has the requested address, port and protocol".to_owned();
            (ResolveRule::Filter, explanation, changed)
        }
        Mismatch::Tags => (ResolveRule::Filter, missing_tag(filter, instance), changed),
        Mismatch::Metadata => (ResolveRule::Filter, wrong_metadata(filter, instance), changed),
        Mismatch::Zone => (ResolveRule::Zone, wrong_zone(filter, instance), changed),
        Mismatch::Health => (ResolveRule::Health, wrong_health(instance), changed),
        Mismatch::Liveness => {
            let lapsed = instance.lapse().map_or(changed, |lapse| lapse.revision);
            (ResolveRule::Lease, lapsed_lease(instance), lapsed)
        }
        Mismatch::Availability => {
            let explanation = format!("it is {}", instance.availability());
            (ResolveRule::Availability, explanation, changed)
        }
    };
    Cause {
        rule,
        explanation,
        since,
    }
}

/// The cause of an availability that the filter does not accept.
fn unavailable(effective_states: &EffectiveStates, filter: &Filter, resolved: &ResolvedInstance) -> Cause {
    let instance = &resolved.instance;
    let is_own = !filter.matches_availability(instance.availability());
    let disabling = effective_states.disabling_override(instance).filter(|_| !is_own);
    let Some(disabling) = disabling else {
        return excluded(Mismatch::Availability, filter, instance);
    };
    disabled_by(disabling)
}

/// The cause for an instance that an override disables.
pub fn disabled_by(disabling: &Override) -> Cause {
    let target = disabling.spec.target();
    let reason = disabling.spec.reason();
    let explanation = match target.kind() {
        _ if target.is_version() => format!("an override disables version {}: {reason}", target.subject()),
        OverrideKind::ZoneOut => format!("an override disables zone {}: {reason}", target.subject()),
        OverrideKind::Disable | OverrideKind::Weight => format!("an override disables it: {reason}"),
    };
    Cause {
        rule: ResolveRule::Override,
        explanation,
        since: disabling.revision,
    }
}

fn standby(instance: &Instance, why: &str) -> Option<Cause> {
    let name = &instance.origin()?.name;
    let copy = match (instance.is_standby(), instance.lapse()) {
        (true, None) => format!("standby copy from {name}"),
        (true, Some(_)) => format!("suspect standby copy from {name}"),
        (false, _) => format!(
            "copy from {name} that has been suspect for over {} s",
            DEMOTE_AFTER_MS / 1_000
        ),
    };
    Some(Cause {
        rule: ResolveRule::Override,
        explanation: format!("it is a {copy}: {why}"),
        since: instance.modify_revision(),
    })
}

/// The cause for a suspect instance.
fn kept(effective_states: &EffectiveStates, instance: &Instance) -> Option<Cause> {
    if effective_states.effective_state(instance).liveness != Liveness::Suspect {
        return None;
    }
    let Some(guard) = effective_states.covering_guard(instance) else {
        return Some(excluded(Mismatch::Liveness, &Filter::default(), instance));
    };
    let explanation = format!("{}, and a guard keeps it in responses", lapsed_lease(instance));
    Some(Cause {
        rule: ResolveRule::Guard,
        explanation,
        since: guard.revision,
    })
}

fn wrong_version(filter: &Filter, instance: &Instance) -> String {
    let requested = filter.version.as_ref().map_or_default(ToString::to_string);
    match instance.version() {
        Some(version) => format!("version {version} does not match {requested}"),
        None => format!("it has no version, and {requested} is requested"),
    }
}

fn missing_tag(filter: &Filter, instance: &Instance) -> String {
    let missing = filter.tags.iter().find(|tag| !instance.spec().tags().contains(tag));
    format!("it lacks the tag {}", missing.map_or_default(Tag::as_str))
}

fn wrong_metadata(filter: &Filter, instance: &Instance) -> String {
    if let Some(requested) = filter.origin().filter(|_| !filter.matches_origin(instance)) {
        let found = instance.origin().map_or("local", |origin| origin.name.as_str());
        return format!("its origin is {found}, and {requested} is requested");
    }
    let metadata = instance.spec().metadata();
    let wrong = filter
        .metadata
        .as_slice()
        .iter()
        .find(|selector| !selector.matches(metadata));
    let wrong = wrong.map_or_default(Selector::to_string);
    format!("its metadata does not match {wrong}")
}

fn wrong_zone(filter: &Filter, instance: &Instance) -> String {
    let requested = filter.zone.as_ref().map_or_default(ToString::to_string);
    match &instance.spec().locality().zone {
        Some(zone) => format!("it is in zone {zone}, and {requested} is requested"),
        None => format!("it has no zone, and {requested} is requested"),
    }
}

/// The worst check, with its output.
fn wrong_health(instance: &Instance) -> String {
    let health = instance.health();
    let Some((check, state)) = instance.checks().find(|(_, state)| state.health == health) else {
        let impairment = instance.traffic().impairment;
        return impairment.map_or_else(|| format!("its health is {health}"), |it| it.description().to_owned());
    };
    let output = state.output.as_str();
    match (health, output.is_empty()) {
        (Health::Unknown, true) => format!("check {} has no result yet", check.name),
        (Health::Unknown, false) => format!("check {} has no result yet: {output}", check.name),
        (_, true) => format!("check {} is {health}", check.name),
        (_, false) => format!("check {} is {health}: {output}", check.name),
    }
}

/// The explanation for an instance whose lease has lapsed.
pub fn lapsed_lease(instance: &Instance) -> String {
    if let Some(origin) = instance.origin() {
        return format!(
            "the mirror {} has not confirmed the copy in time, so it may be outdated",
            origin.name
        );
    }
    let lease = instance.lease().map_or(0, LeaseId::get);
    format!("its lease {lease} was not renewed in time")
}

/// The reason that was given for a maintenance of the Consul API, which the metadata of the instance contains.
pub fn maintenance_reason(instance: &Instance) -> Option<String> {
    #[derive(Deserialize)]
    struct Attributes {
        maintenance: String,
    }
    if !instance.is_in_maintenance() {
        return None;
    }
    let (_, text) = (instance.spec().metadata().iter()).find(|(key, _)| key.as_str() == CONSUL_KEY)?;
    let attributes: Attributes = serde_json::from_str(text.as_str()).ok()?;
    Some(attributes.maintenance)
}
