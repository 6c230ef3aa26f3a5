//! Makes the instances in the cluster equal to the services of this process, and keeps them so.
//!
//! Each pass compares the services and the results of their checks with the records of earlier writes, and writes the
//! differences. A failed write changes no record, so the next pass repeats it.

mod adoption;
mod leases;

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use quorate_client::{Client, Error, LeaseOptions, Lifetime, Reason, RegisterOptions, Write, Written};
use quorate_model::{
    Address, Availability, CheckName, Consistency, Generation, Health, InstanceKey, LeaseId, Liveness,
    ResolvedInstance, Takeover, Verdict, limits,
};
use quorate_prober::ProbeClient;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

use self::leases::Leases;
use crate::{
    Host, Log,
    monitor::Monitors,
    service::{Catalog, CheckResult, Service, file_of},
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
    _renewals: JoinSet<()>,
    monitors: Monitors,
    changed: Arc<Notify>,
    catalog: Arc<Catalog>,
    records: BTreeMap<InstanceKey, Record>,
    refusals: BTreeMap<InstanceKey, Refusal>,
    /// The interval between comparisons of the records with the cluster.
    verify_interval: Duration,
    verify_at: Instant,
    /// False after the cluster has refused initial results, below feature level 3.
    sends_initial_results: bool,
    /// Whether a wrapper has registered and enabled its instance once.
    has_enabled: bool,
}

/// An instance that is on a lease of this process, or may be.
#[derive(Debug)]
struct Record {
    lease: LeaseId,
    origin: Origin,
    /// The last acknowledged registration of this process.
    registered: Option<(Arc<Service>, Generation)>,
    reported: BTreeMap<CheckName, CheckResult>,
    /// The file that defined it for an earlier process, once that is known.
    file: Option<String>,
}

/// How a record came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This process has sent a registration.
    Sent,
    /// The instance was found on a lease. It gets results even before it is registered again.
    Adopted,
    /// The same, and it is not registered again while a file cannot be read.
    AdoptedWithUnreadCheck,
}

/// A write that the cluster has refused.
#[derive(Debug)]
struct Refusal {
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

// === impl Registrar ===

impl Registrar {
    /// Registrars with the same lease options and `seed` continue the leases of each other.
    pub(crate) fn new(
        host: &Host,
        role: Role,
        address: Address,
        (options, seed): (LeaseOptions, String),
        prober: ProbeClient,
    ) -> Self {
        let client = host.client.with_consistency(Consistency::Linearizable);
        let changed = Arc::new(Notify::new());
        let verify_interval = Duration::from(options.ttl);
        let leases = Arc::new(Leases::new(client.clone(), options, seed, Arc::clone(&changed)));
        let mut renewals = JoinSet::new();
        renewals.spawn(Arc::clone(&leases).renew_without_end());
        Self {
            client,
            role,
            log: host.log,
            address,
            leases,
            _renewals: renewals,
            monitors: Monitors::new(prober, Arc::clone(&changed)),
            changed,
            catalog: Arc::default(),
            records: BTreeMap::new(),
            refusals: BTreeMap::new(),
            verify_interval,
            verify_at: Instant::now() + verify_interval,
            sends_initial_results: true,
            has_enabled: false,
        }
    }

    /// Follows the catalog, and never returns. After a cancellation, the leases are still renewed.
    pub(crate) async fn run(&mut self, mut catalogs: watch::Receiver<Arc<Catalog>>) {
        let mut reported: Option<Option<Reason>> = None;
        loop {
            let catalog = Arc::clone(&catalogs.borrow_and_update());
            if !Arc::ptr_eq(&catalog, &self.catalog) {
                self.monitors.follow(&catalog);
                self.refusals.clear();
                self.catalog = catalog;
            }
            match Box::pin(self.pass()).await {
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
        let ids = self.leases.ids().clone();
        for id in ids {
            self.client.revoke_lease(id).await?;
        }
        Ok(())
    }

    async fn pass(&mut self) -> Result<(), Error> {
        if self.leases.is_lost() {
            self.adopt().await?;
        } else if Instant::now() >= self.verify_at {
            self.verify().await?;
            self.verify_at = Instant::now() + self.verify_interval;
        }
        self.register().await?;
        self.report().await?;
        self.enable().await?;
        self.deregister().await
    }

    /// Registers new and changed services, each as soon as all its checks have a result.
    async fn register(&mut self) -> Result<(), Error> {
        let (catalog, mut writes) = (Arc::clone(&self.catalog), Vec::new());
        for (key, service) in &catalog.services {
            let registered = self.records.get(key).and_then(|record| record.registered.as_ref());
            if registered.is_some_and(|(registered, _)| Arc::ptr_eq(registered, service) || registered == service)
                || self.is_delayed(key)
                || service.active_checks().any(|it| self.monitors.result(it).is_none())
                || self.has_successor(key).await?
                || self.lacks_unread_check(key, service).await?
            {
                continue;
            }
            let initial = |check: &_| self.monitors.result(check).filter(|_| self.sends_initial_results);
            match service.spec(&self.address, |check| Some(initial(check)?.0)) {
                Ok(spec) => {
                    let options = RegisterOptions {
                        spec,
                        takeover: Takeover::Forbidden,
                        lifetime: Lifetime::Lease(self.lease_for(key).await?),
                    };
                    writes.push((
                        key.clone(),
                        Write::register(key.service.clone(), key.id.clone(), options),
                    ));
                }
                Err(problem) => self.refuse(key, problem.to_string()),
            }
        }
        let mut failure = Ok(());
        for (key, result) in self.write(writes).await {
            match result {
                Ok(written) => self.note_registered(&key, &catalog.services[&key], written),
                Err(error) if error.reason() == Some(Reason::UpgradePending) && self.sends_initial_results => {
                    self.sends_initial_results = false;
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    fn note_registered(&mut self, key: &InstanceKey, service: &Arc<Service>, written: Written) {
        let (Some(record), Some(generation)) = (self.records.get_mut(key), written.generation) else {
            return;
        };
        record.registered = Some((Arc::clone(service), generation));
        record.origin = Origin::Sent;
        record.file = None;
        record.reported.clear();
        self.refusals.remove(key);
        if written.changed {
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
        let is_taken = instance.is_some_and(|it| it.liveness() == Liveness::Live && !self.is_own(&it));
        if is_taken {
            self.refuse(key, "another process has registered this id".to_owned());
        }
        Ok(is_taken)
    }

    /// The lease of an instance. Creates its record, because a registration without a response may take effect.
    async fn lease_for(&mut self, key: &InstanceKey) -> Result<LeaseId, Error> {
        if let Some(record) = self.records.get(key) {
            return Ok(record.lease);
        }
        let ids = self.leases.ids().clone();
        let count = |id: &LeaseId| self.records.values().filter(|record| record.lease == *id).count();
        let lease = if let Some(id) = ids.iter().find(|id| count(id) < limits::INSTANCES_PER_LEASE_MAX) {
            *id
        } else {
            let id = self.leases.grant(ids.len()).await?;
            self.leases.ids().push(id);
            // It may hold instances of an earlier process.
            self.verify_at = Instant::now();
            id
        };
        self.records.insert(key.clone(), Record::on(lease));
        Ok(lease)
    }

    /// Reports the results that have changed.
    async fn report(&mut self) -> Result<(), Error> {
        let (mut writes, mut results) = (Vec::new(), Vec::new());
        for (key, record) in self.records.iter().filter(|(key, _)| !self.is_delayed(key)) {
            let (service, generation) = match (&record.registered, self.catalog.services.get(key)) {
                (Some((service, generation)), _) => (service, Some(*generation)),
                (None, Some(service)) if record.origin != Origin::Sent => (service, None),
                (None, _) => continue,
            };
            for check in service.active_checks() {
                let result = self.monitors.result(check);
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
                Err(error) if record.origin != Origin::Sent && is_refusal(&error) => {
                    record.reported.insert(name, result);
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    /// Enables the instance of a wrapper once. Later drains are those of an operator.
    async fn enable(&mut self) -> Result<(), Error> {
        if self.role == Role::Wrapper
            && !self.has_enabled
            && let Some((key, record)) = self.records.first_key_value()
            && let Some((_, generation)) = record.registered
        {
            let client = self.client.with_namespace(key.namespace.clone());
            let write = client.set_availability(&key.service, &key.id, Some(generation), Availability::Enabled);
            write.await?;
            self.has_enabled = true;
        }
        Ok(())
    }

    /// Deregisters the instances without a definition, unless their file cannot be read.
    async fn deregister(&mut self) -> Result<(), Error> {
        let catalog = Arc::clone(&self.catalog);
        let is_kept = |record: &Record| record.file.as_ref().is_some_and(|it| catalog.unread_files.contains(it));
        let undefined: Vec<InstanceKey> = (self.records.iter())
            .filter(|(key, record)| !catalog.services.contains_key(key) && !is_kept(record) && !self.is_delayed(key))
            .map(|(key, _)| key.clone())
            .collect();
        let mut writes = Vec::new();
        for key in undefined {
            let mut generation = self.records[&key].registered.as_ref().map(|(_, it)| *it);
            if generation.is_none()
                && let Some(instance) = self.own_instance(&key).await?
                && let Some(record) = self.records.get_mut(&key)
            {
                record.file = file_of(instance.spec());
                if is_kept(record) {
                    (self.log)(&format!(
                        "{key} stays registered without checks until its file is valid"
                    ));
                    continue;
                }
                generation = Some(instance.generation());
            }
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
            self.refuse(key, error.to_string());
        } else {
            return Err(error);
        }
        Ok(())
    }

    fn refuse(&mut self, key: &InstanceKey, message: String) {
        let earlier = self.refusals.get(key).filter(|earlier| earlier.message == message);
        if earlier.is_none() {
            (self.log)(&format!("cannot write {key}, retrying: {message}"));
        }
        let delay = earlier.map_or(PASS_INTERVAL, |earlier| REFUSAL_DELAY_MAX.min(earlier.delay * 2));
        let at = Instant::now();
        self.refusals.insert(key.clone(), Refusal { message, delay, at });
    }

    fn is_delayed(&self, key: &InstanceKey) -> bool {
        self.refusals.get(key).is_some_and(|it| it.at.elapsed() < it.delay)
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
            file: None,
        }
    }

    fn adopted(lease: LeaseId) -> Self {
        Self {
            origin: Origin::Adopted,
            ..Self::on(lease)
        }
    }
}
