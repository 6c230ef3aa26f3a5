//! Makes the instances in the cluster equal to the services of this process, and keeps them so.
//!
//! Each pass compares the services and the results of their checks with the records of earlier writes, and writes the
//! differences. A failed write changes no record, so the next pass repeats it.

mod adoption;
mod denial;
mod earlier_owners;
mod former_leases;
mod leases;
mod outdated;
mod revival;
mod unread;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    mem,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use quorate_client::{Client, Error, LeaseOptions, Lifetime, Reason, RegisterOptions, Write, Written};
use quorate_model::{
    Address, Availability, CheckName, CheckOutput, Consistency, Generation, Health, InstanceKey, LeaseId, Liveness,
    Owner, Propagate, ResolvedInstance, Verdict, limits,
};
use quorate_prober::ProbeClient;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

pub(crate) use self::{earlier_owners::EarlierOwner, leases::Seeds};
use self::{earlier_owners::ObservedLease, leases::Leases, unread::Unread};
use crate::{
    Host, Log,
    monitor::Monitors,
    service::{Catalog, CheckKind, CheckResult, HostCheck, Service},
};

/// The interval between passes without a change, in which failed writes are repeated.
const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between passes. Results that change within it share a request.
const PASS_PAUSE: Duration = Duration::from_millis(50);

/// The longest time until a refused write is repeated. It doubles from [`PASS_INTERVAL`] on.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(16);

/// The user of a registrar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Never changes the availability.
    Agent,
    /// Enables its instance, which a predecessor may have drained.
    Wrapper,
}

/// Registers services, runs their checks, and reports the results.
#[derive(Debug)]
pub(crate) struct Registrar {
    client: Client,
    role: Role,
    log: Log,
    address: Address,
    leases: Arc<Leases>,
    renewals: JoinSet<()>,
    earlier_owners: Vec<EarlierOwner>,
    observed: BTreeMap<LeaseId, ObservedLease>,
    /// The owner of the replaced leases.
    former_owner: Option<Owner>,
    monitors: Monitors,
    changed: Arc<Notify>,
    /// The services of the valid definitions.
    defined: Arc<Catalog>,
    unread: BTreeMap<InstanceKey, Unread>,
    /// The services that have been compared with the cluster since they were defined.
    inspected: BTreeSet<InstanceKey>,
    /// The services to register: `defined` combined with `unread`.
    catalog: Arc<Catalog>,
    /// The number of the last lease of each instance. After an expiry, only the same incarnation gets a drain back.
    homes: BTreeMap<InstanceKey, usize>,
    /// Whether a write was denied since the leases were last confirmed.
    must_confirm: bool,
    /// The time from the next report of a denial to the last one.
    denial_reports: Range<Instant>,
    /// When an agent next repeats its grants.
    confirm_at: Instant,
    records: BTreeMap<InstanceKey, Record>,
    refusals: BTreeMap<InstanceKey, Refusal>,
    /// The interval between comparisons of the records with the cluster.
    verify_interval: Duration,
    verify_at: Instant,
    /// False after the cluster has refused initial results, below feature level 3.
    sends_initial_results: bool,
    /// Whether a wrapper has registered and enabled its instance once.
    has_enabled: bool,
    /// Whether the instance of a wrapper existed before its first registration, once that is known.
    had_predecessor: Option<bool>,
}

/// An instance that is on a lease of this process, or may be.
#[derive(Debug)]
struct Record {
    lease: LeaseId,
    origin: Origin,
    /// The last acknowledged registration of this process.
    registered: Option<(Arc<Service>, Generation)>,
    reported: BTreeMap<CheckName, CheckResult>,
}

/// How a record came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This process has sent a registration.
    Sent,
    /// The instance was found on a lease. It gets results even before it is registered again.
    Adopted,
    /// The same, and it has been compared with the definitions.
    Inspected,
}

/// A write that the cluster has refused.
#[derive(Debug)]
struct Refusal {
    reason: Option<Reason>,
    message: String,
    delay: Duration,
    at: Instant,
}

/// Whether an error concerns one instance, and not the connection or the leases.
fn is_refusal(error: &Error) -> bool {
    let is_permanent = matches!(
        error,
        Error::Refused { .. } | Error::AccessDenied { .. } | Error::InvalidArgument { .. }
    );
    is_permanent && !matches!(error.reason(), Some(Reason::LeaseNotFound | Reason::LeaseLapsed))
}

/// The interval between repeated grants. Each is a log entry at a member of 0.3.0, so they are rarer than renewals.
fn confirm_interval(ttl: Duration) -> Duration {
    ttl * 4
}

/// The last result of a check of an instance. After a lapse, only a failure still counts.
fn last_verdict(instance: &ResolvedInstance, name: &CheckName) -> Option<Verdict> {
    let (_, state) = instance.instance.checks().find(|(check, _)| check.name == *name)?;
    let verdicts = [Verdict::Passing, Verdict::Warning, Verdict::Critical];
    let verdict = verdicts.into_iter().find(|it| Health::from(*it) == state.health)?;
    (instance.liveness() == Liveness::Live || verdict == Verdict::Critical).then_some(verdict)
}

fn start_renewals(client: &Client, leases: &Arc<Leases>) -> JoinSet<()> {
    let mut renewals = JoinSet::new();
    renewals.spawn(client.clone().balance_without_end());
    renewals.spawn(Arc::clone(leases).renew_without_end());
    renewals
}

// === impl Registrar ===

impl Registrar {
    /// Registrars with the same lease options and machine id continue the leases of each other.
    pub(crate) fn new(
        host: &Host,
        role: Role,
        address: Address,
        (options, mut seeds): (LeaseOptions, Seeds),
        prober: ProbeClient,
    ) -> Self {
        let client = host.client.with_consistency(Consistency::Linearizable);
        let changed = Arc::new(Notify::new());
        let verify_interval = Duration::from(options.ttl);
        let earlier_owners = mem::take(&mut seeds.earlier);
        let leases = Arc::new(Leases::new(client.clone(), options, seeds, Arc::clone(&changed)));
        let renewals = start_renewals(&client, &leases);
        Self {
            client,
            role,
            log: host.log,
            address,
            leases,
            renewals,
            earlier_owners,
            observed: BTreeMap::new(),
            former_owner: None,
            monitors: Monitors::new(prober, Arc::clone(&changed)),
            changed,
            defined: Arc::default(),
            unread: BTreeMap::new(),
            inspected: BTreeSet::new(),
            catalog: Arc::default(),
            homes: BTreeMap::new(),
            must_confirm: false,
            denial_reports: Instant::now()..Instant::now(),
            confirm_at: Instant::now() + confirm_interval(verify_interval),
            records: BTreeMap::new(),
            refusals: BTreeMap::new(),
            verify_interval,
            verify_at: Instant::now() + verify_interval,
            sends_initial_results: true,
            has_enabled: false,
            had_predecessor: None,
        }
    }

    /// Follows the catalog, and never returns. After a cancellation, the leases are still renewed.
    pub(crate) async fn run(&mut self, mut catalogs: watch::Receiver<Arc<Catalog>>) {
        let mut reported: Option<Option<Reason>> = None;
        loop {
            let catalog = Arc::clone(&catalogs.borrow_and_update());
            if !Arc::ptr_eq(&catalog, &self.defined) {
                self.defined = catalog;
                self.update_catalog();
                self.homes.retain(|key, _| self.catalog.services.contains_key(key));
                self.inspected.retain(|key| self.catalog.services.contains_key(key));
                self.refusals.clear();
            }
            let passed = Box::pin(self.pass()).await;
            if matches!(passed, Ok(()) | Err(Error::AccessDenied { .. })) {
                Box::pin(self.report_denial(passed.is_err())).await;
            }
            if passed.as_ref().err().is_none_or(is_refusal) {
                _ = Box::pin(self.abandon_earlier_owners()).await;
            }
            match passed {
                Ok(()) if reported.take().is_some() => (self.log)("the cluster accepts requests again"),
                Ok(()) => {}
                Err(error) => {
                    if reported.replace(error.reason()) != Some(error.reason()) {
                        (self.log)(&format!("cannot update the registry, retrying: {error}"));
                    }
                    if error.reason() == Some(Reason::LeaseNotFound) {
                        self.leases.set_lost(true);
                    }
                    sleep(PASS_INTERVAL).await;
                    continue;
                }
            }
            sleep(PASS_PAUSE).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = async { if catalogs.changed().await.is_err() { pending::<()>().await } } => {}
                () = sleep(PASS_INTERVAL) => {}
            }
        }
    }

    /// Suspends the renewals until the next run, which registers all instances at this address.
    pub(crate) fn move_to(&mut self, address: Address) {
        self.address = address;
        self.leases.set_lost(true);
    }

    /// The generation of an instance, if it is on a lease of this process.
    pub(crate) async fn generation(&self, key: &InstanceKey) -> Result<Option<Generation>, Error> {
        match self.records.get(key).map(|record| &record.registered) {
            None => Ok(None),
            Some(Some((_, generation))) => Ok(Some(*generation)),
            Some(None) => Ok(self.own_instance(key).await?.map(|instance| instance.generation())),
        }
    }

    /// Revokes the leases, which deregisters their instances.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        let mut result = Ok(());
        for id in self.leases.ids() {
            result = result.and(self.client.revoke_lease(id).await.map(drop));
        }
        result
    }

    /// Like `close`, and also for the leases of a predecessor that are not adopted yet. Returns an instance that stays
    /// because it has not been taken over.
    pub(crate) async fn close_all(&mut self) -> Result<Option<InstanceKey>, Error> {
        if self.leases.is_lost() {
            self.adopt().await?;
        }
        self.close().await?;
        for key in self.catalog.services.keys() {
            if !self.records.get(key).is_some_and(Record::is_held)
                && let Some(instance) = self.instance(key).await?
                && instance.liveness() == Liveness::Live
                && self.is_related(&instance)
            {
                return Ok(Some(key.clone()));
            }
        }
        Box::pin(self.abandon_earlier_owners()).await?;
        self.instance_of_earlier_owner().await
    }

    /// Waits until all members and watchers have applied `close`. Returns whether they have.
    pub(crate) async fn propagate_close(&self, wait: Propagate) -> bool {
        let mut is_complete = true;
        for (key, record) in &self.records {
            if let Some((_, generation)) = record.registered {
                let client = self.client.with_namespace(key.namespace.clone()).with_propagation(wait);
                let response = client.deregister(&key.service, &key.id, Some(generation)).await;
                is_complete &= response.is_ok_and(|it| it.value.propagation.is_some_and(|it| it.is_complete()));
            }
        }
        is_complete
    }

    async fn pass(&mut self) -> Result<(), Error> {
        if self.must_confirm {
            self.leases.confirm(self.leases.shared_secret()).await?;
            self.must_confirm = false;
        }
        if !self.leases.is_lost() && Instant::now() >= self.verify_at {
            self.verify().await?;
            self.verify_at = Instant::now() + self.verify_interval;
        }
        if self.role == Role::Agent && !self.leases.is_lost() && Instant::now() >= self.confirm_at {
            self.confirm_at = Instant::now() + confirm_interval(self.verify_interval);
            // Stores the hash after the feature level was raised. A failure must not hold back results.
            _ = Box::pin(self.leases.confirm(self.leases.shared_secret())).await;
        }
        if self.leases.is_lost() {
            self.adopt().await?;
        }
        self.inspect().await?;
        // A registration that is refused in each attempt must not delay the results without end.
        let delayed: BTreeSet<_> = self
            .refusals
            .keys()
            .filter(|key| self.is_delayed(key))
            .cloned()
            .collect();
        let registered = self.register().await;
        let withdrawn = Box::pin(self.withdraw_outdated(&delayed)).await;
        self.report(&delayed).await.and(registered).and(withdrawn)?;
        self.enable().await?;
        self.deregister().await
    }

    /// Registers new and changed services, each as soon as all its checks have a result.
    async fn register(&mut self) -> Result<(), Error> {
        let (catalog, mut writes) = (Arc::clone(&self.catalog), Vec::new());
        let mut resumed = BTreeSet::<InstanceKey>::new();
        let mut large = BTreeSet::<InstanceKey>::new();
        for (key, service) in &catalog.services {
            let registered = self.records.get(key).and_then(|record| record.registered.as_ref());
            if registered.is_some_and(|(registered, _)| Arc::ptr_eq(registered, service) || registered == service)
                || self.is_delayed(key)
                || (!service.is_incomplete() && service.active_checks().any(|it| self.monitors.result(it).is_none()))
                || self.has_successor(key).await?
            {
                continue;
            }
            if self.role == Role::Wrapper && self.had_predecessor.is_none() {
                self.had_predecessor = Some(self.instance(key).await?.is_some());
            }
            let predecessor = self.predecessor(key, service).await?;
            let takeover = self.takeover(predecessor.as_ref()).await;
            let spec = service.spec(&self.address, |check: &HostCheck| {
                if matches!(check.kind, CheckKind::Ttl(..)) {
                    return last_verdict(predecessor.as_ref()?, &check.name);
                }
                Some(self.monitors.result(check).filter(|_| self.sends_initial_results)?.0)
            });
            match spec {
                Ok(spec) => {
                    match Box::pin(self.resume(key, &spec, takeover)).await {
                        Ok(is_resumed) => resumed.extend(is_resumed.then(|| key.clone())),
                        Err(error) => {
                            self.note_error(key, error)?;
                            continue;
                        }
                    }
                    large.extend(spec.is_large().then(|| key.clone()));
                    let options = RegisterOptions {
                        spec,
                        takeover,
                        lifetime: Lifetime::Lease(self.lease_for(key).await?),
                    };
                    writes.push((
                        key.clone(),
                        Write::register(key.service.clone(), key.id.clone(), options),
                    ));
                }
                Err(problem) => self.refuse(key, None, problem.to_string()),
            }
        }
        let mut failure = Ok(());
        for (key, result) in self.write(writes).await {
            // A large service needs a higher feature level even without initial results.
            let blames_results = self.sends_initial_results && !large.contains(&key);
            match result {
                Ok(written) => self.note_registered(&key, &catalog.services[&key], written, resumed.contains(&key)),
                Err(error) if error.reason() == Some(Reason::UpgradePending) && blames_results => {
                    self.sends_initial_results = false;
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    fn note_registered(&mut self, key: &InstanceKey, service: &Arc<Service>, written: Written, is_resumed: bool) {
        let (Some(record), Some(generation)) = (self.records.get_mut(key), written.generation) else {
            return;
        };
        record.registered = Some((Arc::clone(service), generation));
        record.origin = Origin::Sent;
        record.reported.clear();
        self.refusals.remove(key);
        if written.changed || is_resumed {
            let mut endpoint = service.parts.endpoints.as_slice()[0].clone();
            if service.uses_host_address {
                endpoint.address = self.address.clone();
            }
            (self.log)(&format!("registered {key} at {endpoint}"));
        }
    }

    /// Whether a later wrapper has taken the id. It has the same owner, so the cluster would let the two take turns.
    async fn has_successor(&mut self, key: &InstanceKey) -> Result<bool, Error> {
        if !self.has_enabled || self.records.contains_key(key) {
            return Ok(false);
        }
        let instance = self.instance(key).await?;
        let last = self.homes.get(key).map(|number| self.leases.incarnation(*number));
        let is_taken = instance.is_some_and(|it| {
            it.liveness() == Liveness::Live
                && !self.is_own(&it)
                && (last.is_none() || it.spec().holder().incarnation != last)
        });
        if is_taken {
            self.refuse(key, None, "another process has registered this id".to_owned());
        }
        Ok(is_taken)
    }

    /// The lease of an instance. Creates its record, because a registration without a response may take effect.
    async fn lease_for(&mut self, key: &InstanceKey) -> Result<LeaseId, Error> {
        if let Some(record) = self.records.get(key) {
            return Ok(record.lease);
        }
        let ids = self.leases.by_number().clone();
        let count = |id: LeaseId| self.records.values().filter(|record| record.lease == id).count();
        let home = self.homes.get(key).and_then(|number| ids.get_key_value(number));
        let free = (home.into_iter().chain(&ids))
            .map(|(number, id)| (*number, *id))
            .find(|(_, id)| count(*id) < limits::INSTANCES_PER_LEASE_MAX);
        let (number, lease) = if let Some(free) = free {
            free
        } else {
            let next = ids.last_key_value().map_or(0, |(number, _)| number + 1);
            let (number, id) = Box::pin(self.leases.grant_from(next)).await?;
            self.leases.by_number().insert(number, id);
            // It may hold instances of an earlier process.
            self.verify_at = Instant::now();
            (number, id)
        };
        self.homes.insert(key.clone(), number);
        self.records.insert(key.clone(), Record::on(lease));
        Ok(lease)
    }

    /// Reports the results that have changed.
    async fn report(&mut self, delayed: &BTreeSet<InstanceKey>) -> Result<(), Error> {
        let (mut writes, mut results) = (Vec::new(), Vec::new());
        for (key, record) in self.records.iter().filter(|(key, _)| !delayed.contains(*key)) {
            let (service, generation) = match (&record.registered, self.catalog.services.get(key)) {
                (Some((service, generation)), _) => (service, Some(*generation)),
                (None, Some(service)) if record.origin != Origin::Sent => (service, None),
                (None, _) => continue,
            };
            for check in service.active_checks() {
                // The check may have been replaced by a definition that the cluster refuses.
                let refusal = self.refusals.get(key);
                let refused = || refusal.map(|it| (Verdict::Critical, CheckOutput::from_lossy(&it.message)));
                let result = self.monitors.result(check).or_else(refused);
                if let Some(result) = result.filter(|it| record.reported.get(&check.name) != Some(it)) {
                    let (service, id, name) = (key.service.clone(), key.id.clone(), check.name.clone());
                    results.push((name.clone(), result.clone()));
                    writes.push((key.clone(), Write::report_check(service, id, generation, name, result)));
                }
            }
        }
        let mut failure = Ok(());
        for ((key, written), (name, result)) in self.write(writes).await.into_iter().zip(results) {
            let Some(record) = self.records.get_mut(&key) else {
                continue;
            };
            // A write without a response may have replaced the earlier result.
            let earlier = record.reported.remove(&name).map_or(Verdict::Passing, |(it, _)| it);
            match written {
                Ok(_) => {
                    if earlier != result.0 {
                        let health = Health::from(result.0);
                        (self.log)(&format!("{key}: the check {name} is {health}: {}", result.1));
                    }
                    record.reported.insert(name, result);
                }
                // The earlier definition did not have this check.
                Err(error)
                    if record.origin != Origin::Sent
                        && is_refusal(&error)
                        && !matches!(error, Error::AccessDenied { .. }) =>
                {
                    record.reported.insert(name, result);
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    /// Enables the instance of a wrapper once, if a predecessor may have drained it. Other drains are those of an operator.
    async fn enable(&mut self) -> Result<(), Error> {
        if self.role == Role::Wrapper
            && !self.has_enabled
            && let Some((key, record)) = self.records.first_key_value()
            && let Some((_, generation)) = record.registered
        {
            if self.had_predecessor == Some(true) {
                let client = self.client.with_namespace(key.namespace.clone());
                let write = client.set_availability(&key.service, &key.id, Some(generation), Availability::Enabled);
                write.await?;
            }
            self.has_enabled = true;
        }
        Ok(())
    }

    /// Deregisters the instances without a definition.
    async fn deregister(&mut self) -> Result<(), Error> {
        let undefined: Vec<InstanceKey> = (self.records.keys())
            .filter(|key| !self.catalog.services.contains_key(*key) && !self.is_delayed(key))
            .cloned()
            .collect();
        let mut writes = Vec::new();
        for key in undefined {
            let generation = self.generation(&key).await?;
            if generation.is_some() {
                writes.push((key.clone(), Write::deregister(key.service, key.id, generation)));
            } else {
                self.records.remove(&key);
            }
        }
        let mut failure = Ok(());
        for (key, result) in self.write(writes).await {
            match result {
                Ok(_) => {
                    self.records.remove(&key);
                    (self.log)(&format!("deregistered {key}"));
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    /// Sends a batch for each namespace. Returns the results in the order of the writes.
    async fn write(&self, writes: Vec<(InstanceKey, Write)>) -> Vec<(InstanceKey, Result<Written, Error>)> {
        let mut results = Vec::new();
        for batch in writes.chunk_by(|(one, _), (other, _)| one.namespace == other.namespace) {
            let client = self.client.with_namespace(batch[0].0.namespace.clone());
            let written = client.write_batch(batch.iter().map(|(_, write)| write.clone()).collect());
            results.extend(written.await);
        }
        writes.into_iter().map(|(key, _)| key).zip(results).collect()
    }

    async fn instance(&self, key: &InstanceKey) -> Result<Option<ResolvedInstance>, Error> {
        let client = self.client.with_namespace(key.namespace.clone());
        match client.get_instance(&key.service, &key.id).await {
            Ok(response) => Ok(Some(response.value)),
            // A token that may not read the service has not registered it either.
            Err(error) if matches!(error.reason(), Some(Reason::NotFound | Reason::PermissionDenied)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn own_instance(&self, key: &InstanceKey) -> Result<Option<ResolvedInstance>, Error> {
        Ok(self.instance(key).await?.filter(|instance| self.is_own(instance)))
    }

    fn is_own(&self, instance: &ResolvedInstance) -> bool {
        instance.lease().is_some_and(|lease| self.leases.ids().contains(&lease))
    }

    /// Returns the error if it concerns all instances.
    fn note_error(&mut self, key: &InstanceKey, error: Error) -> Result<(), Error> {
        if matches!(error.reason(), Some(Reason::NotFound | Reason::StaleGeneration)) {
            self.records.remove(key);
        } else if is_refusal(&error) {
            let mut message = error.to_string();
            // The cluster advises a deregistration, which would end a drain.
            if let Some(owner) = self.undecided_owners().find(|it| message.contains(it.as_str())) {
                message = format!("the id belongs to {owner}, and is taken over when that agent misses a renewal");
            }
            self.refuse(key, error.reason(), message);
        } else {
            return Err(error);
        }
        Ok(())
    }

    fn refuse(&mut self, key: &InstanceKey, reason: Option<Reason>, message: String) {
        // The refusal by a quota contains the usage, which changes between attempts.
        let is_same_limit = |earlier: &Refusal| reason == Some(Reason::LimitExceeded) && earlier.reason == reason;
        let earlier = (self.refusals.get(key)).filter(|earlier| earlier.message == message || is_same_limit(earlier));
        if earlier.is_none() {
            (self.log)(&format!("cannot write {key}, retrying: {message}"));
        }
        let is_held = self.records.get(key).is_some_and(Record::is_held);
        self.must_confirm |= reason == Some(Reason::PermissionDenied) && (is_held || earlier.is_none());
        // An id has to be taken over between a missed renewal and the lapse.
        let delay_max = (self.verify_interval / 6).clamp(PASS_INTERVAL, REFUSAL_DELAY_MAX);
        let delay = earlier.map_or(PASS_INTERVAL, |earlier| delay_max.min(earlier.delay * 2));
        let at = Instant::now();
        self.refusals.insert(
            key.clone(),
            Refusal {
                reason,
                message,
                delay,
                at,
            },
        );
    }

    fn is_delayed(&self, key: &InstanceKey) -> bool {
        self.refusals.get(key).is_some_and(|it| it.at.elapsed() < it.delay)
    }
}

// === impl Refusal ===

impl Refusal {
    fn is_denial(&self) -> bool {
        matches!(self.reason, Some(Reason::PermissionDenied | Reason::Unauthenticated))
    }
}

// === impl Record ===

impl Record {
    fn on(lease: LeaseId) -> Self {
        Self {
            lease,
            origin: Origin::Sent,
            registered: None,
            reported: BTreeMap::new(),
        }
    }

    /// Whether the instance is known to be on the lease.
    fn is_held(&self) -> bool {
        self.registered.is_some() || self.origin != Origin::Sent
    }

    fn adopted(lease: LeaseId) -> Self {
        Self {
            origin: Origin::Adopted,
            ..Self::on(lease)
        }
    }
}
