//! The name and the zone of the member.

use quorate_model::{InvalidValue, MemberName, ZoneName};

use super::{ConfigError, layers::Layers, settings::Settings};

/// The configured name, or else the host name.
pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<MemberName, ConfigError> {
    let Some(name) = &settings.name else {
        let system = rustix::system::uname();
        return Ok(MemberName::from_host_name(&system.nodename().to_string_lossy()));
    };
    let parsed = name.trim().parse();
    parsed.map_err(|error: InvalidValue| layers.invalid_value("name", error.problem()))
}

pub(super) fn parse_zone(settings: &Settings, layers: &Layers) -> Result<Option<ZoneName>, ConfigError> {
    let parsed = settings.zone.as_ref().map(|zone| zone.trim().parse()).transpose();
    parsed.map_err(|error: InvalidValue| layers.invalid_value("zone", error.problem()))
}
