//! Metrics of quotas and of the shares of tokens. They need no scan of services or keys.

use std::{collections::BTreeMap, fmt::Write as _};

use quorate_model::keys::limits::KEYS_MAX;
use quorate_registry::ReadableUsage;

use super::float;

/// The label of all quotas whose patterns the scraper may not read. Unlike a pattern, it has no slash.
const HIDDEN: &str = "hidden";

pub(super) fn render(view: &ReadableUsage) -> String {
    let named = view.quotas().map(|it| (it.pattern.to_string(), it.quota));
    let hidden = view.hidden_quotas().map(|quota| (HIDDEN.to_owned(), quota));
    let quotas = named.chain(hidden).flat_map(|(pattern, quota)| {
        // Patterns contain no control characters.
        let pattern = pattern.replace('\\', "\\\\").replace('"', "\\\"");
        quota.limits.each().map(move |(resource, limit)| {
            let labels = format!("{{pattern=\"{pattern}\",resource=\"{}\"}}", resource.name());
            (labels, ratio(quota.usage.get(resource), limit))
        })
    });
    let tokens = view.tokens().into_iter();
    let tokens = tokens.map(|it| (format!("{{limit=\"{}\"}}", it.counted.name()), ratio(it.used, it.limit)));
    [
        gauge(
            "quorate_keys_limit",
            "The limit for the number of keys",
            [(String::new(), float(KEYS_MAX))],
        ),
        gauge(
            "quorate_quota_used_ratio",
            "The used fraction of a limit of a quota",
            quotas,
        ),
        gauge(
            "quorate_token_share_used_ratio",
            "The highest fraction that a token uses of its share of a limit",
            tokens,
        ),
    ]
    .concat()
}

/// An unused limit of 0 is not full: it forbids a resource on purpose.
fn ratio(used: u64, limit: u64) -> f64 {
    float(used) / float(limit.max(1))
}

/// Renders a gauge with the highest value for each set of labels.
fn gauge(name: &str, description: &str, values: impl IntoIterator<Item = (String, f64)>) -> String {
    let mut series: BTreeMap<String, f64> = BTreeMap::new();
    for (labels, value) in values {
        let highest = series.entry(labels).or_default();
        *highest = value.max(*highest);
    }
    let mut text = format!("# HELP {name} {description}\n# TYPE {name} gauge\n");
    for (labels, value) in series {
        // Writing to a string cannot fail.
        writeln!(text, "{name}{labels} {value}").unwrap_or_default();
    }
    text
}
