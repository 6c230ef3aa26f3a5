//! Finds the services whose separate checks are in a refused file.

use super::{
    Format, resembles, root,
    tree::{Node, is_key},
};

/// The `service_id` of each separate check. `None` stands for all services.
pub(crate) type Targets = Vec<Option<String>>;

/// The targets in a file, unless its syntax is invalid.
pub(crate) fn targets(text: &str, format: Format) -> Option<Targets> {
    let entries = root(text, format).ok()?.into_entries();
    let target = |node: Node| -> Option<String> { node.into_fields("check").ok()?.parse("service_id").ok()? };
    let has = |name: &str| entries.iter().any(|(key, _)| is_key(key, name));
    // The block around the fields of a check or of a service may be missing.
    let (is_check, is_service) = (has("service_id") || has("interval") || has("ttl"), has("name"));
    let mut targets = Targets::new();
    if is_check {
        let id = entries.iter().find(|(key, _)| is_key(key, "service_id"));
        targets.push(id.and_then(|(_, node)| node.clone().into_text("service_id").ok()));
    }
    for (key, node) in entries {
        if resembles(&key, "check") {
            let found = node.into_items().into_iter().map(target);
            targets.extend(found.filter(|it| it.is_some() || !is_service));
        }
    }
    Some(targets)
}

/// The targets in a file with invalid syntax, by its keys and their nesting.
pub(crate) fn estimate_targets(text: &str, format: Format) -> Targets {
    let is_delimiter = |it: char| !it.is_alphanumeric() && !"_-./".contains(it);
    let (mut targets, mut blocks, mut intervals) = (Targets::new(), 0_usize, 0_usize);
    let (mut depth, mut service_depth) = (0_i32, None);
    for line in text.split(['\n', '\r']) {
        let start = line.trim_start();
        if start.starts_with('#') || start.starts_with("//") {
            continue;
        }
        let is_header = format == Format::Toml && start.starts_with('[');
        let mut rest = line;
        for piece in line.split_inclusive(is_delimiter) {
            let word = piece.trim_end_matches(is_delimiter);
            let is_outside = match format {
                Format::Toml => is_header || service_depth.is_none(),
                Format::Consul => rest.len() == line.len() || service_depth.is_none_or(|it| depth <= it),
            };
            let after = &rest[word.len()..];
            let after = after.strip_prefix(['"', '\'']).unwrap_or(after);
            if !word.is_empty() && (is_header || after.trim_start().starts_with([':', '=', '{', '['])) {
                match word.to_ascii_lowercase().as_str() {
                    "service" | "services" if is_outside => service_depth = Some(depth),
                    "check" | "checks" if is_outside => (blocks, service_depth) = (blocks + 1, None),
                    "interval" | "ttl" if blocks > 0 && service_depth.is_none() => intervals += 1,
                    key if is_key(key, "service_id") => targets.push(quoted_value(after)),
                    _ => {}
                }
            }
            depth += i32::from(piece.ends_with('{')) - i32::from(piece.ends_with('}'));
            rest = &rest[piece.len()..];
        }
    }
    if blocks.max(intervals) > targets.len() {
        targets.resize(blocks.max(intervals), None);
    }
    targets
}

fn quoted_value(text: &str) -> Option<String> {
    let text = text
        .trim_start_matches([' ', '\t', ':', '='])
        .strip_prefix(['"', '\''])?;
    let (value, _) = text.split_once(['"', '\''])?;
    // With a comma, the closing quote is probably missing.
    (!value.is_empty() && !value.contains(',')).then(|| value.to_owned())
}
