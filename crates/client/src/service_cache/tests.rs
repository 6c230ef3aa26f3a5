//! Caches during failures of members.

use std::{sync::Arc, time::Duration};

use quorate_model::{Filter, Policy, Revision};
use quorate_proto::registry::watch_response::Told;
use tokio::time::timeout;

use crate::{
    Client, Reason, ServiceCache,
    testing::{
        EPOCH, MockMember, MockMembers, batch, deleted, describe, ended, instance, loads, progress, put, reset,
        restarted_instance, until,
    },
};

const SOON: Duration = Duration::from_secs(20);

struct Setup {
    members: MockMembers,
    member: Arc<MockMember>,
    cache: ServiceCache,
}

/// A cache with a subscription to one member, which has sent nothing yet.
async fn subscribed() -> Setup {
    let mut members = MockMembers::default();
    let (address, member) = members.start(&[]);
    let builder = Client::builder().endpoints([address]).discover(false);
    let client = builder.progress_interval(Duration::from_secs(60)).build().unwrap();
    let cache = client
        .cache(&"s".parse().unwrap(), Filter::default())
        .with_loads()
        .open();
    member.watches.wait_for_messages(1, 2).await;
    Setup { members, member, cache }
}

/// A cache that has received the state of revision 5.
async fn setup() -> Setup {
    let setup = subscribed().await;
    assert_eq!(setup.cache.revision(), None);
    setup.send(Told::Reset(reset(5, &[instance("a"), instance("b")]))).await;
    timeout(SOON, setup.cache.ready()).await.unwrap().unwrap();
    setup
}

// === impl Setup ===

impl Setup {
    async fn send(&self, status: Told) {
        self.member.watches.send(1, status).await;
    }

    /// Waits until the cache has this revision.
    async fn wait_for_revision(&self, revision: u64) {
        let mut status = self.cache.shared.status();
        let reached = status.wait_for(|status| {
            status
                .state
                .position
                .is_some_and(|at| at.revision == Revision::new(revision))
        });
        timeout(SOON, reached)
            .await
            .expect("the revision is reached in time")
            .unwrap();
    }

    fn ids(&self) -> Vec<String> {
        let state = self.cache.instances();
        state
            .instances
            .iter()
            .map(|instance| instance.key().id.to_string())
            .collect()
    }

    fn load(&self, id: &str) -> Option<u32> {
        let state = self.cache.instances();
        let instance = state.instances.iter().find(|instance| instance.key().id.as_str() == id);
        instance?.standing.load.map(quorate_model::Load::get)
    }

    /// Waits until exactly these revisions have been acknowledged.
    async fn expect_acknowledged(&self, revisions: &[u64]) {
        let expected: Vec<_> = revisions
            .iter()
            .map(|revision| format!("acknowledge 1 {revision}"))
            .collect();
        let messages = describe(&self.member.watches.wait_for_messages(1, 2 + revisions.len()).await);
        assert_eq!(messages[2..], expected);
    }
}

#[tokio::test]
async fn cache_applies_and_acknowledges_events() {
    let setup = setup().await;
    assert_eq!(setup.ids(), ["a", "b"]);
    setup.expect_acknowledged(&[5]).await;
    setup
        .send(Told::Batch(batch(
            7,
            vec![put(&instance("c")), deleted(&instance("a"))],
        )))
        .await;
    setup.wait_for_revision(7).await;
    assert_eq!(setup.ids(), ["b", "c"]);
    setup.send(progress(7, None)).await;
    setup.expect_acknowledged(&[5, 7]).await;
    setup.send(progress(9, Some(0))).await;
    setup.wait_for_revision(9).await;
    assert_eq!(setup.cache.epoch().unwrap().get(), EPOCH);
    let picked: Vec<_> = (0..4).map(|_| setup.cache.pick(&Policy::RoundRobin).unwrap()).collect();
    let ids: Vec<_> = picked.iter().map(|instance| instance.key().id.as_str()).collect();
    assert_eq!(ids, ["b", "c", "b", "c"]);
}

#[tokio::test]
async fn changes_only_notifies_of_changed_instances() {
    let setup = setup().await;
    let mut changes = setup.cache.changes();
    assert_eq!(changes.borrow_and_update().instances.len(), 2);
    setup.send(progress(6, None)).await;
    setup.wait_for_revision(6).await;
    assert!(!changes.has_changed().unwrap());
    setup.send(Told::Batch(batch(7, vec![deleted(&instance("a"))]))).await;
    timeout(SOON, changes.changed()).await.unwrap().unwrap();
    assert_eq!(changes.borrow_and_update().instances.len(), 1);
}

#[tokio::test]
async fn pick_in_progress_delays_the_acknowledgement() {
    let setup = setup().await;
    setup.expect_acknowledged(&[5]).await;
    let pick = setup
        .cache
        .pick_tracked(&Policy::Random, 0, |instance| instance.key().id.as_str() == "a")
        .unwrap();
    assert_eq!(pick.instance.key(), instance("a").key());
    setup.send(Told::Batch(batch(6, vec![deleted(&instance("a"))]))).await;
    setup.wait_for_revision(6).await;
    setup.send(progress(7, None)).await;
    setup.wait_for_revision(7).await;
    // Revision 7 is applied, but not acknowledged yet.
    let later = setup.cache.pick_tracked(&Policy::Random, 0, |_| true).unwrap();
    assert_eq!(later.instance.key(), instance("b").key());
    setup.expect_acknowledged(&[5]).await;
    drop(pick);
    setup.expect_acknowledged(&[5, 7]).await;
    // A pick from the acknowledged state delays nothing.
    setup.send(progress(8, None)).await;
    setup.expect_acknowledged(&[5, 7, 8]).await;
}

#[tokio::test]
async fn cache_serves_and_ages_while_all_members_are_down() {
    let setup = setup().await;
    assert_eq!(
        setup.cache.age(),
        None,
        "the cache has an age that no member has measured"
    );
    setup.send(progress(6, Some(1_000))).await;
    setup.wait_for_revision(6).await;
    let age = setup.cache.age().unwrap();
    assert!(age >= Duration::from_secs(1), "{age:?}");
    setup.member.watches.close_stream(None).await;
    let Setup { members, cache, .. } = setup;
    timeout(SOON, members.stop()).await.unwrap();
    assert!(
        cache.age().unwrap() > age,
        "the age does not grow while all members are down"
    );
    assert!(cache.pick(&Policy::Random).is_some());
    assert_eq!(cache.instances().instances.len(), 2);
    assert_eq!(cache.failure(), None);
}

#[tokio::test]
async fn revision_only_decreases_with_a_new_epoch() {
    let setup = setup().await;
    setup.send(Told::Reset(reset(4, &[]))).await;
    // The client disconnects from the member, and reconnects because there is no other one.
    let messages = describe(&setup.member.watches.wait_for_messages(2, 2).await);
    assert_eq!(messages[1], format!("subscribe 2 from {EPOCH}/5"));
    assert_eq!(setup.ids(), ["a", "b"]);
    let mut restored = reset(2, &[instance("z")]);
    restored.epoch = EPOCH + 1;
    setup.member.watches.send(2, Told::Reset(restored)).await;
    setup.wait_for_revision(2).await;
    assert_eq!(setup.cache.epoch().unwrap().get(), EPOCH + 1);
    assert_eq!(setup.ids(), ["z"]);
}

#[tokio::test]
async fn loads_are_preserved_when_instances_change() {
    let setup = setup().await;
    let load = |id: &str| setup.load(id);
    let mut changes = setup.cache.changes();
    setup.send(loads(&instance("a"), Some(7))).await;
    timeout(SOON, changes.changed()).await.unwrap().unwrap();
    assert_eq!((load("a"), load("b")), (Some(7), None));
    setup.send(Told::Batch(batch(8, vec![put(&instance("a"))]))).await;
    setup.wait_for_revision(8).await;
    assert_eq!(load("a"), Some(7), "a change removed the load");
    setup.send(Told::Reset(reset(9, &[instance("a")]))).await;
    setup.wait_for_revision(9).await;
    assert_eq!(load("a"), Some(7), "a reset removed the load");
    setup.send(Told::Batch(batch(10, vec![deleted(&instance("a"))]))).await;
    setup.send(Told::Batch(batch(11, vec![put(&instance("a"))]))).await;
    setup.wait_for_revision(11).await;
    assert_eq!(load("a"), Some(7), "the load was lost with a removed instance");
    changes.mark_unchanged();
    setup.send(loads(&instance("a"), None)).await;
    timeout(SOON, changes.changed()).await.unwrap().unwrap();
    assert_eq!(load("a"), None);
}

#[tokio::test]
async fn load_is_unknown_after_a_new_registration() {
    let setup = setup().await;
    setup.send(loads(&instance("a"), Some(7))).await;
    setup
        .send(Told::Batch(batch(8, vec![put(&restarted_instance("a"))])))
        .await;
    setup.wait_for_revision(8).await;
    assert_eq!(setup.load("a"), None);
    // The load may be received before the instance.
    setup.send(loads(&instance("c"), Some(3))).await;
    setup
        .send(Told::Batch(batch(9, vec![put(&restarted_instance("c"))])))
        .await;
    setup.wait_for_revision(9).await;
    assert_eq!(setup.load("c"), Some(3));
}

#[tokio::test]
async fn loads_that_the_next_member_does_not_send_are_removed() {
    let setup = setup().await;
    for id in ["a", "b"] {
        setup.send(loads(&instance(id), Some(7))).await;
    }
    setup.send(progress(6, None)).await;
    setup.wait_for_revision(6).await;
    assert_eq!((setup.load("a"), setup.load("b")), (Some(7), Some(7)));
    let watches = &setup.member.watches;
    watches.close_stream(None).await;
    watches.wait_for_messages(2, 2).await;
    assert_eq!(
        setup.load("a"),
        Some(7),
        "the load was removed before the next member sent its loads"
    );
    watches.send(2, loads(&instance("b"), Some(8))).await;
    watches.send(2, progress(7, None)).await;
    setup.wait_for_revision(7).await;
    assert_eq!((setup.load("a"), setup.load("b")), (None, Some(8)));
}

#[tokio::test]
async fn rejected_cache_serves_its_last_state_until_the_watch_is_accepted() {
    let setup = setup().await;
    setup.send(ended("LIMIT_EXCEEDED")).await;
    let mut status = setup.cache.shared.status();
    let failed = status.wait_for(|status| status.failure.is_some());
    timeout(SOON, failed).await.unwrap().unwrap();
    assert_eq!(setup.cache.failure().unwrap().reason(), Some(Reason::LimitExceeded));
    setup.cache.ready().await.unwrap();
    assert_eq!(setup.ids(), ["a", "b"]);
    // The cache retries automatically.
    let messages = describe(&setup.member.watches.wait_for_messages(2, 2).await);
    assert_eq!(messages[1], format!("subscribe 2 from {EPOCH}/5"));
    assert!(setup.cache.failure().is_some());
    let change = Told::Batch(batch(6, vec![deleted(&instance("a"))]));
    setup.member.watches.send(2, change).await;
    setup.wait_for_revision(6).await;
    assert_eq!(setup.cache.failure(), None);
    assert_eq!(setup.ids(), ["b"]);
}

#[tokio::test]
async fn ready_returns_each_rejection_once() {
    let subscribed = subscribed().await;
    subscribed.send(ended("LIMIT_EXCEEDED")).await;
    let refused = timeout(SOON, subscribed.cache.ready()).await.unwrap().unwrap_err();
    assert_eq!(refused.reason(), Some(Reason::LimitExceeded));
    let clone = subscribed.cache.clone();
    let mut again = std::pin::pin!(clone.ready());
    timeout(Duration::ZERO, &mut again)
        .await
        .expect_err("there is no new rejection");
    assert_eq!(subscribed.cache.failure(), Some(refused));
    subscribed.member.watches.wait_for_messages(2, 2).await;
    subscribed.member.watches.send(2, Told::Reset(reset(5, &[]))).await;
    timeout(SOON, again).await.unwrap().unwrap();
}

#[tokio::test]
async fn cache_recovers_after_all_members_rejected_it() {
    let setup = setup().await;
    let watches = &setup.member.watches;
    *watches.refuses.lock() = Some(Reason::Unimplemented);
    watches.close_stream(None).await;
    let mut status = setup.cache.shared.status();
    let failed = status.wait_for(|status| status.failure.is_some());
    timeout(SOON, failed).await.unwrap().unwrap();
    *watches.refuses.lock() = None;
    let messages = describe(&watches.wait_for_messages(2, 2).await);
    let id = messages[1].split(' ').nth(1).unwrap().parse().unwrap();
    watches.send(id, progress(6, None)).await;
    setup.wait_for_revision(6).await;
    assert_eq!(setup.cache.failure(), None);
}

#[tokio::test]
async fn watch_ends_with_the_last_clone() {
    let setup = setup().await;
    let clone = setup.cache.clone();
    drop(setup.cache);
    assert_eq!(clone.instances().instances.len(), 2);
    drop(clone);
    until(&setup.member.watches.ended, |ended| ended[..] == [Some(true)]).await;
}

#[tokio::test]
async fn closed_cache_has_ended_its_watch_and_is_empty() {
    let setup = setup().await;
    timeout(SOON, setup.cache.close()).await.unwrap();
    assert_eq!(setup.member.watches.ended.borrow()[..], [Some(true)]);
    assert_eq!(setup.cache.pick(&Policy::Weighted), None);
    assert_eq!(
        setup.cache.revision(),
        Some(Revision::new(5)),
        "the revision of the closed cache has changed"
    );
    assert!(matches!(
        setup.cache.failure(),
        Some(crate::Error::InvalidArgument { .. })
    ));
    timeout(SOON, setup.cache.close())
        .await
        .expect("the cache is already closed");
}
