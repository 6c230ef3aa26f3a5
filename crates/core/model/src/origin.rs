//! Origins: the registries from which mirrors have copied instances.

use std::{fmt, str::FromStr};

use ecow::EcoString;
use xxhash_rust::xxh3::xxh3_64;

use crate::{InstanceId, InstanceSpec, InvalidValue, Locality, ServiceName, SpecParts, Weight, limits};

/// The word of [`OriginFilter::Local`], which no origin may have as its name.
const LOCAL: &str = "local";

/// The escapes in the id of a copy. The first release cannot read an id with a colon.
const COLON: &str = "_3a";
const UNDERSCORE: &str = "_5f";

/// The name of a mirror, which its copies carry. It is a label in DNS names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OriginName(EcoString);

/// The origin of a copy: an instance that is registered elsewhere, and that only its mirror changes here.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Origin {
    /// The name of the mirror.
    pub name: OriginName,
    /// Whether default responses contain the copy only while the service has no live local instance.
    pub standby: bool,
}

/// Selects instances by their origin, written `local` or as the name of an origin.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum OriginFilter {
    /// The instances that are not copies.
    Local,
    /// The copies of one origin, including idle standby copies.
    Named(OriginName),
}

/// A change of one copy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyChange {
    /// The service.
    pub service: ServiceName,
    /// The id of the copy, see [`Origin::copy_id`].
    pub id: InstanceId,
    /// The new properties, see [`Origin::copy_spec`]. If absent, the copy is removed.
    pub spec: Option<InstanceSpec>,
}

// === impl OriginName ===

impl OriginName {
    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `id` can be the id of a copy of this origin. Names have no dots, so no id fits two origins.
    pub fn is_prefix_of(&self, id: &InstanceId) -> bool {
        self.strip_from(id).is_some()
    }

    /// The id that a copy has at its source. A long id stays shortened. `None` if `copy` is not of this origin.
    pub fn source_id(&self, copy: &InstanceId) -> Option<InstanceId> {
        let escaped = self.strip_from(copy)?;
        escaped.replace(COLON, ":").replace(UNDERSCORE, "_").try_into().ok()
    }

    fn strip_from<'a>(&self, id: &'a InstanceId) -> Option<&'a str> {
        let rest = id.as_str().strip_prefix(self.as_str())?.strip_prefix('.');
        rest.filter(|rest| !rest.is_empty())
    }

    /// `NAME.text`, of ASCII characters. If that is longer than `len_max`, a hash replaces its end.
    fn qualify<T: TryFrom<String, Error = InvalidValue>>(&self, text: &str, len_max: usize) -> Result<T, InvalidValue> {
        let mut qualified = format!("{self}.{text}");
        if qualified.len() > len_max {
            let hash = format!("-{:016x}", xxh3_64(text.as_bytes()));
            qualified.truncate(len_max - hash.len());
            qualified.push_str(&hash);
        }
        qualified.try_into()
    }
}

impl TryFrom<&str> for OriginName {
    type Error = InvalidValue;

    fn try_from(text: &str) -> Result<Self, InvalidValue> {
        let max = limits::ORIGIN_LEN_MAX;
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let found = match text.chars().find(|c| !is_allowed(*c)) {
            Some(found) => format!("it contains {found:?}"),
            None if !(1..=max).contains(&text.len()) => format!("it has {} characters", text.len()),
            None if text == LOCAL => format!("{LOCAL:?} stands for the instances that are not copies"),
            None => return Ok(Self(text.into())),
        };
        let problem = format!("{found}; allowed are 1–{max} characters of a-z 0-9 -");
        Err(InvalidValue::new("origin name", problem))
    }
}

impl TryFrom<String> for OriginName {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl FromStr for OriginName {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        Self::try_from(text)
    }
}

impl fmt::Display for OriginName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

// === impl Origin ===

impl Origin {
    /// Creates it from its fields.
    pub const fn new(name: OriginName, standby: bool) -> Self {
        Self { name, standby }
    }

    /// The id of the copy of an instance, such as `east.web-1`. Colons are escaped, and a hash shortens a long id.
    #[expect(
        clippy::missing_panics_doc,
        reason = "the result has the length and the characters of an id"
    )]
    pub fn copy_id(&self, source: &InstanceId) -> InstanceId {
        let escaped = (source.as_str())
            .replace(UNDERSCORE, "_5f5f")
            .replace(COLON, "_5f3a")
            .replace(':', COLON);
        let id = self.name.qualify(&escaped, limits::NAME_LEN_MAX);
        id.expect("the id is valid")
    }

    /// The properties of the copy of an instance that has this effective weight. Zones and regions of standby copies
    /// get the name of the origin as a prefix, because clouds use the same names.
    pub fn copy_spec(&self, source: &InstanceSpec, weight: Weight) -> Result<InstanceSpec, InvalidValue> {
        let mut parts = source.clone().into_copy(self).into_parts();
        if self.standby {
            let name = &self.name;
            let max = limits::SHORT_NAME_LEN_MAX;
            let Locality { region, zone } = parts.locality;
            parts.locality = Locality {
                region: region.map(|region| name.qualify(region.as_str(), max)).transpose()?,
                zone: zone.map(|zone| name.qualify(zone.as_str(), max)).transpose()?,
            };
        }
        Ok(InstanceSpec::new(SpecParts { weight, ..parts })?.into_copy(self))
    }
}

// === impl OriginFilter ===

impl OriginFilter {
    /// Whether an instance with this origin matches.
    pub fn matches(&self, origin: Option<&Origin>) -> bool {
        match self {
            Self::Local => origin.is_none(),
            Self::Named(name) => origin.is_some_and(|origin| origin.name == *name),
        }
    }
}

impl FromStr for OriginFilter {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if text == LOCAL {
            return Ok(Self::Local);
        }
        text.parse().map(Self::Named)
    }
}

impl TryFrom<String> for OriginFilter {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        text.parse()
    }
}

impl fmt::Display for OriginFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.pad(LOCAL),
            Self::Named(name) => name.fmt(f),
        }
    }
}

// === impl CopyChange ===

impl CopyChange {
    /// Creates or replaces a copy.
    pub const fn put(service: ServiceName, id: InstanceId, spec: InstanceSpec) -> Self {
        let spec = Some(spec);
        Self { service, id, spec }
    }

    /// Removes a copy.
    pub const fn remove(service: ServiceName, id: InstanceId) -> Self {
        let spec = None;
        Self { service, id, spec }
    }

    /// An upper bound of its size in a log entry, in bytes.
    pub fn encoded_len(&self) -> usize {
        let names = self.service.as_str().len() + self.id.as_str().len();
        names + 8 + self.spec.as_ref().map_or(0, InstanceSpec::encoded_len)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Endpoint, Endpoints, Holder};

    fn east(standby: bool) -> Origin {
        Origin::new("east".parse().unwrap(), standby)
    }

    fn copy_id(source: &str) -> String {
        east(false).copy_id(&source.parse().unwrap()).into()
    }

    #[test]
    fn names_are_dns_labels_other_than_local() {
        for invalid in ["", "East", "a.b", "a_b", "local", &"a".repeat(33)] {
            assert!(invalid.parse::<OriginName>().is_err(), "{invalid}");
        }
        assert_eq!("local".parse(), Ok(OriginFilter::Local));
    }

    #[test]
    fn ids_of_copies_have_no_colons_and_fit() {
        assert_eq!(copy_id("web_1"), "east.web_1");
        assert_eq!(copy_id("host:80"), "east.host_3a80");
        let [one, other] = ["a", "b"].map(|end| copy_id(&format!("{}{end}", ":".repeat(127))));
        assert_eq!((one.len(), other.len()), (128, 128));
        assert_ne!(one, other);
    }

    #[test]
    fn only_standby_copies_get_their_own_zones() {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let mut parts = SpecParts::new(Endpoints::try_from(vec![endpoint]).unwrap());
        parts.locality.zone = Some("a".parse().unwrap());
        parts.holder.owner = Some("pod".parse().unwrap());
        let source = InstanceSpec::new(parts).unwrap();

        for (standby, zone) in [(false, "a"), (true, "east.a")] {
            let copy = east(standby).copy_spec(&source, Weight::new(7)).unwrap();
            assert_eq!(copy.locality().zone, Some(zone.parse().unwrap()));
            assert_eq!((copy.weight().get(), copy.holder()), (7, &Holder::default()));
            assert_eq!(copy.origin(), Some(&east(standby)));
        }
    }

    proptest! {
        #[test]
        fn id_of_a_copy_gives_the_id_at_the_source(source in "(_|:|3a|5f|_3a|_5f|x){1,16}") {
            let (origin, source) = (east(false), source.parse().unwrap());
            prop_assert_eq!(origin.name.source_id(&origin.copy_id(&source)), Some(source));
        }
    }
}
