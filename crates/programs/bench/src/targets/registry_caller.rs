//! Translates workloads into operations of a registry, in the same way for all products.

use std::ops::Range;

use super::Caller;
use crate::{LoadPlan, Workload, workload::BATCH_LEN};

/// Instances that all callers together register in advance for each second of deregistrations: enough for most products
/// to need no further ones during the measurement.
const PREPARED_PER_SECOND: u64 = 10_000;

/// Most instances that one caller registers in advance.
const PREPARED_MAX: u64 = 1_000;

/// First number of the instances that callers register repeatedly. The numbers of other instances never reach it.
const REUSED_START: u64 = 1 << 40;

/// Percentage of the calls of [`Workload::Mixed`] that register a new instance.
const MIXED_REGISTER_PERCENT: u64 = 1;

/// Percentage of them that register the same instance again. All others resolve.
const MIXED_REREGISTER_PERCENT: u64 = 9;

/// Distributes the writes evenly over a hundred calls. It has no common divisor with 100.
const STRIDE: u64 = 37;

/// Consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The server answers from its own state.
    Stale,
    /// At most a second old.
    Bounded,
    /// Not older than the registration of the instances that are read.
    AtLeast,
    /// Includes all acknowledged writes.
    Linearizable,
}

/// The operations of a registry. Each instance has a unique number.
pub trait Registry: Send + 'static {
    /// Registers an instance with a lease.
    fn register(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Registers an instance with a lease again without a change. Each caller does this with a single instance.
    fn reregister(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Registers an instance without a lease.
    fn register_persistent(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Registers instances without a lease in one request.
    fn register_batch(&mut self, numbers: Range<u64>) -> impl Future<Output = Result<(), String>> + Send;

    /// Removes an existing instance.
    fn deregister(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Resolves all instances of the service that is read.
    fn resolve(&mut self, freshness: Freshness) -> impl Future<Output = Result<(), String>> + Send;

    /// Picks one of them.
    fn pick(&mut self) -> impl Future<Output = Result<(), String>> + Send;
}

/// Runs a workload against a registry.
pub struct RegistryCaller<R> {
    registry: R,
    workload: Workload,
    /// Number of the instance that it registers repeatedly.
    reused: u64,
    is_reused_registered: bool,
    /// Instances registered in advance, to be deregistered.
    prepared: Range<u64>,
    prepared_len: u64,
}

// === impl RegistryCaller ===

impl<R: Registry> RegistryCaller<R> {
    /// Creates the caller with this number.
    /// Creates the caller with this number.
    pub fn new(registry: R, plan: &LoadPlan, number: usize) -> Self {
        // One more second for the warm-up.
        let total_len = PREPARED_PER_SECOND * (plan.time.as_secs() + 1);
        Self {
            registry,
            workload: plan.workload,
            reused: REUSED_START + number as u64,
            is_reused_registered: false,
            prepared: 0..0,
            prepared_len: (total_len / plan.callers.max(1) as u64).clamp(1, PREPARED_MAX),
        }
    }

    async fn call_mixed(&mut self, number: u64) -> Result<(), String> {
        let place = number.wrapping_mul(STRIDE) % 100;
        if place < MIXED_REGISTER_PERCENT {
            self.registry.register(number).await
        } else if place < MIXED_REGISTER_PERCENT + MIXED_REREGISTER_PERCENT {
            self.registry.reregister(self.reused).await
        } else {
            self.registry.resolve(Freshness::Stale).await
        }
    }

    async fn prepare_deregistrations(&mut self, number: u64) -> Result<(), String> {
        let first = number * PREPARED_MAX;
        let prepared = first..first + self.prepared_len;
        let mut next = prepared.start;
        while next < prepared.end {
            let end = prepared.end.min(next + BATCH_LEN);
            self.registry.register_batch(next..end).await?;
            next = end;
        }
        self.prepared = prepared;
        Ok(())
    }
}

impl<R: Registry> Caller for RegistryCaller<R> {
    async fn prepare_call(&mut self, number: u64) -> Result<(), String> {
        let needs_reused = matches!(self.workload, Workload::Reregister | Workload::Mixed);
        if needs_reused && !self.is_reused_registered {
            self.registry.reregister(self.reused).await?;
            self.is_reused_registered = true;
        }
        if self.workload == Workload::Deregister && self.prepared.is_empty() {
            self.prepare_deregistrations(number).await?;
        }
        Ok(())
    }

    async fn call(&mut self, number: u64) -> Result<(), String> {
        match self.workload {
            Workload::Register => self.registry.register(number).await,
            Workload::RegisterPersistent => self.registry.register_persistent(number).await,
            Workload::RegisterBatch => {
                let numbers = number * BATCH_LEN..(number + 1) * BATCH_LEN;
                self.registry.register_batch(numbers).await
            }
            Workload::Reregister => self.registry.reregister(self.reused).await,
            Workload::Deregister => {
                let next = self.prepared.next().ok_or("no instance is left to deregister")?;
                self.registry.deregister(next).await
            }
            Workload::Resolve => self.registry.resolve(Freshness::Stale).await,
            Workload::ResolveBounded => self.registry.resolve(Freshness::Bounded).await,
            Workload::ResolveAtLeast => self.registry.resolve(Freshness::AtLeast).await,
            Workload::ResolveLinearizable => self.registry.resolve(Freshness::Linearizable).await,
            Workload::Pick => self.registry.pick().await,
            Workload::Mixed => self.call_mixed(number).await,
            Workload::Renew | Workload::RenewEach | Workload::RenewOne => unreachable!("renewals use `RenewalTarget`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        time::Duration,
    };

    use super::*;

    /// Counts operations, and fails if a deregistered instance does not exist.
    #[derive(Default)]
    struct Counting {
        counts: BTreeMap<&'static str, u64>,
        registered: BTreeSet<u64>,
    }

    impl Counting {
        fn count(&mut self, operation: &'static str) {
            *self.counts.entry(operation).or_default() += 1;
        }
    }

    impl Registry for Counting {
        async fn register(&mut self, _number: u64) -> Result<(), String> {
            self.count("register");
            Ok(())
        }

        async fn reregister(&mut self, number: u64) -> Result<(), String> {
            assert_eq!(number, REUSED_START + 3);
            self.count("register again");
            Ok(())
        }

        async fn register_persistent(&mut self, _number: u64) -> Result<(), String> {
            self.count("register persistent");
            Ok(())
        }

        async fn register_batch(&mut self, numbers: Range<u64>) -> Result<(), String> {
            assert!(numbers.end - numbers.start <= BATCH_LEN);
            self.registered.extend(numbers);
            self.count("register batch");
            Ok(())
        }

        async fn deregister(&mut self, number: u64) -> Result<(), String> {
            assert!(self.registered.remove(&number), "{number} is not registered");
            self.count("deregister");
            Ok(())
        }

        async fn resolve(&mut self, _freshness: Freshness) -> Result<(), String> {
            self.count("resolve");
            Ok(())
        }

        async fn pick(&mut self) -> Result<(), String> {
            self.count("pick");
            Ok(())
        }
    }

    async fn counts(workload: Workload, callers: usize, calls: u64) -> BTreeMap<&'static str, u64> {
        let plan = LoadPlan {
            endpoints: Vec::new(),
            workload,
            callers,
            connections: None,
            rate: None,
            instances: 10,
            time: Duration::from_secs(1),
            pids: Vec::new(),
        };
        let mut caller = RegistryCaller::new(Counting::default(), &plan, 3);
        for number in 0..calls {
            caller.prepare_call(number).await.unwrap();
            caller.call(number).await.unwrap();
        }
        caller.registry.counts
    }

    #[tokio::test]
    async fn mixed_workload_has_the_documented_shares() {
        let counts = counts(Workload::Mixed, 64, 1_000).await;
        // One registration more, which prepares the first call.
        let expected = [("register", 10), ("register again", 91), ("resolve", 900)];
        assert_eq!(counts, BTreeMap::from(expected));
    }

    #[tokio::test]
    async fn deregistered_instances_are_registered_in_batches_before() {
        let few = counts(Workload::Deregister, 4, 1_500).await;
        assert_eq!(few, BTreeMap::from([("deregister", 1_500), ("register batch", 20)]));
        let many = counts(Workload::Deregister, 10_000, 5).await;
        assert_eq!(many, BTreeMap::from([("deregister", 5), ("register batch", 3)]));
    }
}
