//! Reports that the token is denied. The cluster cannot tell the resulting lapse from a partition, so a guard would
//! keep the instances with their last results.
//!
//! Any token may renew a lease, so the agent abandons one that its token may no longer use, and moves the permitted
//! instances to another. Its secret is separate from its identity, because it must get its leases even without the
//! secret.

use std::ops::Range;
use std::time::Duration;

use quorate_client::{Error, LeaseSecret};
use quorate_model::InstanceKey;
use tokio::time::{Instant, timeout};

use super::{PASS_INTERVAL, Registrar, Role, is_refusal};
use crate::wrapper::STOP_WRITE_TIMEOUT;

/// Reports continue for this many TTLs after a denial: a definition may be deleted before its lease lapses.
const REPORTED_TTLS: u32 = 3;

/// The TTLs between repeated grants. They show whether the token may still use the leases.
const CONFIRMED_TTLS: u32 = 4;

/// The longest delay of a stop by the test of the token. A restart has to end before the leases lapse.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// When a registrar tests its token, and reports that it is denied.
#[derive(Debug)]
pub(super) struct Denials {
    /// Whether a write was denied since the leases were last confirmed.
    pub(super) must_confirm: bool,
    /// When an agent next repeats its grants.
    confirm_at: Instant,
    /// The time from the next report of a denial to the last one.
    reports: Range<Instant>,
}

impl Denials {
    pub(super) fn new(ttl: Duration) -> Self {
        let now = Instant::now();
        Self {
            must_confirm: false,
            confirm_at: now + ttl * CONFIRMED_TTLS,
            reports: now..now,
        }
    }

    /// Returns true once in each interval between repeated grants.
    pub(super) fn take_confirmation(&mut self, ttl: Duration) -> bool {
        let now = Instant::now();
        let is_due = now >= self.confirm_at;
        if is_due {
            self.confirm_at = now + ttl * CONFIRMED_TTLS;
        }
        is_due
    }

    /// Returns true once in each pass interval after a recent denial.
    fn take_report(&mut self, is_denied: bool, ttl: Duration) -> bool {
        let now = Instant::now();
        if is_denied {
            self.reports.end = now + ttl * REPORTED_TTLS;
        }
        let is_due = self.reports.contains(&now);
        if is_due {
            self.reports.start = now + PASS_INTERVAL;
        }
        is_due
    }
}

impl Registrar {
    /// Reports a recent denial for all leases that this process or a predecessor may have abandoned. A later pass
    /// repeats it, so errors are ignored.
    pub(super) async fn report_denial(&mut self, is_pass_denied: bool) {
        let is_denied = is_pass_denied || self.refusals.denied().is_some();
        if !self.denials.take_report(is_denied, self.ttl()) {
            return;
        }
        // A lease in use can have the same secret as an abandoned one, and may still be lapsed after a partition.
        if !self.leases.is_lost() {
            let renewed = Box::pin(self.leases.renew()).await;
            if !matches!(renewed, Ok(true) | Err(Error::AccessDenied { .. })) {
                return;
            }
        }
        for secret in self.secrets() {
            if self.client.report_denial(secret).await.is_err() {
                return;
            }
        }
    }

    /// Reports the stop of this process, so that no guard keeps the instances that it could not deregister.
    /// Returns false if a further attempt may succeed.
    pub(crate) async fn abandon(&self) -> bool {
        let reports = async {
            for secret in self.secrets() {
                if let Err(error) = self.client.abandon_leases(secret).await {
                    return is_refusal(&error) && !error.is_retryable();
                }
            }
            true
        };
        timeout(STOP_WRITE_TIMEOUT, Box::pin(reports)).await == Ok(true)
    }

    /// The same for only the leases that the token may not use. It may have been refused since the last pass.
    pub(crate) async fn abandon_denied(&self) {
        // Without the secret: a successor may have stored its own.
        let confirm = |limit: Duration| timeout(limit, Box::pin(self.leases.confirm(None)));
        let is_denied = self.has_recent_denial() || matches!(confirm(CONFIRM_TIMEOUT).await, Ok(Ok(false)));
        if is_denied {
            self.abandon().await;
            // A usable lease can have the same secret as a denied one. Its grant withdraws the report.
            _ = confirm(STOP_WRITE_TIMEOUT).await;
        }
    }

    /// A service that the token may not write. Its instance may be registered, and hidden from the token.
    pub(crate) fn denied_service(&self) -> Option<InstanceKey> {
        self.refusals.denied().cloned()
    }

    pub(crate) fn has_recent_denial(&self) -> bool {
        Instant::now() < self.denials.reports.end || self.refusals.denied().is_some()
    }

    /// An agent has one secret, and a wrapper one for each lease number that it may have used.
    fn secrets(&self) -> Vec<LeaseSecret> {
        if self.role == Role::Agent {
            return vec![self.leases.secret(0)];
        }
        let last = self.leases.by_number().keys().next_back().copied();
        let highest = self.homes.values().copied().chain(last).fold(1, usize::max);
        (0..=highest).map(|number| self.leases.secret(number)).collect()
    }
}
