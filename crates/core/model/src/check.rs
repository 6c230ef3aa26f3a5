//! Health checks of instances and their results.

mod assignment;
mod options;
mod pace;
mod probe;
mod state;
mod vantage;

use std::sync::Arc;

use crate::{CheckName, Endpoints, InvalidValue, error::check_count, limits};

pub use assignment::assigned_probers;
pub use options::{CheckOptions, CheckTimeout};
pub use pace::{Pace, PaceParts};
pub use probe::{GrpcProbe, HttpMethod, HttpProbe, HttpProbeParts, Probe, ProbeHeaders, StatusRange, Tls};
pub use state::{CheckState, Verdict, worst_of};
pub use vantage::Vantage;

/// Size of the fields that every check has, rounded up: endpoint, kind of the probe, pace, vantage, and the length
/// prefixes of the texts.
const FIXED_LEN: usize = 64;

/// The name of the check of a host. No id of a check in the Consul API maps to it.
const HOST_CHECK: &str = "x--host";

/// Index of an endpoint in the list of its instance: 0 up to [`limits::ENDPOINTS_MAX`] - 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointIndex(u8);

/// A health check of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Check {
    /// Its name, unique within the instance.
    pub name: CheckName,
    /// The endpoint that is checked.
    pub endpoint: EndpointIndex,
    /// How it is checked.
    pub probe: Probe,
    /// Interval, timeout and thresholds.
    pub pace: Pace,
    /// Number of members that run the check, and how many of them have to agree.
    pub vantage: Vantage,
}

/// The checks of an instance in the order of the registration: at most [`limits::CHECKS_MAX`], with unique names. Cheap
/// to clone: instances of a service usually have the same checks, and share them in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Checks(Option<Arc<CheckList>>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckList {
    checks: Box<[Check]>,
    /// The options of each check; empty if none has any.
    options: Box<[CheckOptions]>,
}

// === impl EndpointIndex ===

impl EndpointIndex {
    /// The index.
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl TryFrom<u32> for EndpointIndex {
    type Error = InvalidValue;

    fn try_from(index: u32) -> Result<Self, InvalidValue> {
        let index_max = limits::ENDPOINTS_MAX - 1;
        u8::try_from(index)
            .ok()
            .filter(|index| usize::from(*index) <= index_max)
            .map(Self)
            .ok_or_else(|| InvalidValue::new("endpoint of a check", format!("{index} is not one of 0–{index_max}")))
    }
}

// === impl Check ===

impl Check {
    /// A check of the first endpoint with the default timing, run by one member.
    #[must_use]
    pub fn new(name: CheckName, probe: Probe) -> Self {
        Self {
            name,
            endpoint: EndpointIndex::default(),
            probe,
            pace: Pace::default(),
            vantage: Vantage::default(),
        }
    }

    /// A check that fails only if the host of the first endpoint is unreachable: a refused connection passes.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "the name is a valid constant")]
    pub fn of_host() -> Self {
        Self::new(HOST_CHECK.parse().expect("the name is valid"), Probe::Tcp)
    }

    /// Whether this is the [check of a host](Self::of_host).
    pub fn is_of_host(&self) -> bool {
        self.probe == Probe::Tcp && self.name.as_str() == HOST_CHECK
    }

    /// Whether a result of one check is also valid for the other: both probe the same endpoint in the same way.
    /// Interval and number of members may differ.
    pub fn shares_result_with(&self, other: &Self) -> bool {
        (&self.name, self.endpoint, &self.probe) == (&other.name, other.endpoint, &other.probe)
    }

    /// Size when encoded, in bytes, rounded up. It never changes, see [`crate::InstanceSpec::encoded_len`].
    pub fn encoded_len(&self) -> usize {
        FIXED_LEN + self.name.as_str().len() + self.probe.encoded_len()
    }
}

// === impl Checks ===

impl Checks {
    /// Creates checks with options.
    pub fn with_options(checks: Vec<(Check, CheckOptions)>) -> Result<Self, InvalidValue> {
        check_count("checks", checks.len(), limits::CHECKS_MAX)?;
        for (index, (check, options)) in checks.iter().enumerate() {
            if checks.iter().take(index).any(|(other, _)| other.name == check.name) {
                let problem = format!("the name {} is given twice", check.name);
                return Err(InvalidValue::new("checks", problem));
            }
            options.validate(check)?;
        }
        let (checks, mut options): (Vec<Check>, Vec<CheckOptions>) = checks.into_iter().unzip();
        if options.iter().all(|options| options == CheckOptions::none()) {
            options.clear();
        }
        let checks = checks.into_boxed_slice();
        let options = options.into();
        Ok(Self(
            (!checks.is_empty()).then(|| Arc::new(CheckList { checks, options })),
        ))
    }

    /// The options of the check at this index.
    pub fn options(&self, index: usize) -> &CheckOptions {
        self.all_options().get(index).unwrap_or_else(|| CheckOptions::none())
    }

    /// Whether a check has options, which need feature level 3.
    pub fn has_options(&self) -> bool {
        !self.all_options().is_empty()
    }

    fn all_options(&self) -> &[CheckOptions] {
        self.0.as_ref().map_or(&[], |list| &list.options)
    }

    /// Size when encoded, in bytes, rounded up.
    pub(crate) fn encoded_len(&self) -> usize {
        let options = self.all_options().iter().map(CheckOptions::encoded_len);
        self.iter().map(Check::encoded_len).chain(options).sum()
    }

    /// The checks.
    pub fn as_slice(&self) -> &[Check] {
        self.0.as_ref().map_or(&[], |list| &list.checks)
    }

    /// Iterates over the checks in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Check> {
        self.as_slice().iter()
    }

    /// The check with this name.
    pub fn get(&self, name: &CheckName) -> Option<&Check> {
        self.iter().find(|check| check.name == *name)
    }

    /// Number of checks.
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether there are no checks.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the check at `index` sends headers, a query or a body, which often contain credentials.
    pub fn may_have_secrets(&self, index: usize) -> bool {
        let Some(Probe::Http(http)) = self.as_slice().get(index).map(|check| &check.probe) else {
            return false;
        };
        let HttpProbeParts { path, headers, .. } = http.parts();
        !headers.is_empty() || path.as_str().contains('?') || self.options(index).body.is_some()
    }

    /// Rejects checks of endpoints that do not exist.
    ///
    /// The error becomes part of the replicated state when an update is rejected. Its text must never change, or
    /// members of different versions would diverge.
    pub fn check_endpoints(&self, endpoints: &Endpoints) -> Result<(), InvalidValue> {
        let count = endpoints.as_slice().len();
        match self.iter().find(|check| usize::from(check.endpoint.get()) >= count) {
            None => Ok(()),
            Some(Check { name, endpoint, .. }) => {
                let index = endpoint.get();
                let problem = format!("{name} checks the endpoint at place {index}, and there are {count}, from 0 on");
                Err(InvalidValue::new("checks", problem))
            }
        }
    }
}

impl TryFrom<Vec<Check>> for Checks {
    type Error = InvalidValue;

    fn try_from(checks: Vec<Check>) -> Result<Self, InvalidValue> {
        Self::with_options(
            checks
                .into_iter()
                .map(|check| (check, CheckOptions::default()))
                .collect(),
        )
    }
}

impl<'a> IntoIterator for &'a Checks {
    type Item = &'a Check;
    type IntoIter = std::slice::Iter<'a, Check>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Endpoint;

    fn check(name: &str, endpoint: u32) -> Check {
        Check {
            endpoint: endpoint.try_into().unwrap(),
            ..Check::new(name.parse().unwrap(), Probe::Tcp)
        }
    }

    fn endpoints(count: usize) -> Endpoints {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        vec![endpoint; count].try_into().unwrap()
    }

    #[test]
    fn up_to_8_checks_are_accepted() {
        let many = |count| (0..count).map(|number| check(&format!("c{number}"), 0));
        let checks = |count| Checks::try_from(many(count).collect::<Vec<_>>());
        assert!(checks(0).unwrap().is_empty());
        assert_eq!(checks(8).unwrap().len(), 8);
        assert!(checks(9).is_err());
    }

    #[test]
    fn duplicate_check_names_are_rejected() {
        assert!(Checks::try_from(vec![check("a", 0), check("b", 0)]).is_ok());
        let twice = Checks::try_from(vec![check("a", 0), check("b", 0), check("a", 1)]);
        let message = twice.unwrap_err().to_string();
        assert_eq!(message, "invalid checks: the name a is given twice");
    }

    #[test]
    fn get_returns_the_check_with_the_name() {
        let checks = Checks::try_from(vec![check("a", 0), check("b", 1)]).unwrap();
        assert_eq!(checks.get(&"b".parse().unwrap()), Some(&check("b", 1)));
        assert_eq!(checks.get(&"c".parse().unwrap()), None);
    }

    #[test]
    fn checks_of_missing_endpoints_are_rejected() {
        let checks = Checks::try_from(vec![check("a", 0), check("b", 2)]).unwrap();
        assert!(checks.check_endpoints(&endpoints(3)).is_ok());
        assert!(checks.check_endpoints(&endpoints(2)).is_err());
        assert!(Checks::default().check_endpoints(&endpoints(1)).is_ok());
        assert_eq!(EndpointIndex::try_from(15).map(EndpointIndex::get), Ok(15));
        for index in [16, 256, u32::MAX] {
            assert!(EndpointIndex::try_from(index).is_err(), "{index}");
        }
    }
}
