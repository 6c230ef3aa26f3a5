//! The prober: runs health checks against instances, and reports changed results.
//!
//! [`run`] receives an immutable list of targets, which its host replaces when the state changes, and probes each
//! target at the interval of its check. A check changes its result only after several equal probe results in a row, and
//! only such a change is reported. So the log grows with changes of instances, not with the number of probes.
//!
//! # Invariants
//!
//! - A probe result counts only if a quorum confirmed the leader of this member both when the probe started and when it
//!   ended: a member that is cut off cannot tell its own network failure from a failure of the target.
//! - A probe without a response fails only if the members that confirm it get none either, or are unavailable.
//! - Results for targets that are no longer on the list are discarded.
//! - Only the endpoints of an instance are probed, and none in a network that the policy refuses, also where a host
//!   name resolves to it, or a redirect leads there.
//! - Only harmless checks go to an address of this host, unless the policy allows more.
//! - The number of concurrent probes is limited, and targets that do not respond cannot use all slots.

mod confirm;
mod dial;
mod engine;
mod instance_client;
mod policy;
mod probe;
mod removed;
mod schedule;
mod slots;
mod streak;
mod targets;
#[cfg(test)]
mod tests;
mod tls;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{
    Check, CheckName, CheckOptions, CheckOutput, Endpoint, Generation, Health, Instance, InstanceKey, Revision,
    ServiceKey, Verdict,
};

pub use confirm::{CONFIRMING_MEMBERS, Confirmation, Peers};
pub use dial::Dial;
pub use engine::{PROBES_MAX, RandomDelay, run};
pub use instance_client::InstanceClient;
pub use policy::{ProbePolicy, parse_networks};
pub use probe::{ProbeClient, ProbeResult};
pub use quorate_net::BoxIo;
pub use streak::Streak;
pub use tls::{InvalidCertificates, Trust};

/// Identifies the services that the same roles may register. They share the limits of a member, because a token can
/// invent any number of services. None for services that only rules for all services include.
pub type Team = Option<u64>;

/// A check of an instance that this member runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckTarget {
    /// The instance.
    pub instance: Arc<Instance>,
    /// The index of the check in the instance's list of checks.
    pub check_index: usize,
    /// The verdict of this member that the state contains, if it has reported one.
    pub vote: Option<Verdict>,
    /// The team of the service.
    pub team: Team,
}

/// All checks that this member runs, by service. Services without any are absent. The list of a service that has not
/// changed is the same allocation as before, so that comparing it is cheap.
#[derive(Debug, Clone, Default)]
pub struct TargetList {
    /// The revision at which the probing members were set. Results are reported for this assignment.
    pub assignment: Revision,
    /// The checks of each service.
    pub services: BTreeMap<ServiceKey, Arc<[CheckTarget]>>,
}

/// A changed check result, as seen by this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckTransition {
    /// The instance.
    pub key: InstanceKey,
    /// The generation of the instance that was probed.
    pub generation: Generation,
    /// The check.
    pub check: CheckName,
    /// See [`TargetList::assignment`].
    pub assignment: Revision,
    /// The new result.
    pub verdict: Verdict,
    /// The output of the last probe.
    pub output: CheckOutput,
    /// The time since a probe has failed, or has warned while the check was not critical.
    pub passes_for: Duration,
    /// The team of the service.
    pub team: Team,
}

/// The interface to the member that the prober runs on.
pub trait ProberHost: Send + 'static {
    /// Returns whether a quorum has recently confirmed the leader of this member.
    fn is_leader_confirmed(&self) -> bool;

    /// Reports a changed check to the cluster. The report may be lost: it is repeated after a later probe with the same
    /// result.
    fn report(&self, transition: CheckTransition);
}

/// How probes connect to their targets.
#[derive(Debug, Clone)]
pub struct ProbeConfig {
    /// Opens connections.
    pub dial: Arc<dyn Dial>,
    /// The addresses that must not be probed.
    pub policy: ProbePolicy,
    /// The certificate authorities that are trusted where a check has none of its own.
    pub trust: Trust,
}

// === impl CheckTarget ===

impl CheckTarget {
    /// The definition of the check.
    pub fn check(&self) -> &Check {
        &self.instance.spec().checks().as_slice()[self.check_index]
    }

    /// The options of the check.
    fn options(&self) -> &CheckOptions {
        self.instance.spec().checks().options(self.check_index)
    }

    /// The timeout of a probe.
    fn timeout(&self) -> Duration {
        self.options()
            .timeout
            .map_or(self.check().pace.timeout(), Duration::from)
    }

    /// The endpoint that the check connects to.
    fn endpoint(&self) -> &Endpoint {
        let index = usize::from(self.check().endpoint.get());
        &self.instance.spec().endpoints().as_slice()[index]
    }

    /// The health that a new result is compared with: the last vote of this member or, without one, the combined health
    /// of the check.
    pub fn current_health(&self) -> Health {
        self.vote.map_or(self.combined_health(), Health::from)
    }

    fn combined_health(&self) -> Health {
        self.instance.check_states()[self.check_index].health
    }

    /// Returns whether both targets are probed in the same way. Their results may differ.
    pub fn is_same_probe(&self, other: &Self) -> bool {
        self.instance.generation() == other.instance.generation()
            && self.check() == other.check()
            && self.options() == other.options()
            && self.endpoint() == other.endpoint()
    }

    /// The state machine withholds the initial result of a probe that has failed in an earlier registration.
    fn is_initial_result_withheld(&self) -> bool {
        self.combined_health() == Health::Unknown && self.options().initial.is_some()
    }

    fn is_healthy(&self) -> bool {
        matches!(self.combined_health(), Health::Passing | Health::Warning)
    }
}
