//! The limits of the timeline.

use std::{ops::RangeInclusive, time::Duration};

use quorate_timeline::Retention;

use super::{ConfigError, layers::Layers, settings::Settings};

/// A lower number was probably meant in another unit.
const AGE_MS_MIN: u64 = 60_000;

/// A member reads all files when it starts, and keeps their index in memory.
const BYTES: RangeInclusive<u64> = (1 << 20)..=(4 << 30);

/// The size of a timeline without a disk: some 100,000 events.
const MEMORY_BYTES_MAX: u64 = 16 << 20;

/// Returns `None` if the timeline is off.
pub(super) fn parse(
    settings: &Settings,
    layers: &Layers,
    is_in_memory: bool,
) -> Result<Option<Retention>, ConfigError> {
    let age_ms = settings.timeline_age_ms;
    let bytes = settings.timeline_bytes_max;
    if bytes == 0 {
        return Ok(None);
    }
    if !BYTES.contains(&bytes) {
        let problem = format!(
            "{bytes} is not in the range {}–{}, or 0 for off",
            BYTES.start(),
            BYTES.end()
        );
        return Err(layers.invalid_value("timeline_bytes_max", problem));
    }
    if age_ms < AGE_MS_MIN {
        let problem = format!("{age_ms} ms is less than a minute; use a duration such as \"7d\"");
        return Err(layers.invalid_value("timeline_age_ms", problem));
    }
    Ok(Some(Retention {
        age: Duration::from_millis(age_ms),
        bytes_max: if is_in_memory {
            bytes.min(MEMORY_BYTES_MAX)
        } else {
            bytes
        },
    }))
}
