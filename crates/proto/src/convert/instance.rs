//! Conversions of instances.

use quorate_model::{
    Generation, Holder, Incarnation, Instance, InstanceKey, InstanceParts, InstanceSpec, InvalidValue, LeaseId, Load,
    Origin, OverrideKind, OverrideKinds, ResolvedInstance, Revision, SpecParts,
};

use crate::{
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire, text},
        labels, traffic,
    },
    registry as pb,
};

/// The message for every reader: without the headers, queries and bodies of checks. So callers can share its bytes.
impl From<&ResolvedInstance> for pb::Instance {
    fn from(found: &ResolvedInstance) -> Self {
        instance_to_wire(found, false)
    }
}

/// The message for an instance. With `shows_secrets`, it contains the headers, queries and bodies of its checks.
pub fn instance_to_wire(found: &ResolvedInstance, shows_secrets: bool) -> pb::Instance {
    let ResolvedInstance { instance, standing } = found;
    let key = instance.key();
    let spec = instance.spec();
    // Released clients reject unknown kinds, and expect an override for a state that the owner has not set.
    let overrides = if standing.is_idle() {
        standing.overrides.with(OverrideKind::Disable)
    } else {
        standing.overrides
    };
    let mut message = pb::Instance {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
        version: optional_to_wire(spec.version()),
        endpoints: field::endpoints_to_wire(spec.endpoints()),
        weight: standing.weight.get().into(),
        region: optional_to_wire(spec.locality().region.as_ref()),
        zone: optional_to_wire(spec.locality().zone.as_ref()),
        metadata: field::metadata_to_wire(spec.metadata()),
        tags: field::tags_to_wire(spec.tags()),
        health: convert::health_to_wire(instance.health()).into(),
        availability: convert::availability_to_wire(standing.availability).into(),
        owner: optional_to_wire(spec.holder().owner.as_ref()),
        generation: instance.generation().get(),
        create_revision: instance.create_revision().get(),
        modify_revision: instance.modify_revision().get(),
        registered_at_ms: instance.registered_at_ms(),
        incarnation: spec.holder().incarnation.map_or(0, Incarnation::get),
        overrides: overrides
            .iter()
            .map(|kind| convert::override_kind_to_wire(kind).into())
            .collect(),
        lease_id: instance.lease().map_or(0, LeaseId::get),
        liveness: convert::liveness_to_wire(standing.liveness).into(),
        checks: convert::check_states_to_wire(instance, shows_secrets),
        drain_remaining_ms: standing.drain_remaining_ms,
        load: standing.load.map(Load::get),
        origin: instance.origin().map(|origin| pb::Origin {
            name: origin.name.to_string(),
            standby: origin.standby,
            idle: standing.is_idle(),
        }),
        traffic: None,
        more_labels: None,
    };
    traffic::show(instance, found.scale(), &mut message);
    message
}

/// A message contains the effective state of an instance, but not the state that an override hides.
impl TryFrom<pb::Instance> for ResolvedInstance {
    type Error = InvalidField;

    fn try_from(mut message: pb::Instance) -> Result<Self, InvalidField> {
        labels::merge_labels(&mut message);
        let is_idle = message.origin.as_ref().is_some_and(|origin| origin.idle);
        if is_idle {
            message.set_availability(pb::Availability::Enabled);
        }
        let overrides = convert::override_kinds(&message.overrides)?.iter();
        let overrides: OverrideKinds = overrides
            .filter(|kind| !is_idle || *kind != OverrideKind::Disable)
            .collect();
        let liveness = convert::liveness(message.liveness)?;
        let drain_remaining_ms = message.drain_remaining_ms;
        let load = message.load.map(Load::try_from).transpose().field("load")?;
        let traffic = traffic::parse(&message);
        let mut found = Self::without_overrides(instance(message)?.with_traffic(traffic));
        found.standing.overrides = overrides;
        found.standing.liveness = liveness;
        found.standing.drain_remaining_ms = drain_remaining_ms;
        found.standing.load = load;
        if is_idle {
            found.standing = found.standing.idle();
        }
        Ok(found)
    }
}

fn instance(message: pb::Instance) -> Result<Instance, InvalidField> {
    let (checks, states) = convert::check_states(message.checks)?;
    let shown = |parts| InstanceSpec::with_margin(parts, traffic::MARGIN).field("instance");
    let instance = Instance::new(InstanceParts {
        key: InstanceKey {
            namespace: field::namespace(message.namespace)?,
            service: text("service", message.service)?,
            id: text("id", message.id)?,
        },
        availability: convert::availability(message.availability)?,
        create_revision: Revision::new(message.create_revision),
        modify_revision: Revision::new(message.modify_revision),
        generation: Generation::new(message.generation),
        registered_at_ms: message.registered_at_ms,
        lease: (message.lease_id != 0).then(|| LeaseId::new(message.lease_id)),
        lapse: None,
        drains_until: None,
        spec: shown(SpecParts {
            endpoints: field::endpoints(message.endpoints)?,
            version: optional("version", message.version)?,
            weight: message.weight.try_into().field("weight")?,
            locality: field::locality(message.region, message.zone)?,
            metadata: field::metadata(message.metadata)?,
            tags: field::tags(message.tags)?,
            holder: holder(message.owner, message.incarnation)?,
            checks,
        })?,
        checks: states,
    });
    check_health(&instance, message.health)?;
    let origin = |origin: pb::Origin| text("origin.name", origin.name).map(|name| Origin::new(name, origin.standby));
    Ok(instance.with_origin(message.origin.map(origin).transpose()?))
}

/// Creates a spec. An invalid combination of fields is reported for the instance as a whole.
pub(crate) fn spec(parts: SpecParts) -> Result<InstanceSpec, InvalidField> {
    InstanceSpec::new(parts).field("instance")
}

pub(crate) fn holder(owner: String, incarnation: u64) -> Result<Holder, InvalidField> {
    Ok(Holder {
        owner: optional("owner", owner)?,
        incarnation: field::nonzero("incarnation", incarnation)?,
    })
}

/// Checks that the health follows from the checks. A newer member may report an instance as critical for a reason that
/// this version does not support; it must not be shown as passing.
fn check_health(instance: &Instance, number: i32) -> Result<(), InvalidField> {
    let reported = convert::health(number)?;
    let derived = instance.health();
    if reported == derived {
        return Ok(());
    }
    let problem = format!(
        "the member reports {reported}, but this version derives {derived} from the checks; upgrade this program"
    );
    Err(InvalidValue::new("health", problem)).field("health")
}
