//! A cluster of etcd, through the parts of its v3 API that are measured.
//!
//! etcd renews one lease with each message, and responds to each message.

use std::collections::HashSet;

use http::uri::PathAndQuery;
use prost::Message;
use quorate_bench::{
    Error,
    adapter::{FrameResult, LeaseTarget, RenewalStream},
};
use quorate_model::{LeaseTtl, MemberAddress};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{IntoRequest as _, IntoStreamingRequest as _, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

mod load_target;
mod watch_target;

pub(crate) use load_target::{EtcdLoadTarget, RANGE, RangeRequest};
pub(super) use watch_target::{DELETE, DeleteRangeRequest, watch_prefix};
pub(crate) use watch_target::{EtcdWatchTarget, WATCH, WatchCreateRequest, WatchRequest, prefix_end};

pub(crate) const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// Largest accepted response, in bytes: a list of some million leases.
const RESPONSE_LEN_MAX: usize = 64 << 20;

/// Queued results of renewals.
const RESULTS_QUEUED_MAX: usize = 1_024;

/// A cluster of etcd.
pub(crate) struct EtcdCluster {
    endpoints: Vec<MemberAddress>,
    channels: Vec<Channel>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LeaseGrantRequest {
    /// In seconds.
    #[prost(int64, tag = "1")]
    pub(crate) ttl: i64,
    /// 0: chosen by the server.
    #[prost(int64, tag = "2")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LeaseGrantResponse {
    #[prost(int64, tag = "2")]
    pub(crate) id: i64,
    #[prost(int64, tag = "3")]
    pub(crate) ttl: i64,
    #[prost(string, tag = "4")]
    pub(crate) error: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LeaseKeepAliveRequest {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LeaseKeepAliveResponse {
    #[prost(int64, tag = "2")]
    pub(crate) id: i64,
    /// 0 if the lease does not exist any more.
    #[prost(int64, tag = "3")]
    pub(crate) ttl: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LeaseRevokeRequest {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct LeaseLeasesResponse {
    #[prost(message, repeated, tag = "2")]
    leases: Vec<LeaseStatus>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct LeaseStatus {
    #[prost(int64, tag = "1")]
    id: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(crate) lease: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(string, tag = "2")]
    pub(crate) version: String,
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) raft_index: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
}

/// An empty message, or one with ignored fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Empty {}

// === impl EtcdCluster ===

impl EtcdCluster {
    pub(crate) fn new(endpoints: &[MemberAddress]) -> Result<Self, String> {
        Ok(Self {
            endpoints: endpoints.to_vec(),
            channels: super::channels(endpoints)?,
        })
    }

    /// Address of the leader.
    pub(crate) async fn leader_address(&self) -> Result<MemberAddress, Error> {
        for (number, server) in self.endpoints.iter().enumerate() {
            let status: Result<StatusResponse, String> = self.call(number, STATUS, Empty {}).await;
            let is_leader =
                |status: StatusResponse| status.header.is_some_and(|header| header.member_id == status.leader);
            if status.is_ok_and(is_leader) {
                return Ok(server.clone());
            }
        }
        Err(Error::Target("no server of etcd reports to be the leader".to_owned()))
    }

    async fn call<Request, Response>(
        &self,
        server: usize,
        path: &'static str,
        request: Request,
    ) -> Result<Response, String>
    where
        Request: Message + 'static,
        Response: Message + Default + 'static,
    {
        let mut grpc = ready(self.channels[server].clone()).await?;
        let codec = ProstCodec::<Request, Response>::default();
        let path = PathAndQuery::from_static(path);
        let response = grpc.unary(request.into_request(), path, codec).await;
        response
            .map(tonic::Response::into_inner)
            .map_err(|status| message(&status))
    }
}

impl LeaseTarget for EtcdCluster {
    async fn version(&self) -> Result<String, Error> {
        let status: Result<StatusResponse, String> = self.call(0, STATUS, Empty {}).await;
        let unknown = |problem| Error::Target(format!("{} returned no status: {problem}", self.endpoints[0]));
        status.map(|status| status.version).map_err(unknown)
    }

    fn server_count(&self) -> usize {
        self.channels.len()
    }

    async fn grant(&self, server: usize, ttl: LeaseTtl) -> Result<u64, String> {
        let seconds = ttl.as_ms().div_ceil(1_000);
        let request = LeaseGrantRequest {
            ttl: i64::try_from(seconds).expect("a TTL is at most a day"),
            id: 0,
        };
        let granted: LeaseGrantResponse = self.call(server, GRANT, request).await?;
        if granted.error.is_empty() {
            return Ok(granted.id.cast_unsigned());
        }
        Err(granted.error)
    }

    async fn register(&self, server: usize, offset: usize, leases: &[u64]) -> Result<(), String> {
        for (number, lease) in (offset..).zip(leases) {
            let request = PutRequest {
                key: format!("bench-hold/{number}").into_bytes(),
                value: b"10.0.0.1:80".to_vec(),
                lease: lease.cast_signed(),
            };
            let Empty {} = self.call(server, PUT, request).await?;
        }
        Ok(())
    }

    async fn revoke(&self, server: usize, lease: u64) {
        let id = lease.cast_signed();
        let _ignored: Result<Empty, String> = self.call(server, REVOKE, LeaseRevokeRequest { id }).await;
    }

    fn renew(&self, server: usize) -> RenewalStream {
        let (frames, queued_frames) = mpsc::unbounded_channel();
        let (messages, requests) = mpsc::unbounded_channel();
        let (sizes, frame_sizes) = mpsc::unbounded_channel();
        let (results_sender, results_receiver) = mpsc::channel(RESULTS_QUEUED_MAX);
        let mut pump = JoinSet::new();
        pump.spawn(split_frames(queued_frames, messages, sizes));
        pump.spawn(renew(
            self.channels[server].clone(),
            requests,
            frame_sizes,
            results_sender,
        ));
        RenewalStream {
            frames,
            results: results_receiver,
            tasks: pump,
        }
    }

    async fn log_index(&self) -> Result<u64, String> {
        let mut highest = 0;
        for server in 0..self.channels.len() {
            let status: StatusResponse = self.call(server, STATUS, Empty {}).await?;
            highest = highest.max(status.raft_index);
        }
        Ok(highest)
    }

    async fn lapsed(&self, leases: &[u64]) -> Result<u64, String> {
        let existing: LeaseLeasesResponse = self.call(0, LEASES, Empty {}).await?;
        let existing: HashSet<u64> = existing.leases.iter().map(|lease| lease.id.cast_unsigned()).collect();
        Ok(leases.iter().filter(|lease| !existing.contains(lease)).count() as u64)
    }
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, String> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX);
    grpc.ready().await.map_err(|error| error.to_string())?;
    Ok(grpc)
}

fn message(status: &Status) -> String {
    status.message().to_owned()
}

/// Sends one message for each lease of a frame, and passes on the size of the frame.
async fn split_frames(
    mut frames: mpsc::UnboundedReceiver<(u64, Vec<u64>)>,
    messages: mpsc::UnboundedSender<LeaseKeepAliveRequest>,
    sizes: mpsc::UnboundedSender<(u64, usize)>,
) {
    while let Some((frame, leases)) = frames.recv().await {
        if sizes.send((frame, leases.len())).is_err() {
            return;
        }
        for lease in leases {
            let id = lease.cast_signed();
            if messages.send(LeaseKeepAliveRequest { id }).is_err() {
                return;
            }
        }
    }
}

/// Assigns the responses to frames: they arrive in the order of the messages.
async fn renew(
    channel: Channel,
    requests: mpsc::UnboundedReceiver<LeaseKeepAliveRequest>,
    mut sizes: mpsc::UnboundedReceiver<(u64, usize)>,
    results_sender: mpsc::Sender<FrameResult>,
) {
    let Ok(mut grpc) = ready(channel).await else {
        return;
    };
    let requests = UnboundedReceiverStream::new(requests).into_streaming_request();
    let codec = ProstCodec::<LeaseKeepAliveRequest, LeaseKeepAliveResponse>::default();
    let path = PathAndQuery::from_static(KEEP_ALIVE);
    let Ok(opened) = grpc.streaming(requests, path, codec).await else {
        return;
    };
    let mut stream = opened.into_inner();
    while let Some((frame, leases)) = sizes.recv().await {
        for _ in 0..leases {
            let Ok(Some(response)) = stream.message().await else {
                return;
            };
            let renewed = u64::from(response.ttl > 0);
            let result = FrameResult {
                frame,
                renewed,
                lapsed: 1 - renewed,
            };
            if results_sender.send(result).await.is_err() {
                return;
            }
        }
    }
}
