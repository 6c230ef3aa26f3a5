//! Options of checks, from feature level 3 on.

use std::time::Duration;

use super::{Check, Probe, Verdict};
use crate::{InvalidValue, LeaseTtl, RemoveAfter, RequestBody, RequestMethod, limits};

/// Size of the numbers, flags and length prefixes of options, rounded up.
const FIXED_LEN: usize = 48;

/// The options of a [`Check`]. The default has no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CheckOptions {
    /// A reported check becomes critical if no result is reported within this time.
    pub ttl: Option<LeaseTtl>,
    /// The instance is removed if the check stays critical for this time. A reported check without a result counts as
    /// critical.
    pub remove_after: Option<RemoveAfter>,
    /// The health until the first result.
    pub initial: Option<Verdict>,
    /// The timeout of a probe, instead of that of the pace. It may be longer than the interval.
    pub timeout: Option<CheckTimeout>,
    /// The method of an HTTP probe, instead of GET or HEAD.
    pub method: Option<RequestMethod>,
    /// The body of the request of an HTTP probe.
    pub body: Option<RequestBody>,
    /// Whether an HTTP probe follows redirects.
    pub follows_redirects: bool,
    /// Whether it accepts any certificate of the targets of redirects.
    pub skips_verification: bool,
    /// Whether the status 429 is a warning.
    pub warns_when_throttled: bool,
}

/// The timeout of a probe: 100 ms to an hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CheckTimeout(u64);

// === impl CheckOptions ===

impl CheckOptions {
    /// The options of a check that has none.
    pub(super) fn none() -> &'static Self {
        static NONE: std::sync::LazyLock<CheckOptions> = std::sync::LazyLock::new(CheckOptions::default);
        &NONE
    }

    /// Rejects options that do not apply to the kind of the check.
    pub(super) fn validate(&self, check: &Check) -> Result<(), InvalidValue> {
        let has_flags = self.follows_redirects || self.skips_verification || self.warns_when_throttled;
        let is_for_http = self.method.is_some() || self.body.is_some() || has_flags;
        let problem = if self.ttl.is_some() && check.probe.is_active() {
            "only a reported check can have a TTL"
        } else if self.timeout.is_some() && !check.probe.is_active() {
            "a reported check has no timeout; give it a TTL"
        } else if is_for_http && !matches!(check.probe, Probe::Http(_)) {
            "only an HTTP probe has a method, a body, redirects and statuses"
        } else if self
            .method
            .as_ref()
            .is_some_and(|method| method.as_str().eq_ignore_ascii_case("CONNECT"))
        {
            "a probe opens no tunnel; use another method than CONNECT"
        } else {
            return Ok(());
        };
        Err(InvalidValue::new("checks", format!("{}: {problem}", check.name)))
    }

    /// Size when encoded, in bytes, rounded up. It never changes, see [`crate::InstanceSpec::encoded_len`].
    pub(super) fn encoded_len(&self) -> usize {
        let texts = [
            self.method.as_ref().map(AsRef::as_ref),
            self.body.as_ref().map(AsRef::as_ref),
        ];
        FIXED_LEN + texts.into_iter().flatten().map(str::len).sum::<usize>()
    }
}

// === impl CheckTimeout ===

impl CheckTimeout {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let min = limits::CHECK_TIMEOUT_MS_MIN;
        let max = limits::CHECK_INTERVAL_MS_MAX;
        let timeout = (min..=max).contains(&ms).then_some(Self(ms));
        timeout.ok_or_else(|| InvalidValue::new("timeout of a probe", format!("{ms} ms is not one of {min}–{max}")))
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

impl From<CheckTimeout> for Duration {
    fn from(timeout: CheckTimeout) -> Self {
        Self::from_millis(timeout.0)
    }
}
