//! Parses the rules of a policy. Unknown syntax is an error, because it could be a restriction.

use std::fmt;

use quorate_files::hcl::{self, Node, Value};

/// The resources whose rules have a name. `identity` is in the built-in policies of Consul 1.17 to 1.19, and applies only
/// to its service mesh.
pub(super) const NAMED: [&str; 8] = [
    "agent", "event", "identity", "key", "node", "query", "service", "session",
];

/// The resources with a single rule.
pub(super) const UNNAMED: [&str; 5] = ["acl", "keyring", "mesh", "operator", "peering"];

/// Of two rules for the same names, the higher level applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Read,
    List,
    Write,
    Deny,
}

/// The subject of a rule. A prefix sorts directly before the scopes within it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    pub(super) resource: &'static str,
    pub(super) name: String,
    pub(super) is_exact: bool,
}

pub(super) type Rules = Vec<(Scope, Level)>;

/// Parses HCL or JSON. In the legacy syntax, each name is a prefix, and Consul ignores the later kinds of rules.
pub(super) fn parse(text: &str, is_legacy: bool) -> Result<Rules, String> {
    // Consul accepts some malformed JSON, and ignores the rules after the mistake.
    if text.trim_start().starts_with('{')
        && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text)
    {
        return Err(format!("line {}: the JSON is malformed; correct it", error.line()));
    }
    let root = hcl::parse(text).map_err(|error| format!("line {}: {}", error.line, error.text))?;
    // Consul reads these escapes as bytes, and the parser as characters.
    let has_bytes = ["\\x", "\\2", "\\3"].iter().any(|escape| text.contains(escape));
    let mut rules = Rules::new();
    for (word, node) in entries(root)? {
        let word = word.to_ascii_lowercase();
        let line = node.line;
        let prefixed = word.strip_suffix("_prefix");
        if is_legacy && (prefixed.is_some() || word == "acl") {
            continue;
        }
        if let Some(resource) = UNNAMED.into_iter().find(|it| *it == word) {
            // Within one policy, the last assignment applies.
            rules.retain(|(scope, _)| scope.resource != resource);
            rules.extend(level(&node)?.map(|level| (Scope::all(resource), level)));
            continue;
        }
        let resource = NAMED.into_iter().find(|it| *it == prefixed.unwrap_or(&word));
        let resource = resource.ok_or_else(|| format!("line {line}: {word:?} is not supported; remove it"))?;
        for (name, body) in entries(node)? {
            if has_bytes && !name.is_ascii() {
                return Err(format!("line {line}: write names without escapes of bytes"));
            }
            let is_exact = prefixed.is_none() && !is_legacy;
            let scope = Scope {
                resource,
                name,
                is_exact,
            };
            for block in body.into_items() {
                parse_block(block, &scope, &mut rules)?;
            }
        }
    }
    Ok(rules)
}

fn parse_block(block: Node, scope: &Scope, rules: &mut Rules) -> Result<(), String> {
    let line = block.line;
    let mut policy = None;
    for (field, value) in entries(block)? {
        match field.to_ascii_lowercase().as_str() {
            "policy" => policy = level(&value)?,
            "intentions" => rules.extend(level(&value)?.map(|level| (Scope::exact("intentions", &scope.name), level))),
            _ => return Err(format!("line {line}: {field:?} is not supported; remove it")),
        }
    }
    let policy = policy.ok_or_else(|| format!("line {line}: the rule has no policy"))?;
    rules.push((scope.clone(), policy));
    Ok(())
}

/// The entries of a block, or of a list of blocks.
fn entries(node: Node) -> Result<Vec<(String, Node)>, String> {
    let mut all = Vec::new();
    for item in node.into_items() {
        let Value::Table(entries) = item.value else {
            return Err(format!("line {}: expected a block with a name", item.line));
        };
        all.extend(entries);
    }
    Ok(all)
}

/// Consul also accepts upper case, but gives it another precedence.
fn level(node: &Node) -> Result<Option<Level>, String> {
    let invalid = || format!("line {}: write read, list, write or deny, in lower case", node.line);
    let Value::Text(text) = &node.value else {
        return Err(invalid());
    };
    match text.as_str() {
        "" => Ok(None),
        "read" => Ok(Some(Level::Read)),
        "list" => Ok(Some(Level::List)),
        "write" => Ok(Some(Level::Write)),
        "deny" => Ok(Some(Level::Deny)),
        _ => Err(invalid()),
    }
}

// === impl Scope ===

impl Scope {
    pub(super) fn all(resource: &'static str) -> Self {
        Self {
            resource,
            name: String::new(),
            is_exact: false,
        }
    }

    /// Whether a name can match both, in any letter case, as the names of queries do.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let own = self.name.to_lowercase();
        let theirs = other.name.to_lowercase();
        own == theirs || !self.is_exact && theirs.starts_with(&own) || !other.is_exact && own.starts_with(&theirs)
    }

    pub(super) fn exact(resource: &'static str, name: &str) -> Self {
        Self {
            resource,
            name: name.to_owned(),
            is_exact: true,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_exact { "" } else { "_prefix" };
        write!(f, "{}{suffix} {:?}", self.resource, self.name)
    }
}
