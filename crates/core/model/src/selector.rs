//! Selectors: conditions on metadata.

use std::{fmt, str::FromStr};

use crate::{InvalidValue, Metadata, MetadataKey, MetadataValue, OriginFilter, error::check_count, limits};

/// A condition on metadata, written `k=v`, `k!=v`, `k` or `!k`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Selector {
    /// `k=v`: the key has this value.
    Equals(MetadataKey, MetadataValue),
    /// `k!=v`: the key does not exist, or has another value.
    Differs(MetadataKey, MetadataValue),
    /// `k`: the key exists.
    Present(MetadataKey),
    /// `!k`: the key does not exist.
    Absent(MetadataKey),
}

/// Conditions that must all match: at most [`limits::SELECTORS_MAX`], with [`limits::SELECTORS_LEN_MAX`] bytes in
/// total.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Selectors {
    conditions: Vec<Selector>,
    /// See [`Filter::with_origin`](crate::Filter::with_origin). A new field of the filter would break programs.
    pub(crate) origin: Option<Box<OriginFilter>>,
}

// === impl Selector ===

impl Selector {
    /// Whether `metadata` meets the condition.
    pub fn matches(&self, metadata: &Metadata) -> bool {
        match self {
            Self::Equals(key, value) => metadata.get(key) == Some(value),
            Self::Differs(key, value) => metadata.get(key) != Some(value),
            Self::Present(key) => metadata.get(key).is_some(),
            Self::Absent(key) => metadata.get(key).is_none(),
        }
    }

    /// Length of its key and value, in bytes.
    fn len(&self) -> usize {
        match self {
            Self::Equals(key, value) | Self::Differs(key, value) => key.as_str().len() + value.as_str().len(),
            Self::Present(key) | Self::Absent(key) => key.as_str().len(),
        }
    }
}

impl FromStr for Selector {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        // No key contains `!` or `=`: the first `=` ends the key, and a value may contain both.
        if let Some((key, value)) = text.split_once('=') {
            return match key.strip_suffix('!') {
                Some(key) => Ok(Self::Differs(key.parse()?, value.parse()?)),
                None => Ok(Self::Equals(key.parse()?, value.parse()?)),
            };
        }
        match text.strip_prefix('!') {
            Some(key) => Ok(Self::Absent(key.parse()?)),
            None => Ok(Self::Present(text.parse()?)),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Equals(key, value) => write!(f, "{key}={value}"),
            Self::Differs(key, value) => write!(f, "{key}!={value}"),
            Self::Present(key) => write!(f, "{key}"),
            Self::Absent(key) => write!(f, "!{key}"),
        }
    }
}

// === impl Selectors ===

impl Selectors {
    /// Parses selectors in the syntax of the command line.
    pub fn parse<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Result<Self, InvalidValue> {
        let selectors: Result<Vec<Selector>, InvalidValue> =
            texts.into_iter().map(|text| text.as_ref().parse()).collect();
        Self::try_from(selectors?)
    }

    /// Whether `metadata` meets every condition.
    pub fn matches(&self, metadata: &Metadata) -> bool {
        self.conditions.iter().all(|selector| selector.matches(metadata))
    }

    /// The conditions.
    pub fn as_slice(&self) -> &[Selector] {
        &self.conditions
    }
}

impl TryFrom<Vec<Selector>> for Selectors {
    type Error = InvalidValue;

    fn try_from(selectors: Vec<Selector>) -> Result<Self, InvalidValue> {
        check_count("metadata selectors", selectors.len(), limits::SELECTORS_MAX)?;
        let len = selectors.iter().map(Selector::len).sum::<usize>();
        let max = limits::SELECTORS_LEN_MAX;
        if len > max {
            let problem = format!("{len} bytes of keys and values are over the limit of {max}");
            return Err(InvalidValue::new("metadata selectors", problem));
        }
        Ok(Self {
            conditions: selectors,
            origin: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meets(selector: &str, entries: &[(&str, &str)]) -> bool {
        let metadata = Metadata::parse(entries.iter().copied()).unwrap();
        selector.parse::<Selector>().unwrap().matches(&metadata)
    }

    #[test]
    fn each_kind_of_selector_matches() {
        let entries = [("env", "prod"), ("empty", "")];
        for (selector, expected) in [
            ("env=prod", true),
            ("env=test", false),
            ("zone=a", false),
            ("empty=", true),
            ("env!=test", true),
            ("env!=prod", false),
            ("zone!=a", true),
            ("env", true),
            ("zone", false),
            ("!zone", true),
            ("!env", false),
        ] {
            assert_eq!(meets(selector, &entries), expected, "{selector}");
        }
    }

    #[test]
    fn value_may_contain_the_operators() {
        assert!(meets("k=a=b!=c", &[("k", "a=b!=c")]));
        assert!(meets("k==v", &[("k", "=v")]));
    }

    #[test]
    fn selectors_round_trip_as_text() {
        for text in ["k=v", "k!=v", "k", "!k", "k="] {
            assert_eq!(text.parse::<Selector>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn selectors_without_a_key_are_rejected() {
        for bad in ["", "=v", "!=v", "!", "!k=v", "!!k", "a b"] {
            assert!(bad.parse::<Selector>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn more_than_64_selectors_are_rejected() {
        assert!(Selectors::parse(vec!["k"; 64]).is_ok());
        assert!(Selectors::parse(vec!["k"; 65]).is_err());
    }

    #[test]
    fn selectors_over_8_kib_are_rejected() {
        let full = |last: &str| {
            let half = "v".repeat(limits::SELECTORS_LEN_MAX / 2 - 3);
            Selectors::parse([format!("k1={half}"), format!("k2!={half}"), last.to_owned()])
        };
        assert!(full("!kk").is_ok());
        let problem = full("kkk").unwrap_err().to_string();
        assert_eq!(
            problem,
            "invalid metadata selectors: 8193 bytes of keys and values are over the limit of 8192"
        );
    }
}
