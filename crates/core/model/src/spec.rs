//! The properties that clients register for their instances.

use std::sync::Arc;

use crate::{
    Address, Checks, Endpoints, FeatureLevel, Incarnation, InvalidValue, Metadata, Origin, Owner, RegionName, Tags,
    Version, Weight, ZoneName, limits, names::share_optional, old_rules,
};

/// Size of the fields that every spec has, rounded up: weight, incarnation, and the lengths of the collections.
const FIXED_LEN: usize = 32;

/// Size of a number or a length prefix, in bytes.
const NUMBER_LEN: usize = 4;

/// Size of the markers with which a response shows that it has only a part of the metadata and the tags, rounded up.
const MARKERS_LEN: usize = 64;

/// The process that holds a registration. In comparisons, an absent field equals only an absent one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Holder {
    /// The owner, which is the same after a restart.
    pub owner: Option<Owner>,
    /// Identifies a run of the owner. Another one after each restart.
    pub incarnation: Option<Incarnation>,
}

/// Location of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Locality {
    /// The group of zones.
    pub region: Option<RegionName>,
    /// The failure domain.
    pub zone: Option<ZoneName>,
}

/// The fields of an [`InstanceSpec`], each valid on its own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SpecParts {
    /// Endpoints.
    pub endpoints: Endpoints,
    /// Version of the software, if known.
    pub version: Option<Version>,
    /// Relative share of the load.
    pub weight: Weight,
    /// Region and zone.
    pub locality: Locality,
    /// Metadata: keys and values that the client chooses.
    pub metadata: Metadata,
    /// Tags that the client chooses.
    pub tags: Tags,
    /// Owner and incarnation.
    pub holder: Holder,
    /// Health checks of the endpoints.
    pub checks: Checks,
}

/// The properties that a client registers for an instance: at most [`limits::LARGE_INSTANCE_LEN_MAX`] bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct InstanceSpec {
    endpoints: Endpoints,
    holder: Holder,
    shared: Arc<SharedFields>,
}

/// Fields that are often equal for all instances of a service, which then share them in memory.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SharedFields {
    version: Option<Version>,
    weight: Weight,
    locality: Locality,
    metadata: Metadata,
    tags: Tags,
    checks: Checks,
    origin: Option<Origin>,
}

/// Whether a registration may replace one of another owner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Takeover {
    /// It is rejected if the id belongs to another owner.
    #[default]
    Forbidden,
    /// It takes over the id.
    Allowed,
}

/// A change of an optional field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Patch<T> {
    /// Do not change it.
    #[default]
    Keep,
    /// Remove it.
    Clear,
    /// Replace it.
    Set(T),
}

/// A change of a registration. Absent fields stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct InstancePatch {
    /// The new endpoints.
    pub endpoints: Option<Endpoints>,
    /// The new version.
    pub version: Patch<Version>,
    /// The new weight.
    pub weight: Option<Weight>,
    /// The new region and zone.
    pub locality: Option<Locality>,
    /// The new metadata, which replaces all of the old.
    pub metadata: Option<Metadata>,
    /// The new tags, which replace all of the old.
    pub tags: Option<Tags>,
}

// === impl SpecParts ===

impl SpecParts {
    /// An instance with `endpoints`, and defaults for all other fields.
    #[must_use]
    pub fn new(endpoints: Endpoints) -> Self {
        Self {
            endpoints,
            version: None,
            weight: Weight::default(),
            locality: Locality::default(),
            metadata: Metadata::default(),
            tags: Tags::default(),
            holder: Holder::default(),
            checks: Checks::default(),
        }
    }
}

// === impl InstanceSpec ===

impl InstanceSpec {
    /// Validates the fields together: their total size, and that checks refer to existing endpoints.
    pub fn new(parts: SpecParts) -> Result<Self, InvalidValue> {
        Self::with_margin(parts, 0)
    }

    /// Allows `margin` more bytes, for the properties that a response adds to the largest instance.
    #[doc(hidden)]
    pub fn with_margin(parts: SpecParts, margin: usize) -> Result<Self, InvalidValue> {
        parts.checks.check_endpoints(&parts.endpoints)?;
        let spec = Self::assemble(parts);
        let len = spec.encoded_len();
        let max = limits::LARGE_INSTANCE_LEN_MAX + margin;
        if len > max {
            let problem = format!("{len} bytes are over the limit of {max}; shorten metadata or tags");
            return Err(InvalidValue::new("instance", problem));
        }
        // Clients before 0.4.0 receive these fields whole.
        let max = limits::INSTANCE_LEN_MAX - MARKERS_LEN.saturating_sub(margin);
        if len <= max {
            return Ok(spec);
        }
        let len = spec.len_without_labels();
        if len > max && spec.is_large() {
            let problem = format!("{len} bytes besides metadata and tags are over the limit of {max}; shorten checks");
            return Err(InvalidValue::new("checks", problem));
        }
        Ok(spec)
    }

    fn assemble(parts: SpecParts) -> Self {
        let shared = SharedFields {
            version: parts.version,
            weight: parts.weight,
            locality: parts.locality,
            metadata: parts.metadata,
            tags: parts.tags,
            checks: parts.checks,
            origin: None,
        };
        Self {
            endpoints: parts.endpoints,
            holder: parts.holder,
            shared: Arc::new(shared),
        }
    }

    /// The properties as a copy of `origin` has them: without a holder and checks, which belong to the source.
    #[must_use]
    pub fn into_copy(mut self, origin: &Origin) -> Self {
        self.holder = Holder::default();
        Arc::make_mut(&mut self.shared).checks = Checks::default();
        self.with_origin(Some(origin.clone()))
    }

    pub(crate) fn with_origin(mut self, origin: Option<Origin>) -> Self {
        if self.shared.origin != origin {
            Arc::make_mut(&mut self.shared).origin = origin;
        }
        self
    }

    /// The origin, if these are the properties of a copy. Registrations ignore it.
    pub fn origin(&self) -> Option<&Origin> {
        self.shared.origin.as_ref()
    }

    /// The fields, without the origin.
    #[must_use]
    pub fn into_parts(self) -> SpecParts {
        let shared = Arc::unwrap_or_clone(self.shared);
        SpecParts {
            endpoints: self.endpoints,
            version: shared.version,
            weight: shared.weight,
            locality: shared.locality,
            metadata: shared.metadata,
            tags: shared.tags,
            holder: self.holder,
            checks: shared.checks,
        }
    }

    /// Endpoints.
    pub fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// Version of the software, if known.
    pub fn version(&self) -> Option<&Version> {
        self.shared.version.as_ref()
    }

    /// Relative share of the load.
    pub fn weight(&self) -> Weight {
        self.shared.weight
    }

    /// Region and zone.
    pub fn locality(&self) -> &Locality {
        &self.shared.locality
    }

    /// Metadata.
    pub fn metadata(&self) -> &Metadata {
        &self.shared.metadata
    }

    /// Tags.
    pub fn tags(&self) -> &Tags {
        &self.shared.tags
    }

    /// Owner and incarnation.
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    /// Health checks.
    pub fn checks(&self) -> &Checks {
        &self.shared.checks
    }

    /// Whether it exceeds a limit of the versions before 0.4.0.
    pub fn is_large(&self) -> bool {
        self.tags().is_large() || self.metadata().is_large() || self.encoded_len() > limits::INSTANCE_LEN_MAX
    }

    /// The lowest feature level at which the spec can be stored.
    pub fn required_level(&self) -> FeatureLevel {
        let server_names = self
            .checks()
            .iter()
            .filter_map(|check| check.probe.tls()?.server_name.as_ref());
        let options = self.checks().has_options().then_some(old_rules::ATOMIC);
        let size = self.is_large().then_some(old_rules::LARGE_INSTANCES);
        let levels = server_names.map(Address::required_level).chain(options).chain(size);
        levels.fold(self.endpoints.required_level(), FeatureLevel::max)
    }

    /// Size when encoded, in bytes, rounded up. Unlike the encoding, this computation never changes, so that all
    /// versions enforce the same limit.
    pub fn encoded_len(&self) -> usize {
        let metadata = self
            .metadata()
            .iter()
            .map(|(key, value)| text_len(key.as_str()) + text_len(value.as_str()));
        let tags = self.tags().iter().map(|tag| text_len(tag.as_str()));
        self.len_without_labels() + metadata.chain(tags).sum::<usize>()
    }

    /// The part of [`Self::encoded_len`] besides metadata and tags.
    #[doc(hidden)]
    pub fn len_without_labels(&self) -> usize {
        let endpoints = self.endpoints.iter().map(|endpoint| {
            let host = endpoint.address.host().map_or(16, text_len);
            NUMBER_LEN + host + optional_len(endpoint.protocol.as_ref())
        });
        FIXED_LEN
            + optional_len(self.version())
            + optional_len(self.locality().region.as_ref())
            + optional_len(self.locality().zone.as_ref())
            + optional_len(self.holder.owner.as_ref())
            + endpoints.sum::<usize>()
            + self.checks().encoded_len()
    }

    /// Shares the memory of equal parts with `like`.
    pub(crate) fn share_with(&mut self, like: &Self) {
        self.endpoints.share_texts(&like.endpoints);
        share_optional(self.holder.owner.as_mut(), like.holder.owner.as_ref());
        if self.shared == like.shared {
            self.shared = Arc::clone(&like.shared);
        } else {
            Arc::make_mut(&mut self.shared).share_texts(&like.shared);
        }
    }

    /// Returns the spec with `patch` applied. Rejected if the result is too large.
    pub fn patched(&self, patch: &InstancePatch) -> Result<Self, InvalidValue> {
        let old = self.clone().into_parts();
        Self::new(SpecParts {
            endpoints: patch.endpoints.clone().unwrap_or(old.endpoints),
            version: patch.version.applied_to(old.version.as_ref()),
            weight: patch.weight.unwrap_or(old.weight),
            locality: patch.locality.clone().unwrap_or(old.locality),
            metadata: patch.metadata.clone().unwrap_or(old.metadata),
            tags: patch.tags.clone().unwrap_or(old.tags),
            holder: old.holder,
            checks: old.checks,
        })
    }
}

// === impl InstancePatch ===

impl InstancePatch {
    /// The lowest feature level at which the patch can be applied.
    pub fn required_level(&self) -> FeatureLevel {
        if self.tags.as_ref().is_some_and(Tags::is_large) || self.metadata.as_ref().is_some_and(Metadata::is_large) {
            return old_rules::LARGE_INSTANCES;
        }
        self.endpoints.as_ref().map_or_default(Endpoints::required_level)
    }
}

// === impl SharedFields ===

impl SharedFields {
    /// Shares the memory of equal texts with `like`.
    fn share_texts(&mut self, like: &Self) {
        share_optional(self.version.as_mut(), like.version.as_ref());
        share_optional(self.locality.region.as_mut(), like.locality.region.as_ref());
        share_optional(self.locality.zone.as_mut(), like.locality.zone.as_ref());
        self.metadata.share_texts(&like.metadata);
        self.tags.share_texts(&like.tags);
        if self.checks == like.checks {
            self.checks.clone_from(&like.checks);
        }
    }
}

fn text_len(text: &str) -> usize {
    NUMBER_LEN + text.len()
}

fn optional_len<T: AsRef<str>>(text: Option<&T>) -> usize {
    1 + text.map_or(0, |text| text_len(text.as_ref()))
}

// === impl Patch ===

impl<T: Clone> Patch<T> {
    /// Applies the change to `old`.
    #[must_use]
    pub fn applied_to(&self, old: Option<&T>) -> Option<T> {
        match self {
            Self::Keep => old.cloned(),
            Self::Clear => None,
            Self::Set(new) => Some(new.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Check, Endpoint, Probe};

    fn parts() -> SpecParts {
        SpecParts::new(Endpoints::from(Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        }))
    }

    /// Parts with tags that make the spec exactly `len` bytes long.
    fn parts_of_len(len: usize) -> SpecParts {
        let mut tags = Vec::new();
        let mut rest = len - InstanceSpec::new(parts()).unwrap().encoded_len();
        while rest > 0 {
            // The remainder must be large enough for another tag.
            let take = if rest <= 260 {
                rest
            } else {
                rest.min(260).min(rest - 10)
            };
            tags.push(format!("{:0width$}", tags.len(), width = take - NUMBER_LEN));
            rest -= take;
        }
        SpecParts {
            tags: Tags::parse(tags).unwrap(),
            ..parts()
        }
    }

    #[test]
    fn spec_needs_level_4_over_16_kib_and_is_rejected_over_54() {
        for (len, level) in [(16_384, 0), (16_385, 4), (55_296, 4)] {
            let spec = InstanceSpec::new(parts_of_len(len)).unwrap();
            assert_eq!((spec.encoded_len(), spec.required_level().get()), (len, level));
        }
        let error = InstanceSpec::new(parts_of_len(55_297)).unwrap_err();
        assert!(error.problem().starts_with("55297 bytes are over the limit of 55296"));
    }

    #[test]
    fn checks_count_for_the_size_and_need_existing_endpoints() {
        let check = |endpoint: u32| Check {
            endpoint: endpoint.try_into().unwrap(),
            ..Check::new("a".parse().unwrap(), Probe::Tcp)
        };
        let checked = |endpoint| {
            InstanceSpec::new(SpecParts {
                checks: vec![check(endpoint)].try_into().unwrap(),
                ..parts()
            })
        };
        let plain = InstanceSpec::new(parts()).unwrap();
        assert_eq!(
            checked(0).unwrap().encoded_len(),
            plain.encoded_len() + check(0).encoded_len()
        );
        assert_eq!(checked(1).unwrap_err().what(), "checks");
    }

    #[test]
    fn patch_that_makes_a_spec_too_long_is_rejected() {
        let full = InstanceSpec::new(parts_of_len(limits::LARGE_INSTANCE_LEN_MAX)).unwrap();
        let longer = InstancePatch {
            metadata: Some(Metadata::parse([("k", "v")]).unwrap()),
            ..InstancePatch::default()
        };
        assert!(full.patched(&longer).is_err());
    }

    #[test]
    fn patch_replaces_only_given_fields() {
        let mut old = parts();
        old.version = Some("1".parse().unwrap());
        old.holder.owner = Some("a".parse().unwrap());
        let spec = InstanceSpec::new(old.clone()).unwrap();

        assert_eq!(spec.patched(&InstancePatch::default()), Ok(spec.clone()));

        let patch = InstancePatch {
            version: Patch::Set("2".parse().unwrap()),
            weight: Some(Weight::new(7)),
            ..InstancePatch::default()
        };
        let expected = SpecParts {
            version: Some("2".parse().unwrap()),
            weight: Weight::new(7),
            ..old
        };
        assert_eq!(spec.patched(&patch).unwrap().into_parts(), expected);

        let patch = InstancePatch {
            version: Patch::Clear,
            ..InstancePatch::default()
        };
        assert_eq!(spec.patched(&patch).unwrap().version(), None);
    }
}
