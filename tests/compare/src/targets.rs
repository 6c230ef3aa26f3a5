//! Adapters for other products, and the choice of the adapter for a measurement.

use std::future::pending;

use quorate_bench::{
    Error, LoadFigures, LoadPlan, WatchFigures, WatchPlan, Workload,
    adapter::{ChangeMarker, QuorateCluster, RenewalTarget, run_load, run_name, uri, watch_with},
};
use quorate_model::MemberAddress;
use tonic::transport::{Channel, Endpoint};

use crate::Peer;

mod consul;
pub(crate) mod etcd;
mod keys;
mod zookeeper;

pub(crate) use self::{
    consul::ConsulLoadTarget,
    etcd::{EtcdCluster, EtcdLoadTarget},
    keys::{KeyCall, KeyLoadTarget, VALUE_LEN},
    zookeeper::ZooKeeperLoadTarget,
};
use self::{consul::ConsulWatchTarget, etcd::EtcdWatchTarget, keys::KeyWatchTarget};

/// Measures the calls of a product.
pub(crate) async fn load(peer: Peer, plan: &LoadPlan) -> Result<LoadFigures, Error> {
    let plan = plan.checked()?;
    let is_quorate_only = matches!(
        plan.workload,
        Workload::ResolveBounded | Workload::ResolveAtLeast | Workload::Pick
    );
    match (peer, plan.workload) {
        (Peer::Quorate | Peer::QuorateSegments, _) => quorate_bench::load(&plan, pending()).await,
        (Peer::Etcd, workload) if workload.renews() => {
            let target = EtcdCluster::new(&plan.endpoints).map_err(Error::Target)?;
            run_load(RenewalTarget::new(target, &plan), plan, pending()).await
        }
        (Peer::Etcd, _) if !is_quorate_only => {
            run_load(EtcdLoadTarget::new(&plan, &run_name())?, plan, pending()).await
        }
        (Peer::ZooKeeper, workload) if !workload.renews() && !is_quorate_only => {
            run_load(ZooKeeperLoadTarget::new(&plan, &run_name()), plan, pending()).await
        }
        (
            Peer::Consul,
            Workload::RegisterPersistent | Workload::Deregister | Workload::Resolve | Workload::ResolveLinearizable,
        ) => run_load(ConsulLoadTarget::new(&plan, &run_name()), plan, pending()).await,
        _ => Err(peer.unsupported()),
    }
}

/// Measures the delivery of changes.
pub(crate) async fn watch(peer: Peer, plan: &WatchPlan) -> Result<WatchFigures, Error> {
    match peer {
        Peer::Quorate | Peer::QuorateSegments => quorate_bench::watch(plan, pending()).await,
        Peer::Etcd => watch_with(plan, pending(), EtcdWatchTarget::new).await,
        Peer::Consul => watch_with(plan, pending(), ConsulWatchTarget::new).await,
        Peer::ZooKeeper => Err(peer.unsupported()),
    }
}

/// Measures the delivery of the changes of a key.
pub(crate) async fn watch_key(peer: Peer, plan: &WatchPlan) -> Result<WatchFigures, Error> {
    watch_with(plan, pending(), |endpoints, at, _| {
        KeyWatchTarget::new(peer, endpoints, at)
    })
    .await
}

/// Address of the current leader.
pub(crate) async fn leader_address(peer: Peer, addresses: &[MemberAddress]) -> Result<MemberAddress, Error> {
    match peer {
        Peer::Quorate | Peer::QuorateSegments => {
            QuorateCluster::new(addresses)
                .map_err(Error::Target)?
                .leader_address()
                .await
        }
        Peer::Etcd => {
            EtcdCluster::new(addresses)
                .map_err(Error::Target)?
                .leader_address()
                .await
        }
        Peer::ZooKeeper => zookeeper::leader_address(addresses).await,
        Peer::Consul => consul::leader_address(addresses).await,
    }
}

/// A connection to each server, which is opened on demand.
fn channels(endpoints: &[MemberAddress]) -> Result<Vec<Channel>, String> {
    let connect = |address| Endpoint::from_shared(uri(address)).map(|endpoint| endpoint.connect_lazy());
    let channels: Result<Vec<_>, _> = endpoints.iter().map(connect).collect();
    channels.map_err(|error| error.to_string())
}

/// The marker in the value of a watched key, which follows the first space.
fn marker_of(value: &str) -> Option<ChangeMarker> {
    ChangeMarker::parse(value.split_once(' ')?.1)
}

/// The fields of a registration in Quorate, as JSON for products that store one value for each instance.
pub(crate) fn instance_json(number: u64) -> String {
    let [.., a, b, c] = number.to_be_bytes();
    format!(
        r#"{{"address":"10.{a}.{b}.{c}","port":8080,"protocol":"grpc","version":"1.4.0","zone":"a","metadata":{{"team":"shop","build":"2f1c"}},"tags":["blue"]}}"#
    )
}
