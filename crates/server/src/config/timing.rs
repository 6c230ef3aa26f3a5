//! The raft timing.

use std::time::Duration;

use quorate_consensus::Timing;

use super::{ConfigError, layers::Layers, notation::milliseconds, settings::Settings};

/// With shorter intervals, heartbeats use too much of the network and the processor.
const HEARTBEAT_MS_MIN: u64 = 10;

/// A heartbeat that is lost, or late by one interval, must not cause an election.
const HEARTBEATS_PER_ELECTION_MIN: u64 = 3;

/// With a longer timeout, a cluster without a leader would look broken to clients.
const ELECTION_TIMEOUT_MS_MAX: u64 = 60_000;

/// Parses and validates the raft timing.
pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Timing, ConfigError> {
    let Settings {
        heartbeat_ms,
        election_timeout_min_ms: min_ms,
        election_timeout_max_ms: max_ms,
        ..
    } = *settings;
    if heartbeat_ms < HEARTBEAT_MS_MIN {
        let problem = format!("{heartbeat_ms} is too short; the minimum is {HEARTBEAT_MS_MIN}");
        return Err(layers.invalid_value("heartbeat_ms", problem));
    }
    let lowest_ms = heartbeat_ms.saturating_mul(HEARTBEATS_PER_ELECTION_MIN);
    if min_ms < lowest_ms {
        let problem =
            format!("{min_ms} is too short; the minimum is {HEARTBEATS_PER_ELECTION_MIN} × heartbeat_ms = {lowest_ms}");
        return Err(layers.invalid_value("election_timeout_min_ms", problem));
    }
    if max_ms <= min_ms || max_ms > ELECTION_TIMEOUT_MS_MAX {
        let problem = format!(
            "{max_ms} is out of range: it must be more than election_timeout_min_ms = {min_ms} and at most \
             {ELECTION_TIMEOUT_MS_MAX}"
        );
        return Err(layers.invalid_value("election_timeout_max_ms", problem));
    }
    Ok(Timing {
        heartbeat: Duration::from_millis(heartbeat_ms),
        election_min: Duration::from_millis(min_ms),
        election_max: Duration::from_millis(max_ms),
    })
}

/// Parses `replace_after`. Its minimum is the time after which a leader counts a member as not responding.
pub(super) fn parse_replace_after(settings: &Settings, layers: &Layers) -> Result<Duration, ConfigError> {
    let text = settings.replace_after.trim();
    let lowest_ms = settings.election_timeout_max_ms.saturating_mul(2);
    // The name of the key has no unit, so a plain number is ambiguous.
    let problem = match milliseconds(text).filter(|_| text.ends_with(char::is_alphabetic)) {
        Some(ms) if ms >= lowest_ms => return Ok(Duration::from_millis(ms)),
        Some(_) => format!("{text} is too short; the minimum is 2 × election_timeout_max_ms = {lowest_ms} ms"),
        None => "expected a duration with a unit, such as \"5m\" or \"90s\"".to_owned(),
    };
    Err(layers.invalid_value("replace_after", problem))
}
