//! The weights of instances in the unit of Consul, which is coarser than that of the registry.

use quorate_consul_mapping::attributes::Weights;
use quorate_model::{
    ResolvedInstance,
    traffic::{ExactWeights, WEIGHT_UNIT},
};

/// The exact weight that the weight 1 in a list stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WeightUnit(u32);

impl WeightUnit {
    /// The unit of Consul if it keeps the proportions in a service, or else the largest unit that does.
    pub(crate) fn of(instances: &[ResolvedInstance]) -> Self {
        let weights = instances.iter().map(ResolvedInstance::exact_weights);
        let weights = weights.flat_map(|weights| [weights.passing, weights.warning]);
        let (divisor, max) = weights.fold((0, 0), |(divisor, max), weight| (gcd(divisor, weight), weight.max(max)));
        if divisor.is_multiple_of(WEIGHT_UNIT.into()) {
            return Self::default();
        }
        Self(divisor.max(max.div_ceil(u16::MAX.into())))
    }

    /// Converts weights to this unit. Only 0 becomes 0.
    pub(crate) fn convert(self, exact: ExactWeights) -> Weights {
        let convert = |weight: u32| u16::try_from(weight.div_ceil(self.0)).unwrap_or(u16::MAX);
        Weights {
            passing: convert(exact.passing),
            warning: convert(exact.warning),
        }
    }
}

impl Default for WeightUnit {
    fn default() -> Self {
        Self(WEIGHT_UNIT.into())
    }
}

/// The greatest common divisor.
fn gcd(one: u32, other: u32) -> u32 {
    if other == 0 { one } else { gcd(other, one % other) }
}
