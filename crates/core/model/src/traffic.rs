//! Whether an instance gets traffic, at which endpoint, and how much. See docs/adr/0047-one-decision-about-traffic.md.
//!
//! The state machine derives a [`Traffic`] for each instance. All protocols read the result through the methods in this
//! file, and through the health and the effective weight, which include it.

use std::{fmt, num::NonZeroU8, str::FromStr};

use crate::{
    Availability, CheckState, EffectiveState, Endpoint, Health, Include, Instance, InvalidValue, Liveness,
    OverrideKind, ResolvedInstance, Revision, Version, Weight, worst_of,
};

/// The protocol of endpoints that only serve health checks.
pub const CHECK_PROTOCOL: &str = "health-check";

/// The protocol of an endpoint that has only an address. Its port is a placeholder.
pub const NO_PORT_PROTOCOL: &str = "no-port";

/// That placeholder, because each endpoint needs a port. Nothing listens on the discard port.
pub const NO_PORT: u16 = 9;

/// The weight that corresponds to the weight 1 in Consul: both are the default.
pub const WEIGHT_UNIT: u16 = 100;

/// The metadata key with which an instance states its [`ExactWeights`].
pub const WEIGHTS_KEY: &str = "quorate.weights";

/// The metadata key with which a copy states that its source has the health `warning`.
pub const HEALTH_KEY: &str = "quorate.health";

/// Before the name of a TTL check, the metadata key with its id in the Consul API, if the file of an agent has another one.
pub const CHECK_ID_KEY: &str = "agent-check.";

/// The metadata key that each service of the Consul API has.
pub const CONSUL_KEY: &str = "consul.attributes";

/// The properties that affect the traffic of an instance, beyond the fields of its spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Traffic {
    /// The weights, if they depend on the health or exceed a [`Weight`].
    pub weights: Option<ExactWeights>,
    /// How the effective weight follows from these weights. Members keep a coarse scale in the [`EffectiveState`], so
    /// that its change rewrites no instance.
    pub scale: Scale,
    /// Whether the port of the first endpoint is a placeholder.
    pub has_no_port: bool,
    /// Whether the Consul API has begun a maintenance, which lasts while the instance is disabled.
    pub has_maintenance: bool,
    /// For the record of a node, a bit for each check with a TTL, by the index of the check.
    pub ttl_checks: u8,
    /// Whether it is an active copy that has been suspect for so long that live instances replace it.
    pub is_demoted: bool,
    /// The version, if the spec has none.
    pub version: Option<Version>,
    /// A cause of bad health besides the checks of the instance.
    pub impairment: Option<Impairment>,
}

/// Weights in the unit of [`Weight`], without its limit. Written `PASSING/WARNING`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ExactWeights {
    /// While the instance passes.
    pub passing: u32,
    /// While the instance warns.
    pub warning: u32,
}

/// How effective weights follow from [`ExactWeights`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scale {
    /// They are equal.
    #[default]
    Fine,
    /// They are divided by this number, because a weight in the service exceeds a [`Weight`].
    Coarse(NonZeroU8),
    /// Below feature level 4, only the weight of the spec counts.
    Registered,
}

/// A cause of bad health besides the checks of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Impairment {
    /// A check of its node warns.
    NodeWarns,
    /// A check of its node fails, or the node is in maintenance.
    NodeFails,
    /// The instance is a copy, and its source warns.
    SourceWarns,
    /// All its endpoints only serve health checks.
    NoEndpoint,
}

/// The health of a node of the Consul API. The default affects no instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeHealth {
    effect: Option<Impairment>,
    /// The effect of its maintenance and of its checks without a TTL.
    effect_without_ttls: Option<Impairment>,
    /// The revision since which all its TTLs have expired.
    expired_at: Option<Revision>,
}

// === impl Traffic ===

impl Traffic {
    /// The properties of most instances.
    pub(crate) const PLAIN: &Self = &Self {
        weights: None,
        scale: Scale::Fine,
        has_no_port: false,
        has_maintenance: false,
        ttl_checks: 0,
        is_demoted: false,
        version: None,
        impairment: None,
    };
}

// === impl ExactWeights ===

impl ExactWeights {
    /// Weights that do not depend on the health.
    pub const fn constant(weight: u32) -> Self {
        Self {
            passing: weight,
            warning: weight,
        }
    }

    /// Converts the weights of Consul.
    pub fn of_consul(passing: u16, warning: u16) -> Self {
        let [passing, warning] = [passing, warning].map(|weight| u32::from(weight) * u32::from(WEIGHT_UNIT));
        Self { passing, warning }
    }

    /// The weight of an instance with this health.
    pub fn at(self, health: Health) -> u32 {
        if health == Health::Warning {
            self.warning
        } else {
            self.passing
        }
    }

    /// The weight in the spec of an instance with these weights. Another weight there replaces these weights.
    pub fn registered(self) -> Weight {
        Scale::Fine.apply(self.passing)
    }
}

impl FromStr for ExactWeights {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let max = Self::of_consul(u16::MAX, 0).passing;
        let number = |text: &str| text.parse().ok().filter(|weight| *weight <= max);
        let weights = text
            .split_once('/')
            .and_then(|(passing, warning)| number(passing).zip(number(warning)));
        let invalid = || InvalidValue::new("weights", format!("write PASSING/WARNING, each of 0–{max}"));
        weights
            .map(|(passing, warning)| Self { passing, warning })
            .ok_or_else(invalid)
    }
}

impl fmt::Display for ExactWeights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.passing, self.warning)
    }
}

// === impl Scale ===

impl Scale {
    /// The finest scale in which an exact weight fits, and in which all weights of Consul are whole numbers.
    pub fn fitting(exact: u32) -> Self {
        let divisors = [1_u8, 2, 4, 5, 10, 20, 25, 50, 100];
        let divisor = divisors
            .into_iter()
            .find(|divisor| exact <= u32::from(*divisor) * u32::from(u16::MAX));
        divisor
            .filter(|divisor| *divisor > 1)
            .and_then(NonZeroU8::new)
            .map_or(Self::Fine, Self::Coarse)
    }

    /// The exact weight that the effective weight 1 stands for.
    pub fn unit(self) -> u32 {
        if let Self::Coarse(divisor) = self {
            divisor.get().into()
        } else {
            1
        }
    }

    /// The effective weight for an exact weight. Only 0 becomes 0.
    pub fn apply(self, exact: u32) -> Weight {
        Weight::new(u16::try_from(exact.div_ceil(self.unit())).unwrap_or(u16::MAX))
    }
}

// === impl Impairment ===

impl Impairment {
    /// The impairment that a check in a response stands for, if the cluster has added the check.
    pub fn shown_by(check: &CheckState) -> Option<Self> {
        let all = [Self::NodeWarns, Self::NodeFails, Self::SourceWarns, Self::NoEndpoint];
        all.into_iter().find(|it| it.description() == check.output.as_str())
    }

    /// The best health that the instance can have.
    pub const fn health(self) -> Health {
        match self {
            Self::NodeWarns | Self::SourceWarns => Health::Warning,
            Self::NodeFails | Self::NoEndpoint => Health::Critical,
        }
    }

    /// The name of the check as which clients see it.
    pub const fn check_name(self) -> &'static str {
        match self {
            Self::NodeWarns | Self::NodeFails => "node",
            Self::SourceWarns => "source",
            Self::NoEndpoint => "endpoints",
        }
    }

    /// The output of that check. The readers of a service may lack the permission for the outputs of its nodes.
    pub const fn description(self) -> &'static str {
        match self {
            Self::NodeWarns => "a check of its node in the Consul API warns",
            Self::NodeFails => "its node in the Consul API fails a check, or is in maintenance",
            Self::SourceWarns => "the instance warns at its origin",
            Self::NoEndpoint => "all its endpoints have the protocol health-check",
        }
    }
}

// === impl NodeHealth ===

impl NodeHealth {
    /// A drain or an override of the record has no effect, because it would bypass the minimums of the services.
    pub fn of(record: &Instance, state: &EffectiveState) -> Self {
        let effect_without = |ignored: u8| {
            let checks = (0..u8::BITS)
                .zip(record.check_states())
                .filter(|(index, _)| ignored & (1 << index) == 0);
            match worst_of(checks.map(|(_, check)| check.health)) {
                _ if record.is_in_maintenance() => Some(Impairment::NodeFails),
                Health::Passing => None,
                Health::Warning => Some(Impairment::NodeWarns),
                Health::Critical | Health::Unknown => Some(Impairment::NodeFails),
            }
        };
        let expiry = (state.liveness == Liveness::Lapsed).then_some(Impairment::NodeFails);
        Self {
            effect: expiry.or_else(|| effect_without(0)),
            effect_without_ttls: effect_without(record.traffic().ttl_checks),
            expired_at: record.lapse().map(|lapse| lapse.revision),
        }
    }

    /// The effect on the services that the Consul API has registered on the node.
    pub fn effect(self) -> Option<Impairment> {
        self.effect
    }

    /// The effect on any instance on the node.
    pub fn effect_on(self, instance: &Instance) -> Option<Impairment> {
        if self.is_outlived_by(instance) {
            self.effect_without_ttls
        } else {
            self.effect()
        }
    }

    /// Whether this node affects each instance at least as badly as the other node would.
    pub fn covers(self, other: Self) -> bool {
        let severity = |effect: Option<Impairment>| effect.map(|it| it == Impairment::NodeFails);
        severity(self.effect) >= severity(other.effect)
            && severity(self.effect_without_ttls) >= severity(other.effect_without_ttls)
            && (self.expired_at).is_none_or(|own| other.expired_at.is_some_and(|other| other <= own))
    }

    /// Whether an instance of another API has a lease of its own, or is newer than the expiry of the node's TTLs. The
    /// program that reported them may be an earlier owner of the address.
    pub fn is_outlived_by(self, instance: &Instance) -> bool {
        let is_alive = |expired_at| instance.lease().is_some() || instance.create_revision() > expired_at;
        self.expired_at.is_some_and(is_alive)
            && instance
                .spec()
                .metadata()
                .iter()
                .all(|(key, _)| key.as_str() != CONSUL_KEY)
    }
}

// === impl Endpoint ===

impl Endpoint {
    /// Whether the endpoint only serves health checks.
    pub fn is_for_checks(&self) -> bool {
        self.has_protocol(CHECK_PROTOCOL)
    }

    /// Whether clients may connect to the port: it is no placeholder, and not only for health checks.
    pub fn takes_traffic(&self) -> bool {
        !self.is_for_checks() && !self.has_protocol(NO_PORT_PROTOCOL)
    }

    fn has_protocol(&self, name: &str) -> bool {
        (self.protocol.as_ref()).is_some_and(|protocol| protocol.as_str().eq_ignore_ascii_case(name))
    }
}

// === impl Instance ===

impl Instance {
    /// The version: that of the spec, or else `Meta.version` of a service of the Consul API.
    pub fn version(&self) -> Option<&Version> {
        self.spec().version().or(self.traffic().version.as_ref())
    }

    /// The endpoints to which clients may connect, the main endpoint first.
    pub fn traffic_endpoints(&self) -> impl Iterator<Item = &Endpoint> + Clone {
        let endpoints = self.spec().endpoints().iter().skip(self.traffic().has_no_port.into());
        endpoints.filter(|endpoint| endpoint.takes_traffic())
    }

    /// The endpoint for clients that request no protocol. Absent if the instance has no port for traffic.
    pub fn main_endpoint(&self) -> Option<&Endpoint> {
        self.traffic_endpoints().next()
    }

    /// Whether a maintenance of the Consul API has disabled the instance.
    #[doc(hidden)]
    pub fn is_in_maintenance(&self) -> bool {
        self.traffic().has_maintenance && self.availability() == Availability::Disabled
    }

    /// The weights without overrides.
    #[doc(hidden)]
    pub fn exact_weights(&self) -> ExactWeights {
        let registered = ExactWeights::constant(self.spec().weight().get().into());
        self.traffic().weights.unwrap_or(registered)
    }

    /// The effective weight without overrides.
    pub(crate) fn own_weight(&self) -> Weight {
        match (self.traffic().scale, self.traffic().weights) {
            (Scale::Registered, _) | (Scale::Fine, None) => self.spec().weight(),
            (scale, _) => scale.apply(self.exact_weights().at(self.health())),
        }
    }
}

// === impl EffectiveState ===

impl EffectiveState {
    /// Converts the weight of `instance` from the fine scale to the scale of its service.
    #[doc(hidden)]
    #[must_use]
    pub fn scaled(self, scale: Scale, instance: &Instance) -> Self {
        let exact = match scale {
            Scale::Fine | Scale::Registered => return self,
            Scale::Coarse(_) if self.overrides.contains(OverrideKind::Weight) => self.weight.get().into(),
            Scale::Coarse(_) => instance.exact_weights().at(instance.health()),
        };
        Self {
            weight: scale.apply(exact),
            overrides: self.overrides.with_scale(scale),
            ..self
        }
    }

    /// Whether a query without a filter returns `instance` in this state.
    /// [`Filter::mismatch`](crate::Filter::mismatch) has the reason if not.
    pub fn is_available(&self, instance: &Instance) -> bool {
        Include::Available.accepts(instance, *self)
    }

    /// Whether `instance` is available in this state, and has a weight.
    pub fn gets_traffic(&self, instance: &Instance) -> bool {
        self.weight.get() > 0 && self.is_available(instance)
    }
}

// === impl ResolvedInstance ===

impl ResolvedInstance {
    /// See [`EffectiveState::is_available`].
    pub fn is_available(&self) -> bool {
        self.standing.is_available(&self.instance)
    }

    /// See [`EffectiveState::gets_traffic`].
    pub fn gets_traffic(&self) -> bool {
        self.standing.gets_traffic(&self.instance)
    }

    /// See [`Instance::main_endpoint`].
    pub fn main_endpoint(&self) -> Option<&Endpoint> {
        self.instance.main_endpoint()
    }

    /// The scale of the effective weight.
    #[doc(hidden)]
    pub fn scale(&self) -> Scale {
        self.overrides().scale().max(self.instance.traffic().scale)
    }

    /// The weights, which are comparable between services and clusters. An override replaces both.
    #[doc(hidden)]
    pub fn exact_weights(&self) -> ExactWeights {
        if self.overrides().contains(OverrideKind::Weight) {
            ExactWeights::constant(u32::from(self.weight().get()) * self.scale().unit())
        } else {
            self.instance.exact_weights()
        }
    }
}
