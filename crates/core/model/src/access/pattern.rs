//! Patterns of service names in the rules of roles.

pub(super) mod search;

use std::{fmt, str::FromStr};

use ecow::EcoString;

use crate::{InvalidValue, NamespaceName, ServiceKey, ServiceName, WatchScope};

/// Matches services: `default/payments` is one service, `default/pay*` those with a common prefix, `default/*` a
/// namespace, and `*/*` all services. The namespace may also be a prefix, such as `team-*/*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServicePattern {
    namespace: NamePattern,
    service: NamePattern,
}

/// Matches one name, or all names with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NamePattern {
    text: EcoString,
    is_prefix: bool,
}

// === impl ServicePattern ===

impl ServicePattern {
    /// Matches all services.
    pub fn all() -> Self {
        Self {
            namespace: NamePattern::all(),
            service: NamePattern::all(),
        }
    }

    /// Matches exactly the services of a scope.
    pub(super) fn of_scope(scope: &WatchScope) -> Self {
        let name = |text: &str, is_prefix| NamePattern {
            text: text.into(),
            is_prefix,
        };
        Self {
            namespace: name(scope.namespace().as_str(), false),
            service: match scope {
                WatchScope::Service(key) => name(key.service.as_str(), false),
                WatchScope::Prefix(_, prefix) => name(prefix.as_str(), true),
                WatchScope::Namespace(_) => name("", true),
            },
        }
    }

    /// The name or the prefix of the services, and whether it is a prefix.
    #[doc(hidden)]
    pub fn service_name(&self) -> (&str, bool) {
        self.service.part()
    }

    /// Whether the pattern includes a service.
    pub fn matches(&self, key: &ServiceKey) -> bool {
        self.namespace.matches(key.namespace.as_str()) && self.service.matches(key.service.as_str())
    }

    /// A lower bound of the included services after `key`, which is not included itself. Absent if there are none.
    fn next_start(&self, key: &ServiceKey) -> Option<ServiceKey> {
        let namespace = if key.namespace.as_str() < self.namespace.text.as_str() {
            self.namespace.text.parse().ok()?
        } else if !self.reaches(&key.namespace) {
            return None;
        } else if key.service.as_str() < self.service.text.as_str() {
            key.namespace.clone()
        } else {
            // The next possible name. A name of the maximum length cannot be extended, and skips nothing.
            let next = format!("{}{}", key.namespace, NamespaceName::lowest());
            next.parse().unwrap_or_else(|_| key.namespace.clone())
        };
        let service = self.service.text.parse().unwrap_or_else(|_| ServiceName::lowest());
        Some(ServiceKey { namespace, service })
    }

    /// Whether the pattern includes services of a namespace.
    pub fn reaches(&self, namespace: &NamespaceName) -> bool {
        self.namespace.matches(namespace.as_str())
    }

    /// Whether the pattern can include services of a namespace with this prefix.
    pub(super) fn overlaps(&self, namespace: &NamespaceName, prefix: &str) -> bool {
        self.reaches(namespace) && (self.service.text.starts_with(prefix) || self.service.covers_prefix(prefix))
    }

    /// Whether the pattern includes all services of a namespace with this prefix. An empty prefix stands for all.
    pub fn covers(&self, namespace: &NamespaceName, prefix: &str) -> bool {
        self.reaches(namespace) && self.service.covers_prefix(prefix)
    }

    /// Whether a service exists, or can exist, that both patterns include.
    pub fn intersects(&self, other: &Self) -> bool {
        self.namespace.intersects(&other.namespace) && self.service.intersects(&other.service)
    }

    /// The services that both patterns include.
    pub(super) fn intersection(&self, other: &Self) -> Option<Self> {
        let narrower = |a: &NamePattern, b: &NamePattern| {
            if a.covers(b) {
                Some(b.clone())
            } else {
                b.covers(a).then(|| a.clone())
            }
        };
        Some(Self {
            namespace: narrower(&self.namespace, &other.namespace)?,
            service: narrower(&self.service, &other.service)?,
        })
    }

    /// Whether the pattern includes all services.
    pub fn covers_all(&self) -> bool {
        self.namespace.covers_prefix("") && self.service.covers_prefix("")
    }
}

impl FromStr for ServicePattern {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let invalid = |problem: &str| {
            let advice = "write NAMESPACE/SERVICE, where each may end with *, such as default/payments or default/pay*";
            InvalidValue::new("pattern", format!("{text:?} {problem}; {advice}"))
        };
        let (namespace, service) = text.split_once('/').ok_or_else(|| invalid("has no slash"))?;
        let with_reason = |error: InvalidValue| invalid(&format!("is invalid: {}", error.problem()));
        Ok(Self {
            namespace: NamePattern::parse(namespace, |name| NamespaceName::try_from(name).map(drop))
                .map_err(with_reason)?,
            service: NamePattern::parse(service, |name| ServiceName::try_from(name).map(drop)).map_err(with_reason)?,
        })
    }
}

impl fmt::Display for ServicePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.service)
    }
}

// === impl NamePattern ===

impl NamePattern {
    pub(super) fn all() -> Self {
        Self {
            text: EcoString::new(),
            is_prefix: true,
        }
    }

    pub(super) fn parse(
        text: &str,
        check: impl FnOnce(&str) -> Result<(), InvalidValue>,
    ) -> Result<Self, InvalidValue> {
        let (name, is_prefix) = match text.strip_suffix('*') {
            Some(prefix) => (prefix, true),
            None => (text, false),
        };
        // Only `*` alone has an empty prefix.
        if !(is_prefix && name.is_empty()) {
            check(name)?;
        }
        Ok(Self {
            text: name.into(),
            is_prefix,
        })
    }

    pub(super) fn part(&self) -> (&str, bool) {
        (self.text.as_str(), self.is_prefix)
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        if self.is_prefix {
            name.starts_with(self.text.as_str())
        } else {
            name == self.text
        }
    }

    fn intersects(&self, other: &Self) -> bool {
        self.matches(&other.text) || other.matches(&self.text)
    }

    /// Whether all names match that match another pattern.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.matches(&other.text) && (self.is_prefix || !other.is_prefix)
    }

    /// Whether all names with this prefix match.
    fn covers_prefix(&self, prefix: &str) -> bool {
        self.is_prefix && prefix.starts_with(self.text.as_str())
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        f.write_str(if self.is_prefix { "*" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> ServicePattern {
        text.parse().unwrap()
    }

    fn key(text: &str) -> ServiceKey {
        let (namespace, service) = text.split_once('/').unwrap();
        ServiceKey {
            namespace: namespace.parse().unwrap(),
            service: service.parse().unwrap(),
        }
    }

    #[test]
    fn pattern_matches_names_and_prefixes() {
        for (text, matching, other) in [
            (
                "shop/pay",
                vec!["shop/pay"],
                vec!["shop/payments", "lab/pay", "shop/pa"],
            ),
            (
                "shop/pay*",
                vec!["shop/pay", "shop/payments"],
                vec!["shop/pa", "lab/pay"],
            ),
            ("shop/*", vec!["shop/a", "shop/pay"], vec!["shop2/a", "lab/pay"]),
            ("shop*/a", vec!["shop/a", "shop2/a"], vec!["sho/a", "shop/b"]),
            ("*/*", vec!["shop/a", "lab/b"], vec![]),
        ] {
            assert_eq!(pattern(text).to_string(), text);
            assert!(matching.iter().all(|name| pattern(text).matches(&key(name))), "{text}");
            assert!(!other.iter().any(|name| pattern(text).matches(&key(name))), "{text}");
        }
    }

    #[test]
    fn pattern_covers_a_prefix_only_if_all_its_names_match() {
        let shop = "shop".parse().unwrap();
        for (text, prefix, covered) in [
            ("shop/*", "", true),
            ("shop/pay*", "", false),
            ("shop/pay*", "pay", true),
            ("shop/pay*", "payments", true),
            ("shop/pay*", "pa", false),
            ("shop/pay", "pay", false),
            ("lab/*", "", false),
        ] {
            assert_eq!(pattern(text).covers(&shop, prefix), covered, "{text} {prefix}");
        }
        assert!(pattern("*/*").covers_all() && !pattern("shop/*").covers_all());
        assert_eq!(pattern("*/*"), ServicePattern::all());
    }

    #[test]
    fn patterns_intersect_if_a_service_can_match_both() {
        for (one, other, expected) in [
            ("shop/pay", "shop/pay", true),
            ("shop/pay", "shop/payments", false),
            ("shop/pay*", "shop/payments", true),
            ("shop/payments*", "shop/pay", false),
            ("shop/payments*", "shop/pay*", true),
            ("shop/a*", "shop/b*", false),
            ("shop/*", "lab/*", false),
            ("shop/*", "*/pay", true),
            ("*/*", "lab/a", true),
        ] {
            assert_eq!(pattern(one).intersects(&pattern(other)), expected, "{one} {other}");
            assert_eq!(pattern(other).intersects(&pattern(one)), expected, "{other} {one}");
        }
    }

    #[test]
    fn malformed_patterns_are_rejected_with_advice() {
        for text in [
            "", "pay", "shop/", "/pay", "shop/p*y", "shop/**", "sh op/a", "a/b/c", "*",
        ] {
            let error = text.parse::<ServicePattern>().unwrap_err().to_string();
            assert!(error.contains("default/pay*"), "{text}: {error}");
        }
    }
}
