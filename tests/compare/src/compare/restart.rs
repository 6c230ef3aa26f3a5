//! Measures how long a killed member takes from its restart until it serves all data again.

use std::time::Duration;

use quorate_bench::{
    Error, LoadPlan, Workload,
    adapter::{Caller as _, LoadTarget, QuorateLoadTarget, run_name},
};
use quorate_model::MemberAddress;
use tokio::time::{Instant, sleep, timeout};

use super::{
    cluster::{Cluster, READY_WITHIN},
    journal::WindowResult,
    member::Member,
    preload,
    stage::WriteTime,
};
use crate::{
    Peer,
    targets::{EtcdLoadTarget, ZooKeeperLoadTarget},
};

/// Timeout of one read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay after a read that did not return the data.
const READ_INTERVAL: Duration = Duration::from_millis(2);

/// Kills a follower, restarts it, and returns the time until a read at this member returns an instance that was
/// registered after `instances` others.
pub(super) async fn measure(cluster: &mut Cluster, instances: u64, written: WriteTime) -> Result<WindowResult, Error> {
    let peer = cluster.peer();
    let elapsed = match peer {
        Peer::Quorate | Peer::QuorateSegments => {
            time_until_served(cluster, instances, written, QuorateLoadTarget::new).await
        }
        Peer::Etcd => time_until_served(cluster, instances, written, EtcdLoadTarget::new).await,
        Peer::ZooKeeper => {
            let target = |plan: &LoadPlan, name: &str| Ok(ZooKeeperLoadTarget::new(plan, name));
            time_until_served(cluster, instances, written, target).await
        }
        Peer::Consul => Err(peer.unsupported()),
    };
    elapsed.map(WindowResult::from)
}

async fn time_until_served<T: LoadTarget>(
    cluster: &mut Cluster,
    instances: u64,
    written: WriteTime,
    target: impl Fn(&LoadPlan, &str) -> Result<T, Error>,
) -> Result<Duration, Error> {
    let peer = cluster.peer();
    let name = run_name();
    let write = async |addresses: &[MemberAddress]| {
        // Closes the connections to the member that is killed next.
        drop(preload::preload(peer, addresses, Workload::RegisterPersistent, instances).await?);
        target(&probe_plan(addresses), &name)?.prepare().await
    };
    if written == WriteTime::BeforeKill {
        write(cluster.addresses()).await?;
    }
    let (leader, mut followers) = cluster.leader_and_followers().await?;
    let address = followers.pop().expect("a cluster has three members at least");
    let member = Member::at(&address).await?;
    member.kill()?;
    member.wait_for_exit().await?;
    if written == WriteTime::WhileDown {
        followers.push(leader);
        write(&followers).await?;
    }
    let target = target(&probe_plan(&[address]), &name)?;
    let started = Instant::now();
    cluster.restart_member(&member)?;
    wait_until_served(&target).await?;
    Ok(started.elapsed())
}

/// Plan that registers a single instance under a separate prefix after all others, and reads it at these servers.
fn probe_plan(addresses: &[MemberAddress]) -> LoadPlan {
    LoadPlan {
        endpoints: addresses.to_vec(),
        workload: Workload::Resolve,
        callers: addresses.len(),
        connections: Some(addresses.len()),
        rate: None,
        instances: 1,
        time: Duration::ZERO,
        pids: Vec::new(),
    }
}

/// Reads until the instance is returned.
async fn wait_until_served<T: LoadTarget>(target: &T) -> Result<(), Error> {
    let until = Instant::now() + READY_WITHIN;
    loop {
        let read = async {
            target.connect().await?;
            target.caller(0)?.call(0).await.map_err(Error::Target)
        };
        let problem = match timeout(READ_TIMEOUT, read).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        if Instant::now() > until {
            return Err(Error::Target(format!(
                "a restarted member does not return what was written: {problem}; see its log"
            )));
        }
        sleep(READ_INTERVAL).await;
    }
}
