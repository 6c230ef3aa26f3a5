//! Registers and resolves instances in Quorate, directly through its gRPC API.

use std::{ops::Range, sync::OnceLock};

use quorate_client::{Client, Write};
use quorate_model::ServiceName;
use quorate_proto::registry::{
    self as pb, consistency::Mode, registry_client::RegistryClient, write_batch_response::item_outcome::Outcome,
};
use tonic::{client::Grpc, transport::Channel};

use super::watch_target::build_client;
use crate::{
    Error, LoadPlan,
    targets::{
        LoadTarget,
        load_target::{INSTANCES_PER_SERVICE, QuorateInstances, call_unary, check_count, connections},
        registry_caller::{Freshness, Registry, RegistryCaller},
    },
};

const RESOLVE: &str = "/quorate.registry.v1.Registry/Resolve";
const PICK: &str = "/quorate.registry.v1.Registry/Pick";

/// TTL of instances with a lease: longer than the removal of all of them takes.
const TTL_MS: u64 = 60_000;

/// Staleness bound of bounded reads.
const STALENESS_MAX_MS: u64 = 1_000;

/// Instances that are removed with one request.
const BATCH_MAX: usize = 1_000;

/// A cluster of Quorate that callers register and resolve in.
pub struct QuorateLoadTarget {
    client: Client,
    connections: Vec<Channel>,
    plan: LoadPlan,
    /// Prefix of the services. Concurrent runs do not see each other's instances.
    name: String,
    /// Revision at which the instances that are read were registered.
    write_revision: OnceLock<pb::consistency::AtLeast>,
}

/// Operations of one caller.
pub struct QuorateRegistry {
    /// For writes.
    registry: RegistryClient<Channel>,
    /// For reads. Their responses are not decoded.
    grpc: Grpc<Channel>,
    instances: usize,
    name: String,
    write_revision: pb::consistency::AtLeast,
}

// === impl QuorateLoadTarget ===

impl QuorateLoadTarget {
    /// `name` is the prefix of all services.
    pub fn new(plan: &LoadPlan, name: &str) -> Result<Self, Error> {
        Ok(Self {
            client: build_client(&plan.endpoints)?,
            connections: connections(plan)?,
            plan: plan.clone(),
            name: name.to_owned(),
            write_revision: OnceLock::new(),
        })
    }

    fn registry(&self, number: usize) -> QuorateRegistry {
        let channel = self.connections[number % self.connections.len()].clone();
        QuorateRegistry {
            registry: RegistryClient::new(channel.clone()).max_decoding_message_size(super::RESPONSE_LEN_MAX),
            grpc: Grpc::new(channel).max_decoding_message_size(super::RESPONSE_LEN_MAX),
            instances: self.plan.instances,
            name: self.name.clone(),
            write_revision: self.write_revision.get().copied().unwrap_or_default(),
        }
    }

    /// Deregisters all instances of a service.
    async fn deregister_all(&self, service: &ServiceName) {
        let Ok(found) = self.client.list_instances(service).await else {
            return;
        };
        let ids: Vec<_> = found
            .value
            .instances
            .iter()
            .map(|found| found.key().id.clone())
            .collect();
        for ids in ids.chunks(BATCH_MAX) {
            let writes = ids
                .iter()
                .map(|id| Write::deregister(service.clone(), id.clone(), None));
            let _ignored = self.client.write_batch(writes.collect()).await;
        }
    }
}

impl LoadTarget for QuorateLoadTarget {
    type Caller = RegistryCaller<QuorateRegistry>;

    async fn version(&self) -> Result<String, Error> {
        let status = self.client.status().await;
        let status = status.map_err(|error| Error::Target(error.to_string()))?;
        Ok(status.value.version)
    }

    async fn prepare(&self) -> Result<(), Error> {
        if !self.plan.workload.reads() {
            return Ok(());
        }
        let mut writer = self.registry(0);
        let instances = (0..self.plan.instances as u64).map(|number| registration(&self.name, number, 0));
        let write_revision = writer.write_batch(instances.collect()).await;
        let _set_once = self.write_revision.set(write_revision.map_err(Error::Target)?);
        // Make sure that each member has the instances before stale reads are measured.
        for number in 0..self.connections.len() {
            self.registry(number)
                .resolve(Freshness::Linearizable)
                .await
                .map_err(Error::Target)?;
        }
        Ok(())
    }

    fn caller(&self, number: usize) -> Result<Self::Caller, Error> {
        Ok(RegistryCaller::new(self.registry(number), &self.plan, number))
    }

    async fn clean_up(&self) {
        let Ok(services) = self.client.list_services().await else {
            return;
        };
        let of_this_run = services.value.into_iter().map(|service| service.name);
        for service in of_this_run.filter(|name| name.as_str().starts_with(&self.name)) {
            self.deregister_all(&service).await;
        }
    }
}

// === impl QuorateRegistry ===

impl QuorateRegistry {
    /// Returns the revision of the response.
    async fn write_batch(
        &mut self,
        registrations: Vec<pb::RegisterRequest>,
    ) -> Result<pb::consistency::AtLeast, String> {
        let item = |registration| pb::write_batch_request::Item {
            write: Some(pb::write_batch_request::item::Write::Register(registration)),
        };
        let request = pb::WriteBatchRequest {
            items: registrations.into_iter().map(item).collect(),
            key: None,
            atomic: false,
        };
        let response = self.registry.write_batch(request).await.map_err(message)?;
        let response = response.into_inner();
        let header = response.header.unwrap_or_default();
        let mut outcomes = response.outcomes.into_iter();
        let failed = outcomes.find_map(|outcome| match outcome.outcome {
            Some(Outcome::Failed(failed)) => Some(failed.message),
            Some(Outcome::Done(_)) | None => None,
        });
        let write_revision = pb::consistency::AtLeast {
            epoch: header.epoch,
            revision: header.revision,
        };
        failed.map_or(Ok(write_revision), Err)
    }

    async fn register_with_ttl(&mut self, number: u64, ttl_ms: u64) -> Result<(), String> {
        let request = registration(&self.service(number), number, ttl_ms);
        self.registry.register(request).await.map_err(message)?;
        Ok(())
    }

    fn mode(&self, freshness: Freshness) -> Mode {
        match freshness {
            Freshness::Stale => Mode::Stale(pb::consistency::Stale {}),
            Freshness::Bounded => Mode::Bounded(pb::consistency::Bounded {
                max_staleness_ms: STALENESS_MAX_MS,
            }),
            Freshness::AtLeast => Mode::AtLeast(self.write_revision),
            Freshness::Linearizable => Mode::Linearizable(pb::consistency::Linearizable {}),
        }
    }

    /// Service of an instance that is never read.
    fn service(&self, number: u64) -> String {
        format!("{}-{}", self.name, number / INSTANCES_PER_SERVICE)
    }
}

impl Registry for QuorateRegistry {
    async fn register(&mut self, number: u64) -> Result<(), String> {
        self.register_with_ttl(number, TTL_MS).await
    }

    async fn reregister(&mut self, number: u64) -> Result<(), String> {
        self.register_with_ttl(number, TTL_MS).await
    }

    async fn register_persistent(&mut self, number: u64) -> Result<(), String> {
        self.register_with_ttl(number, 0).await
    }

    async fn register_batch(&mut self, numbers: Range<u64>) -> Result<(), String> {
        let service = self.service(numbers.start);
        let registrations = numbers.map(|number| registration(&service, number, 0));
        self.write_batch(registrations.collect()).await?;
        Ok(())
    }

    async fn deregister(&mut self, number: u64) -> Result<(), String> {
        let request = pb::DeregisterRequest {
            service: self.service(number),
            id: number.to_string(),
            ..pb::DeregisterRequest::default()
        };
        let response = self.registry.deregister(request).await.map_err(message)?;
        check_count(response.into_inner().existed.into(), 1)
    }

    async fn resolve(&mut self, freshness: Freshness) -> Result<(), String> {
        let resolve_request = resolve_request(&self.name, self.mode(freshness));
        let found: QuorateInstances = call_unary(&mut self.grpc, RESOLVE, resolve_request).await?;
        check_count(found.instances.len(), self.instances)
    }

    async fn pick(&mut self) -> Result<(), String> {
        let request = pb::PickRequest {
            among: Some(resolve_request(&self.name, self.mode(Freshness::Stale))),
            policy: pb::PickPolicy::Random.into(),
            ..pb::PickRequest::default()
        };
        // A Pick response has its instance in the same field as a Resolve response.
        let picked: QuorateInstances = call_unary(&mut self.grpc, PICK, request).await?;
        check_count(picked.instances.len(), 1)
    }
}

fn resolve_request(service: &str, mode: Mode) -> pb::ResolveRequest {
    pb::ResolveRequest {
        service: service.to_owned(),
        consistency: Some(pb::Consistency { mode: Some(mode) }),
        ..pb::ResolveRequest::default()
    }
}

/// A typical instance: an address, a version, a zone, a tag and two metadata entries.
fn registration(service: &str, number: u64, ttl_ms: u64) -> pb::RegisterRequest {
    let [.., a, b, c] = number.to_be_bytes();
    let metadata = [("team", "shop"), ("build", "2f1c")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    pb::RegisterRequest {
        service: service.to_owned(),
        id: number.to_string(),
        version: "1.4.0".to_owned(),
        endpoints: vec![pb::Endpoint {
            address: format!("10.{a}.{b}.{c}"),
            port: 8_080,
            protocol: "grpc".to_owned(),
        }],
        zone: "a".to_owned(),
        metadata: metadata.into(),
        tags: vec!["blue".to_owned()],
        ttl_ms,
        ..pb::RegisterRequest::default()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to map_err")]
fn message(status: tonic::Status) -> String {
    status.message().to_owned()
}
