//! Values as people write them: durations and sizes with units, paths with `~/`, and lists in one text.
//!
//! The name and the default of a key tell its kind, so that these rules apply to every key in every layer.

use std::net::IpAddr;

use bytesize::ByteSize;
use figment::value::{Dict, Value};
use jiff::{Span, SpanRelativeTo};
use quorate_files::expand_home;
use quorate_model::split_list;

/// Converts the values of a layer to the types of the settings. Invalid values stay, for the error of their key.
pub(super) fn normalize(values: &mut Dict, defaults: &Dict) {
    for (key, value) in values {
        let normal = match (defaults.get(key), value.as_str()) {
            (Some(Value::Array(..)), _) => list(value),
            (_, Some(text)) if is_duration(key) => milliseconds(text.trim()).map(Value::from),
            (_, Some(text)) if is_size(key) => bytes(text.trim()).map(Value::from),
            (_, Some(text)) if key.ends_with("_file") || key.ends_with("_dir") => {
                expand_home(text).to_str().map(Value::from)
            }
            (_, Some(text)) if is_keyword(key) => Some(text.trim().to_lowercase().into()),
            (Some(Value::Num(..)), Some(text)) => text.trim().parse::<u64>().ok().map(Value::from),
            _ => None,
        };
        if let Some(normal) = normal {
            *value = normal;
        }
    }
}

/// The allowed values of a key with a unit, for errors.
pub(super) fn expected(key: &str) -> Option<&'static str> {
    if is_duration(key) {
        return Some("a number of milliseconds, or a duration such as \"100ms\" or \"1.5s\"");
    }
    is_size(key).then_some("a number of bytes, or a size such as \"256MiB\" or \"1GB\"")
}

/// Networks in CIDR notation. A single address is the network with only that address.
pub(super) fn networks(texts: &[String]) -> Vec<String> {
    let network = |text: &String| match text.parse() {
        Ok(IpAddr::V4(_)) => format!("{text}/32"),
        Ok(IpAddr::V6(_)) => format!("{text}/128"),
        Err(_) => text.clone(),
    };
    texts.iter().map(network).collect()
}

fn is_keyword(key: &str) -> bool {
    key.ends_with("_mode") || matches!(key, "log_format" | "storage_engine")
}

fn is_duration(key: &str) -> bool {
    key.ends_with("_ms")
}

fn is_size(key: &str) -> bool {
    key.contains("_bytes")
}

pub(super) fn milliseconds(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| {
        let span: Span = text.parse().ok()?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        let is_whole = duration.subsec_nanos() % 1_000_000 == 0;
        u64::try_from(duration.as_millis()).ok().filter(|_| is_whole)
    })
}

fn bytes(text: &str) -> Option<u64> {
    // The library returns the maximum for larger sizes.
    let size = text.parse::<ByteSize>().ok()?.as_u64();
    (size < u64::MAX).then_some(size)
}

/// The entries of a text or of a list of texts. A value with nothing but separators stays invalid: it may come from a
/// variable that is not set, and must not count as an empty list.
fn list(value: &Value) -> Option<Value> {
    let texts = value.as_array().unwrap_or(std::slice::from_ref(value));
    let texts: Vec<&str> = texts.iter().map(Value::as_str).collect::<Option<_>>()?;
    let entries: Vec<&str> = texts.into_iter().flat_map(split_list).collect();
    (!entries.is_empty()).then(|| entries.into())
}
