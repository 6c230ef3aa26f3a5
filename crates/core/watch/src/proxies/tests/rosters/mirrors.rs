//! The records of the mirror with the id 7.

use quorate_model::TokenId;

use super::*;
use crate::{WatchSession, WrittenScope};

impl TestHub {
    fn mirror_session(&self) -> WatchSession {
        let watcher = Watcher {
            client: None,
            session: None,
            address: String::new(),
        };
        self.hub.open_session(watcher).unwrap()
    }

    fn mirror(&self, (id, former): (u64, u64), token: u64, readable: &str) -> Result<MirrorSubscription, usize> {
        let mirror = Mirror {
            id: id.try_into().unwrap(),
            namespace: "shop".parse().unwrap(),
            readable: ReadableServices::matching(readable.parse().ok()),
            is_export: false,
            token: Some(TokenId::from_random(token)),
        };
        MirrorSubscription::open(&self.hub, &self.mirror_session(), mirror, former.try_into().ok())
    }

    fn awaits(&self, name: &str) -> bool {
        self.missing_in(WatchScope::Service(service(name))) == [7]
    }
}

#[tokio::test]
async fn mirror_is_named_for_its_services_after_a_restart_and_the_removal_of_its_member() {
    let (own, other) = (TestHub::new(), TestHub::serving(1));
    drop(other.mirror((7, 0), 1, "shop/w*").unwrap());
    other.rosters().update(&[id(2)]);
    own.copy(2, &other).await;
    for hub in [own.restarted(), other.restarted(), own] {
        assert_eq!([hub.awaits("web"), hub.awaits("db")], [true, false]);
        assert_eq!((hub.rosters().uses_xds(), hub.hub.status().proxies.missing), (false, 0));
        let copies = WrittenScope::Copies(service("web"));
        assert_eq!(hub.hub.ack_status(&copies, Revision::new(1), &[]).lagging, []);
    }
}

#[tokio::test]
async fn dismissal_applies_only_while_the_mirror_is_away() {
    let hub = TestHub::serving(1);
    drop(hub.mirror((7, 0), 1, "shop/*").unwrap());
    assert_eq!(hub.dismiss(Some("web"), None), 1);
    assert_eq!([hub.awaits("web"), hub.awaits("db")], [false, true]);
    let returned = hub.mirror((7, 0), 1, "shop/*").unwrap();
    assert_eq!(hub.dismiss(None, None), 0);
    drop(returned);
    assert!(hub.awaits("web"));
    assert_eq!(hub.dismiss(None, Some("mirror-000000")), 1);
    assert!(!hub.awaits("web"));
}

#[tokio::test]
async fn record_is_replaced_after_an_acknowledgement_with_its_token_or_its_permissions() {
    for (ids, token, readable, stays) in [
        ((7, 0), 2, "shop/web", true),
        ((7, 0), 2, "shop/db", true),
        ((7, 7), 2, "shop/db", true),
        ((8, 0), 1, "shop/web", true),
        ((7, 0), 1, "shop/db", false),
        ((7, 7), 2, "shop/web", false),
        ((8, 7), 2, "*/*", false),
    ] {
        let (own, other) = (TestHub::serving(1), TestHub::serving(2));
        drop(own.mirror((7, 0), 1, "shop/web").unwrap());
        own.rosters().update(&[id(2)]);
        other.copy(1, &own).await;
        let successor = other.mirror(ids, token, readable).unwrap();
        own.copy(3, &other).await;
        assert!(own.awaits("web"));
        successor.acknowledge();
        own.copy(3, &other).await;
        assert_eq!(own.awaits("web"), stays, "{ids:?} with token {token} for {readable}");
    }
}

#[tokio::test]
async fn token_at_its_limit_of_mirrors_keeps_its_own_and_leaves_room_for_others() {
    let hub = TestHub::serving(1);
    let refusal = |mirror: u64, token: u64| hub.mirror((mirror, 0), token, "shop/*").err();
    assert_eq!((1..=1_024).find_map(|mirror| refusal(mirror, 1)), None);
    assert_eq!(
        [refusal(2_000, 1), refusal(7, 1), refusal(2_000, 2)],
        [Some(1_024), None, None]
    );
}

#[tokio::test]
async fn restored_cluster_names_an_export_for_exactly_its_services_and_their_copies() {
    let (former, hub) = (TestHub::serving(1), TestHub::serving(2));
    let export = Mirror {
        id: 7_u64.try_into().unwrap(),
        namespace: "shop".parse().unwrap(),
        readable: ReadableServices::matching((10..99).map(|number| format!("shop/w{number}").parse().unwrap())),
        is_export: true,
        token: Some(TokenId::from_random(1)),
    };
    drop(MirrorSubscription::open(&former.hub, &former.mirror_session(), export, None).unwrap());
    let (recorded, _) = former.rosters().mirrors(&[]);
    let records: Vec<_> = recorded.iter().cloned().collect();
    assert_eq!(records.len(), 2);
    let stored = StoredRosters::after_restore(&[(id(2), "a:1".to_owned())], false, &records);
    hub.rosters().restore(stored, id(2), false);
    assert_eq!(["w10", "w98", "db"].map(|name| hub.awaits(name)), [true, true, false]);
    let copies = WrittenScope::Copies(service("w10"));
    assert_eq!(hub.hub.ack_status(&copies, Revision::new(1), &[]).lagging.len(), 1);
    assert_eq!(hub.rosters().mirrors(&[id(1)]), (recorded, false));
    for (token, stays) in [(2, true), (1, false)] {
        let narrower = hub.mirror((7, 0), token, "shop/db").unwrap();
        narrower.acknowledge();
        hub.copy(1, &hub).await;
        assert_eq!([hub.awaits("w10"), hub.awaits("w98")], [stays; 2], "token {token}");
    }
}

#[tokio::test]
async fn dismissal_of_a_token_ends_only_its_records() {
    let hub = TestHub::serving(1);
    for (mirror, token) in [(7, 1), (8, 2), (9, 2)] {
        drop(hub.mirror((mirror, 0), token, "shop/*").unwrap());
    }
    let label = Mirror::token_label(TokenId::from_random(2));
    assert_eq!(hub.dismiss(None, Some(label.as_str())), 2);
    assert!(hub.awaits("web"));
}

#[tokio::test]
async fn mirror_is_long_missing_a_minute_after_its_last_subscription() {
    let hub = TestHub::serving(1);
    let is_long_missing_after = |ms| {
        hub.clock.0.fetch_add(ms, Ordering::Relaxed);
        hub.rosters().update(&[id(2)]);
        let scope = WrittenScope::from(WatchScope::Service(service("web")));
        hub.hub.ack_status(&scope, Revision::new(1), &[]).lagging[0].is_long_missing
    };
    for _ in 0..2 {
        let subscription = hub.mirror((7, 0), 1, "shop/*").unwrap();
        assert_eq!([0, 61_000].map(is_long_missing_after), [false, false]);
        drop(subscription);
        assert_eq!([0, 60_000, 1].map(is_long_missing_after), [false, false, true]);
    }
}

#[tokio::test]
async fn export_is_named_for_its_readable_services_and_their_copies_until_it_is_withdrawn() {
    let hub = TestHub::serving(1);
    let readable = ReadableServices::matching(["*/w*", "shop/db"].map(|it| it.parse().unwrap()));
    let export = Mirror {
        id: 7_u64.try_into().unwrap(),
        namespace: "shop".parse().unwrap(),
        readable: readable.among(&["shop/web", "shop/api*"].map(|it| it.parse().unwrap())),
        is_export: true,
        token: Some(TokenId::from_random(1)),
    };
    drop(MirrorSubscription::open(&hub.hub, &hub.mirror_session(), export, None).unwrap());
    assert_eq!(
        ["web", "web2", "db", "api"].map(|name| hub.awaits(name)),
        [true, false, false, false]
    );
    let copies = WrittenScope::Copies(service("web"));
    assert_eq!(hub.hub.ack_status(&copies, Revision::new(1), &[]).lagging.len(), 1);
    let purge = hub.mirror((7, 7), 2, "shop/w*").unwrap();
    purge.acknowledge();
    hub.copy(1, &hub).await;
    assert!(!hub.awaits("web"));
}

#[tokio::test]
async fn only_the_latest_acknowledged_subscription_of_an_id_replaces_records() {
    let hub = TestHub::serving(1);
    let all = ["shop/a", "shop/b", "shop/c"].map(|readable| hub.mirror((7, 0), 1, readable).unwrap());
    for subscription in &all {
        subscription.acknowledge();
        assert_eq!(hub.rosters().page(None).await.unwrap().arrived.len(), 2);
    }
    let [first, second, _latest] = all;
    drop((first, second));
    hub.copy(1, &hub).await;
    assert_eq!(["a", "b", "c"].map(|name| hub.awaits(name)), [false, false, true]);
}

#[tokio::test]
async fn patterns_of_exports_count_towards_the_limit_of_their_token() {
    let hub = TestHub::serving(1);
    let refused = (1..100_u64).find(|number| {
        let export = Mirror {
            id: (*number).try_into().unwrap(),
            namespace: "shop".parse().unwrap(),
            readable: ReadableServices::matching((0..64).map(|it| format!("shop/w{it}").parse().unwrap())),
            is_export: true,
            token: Some(TokenId::from_random(1)),
        };
        MirrorSubscription::open(&hub.hub, &hub.mirror_session(), export, None).is_err()
    });
    assert_eq!(refused, Some(65));
}

#[tokio::test]
async fn only_a_new_or_dismissed_record_waits_for_the_disk_and_for_a_peer() {
    let hub = TestHub::serving(1);
    let rosters = hub.rosters();
    let is_admitted = || {
        hub.mirror((7, 0), 1, "shop/*")
            .unwrap()
            .wait_until_recorded()
            .now_or_never()
            .is_some()
    };
    rosters.hold_new_mirrors();
    for dismissed in [Some("web"), None, None] {
        assert!(!is_admitted());
        let new = rosters.wait_for_new_mirrors().await;
        let position = rosters.page_for_peer(None).await.map(|page| page.position);
        rosters.page(position).await.unwrap();
        rosters.admit_mirrors(&new, true);
        assert!(!is_admitted());
        rosters.page_for_peer(position).await.unwrap();
        rosters.admit_mirrors(&new, true);
        assert!(is_admitted());
        assert_eq!(hub.dismiss(dismissed, None), 1);
    }
}
