//! Discovery of members and of the leader.

use quorate_model::{ServiceName, Term};
use quorate_proto::{cluster as cluster_pb, registry::ResponseHeader};

use super::*;
use crate::{
    Client, Error, Leader, TcpConnector,
    testing::{self, Behavior, MockMember, MockMembers, header, refusing_address},
};

fn pool(given: &[&MemberAddress]) -> MemberPool {
    let factory = ChannelFactory {
        connector: Arc::new(TcpConnector),
        credentials: Arc::default(),
        connect_timeout: Duration::from_secs(1),
    };
    MemberPool::new(given.iter().copied().cloned().collect(), None, true, factory)
}

fn address(port: u16) -> MemberAddress {
    format!("10.0.0.1:{port}").parse().unwrap()
}

fn id(id: u64) -> MemberId {
    id.try_into().unwrap()
}

fn order(pool: &MemberPool, for_write: bool) -> Vec<MemberAddress> {
    let pool = pool.by_preference(for_write);
    pool.iter().map(|channel| channel.address().clone()).collect()
}

/// Updates the member list.
fn update_members(pool: &MemberPool, members: impl IntoIterator<Item = (MemberId, MemberAddress)>, complete: bool) {
    pool.update_members(members, LogIndex::new(5), complete);
}

/// The header of a response of member 1, in a term with the given leader.
fn header_with_leader(term: u64, leader: Option<(u64, u16)>) -> Header {
    Header {
        leader: leader.map(|(member, port)| Leader {
            id: id(member),
            address: Some(address(port)),
        }),
        term: Term::new(term),
        ..header(7).try_into().unwrap()
    }
}

#[test]
fn writes_prefer_the_leader_and_reads_the_member_that_responded_last() {
    let pool = pool(&[&address(1), &address(2), &address(3)]);
    let all = |pool: &MemberPool| pool.by_preference(false);
    pool.record_response(&all(&pool)[1], false, &header_with_leader(2, Some((3, 3))));
    assert_eq!(order(&pool, false), [address(2), address(3), address(1)]);
    assert_eq!(order(&pool, true), [address(3), address(2), address(1)]);
    // A response of the leader to a write does not attract reads.
    pool.record_response(&pool.by_preference(true)[0], true, &header_with_leader(2, Some((3, 3))));
    assert_eq!(order(&pool, false)[0], address(2));

    // A member that lags behind reports the leader of an earlier term.
    pool.record_response(&all(&pool)[0], false, &header_with_leader(1, Some((1, 1))));
    assert_eq!(order(&pool, true)[0], address(3));
    pool.record_response(&all(&pool)[0], false, &header_with_leader(3, None));
    assert_eq!(order(&pool, true)[0], address(2));
    pool.record_response(&all(&pool)[0], false, &header_with_leader(3, Some((1, 1))));
    assert_eq!(order(&pool, true)[0], address(1));
    pool.record_failure(&pool.by_preference(true)[0]);
    assert_eq!(
        order(&pool, true)[0],
        address(2),
        "the leader is still preferred after a failed write"
    );
}

#[test]
fn former_leader_is_not_preferred_again_after_a_failure_of_the_new_leader() {
    let pool = pool(&[&address(1), &address(2), &address(3)]);
    let all = pool.by_preference(false);
    pool.record_response(&all[1], false, &header_with_leader(2, Some((3, 3))));
    pool.record_failure(&all[2]);
    pool.record_response(&all[1], false, &header_with_leader(1, Some((1, 1))));
    assert_eq!(order(&pool, true)[0], address(2));
}

#[test]
fn leader_of_a_new_cluster_is_preferred_despite_its_lower_term() {
    let pool = pool(&[&address(1), &address(2), &address(3)]);
    let channel = &pool.by_preference(false)[0];
    pool.record_response(channel, false, &header_with_leader(9, Some((3, 3))));
    let header = Header {
        cluster_id: ClusterId::new(8),
        ..header_with_leader(1, Some((2, 2)))
    };
    pool.record_response(channel, false, &header);
    assert_eq!(order(&pool, true)[0], address(2));
}

#[test]
fn removed_members_are_dropped_but_configured_addresses_stay() {
    let pool = pool(&[&address(1)]);
    update_members(
        &pool,
        [(id(1), address(1)), (id(2), address(2)), (id(3), address(3))],
        true,
    );
    assert_eq!(order(&pool, false), [address(1), address(2), address(3)]);
    // A member that lags behind may not know all members.
    update_members(&pool, [(id(4), address(4))], false);
    assert_eq!(order(&pool, false), [address(1), address(2), address(3), address(4)]);
    update_members(&pool, [(id(3), address(3)), (id(4), address(4))], true);
    assert_eq!(order(&pool, false), [address(1), address(3), address(4)]);
    assert!(pool.remove(&pool.by_preference(false)[1]));
    assert!(
        !pool.remove(&pool.by_preference(false)[0]),
        "a configured member was removed"
    );
    assert_eq!(order(&pool, false), [address(1), address(4)]);
}

#[test]
fn client_switches_clusters_only_if_not_pinned_and_the_old_one_is_gone() {
    let (ours, other) = (ClusterId::new(7), ClusterId::new(8));
    let pool = pool(&[&address(1), &address(2), &address(3)]);
    update_members(&pool, [(id(4), address(4))], true);
    let all = pool.by_preference(false);
    for channel in &all {
        assert_eq!(pool.check_cluster(channel, ours), Ok(()));
    }
    for channel in &all[..3] {
        assert_eq!(pool.check_cluster(channel, other), Err(ours));
        assert_eq!(
            order(&pool, false).last(),
            Some(channel.address()),
            "a member of another cluster is not tried last"
        );
    }
    // The last member of the old cluster turns out to be removed.
    assert!(pool.remove(&all[3]));
    assert_eq!(pool.check_cluster(&all[0], other), Ok(()));
    assert_eq!(pool.check_cluster(&all[1], ours), Err(other));

    let pinned = MemberPool::new(vec![address(1)], Some(ours), true, pool.factory.clone());
    let channel = &pinned.by_preference(false)[0];
    assert_eq!(pinned.check_cluster(channel, other), Err(ours));
}

#[tokio::test]
async fn cooldowns_of_an_outage_do_not_delay_the_switch_to_a_restored_cluster() {
    let (ours, restored) = (ClusterId::new(7), ClusterId::new(8));
    let pool = pool(&[&address(1), &address(2), &address(3)]);
    for channel in pool.by_preference(false) {
        assert_eq!(pool.check_cluster(&channel, ours), Ok(()));
        channel.start_cooldown();
    }
    let results = [(); 3].map(|()| pool.check_cluster(&pool.by_preference(false)[0], restored));
    assert_eq!(results, [Err(ours), Err(ours), Ok(())]);
}

#[tokio::test]
async fn half_of_the_addresses_are_not_enough_to_switch_clusters() {
    let (ours, other) = (ClusterId::new(7), ClusterId::new(8));
    let pool = pool(&[&refusing_address(), &address(2)]);
    let all = pool.by_preference(false);
    assert_eq!(pool.check_cluster(&all[0], ours), Ok(()));
    let send = |_, _: tonic::Request<()>| async { Ok(tonic::Response::new(())) };
    all[0].send(&(), &send, Duration::from_secs(5)).await.unwrap_err();
    assert_eq!(all[0].cluster(), None);
    assert_eq!(pool.check_cluster(&all[1], other), Err(ours));
}

#[test]
fn number_of_discovered_members_is_limited() {
    let pool = pool(&[&address(1)]);
    let members = |from: u64| (from..from + 100).map(|number| (id(number), address(u16::try_from(number).unwrap())));
    update_members(&pool, members(100), true);
    update_members(&pool, members(1_000), false);
    assert_eq!(order(&pool, false).len(), 1 + MEMBERS_MAX);
}

/// Creates a client that only knows this member, and has not connected yet.
fn client(endpoint: &MemberAddress) -> Client {
    Client::builder().endpoints([endpoint.clone()]).seed(1).build().unwrap()
}

/// Sets the members and the leader that `member` reports.
fn report_members(member: &MockMember, members: &[(u64, &MemberAddress)], leader: (u64, &MemberAddress)) {
    let members = members.iter().map(|(id, address)| cluster_pb::Member {
        id: *id,
        peer_address: "10.0.0.1:7400".into(),
        client_address: address.to_string(),
        voter: true,
        ..Default::default()
    });
    *member.members.lock() = members.collect();
    *member.header.lock() = ResponseHeader {
        leader_id: leader.0,
        leader_address: leader.1.to_string(),
        ..header(7)
    };
}

async fn register(client: &Client) -> Result<(), Error> {
    let service: ServiceName = "s".parse().unwrap();
    let registered = client
        .register(&service, &"i".parse().unwrap(), testing::registration())
        .await;
    registered.map(|_| ())
}

#[tokio::test]
async fn client_with_one_endpoint_discovers_the_leader_and_new_members() {
    let (mut old, mut new) = (MockMembers::default(), MockMembers::default());
    let (first, member) = old.start(&[]);
    let (second, leader) = new.start(&[]);
    let members = [(1, &first), (2, &second)];
    report_members(&member, &members, (2, &second));
    report_members(&leader, &members, (2, &second));

    let client = client(&first);
    client.list_services().await.unwrap();
    assert_eq!(
        (member.request_count(), leader.request_count()),
        (2, 0),
        "expected one read and one request for the member list"
    );
    register(&client).await.unwrap();
    assert_eq!(leader.registrations.lock().len(), 1);
    old.stop().await;
    for _ in 0..3 {
        client.list_services().await.unwrap();
        register(&client).await.unwrap();
    }
}

#[tokio::test]
async fn without_discovery_only_configured_endpoints_are_used() {
    let mut members = MockMembers::default();
    let (first, member) = members.start(&[]);
    let (second, other) = members.start(&[]);
    report_members(&member, &[(1, &first), (2, &second)], (2, &second));
    let builder = Client::builder().endpoints([first]).discover(false);
    let client = builder.build().unwrap();
    client.list_services().await.unwrap();
    register(&client).await.unwrap();
    assert_eq!((member.request_count(), other.request_count()), (2, 0));
}

#[tokio::test]
async fn unreachable_leader_is_skipped() {
    let mut members = MockMembers::default();
    let (first, member) = members.start(&[]);
    let unreachable = refusing_address();
    report_members(&member, &[(1, &first), (2, &unreachable)], (2, &unreachable));
    let client = client(&first);
    for _ in 0..3 {
        register(&client).await.unwrap();
    }
    assert_eq!(member.registrations.lock().len(), 3);
}

#[tokio::test]
async fn discovered_address_that_now_belongs_to_another_cluster_is_removed() {
    let mut members = MockMembers::default();
    let (first, member) = members.start(&[
        Behavior::Respond,
        Behavior::Respond,
        Behavior::Refuse(crate::Reason::Stopping),
    ]);
    let (second, foreign) = members.start_in(8, &[]);
    report_members(&member, &[(1, &first), (2, &second)], (1, &first));
    let client = client(&first);
    client.list_services().await.unwrap();
    client.list_services().await.unwrap();
    assert_eq!(foreign.request_count(), 1);
    client.list_services().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_list_is_refreshed_periodically() {
    let pool = pool(&[&address(1)]);
    assert!(
        pool.claim_refresh(),
        "no refresh is due although there is no member list"
    );
    assert!(!pool.claim_refresh(), "two callers claimed the same refresh");
    tokio::time::advance(REFRESH_INTERVAL).await;
    assert!(pool.claim_refresh());
    update_members(&pool, [(id(1), address(1))], true);
    // The member list has changed, reported by any member.
    let after = |index| Header {
        members_index: LogIndex::new(index),
        ..header_with_leader(1, Some((1, 1)))
    };
    let channel = &pool.by_preference(false)[0];
    pool.record_header(channel, &after(6));
    assert!(!pool.claim_refresh(), "a refresh is due again immediately");
    tokio::time::advance(REFRESH_INTERVAL_MIN).await;
    assert!(pool.claim_refresh());
    pool.update_members([(id(1), address(1))], LogIndex::new(6), true);
    pool.record_header(channel, &after(6));
    pool.record_header(channel, &after(5));
    tokio::time::advance(REFRESH_INTERVAL_MIN).await;
    assert!(
        !pool.claim_refresh(),
        "a refresh is due although the list is up to date"
    );
    pool.refresh_failed();
    assert!(pool.claim_refresh(), "no refresh is due although the last one failed");
}
