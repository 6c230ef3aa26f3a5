//! The marks of xDS streams, as a barrier sees them.

use std::sync::atomic::Ordering;

use quorate_model::{Changes, Epoch};

use super::*;
use crate::{Hub, tests::ManualClock};

struct TestHub {
    hub: Hub,
    clock: Arc<ManualClock>,
}

fn service(name: &str) -> ServiceKey {
    ServiceKey {
        namespace: "shop".parse().unwrap(),
        service: name.parse().unwrap(),
    }
}

impl ProxyAccess for ReadableServices {
    fn readable(&self) -> Self {
        self.clone()
    }
}

impl TestHub {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::default());
        let hub = Hub::new(Limits::default(), clock.clone());
        Self { hub, clock }
    }

    /// A stream that has acknowledged its first endpoints of `web`. All have the same node.
    fn open(&self, readable: &str) -> ProxySession {
        self.open_session(0, readable)
    }

    fn open_session(&self, session: u64, readable: &str) -> ProxySession {
        let client = ProxyClient {
            session: session.try_into().ok(),
            node_id: "e".repeat(100),
            node_cluster: String::new(),
            user_agent: String::new(),
            address: String::new(),
            token: None,
            is_delta: true,
            wildcard: ReadableServices::All,
        };
        let readable = ReadableServices::matching(readable.parse().ok());
        let session = ProxySession::open(&self.hub, client, Box::new(readable.clone())).unwrap();
        session.set_readable(&readable, Revision::ZERO);
        session.watch(&service("web"));
        session.confirm(&session.take_changed(), false);
        session
    }

    fn change(&self, name: &str, revision: u64) {
        let changes = Changes {
            anew: vec![quorate_model::Resync::Scope(WatchScope::Service(service(name)))],
            ..Changes::default()
        };
        (self.hub.proxies()).apply(&EntryChanges::new(Epoch::new(1), Revision::new(revision), changes));
    }

    fn status(&self, revision: u64) -> AckStatus {
        let scope = WatchScope::Service(service("Web")).into();
        (self.hub).ack_status(&scope, Revision::new(revision), &[])
    }

    fn pass(&self, time: Duration) {
        (self.clock.0).fetch_add(time.as_millis().try_into().unwrap(), Ordering::Relaxed);
    }
}

#[test]
fn acknowledgement_confirms_only_changes_that_were_taken_before() {
    let hub = TestHub::new();
    let session = hub.open("shop/W*");
    hub.change("db", 4);
    assert_eq!(
        (hub.status(4).acknowledged, hub.status(4).applied_in),
        (1, Duration::ZERO)
    );
    hub.change("Web", 5);
    let taken = session.take_changed();
    hub.change("Web", 6);
    assert_eq!(hub.status(5).lagging[0].acknowledged, Revision::new(4));
    session.confirm(&taken, true);
    assert_eq!((hub.status(5).acknowledged, hub.status(5).applied_in), (1, APPLY_TIME));
    assert_eq!(hub.status(6).lagging[0].client, Some("e".repeat(64).parse().unwrap()));
}

#[test]
fn stream_that_may_not_read_a_service_does_not_delay_its_barrier() {
    let hub = TestHub::new();
    let session = hub.open("shop/db");
    hub.change("web", 5);
    assert_eq!(hub.status(5), AckStatus::default());
    drop(session);
    assert_eq!(hub.status(5), AckStatus::default());
}

#[test]
fn stream_lags_only_by_its_current_permission_for_the_written_spelling() {
    let hub = TestHub::new();
    let (_other_spelling, revoked) = (hub.open("shop/WEB"), hub.open("none"));
    revoked.set_readable(&ReadableServices::All, Revision::ZERO);
    hub.change("Web", 5);
    assert_eq!(hub.status(5), AckStatus::default());
}

#[test]
fn disconnected_stream_lags_until_its_time_is_over_although_its_node_has_another_one() {
    let hub = TestHub::new();
    drop(hub.open("*/*"));
    let sibling = hub.open("*/*");
    assert_eq!((hub.status(5).lagging.len(), hub.status(5).acknowledged), (1, 1));
    hub.pass(2 * RECONNECT_TIME);
    sibling.close();
    drop(sibling);
    assert_eq!(hub.status(5).lagging, []);
}

#[test]
fn silent_client_lags_until_its_bound_is_over() {
    let (hub, bound) = (TestHub::new(), quorate_model::client_bounds::GRPC_XDS);
    let silent = hub.open("*/*");
    silent.await_for(bound);
    drop(silent);
    hub.pass(bound.saturating_sub(RECONNECT_TIME));
    assert_eq!(hub.status(5).lagging[0].remaining, Some(RECONNECT_TIME));
    hub.pass(2 * RECONNECT_TIME);
    assert_eq!(hub.status(5).lagging, []);
}
