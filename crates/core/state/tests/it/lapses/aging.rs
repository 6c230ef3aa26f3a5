//! Aging of lapses: when they stop being recent, and how many one entry ages.

use quorate_model::{LogTime, limits};
use quorate_state::{Command, Outcome};

use super::passed;
use crate::{
    canonical,
    guards::share_percent,
    naive::Naive,
    properties::check_views,
    samples::{
        Node, allocate, batch, bootstrap, deregister, drop_guard, grant_with_remove_after, lapse, raise_guard,
        register_with_lease, register_with_ttl, revive, set_settings, snapshot_round_trip, web_scope,
    },
};

/// Number of leases that lapse with one entry. They have one instance each, and one entry ages two such groups, which
/// is 1,200 leases and instances.
const PER_ENTRY: u64 = 300;

/// The same number, for slices.
const CHUNK: usize = 300;

/// A node, and the naive model of the same state.
struct Pair {
    node: Node,
    naive: Naive,
}

impl Pair {
    /// A service with `leases` leases of one instance each, and two more instances that do not lapse. Its share is 100
    /// %, so that no guard is raised and recent lapses count.
    fn of_web(leases: u64) -> Self {
        let mut pair = Self {
            node: Node::default(),
            naive: Naive::default(),
        };
        pair.apply(0, &bootstrap());
        pair.apply(0, &set_settings(share_percent(100), false));
        for number in 0..leases {
            pair.apply(0, &grant_with_remove_after(&format!("p{number}"), 60_000));
        }
        for (nth, ids) in (0..).zip(lease_ids(&pair).chunks(CHUNK)) {
            let register = (0..)
                .zip(ids)
                .map(|(number, id)| register_with_lease(&format!("i{nth}-{number}"), *id));
            pair.apply(0, &batch(None, register.collect()));
        }
        pair.apply(0, &register_with_ttl("live-1", 10_000));
        pair.apply(0, &register_with_ttl("live-2", 10_000));
        pair
    }

    fn apply(&mut self, ms: u64, command: &Command) -> Outcome {
        let (outcome, events) = self.node.apply_stamped(ms, command);
        let revision = self.node.state.revision().get();
        assert_eq!((outcome.clone(), events), self.naive.apply(revision, ms, command));
        outcome
    }

    /// Applies a command, and compares the state with the model and with a restored snapshot.
    fn check(&mut self, ms: u64, command: &Command) -> Outcome {
        let outcome = self.apply(ms, command);
        let state = &self.node.state;
        check_views(state, &self.naive);
        assert_eq!(state.hash(), canonical::hash(&self.naive));
        assert_eq!(snapshot_round_trip(state), *state);
        outcome
    }

    /// Lapses all leases in `entries` entries with the same timestamp.
    fn lapse_all(&mut self, ms: u64, entries: u64) {
        let ids = lease_ids(self);
        for chunk in ids.chunks(CHUNK).take(usize::try_from(entries).expect("few")) {
            let leases: Vec<_> = chunk.iter().map(|id| (*id, *id)).collect();
            let count = u32::try_from(leases.len()).expect("few");
            assert_eq!(self.apply(ms, &lapse(&leases)), Outcome::LeasesLapsed { count });
        }
    }

    /// Number of instances that count for the raised guard of the service.
    fn counted(&self) -> usize {
        let web = self
            .node
            .state
            .raised_guards()
            .find(|raised| raised.scope == web_scope());
        web.expect("it is raised").suspect
    }
}

/// The leases that the tests lapse.
fn lease_ids(pair: &Pair) -> Vec<u64> {
    let record = pair.node.state.leases_after(None);
    let granted = record.filter(|record| record.lease().owner.is_some());
    granted.map(|record| record.lease().id.get()).collect()
}

#[test]
fn number_of_lapses_aged_by_one_entry_is_limited() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(1_000, 5);
    // The first entry after a long time. The lapses that it does not age still count, but are not suspect by a new
    // guard.
    pair.apply(11_000, &allocate(1));
    pair.check(11_000, &raise_guard(web_scope(), 20_000));
    assert_eq!(pair.counted(), 300);
    assert_eq!(pair.node.state.next_due(), Some(LogTime::from_ms(11_000)));
    pair.check(11_000, &allocate(2));
    assert_eq!(
        (pair.counted(), pair.node.state.next_due()),
        (0, Some(LogTime::from_ms(31_000)))
    );
}

#[test]
fn pass_time_reports_aged_lapses() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(1_000, 5);
    assert_eq!(
        pair.check(11_000, &Command::PassTime),
        passed(600),
        "in addition to those that every entry ages"
    );
    assert_eq!(pair.check(11_000, &Command::PassTime), passed(0));
    assert!(pair.node.state.next_due() > Some(LogTime::from_ms(11_000)));
}

#[test]
fn lapses_that_are_not_aged_yet_can_be_revived_or_removed() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(1_000, 5);
    pair.check(11_000, &raise_guard(web_scope(), 20_000));
    assert_eq!(pair.counted(), 900);
    let last = *lease_ids(&pair).last().expect("many");
    let lapsed_count = pair.node.state.lapsed_lease_count();
    let lapsed_at = pair.node.state.revision().get() - 1;
    assert_eq!(
        pair.check(11_000, &revive(&[(last, lapsed_at)])),
        Outcome::LeasesRevived { count: 1 }
    );
    assert_eq!(
        (pair.counted(), pair.node.state.lapsed_lease_count()),
        (299, lapsed_count - 1)
    );
    pair.check(11_000, &deregister("i4-298", None));
    assert_eq!(pair.counted(), 0);
}

#[test]
fn guard_drops_before_all_lapses_are_aged() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(1_000, 5);
    pair.check(11_000, &raise_guard(web_scope(), 20_000));
    // The drop of the guard excludes all earlier lapses, aged or not.
    pair.check(11_000, &drop_guard(web_scope()));
    pair.check(11_000, &raise_guard(web_scope(), 20_000));
    assert_eq!(pair.counted(), 0);
    pair.check(31_000, &Command::PassTime);
    let scopes: Vec<_> = pair.node.state.raised_guards().map(|raised| raised.scope).collect();
    assert!(!scopes.contains(&web_scope()), "{scopes:?}");
}

#[test]
fn record_of_a_dropped_guard_is_retained_until_earlier_lapses_are_aged() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(1_000, 5);
    pair.apply(2_000, &raise_guard(web_scope(), 20_000));
    pair.apply(2_000, &drop_guard(web_scope()));
    // The first entry after two days is due to delete the record of the dropped guard, but cannot age all earlier
    // lapses yet.
    let late = 2_000 + limits::REMOVE_AFTER_MS_MAX;
    pair.check(late, &Command::PassTime);
    assert_eq!(pair.node.state.next_due(), Some(LogTime::from_ms(11_000)));
    pair.check(late, &Command::PassTime);
    pair.apply(late, &raise_guard(web_scope(), 20_000));
    assert_eq!(pair.counted(), 0);
}

#[test]
fn lapses_at_the_maximum_time_age_in_several_entries() {
    let mut pair = Pair::of_web(5 * PER_ENTRY);
    pair.lapse_all(u64::MAX - 1, 3);
    pair.check(u64::MAX, &allocate(1));
    let ids = lease_ids(&pair);
    let leases: Vec<_> = ids[900..1_200].iter().map(|id| (*id, *id)).collect();
    pair.check(u64::MAX, &lapse(&leases));
    pair.check(u64::MAX, &raise_guard(web_scope(), 20_000));
    pair.check(u64::MAX, &allocate(2));
}
