//! Interface of the products that callers can call, and functions that the adapters share.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_model::MemberAddress;
use tonic::{
    IntoRequest as _,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::uri;
use crate::{Error, LoadPlan};

/// Most instances or keys under one name: half of the limit of a Quorate service.
pub const INSTANCES_PER_SERVICE: u64 = 5_000;

/// A unique prefix for all names of a run. Concurrent runs do not see each other's instances, and no run reads a range
/// with keys that another one has deleted: etcd would have to skip all of them.
pub fn run_name() -> String {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let run = RUNS.fetch_add(1, Ordering::Relaxed);
    format!("bench-load-{}-{run}", std::process::id())
}

/// A product that callers can call.
pub trait LoadTarget: Send + Sync + 'static {
    /// A client of one caller.
    type Caller: Caller;

    /// Version of the product.
    fn version(&self) -> impl Future<Output = Result<String, Error>> + Send;

    /// Connects clients that do not connect on demand. Registers nothing.
    fn connect(&self) -> impl Future<Output = Result<(), Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Registers the instances that are read.
    fn prepare(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Creates the client of a caller.
    fn caller(&self, number: usize) -> Result<Self::Caller, Error>;

    /// Removes all registrations of the run. Errors are ignored.
    fn clean_up(&self) -> impl Future<Output = ()> + Send;
}

/// The client of one caller.
pub trait Caller: Send + 'static {
    /// Registers the instances that the next call needs. The time for it is not measured.
    fn prepare_call(&mut self, _number: u64) -> impl Future<Output = Result<(), String>> + Send {
        std::future::ready(Ok(()))
    }

    /// Performs one operation of the workload. `number` is unique within a run.
    fn call(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;
}

/// A Resolve response whose instances are counted but not decoded, because the benchmark measures the servers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct QuorateInstances {
    /// The encoded instances.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub instances: Vec<Bytes>,
}

/// Returns an error unless the response contains all instances.
pub fn check_count(found: usize, expected: usize) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    Err(format!("the response contains {found} instances instead of {expected}"))
}

/// Calls a unary gRPC method.
pub async fn call_unary<Request, Response>(
    grpc: &mut Grpc<Channel>,
    path: &'static str,
    request: Request,
) -> Result<Response, String>
where
    Request: Message + 'static,
    Response: Message + Default + 'static,
{
    grpc.ready().await.map_err(|error| error.to_string())?;
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::<Request, Response>::default();
    let response = grpc.unary(request.into_request(), path, codec).await;
    response
        .map(tonic::Response::into_inner)
        .map_err(|status| status.message().to_owned())
}

/// Opens the connections of a plan, spread evenly over its servers.
pub fn connections(plan: &LoadPlan) -> Result<Vec<Channel>, Error> {
    let connect = |address: &MemberAddress| {
        let server = Endpoint::from_shared(uri(address)).map_err(|error| Error::Target(error.to_string()))?;
        Ok(server.tcp_nodelay(true).connect_lazy())
    };
    let addresses = plan.endpoints.iter().cycle();
    addresses.take(plan.connections.unwrap_or(1)).map(connect).collect()
}
