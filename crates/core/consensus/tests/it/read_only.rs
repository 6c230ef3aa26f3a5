//! While a voter is short of disk, the cluster rejects commands that make the state grow, from any member.

use quorate_consensus::{ProposeError, Retention};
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

/// Reports the disk of `id` to its leader, as a member does with every read index.
async fn report(cluster: &Cluster, id: u64, reason: Option<&str>) {
    cluster.node(id).report_disk(reason.map(ToOwned::to_owned));
    cluster.read_index(id).await;
}

#[tokio::test]
async fn commands_that_make_the_state_grow_are_rejected_while_a_voter_is_short_of_disk() {
    let cluster = Cluster::without_elections(3).await;
    let leader = cluster.leader().await;
    let short = (1..=3).find(|id| *id != leader).unwrap();
    propose(&cluster, leader, leader, &long_register("web-1"))
        .await
        .unwrap();
    report(&cluster, short, Some("there is too little space")).await;
    for via in 1..=3 {
        let refused = propose(&cluster, via, leader, &long_register("web-2")).await;
        let Err(ProposeError::ReadOnly(reason)) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(reason, format!("on member {short}, there is too little space"));
    }
    propose(&cluster, short, leader, &deregister("web-1")).await.unwrap();
    // A new node may have to replace the member that is short of disk.
    let nonce = JoinNonce::new(7);
    let allocate = Command::AllocateMember { nonce };
    propose(&cluster, short, leader, &allocate).await.unwrap();
    // Every member learns the reason with its next read index.
    for id in 1..=3 {
        let node = cluster.node(id);
        cluster.read_index(id).await;
        assert!(
            node.read_only_reason().is_some(),
            "member {id} does not report read-only"
        );
    }
    report(&cluster, short, None).await;
    propose(&cluster, short, leader, &long_register("web-2")).await.unwrap();
    for id in 1..=3 {
        let node = cluster.node(id);
        cluster.read_index(id).await;
        assert_eq!(node.read_only_reason(), None);
    }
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
async fn repeated_write_returns_its_retained_outcome_while_a_voter_is_short_of_disk() {
    let cluster = Cluster::without_elections(3).await;
    let leader = cluster.leader().await;
    let short = (1..=3).find(|id| *id != leader).unwrap();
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
    report(&cluster, short, Some("there is too little space")).await;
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
async fn leader_short_of_disk_rejects_writes_before_and_after_a_transfer() {
    let cluster = Cluster::of(3, Retention::default()).await;
    let leader = cluster.leader().await;
    cluster
        .node(leader)
        .report_disk(Some("there is too little space".to_owned()));
    let refused = propose(&cluster, leader, leader, &long_register("web-1")).await;
    assert!(matches!(refused, Err(ProposeError::ReadOnly(_))), "{refused:?}");
    cluster.node(leader).step_down(DEADLINE).await;
    let new = cluster.leader().await;
    assert_ne!(new, leader);
    eventually("member that follows the new leader", || {
        (cluster.node(leader).leader().map(MemberId::get) == Some(new)).then_some(())
    })
    .await;
    report(&cluster, leader, Some("there is too little space")).await;
    let refused = propose(&cluster, new, new, &long_register("web-1")).await;
    assert!(matches!(refused, Err(ProposeError::ReadOnly(_))), "{refused:?}");
}
