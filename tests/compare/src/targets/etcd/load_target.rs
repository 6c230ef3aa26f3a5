//! Registers and resolves instances in etcd: one key for each instance, with the fields of a registration as its value.

use std::{
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use quorate_bench::{
    Error, LoadPlan,
    adapter::{
        Freshness, LeaseTarget as _, LoadTarget, Registry, RegistryCaller, call_unary, check_count, connections,
        revoke_all,
    },
};
use tokio::time::sleep;
use tonic::{client::Grpc, transport::Channel};

use super::{
    Empty, EtcdCluster, GRANT, LeaseGrantRequest, LeaseGrantResponse, PUT, PutRequest,
    watch_target::{DELETE, DeleteRangeRequest, prefix_end},
};
use crate::targets::instance_json;

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";

/// A Range response whose keys are counted but not decoded, because the benchmark measures the servers.
#[derive(Clone, PartialEq, Eq, Message)]
struct EtcdKeys {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    keys: Vec<Bytes>,
}

/// TTL of instances with a lease, in seconds, as for Quorate.
const TTL_SECONDS: i64 = 60;

/// Longer than the interval at which etcd commits buffered writes to its database.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster of etcd that callers register and resolve in.
pub(crate) struct EtcdLoadTarget {
    etcd: Arc<EtcdCluster>,
    connections: Vec<Channel>,
    plan: LoadPlan,
    prefix: String,
    leases: Leases,
}

/// Leases granted by all callers, to revoke them at the end.
type Leases = Arc<Mutex<Vec<u64>>>;

/// Operations of one caller.
pub(crate) struct EtcdRegistry {
    grpc: Grpc<Channel>,
    instances: usize,
    prefix: String,
    leases: Leases,
    /// Lease of the instance that the caller registers repeatedly.
    reused_lease: Option<i64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RangeRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
    /// Whether the server may answer from its own state.
    #[prost(bool, tag = "7")]
    pub(crate) serializable: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct DeleteRangeResponse {
    #[prost(int64, tag = "2")]
    deleted: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

// === impl EtcdLoadTarget ===

impl EtcdLoadTarget {
    /// `name` is the prefix of all keys.
    pub(crate) fn new(plan: &LoadPlan, name: &str) -> Result<Self, Error> {
        Ok(Self {
            etcd: Arc::new(EtcdCluster::new(&plan.endpoints).map_err(Error::Target)?),
            connections: connections(plan)?,
            plan: plan.clone(),
            prefix: format!("{name}/"),
            leases: Leases::default(),
        })
    }

    fn registry(&self, number: usize) -> EtcdRegistry {
        let channel = self.connections[number % self.connections.len()].clone();
        EtcdRegistry {
            grpc: Grpc::new(channel).max_decoding_message_size(super::RESPONSE_LEN_MAX),
            instances: self.plan.instances,
            prefix: self.prefix.clone(),
            leases: Arc::clone(&self.leases),
            reused_lease: None,
        }
    }
}

impl LoadTarget for EtcdLoadTarget {
    type Caller = RegistryCaller<EtcdRegistry>;

    async fn version(&self) -> Result<String, Error> {
        self.etcd.version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        if !self.plan.workload.reads() {
            return Ok(());
        }
        let mut writer = self.registry(0);
        for number in 0..self.plan.instances as u64 {
            let request = put(format!("{}{number}", writer.read_prefix()), number, 0);
            let written: Result<Empty, String> = call_unary(&mut writer.grpc, PUT, request).await;
            written.map_err(Error::Target)?;
        }
        writer.flush_buffers().await.map_err(Error::Target)?;
        // Make sure that each server has the keys before stale reads are measured.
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
        // Revoking a lease deletes its keys. Thousands of leases that expire later would disturb the next measurement.
        let leases = std::mem::take(&mut *self.leases.lock().unwrap_or_else(PoisonError::into_inner));
        revoke_all(&self.etcd, &leases).await;
        let all = DeleteRangeRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
        };
        let _ignored: Result<Empty, String> = self.etcd.call(0, DELETE, all).await;
    }
}

// === impl EtcdRegistry ===

impl EtcdRegistry {
    async fn put(&mut self, number: u64, lease: i64) -> Result<(), String> {
        let request = put(self.key(number), number, lease);
        let Empty {} = call_unary(&mut self.grpc, PUT, request).await?;
        Ok(())
    }

    async fn grant(&mut self) -> Result<i64, String> {
        let request = LeaseGrantRequest {
            ttl: TTL_SECONDS,
            id: 0,
        };
        let granted: LeaseGrantResponse = call_unary(&mut self.grpc, GRANT, request).await?;
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        leases.push(granted.id.cast_unsigned());
        Ok(granted.id)
    }

    /// Waits until etcd has emptied its write buffers.
    ///
    /// For each read, etcd 3.4 copies the buffer of uncommitted writes, which keeps its largest size until a commit
    /// without keys. After a batch of 100 keys it answered 70 reads a second, and 10,000 after this method.
    async fn flush_buffers(&mut self) -> Result<(), String> {
        // The first grant may share its commit with earlier keys.
        for _ in 0..2 {
            sleep(COMMIT_INTERVAL).await;
            self.grant().await?;
        }
        sleep(COMMIT_INTERVAL).await;
        Ok(())
    }

    fn key(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }

    /// Prefix of the keys that are read.
    fn read_prefix(&self) -> String {
        format!("{}read/", self.prefix)
    }
}

impl Registry for EtcdRegistry {
    async fn register(&mut self, number: u64) -> Result<(), String> {
        let lease = self.grant().await?;
        self.put(number, lease).await
    }

    async fn reregister(&mut self, number: u64) -> Result<(), String> {
        let lease = match self.reused_lease {
            Some(lease) => lease,
            None => self.grant().await?,
        };
        self.reused_lease = Some(lease);
        self.put(number, lease).await
    }

    async fn register_persistent(&mut self, number: u64) -> Result<(), String> {
        self.put(number, 0).await
    }

    async fn register_batch(&mut self, numbers: Range<u64>) -> Result<(), String> {
        let puts = numbers.map(|number| RequestOp {
            put: Some(put(self.key(number), number, 0)),
        });
        let request = TxnRequest {
            success: puts.collect(),
        };
        let Empty {} = call_unary(&mut self.grpc, TXN, request).await?;
        Ok(())
    }

    async fn deregister(&mut self, number: u64) -> Result<(), String> {
        // Without an end, the request deletes a single key.
        let request = DeleteRangeRequest {
            key: self.key(number),
            range_end: String::new(),
        };
        let response: DeleteRangeResponse = call_unary(&mut self.grpc, DELETE, request).await?;
        check_count(usize::try_from(response.deleted).unwrap_or_default(), 1)
    }

    async fn resolve(&mut self, freshness: Freshness) -> Result<(), String> {
        let request = RangeRequest {
            key: self.read_prefix(),
            range_end: prefix_end(&self.read_prefix()),
            serializable: freshness != Freshness::Linearizable,
        };
        let found: EtcdKeys = call_unary(&mut self.grpc, RANGE, request).await?;
        check_count(found.keys.len(), self.instances)
    }

    async fn pick(&mut self) -> Result<(), String> {
        Err("etcd has no operation that picks one key".to_owned())
    }
}

fn put(key: String, number: u64, lease: i64) -> PutRequest {
    PutRequest {
        key: key.into_bytes(),
        value: instance_json(number).into_bytes(),
        lease,
    }
}
