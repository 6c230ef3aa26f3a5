//! Reports that the token is denied. The cluster cannot tell the resulting lapse from a partition, so a guard would
//! keep the instances with their last results.

use std::time::Duration;

use quorate_client::{Error, LeaseSecret};
use quorate_model::InstanceKey;
use tokio::time::{Instant, timeout};

use super::{PASS_INTERVAL, Refusal, Registrar, Role, is_refusal};
use crate::wrapper::STOP_WRITE_TIMEOUT;

/// Reports continue for this many TTLs after a denial: a definition may be deleted before its lease lapses.
const REPORTED_TTLS: u32 = 3;

/// The longest delay of a stop by the test of the token. A restart has to end before the leases lapse.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

impl Registrar {
    /// Reports a recent denial for all leases that this process or a predecessor may have abandoned. A later pass
    /// repeats it, so errors are ignored.
    pub(super) async fn report_denial(&mut self, is_pass_denied: bool) {
        let now = Instant::now();
        if is_pass_denied || self.refusals.values().any(Refusal::is_denial) {
            self.denial_reports.end = now + self.verify_interval * REPORTED_TTLS;
        }
        if !self.denial_reports.contains(&now) {
            return;
        }
        self.denial_reports.start = now + PASS_INTERVAL;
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
        self.refusals
            .iter()
            .find(|(_, it)| it.is_denial())
            .map(|(key, _)| key.clone())
    }

    pub(crate) fn has_recent_denial(&self) -> bool {
        Instant::now() < self.denial_reports.end || self.refusals.values().any(Refusal::is_denial)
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
