//! How sessions begin and end.

use std::num::NonZeroU32;

use quorate_model::{ClusterId, Epoch, Verdict};
use quorate_state::{ConsulSession, Dependency, Effect, Outcome, Rejection, VerbFailure};

use super::{DONE, create, dependent_session, destroy, failed, lock, register_checked, report, session, write};
use crate::{
    keys::{Store, key, lapse, name, set_key_rules, transaction},
    samples::{
        self, Node, bearer, create_token, deregister, raise_guard, register_with_ttl, revoke, set_enforcement, ttl,
        web_scope,
    },
};

#[test]
fn repeated_creation_returns_the_same_session() {
    let mut store = Store::new();
    let id = store.session(session(), 0);
    let changed_at = store.state.keys().sessions_changed_at();
    let outcome = store.apply(&create(id.nonce(), session(), 0));
    let is_same =
        matches!(outcome, Outcome::LeaseGranted { id: lease, effect: Effect::Unchanged, .. } if lease == id.lease());
    assert!(is_same, "{outcome:?}");
    assert_eq!(store.state.keys().sessions_changed_at(), changed_at);
}

#[test]
fn session_lapses_after_twice_its_ttl_and_never_without_one() {
    let mut store = Store::new();
    for (ttl_ms, expected) in [
        (Some(10_000), Some(20_000)),
        (Some(86_400_000), Some(172_800_000)),
        (None, None),
    ] {
        let ttl = ttl_ms.map(ttl);
        let id = store.session(ConsulSession { ttl, ..session() }, 0);
        let record = store.state.consul_session(id).unwrap();
        assert_eq!(record.lapses_after_ms().map(NonZeroU32::get), expected);
        store.apply(&lapse(id.lease()));
        assert_eq!(store.has_session(id), ttl.is_none());
    }
    assert_eq!(store.state.session_counts().endless, 1);
    store.verify();
}

#[test]
fn entry_that_fails_or_removes_a_check_frees_the_keys_also_under_a_guard() {
    for way in ["report", "deregistration", "timer", "timer under a guard", "new spec"] {
        let mut store = Store::new();
        store.apply(&register_checked());
        let id = store.session(dependent_session(), 0);
        store.verb(lock("a", id));
        store.apply(&report(Verdict::Warning));
        if way == "timer under a guard" {
            store.apply(&raise_guard(web_scope(), 60_000));
        }
        assert!(store.has_session(id), "{way}");
        let timer = store
            .state
            .check_timer(&samples::key("a"), &"alive".parse().unwrap())
            .unwrap();
        store.apply(&match way {
            "report" => report(Verdict::Critical),
            "deregistration" => deregister("a", None),
            "new spec" => samples::register("a", samples::spec(samples::parts(80))),
            _ => samples::lapse(&[(timer.get(), store.state.lease(timer).unwrap().changed_at().get())]),
        });
        assert_eq!(
            (store.has_session(id), store.changed()),
            (false, vec!["a=held".to_owned()]),
            "{way}"
        );
        let refused = store.apply(&create(1, dependent_session(), 0));
        assert_eq!(
            refused,
            Outcome::Rejected(Rejection::ConditionFailed { index: 0 }),
            "{way}"
        );
        store.verify();
    }
}

#[test]
fn lapse_of_an_instance_ends_only_the_sessions_that_need_its_lease() {
    let mut store = Store::new();
    store.apply(&register_with_ttl("a", 5_000));
    let lease = store.state.revision().into();
    let [strict, lenient] = [true, false].map(|needs_live_lease| {
        let dependencies = vec![Dependency {
            instance: samples::key("a"),
            check: None,
            needs_live_lease,
        }];
        store.session(
            ConsulSession {
                dependencies,
                ..session()
            },
            0,
        )
    });
    store.apply(&raise_guard(web_scope(), 60_000));
    store.apply(&lapse(lease));
    assert_eq!((store.has_session(strict), store.has_session(lenient)), (false, true));
}

#[test]
fn native_break_and_revocation_end_a_session_and_delay_its_keys_for_its_lifetime() {
    for (ttl_ms, delay_ms) in [(Some(10_000), 21_000), (Some(3_600_000), 630_000), (None, 500)] {
        for is_break in [false, true] {
            let mut store = Store::new();
            let (ttl, next) = (ttl_ms.map(ttl), store.session(session(), 0));
            let id = store.session(ConsulSession { ttl, ..session() }, 500);
            store.verb(lock("a", id));
            if is_break {
                store.run(transaction().break_lock(name("a")));
            } else {
                store.apply(&revoke(id.lease().get()));
            }
            assert!(store.state.lease(id.lease()).is_none());
            store.now_ms = delay_ms - 1;
            assert_eq!(store.verb(lock("a", next)), failed(VerbFailure::Delayed));
            store.now_ms = delay_ms;
            assert_eq!(store.verb(lock("a", next)), DONE);
            store.verify();
        }
    }
}

#[test]
fn restore_ends_all_sessions_and_delays_all_locks() {
    let mut store = Store::new();
    let deletes_keys = true;
    let id = store.session(
        ConsulSession {
            deletes_keys,
            ..session()
        },
        0,
    );
    store.verb(lock("a", id));
    store.state = store.state.into_restored(ClusterId::new(9), Epoch::new(9), 0);
    assert_eq!(
        (store.state.session_counts().all, store.state.keys().get(&key("a"))),
        (0, None)
    );
    let next = store.session(session(), 0);
    store.now_ms = 20_999;
    assert_eq!(store.verb(lock("b", next)), failed(VerbFailure::Delayed));
    store.now_ms = 21_000;
    assert_eq!(store.verb(lock("b", next)), DONE);
    store.verify();
}

#[test]
fn sender_with_other_rules_can_neither_use_nor_destroy_a_session() {
    let mut node = Node {
        state: Store::new().state,
    };
    for (token, role, rule) in [
        (1, "app", "key-write default/app/*"),
        (2, "other", "key-write default/other/*"),
    ] {
        node.apply(&set_key_rules(role, &[rule]));
        node.apply(&create_token(token, &[role], 0));
    }
    node.apply(&set_enforcement(true));
    node.apply_from(bearer(1), &create(5, session(), 0));
    let id = node.state.consul_sessions().next().unwrap().session_id().unwrap();
    for command in [write(vec![lock("other/a", id)], false), destroy(id)] {
        assert_eq!(
            node.apply_from(bearer(2), &command),
            Outcome::Rejected(Rejection::AccessNarrowed)
        );
    }
    assert_eq!(
        node.apply_from(bearer(1), &destroy(id)),
        Outcome::LeaseRevoked { existed: true }
    );
}
