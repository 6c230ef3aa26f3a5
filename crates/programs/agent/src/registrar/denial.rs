//! Reports that the token is denied. The cluster cannot tell the resulting lapse from a partition, so a guard would
//! keep the instances with their last results.

use quorate_client::Error;
use quorate_model::limits;
use tokio::time::Instant;

use super::{PASS_INTERVAL, Refusal, Registrar};

/// Reports continue for this many TTLs after a denial: a definition may be deleted before its lease lapses.
const REPORTED_TTLS: u32 = 3;

impl Registrar {
    /// Reports a recent denial for all leases that this process or a predecessor may have abandoned. A later pass
    /// repeats it, so errors are ignored, such as those of an older cluster.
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
            let renewed = self.client.renew(self.leases.ids()).await;
            if !matches!(renewed, Ok(_) | Err(Error::AccessDenied { .. })) {
                return;
            }
        }
        let needed = self.catalog.services.len() / limits::INSTANCES_PER_LEASE_MAX + 1;
        let highest = self.homes.values().copied().fold(needed, usize::max);
        for number in 0..=highest {
            if self.client.report_denial(self.leases.secret(number)).await.is_err() {
                return;
            }
        }
    }
}
