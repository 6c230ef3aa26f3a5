//! Puts and gets keys. Quorate and etcd share all code but the messages.
//!
//! Consecutive calls go to different members, so that the position of the leader does not affect a result.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use quorate_bench::{
    Error, LoadPlan,
    adapter::{Caller, LeaseTarget as _, LoadTarget, QuorateCluster, call_unary, check_count, connections, run_name},
};
use quorate_model::MemberAddress;
use quorate_proto::registry::{self as pb, consistency::Mode};
use tonic::{client::Grpc, transport::Channel};

use super::{
    EtcdCluster,
    etcd::{self, Empty},
};
use crate::Peer;

mod watch_target;

pub(crate) use watch_target::KeyWatchTarget;

const PUT: &str = "/quorate.registry.v1.Keys/PutKey";
const GET: &str = "/quorate.registry.v1.Keys/GetKey";
const DELETE_PREFIX: &str = "/quorate.registry.v1.Keys/DeletePrefix";

/// Length of an ordinary value, in bytes.
pub(crate) const VALUE_LEN: usize = 256;

/// Concurrent puts of [`KeyLoadTarget::put_all`].
const WRITERS: usize = 256;

/// The call that callers repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyCall {
    /// Writes a value of this length that differs from the current one.
    Put { len: usize },
    /// Reads a key.
    Get { is_linearizable: bool },
}

/// A product that stores keys.
#[derive(Debug, Clone, Copy)]
enum Product {
    Quorate,
    Etcd,
}

/// The keys of one run in a cluster.
struct KeyStore {
    product: Product,
    endpoints: Vec<MemberAddress>,
    connections: Vec<Channel>,
    prefix: String,
}

/// Keys that callers put or get in turn. It is its own caller, because all callers share all connections.
#[derive(Clone)]
pub(crate) struct KeyLoadTarget {
    store: Arc<KeyStore>,
    call: KeyCall,
    keys: u64,
}

/// The response to a get. Both products have the entry in the same field, and it is not decoded.
#[derive(Clone, PartialEq, Eq, Message)]
struct Entries {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    entries: Vec<Bytes>,
}

// === impl KeyStore ===

impl KeyStore {
    fn new(peer: Peer, endpoints: &[MemberAddress], connections: Vec<Channel>) -> Result<Self, Error> {
        let product = match peer {
            Peer::Quorate | Peer::QuorateSegments => Product::Quorate,
            Peer::Etcd => Product::Etcd,
            Peer::ZooKeeper | Peer::Consul => return Err(peer.unsupported()),
        };
        Ok(Self {
            product,
            endpoints: endpoints.to_vec(),
            connections,
            prefix: format!("{}/", run_name()),
        })
    }

    async fn version(&self) -> Result<String, Error> {
        let endpoints = &self.endpoints;
        match self.product {
            Product::Quorate => QuorateCluster::new(endpoints).map_err(Error::Target)?.version().await,
            Product::Etcd => EtcdCluster::new(endpoints).map_err(Error::Target)?.version().await,
        }
    }

    /// The connection for the call with this number.
    fn grpc(&self, number: u64) -> Grpc<Channel> {
        let index = usize::try_from(number).unwrap_or_default() % self.connections.len();
        Grpc::new(self.connections[index].clone())
    }

    fn key(&self, index: u64) -> String {
        format!("{}{index}", self.prefix)
    }

    async fn put(&self, number: u64, key: String, value: Vec<u8>) -> Result<(), String> {
        let grpc = &mut self.grpc(number);
        match self.product {
            Product::Quorate => {
                let request = pb::PutKeyRequest {
                    key,
                    value: value.into(),
                    ..pb::PutKeyRequest::default()
                };
                let response: pb::WriteKeysResponse = call_unary(grpc, PUT, request).await?;
                // Quorate would skip most of the work that etcd does.
                if response.changed == 0 {
                    return Err("a put has not changed its key".to_owned());
                }
                Ok(())
            }
            Product::Etcd => {
                let request = etcd::PutRequest {
                    key: key.into_bytes(),
                    value,
                    lease: 0,
                };
                call_unary(grpc, etcd::PUT, request).await.map(|Empty {}| ())
            }
        }
    }

    async fn get(&self, number: u64, key: String, is_linearizable: bool) -> Result<(), String> {
        let grpc = &mut self.grpc(number);
        let found: Entries = match self.product {
            Product::Quorate => {
                let mode = if is_linearizable {
                    Mode::Linearizable(pb::consistency::Linearizable {})
                } else {
                    Mode::Stale(pb::consistency::Stale {})
                };
                let request = pb::GetKeyRequest {
                    key,
                    consistency: Some(pb::Consistency { mode: Some(mode) }),
                    ..pb::GetKeyRequest::default()
                };
                call_unary(grpc, GET, request).await?
            }
            Product::Etcd => {
                let request = etcd::RangeRequest {
                    key,
                    range_end: String::new(),
                    serializable: !is_linearizable,
                };
                call_unary(grpc, etcd::RANGE, request).await?
            }
        };
        check_count(found.entries.len(), 1)
    }

    /// Deletes all keys of the run. Errors are ignored.
    async fn clear(&self) {
        let (grpc, prefix) = (&mut self.grpc(0), self.prefix.clone());
        let _ignored: Result<Empty, String> = match self.product {
            Product::Quorate => {
                let request = pb::DeletePrefixRequest {
                    prefix,
                    ..pb::DeletePrefixRequest::default()
                };
                call_unary(grpc, DELETE_PREFIX, request).await
            }
            Product::Etcd => {
                let request = etcd::DeleteRangeRequest {
                    range_end: etcd::prefix_end(&prefix),
                    key: prefix,
                };
                call_unary(grpc, etcd::DELETE, request).await
            }
        };
    }
}

// === impl KeyLoadTarget ===

impl KeyLoadTarget {
    /// Uses the endpoints and the number of connections of the plan.
    pub(crate) fn new(peer: Peer, plan: &LoadPlan, call: KeyCall, keys: u64) -> Result<Self, Error> {
        let store = Arc::new(KeyStore::new(peer, &plan.endpoints, connections(plan)?)?);
        Ok(Self { store, call, keys })
    }

    /// Makes a put of an ordinary value for each number.
    pub(crate) async fn put_all(&self, numbers: Range<u64>) -> Result<(), Error> {
        let numbers = stream::iter(numbers).map(Ok);
        let written = numbers.try_for_each_concurrent(WRITERS, |number| self.put(number, VALUE_LEN));
        written.await.map_err(Error::Target)
    }

    async fn put(&self, number: u64, len: usize) -> Result<(), String> {
        let key = self.store.key(number % self.keys);
        self.store.put(number, key, value(number, len)).await
    }
}

impl LoadTarget for KeyLoadTarget {
    type Caller = Self;

    async fn version(&self) -> Result<String, Error> {
        self.store.version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        if matches!(self.call, KeyCall::Put { .. }) {
            return Ok(());
        }
        self.put_all(0..self.keys).await?;
        // Make sure that each member has the keys before stale reads are measured.
        for number in 0..self.store.connections.len() as u64 {
            let found = self.store.get(number, self.store.key(0), true).await;
            found.map_err(Error::Target)?;
        }
        Ok(())
    }

    fn caller(&self, _number: usize) -> Result<Self, Error> {
        Ok(self.clone())
    }

    async fn clean_up(&self) {
        self.store.clear().await;
    }
}

impl Caller for KeyLoadTarget {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        match self.call {
            KeyCall::Put { len } => self.put(number, len).await,
            KeyCall::Get { is_linearizable } => {
                let key = self.store.key(number % self.keys);
                self.store.get(number, key, is_linearizable).await
            }
        }
    }
}

/// Bytes that differ for each number and cannot be compressed, from a xorshift generator.
fn value(number: u64, len: usize) -> Vec<u8> {
    // The state must not be 0. The odd factor spreads neighbouring numbers.
    let mut state = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut value = vec![0; len];
    for chunk in value.chunks_mut(8) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        chunk.copy_from_slice(&state.to_le_bytes()[..chunk.len()]);
    }
    value
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn values_have_the_requested_length_and_no_repeated_part() {
        let values: Vec<_> = (0..1_000).map(|number| value(number, VALUE_LEN)).collect();
        let parts: BTreeSet<_> = values.iter().flat_map(|value| value.chunks(8)).collect();
        assert_eq!(parts.len(), 1_000 * VALUE_LEN / 8);
        assert_eq!(value(0, 13).len(), 13);
    }
}
