//! Fills the cluster with a small shop, whose instances run in this process.

mod health;
mod shop;

use std::{
    error::Error,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use quorate_client::{
    Builder, Client, Registration, ServiceCache, TlsOptions,
    keys::{Lock, LockOptions},
};
use quorate_model::{
    Availability, Check, Endpoint, Filter, HttpProbe, HttpProbeParts, InstanceSpec, MemberAddress, Metadata,
    NamespaceName, Pace, PaceParts, Probe, ServiceKey, SpecParts, Tags,
};
use tokio::{net::TcpListener, task::JoinSet};

use super::{POLL, plan::Plan};
use shop::Service;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The zones, each with two hosts.
const ZONES: [&str; 3] = ["eu-1a", "eu-1b", "eu-1c"];

/// The running shop. Dropping it stops its servers, heartbeats and watches.
#[derive(Default)]
pub(super) struct Demo {
    servers: JoinSet<()>,
    registrations: Vec<Registration>,
    caches: Vec<ServiceCache>,
    locks: Vec<Lock>,
    is_failing: Arc<AtomicBool>,
}

// === impl Demo ===

impl Demo {
    /// Starts the shop. Returns when the cluster has noticed the failing instance.
    pub(super) async fn start(plan: &Plan) -> Result<Self> {
        let mut demo = Self::default();
        // The lookups of an operator do not appear in the graph.
        let operator = builder(plan)?.operator(true).build()?;
        for service in &shop::SERVICES {
            demo.start_instances(&operator, service).await?;
        }
        for service in &shop::SERVICES {
            demo.start_watches(plan, service).await?;
        }
        demo.write_keys(&operator).await?;
        for (service, minimum) in shop::MINIMUMS {
            let service = ServiceKey {
                namespace: NamespaceName::default(),
                service: service.parse()?,
            };
            operator.set_min_available(&service, minimum.try_into()?).await?;
        }

        // All instances pass first, so that the timeline shows the failure.
        wait_for_available(&operator, demo.registrations.len()).await?;
        demo.is_failing.store(true, Ordering::Relaxed);
        let service = shop::DRAINED.0.parse()?;
        let id = shop::DRAINED.1.parse()?;
        operator
            .set_availability(&service, &id, None, Availability::Draining)
            .await?;
        wait_for_available(&operator, demo.registrations.len() - 2).await?;
        Ok(demo)
    }

    async fn start_instances(&mut self, client: &Client, service: &Service) -> Result<()> {
        for (number, version) in (1..).zip(service.versions) {
            let id = format!("{}-{number}", service.name);
            let host = self.registrations.len() % (2 * ZONES.len());
            #[expect(
                clippy::disallowed_methods,
                reason = "the demo stands for programs outside of a member"
            )]
            let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 1, 11 + u8::try_from(host)?), 0)).await?;
            let spec = spec(service, version, ZONES[host % ZONES.len()], &listener)?;
            let is_failing = if id == shop::FAILING {
                Arc::clone(&self.is_failing)
            } else {
                Arc::default()
            };
            self.servers.spawn(health::serve(listener, is_failing));
            let registration = client.registration(service.name.parse()?, id.parse()?, spec.into());
            self.registrations.push(registration.owner(id.parse()?).open().await?);
        }
        Ok(())
    }

    async fn start_watches(&mut self, plan: &Plan, service: &Service) -> Result<()> {
        let client = builder(plan)?.client_id(service.name.parse()?).build()?;
        for used in service.uses {
            let cache = client.cache(&used.parse()?, Filter::default()).open();
            cache.ready().await?;
            self.caches.push(cache);
        }
        Ok(())
    }

    async fn write_keys(&mut self, client: &Client) -> Result<()> {
        for (key, value, comment) in shop::KEYS {
            let keys = client.keys(NamespaceName::default()).comment(comment.parse()?);
            keys.put(key.parse()?, value.parse()?).await?;
        }
        let (key, holder) = shop::LOCK;
        let options = LockOptions::default().owner(holder.parse()?).value(holder.parse()?);
        let keys = client.keys(NamespaceName::default());
        self.locks.push(keys.lock(key.parse()?, options).await?);
        Ok(())
    }
}

fn builder(plan: &Plan) -> Result<Builder> {
    let mut addresses = Vec::new();
    for number in 1..=plan.nodes() {
        addresses.push(MemberAddress::try_from(plan.client_address(number))?);
    }
    let mut builder = Client::builder().endpoints(addresses);
    if let Some(authority) = plan.authority() {
        builder = builder.tls(TlsOptions::default().ca_file(authority));
    }
    Ok(builder)
}

fn spec(service: &Service, version: &str, zone: &str, listener: &TcpListener) -> Result<InstanceSpec> {
    let address = listener.local_addr()?;
    let endpoint = Endpoint {
        address: address.ip().to_string().parse()?,
        port: address.port().try_into()?,
        protocol: Some("http".parse()?),
    };
    let probe = HttpProbe::new(HttpProbeParts {
        path: "/health".parse()?,
        ..HttpProbeParts::default()
    })?;
    let mut check = Check::new("health".parse()?, Probe::Http(Box::new(probe)));
    check.pace = Pace::new(PaceParts {
        interval_ms: 1_000,
        timeout_ms: 1_000,
        rise: 1,
        fall: 2,
    })?;

    let mut parts = SpecParts::new(endpoint.into());
    parts.version = Some(version.parse()?);
    parts.locality.zone = Some(zone.parse()?);
    parts.metadata = Metadata::parse([("team", service.team)])?;
    parts.tags = Tags::parse(["shop"])?;
    parts.checks = vec![check].try_into()?;
    Ok(InstanceSpec::new(parts)?)
}

/// Waits until exactly this many instances of the shop are available. The caller limits the time.
async fn wait_for_available(client: &Client, expected: usize) -> Result<()> {
    loop {
        let mut available = 0;
        for service in &shop::SERVICES {
            let resolved = client.resolve(&service.name.parse()?, Filter::default()).await?;
            available += resolved.value.instances.len();
        }
        if available == expected {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}
