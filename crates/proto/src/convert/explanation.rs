//! Conversions of explained instances.

use quorate_model::{Cause, ExplainedInstance, InvalidValue, ResolveRule, ResolvedInstance, Revision};

use crate::{
    convert::{InvalidField, field::FieldContext as _},
    registry as pb,
};

impl From<&ExplainedInstance> for pb::ExplainedInstance {
    fn from(explained: &ExplainedInstance) -> Self {
        let cause = explained.cause.as_ref();
        let rule = cause.map_or(pb::ResolveRule::Unspecified, |cause| rule_to_wire(cause.rule));
        Self {
            instance: Some((&explained.instance).into()),
            included: explained.included,
            rule: rule.into(),
            explanation: cause.map_or_default(|cause| cause.explanation.clone()),
            since_revision: cause.map_or(0, |cause| cause.since.get()),
            standby: explained.is_standby_rule(),
        }
    }
}

impl TryFrom<pb::ExplainedInstance> for ExplainedInstance {
    type Error = InvalidField;

    fn try_from(message: pb::ExplainedInstance) -> Result<Self, InvalidField> {
        let instance = message
            .instance
            .ok_or_else(|| InvalidField::missing("instance", "the instance"))?;
        let cause = rule(message.rule)?.map(|rule| Cause {
            rule,
            explanation: message.explanation,
            since: Revision::new(message.since_revision),
        });
        Ok(Self {
            instance: ResolvedInstance::try_from(instance).map_err(|error| error.within("instance"))?,
            included: message.included,
            cause,
        })
    }
}

fn rule(number: i32) -> Result<Option<ResolveRule>, InvalidField> {
    let unknown = || InvalidValue::new("rule", format!("unknown value {number}"));
    let rule = match pb::ResolveRule::try_from(number).map_err(|_| unknown()).field("rule")? {
        pb::ResolveRule::Unspecified => return Ok(None),
        pb::ResolveRule::Filter => ResolveRule::Filter,
        pb::ResolveRule::Zone => ResolveRule::Zone,
        pb::ResolveRule::Health => ResolveRule::Health,
        pb::ResolveRule::Lease => ResolveRule::Lease,
        pb::ResolveRule::Availability => ResolveRule::Availability,
        pb::ResolveRule::Override => ResolveRule::Override,
        pb::ResolveRule::Guard => ResolveRule::Guard,
    };
    Ok(Some(rule))
}

/// The message value of a rule.
pub const fn rule_to_wire(rule: ResolveRule) -> pb::ResolveRule {
    match rule {
        ResolveRule::Filter => pb::ResolveRule::Filter,
        ResolveRule::Zone => pb::ResolveRule::Zone,
        ResolveRule::Health => pb::ResolveRule::Health,
        ResolveRule::Lease => pb::ResolveRule::Lease,
        ResolveRule::Availability => pb::ResolveRule::Availability,
        ResolveRule::Override => pb::ResolveRule::Override,
        ResolveRule::Guard => pb::ResolveRule::Guard,
    }
}
