//! Durations as Go programs write them, such as `1m30s`.

use std::time::Duration;

use serde_json::Value as Json;

/// The units in seconds. Longer names first: `ms` is not `m`.
const UNITS: [(&str, f64); 8] = [
    ("ns", 1e-9),
    ("us", 1e-6),
    ("µs", 1e-6),
    ("μs", 1e-6),
    ("ms", 1e-3),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3_600.0),
];

/// The longest duration of Go in seconds: 292 years.
const SECONDS_MAX: f64 = 9_223_372_036.0;

/// Parses a duration. Negative ones count as zero. None if it is malformed or too long.
pub fn parse(text: &str) -> Option<Duration> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = unsigned;
    let mut seconds = 0.0;
    while !rest.is_empty() {
        let len = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, unit) = rest.split_at(len);
        let (name, factor) = UNITS.into_iter().find(|(name, _)| unit.starts_with(name))?;
        seconds += number.parse::<f64>().ok()? * factor;
        rest = &unit[name.len()..];
    }
    let is_valid = !unsigned.is_empty() && seconds <= SECONDS_MAX;
    let duration = || Duration::from_secs_f64(if text.starts_with('-') { 0.0 } else { seconds });
    is_valid.then(duration)
}

/// The duration in a field: a text, or a number of nanoseconds.
pub fn from_json(value: &Json) -> Option<Duration> {
    match value {
        Json::String(text) => parse(text),
        Json::Number(nanos) => {
            let nanos = nanos.as_i64()?;
            Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
        }
        Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => None,
    }
}

/// The whole milliseconds of a duration.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;
    use serde_json::json;

    use super::*;

    #[test]
    fn durations_are_parsed_like_in_go() {
        let ms = Duration::from_millis;
        for (text, expected) in [
            ("10s", Some(ms(10_000))),
            ("1.5s", Some(ms(1_500))),
            ("1h2m3s4ms", Some(ms(3_723_004))),
            ("2000ms", Some(ms(2_000))),
            ("250us", Some(Duration::from_micros(250))),
            ("0", Some(ms(0))),
            ("-5s", Some(ms(0))),
            ("5", None),
            ("", None),
            ("s", None),
            ("1d", None),
            ("10 s", None),
            ("99999999h", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        assert_eq!(from_json(&json!(300_000_000_000_u64)), Some(ms(300_000)));
        assert_eq!(from_json(&json!(-1)), Some(ms(0)));
        assert_eq!(from_json(&json!(true)), None);
    }

    #[test]
    fn damaged_durations_do_not_panic() {
        let valid = any::<u32>().prop_map(|seconds| format!("{seconds}s").into_bytes());
        Fuzz::new("parse", valid).decodes(|bytes| std::str::from_utf8(bytes).is_ok_and(|text| parse(text).is_some()));
    }
}
