//! While no majority has disk space, the cluster rejects commands that make the state grow, from any member.

use quorate_consensus::{DiskSpace, ProposeError, Retention, Shortage};
use quorate_model::{JoinNonce, LeaseId, LeaseTtl, MemberId, RemoveAfter, RequestKey, Sequence};
use quorate_state::{Command, Mutation, Outcome};

use crate::{
    cluster::{Cluster, DEADLINE, eventually},
    replication::long_register,
};

fn deregister(id: &str) -> Command {
    let Command::Mutate(Mutation::Register { key, .. }) = long_register(id) else {
        panic!("long_register must return a registration")
    };
    Command::Mutate(Mutation::Deregister { key, generation: None })
}

async fn propose(cluster: &Cluster, via: u64, leader: u64, command: &Command) -> Result<(), ProposeError> {
    let leader = leader.try_into().unwrap();
    let proposed = cluster.node(via).propose(leader, command.encode().unwrap(), DEADLINE);
    proposed.await.map(drop)
}

pub(crate) fn space(is_short: bool) -> DiskSpace {
    DiskSpace {
        free_bytes: Some(1),
        shortage: is_short.then_some(Shortage::Bytes),
    }
}

/// Three members that exchange their reports, and their leader.
async fn start() -> (Cluster, u64) {
    let mut cluster = Cluster::of(3, Retention::default()).await;
    let leader = cluster.leader().await;
    cluster.start_leader_failover(leader).await;
    (cluster, leader)
}

/// Reports the disks of these members, and waits until all members have drawn their conclusion.
async fn report(cluster: &Cluster, ids: &[u64], is_short: bool) {
    for id in ids {
        cluster.node(*id).monitoring().report_disk(space(is_short));
    }
    eventually("the same conclusion on all members", || {
        let mut nodes = (1..=3).map(|id| cluster.node(id));
        nodes
            .all(|node| node.monitoring().read_only_reason().is_some() == is_short)
            .then_some(())
    })
    .await;
}

fn followers(leader: u64) -> Vec<u64> {
    (1..=3).filter(|id| *id != leader).collect()
}

#[tokio::test]
async fn commands_that_make_the_state_grow_are_rejected_while_no_majority_has_disk_space() {
    let (cluster, leader) = start().await;
    let short = followers(leader);
    propose(&cluster, leader, leader, &long_register("web-1"))
        .await
        .unwrap();
    report(&cluster, &short, true).await;
    for via in 1..=3 {
        let refused = propose(&cluster, via, leader, &long_register("web-2")).await;
        let Err(ProposeError::ReadOnly(reason)) = refused else {
            panic!("{refused:?}")
        };
        assert!(
            reason.starts_with(&format!("member {} is short of disk", short[0])),
            "{reason}"
        );
    }
    propose(&cluster, short[0], leader, &deregister("web-1")).await.unwrap();
    // A new node may have to replace the member that is short of disk.
    let nonce = JoinNonce::new(7);
    let allocate = Command::AllocateMember { nonce };
    propose(&cluster, short[0], leader, &allocate).await.unwrap();
    report(&cluster, &short[..1], false).await;
    propose(&cluster, short[1], leader, &long_register("web-2"))
        .await
        .unwrap();
}

/// The registration as a write with a request key.
fn with_request_key(register: Command, lease: LeaseId, sequence: u64) -> Command {
    let Command::Mutate(mutation) = register else {
        panic!("long_register must return one mutation")
    };
    let sequence = Sequence::try_from(sequence).unwrap();
    let key = RequestKey::new(lease, sequence, Sequence::FIRST).unwrap();
    Command::Batch {
        key: Some(key),
        items: vec![(0, mutation)],
    }
}

#[tokio::test]
async fn repeated_write_returns_its_retained_outcome_in_a_read_only_cluster() {
    let (cluster, leader) = start().await;
    let short = followers(leader)[0];
    let propose_via_short_member = async |command: &Command| {
        let leader = leader.try_into().unwrap();
        let proposed = cluster.node(short).propose(leader, command.encode().unwrap(), DEADLINE);
        proposed.await.map(|applied| applied.outcome)
    };
    let grant = |incarnation: u64| Command::GrantLease {
        owner: None,
        incarnation: incarnation.try_into().unwrap(),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::default_for(LeaseTtl::default()),
        granted_at_ms: 0,
    };
    let Outcome::LeaseGranted { id, .. } = propose_via_short_member(&grant(1)).await.unwrap() else {
        panic!("the lease was not granted")
    };
    let write = with_request_key(long_register("web-1"), id, 1);
    let first = propose_via_short_member(&write).await.unwrap();
    report(&cluster, &followers(leader), true).await;
    assert_eq!(propose_via_short_member(&write).await, Ok(first));
    assert!(matches!(
        propose_via_short_member(&grant(1)).await,
        Ok(Outcome::LeaseGranted { .. })
    ));
    for new in [grant(2), with_request_key(long_register("web-2"), id, 2)] {
        let refused = propose_via_short_member(&new).await;
        assert!(matches!(refused, Err(ProposeError::ReadOnly(_))), "{refused:?}");
    }
}

#[tokio::test]
async fn leader_short_of_disk_hands_over_and_writes_continue() {
    let (cluster, short) = start().await;
    cluster.node(short).monitoring().report_disk(space(true));
    let new = eventually("another leader", || {
        cluster
            .node(short)
            .leader()
            .map(MemberId::get)
            .filter(|id| *id != short)
    })
    .await;
    propose(&cluster, short, new, &long_register("web-1")).await.unwrap();
}
