//! Requirements on versions.

use std::{fmt, str::FromStr};

use crate::{InvalidValue, Version, limits};

/// The first characters of ranges. Any other text is an exact version.
const RANGE_STARTS: [char; 6] = ['=', '<', '>', '~', '^', '*'];

/// An exact version, or a range of semantic versions.
///
/// A range starts with one of `= < > ~ ^ *`. Any other text is an exact version. For a range, `1.0` and `v1.0` are
/// `1.0.0`, and other versions that are not semantic never match.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VersionRequirement(Repr);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Repr {
    Exact(Version),
    Range(semver::VersionReq),
}

// === impl VersionRequirement ===

impl VersionRequirement {
    /// Whether `version` meets the requirement.
    pub fn matches(&self, version: &Version) -> bool {
        match &self.0 {
            Repr::Exact(required) => required == version,
            Repr::Range(range) => semantic(version.as_str()).is_some_and(|version| range.matches(&version)),
        }
    }
}

/// Parses a semantic version, which may begin with `v` and may lack its minor and patch numbers.
fn semantic(whole: &str) -> Option<semver::Version> {
    let text = whole.strip_prefix(['v', 'V']).unwrap_or(whole);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    match numbers.matches('.').count() {
        // A plain number may be that of a build or a commit.
        0 if text != whole => format!("{numbers}.0.0{suffix}").parse().ok(),
        1 => format!("{numbers}.0{suffix}").parse().ok(),
        _ => text.parse().ok(),
    }
}

impl From<Version> for VersionRequirement {
    fn from(version: Version) -> Self {
        Self(Repr::Exact(version))
    }
}

impl FromStr for VersionRequirement {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if !text.starts_with(RANGE_STARTS) {
            return Ok(Version::try_from(text)?.into());
        }
        let invalid = |problem: String| InvalidValue::new("version requirement", problem);
        let len = text.len();
        let max = limits::VERSION_REQUIREMENT_LEN_MAX;
        if len > max {
            return Err(invalid(format!("{len} bytes are over the limit of {max}")));
        }
        semver::VersionReq::parse(text)
            .map(|range| Self(Repr::Range(range)))
            .map_err(|error| invalid(format!("{text:?} is not a range of semantic versions: {error}")))
    }
}

impl TryFrom<&str> for VersionRequirement {
    type Error = InvalidValue;

    fn try_from(text: &str) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl TryFrom<String> for VersionRequirement {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl fmt::Display for VersionRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Exact(version) => version.fmt(f),
            Repr::Range(range) => range.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meets(requirement: &str, version: &str) -> bool {
        let requirement: VersionRequirement = requirement.parse().unwrap();
        requirement.matches(&version.parse().unwrap())
    }

    #[test]
    fn requirement_without_operator_matches_exactly() {
        assert!(meets("1.2.3", "1.2.3"));
        assert!(!meets("1.2.3", "1.2.4"));
        assert!(!meets("1.2", "1.2.0"));
        assert!(meets("release-7", "release-7"));
        assert!(meets("v1.2.3", "v1.2.3"));
    }

    #[test]
    fn ranges_compare_semantic_versions() {
        for (range, version, expected) in [
            ("=1.2.3", "1.2.3", true),
            ("<2.0.0", "1.9.9", true),
            ("=1.0.0", "1.0", true),
            ("=1.0.0", "v1.0", true),
            (">=2", "v2", true),
            (">=2", "2.0-rc1", false),
            ("<2.0.0", "2.0.0", false),
            (">=1.2, <1.5", "1.4.9", true),
            (">=1.2, <1.5", "1.5.0", false),
            ("~1.2.3", "1.2.9", true),
            ("~1.2.3", "1.3.0", false),
            ("^1.2.3", "1.9.0", true),
            ("^1.2.3", "2.0.0", false),
            ("*", "7.0.0", true),
            (">1.0.0", "1.10.0", true),
        ] {
            assert_eq!(meets(range, version), expected, "{version} in {range}");
        }
    }

    #[test]
    fn non_semantic_versions_match_no_range() {
        for range in ["*", ">=0.0.0", "<99", "=1.2"] {
            assert!(!meets(range, "1234567"), "{range}");
            assert!(!meets(range, "1.2.3.4"), "{range}");
            assert!(!meets(range, "nightly"), "{range}");
        }
    }

    #[test]
    fn invalid_and_too_long_ranges_are_rejected() {
        let long = format!(">={}", "1".repeat(limits::VERSION_REQUIREMENT_LEN_MAX));
        for bad in ["", ">", "=x.y", ">=1.2 <1.5", "^^1", "1 2", &long] {
            assert!(bad.parse::<VersionRequirement>().is_err(), "{bad:?}");
        }
    }
}
