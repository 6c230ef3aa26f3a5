//! Describes changes of instances and guards as events, with the rules and the words of explanations.

use std::borrow::Cow;

use quorate_model::{
    Availability, Filter, GuardCause, GuardChange, Health, InstanceChange, InstanceId, Liveness, Mismatch,
    OverrideKind, ResolveRule, ResolvedInstance, Revision, Weight,
};
use quorate_state::State;

use crate::catalog::causes::{excluded, explain, lapsed_lease};

/// The bytes of an explanation. The output of a check would otherwise determine the memory of the history.
const EXPLANATION_LEN_MAX: usize = 384;

/// An event in the timeline of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEvent {
    /// The wall-clock time at which this member applied the change.
    pub at_ms: u64,
    /// The revision of the change.
    pub revision: Revision,
    /// What happened.
    pub kind: EventKind,
    /// The instance; absent for guards and gaps.
    pub id: Option<InstanceId>,
    /// The rule that excludes or keeps the instance, or that no longer excludes it.
    pub rule: Option<ResolveRule>,
    /// The cause in words.
    pub explanation: Cow<'static, str>,
}

/// The kinds of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// An instance entered default responses.
    Entered,
    /// An instance left them.
    Left,
    /// An instance stays in them although its lease has lapsed.
    Kept,
    /// An instance was removed that was not in them.
    Removed,
    /// The reason for the absence of an instance has changed, or an override of its weight.
    Changed,
    /// A guard was raised.
    GuardRaised,
    /// A guard was dropped.
    GuardDropped,
    /// Events are missing.
    Gap,
}

/// The properties of an instance whose change is an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    /// With the weight of an override.
    Available(Option<Weight>),
    /// Available with another weight, because it warns.
    Warning(Weight),
    Suspect,
    Unhealthy(Health),
    Lapsed,
    Unavailable(Availability),
    Overridden,
    /// A standby copy that is not needed.
    Idle,
}

/// A revision, and the time at which it was applied.
type At = (Revision, u64);

type Description = (Option<ResolveRule>, Cow<'static, str>);

/// `state` is that of the change, or a later one.
pub(super) fn of_instance(at: At, change: &InstanceChange, state: &State) -> Option<ServiceEvent> {
    let [before, after] = [&change.before, &change.after].map(|instance| instance.as_ref().map(Status::of));
    if before == after {
        return None;
    }
    let kind = match [before, after].map(|status| status.is_some_and(Status::is_returned)) {
        [false, true] => EventKind::Entered,
        [true, false] => EventKind::Left,
        [true, true] if after == Some(Status::Suspect) => EventKind::Kept,
        [false, false] if after.is_none() => EventKind::Removed,
        [true, true] | [false, false] => EventKind::Changed,
    };
    let (rule, explanation) = match change.after.as_ref().zip(after) {
        None if matches!(before, Some(Status::Lapsed | Status::Suspect)) => {
            (None, "it was removed after its lease had lapsed".into())
        }
        None if change.before.as_ref().is_some_and(|it| it.origin().is_some()) => {
            (None, "its mirror removed it".into())
        }
        None => (None, "it was removed".into()),
        Some((_, Status::Available(weight))) => became_available(
            change.after.as_ref().is_some_and(|it| it.instance.is_standby()),
            before,
            weight,
        ),
        Some((_, Status::Warning(weight))) => (
            Some(ResolveRule::Health),
            format!("it warns, so its weight is {weight}").into(),
        ),
        Some((instance, status)) => {
            let (rule, cause) = cause(at.0, (before, status), instance, state);
            let registered = if before.is_none() { "it was registered; " } else { "" };
            let mut explanation = format!("{registered}{cause}");
            if explanation.len() > EXPLANATION_LEN_MAX {
                let kept = explanation
                    .char_indices()
                    .take_while(|(at, _)| *at < EXPLANATION_LEN_MAX);
                explanation = kept.map(|(_, character)| character).chain(['…']).collect();
            }
            (Some(rule), explanation.into())
        }
    };
    Some(ServiceEvent {
        id: Some(change.key().id.clone()),
        ..event(at, kind, (rule, explanation))
    })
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

/// Why an instance is not available.
fn cause(
    revision: Revision,
    (before, after): (Option<Status>, Status),
    resolved: &ResolvedInstance,
    state: &State,
) -> (ResolveRule, String) {
    let (instance, filter) = (&resolved.instance, Filter::default());
    let mismatch = match after {
        Status::Idle if instance.traffic().is_demoted => {
            let explanation = "the copy has stayed suspect, and other instances serve the service";
            return (ResolveRule::Override, explanation.to_owned());
        }
        Status::Idle => {
            let explanation = "it is a standby copy, and other instances serve the service";
            return (ResolveRule::Override, explanation.to_owned());
        }
        Status::Suspect if instance.origin().is_some() => Mismatch::Liveness,
        Status::Suspect => {
            let explanation = format!("{}, and a guard keeps it in responses", lapsed_lease(instance));
            return (ResolveRule::Guard, explanation);
        }
        Status::Lapsed if before == Some(Status::Suspect) => {
            let explanation = format!("{}, and no guard keeps it any more", lapsed_lease(instance));
            return (ResolveRule::Lease, explanation);
        }
        Status::Overridden => {
            // The change does not contain the override, and a later entry may have replaced it.
            let states = state.effective_states_without_failover(&instance.key().service_key());
            let cause = explain(&states, &filter, instance).cause;
            let cause = cause.filter(|cause| cause.rule == ResolveRule::Override && cause.since <= revision);
            let explanation = cause.map_or_else(|| "an override disables it".to_owned(), |cause| cause.explanation);
            return (ResolveRule::Override, explanation);
        }
        Status::Unhealthy(_) => Mismatch::Health,
        Status::Lapsed => Mismatch::Liveness,
        Status::Available(_) | Status::Warning(_) | Status::Unavailable(_) => Mismatch::Availability,
    };
    let cause = excluded(mismatch, &filter, instance);
    (cause.rule, cause.explanation)
}

/// The event has no counts: they may include instances that its reader may not see.
pub(super) fn of_guard(at: At, change: &GuardChange) -> ServiceEvent {
    let (kind, what) = match change.raised.map(|notice| notice.cause) {
        None => (EventKind::GuardDropped, "was dropped"),
        Some(GuardCause::Share) => (EventKind::GuardRaised, "was raised: too many leases lapsed at once"),
        Some(GuardCause::Floor) => (EventKind::GuardRaised, "was raised: too few instances would remain"),
        Some(GuardCause::Operator) => (EventKind::GuardRaised, "was raised by an operator"),
    };
    let explanation = format!("the guard of the {} {what}", change.scope);
    event(at, kind, (Some(ResolveRule::Guard), explanation.into()))
}

pub(super) fn gap(at: At, explanation: &'static str) -> ServiceEvent {
    event(at, EventKind::Gap, (None, explanation.into()))
}

fn event((revision, at_ms): At, kind: EventKind, (rule, explanation): Description) -> ServiceEvent {
    ServiceEvent {
        at_ms,
        revision,
        kind,
        id: None,
        rule,
        explanation,
    }
}

// === impl Status ===

impl Status {
    fn of(instance: &ResolvedInstance) -> Self {
        let own = instance.instance.availability();
        match Filter::default().mismatch(&instance.instance, &instance.standing) {
            Some(Mismatch::Health) => Self::Unhealthy(instance.health()),
            Some(Mismatch::Liveness) => Self::Lapsed,
            Some(_) if instance.is_idle() => Self::Idle,
            Some(_) if own == Availability::Enabled => Self::Overridden,
            Some(_) => Self::Unavailable(own),
            None if instance.liveness() == Liveness::Suspect => Self::Suspect,
            None if instance.overrides().contains(OverrideKind::Weight) => Self::Available(Some(instance.weight())),
            None if instance.weight() != instance.scale().apply(instance.exact_weights().passing) => {
                Self::Warning(instance.weight())
            }
            None => Self::Available(None),
        }
    }

    const fn is_returned(self) -> bool {
        matches!(self, Self::Available(_) | Self::Warning(_) | Self::Suspect)
    }
}
