//! Points in time as people type and read them. All numbers are milliseconds since the Unix epoch.

use jiff::{
    Span, SpanRelativeTo, Timestamp,
    civil::{Date, DateTime, Time},
    tz::{Offset, TimeZone},
};

use crate::{InvalidValue, limits::UNIX_MS};

/// Longer than any time with an offset and the name of its zone. Error messages quote the text.
const LEN_MAX: usize = 80;

/// Parses an age, a time of day, a date with or without a time, or the milliseconds since the Unix epoch.
///
/// Texts without an offset are in `zone`. A time of day, and a time that a change of the clocks repeats, mean the
/// latest occurrence up to `now_ms`. Times before the epoch become 0.
pub fn parse(text: &str, now_ms: u64, zone: &TimeZone) -> Result<u64, InvalidValue> {
    let text = text.trim();
    if text.len() > LEN_MAX {
        return Err(InvalidValue::new("time", format!("longer than {LEN_MAX} bytes")));
    }
    if let Ok(ms) = text.parse() {
        let problem = "add a unit, as in 10m, or use a time such as 03:12, or @ before seconds since 1970";
        return (ms == 0 || UNIX_MS.contains(&ms))
            .then_some(ms)
            .ok_or_else(|| InvalidValue::new("time", problem));
    }
    match parse_lowercase(&text.to_ascii_lowercase(), timestamp(now_ms), zone) {
        Ok(time) => Ok(u64::try_from(time.as_millisecond()).unwrap_or(0)),
        Err(problem) => Err(InvalidValue::new("time", format!("{text:?} {problem}"))),
    }
}

/// As [`parse`], for the end of a period: a day, a minute or a second means its last millisecond.
pub fn parse_end(text: &str, now_ms: u64, zone: &TimeZone) -> Result<u64, InvalidValue> {
    let lowercase = text.trim().to_ascii_lowercase();
    if matches!(split_date(&lowercase, Date::ZERO), Some((_, ""))) && lowercase.parse::<u64>().is_err() {
        return parse(&format!("{lowercase} 23:59:59.999"), now_ms, zone);
    }
    let after_hour = text.split_once(':').map_or("", |(_, rest)| rest).bytes();
    let rest_ms = match after_hour
        .take_while(|it| matches!(it, b'0'..=b'9' | b':' | b'.' | b','))
        .count()
    {
        2 => 59_999,
        5 => 999,
        _ if lowercase.starts_with('@') => 999,
        _ => 0,
    };
    parse(text, now_ms, zone).map(|ms| ms.saturating_add(rest_ms))
}

/// As [`parse_end`], in UTC.
pub fn parse_end_utc(text: &str, now_ms: u64) -> Result<u64, InvalidValue> {
    parse_end(text, now_ms, &TimeZone::UTC)
}

/// As [`parse`], in UTC.
pub fn parse_utc(text: &str, now_ms: u64) -> Result<u64, InvalidValue> {
    parse(text, now_ms, &TimeZone::UTC)
}

/// Formats a time as in RFC 3339, with milliseconds and the offset of `zone`, so that [`parse`] returns exactly `ms`.
pub fn format(ms: u64, zone: &TimeZone) -> String {
    let time = timestamp(ms);
    let offset = zone.to_offset(time);
    if offset == Offset::UTC {
        return format!("{time:.3}");
    }
    format!("{:.3}", time.display_with_offset(offset))
}

/// As [`format()`], in UTC.
pub fn format_utc(ms: u64) -> String {
    format(ms, &TimeZone::UTC)
}

fn timestamp(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(i64::try_from(ms).unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

fn parse_lowercase(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, &'static str> {
    if text == "now" {
        return Ok(now);
    }
    let unix = text
        .strip_prefix('@')
        .and_then(|it| Timestamp::from_second(it.parse().ok()?).ok());
    // Git and Go print a space before the offset.
    let exact = unix.or_else(|| text.replace(" +", "+").replace(" -", "-").parse().ok());
    if let Some(time) = exact.or_else(|| subtract_age(text, now)) {
        return Ok(time);
    }
    let (text, zone) = match text.strip_suffix("utc").or_else(|| text.strip_suffix('z')) {
        Some(text) => (text.trim_end(), TimeZone::UTC),
        None => (text, zone.clone()),
    };
    let today = zone.to_datetime(now).date();
    let invalid = "is not a time such as 10m, \"2h ago\", 03:12, 2026-03-01, \"2026-03-01 03:12\" or \
                   2026-03-01T03:12:00+01:00";
    let skipped = "does not exist in this time zone, because the clocks were changed; add a date and an offset";
    if let Some(time) = time_of_day(text) {
        let date = match occurrence(today.to_datetime(time), now, &zone) {
            Some(found) if found <= now => return Ok(found),
            None if time <= zone.to_datetime(now).time() => return Err(skipped),
            Some(_) | None => today.yesterday().map_err(|_| invalid)?,
        };
        return occurrence(date.to_datetime(time), now, &zone).ok_or(skipped);
    }
    let (date, rest) = split_date(text, today).ok_or(invalid)?;
    if rest.is_empty() {
        return zone.to_timestamp(date.at(0, 0, 0, 0)).map_err(|_| invalid);
    }
    let time = rest.strip_prefix([' ', 't']).and_then(time_of_day).ok_or(invalid)?;
    occurrence(date.to_datetime(time), now, &zone).ok_or(skipped)
}

fn subtract_age(text: &str, now: Timestamp) -> Option<Timestamp> {
    // jiff also accepts `03:12:00` as a duration.
    if text.contains([':', '+']) {
        return None;
    }
    let span: Span = text.parse().ok()?;
    let age = span.abs().to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    now.checked_sub(age).ok()
}

/// Rejects an offset, which jiff would ignore.
fn time_of_day(text: &str) -> Option<Time> {
    let (hour, rest) = text.split_once(':')?;
    let is_plain = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b':' | b'.'));
    let time = format!("{hour:0>2}:{rest}").parse().ok();
    time.filter(|_| is_plain && !hour.is_empty())
}

fn split_date(text: &str, today: Date) -> Option<(Date, &str)> {
    if let Some(rest) = text.strip_prefix("today") {
        return Some((today, rest));
    }
    if let Some(rest) = text.strip_prefix("yesterday") {
        return Some((today.yesterday().ok()?, rest));
    }
    let (date, rest) = text.split_at_checked("2026-03-01".len())?;
    Some((date.parse().ok()?, rest))
}

/// The time at which the clocks of `zone` show `local`. Of two, it is the second one if that has passed.
fn occurrence(local: DateTime, now: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
    let first = zone.to_ambiguous_timestamp(local).earlier().ok()?;
    let second = zone.to_ambiguous_timestamp(local).later().ok()?;
    let time = if second <= now { second } else { first };
    (zone.to_datetime(time) == local).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-07-10T12:00:00+02:00";

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    fn ms(time: &str) -> u64 {
        time.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
    }

    #[test]
    fn common_notations_are_accepted() {
        for (text, expected) in [
            ("now", NOW),
            ("10m", "2026-07-10T09:50Z"),
            ("-10m", "2026-07-10T09:50Z"),
            (" 2h ago ", "2026-07-10T08:00Z"),
            ("1 day 30 minutes ago", "2026-07-09T09:30Z"),
            ("1w", "2026-07-03T10:00Z"),
            ("30000d", "1970-01-01T00:00Z"),
            ("03:12", "2026-07-10T01:12Z"),
            ("3:12", "2026-07-10T01:12Z"),
            ("03:12:05", "2026-07-10T01:12:05Z"),
            ("12:00", NOW),
            ("12:01", "2026-07-09T10:01Z"),
            ("03:12Z", "2026-07-10T03:12Z"),
            ("11:00 UTC", "2026-07-09T11:00Z"),
            ("today", "2026-07-09T22:00Z"),
            ("Yesterday 03:12", "2026-07-09T01:12Z"),
            ("2026-01-05", "2026-01-04T23:00Z"),
            ("2026-01-05 03:12", "2026-01-05T02:12Z"),
            ("2026-01-05T03:12:05.25", "2026-01-05T02:12:05.25Z"),
            ("2026-01-05T03:12:00-05:00", "2026-01-05T08:12Z"),
            ("@1760000000", "2025-10-09T08:53:20Z"),
            ("2026-01-05 03:12:00 +0100", "2026-01-05T02:12Z"),
            ("1760000000123", "2025-10-09T08:53:20.123Z"),
        ] {
            assert_eq!(parse(text, ms(NOW), &berlin()), Ok(ms(expected)), "{text}");
        }
    }

    #[test]
    fn end_of_a_period_includes_the_named_day_minute_or_second() {
        for (text, expected) in [
            ("Today", "2026-07-10T21:59:59.999Z"),
            ("12:00", "2026-07-10T10:00:59.999Z"),
            ("2026-01-05 03:12", "2026-01-05T02:12:59.999Z"),
            ("2026-01-05T03:12:05-05:00", "2026-01-05T08:12:05.999Z"),
            ("03:12:05.250", "2026-07-10T01:12:05.250Z"),
            ("@1760000000", "2025-10-09T08:53:20.999Z"),
            ("1760000000000", "2025-10-09T08:53:20Z"),
            ("10m", "2026-07-10T09:50Z"),
        ] {
            assert_eq!(parse_end(text, ms(NOW), &berlin()), Ok(ms(expected)), "{text}");
        }
    }

    #[test]
    fn invalid_time_is_rejected_with_examples() {
        for text in [
            "",
            "soon",
            "+1h",
            "25:00",
            ":12",
            "03:12+05:00",
            "2026-02-30",
            "2026-01-0é",
            "today 3",
        ] {
            let error = parse_utc(text, ms(NOW)).unwrap_err();
            assert!(error.problem().contains("such as 10m"), "{text}: {error}");
        }
        let error = parse_utc(&"x".repeat(81), 0).unwrap_err();
        assert_eq!(error.problem(), "longer than 80 bytes");
    }

    #[test]
    fn number_that_is_not_in_milliseconds_is_rejected() {
        for text in ["10", "1760000000", "1760000000123456"] {
            let error = parse_end_utc(text, ms(NOW)).unwrap_err();
            assert!(error.problem().contains("@ before seconds"), "{text}: {error}");
        }
        assert_eq!(parse_utc("0", ms(NOW)), Ok(0));
    }

    #[test]
    fn time_of_day_is_its_latest_occurrence_when_the_clocks_change() {
        for (now, expected) in [
            ("2026-10-25T02:10+02:00", "2026-10-24T02:30+02:00"),
            ("2026-10-25T02:10+01:00", "2026-10-25T02:30+02:00"),
            ("2026-10-25T02:40+01:00", "2026-10-25T02:30+01:00"),
            ("2026-03-29T01:00+01:00", "2026-03-28T02:30+01:00"),
        ] {
            assert_eq!(parse("02:30", ms(now), &berlin()), Ok(ms(expected)), "{now}");
        }
    }

    #[test]
    fn time_that_the_clocks_skip_is_rejected() {
        for text in ["02:30", "2026-03-29 02:30"] {
            let error = parse(text, ms("2026-03-29T09:00Z"), &berlin()).unwrap_err();
            assert!(error.problem().contains("clocks were changed"), "{text}: {error}");
        }
    }

    #[test]
    fn formatted_time_parses_to_the_same_millisecond_in_any_zone() {
        for text in ["2026-10-25T02:30:00.120+02:00", "2026-10-25T02:30:00.000+01:00"] {
            assert_eq!(format(ms(text), &berlin()), text);
            assert_eq!(parse_utc(text, 0), Ok(ms(text)));
            assert_eq!(parse(&format_utc(ms(text)), 0, &berlin()), Ok(ms(text)));
        }
        assert_eq!(format_utc(0), "1970-01-01T00:00:00.000Z");
        assert!(format(u64::MAX, &berlin()).starts_with("9999-"));
    }
}
