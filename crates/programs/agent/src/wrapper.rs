//! The registration of the command of `quorate run`.

use std::{future::pending, sync::Arc, time::Duration};

use quorate_client::{Error, Laggard, LeaseOptions, Propagation, Reason};
use quorate_model::{
    Address, Availability, Check, CheckOptions, Endpoint, InstanceKey, LeaseTtl, Owner, Pace, PaceParts, Port, Probe,
    Propagate, SpecParts, Verdict, limits,
};
use quorate_prober::{ProbeClient, Trust};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    Host,
    listeners::EarlierListeners,
    registrar::{Registrar, Role, Seeds},
    secret,
    service::{Catalog, CheckKind, HostCheck, Service},
};

/// The interval between probes of a starting command. It is a tenth of the time since the start, within these bounds.
const READY_INTERVAL_MIN: Duration = Duration::from_millis(50);
const READY_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The time after which a message explains why the command is not registered yet.
const READY_NOTICE_DELAY: Duration = Duration::from_secs(10);

/// The longest delay of a stop by the drain, and again by the deregistration, if no member responds. It is longer than
/// an election.
pub(crate) const STOP_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval between tests whether the instance of a stopping command is drained.
const REDRAIN_INTERVAL: Duration = Duration::from_secs(1);

/// The most laggards of a drain that are printed.
const LAGGARDS_MAX: usize = 5;

/// The time after which a drain says that it is waiting.
const DRAIN_NOTICE_DELAY: Duration = Duration::from_secs(2);

/// The instance of a command.
#[derive(Debug, Clone)]
pub struct WrapperOptions {
    /// The service and the id.
    pub key: InstanceKey,
    /// The attributes. The address of the host replaces that of the endpoint.
    pub parts: SpecParts,
    /// The checks to run on the host. Without any, the command is ready when its port accepts a connection.
    pub checks: Vec<Check>,
    /// The target of checks, if it differs from the registered endpoint.
    pub check_at: Option<(Address, Port)>,
    /// The TTL of the lease.
    pub ttl: LeaseTtl,
}

/// Registers the instance of a command, drains it, and deregisters it.
#[derive(Debug)]
pub struct Wrapper {
    host: Host,
    options: WrapperOptions,
    earlier: EarlierListeners,
    registrar: Option<Registrar>,
}

// === impl Wrapper ===

impl Wrapper {
    /// Has to be called before the command is started.
    pub fn new(host: Host, options: WrapperOptions) -> Self {
        let port = options.parts.endpoints.as_slice()[0].port;
        Self {
            earlier: EarlierListeners::find(options.check_at.as_ref().map_or(port, |(_, port)| *port)),
            host,
            options,
            registrar: None,
        }
    }

    /// Registers the instance when the command is ready, and keeps it registered. Never returns.
    pub async fn keep_registered(&mut self) {
        let host = self.host.clone();
        let mut address = host.find_address().await;
        let mut lost = Vec::new();
        loop {
            address = tokio::select! {
                () = Box::pin(self.keep_registered_at(address.clone())) => return,
                next = Box::pin(host.next_address(&address, &mut lost)) => next,
            };
            // The instance lapses unless the command is ready at the new address.
            if let Some(registrar) = &mut self.registrar {
                registrar.move_to(address.clone());
            }
        }
    }

    async fn keep_registered_at(&mut self, address: Address) {
        let mut target = self.options.parts.endpoints.as_slice()[0].clone();
        target.address = address.clone();
        let lease = self.lease_options(&target);
        if let Some(check_at) = self.options.check_at.clone() {
            (target.address, target.port) = check_at;
        }
        let prober = self.host.prober(Trust::none());
        self.wait_until_ready(&prober, &target).await;
        let service = Service {
            parts: self.options.parts.clone(),
            uses_host_address: true,
            checks: self.options.checks.iter().map(|it| on_host(it, &target)).collect(),
        };
        let catalog = Catalog {
            services: [(self.options.key.clone(), Arc::new(service))].into(),
        };
        let (_sender, catalogs) = watch::channel(Arc::new(catalog));
        let create = || Registrar::new(&self.host, Role::Wrapper, address, lease, prober);
        self.registrar.get_or_insert_with(create).run(catalogs).await;
    }

    /// Drains the instance, and waits until all members and watchers have applied that. Returns whether it is drained.
    pub async fn drain(&self, wait: Propagate) -> bool {
        let (Some(registrar), key) = (&self.registrar, &self.options.key) else {
            return false;
        };
        let client = &self.host.client;
        let draining = Availability::Draining;
        // Without the barrier first, whose timeout would also apply to a member that hangs.
        let write = async {
            let generation = registrar.generation(key).await?;
            while generation.is_some() {
                match client
                    .set_availability(&key.service, &key.id, generation, draining)
                    .await
                {
                    Ok(_) => break,
                    Err(Error::OutcomeUnknown { .. }) => sleep(READY_INTERVAL_MIN).await,
                    Err(error) if matches!(error.reason(), Some(Reason::NotFound | Reason::StaleGeneration)) => {
                        return Ok(None);
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(generation)
        };
        let Some(generation) = self.write_in_time("drain", Box::pin(write)).await.flatten() else {
            return false;
        };
        let client = client.with_propagation(wait);
        let barrier = client.set_availability(&key.service, &key.id, Some(generation), draining);
        let mut barrier = Box::pin(timeout(wait.as_duration() + STOP_WRITE_TIMEOUT, barrier));
        let response = if let Ok(response) = timeout(DRAIN_NOTICE_DELAY, &mut barrier).await {
            response
        } else {
            let limit = wait.as_duration();
            (self.host.log)(&format!(
                "waiting up to {limit:?} (--wait-timeout) until no client uses {key}"
            ));
            barrier.await
        };
        let propagation = response.ok().and_then(|response| response.ok()?.value.propagation);
        if !propagation.as_ref().is_some_and(Propagation::is_complete) {
            (self.host.log)(&format!(
                "some members or watchers have not confirmed the drain of {key} in time"
            ));
        }
        for laggard in propagation.iter().flat_map(|it| &it.laggards).take(LAGGARDS_MAX) {
            (self.host.log)(&describe(laggard));
        }
        true
    }

    /// Keeps the instance out of traffic while the command stops, also after a failed drain. Never returns.
    pub async fn keep_drained(&self, is_drained: bool) {
        let Some(registrar) = &self.registrar else {
            return pending().await;
        };
        if !is_drained {
            registrar.suspend_renewals();
        }
        loop {
            if Box::pin(self.drain_if_enabled(registrar)).await.is_err() && !is_drained {
                registrar.abandon().await;
            }
            sleep(REDRAIN_INTERVAL).await;
        }
    }

    async fn drain_if_enabled(&self, registrar: &Registrar) -> Result<(), Error> {
        let client = &self.host.client;
        let key = &self.options.key;
        let instance = client.get_instance(&key.service, &key.id).await?.value;
        if registrar.is_own(&instance) && instance.availability() == Availability::Enabled {
            let generation = Some(instance.generation());
            client
                .set_availability(&key.service, &key.id, generation, Availability::Draining)
                .await?;
        }
        Ok(())
    }

    /// Deregisters the instance.
    pub async fn close(&self) {
        if let Some(registrar) = &self.registrar {
            self.write_in_time("deregister", Box::pin(registrar.close())).await;
        }
    }

    async fn write_in_time<T>(&self, verb: &str, write: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let written = timeout(STOP_WRITE_TIMEOUT, write).await;
        // Also after the drain, because a supervisor may kill this process before the command has ended.
        if let Some(registrar) = &self.registrar
            && (matches!(written, Ok(Err(_))) || (written.is_ok() && registrar.has_recent_denial()))
        {
            registrar.abandon().await;
        }
        let problem = match written {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {STOP_WRITE_TIMEOUT:?}"),
        };
        let key = &self.options.key;
        (self.host.log)(&format!("cannot {verb} {key}, which lapses after its TTL: {problem}"));
        None
    }

    /// The owner is the endpoint, so that a successor takes the id over at once, and a wrapper on another host does not.
    fn lease_options(&self, endpoint: &Endpoint) -> (LeaseOptions, Seeds) {
        let mut owner = format!("run:{}:{}", endpoint.port, endpoint.address);
        owner.truncate(limits::OWNER_LEN_MAX);
        let options = LeaseOptions {
            owner: owner.parse().ok(),
            ttl: self.options.ttl,
            remove_after: None,
        };
        let secret = secret::random();
        let seeds = Seeds {
            machine: None,
            secret,
            earlier: Vec::new(),
        };
        (options, seeds)
    }

    async fn wait_until_ready(&self, prober: &ProbeClient, target: &Endpoint) {
        let started = Instant::now();
        let mut is_reported = false;
        let mut moved = self.registrar.as_ref();
        loop {
            // No guard may keep the lost address. The next grant withdraws this report.
            if let Some(registrar) = moved
                && registrar.abandon().await
            {
                moved = None;
            }
            let Err(reason) = self.readiness(prober, target).await else {
                return;
            };
            if !is_reported && started.elapsed() >= READY_NOTICE_DELAY {
                (self.host.log)(&format!("{} is not registered yet: {reason}", self.options.key));
                is_reported = true;
            }
            sleep((started.elapsed() / 10).clamp(READY_INTERVAL_MIN, READY_INTERVAL_MAX)).await;
        }
    }

    async fn readiness(&self, prober: &ProbeClient, target: &Endpoint) -> Result<(), String> {
        if self.earlier.hold(target) {
            return Err(format!(
                "another process has listened on {target} since before the command"
            ));
        }
        let checks = self.options.checks.iter().map(|it| (&it.probe, it.pace));
        let port = self.options.checks.is_empty().then(|| (&Probe::Tcp, Pace::default()));
        let options = CheckOptions::default();
        for (probe, pace) in checks.chain(port) {
            let result = prober.probe_endpoint(probe, &options, target, pace.timeout()).await;
            if result.verdict == Verdict::Critical {
                return Err(result.output.to_string());
            }
        }
        Ok(())
    }
}

/// One success passes, so that a command that is ready gets traffic at once.
fn on_host(check: &Check, target: &Endpoint) -> Arc<HostCheck> {
    let parts = PaceParts {
        rise: 1,
        ..check.pace.parts()
    };
    Arc::new(HostCheck {
        name: check.name.clone(),
        label: check.name.to_string(),
        consul_id: None,
        warning_is_critical: false,
        kind: CheckKind::Probe(Box::new((check.probe.clone(), CheckOptions::default(), target.clone()))),
        pace: Pace::new(parts).unwrap_or(check.pace),
        timeout: check.pace.timeout(),
    })
}

fn describe(laggard: &Laggard) -> String {
    let client = laggard.session.as_ref().map(|session| {
        let id = session.client.as_ref().map_or("-", Owner::as_str);
        format!("client {id} from {} at ", session.address)
    });
    let text = format!(
        "{}member {}: {}",
        client.unwrap_or_default(),
        laggard.member,
        laggard.problem
    );
    text.replace(char::is_control, " ")
}
