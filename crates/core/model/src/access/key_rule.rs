//! Rules for keys, and the permissions that they grant.

use std::{fmt, str::FromStr};

use super::pattern::NamePattern;
use crate::{
    InvalidValue, NamespaceName,
    keys::{KeyName, KeyPrefix, KeyRange, KeyScope, limits::PATTERN_LEN_MAX},
};

/// The action of a request on keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum KeyAction {
    /// Reads or watches keys, or reads their history.
    Read,
    /// Changes keys, their history or their locks. It includes reading.
    Write,
}

/// Matches keys: `default/app/port` is one key, `default/app/*` those with a prefix, and `*/*` all keys. The namespace
/// ends at the first slash, and may be a prefix too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyPattern {
    namespace: NamePattern,
    range: KeyRange,
}

/// Allows an action on keys, such as `key-read default/app/*`.
///
/// The replicated state contains the rules of a role in the order of this type, as text. So neither may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRule {
    action: KeyAction,
    pattern: KeyPattern,
}

/// A permission for keys that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeyPermission {
    /// An action on all keys of a scope.
    Scope(KeyAction, KeyScope),
    /// An action on all keys.
    All(KeyAction),
    /// An action on any key: it does not matter which.
    Any(KeyAction),
}

// === impl KeyAction ===

impl KeyAction {
    /// The action as it is written in a rule.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "key-read",
            Self::Write => "key-write",
        }
    }
}

// === impl KeyPattern ===

impl KeyPattern {
    /// The namespace and the name, each with whether it is a prefix.
    #[doc(hidden)]
    pub fn parts(&self) -> [(&str, bool); 2] {
        [self.namespace.part(), (self.range.as_str(), self.range.is_prefix())]
    }

    /// The keys of `scope` that the pattern includes, if there can be any.
    pub fn restrict(&self, scope: &KeyScope) -> Option<KeyScope> {
        if !self.namespace.matches(scope.namespace.as_str()) {
            return None;
        }
        if self.range.covers(&scope.range) {
            return Some(scope.clone());
        }
        let part = || KeyScope::new(scope.namespace.clone(), self.range.clone());
        scope.range.covers(&self.range).then(part)
    }

    /// Whether the pattern includes all keys of another one.
    pub fn covers(&self, other: &Self) -> bool {
        self.namespace.covers(&other.namespace) && self.range.covers(&other.range)
    }
}

impl FromStr for KeyPattern {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let invalid = |problem: &str| {
            let advice = "write NAMESPACE/KEY, where each may end with *, such as default/app/port or default/app/*";
            InvalidValue::new("pattern", format!("{text:?} {problem}; {advice}"))
        };
        let with_reason = |error: InvalidValue| invalid(&format!("is invalid: {}", error.problem()));
        let (namespace, key) = text.split_once('/').ok_or_else(|| invalid("has no slash"))?;
        let (name, is_prefix) = key.strip_suffix('*').map_or((key, false), |prefix| (prefix, true));
        if name.len() > PATTERN_LEN_MAX || name.contains(|c: char| c.is_control() || c == '*') {
            let problem = format!("has control characters, * before its end, or a key of over {PATTERN_LEN_MAX} bytes");
            return Err(invalid(&problem));
        }
        let range = if is_prefix {
            KeyPrefix::try_from(name).map(KeyRange::Prefix)
        } else {
            KeyName::try_from(name).map(KeyRange::Key)
        };
        let namespace = NamePattern::parse(namespace, |name| NamespaceName::try_from(name).map(drop));
        Ok(Self {
            namespace: namespace.map_err(with_reason)?,
            range: range.map_err(with_reason)?,
        })
    }
}

impl fmt::Display for KeyPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = if self.range.is_prefix() { "*" } else { "" };
        write!(f, "{}/{}{star}", self.namespace, self.range.as_str())
    }
}

// === impl KeyRule ===

impl KeyRule {
    /// `key-write */*`.
    pub(super) fn everything() -> Self {
        Self {
            action: KeyAction::Write,
            pattern: KeyPattern {
                namespace: NamePattern::all(),
                range: KeyPrefix::default().into(),
            },
        }
    }

    /// The action that the rule allows.
    pub fn action(&self) -> KeyAction {
        self.action
    }

    /// The keys that the rule applies to.
    pub fn pattern(&self) -> &KeyPattern {
        &self.pattern
    }

    /// Whether the rule alone grants a permission.
    pub fn allows(&self, permission: &KeyPermission) -> bool {
        let KeyPattern { namespace, range } = &self.pattern;
        match permission {
            KeyPermission::Scope(action, scope) => {
                self.action >= *action && namespace.matches(scope.namespace.as_str()) && range.covers(&scope.range)
            }
            KeyPermission::All(action) => self.action >= *action && self.pattern == Self::everything().pattern,
            KeyPermission::Any(action) => self.action >= *action,
        }
    }
}

impl FromStr for KeyRule {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        // A key may contain spaces.
        let parsed = text.trim().split_once([' ', '\t']).and_then(|(word, pattern)| {
            let mut actions = [KeyAction::Read, KeyAction::Write].into_iter();
            Some((actions.find(|action| action.as_str() == word)?, pattern))
        });
        let (action, pattern) = parsed.ok_or_else(|| {
            let advice = "write key-read or key-write with a pattern, such as \"key-read default/app/*\"";
            InvalidValue::new("rule for keys", format!("{text:?} is unknown; {advice}"))
        })?;
        let pattern = pattern.trim_start().parse()?;
        Ok(Self { action, pattern })
    }
}

impl fmt::Display for KeyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.action.as_str(), self.pattern)
    }
}

// === impl KeyPermission ===

/// The rule that grants the permission, with placeholders if any pattern will do.
impl fmt::Display for KeyPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scope(action, scope) => write!(f, "{} {scope}", action.as_str()),
            Self::All(action) => write!(f, "{} */*", action.as_str()),
            Self::Any(action) => write!(f, "{} NAMESPACE/PREFIX*", action.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(text: &str) -> KeyScope {
        let KeyPattern { namespace, range } = text.parse().unwrap();
        KeyScope::new(namespace.to_string().parse().unwrap(), range)
    }

    #[test]
    fn rule_allows_only_scopes_that_it_covers_entirely() {
        for (rule, action, requested, is_allowed) in [
            ("key-read shop/app/*", KeyAction::Read, "shop/app/port", true),
            ("key-read shop/app/*", KeyAction::Write, "shop/app/port", false),
            ("key-write shop/app/*", KeyAction::Read, "shop/app/db/*", true),
            ("key-write shop/app/*", KeyAction::Write, "shop/app*", false),
            ("key-write shop/app/*", KeyAction::Write, "shop2/app/port", false),
            ("key-write shop/app", KeyAction::Write, "shop/app*", false),
            ("key-write sh*/my key", KeyAction::Write, "shop/my key", true),
        ] {
            let parsed: KeyRule = rule.parse().unwrap();
            assert_eq!(parsed.to_string(), rule);
            let permission = KeyPermission::Scope(action, scope(requested));
            assert_eq!(parsed.allows(&permission), is_allowed, "{rule} for {permission}");
        }
    }

    #[test]
    fn pattern_restricts_a_scope_to_the_common_keys() {
        let pattern: KeyPattern = "shop/app/*".parse().unwrap();
        assert_eq!(pattern.restrict(&scope("shop/*")), Some(scope("shop/app/*")));
        assert_eq!(pattern.restrict(&scope("shop/app/a*")), Some(scope("shop/app/a*")));
        assert_eq!(pattern.restrict(&scope("shop/apple*")), None);
        assert_eq!(pattern.restrict(&scope("other/*")), None);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for text in [
            "key-read",
            "read a/*",
            "key-read app",
            "key-read a/",
            "key-read a/*/b",
            "key-read a/\u{7}",
        ] {
            assert!(text.parse::<KeyRule>().is_err(), "{text:?}");
        }
    }
}
