//! Lapse, revival and expiry of leases.

use quorate_model::{
    Availability, ClusterId, Epoch, InstanceKey, Leadership, LeaseId, Liveness, LogIndex, LogTime, MemberId, Revision,
    Term,
};
use quorate_state::{Command, Effect, Event, LeaseRecord, Outcome, Rejection};

use super::{LAPSED, REVIVED, effective_state, is_returned, lapsed, leased, passed, rejected};
use crate::samples::{
    LEADERSHIP, Node, batch, deregister, grant, grant_with_remove_after, key, lapse, register, register_with_ttl,
    revive, revoke, set_availability, snapshot_round_trip, spec_of,
};

#[test]
fn lapse_hides_instances_and_revival_restores_them() {
    let mut node = leased();
    assert_eq!(effective_state(&node, "a").liveness, Liveness::Live);
    let before = node.state.instance(&key("a")).unwrap();

    let (outcome, events) = node.apply_stamped(20_000, &lapse(&[(2, 2)]));
    assert_eq!(outcome, LAPSED);
    let [Event::Put { instance, previous }] = events.as_slice() else {
        panic!("expected one Put, found {events:?}");
    };
    assert_eq!(previous.as_ref(), Some(&before));
    let lapse_of_it = instance.lapse().copied().unwrap();
    assert_eq!(
        (lapse_of_it.revision, lapse_of_it.at),
        (Revision::new(4), LogTime::from_ms(20_000))
    );
    assert_eq!(lapse_of_it.recent_until, LogTime::from_ms(30_000), "one TTL later");
    assert_eq!(effective_state(&node, "a").liveness, Liveness::Lapsed);
    assert!(!is_returned(&node, "a"));
    let record = node.state.lease(LeaseId::new(2)).unwrap();
    assert_eq!((record.changed_at(), record.instance_count()), (Revision::new(4), 1));
    assert_eq!(node.state.lapsed_lease_count(), 1);

    let (outcome, events) = node.apply(&revive(&[(2, 4)]));
    assert_eq!((outcome, events.len()), (REVIVED, 1));
    assert!(is_returned(&node, "a"));
    let after = node.state.instance(&key("a")).unwrap();
    assert_eq!(after.generation(), before.generation());
    assert_eq!(
        (after.create_revision(), after.modify_revision()),
        (Revision::new(3), Revision::new(5))
    );
    assert_eq!((after.lapse(), node.state.lapsed_lease_count()), (None, 0));
    assert_eq!(
        node.state.lease(LeaseId::new(2)).unwrap().changed_at(),
        Revision::new(5)
    );
}

#[test]
fn findings_of_another_leadership_are_ignored() {
    let others = [
        Leadership {
            term: Term::new(2),
            ..LEADERSHIP
        },
        Leadership {
            term: Term::new(4),
            ..LEADERSHIP
        },
        Leadership {
            leader: MemberId::try_from(2).unwrap(),
            ..LEADERSHIP
        },
        Leadership::NONE,
    ];
    for by in others {
        let mut node = leased();
        let leases = vec![(LeaseId::new(2), Revision::new(2))];
        let late = Command::LapseLeases { by, leases };
        assert_eq!(node.apply_unchanged(&late), Outcome::LeasesLapsed { count: 0 }, "{by}");
        let mut node = lapsed();
        let leases = vec![(LeaseId::new(2), Revision::new(4))];
        let late = Command::ReviveLeases { by, leases };
        assert_eq!(node.apply_unchanged(&late), Outcome::LeasesRevived { count: 0 }, "{by}");
    }
}

#[test]
fn findings_for_another_revision_are_ignored() {
    let ignored = Outcome::LeasesLapsed { count: 0 };
    let mut node = leased();
    for since in [0, 1, 3, u64::MAX] {
        assert_eq!(node.apply_unchanged(&lapse(&[(2, since)])), ignored);
    }
    assert_eq!(
        node.apply_unchanged(&lapse(&[(9, 9)])),
        ignored,
        "the lease does not exist"
    );
    assert_eq!(
        node.apply_unchanged(&revive(&[(2, 2)])),
        Outcome::LeasesRevived { count: 0 },
        "the lease is live"
    );

    // A lapse found before the last revival is ignored, and so is a revival from before the last lapse.
    let mut node = lapsed();
    assert_eq!(node.apply_unchanged(&lapse(&[(2, 2)])), ignored);
    assert_eq!(
        node.apply_unchanged(&lapse(&[(2, 4)])),
        ignored,
        "the lease has already lapsed"
    );
    let lapsed_at = node.state.lease(LeaseId::new(2)).unwrap().changed_at().get();
    node.apply(&revive(&[(2, lapsed_at)]));
    assert_eq!(node.apply_unchanged(&lapse(&[(2, 2)])), ignored);
    let revived_at = node.state.lease(LeaseId::new(2)).unwrap().changed_at().get();
    assert_eq!(node.apply(&lapse(&[(2, revived_at)])).0, LAPSED);
    assert_eq!(
        node.apply_unchanged(&revive(&[(2, lapsed_at)])),
        Outcome::LeasesRevived { count: 0 }
    );
}

#[test]
fn lease_lapses_once_per_command() {
    let mut node = leased();
    let (outcome, events) = node.apply(&lapse(&[(2, 2), (9, 9), (2, 2), (2, 4)]));
    assert_eq!((outcome, events.len()), (LAPSED, 1));
    let (outcome, events) = node.apply(&revive(&[(2, 4), (2, 4), (2, 5)]));
    assert_eq!((outcome, events.len()), (REVIVED, 1));
}

#[test]
fn lapsed_lease_expires_by_log_time() {
    let mut node = lapsed();
    assert_eq!(node.apply_stamped(30_000, &Command::PassTime), (passed(0), vec![]));
    assert_eq!(node.state.next_due(), Some(LogTime::from_ms(50_000)));
    assert_eq!(node.apply_stamped(49_999, &Command::PassTime), (passed(0), vec![]));
    // No other command removes it, however late it is.
    node.apply_stamped(60_000, &deregister("z", None));
    assert!(node.state.instance(&key("a")).is_some());

    let (outcome, events) = node.apply(&Command::PassTime);
    assert_eq!(outcome, passed(1));
    assert!(matches!(events.as_slice(), [Event::Delete { previous }] if *previous.key() == key("a")));
    assert_eq!((node.state.lease_count(), node.state.instance_count()), (0, 0));
    assert_eq!(node.state.next_due(), None);
    assert_eq!(
        node.apply_unchanged(&revive(&[(2, 4)])),
        Outcome::LeasesRevived { count: 0 }
    );
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn revived_lease_does_not_expire() {
    let mut node = lapsed();
    node.apply(&revive(&[(2, 4)]));
    assert_eq!(node.state.next_due(), None);
    assert_eq!(node.apply_stamped(90_000, &Command::PassTime), (passed(0), vec![]));
    // Its time starts again with the next lapse.
    node.apply(&lapse(&[(2, 5)]));
    node.apply_stamped(100_000, &Command::PassTime);
    assert_eq!(node.state.next_due(), Some(LogTime::from_ms(120_000)));
}

#[test]
fn retained_outcomes_are_removed_on_expiry_not_on_lapse() {
    let mut node = leased();
    let write = batch(Some((2, 1)), vec![register("b", spec_of(80, "", 0))]);
    node.apply(&write);
    node.apply_stamped(20_000, &lapse(&[(2, 2)]));
    // A client that was disconnected can still get the outcome of its write.
    assert!(matches!(node.apply_unchanged(&write), Outcome::Batch(items) if items[0].is_ok()));
    node.apply_stamped(60_000, &Command::PassTime);
    assert_eq!(node.state.retained_outcome_count(), 0);
    assert_eq!(node.apply_unchanged(&write), rejected(Rejection::LeaseNotFound));
    assert!(node.state.instance(&key("b")).is_some(), "a persistent instance stays");
}

#[test]
fn granting_a_lapsed_lease_again_does_not_revive_it() {
    let mut node = lapsed();
    let again = node.apply_unchanged(&grant_with_remove_after("pod", 30_000));
    let is_the_same = matches!(
        again,
        Outcome::LeaseGranted { id, effect: Effect::Unchanged, .. } if id == LeaseId::new(2)
    );
    assert!(is_the_same, "{again:?}");
    assert_eq!(node.state.lapsed_lease_count(), 1, "only a renewal revives it");
}

#[test]
fn revoking_a_lease_removes_its_instances() {
    for mut node in [leased(), lapsed()] {
        node.apply(&register("persistent", spec_of(80, "", 0)));
        let restored = Node {
            state: snapshot_round_trip(&node.state),
        };
        for mut node in [node, restored] {
            let (outcome, events) = node.apply(&revoke(2));
            assert_eq!(outcome, Outcome::LeaseRevoked { existed: true });
            let removed: Vec<&InstanceKey> = events.iter().filter_map(Event::instance_key).collect();
            assert_eq!(removed, [&key("a")]);
            assert_eq!((node.state.lease_count(), node.state.instance_count()), (0, 1));
            assert_eq!(
                node.apply_unchanged(&revoke(2)),
                Outcome::LeaseRevoked { existed: false }
            );
        }
    }
    // A lease of a single registration removes the instance as well.
    let mut node = Node::bootstrapped();
    node.apply(&register_with_ttl("a", 10_000));
    let (outcome, events) = node.apply(&revoke(2));
    assert_eq!((outcome, events.len()), (Outcome::LeaseRevoked { existed: true }, 1));
    assert_eq!(node.state.hash(), Node::bootstrapped().state.hash());
}

#[test]
fn update_of_a_lapsed_instance_does_not_revive_it() {
    let mut node = lapsed();
    node.apply(&set_availability("a", Availability::Draining, Some(3)));
    assert_eq!(effective_state(&node, "a").liveness, Liveness::Lapsed);
    node.apply(&revive(&[(2, 4)]));
    let state = effective_state(&node, "a");
    assert_eq!(
        (state.liveness, state.availability),
        (Liveness::Live, Availability::Draining)
    );
}

#[test]
fn lapse_at_the_maximum_time_can_be_revived_and_expires() {
    let mut node = leased();
    node.apply_stamped(u64::MAX, &lapse(&[(2, 2)]));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node.apply(&revive(&[(2, 4)]));
    node.apply(&lapse(&[(2, 5)]));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    assert_eq!(node.apply(&Command::PassTime).0, passed(1));
    assert_eq!(node.state.instance_count(), 0);
}

#[test]
fn lease_changes_returns_changed_leases_only() {
    let mut node = leased();
    node.apply(&grant("idle", 1));
    let before = node.state.clone();
    assert_eq!(node.state.lease_changes(&before).count(), 0);
    node.apply_stamped(20_000, &lapse(&[(2, 2)]));
    node.apply(&grant("new", 1));
    node.apply(&revoke(4));
    let changes: Vec<_> = node.state.lease_changes(&before).collect();
    let ids = changes.iter().map(|(old, new)| {
        let id = |record: &LeaseRecord| record.lease().id.get();
        (old.map(id), new.map(id))
    });
    let ids: Vec<_> = ids.collect();
    assert_eq!(ids, [(Some(2), Some(2)), (Some(4), None), (None, Some(6))]);
    let (old, new) = changes[0];
    assert!(old.unwrap().lapsed().is_none() && new.unwrap().lapsed().is_some());
}

#[test]
fn restored_cluster_keeps_its_leases() {
    let old = lapsed().state;
    let id = ClusterId::new(0xC9);
    let state = old.clone().into_restored(id, Epoch::new(7), 0);
    let mut node = Node { state };
    assert_eq!(
        (node.state.applied(), node.state.lapsed_lease_count()),
        (LogIndex::ZERO, 1)
    );
    assert_eq!(node.state.next_due(), old.next_due());
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    node.state.advance(LogIndex::new(1));
    assert_eq!(node.apply(&revive(&[(2, 4)])).0, REVIVED);
    assert!(is_returned(&node, "a"));
}
