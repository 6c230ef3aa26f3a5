//! Picks an instance by a load-balancing policy. Members and clients use the same code.

mod least_load;
mod rendezvous;

use crate::{InstanceId, InvalidValue, Load, RegionName, ResolvedInstance, Weight, ZoneName, limits};

/// Load-balancing policy. Instances with weight 0 are never picked.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Policy {
    /// All instances are equally likely.
    #[default]
    Random,
    /// The instances take turns.
    RoundRobin,
    /// The probability is proportional to the weight.
    Weighted,
    /// Consistent hashing: the same key picks the same instance as long as that exists. The share of keys of an
    /// instance is proportional to its weight.
    ///
    /// When an instance is added, removed or gets another weight, no key moves between the other instances.
    ConsistentHash(HashKey),
    /// By weight among the instances in the caller's zone. If there are none, among those in its region. If there are
    /// none either, among all.
    ZoneFirst {
        /// Zone of the caller.
        zone: ZoneName,
        /// Region of the caller, if known.
        region: Option<RegionName>,
    },
    /// Picks two instances by weight, and returns the one with the lower load relative to its weight.
    ///
    /// Reported loads are slightly outdated. If all clients picked the instance with the lowest load, they would all
    /// pick the same one. An instance without a reported load counts with the mean of the others. If no load is
    /// reported, picks by weight.
    LeastLoad,
}

/// Key for consistent hashing: 1–[`limits::HASH_KEY_LEN_MAX`] bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HashKey(Box<[u8]>);

/// An instance that can be picked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate<'a> {
    /// Its id.
    pub id: &'a InstanceId,
    /// Its weight.
    pub weight: Weight,
    /// Its zone.
    pub zone: Option<&'a ZoneName>,
    /// Its region.
    pub region: Option<&'a RegionName>,
    /// Its load, if reported.
    pub load: Option<Load>,
}

/// Returns the index of the picked candidate. `None` if no candidate has a weight above 0. The candidates must be
/// sorted by their ids.
///
/// `draw` determines the result. For [`Policy::RoundRobin`], pass a counter that increases by one each time. For the
/// others, pass a random 64-bit number; [`Policy::ConsistentHash`] ignores it.
///
/// Iterates over the candidates at most six times, and does not allocate.
pub fn pick<'a>(policy: &Policy, candidates: impl Iterator<Item = Candidate<'a>> + Clone, draw: u64) -> Option<usize> {
    let eligible = candidates
        .enumerate()
        .filter(|(_, candidate)| candidate.weight.get() > 0);
    match policy {
        Policy::Random => {
            let nth = scaled(draw, count(eligible.clone())?);
            nth_of(eligible, nth)
        }
        Policy::RoundRobin => {
            let nth = draw % count(eligible.clone())?;
            nth_of(eligible, nth)
        }
        Policy::Weighted => weighted(eligible, draw),
        Policy::ConsistentHash(key) => rendezvous::pick(eligible, key),
        Policy::ZoneFirst { zone, region } => {
            let in_zone = eligible.clone().filter(|(_, candidate)| candidate.zone == Some(zone));
            let in_region = eligible
                .clone()
                .filter(|(_, candidate)| region.is_some() && candidate.region == region.as_ref());
            weighted(in_zone, draw)
                .or_else(|| weighted(in_region, draw))
                .or_else(|| weighted(eligible, draw))
        }
        Policy::LeastLoad => least_load::pick(eligible, draw),
    }
}

/// Number of eligible candidates. `None` if there are none.
fn count(eligible: impl Iterator) -> Option<u64> {
    let count = eligible.fold(0, |count: u64, _| count + 1);
    (count > 0).then_some(count)
}

/// Returns the index of the `nth` eligible candidate in the list of all candidates.
fn nth_of<'a>(mut eligible: impl Iterator<Item = (usize, Candidate<'a>)>, nth: u64) -> Option<usize> {
    let nth = usize::try_from(nth).expect("it is less than the number of candidates");
    eligible.nth(nth).map(|(index, _)| index)
}

/// Picks a candidate with a probability proportional to its weight. Returns its index.
fn weighted<'a>(eligible: impl Iterator<Item = (usize, Candidate<'a>)> + Clone, draw: u64) -> Option<usize> {
    pick_by_weight(eligible, draw).map(|(index, _, _)| index)
}

/// Picks a candidate with a probability proportional to its weight. Also returns a new draw. The weights are laid end
/// to end, and `draw` selects a point on that line.
fn pick_by_weight<'a>(
    eligible: impl Iterator<Item = (usize, Candidate<'a>)> + Clone,
    draw: u64,
) -> Option<(usize, Candidate<'a>, u64)> {
    let total: u64 = eligible.clone().map(|(_, candidate)| weight_of(candidate)).sum();
    let (mut point, next_draw) = scale_with_remainder(draw, total);
    for (index, candidate) in eligible {
        let width = weight_of(candidate);
        if point < width {
            return Some((index, candidate, next_draw));
        }
        point -= width;
    }
    None
}

fn weight_of(candidate: Candidate<'_>) -> u64 {
    candidate.weight.get().into()
}

/// Scales `draw` to a number below `end`. All numbers are equally likely, up to one part in 2^64 / `end`. Returns 0 if
/// `end` is 0.
fn scaled(draw: u64, end: u64) -> u64 {
    scale_with_remainder(draw, end).0
}

/// Like [`scaled`]. Also returns the position of `draw` between that number and the next one, which can be used as an
/// independent draw.
fn scale_with_remainder(draw: u64, end: u64) -> (u64, u64) {
    let product = u128::from(draw) * u128::from(end);
    let half = |bits: u128| u64::try_from(bits).expect("the value has at most 64 bits");
    (half(product >> 64), half(product & u128::from(u64::MAX)))
}

// === impl HashKey ===

impl HashKey {
    /// The bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for HashKey {
    type Error = InvalidValue;

    fn try_from(bytes: Vec<u8>) -> Result<Self, InvalidValue> {
        let len = bytes.len();
        let max = limits::HASH_KEY_LEN_MAX;
        if (1..=max).contains(&len) {
            return Ok(Self(bytes.into()));
        }
        let problem = format!("it is {len} bytes long; allowed are 1–{max}");
        Err(InvalidValue::new("hash key", problem))
    }
}

// === impl Candidate ===

impl<'a> From<&'a ResolvedInstance> for Candidate<'a> {
    fn from(instance: &'a ResolvedInstance) -> Self {
        let locality = instance.spec().locality();
        Self {
            id: &instance.key().id,
            // The caller of a pick connects to the instance.
            weight: instance.main_endpoint().map_or(Weight::new(0), |_| instance.weight()),
            zone: locality.zone.as_ref(),
            region: locality.region.as_ref(),
            load: instance.standing.load,
        }
    }
}

#[cfg(test)]
mod tests;
