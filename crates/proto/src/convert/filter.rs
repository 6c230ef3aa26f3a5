//! Filters, which select the instances of reads, picks and watches.

use quorate_model::{Filter, InvalidValue, Port, Selectors, limits};

use super::{
    InvalidField,
    field::{self, FieldContext as _, nonzero, optional, optional_address, optional_to_wire},
};
use crate::registry as pb;

/// The maximum total length of the tags of a filter. Members store the filters of all watchers.
const TAGS_LEN_MAX: usize = limits::TAGS_MAX * limits::TAG_LEN_MAX;

/// Parses a filter.
pub(crate) fn filter(message: pb::WatchFilter) -> Result<Filter, InvalidField> {
    let filter = Filter {
        version: optional("version", message.version)?,
        address: optional_address("address", &message.address)?,
        port: nonzero("port", message.port)?,
        protocol: optional("protocol", message.protocol)?,
        tags: field::tags(message.tags)?,
        metadata: Selectors::parse(&message.selectors).field("selectors")?,
        zone: optional("zone", message.zone)?,
        include: super::include(message.include)?,
        health: super::health_set(&message.health)?,
        availability: super::availability_set(&message.availability)?,
    };
    let len: usize = filter.tags.iter().map(|tag| tag.as_str().len()).sum();
    if len > TAGS_LEN_MAX {
        let problem = format!("{len} bytes are over the limit of {TAGS_LEN_MAX}; select by fewer tags");
        return Err(InvalidValue::new("tags", problem)).field("tags");
    }
    Ok(match optional("origin", message.origin)? {
        Some(origin) => filter.with_origin(origin),
        None => filter,
    })
}

/// The message for a filter.
pub(crate) fn filter_to_wire(filter: &Filter) -> pb::WatchFilter {
    let health = filter.health.iter().map(super::health_to_wire);
    let availability = filter.availability.iter().map(super::availability_to_wire);
    pb::WatchFilter {
        version: optional_to_wire(filter.version.as_ref()),
        tags: field::tags_to_wire(&filter.tags),
        selectors: filter.metadata.as_slice().iter().map(ToString::to_string).collect(),
        zone: optional_to_wire(filter.zone.as_ref()),
        address: optional_to_wire(filter.address.as_ref()),
        port: filter.port.map_or(0, Port::get).into(),
        protocol: optional_to_wire(filter.protocol.as_ref()),
        include: super::include_to_wire(filter.include).into(),
        health: health.map(Into::into).collect(),
        availability: availability.map(Into::into).collect(),
        origin: optional_to_wire(filter.origin()),
    }
}
