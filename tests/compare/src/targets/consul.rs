//! Registers and resolves instances in the catalog of Consul, through its HTTP API.
//!
//! The servers have no lease for an instance: a TTL check belongs to the agent on the host of the instance. Only
//! registrations without a lease are measured.

use std::ops::Range;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use quorate_bench::{
    Error, LoadPlan,
    adapter::{Freshness, INSTANCES_PER_SERVICE, LoadTarget, Registry, RegistryCaller, check_count},
};
use quorate_model::MemberAddress;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

mod watch_target;

pub(crate) use watch_target::ConsulWatchTarget;

/// Most operations in a transaction of Consul.
const TRANSACTION_LEN_MAX: usize = 64;

/// A client of one server. Each request in flight has a connection of its own, which later requests reuse.
#[derive(Clone)]
pub(crate) struct ConsulServer {
    client: Client<HttpConnector, Full<Bytes>>,
    address: MemberAddress,
}

/// A cluster of Consul that callers register and resolve in.
pub(crate) struct ConsulLoadTarget {
    servers: Vec<ConsulServer>,
    plan: LoadPlan,
    name: String,
}

/// Operations of one caller.
pub(crate) struct ConsulRegistry {
    server: ConsulServer,
    instances: usize,
    /// Name of the node of all instances and of the service that is read, and prefix of all other services.
    name: String,
}

// === impl ConsulServer ===

impl ConsulServer {
    fn new(address: &MemberAddress) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self {
            client: Client::builder(TokioExecutor::new()).build(connector),
            address: address.clone(),
        }
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Bytes>, String> {
        let failed = |error: &dyn std::error::Error| format!("{} did not answer {path}: {error}", self.address);
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.address));
        let request = request.body(Full::new(body)).map_err(|error| failed(&error))?;
        let response = self.client.request(request).await.map_err(|error| failed(&error))?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| failed(&error))?.to_bytes();
        if !head.status.is_success() {
            return Err(format!("{path}: {} {}", head.status, String::from_utf8_lossy(&body)));
        }
        Ok(Response::from_parts(head, body))
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Response<T>, String> {
        let (head, body) = self.send(Method::GET, path, Bytes::new()).await?.into_parts();
        let body = serde_json::from_slice(&body).map_err(|error| format!("{path}: {error}"))?;
        Ok(Response::from_parts(head, body))
    }

    async fn put(&self, path: &str, body: Value) -> Result<(), String> {
        self.send(Method::PUT, path, body.to_string().into()).await.map(drop)
    }

    /// Registers a node, and an instance on it unless `instance` is null.
    async fn register(&self, node: &str, instance: Value) -> Result<(), String> {
        let registration = json!({ "Node": node, "Address": "127.0.0.1", "SkipNodeUpdate": true, "Service": instance });
        self.put("/v1/catalog/register", registration).await
    }

    /// Removes a node with all its instances.
    async fn remove_node(&self, node: &str) {
        let _ignored = self.put("/v1/catalog/deregister", json!({ "Node": node })).await;
    }

    /// A text from the server's description of itself, by its JSON pointer.
    async fn property(&self, pointer: &str) -> Result<String, Error> {
        let response = self.get::<Value>("/v1/agent/self").await.map_err(Error::Target)?;
        let text = response.body().pointer(pointer).and_then(Value::as_str);
        text.map(str::to_owned)
            .ok_or_else(|| Error::Target(format!("{} does not report {pointer}", self.address)))
    }

    async fn version(&self) -> Result<String, Error> {
        self.property("/Config/Version").await
    }
}

// === impl ConsulLoadTarget ===

impl ConsulLoadTarget {
    /// `name` is the name of the node, and the prefix of all services.
    pub(crate) fn new(plan: &LoadPlan, name: &str) -> Self {
        Self {
            servers: plan.endpoints.iter().map(ConsulServer::new).collect(),
            plan: plan.clone(),
            name: name.to_owned(),
        }
    }
}

impl LoadTarget for ConsulLoadTarget {
    type Caller = RegistryCaller<ConsulRegistry>;

    async fn version(&self) -> Result<String, Error> {
        self.servers[0].version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        let (server, name) = (&self.servers[0], &self.name);
        server.register(name, Value::Null).await.map_err(Error::Target)?;
        if self.plan.workload.reads() {
            for number in 0..self.plan.instances as u64 {
                let registered = server.register(name, instance(name, number)).await;
                registered.map_err(Error::Target)?;
            }
        }
        Ok(())
    }

    fn caller(&self, number: usize) -> Result<Self::Caller, Error> {
        let registry = ConsulRegistry {
            server: self.servers[number % self.servers.len()].clone(),
            instances: self.plan.instances,
            name: self.name.clone(),
        };
        Ok(RegistryCaller::new(registry, &self.plan, number))
    }

    async fn clean_up(&self) {
        self.servers[0].remove_node(&self.name).await;
    }
}

// === impl ConsulRegistry ===

impl ConsulRegistry {
    /// An instance of a service that is never read.
    fn instance(&self, number: u64) -> Value {
        instance(&format!("{}-{}", self.name, number / INSTANCES_PER_SERVICE), number)
    }
}

impl Registry for ConsulRegistry {
    async fn register(&mut self, _number: u64) -> Result<(), String> {
        Err("the catalog of Consul has no leases".to_owned())
    }

    async fn reregister(&mut self, number: u64) -> Result<(), String> {
        self.register(number).await
    }

    async fn register_persistent(&mut self, number: u64) -> Result<(), String> {
        self.server.register(&self.name, self.instance(number)).await
    }

    /// Needs several requests, so it only prepares other measurements.
    async fn register_batch(&mut self, numbers: Range<u64>) -> Result<(), String> {
        let set = |number| json!({ "Service": { "Verb": "set", "Node": self.name, "Service": self.instance(number) } });
        let operations: Vec<Value> = numbers.map(set).collect();
        for transaction in operations.chunks(TRANSACTION_LEN_MAX) {
            self.server.put("/v1/txn", transaction.into()).await?;
        }
        Ok(())
    }

    async fn deregister(&mut self, number: u64) -> Result<(), String> {
        let request = json!({ "Node": self.name, "ServiceID": number.to_string() });
        self.server.put("/v1/catalog/deregister", request).await
    }

    async fn resolve(&mut self, freshness: Freshness) -> Result<(), String> {
        let mode = match freshness {
            Freshness::Stale => "stale",
            Freshness::Bounded | Freshness::AtLeast | Freshness::Linearizable => "consistent",
        };
        let path = format!("/v1/health/service/{}?{mode}", self.name);
        let found = self.server.get::<Vec<IgnoredAny>>(&path).await?;
        check_count(found.body().len(), self.instances)
    }

    async fn pick(&mut self) -> Result<(), String> {
        Err("Consul has no operation that picks one instance".to_owned())
    }
}

/// The fields of a registration in Quorate.
fn instance(service: &str, number: u64) -> Value {
    let [.., a, b, c] = number.to_be_bytes();
    json!({
        "ID": number.to_string(), "Service": service, "Address": format!("10.{a}.{b}.{c}"), "Port": 8080,
        "Tags": ["blue"], "Meta": { "protocol": "grpc", "version": "1.4.0", "zone": "a", "team": "shop", "build": "2f1c" },
    })
}

/// Address of the leader.
pub(crate) async fn leader_address(addresses: &[MemberAddress]) -> Result<MemberAddress, Error> {
    for address in addresses {
        let is_leader = ConsulServer::new(address).property("/Stats/consul/leader").await;
        if is_leader.is_ok_and(|text| text == "true") {
            return Ok(address.clone());
        }
    }
    Err(Error::Target("no server of Consul reports to be the leader".to_owned()))
}
