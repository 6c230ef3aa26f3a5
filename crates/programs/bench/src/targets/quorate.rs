//! A cluster of Quorate.

use quorate_client::{Client, LeaseOptions, Lifetime, RegisterOptions, Write};
use quorate_model::{Consistency, Endpoint, InstanceSpec, LeaseId, LeaseTtl, MemberAddress, SpecParts};
use quorate_proto::registry::{self as pb, leases_client::LeasesClient};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::{StreamExt as _, wrappers::UnboundedReceiverStream};
use tonic::transport::{Channel, Endpoint as Server};

use super::{FrameResult, LeaseTarget, RenewalStream, uri};
use crate::Error;

mod load_target;
mod watch_target;

pub use load_target::QuorateLoadTarget;
pub(crate) use watch_target::QuorateWatchTarget;

/// Instances in each service: half of the limit.
const INSTANCES_PER_SERVICE: usize = 5_000;

/// Largest accepted response, in bytes: far more than that to a full frame of renewals.
const RESPONSE_LEN_MAX: usize = 16 << 20;

/// Queued results of renewals.
const RESULTS_QUEUED_MAX: usize = 64;

/// A cluster of Quorate, with clients for each member.
pub struct QuorateCluster {
    clients: Vec<(Client, LeasesClient<Channel>)>,
}

// === impl QuorateCluster ===

impl QuorateCluster {
    /// Creates the clients, which connect on demand.
    pub fn new(endpoints: &[MemberAddress]) -> Result<Self, String> {
        let server = |first: usize| {
            // The client falls back to the other members if this one is unavailable.
            let order = endpoints[first..].iter().chain(&endpoints[..first]).cloned();
            let client = Client::builder().endpoints(order).discover(false).build();
            let server = Server::from_shared(uri(&endpoints[first])).map_err(|error| error.to_string())?;
            let leases = LeasesClient::new(server.connect_lazy()).max_decoding_message_size(RESPONSE_LEN_MAX);
            Ok((client.map_err(|error| error.to_string())?, leases))
        };
        let clients: Result<Vec<_>, String> = (0..endpoints.len()).map(server).collect();
        Ok(Self { clients: clients? })
    }

    /// Address of the leader.
    pub async fn leader_address(&self) -> Result<MemberAddress, Error> {
        let status = self.client(0).status().await;
        let status = status.map_err(|error| Error::Target(error.to_string()))?;
        let leader = status.header.leader.and_then(|leader| leader.address);
        leader.ok_or_else(|| Error::Target("the Quorate cluster has no leader".to_owned()))
    }

    fn client(&self, server: usize) -> &Client {
        &self.clients[server].0
    }
}

impl LeaseTarget for QuorateCluster {
    async fn version(&self) -> Result<String, Error> {
        let status = self.client(0).status().await;
        let status = status.map_err(|error| Error::Target(error.to_string()))?;
        Ok(status.value.version)
    }

    fn server_count(&self) -> usize {
        self.clients.len()
    }

    async fn grant(&self, server: usize, ttl: LeaseTtl) -> Result<u64, String> {
        let options = LeaseOptions {
            ttl,
            ..LeaseOptions::default()
        };
        let granted = self.client(server).grant_lease(options).await;
        granted
            .map(|response| response.value.lease.get())
            .map_err(|error| error.to_string())
    }

    async fn register(&self, server: usize, offset: usize, leases: &[u64]) -> Result<(), String> {
        let write = |(number, lease): (usize, &u64)| {
            let service = format!("bench-hold-{}", number / INSTANCES_PER_SERVICE);
            let options = RegisterOptions {
                lifetime: Lifetime::Lease(LeaseId::new(*lease)),
                ..RegisterOptions::from(instance_spec(number))
            };
            Write::register(
                service.parse().expect("a valid name"),
                number.to_string().parse().expect("a valid name"),
                options,
            )
        };
        let writes: Vec<Write> = (offset..).zip(leases).map(write).collect();
        let outcomes = self.client(server).write_batch(writes).await;
        let failed = outcomes.into_iter().find_map(Result::err);
        failed.map_or(Ok(()), |error| Err(error.to_string()))
    }

    async fn revoke(&self, server: usize, lease: u64) {
        let _ignored = self.client(server).revoke_lease(LeaseId::new(lease)).await;
    }

    fn renew(&self, server: usize) -> RenewalStream {
        let (frames, queued_frames) = mpsc::unbounded_channel();
        let (results_sender, results_receiver) = mpsc::channel(RESULTS_QUEUED_MAX);
        let mut pump = JoinSet::new();
        pump.spawn(renew(self.clients[server].1.clone(), queued_frames, results_sender));
        RenewalStream {
            frames,
            results: results_receiver,
            tasks: pump,
        }
    }

    async fn log_index(&self) -> Result<u64, String> {
        let mut highest = 0;
        for (client, _) in &self.clients {
            let status = client.status().await.map_err(|error| error.to_string())?;
            highest = highest.max(status.value.last_log_index.get());
        }
        Ok(highest)
    }

    async fn lapsed(&self, leases: &[u64]) -> Result<u64, String> {
        let client = self.client(0).with_consistency(Consistency::Linearizable);
        let lapsed = client.list_leases(true).await.map_err(|error| error.to_string())?;
        let lapsed = lapsed.value.iter().map(|state| state.lease.id.get());
        Ok(lapsed.filter(|lease| leases.binary_search(lease).is_ok()).count() as u64)
    }
}

/// Passes on the result of each frame until the stream ends or the member reports a failure.
async fn renew(
    mut leases: LeasesClient<Channel>,
    queued_frames: mpsc::UnboundedReceiver<(u64, Vec<u64>)>,
    results_sender: mpsc::Sender<FrameResult>,
) {
    let requests = UnboundedReceiverStream::new(queued_frames);
    let requests = requests.map(|(frame, lease_ids)| pb::KeepAliveRequest {
        frame,
        lease_ids,
        loads: Vec::new(),
    });
    let Ok(opened) = leases.keep_alive(requests).await else {
        return;
    };
    let mut stream = opened.into_inner();
    while let Ok(Some(response)) = stream.message().await {
        if !response.failure.is_empty() {
            return;
        }
        let is_live = |renewed: &&pb::Renewed| renewed.state() == pb::RenewalState::Live;
        let live = response.renewed.iter().filter(is_live).count() as u64;
        let result = FrameResult {
            frame: response.frame,
            renewed: live,
            lapsed: response.renewed.len() as u64 - live,
        };
        if results_sender.send(result).await.is_err() {
            return;
        }
    }
}

fn instance_spec(number: usize) -> InstanceSpec {
    let [.., a, b, c] = number.to_be_bytes();
    let endpoint = Endpoint {
        address: std::net::IpAddr::from([10, a, b, c]).into(),
        port: 80_u16.try_into().expect("a valid port"),
        protocol: None,
    };
    InstanceSpec::new(SpecParts::new(endpoint.into())).expect("a small instance")
}
