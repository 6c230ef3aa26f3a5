//! Durations on the command line, such as `1.5s`, `1m30s`, `15 s` or `PT15S`, parsed by `jiff`.

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// The longest timeout or interval. A larger value is probably a mistake in the unit.
const MAX: Duration = Duration::from_hours(24);

/// The longest lifetime of an override.
const LONG_MAX: Duration = Duration::from_hours(365 * 24);

/// The longest validity of a certificate.
const VALIDITY_MAX: Duration = Duration::from_secs(100 * YEAR_HOURS * 3_600);

/// The shortest validity of a certificate. A shorter one is probably a mistake in the unit.
const VALIDITY_MIN: Duration = Duration::from_secs(60);

/// The number of hours of a year with 365 days.
const YEAR_HOURS: u64 = 365 * 24;

/// Parses a duration from 1 ms to 24 h.
pub(super) fn parse(text: &str) -> Result<Duration, String> {
    let error = || format!("{text:?} is not a duration from 1ms to 24h, such as 500ms, 1.5s, 1m30s or 2h");
    parse_up_to(MAX, text).ok_or_else(error)
}

/// Parses a duration from 1 ms to 365 days.
pub(super) fn parse_long(text: &str) -> Result<Duration, String> {
    let error = || format!("{text:?} is not a duration from 1ms to 365d, such as 30s, 1h30m, 24h or 7d");
    parse_up_to(LONG_MAX, text).ok_or_else(error)
}

/// Parses the interval of a schedule, from 1 second to 365 days.
pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    let duration = parse_up_to(LONG_MAX, text).filter(|duration| duration.as_secs() > 0);
    duration.ok_or_else(|| format!("{text:?} is not an interval from 1s to 365d, such as 6h or 1d"))
}

/// Parses the validity of a certificate, from 1 minute to 100 years.
pub(super) fn parse_validity(text: &str) -> Result<Duration, String> {
    let duration = parse_up_to(VALIDITY_MAX, text).filter(|duration| *duration >= VALIDITY_MIN);
    duration.ok_or_else(|| format!("{text:?} is not a duration from 1m to 100y, such as 12h, 90d or 1y"))
}

/// Days have 24 hours, and years 365 days. Fractions of a millisecond are truncated.
fn parse_up_to(max: Duration, text: &str) -> Option<Duration> {
    let span: Span = text.trim().parse().ok()?;
    let years = SignedDuration::from_hours(i64::from(span.get_years()) * YEAR_HOURS.cast_signed());
    let rest = span.years(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let ms = u64::try_from(rest.checked_add(years)?.as_millis()).ok()?;
    let duration = Duration::from_millis(ms);
    (ms > 0 && duration <= max).then_some(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_the_first_release_keep_their_meaning() {
        for (unit, unit_ms) in [
            ("ms", 1),
            ("s", 1_000),
            ("m", 60_000),
            ("h", 3_600_000),
            ("d", 86_400_000),
        ] {
            for number in ["1", "7", "007", "365"] {
                let expected = Duration::from_millis(number.parse::<u64>().unwrap() * unit_ms);
                let text = format!("{number}{unit}");
                assert_eq!(parse_long(&text), Ok(expected), "{text}");
            }
        }
    }

    #[test]
    fn common_notations_are_accepted() {
        for (text, ms) in [
            ("1.5s", 1_500),
            ("0.1m", 6_000),
            ("1m30s", 90_000),
            ("1h 30m", 5_400_000),
            ("15 s", 15_000),
            (" 15s ", 15_000),
            ("15 seconds", 15_000),
            ("PT15S", 15_000),
            ("1.0005s", 1_000),
            ("24h", 86_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected_with_an_example() {
        for text in [
            "",
            "5",
            "s",
            "0s",
            "0.5ms",
            "-1s",
            "1s ago",
            "1.5m30s",
            "1y",
            "25h",
            "18446744073709551615h",
            "2d",
        ] {
            assert!(parse(text).unwrap_err().contains("500ms"), "{text}");
        }
    }

    #[test]
    fn long_durations_last_up_to_365_days() {
        assert_eq!(parse_long("365d"), Ok(LONG_MAX));
        assert_eq!(parse_long("1y"), Ok(LONG_MAX));
        for text in ["366d", "0d", "d", "8761h"] {
            assert!(parse_long(text).unwrap_err().contains("7d"), "{text}");
        }
    }

    #[test]
    fn validity_lasts_from_a_minute_to_100_years() {
        for (text, days) in [
            ("24h", 1),
            ("90d", 90),
            ("10y", 3_650),
            ("1y 5d", 370),
            ("100y", 36_500),
        ] {
            assert_eq!(parse_validity(text), Ok(Duration::from_secs(days * 86_400)), "{text}");
        }
        for text in ["59s", "101y", "10", "1y ago", "-1y", "0y", "9999y"] {
            assert!(parse_validity(text).unwrap_err().contains("90d"), "{text}");
        }
    }
}
