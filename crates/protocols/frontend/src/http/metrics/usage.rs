//! Metrics of quotas and of the shares of tokens. They need no scan of services or keys.

use std::collections::BTreeMap;

use quorate_model::keys::limits::KEYS_MAX;
use quorate_registry::ReadableUsage;

use super::page::{Page, float};

/// The label of all quotas whose patterns the scraper may not read. Unlike a pattern, it has no slash.
const HIDDEN: &str = "hidden";

pub(super) fn record(page: &mut Page, view: &ReadableUsage) {
    let help = "The limit for the number of keys";
    page.gauge("quorate_keys_limit", help, float(KEYS_MAX));

    let named = view.quotas().map(|it| (it.pattern.to_string(), it.quota));
    let hidden = view.hidden_quotas().map(|quota| (HIDDEN.to_owned(), quota));
    let quotas = named.chain(hidden).flat_map(|(pattern, quota)| {
        quota.limits.each().map(move |(resource, limit)| {
            let used = ratio(quota.usage.get(resource), limit);
            ((pattern.clone(), resource.name()), used)
        })
    });
    let help = "The used fraction of the instances, keys or bytes of a quota; the pattern hidden has the highest of \
                those that the token may not see";
    for ((pattern, resource), used) in highest(quotas) {
        page.gauge("quorate_quota_used_ratio", help, used)
            .label("pattern", &pattern)
            .label("resource", resource);
    }

    let tokens = view.tokens().into_iter();
    let help = "The highest fraction that a token uses of its share of a limit";
    for (limit, used) in highest(tokens.map(|it| (it.counted.name(), ratio(it.used, it.limit)))) {
        page.gauge("quorate_token_share_used_ratio", help, used)
            .label("limit", limit);
    }
}

/// An unused limit of 0 is not full: it forbids a resource on purpose.
fn ratio(used: u64, limit: u64) -> f64 {
    float(used) / float(limit.max(1))
}

/// The highest value for each set of labels.
fn highest<L: Ord>(values: impl Iterator<Item = (L, f64)>) -> BTreeMap<L, f64> {
    let mut series = BTreeMap::new();
    for (labels, value) in values {
        let highest = series.entry(labels).or_default();
        *highest = value.max(*highest);
    }
    series
}
