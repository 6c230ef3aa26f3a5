//! Shows the derived properties of an instance in fields that released clients know.
//!
//! These clients connect to the first endpoint, derive the health from the checks, and reject an instance that exceeds
//! a limit of registrations.

use std::{iter, num::NonZeroU8};

use quorate_model::{
    Check, CheckName, Instance, Probe, limits,
    traffic::{ExactWeights, Impairment, NO_PORT_PROTOCOL, Scale, Traffic},
    worst_of,
};

use crate::{convert, registry as pb};

/// The bytes that a text adds to a spec besides its characters.
const TEXT_OVERHEAD: usize = 4;

/// The bytes by which the derived properties may exceed the limit of an instance.
pub(super) const MARGIN: usize = 512;

/// Completes the message of an instance, within the limits that clients check.
pub(super) fn show(instance: &Instance, scale: Scale, message: &mut pb::Instance) {
    if let Scale::Coarse(divisor) = scale {
        message.traffic.get_or_insert_default().weight_divisor = divisor.get().into();
    }
    let traffic = instance.traffic();
    if *traffic == Traffic::default() || scale == Scale::Registered {
        return put_main_endpoint_first(instance, message);
    }
    let spec = instance.spec();
    let total_room = (limits::LARGE_INSTANCE_LEN_MAX + MARGIN).saturating_sub(spec.encoded_len());
    let mut room = total_room.min(limits::INSTANCE_LEN_MAX.saturating_sub(spec.len_without_labels()));
    if traffic.has_no_port && reserve(&mut room, TEXT_OVERHEAD + NO_PORT_PROTOCOL.len()) {
        NO_PORT_PROTOCOL.clone_into(&mut message.endpoints[0].protocol);
    }
    if let Some(version) = &traffic.version
        && reserve(&mut room, TEXT_OVERHEAD + version.as_str().len())
    {
        message.version = version.to_string();
    }
    put_main_endpoint_first(instance, message);
    if let Some(impairment) = traffic.impairment {
        show_as_check(impairment, instance, message, room);
    }
}

/// Takes `len` bytes from `room`, if it has them.
fn reserve(room: &mut usize, len: usize) -> bool {
    room.checked_sub(len).inspect(|rest| *room = *rest).is_some()
}

/// The properties that a client needs beyond the fields of the message.
pub(super) fn parse(message: &pb::Instance) -> Traffic {
    let divisor = message
        .traffic
        .as_ref()
        .and_then(|it| u8::try_from(it.weight_divisor).ok());
    let Some(scale) = divisor.and_then(NonZeroU8::new).map(Scale::Coarse) else {
        return Traffic::default();
    };
    Traffic {
        weights: Some(ExactWeights::constant(message.weight.saturating_mul(scale.unit()))),
        scale,
        ..Traffic::default()
    }
}

fn put_main_endpoint_first(instance: &Instance, message: &mut pb::Instance) {
    let main = instance.main_endpoint();
    let mut indexed = (0_u32..).zip(instance.spec().endpoints());
    let Some((index @ 1.., _)) = indexed.find(|(_, endpoint)| main.is_some_and(|main| std::ptr::eq(*endpoint, main)))
    else {
        return;
    };
    message.endpoints[..=index as usize].rotate_right(1);
    let checks = message.checks.iter_mut().filter_map(|state| state.check.as_mut());
    for check in checks.filter(|check| check.endpoint <= index) {
        check.endpoint = (check.endpoint + 1) % (index + 1);
    }
}

fn show_as_check(impairment: Impairment, instance: &Instance, message: &mut pb::Instance, room: usize) {
    let check = Check::new(unused_name(impairment.check_name(), instance), Probe::Reported);
    let added = pb::CheckState {
        check: Some((&check).into()),
        health: convert::health_to_wire(impairment.health()).into(),
        output: impairment.description().to_owned(),
    };
    if message.checks.len() < limits::CHECKS_MAX && room >= check.encoded_len() {
        return message.checks.push(added);
    }
    message.traffic.get_or_insert_default().checks = message.checks.iter().chain([&added]).cloned().collect();
    let own_health = worst_of(instance.check_states().iter().map(|state| state.health));
    if let Some(last) = message.checks.last_mut().filter(|_| own_health != instance.health()) {
        last.health = added.health;
        last.output = added.output;
    }
}

fn unused_name(wanted: &str, instance: &Instance) -> CheckName {
    let numbered = (2..=limits::CHECKS_MAX + 1).map(|number| format!("{wanted}-{number}"));
    let mut names = iter::once(wanted.to_owned())
        .chain(numbered)
        .filter_map(|name| name.parse().ok());
    let unused = names.find(|name| instance.spec().checks().get(name).is_none());
    unused.expect("there are more names than checks")
}
