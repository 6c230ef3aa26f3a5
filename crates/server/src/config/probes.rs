//! The settings for health checks.

use std::path::{Path, PathBuf};

use quorate_model::InvalidValue;
use quorate_registry::{ProbePolicy, parse_networks};

use super::{ConfigError, layers::Layers, notation::networks, settings::Settings};

/// The networks that health checks may probe, and the trusted certificate authorities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeConfig {
    policy: ProbePolicy,
    ca_file: Option<PathBuf>,
    allows_invoke: bool,
}

// === impl ProbeConfig ===

impl ProbeConfig {
    pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Self, ConfigError> {
        const REFUSE: &str = "probe_refuse";
        const ALLOW: &str = "probe_allow";
        let refused = |key, problem: InvalidValue| layers.invalid_value(key, problem.to_string());
        let policy = parse_networks(&networks(&settings.probe_refuse)).and_then(ProbePolicy::new);
        let policy = policy.map_err(|problem| refused(REFUSE, problem))?;
        let allowed = parse_networks(&networks(&settings.probe_allow));
        let policy = allowed.and_then(|allowed| policy.allow(allowed));
        Ok(Self {
            policy: policy.map_err(|problem| refused(ALLOW, problem))?,
            ca_file: settings.probe_ca_file.as_ref().map(PathBuf::from),
            allows_invoke: settings.allow_invoke,
        })
    }

    /// The networks that may be probed.
    pub fn policy(&self) -> &ProbePolicy {
        &self.policy
    }

    /// The trusted certificate authorities in PEM format, for checks that specify none. Without them, such checks fail.
    pub fn ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref()
    }

    /// Whether clients may call instances through this member.
    pub fn allows_invoke(&self) -> bool {
        self.allows_invoke
    }
}
