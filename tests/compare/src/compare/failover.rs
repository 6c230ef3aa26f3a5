//! Measures how long a cluster accepts no writes after its leader has failed.

use std::time::Duration;

use quorate_bench::{
    Error, LoadPlan, Workload,
    adapter::{Caller as _, LoadTarget, QuorateLoadTarget, run_name},
};
use quorate_model::MemberAddress;
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at},
};

use super::{cluster::Cluster, journal::WindowResult, member::Member, network::Partition, stage::Failure};
use crate::{
    Peer,
    targets::{ConsulLoadTarget, EtcdLoadTarget, ZooKeeperLoadTarget, leader_address},
};

/// Interval between two write attempts. They do not wait for each other.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// How long a cluster may take until it accepts writes again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than the kernel takes to accept or refuse a connection over the loopback interface.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);

/// Makes the leader fail, and returns the time until a follower acknowledges a write that began afterwards.
pub(super) async fn measure(cluster: &Cluster, failure: Failure) -> Result<WindowResult, Error> {
    let (leader, followers) = cluster.leader_and_followers().await?;
    let load = LoadPlan {
        connections: Some(followers.len()),
        callers: followers.len(),
        endpoints: followers,
        workload: Workload::RegisterPersistent,
        rate: None,
        instances: 0,
        time: Duration::ZERO,
        pids: Vec::new(),
    };
    let (peer, name) = (cluster.peer(), run_name());
    let failover = Failover {
        peer,
        failure,
        leader,
        followers: &load.endpoints,
    };
    let gap = match peer {
        Peer::Quorate | Peer::QuorateSegments => failover.write_gap(QuorateLoadTarget::new(&load, &name)?).await,
        Peer::Etcd => failover.write_gap(EtcdLoadTarget::new(&load, &name)?).await,
        Peer::ZooKeeper => failover.write_gap(ZooKeeperLoadTarget::new(&load, &name)).await,
        Peer::Consul => failover.write_gap(ConsulLoadTarget::new(&load, &name)).await,
    };
    gap.map(WindowResult::from)
}

/// One failure of a leader.
struct Failover<'a> {
    peer: Peer,
    failure: Failure,
    leader: MemberAddress,
    followers: &'a [MemberAddress],
}

// === impl Failover ===

impl Failover<'_> {
    async fn write_gap<T: LoadTarget>(&self, target: T) -> Result<Duration, Error> {
        let process = Member::at(&self.leader).await?;
        target.prepare().await?;
        for number in 0..self.followers.len() {
            // Opens the connections before the failure.
            let written = target.caller(number)?.call(number as u64).await;
            written.map_err(Error::Target)?;
        }
        let failed = Instant::now();
        let mut partition = None;
        match self.failure {
            Failure::Kill => process.kill()?,
            Failure::Stop => process.stop()?,
            Failure::Drop => partition = Some(Partition::around(&process)?),
        }
        let written = timeout_at(failed + RECOVERY_TIMEOUT, first_write(&target, self.followers.len())).await;
        let gap = failed.elapsed();
        written
            .map_err(|_| Error::Target("no write succeeded within a minute after the leader failed".to_owned()))??;
        if partition.is_some() {
            self.check_cut_off().await?;
        }
        self.check_replaced().await?;
        Ok(gap)
    }

    async fn check_cut_off(&self) -> Result<(), Error> {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.leader.to_string())).await;
        if connected.is_ok() {
            return Err(Error::Target("packets still reach the leader".to_owned()));
        }
        Ok(())
    }

    /// Fails unless the followers have another leader: otherwise the write has not waited for a failover.
    async fn check_replaced(&self) -> Result<(), Error> {
        let is_replaced = async || {
            let leader = leader_address(self.peer, self.followers).await;
            leader.is_ok_and(|leader| leader != self.leader)
        };
        let replaced = timeout(RECOVERY_TIMEOUT, async {
            while !is_replaced().await {
                sleep(WRITE_INTERVAL).await;
            }
        });
        let kept = |_| Error::Target("a write succeeded, but the failed leader was not replaced".to_owned());
        replaced.await.map_err(kept)
    }
}

/// Sends new writes to the followers in turn, until one of the writes is acknowledged.
async fn first_write<T: LoadTarget>(target: &T, mut number: usize) -> Result<(), Error> {
    let mut due = interval(WRITE_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut writes = JoinSet::new();
    loop {
        tokio::select! {
            _ = due.tick() => {
                number += 1;
                let mut caller = target.caller(number)?;
                writes.spawn(async move { caller.call(number as u64).await });
            }
            Some(written) = writes.join_next() => {
                if matches!(written, Ok(Ok(()))) {
                    return Ok(());
                }
            }
        }
    }
}
