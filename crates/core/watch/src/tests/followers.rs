//! The indexes of a member lose only the changes of the services that cause a backlog.

use super::*;
use crate::{CatalogChange, Follower};

fn follow(hub: &TestHub) -> Arc<Follower> {
    let follower = hub.inner.follow(vec![service("web").namespace]);
    assert!(matches!(follower.pull(), CatalogChange::Replaced));
    follower
}

/// For each entry, the number of its listed changes and its unlisted scopes.
fn pull(follower: &Follower) -> Vec<(usize, Vec<Resync>)> {
    let CatalogChange::Batches(batches) = follower.pull() else {
        panic!("the state was replaced");
    };
    batches.into_iter().map(|it| (it.items.len(), it.unlisted)).collect()
}

fn unlisted(name: &str) -> Vec<Resync> {
    vec![Resync::Scope(WatchScope::Service(service(name)))]
}

fn with_history_of(ring_bytes_max: usize) -> TestHub {
    TestHub::new(Limits {
        ring_bytes_max,
        ..Limits::default()
    })
}

#[test]
fn oversized_entry_names_its_services_in_the_followed_namespaces() {
    let mut hub = TestHub::new(Limits::default());
    let follower = follow(&hub);
    hub.put("api", "a");
    let elsewhere = vec![Resync::Scope(WatchScope::Namespace("other".parse().unwrap()))];
    for anew in [unlisted("web"), elsewhere] {
        hub.revision += 1;
        hub.feed(Changes {
            anew,
            ..Changes::default()
        });
    }
    hub.put("api", "b");
    assert_eq!(pull(&follower), [(1, vec![]), (0, unlisted("web")), (1, vec![])]);
    hub.replace();
    hub.process();
    assert!(matches!(follower.pull(), CatalogChange::Replaced));
}

#[test]
fn backlog_of_large_entries_leaves_small_entries_listed() {
    let mut hub = with_history_of(100_000);
    let follower = follow(&hub);
    let large: Vec<_> = (0..300)
        .map(|id| (key("web", &format!("i{id}")), Some(Availability::Enabled)))
        .collect();
    for id in ["a", "b"] {
        hub.apply(&large);
        hub.put("api", id);
    }
    assert_eq!(
        pull(&follower),
        [(300, vec![]), (1, vec![]), (0, unlisted("web")), (1, vec![])]
    );
}

#[test]
fn entry_with_more_names_than_the_queue_has_room_for_replaces_nothing() {
    let mut hub = with_history_of(2_000);
    let follower = follow(&hub);
    let anew: Vec<_> = (100..200).flat_map(|it| unlisted(&format!("web-{it}"))).collect();
    hub.revision += 1;
    hub.feed(Changes {
        anew: anew.clone(),
        ..Changes::default()
    });
    hub.put("api", "a");
    assert_eq!(pull(&follower), [(0, anew), (1, vec![])]);
}

#[test]
fn endless_backlog_ends_in_a_replacement() {
    let mut hub = with_history_of(2_000);
    let follower = follow(&hub);
    (0..10).for_each(|_| hub.put("web", "a"));
    assert_eq!(pull(&follower).pop(), Some((0, unlisted("web"))));
    (0..100).for_each(|_| hub.put("web", "a"));
    assert!(matches!(follower.pull(), CatalogChange::Replaced));
}
