//! Renews leases as fast as the servers respond. Each caller renews all of its leases at once, with one message or with a
//! message for each.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use quorate_model::LeaseTtl;
use tokio::sync::mpsc;

use super::{Caller, GrantOptions, LeaseTarget, LoadTarget, RenewalStream, grant_all, revoke_all};
use crate::{Error, LoadPlan, Workload, workload::LEASES_PER_CALLER};

/// TTL of the leases: long enough that none lapses before the callers start to renew them.
const TTL: Duration = Duration::from_secs(600);

/// A cluster in which leases are renewed.
pub struct RenewalTarget<T> {
    target: Arc<T>,
    plan: LoadPlan,
    leases: OnceLock<Vec<u64>>,
}

/// Renews the leases of one caller.
pub struct RenewalCaller {
    stream: RenewalStream,
    leases: Vec<u64>,
    /// Leases in each message.
    leases_per_message: usize,
}

// === impl RenewalTarget ===

impl<T: LeaseTarget> RenewalTarget<T> {
    /// Creates a target that grants the leases of all callers of the plan in `target`.
    pub fn new(target: T, plan: &LoadPlan) -> Self {
        Self {
            target: Arc::new(target),
            plan: plan.clone(),
            leases: OnceLock::new(),
        }
    }

    fn leases_per_caller(&self) -> usize {
        if self.plan.workload == Workload::RenewOne {
            1
        } else {
            LEASES_PER_CALLER
        }
    }

    fn leases(&self) -> &[u64] {
        self.leases.get().map_or(&[], Vec::as_slice)
    }
}

impl<T: LeaseTarget> LoadTarget for RenewalTarget<T> {
    type Caller = RenewalCaller;

    async fn version(&self) -> Result<String, Error> {
        self.target.version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        let options = GrantOptions {
            leases: self.plan.callers * self.leases_per_caller(),
            ttl: LeaseTtl::try_from(TTL).expect("it is less than a day"),
            register: false,
        };
        // The callers renew the leases, so that these queues have no receiver.
        let queues: Vec<_> = (0..self.target.server_count())
            .map(|_| mpsc::unbounded_channel().0)
            .collect();
        let granted = grant_all(&self.target, options, &queues).await;
        // The target is prepared only once.
        let _first = self.leases.set(granted.map_err(Error::Target)?);
        Ok(())
    }

    fn caller(&self, number: usize) -> Result<RenewalCaller, Error> {
        let mut shares = self.leases().chunks(self.leases_per_caller());
        Ok(RenewalCaller {
            stream: self.target.renew(number % self.target.server_count()),
            leases: shares.nth(number).unwrap_or_default().to_vec(),
            leases_per_message: if self.plan.workload == Workload::RenewEach {
                1
            } else {
                LEASES_PER_CALLER
            },
        })
    }

    async fn clean_up(&self) {
        revoke_all(&self.target, self.leases()).await;
    }
}

// === impl RenewalCaller ===

impl Caller for RenewalCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let ended = || "the server closed the stream of renewals".to_owned();
        for leases in self.leases.chunks(self.leases_per_message) {
            let sent = self.stream.frames.send((number, leases.to_vec()));
            sent.map_err(|_| ended())?;
        }
        let mut received = 0;
        let mut lapsed = 0;
        while received < self.leases.len() as u64 {
            let result = self.stream.results.recv().await.ok_or_else(ended)?;
            // Ignore late results of an earlier frame that was never completed.
            if result.frame == number {
                received += result.renewed + result.lapsed;
                lapsed += result.lapsed;
            }
        }
        if lapsed > 0 {
            return Err(format!("{lapsed} leases have lapsed"));
        }
        Ok(())
    }
}
