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
mod refusals;
mod registration;
mod requests;
mod revival;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    mem,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream};
use quorate_client::{Client, Error, LeaseOptions, Reason, Write};
use quorate_model::{
    Address, Availability, CheckName, CheckOutput, Consistency, Generation, Health, InstanceKey, LeaseId, Liveness,
    Propagate, ResolvedInstance, Verdict,
};
use quorate_prober::ProbeClient;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

use self::{
    adoption::Purpose,
    denial::Denials,
    earlier_owners::Owners,
    leases::Leases,
    refusals::{Refusals, is_limit, is_refusal},
};
pub(crate) use self::{earlier_owners::EarlierOwner, leases::Seeds, requests::READS_MAX};
use crate::{
    Host,
    monitor::Monitors,
    service::{Catalog, CheckResult, Service},
};

/// The interval between passes without a change, in which failed writes are repeated.
const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between passes. Results that change within it share a request.
const PASS_PAUSE: Duration = Duration::from_millis(50);

type Catalogs = watch::Receiver<Arc<Catalog>>;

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
    host: Host,
    address: Address,
    leases: Arc<Leases>,
    renewals: JoinSet<()>,
    owners: Owners,
    monitors: Monitors,
    changed: Arc<Notify>,
    /// The services to register.
    catalog: Arc<Catalog>,
    /// The number of the last lease of each instance. After an expiry, only the same incarnation gets a drain back.
    homes: BTreeMap<InstanceKey, usize>,
    denials: Denials,
    /// When the instances whose changed definitions still lack results are examined.
    results_due_at: Option<Instant>,
    records: BTreeMap<InstanceKey, Record>,
    refusals: Refusals,
    /// When the records are next compared with the cluster: once in each TTL.
    verify_at: Instant,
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
    /// Whether a revived instance has to stay critical until it is registered again.
    is_outdated: bool,
}

/// How a record came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This process has sent a registration.
    Sent,
    /// The instance was found on a lease. It gets results even before it is registered again.
    Adopted,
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
        let ttl = Duration::from(options.ttl);
        let owners = Owners::new(mem::take(&mut seeds.earlier));
        let leases = Arc::new(Leases::new(client.clone(), options, seeds, Arc::clone(&changed)));
        leases.require(host.detected(&address));
        let renewals = start_renewals(&client, &leases);
        Self {
            client,
            role,
            host: host.clone(),
            address,
            leases,
            renewals,
            owners,
            monitors: Monitors::new(prober, Arc::clone(&changed)),
            changed,
            catalog: Arc::default(),
            homes: BTreeMap::new(),
            denials: Denials::new(ttl),
            results_due_at: None,
            records: BTreeMap::new(),
            refusals: Refusals::default(),
            verify_at: Instant::now() + ttl,
            has_enabled: false,
            had_predecessor: None,
        }
    }

    /// Follows the catalog, and never returns. After a cancellation, the leases are still renewed.
    pub(crate) async fn run(&mut self, mut catalogs: Catalogs) {
        let mut reported: Option<Option<Reason>> = None;
        loop {
            catalogs.mark_unchanged();
            self.follow(&catalogs);
            let passed = Box::pin(self.pass(&catalogs)).await;
            if matches!(passed, Ok(()) | Err(Error::AccessDenied { .. })) {
                Box::pin(self.report_denial(passed.is_err())).await;
            }
            if passed.as_ref().err().is_none_or(is_refusal) {
                _ = Box::pin(self.abandon_earlier_owners()).await;
            }
            match passed {
                Ok(()) if reported.take().is_some() => (self.host.log)("the cluster accepts requests again"),
                Ok(()) => {}
                Err(error) => {
                    if reported.replace(error.reason()) != Some(error.reason()) {
                        (self.host.log)(&format!("cannot update the registry, retrying: {error}"));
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
        self.suspend_renewals();
        self.leases.require(self.host.detected(&address));
        self.address = address;
    }

    /// Lets the instances lapse, unless a further run follows.
    pub(crate) fn suspend_renewals(&self) {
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
        let revocations: Vec<_> = self
            .leases
            .ids()
            .into_iter()
            .map(|id| self.client.revoke_lease(id))
            .collect();
        join_all(revocations).await.into_iter().try_for_each(|it| it.map(drop))
    }

    /// Like `close`, and also for the leases of a predecessor that are not adopted yet. Returns an instance that stays
    /// because it has not been taken over.
    pub(crate) async fn close_all(&mut self) -> Result<Option<InstanceKey>, Error> {
        if self.leases.is_lost() {
            Box::pin(self.adopt(Purpose::Revoke)).await?;
        }
        self.close().await?;
        if self.may_have_former_leases() {
            self.clear_former_leases().await;
        }
        Box::pin(self.abandon_earlier_owners()).await?;
        let staying = self.close_earlier_owners().await?;
        let unheld: Vec<_> = (self.catalog.services.keys())
            .filter(|key| !self.records.get(*key).is_some_and(Record::is_held))
            .cloned()
            .collect();
        let mut found = self.instances(&unheld).await?;
        found.retain(|_, it| it.liveness() == Liveness::Live && self.is_related(it));
        Ok(found.into_keys().next().or(staying))
    }

    /// Waits until all members and watchers have applied `close`. Returns whether they have.
    pub(crate) async fn propagate_close(&self, wait: Propagate) -> bool {
        // The barrier of one instance covers its whole service.
        let by_service: BTreeMap<_, _> = (self.records.iter())
            .filter_map(|(key, record)| Some((key.service_key(), (key, record.registered.as_ref()?.1))))
            .collect();
        let propagate = async |(key, generation): (&InstanceKey, Generation)| {
            let client = self.client.with_namespace(key.namespace.clone()).with_propagation(wait);
            let response = client.deregister(&key.service, &key.id, Some(generation)).await;
            response.is_ok_and(|it| it.value.propagation.is_some_and(|it| it.is_complete()))
        };
        let barriers: Vec<_> = by_service.into_values().map(|it| Box::pin(propagate(it))).collect();
        let results: Vec<bool> = stream::iter(barriers).buffer_unordered(READS_MAX).collect().await;
        !results.contains(&false)
    }

    fn follow(&mut self, catalogs: &Catalogs) {
        let catalog = Arc::clone(&catalogs.borrow());
        if !Arc::ptr_eq(&catalog, &self.catalog) {
            self.monitors.follow(&catalog);
            self.catalog = catalog;
            self.homes.retain(|key, _| self.catalog.services.contains_key(key));
            self.refusals.clear();
            self.await_first_results();
        }
    }

    async fn pass(&mut self, catalogs: &Catalogs) -> Result<(), Error> {
        if self.denials.must_confirm {
            self.leases.confirm(self.leases.shared_secret()).await?;
            self.denials.must_confirm = false;
        }
        if !self.leases.is_lost() && Instant::now() >= self.verify_at {
            self.verify().await?;
            self.verify_at = Instant::now() + self.ttl();
        }
        if self.role == Role::Agent && !self.leases.is_lost() && self.denials.take_confirmation(self.ttl()) {
            // A failure must not hold back results.
            _ = Box::pin(self.leases.confirm(self.leases.shared_secret())).await;
        }
        if self.leases.is_lost() {
            Box::pin(self.adopt(Purpose::Renew(catalogs))).await?;
        }
        if self.may_have_former_leases() {
            Box::pin(self.abandon_former_leases()).await?;
        }
        // A registration that is refused in each attempt must not delay the results without end.
        let delayed = self.refusals.delayed();
        let registered = self.register().await;
        let withdrawn = Box::pin(self.withdraw_outdated(&delayed)).await;
        let withdrawn = Box::pin(self.withdraw_undecided()).await.and(withdrawn);
        let reported = self.report(&delayed).await;
        let deregistered = self.deregister().await;
        reported.and(registered).and(withdrawn).and(deregistered)?;
        self.enable().await
    }

    /// Reports the results that have changed.
    async fn report(&mut self, delayed: &BTreeSet<InstanceKey>) -> Result<(), Error> {
        let mut writes = Vec::new();
        let mut results = Vec::new();
        let is_due =
            |key: &InstanceKey| !delayed.contains(key) || self.refusals.get(key).is_some_and(|it| is_limit(it.reason));
        for (key, record) in self.records.iter().filter(|(key, _)| is_due(key)) {
            let (service, generation) = match (&record.registered, self.catalog.services.get(key)) {
                (Some((service, generation)), _) => (service, Some(*generation)),
                (None, Some(service)) if record.origin != Origin::Sent && !record.is_outdated => (service, None),
                (None, _) => continue,
            };
            for check in service.active_checks() {
                // The check may have been replaced by a definition that the cluster refuses.
                let refusal = self.refusals.get(key);
                let refused = || refusal.map(|it| (Verdict::Critical, CheckOutput::from_lossy(&it.message)));
                let result = self.monitors.result(check).or_else(refused);
                if let Some(result) = result.filter(|it| record.reported.get(&check.name) != Some(it)) {
                    let service = key.service.clone();
                    let id = key.id.clone();
                    let name = check.name.clone();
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
                        (self.host.log)(&format!("{key}: the check {name} is {health}: {}", result.1));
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
        let mut removals = Vec::new();
        let mut unknown = Vec::new();
        for (key, record) in &self.records {
            match record.registered {
                _ if self.catalog.services.contains_key(key) || self.refusals.is_delayed(key) => {}
                Some((_, generation)) => removals.push((key.clone(), generation, String::new())),
                None => unknown.push(key.clone()),
            }
        }
        let instances = self.instances(&unknown).await?;
        for key in unknown {
            match instances.get(&key).filter(|it| self.is_own(it)) {
                Some(instance) => removals.push((key, instance.generation(), String::new())),
                None => _ = self.records.remove(&key),
            }
        }
        self.remove(removals).await
    }

    /// Deregisters instances, each with the ending of its log line.
    async fn remove(&mut self, removals: Vec<(InstanceKey, Generation, String)>) -> Result<(), Error> {
        let (writes, endings): (Vec<_>, Vec<_>) = (removals.into_iter())
            .map(|(key, generation, ending)| {
                (
                    (key.clone(), Write::deregister(key.service, key.id, Some(generation))),
                    ending,
                )
            })
            .unzip();
        let mut failure = Ok(());
        for ((key, result), ending) in self.write(writes).await.into_iter().zip(endings) {
            match result {
                Ok(_) => {
                    self.records.remove(&key);
                    (self.host.log)(&format!("deregistered {key}{ending}"));
                }
                Err(error) => failure = self.note_error(&key, error).and(failure),
            }
        }
        failure
    }

    pub(crate) fn is_own(&self, instance: &ResolvedInstance) -> bool {
        instance.lease().is_some_and(|lease| self.leases.ids().contains(&lease))
    }

    /// Returns the error if it concerns all instances.
    fn note_error(&mut self, key: &InstanceKey, error: Error) -> Result<(), Error> {
        if matches!(error.reason(), Some(Reason::NotFound | Reason::StaleGeneration)) {
            self.records.remove(key);
        } else if is_refusal(&error) {
            let mut message = error.to_string();
            if error.reason() == Some(Reason::AlreadyExists) && self.owners.undecided().next().is_some() {
                message.push_str("; an id of an earlier agent is taken over when that agent misses a renewal");
            }
            self.refuse(key, error.reason(), &message);
        } else {
            return Err(error);
        }
        Ok(())
    }

    fn refuse(&mut self, key: &InstanceKey, reason: Option<Reason>, message: &str) {
        let is_new = self.refusals.record(key, reason, message, self.ttl());
        if is_new {
            (self.host.log)(&format!("cannot write {key}, retrying: {message}"));
        }
        let is_held = self.records.get(key).is_some_and(Record::is_held);
        self.denials.must_confirm |= reason == Some(Reason::PermissionDenied) && (is_held || is_new);
    }

    fn ttl(&self) -> Duration {
        self.leases.ttl().into()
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
            is_outdated: false,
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
