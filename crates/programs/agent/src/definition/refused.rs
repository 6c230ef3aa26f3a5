//! Finds the services whose separate checks are in a refused file.

use std::collections::BTreeMap;

use super::{
    Format, holds_checks, resembles, root,
    tree::{Node, TypedNode as _, is_key},
};

/// The definitions that can be recognized in a refused file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    /// The `service_id` of each separate check. `None` stands for all services.
    pub(crate) ids: Vec<Option<String>>,
    pub(crate) has_service: bool,
    /// The number of checks within each service, by its id. Empty if the syntax is invalid.
    pub(crate) own_checks: BTreeMap<String, usize>,
    /// Whether the text was read, and does not mention a check.
    pub(crate) is_unrelated: bool,
}

/// Whether a text or the name of a file suggests a check.
pub(crate) fn mentions_check(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    ["check", "health", "interval"].iter().any(|word| text.contains(word))
}

/// The targets in a file, unless its syntax is invalid.
pub(crate) fn targets(text: &str, format: Format) -> Option<Targets> {
    let entries = root(text, format).ok()?.into_entries();
    let target = |node: Node| -> Option<String> { node.into_fields("check").ok()?.parse("service_id").ok()? };
    let has = |name: &str| entries.iter().any(|(key, _)| is_key(key, name));
    // The block around the fields of a check or of a service may be missing.
    let is_bare = has("name") || has("port");
    let has_service = has("port") || entries.iter().any(|(key, _)| resembles(key, "service"));
    let mut ids = Vec::new();
    if has("service_id") || (!has_service && (has("interval") || has("ttl"))) {
        let id = entries.iter().find(|(key, _)| is_key(key, "service_id"));
        ids.push(id.and_then(|(_, node)| node.clone().into_text("service_id").ok()));
    }
    let mut own_checks = BTreeMap::new();
    for (key, node) in entries {
        if resembles(&key, "service") {
            own_checks.extend(node.into_items().into_iter().filter_map(count_checks));
        } else if holds_checks(&key, &node) {
            let found = node.into_items().into_iter().map(target);
            ids.extend(found.filter(|it| it.is_some() || !is_bare));
        }
    }
    Some(Targets {
        ids,
        has_service,
        own_checks,
        is_unrelated: !mentions_check(text),
    })
}

/// The id of a service, and the number of its checks.
fn count_checks(service: Node) -> Option<(String, usize)> {
    let mut fields = service.into_fields("service").ok()?;
    let id = fields.parse("id").ok()?.or(fields.parse("name").ok()?)?;
    let checks = fields
        .into_entries()
        .into_iter()
        .filter(|(key, _)| resembles(key, "check"));
    Some((id, checks.map(|(_, node)| node.into_items().len()).sum()))
}

/// The targets in a file with invalid syntax, by its keys. Its nesting is unreliable, so a check without a
/// `service_id` belongs to a service in the file if there is one.
pub(crate) fn estimate_targets(text: &str, format: Format) -> Targets {
    let is_delimiter = |it: char| !it.is_alphanumeric() && !"_-./".contains(it);
    let (mut ids, mut has_service, mut blocks, mut intervals) = (Vec::new(), false, 0_usize, 0_usize);
    for line in text.split(['\n', '\r']) {
        let start = line.trim_start();
        if start.starts_with('#') || start.starts_with("//") {
            continue;
        }
        let is_header = format == Format::Toml && start.starts_with('[');
        let mut rest = line;
        for piece in line.split_inclusive(is_delimiter) {
            let word = piece.trim_end_matches(is_delimiter);
            let after = &rest[word.len()..];
            let is_host = after
                .strip_prefix(':')
                .is_some_and(|it| it.starts_with(char::is_numeric));
            let after = after.strip_prefix(['"', '\'']).unwrap_or(after);
            if !word.is_empty() && !is_host && (is_header || after.trim_start().starts_with([':', '=', '{', '['])) {
                match word.to_ascii_lowercase().as_str() {
                    "check" | "checks" => blocks += 1,
                    "interval" | "ttl" if blocks > 0 => intervals += 1,
                    key if is_key(key, "service_id") => ids.push(quoted_value(after)),
                    key => has_service |= key == "port" || resembles(key, "service"),
                }
            }
            rest = &rest[piece.len()..];
        }
    }
    if has_service {
        ids.retain(Option::is_some);
    } else {
        ids.resize(blocks.max(intervals).max(ids.len()), None);
    }
    Targets {
        ids,
        has_service,
        own_checks: BTreeMap::new(),
        is_unrelated: !mentions_check(text),
    }
}

fn quoted_value(text: &str) -> Option<String> {
    let text = text
        .trim_start_matches([' ', '\t', ':', '='])
        .strip_prefix(['"', '\''])?;
    let (value, _) = text.split_once(['"', '\''])?;
    // With a comma, the closing quote is probably missing.
    (!value.is_empty() && !value.contains(',')).then(|| value.to_owned())
}
