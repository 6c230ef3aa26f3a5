//! The clients of member 2 in the barriers of member 1.

mod mirrors;

use futures::FutureExt as _;
use quorate_model::MemberId;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn id(member: u64) -> MemberId {
    member.try_into().unwrap()
}

impl TestHub {
    fn serving(run: u64) -> Self {
        Self::serving_at(run, "a:1")
    }

    fn serving_at(run: u64, address: &'static str) -> Self {
        Self::new().serve(run, address)
    }

    fn serve(self, run: u64, address: &'static str) -> Self {
        let rosters = self.rosters();
        rosters.set_member(id(2));
        let mut serving = Box::pin(async move { rosters.serve(run.try_into().unwrap(), address).await });
        assert_eq!((&mut serving).now_or_never(), None);
        #[expect(clippy::disallowed_methods, reason = "the task ends with the test")]
        tokio::spawn(serving);
        self
    }

    fn rosters(&self) -> Rosters {
        Rosters::of(&self.hub)
    }

    /// Returns the number of changed clients in each page.
    async fn copy(&self, member: u64, source: &Self) -> Vec<usize> {
        let (mut counts, mut has_more) = (Vec::new(), true);
        while has_more {
            let page = source
                .rosters()
                .page(self.rosters().position(id(member)))
                .await
                .unwrap();
            counts.push(page.changed.len());
            has_more = page.has_more;
            self.rosters().record(id(member), Some(page));
        }
        counts
    }

    /// Removes member 2, and returns the sessions that a write to a scope names.
    fn missing_in(&self, scope: WatchScope) -> Vec<u64> {
        self.rosters().update(&[id(1), id(3)]);
        let lagging = self.hub.ack_status(&scope.into(), Revision::new(1), &[]).lagging;
        assert!(lagging.iter().all(|session| session.former_member == Some(id(2))));
        lagging
            .iter()
            .map(|session| session.session.map_or(0, SessionId::get))
            .collect()
    }

    fn restarted(&self) -> Self {
        let restarted = Self::new();
        restarted
            .rosters()
            .restore(self.rosters().take_changed().unwrap(), id(2), false);
        restarted
    }

    fn dismiss(&self, name: Option<&str>, address: Option<&str>) -> usize {
        let (service, address) = (name.map(service), address.map(str::to_owned));
        self.rosters().dismiss(&Dismissal { service, address })
    }

    fn missing(&self) -> Vec<u64> {
        self.missing_in(WatchScope::Service(service("Web")))
    }
}

#[tokio::test]
async fn client_of_a_removed_member_delays_only_the_services_that_it_reads() {
    let (own, removed) = (TestHub::new(), TestHub::serving(1));
    let [_reader, changing, gone] = [1, 2, 3].map(|session| removed.open_session(session, "shop/*"));
    let _denied = removed.open_session(4, "shop/db");
    own.copy(2, &removed).await;
    own.rosters().update(&[id(1), id(2)]);
    assert_eq!(own.status(1).lagging, []);

    changing.unwatch(&service("web"));
    changing.watch(&service("db"));
    drop(gone);
    assert_eq!(own.copy(2, &removed).await, [1]);
    assert_eq!(own.missing(), [1]);
    assert_eq!(own.missing_in(WatchScope::Service(service("db"))), [2]);
    let counts = ["shop", "other"].map(|name| own.missing_in(WatchScope::Namespace(name.parse().unwrap())).len());
    assert_eq!(counts, [2, 0]);
}

#[tokio::test]
async fn client_is_named_until_it_arrives_at_any_member_or_is_dismissed() {
    let (own, removed, third) = (TestHub::new(), TestHub::serving(1), TestHub::serving(2));
    let streams = [1, 2].map(|session| removed.open_session(session, "shop/*"));
    streams[1].watch(&service("db"));
    own.copy(2, &removed).await;
    assert_eq!(own.dismiss(None, None), 0, "the clients are connected");
    let _there = third.open_session(1, "shop/*");
    own.copy(3, &third).await;
    assert_eq!(own.missing(), [1, 2]);

    third.pass(SECOND);
    own.pass(SECOND * 86_400);
    own.copy(3, &third).await;
    assert_eq!(own.missing(), [2]);
    assert_eq!(own.dismiss(None, Some("192.0.2.1")), 0);
    assert_eq!(own.dismiss(Some("WEB"), None), 1);
    let own = own.restarted();
    assert_eq!(own.missing().len(), 0);
    assert_eq!(own.missing_in(WatchScope::Service(service("db"))), [2]);
}

#[tokio::test]
async fn summary_keeps_the_existing_and_readable_services_until_a_dismissal() {
    let own = TestHub::serving(1);
    for (session, name) in [(1, "wiki"), (2, "wrong"), (3, "db")] {
        let stream = own.open_session(session, "shop/w*");
        stream.watch(&service(name));
        stream.add_to_summary(|key| *key != service("wrong"));
    }
    let own = own.restarted();
    let counts = || ["web", "wiki", "wrong", "db"].map(|it| own.missing_in(WatchScope::Service(service(it))).len());
    assert_eq!(counts(), [1, 1, 0, 0]);
    assert_eq!(own.dismiss(Some("web"), Some("several")), 1);
    assert_eq!(counts(), [0, 1, 0, 0]);
}

#[tokio::test]
async fn silent_client_is_named_after_a_restart_of_its_member_unless_it_has_arrived_or_was_dismissed() {
    let (own, other) = (TestHub::serving(1), TestHub::serving_at(3, "c:1"));
    let streams = [1, 2, 3].map(|session| own.open_session(session, "shop/*"));
    own.copy(2, &own).await;
    streams[..2].iter().for_each(ProxySession::mark_absent);
    let _moved = other.open_session(1, "shop/*");
    other.pass(SECOND);
    own.copy(3, &other).await;
    own.copy(2, &own).await;
    assert_eq!(streams.each_ref().map(ProxySession::is_awaited), [false, true, true]);
    let named_after_restart = async || {
        let restarted = own.restarted();
        restarted.copy(2, &TestHub::serving(2)).await;
        restarted.status(1).lagging.len()
    };
    assert_eq!(named_after_restart().await, 2);
    assert_eq!(own.dismiss(None, None), 1);
    assert_eq!(streams.each_ref().map(ProxySession::is_awaited), [false, false, true]);
    assert_eq!(named_after_restart().await, 1, "the connected client");
}

#[tokio::test]
async fn unknown_clients_are_named_after_a_removal_unless_a_member_responds_at_their_address() {
    let (own, third) = (TestHub::new(), TestHub::serving_at(2, "c:1"));
    own.rosters().add_unknown_clients(id(2), "a:1");
    assert_eq!(own.missing().len(), 0, "without xDS");
    let _stream = third.open_session(1, "shop/*");
    own.copy(3, &third).await;
    own.rosters().add_unknown_clients(id(2), "a:1");
    assert_eq!((own.status(1).lagging.len(), own.dismiss(None, None)), (0, 0));
    let removed = own.restarted();
    own.rosters().remove_unknown_clients(id(2), false);
    assert_eq!(own.missing().len(), 0, "the member has stopped");

    assert_eq!(removed.missing_in(WatchScope::Service(service("any"))), [0]);
    let replaced = removed.restarted();
    replaced.copy(1, &TestHub::serving(6)).await;
    assert_eq!(replaced.missing(), [0]);
    replaced.pass(SECOND * 400);
    assert_eq!(replaced.missing().len(), 0);
    assert_eq!((removed.dismiss(Some("web"), None), removed.missing().len()), (1, 0));
    assert_eq!(removed.missing_in(WatchScope::Service(service("any"))), [0]);
    assert_eq!((removed.dismiss(None, Some("a")), removed.missing().len()), (1, 0));
}

#[tokio::test]
async fn clients_of_an_earlier_process_are_kept_and_restored() {
    let (own, earlier, later) = (TestHub::new(), TestHub::serving(1), TestHub::serving(2));
    let _streams =
        [(&earlier, 1), (&earlier, 2), (&later, 2)].map(|(hub, session)| hub.open_session(session, "shop/*"));
    later.pass(SECOND);
    own.copy(2, &earlier).await;
    own.copy(2, &later).await;

    assert_eq!(own.restarted().missing(), [1, 2]);
    own.copy(2, &later).await;
    assert_eq!(own.rosters().take_changed(), None);
}

#[tokio::test]
async fn closed_stream_leaves_the_copy_and_keeps_another_stream_of_its_session() {
    let (own, removed) = (TestHub::new(), TestHub::serving(1));
    let (_first, second) = (removed.open_session(1, "shop/web"), removed.open_session(1, "shop/db"));
    second.watch(&service("db"));
    own.copy(2, &removed).await;
    drop(second);
    own.copy(2, &removed).await;
    assert_eq!(own.missing(), [1]);
    assert_eq!(own.missing_in(WatchScope::Service(service("db"))).len(), 0);
}

#[tokio::test]
async fn client_of_a_stopped_member_is_missing_unless_it_has_left_before_the_stop() {
    let (own, earlier) = (TestHub::new(), TestHub::serving(1));
    let [exited, interrupted] = [1, 2].map(|session| earlier.open_session(session, "shop/*"));
    own.copy(2, &earlier).await;
    drop(exited);
    earlier.rosters().begin_stop(1.try_into().unwrap());
    drop(interrupted);
    own.rosters()
        .record_stop(id(2), earlier.rosters().last_streams().unwrap());
    own.copy(2, &TestHub::serving(2)).await;
    assert_eq!(own.status(1).lagging.len(), 1);
    assert_eq!(own.missing(), [2]);
}

#[tokio::test]
async fn new_member_names_a_missing_client_after_the_removal_of_all_earlier_members() {
    let (own, first, second) = (TestHub::new(), TestHub::serving(1), TestHub::serving(2));
    let _stream = first.open_session(1, "shop/*");
    second.copy(2, &first).await;
    assert_eq!(second.missing(), [1]);
    own.copy(4, &second).await;
    assert_eq!(own.copy(4, &second).await, [0]);
    assert_eq!(own.missing(), [1]);
}

#[tokio::test]
async fn large_roster_is_copied_once_in_pages() {
    let (own, removed) = (TestHub::new(), TestHub::serving(1));
    let streams: Vec<_> = (1..=1_001)
        .map(|session| removed.open_session(session, "shop/*"))
        .collect();
    assert_eq!(own.copy(2, &removed).await, [1_000, 1]);
    assert_eq!(own.copy(2, &removed).await, [0]);
    for stream in &streams[..3] {
        (0..5_000).for_each(|number| stream.watch(&service(&format!("s{number}"))));
    }
    assert_eq!(own.copy(2, &removed).await, [2, 1]);
    assert_eq!(own.missing().len(), 1_001);
}

#[tokio::test]
async fn restart_leaves_the_clients_missing_that_were_connected_at_the_stop() {
    for (is_orderly, missing) in [(true, 1), (false, 2)] {
        let own = TestHub::serving(1);
        let [exited, interrupted] = [1, 2].map(|session| own.open_session(session, "shop/*"));
        own.copy(2, &own).await;
        drop(exited);
        if is_orderly {
            own.rosters().begin_stop(1.try_into().unwrap());
            drop(interrupted);
            own.rosters().close();
        }
        let own = own.restarted().serve(2, "a:1");
        own.copy(2, &own).await;
        assert_eq!(own.status(1).lagging.len(), missing);
        own.rosters().update(&[id(2)]);
        let _connected = own.open_session(3, "shop/*");
        let (first, after) = ProxyStatus::list(&own.hub, &quorate_model::PageRequest::new(missing, None));
        let (second, end) = ProxyStatus::list(&own.hub, &quorate_model::PageRequest::new(missing, after));
        assert!(first.iter().all(|client| client.former_member == Some(id(2))));
        assert_eq!((first.len(), second.len(), end), (missing, 1, None));
    }
}

#[tokio::test]
async fn stop_of_a_removed_member_outweighs_the_roster_of_the_next_removed_member() {
    let (own, next) = (TestHub::new(), TestHub::serving(1));
    next.rosters().set_uses_xds();
    next.rosters().add_unknown_clients(id(2), "b:1");
    assert_eq!(next.missing(), [0]);
    own.copy(4, &next).await;
    own.rosters().remove_unknown_clients(id(2), true);
    assert_eq!(own.missing().len(), 0);
}
