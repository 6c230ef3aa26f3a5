//! Formatting shared by all views.

use std::time::Duration;

use super::escape::escape_invisible;

/// Shown for a missing value.
const DASH: &str = "-";

/// The text, or a dash if it is empty.
pub(super) fn or_dash(text: &str) -> String {
    if text.is_empty() { DASH } else { text }.to_owned()
}

/// A text of a client, on one line: otherwise it could imitate the row of another client.
pub(super) fn cell(text: &str) -> String {
    or_dash(&escape_invisible(text).replace('\n', "\\n").replace('\t', "\\t"))
}

/// The value, or a dash if it is absent.
pub(super) fn value_or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| DASH.to_owned(), |value| value.to_string())
}

/// The value, or an empty text if it is absent, as in the JSON of missing texts.
pub(super) fn text_or_empty<T: ToString>(value: Option<&T>) -> String {
    value.map_or_default(T::to_string)
}

/// A number with its noun, such as `1 instance` or `2 instances`.
pub(crate) fn count_text(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The texts separated by commas, or a dash if there are none.
pub(super) fn comma_separated(texts: impl Iterator<Item = String>) -> String {
    or_dash(&texts.collect::<Vec<_>>().join(","))
}

/// Escapes line breaks and other control characters.
pub(super) fn escape_controls(value: &str) -> String {
    value.escape_debug().to_string()
}

/// A time in UTC, from milliseconds since the Unix epoch.
pub(super) fn time_text(ms: u64) -> String {
    let seconds = i64::try_from(ms / 1_000).ok();
    let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "after the year 9999".to_owned(), |time| time.to_string())
}

/// The date of a time since the Unix epoch, in UTC.
pub(super) fn date_text(ms: u64) -> String {
    let time = i64::try_from(ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    value_or_dash(time.map(|time| time.strftime("%Y-%m-%d").to_string()))
}

/// A text as a value in a TOML file. A JSON string is one as well.
pub(super) fn setting_text(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// A word for a POSIX shell, in quotes if necessary.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:,@+".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A duration, rounded down to a common unit.
pub(super) fn duration_text(ms: u64) -> String {
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// The milliseconds of a duration, as in JSON.
pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Rounds a measured figure to three decimals, which is more than its precision.
pub(super) fn rounded_figure(figure: f64) -> f64 {
    (figure * 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_utc() {
        assert_eq!(time_text(1_760_000_000_999), "2025-10-09T08:53:20Z");
        assert_eq!(time_text(u64::MAX), "after the year 9999");
    }

    #[test]
    fn durations_have_a_common_unit() {
        for (ms, text) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_999, "1 s"),
            (119_999, "119 s"),
            (120_000, "2 min"),
            (7_200_000, "2 h"),
            (31_536_000_000, "365 d"),
        ] {
            assert_eq!(duration_text(ms), text);
        }
    }

    #[test]
    fn shell_words_are_quoted_if_necessary() {
        for (text, word) in [
            ("/etc/quorate/ca.pem", "/etc/quorate/ca.pem"),
            ("/home/a b/ca.pem", "'/home/a b/ca.pem'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }
}
