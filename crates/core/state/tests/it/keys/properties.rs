//! Random transactions, lapses and revocations, compared with the naive model after each entry.

use std::collections::BTreeMap;

use proptest::{prelude::*, strategy::ValueTree as _, test_runner::TestRunner};
use quorate_model::{
    FeatureLevel, NamespaceName, Revision,
    keys::{KeyScope, PackedEntry, Transaction},
    old_rules,
};
use quorate_state::{Command, KeyRejection, Outcome, PastVersion, Rejection, State};

use super::{
    Store,
    arbitrary::{Step, steps},
    key,
    naive::{Entries, Naive, Refusal, names},
    name, prefix, transacted, value,
};

/// The namespaces before and after the default one. Each has a key that no step may change.
const NEIGHBOURS: [&str; 2] = ["aaa", "other"];

/// States, each with the outcomes of the commands that led to it.
pub(crate) fn states() -> impl Strategy<Value = (State, Vec<Outcome>)> {
    steps().prop_map(|steps| {
        let mut run = Run::new(old_rules::UNDO);
        let outcomes = steps.iter().map(|step| run.apply(step)).collect();
        (run.store.state, outcomes)
    })
}

fn kind(rejection: &Rejection) -> Refusal {
    if let Rejection::Keys(rejection) = rejection {
        return match rejection {
            KeyRejection::ConditionFailed { .. } | KeyRejection::LockLost(_) => "condition",
            KeyRejection::Held { .. } => "held",
            KeyRejection::Delayed { .. } => "delayed",
            KeyRejection::VersionGone(_) => "gone",
            KeyRejection::NotFound(_) | KeyRejection::Full(_) | KeyRejection::Restored { .. } => {
                panic!("unexpected: {rejection}")
            }
        };
    }
    if matches!(rejection, Rejection::Invalid { .. }) {
        return "invalid";
    }
    assert_eq!(*rejection, Rejection::LeaseNotFound);
    "lease"
}

struct Run {
    store: Store,
    naive: Naive,
    /// The keys after each step.
    past: Vec<(Revision, Entries)>,
}

impl Run {
    fn new(level: FeatureLevel) -> Self {
        let mut store = Store::at_level(level);
        for namespace in NEIGHBOURS {
            store.run(Transaction::new(namespace.parse().unwrap()).put(name("a"), value("")));
        }
        let (naive, past) = (Naive::new(level), vec![(store.state.revision(), Entries::new())]);
        Self { store, naive, past }
    }

    /// Applies a step to both, and compares the outcomes and the changes.
    fn apply(&mut self, (pause_ms, command): &Step) -> Outcome {
        self.store.now_ms += pause_ms;
        let now = Revision::new(self.store.state.revision().get() + 1);
        let command = self.naive.resolve(command, now);
        let expected = self.naive.apply((now, self.store.now_ms), &command);
        let outcome = self.store.apply(&command);
        if matches!(command, Command::WriteKeys(_)) {
            let found = transacted(outcome.clone()).map_err(|rejection| kind(&rejection));
            assert_eq!(found, expected.clone().map(|it| it.0), "entry {now}, {command:?}");
        }
        assert_eq!(
            self.store.changes,
            expected.unwrap_or_default().1,
            "entry {now}, {command:?}"
        );
        self.past.push((now, self.naive.entries.clone()));
        outcome
    }

    fn check_keys(&self) {
        let (state, naive) = (&self.store.state, &self.naive);
        let (store, all) = (state.keys(), KeyScope::new(NamespaceName::default(), prefix("")));
        let entries: Vec<_> = naive.entries.values().cloned().collect();
        let held: Vec<_> = entries.iter().filter(|entry| entry.holder.is_some()).cloned().collect();
        assert_eq!(
            store.list(&all, None).map(PackedEntry::unpack).collect::<Vec<_>>(),
            entries
        );
        assert_eq!(
            store.list_held(&all, None).map(PackedEntry::unpack).collect::<Vec<_>>(),
            held
        );
        let counts = store.counts();
        let bytes: usize = entries.iter().map(|entry| entry.size()).sum();
        assert_eq!(
            (counts.keys, counts.locks),
            (entries.len() + NEIGHBOURS.len(), held.len())
        );
        assert_eq!(counts.bytes, (bytes + NEIGHBOURS.len()) as u64);
        for name in names() {
            let key = key(name.as_str());
            assert_eq!(store.versions(&key), naive.versions(&name), "{name}");
            assert_eq!(state.lock_delay(&key), naive.delay_ms(&name), "{name}");
            for (revision, entries) in &self.past {
                let found = store.get_at(&key, *revision);
                assert_eq!(found, naive.get_at(&name, *revision), "{name} at {revision}");
                // Unless the key was held, the result is what a read returned at that time, or nothing.
                let then = entries.get(&name);
                let is_true = [PastVersion::Known(then.cloned()), PastVersion::Gone].contains(&found);
                assert!(
                    is_true || then.is_some_and(|it| it.holder.is_some()),
                    "{name} at {revision}"
                );
            }
        }
    }

    fn check_leases(&self) {
        let state = &self.store.state;
        for (id, lease) in &self.naive.leases {
            let strict = state.strict_lease(*id);
            assert_eq!(
                (state.lease(*id).is_some(), strict.is_some()),
                (lease.exists, lease.is_live),
                "{id}"
            );
            let keys = strict.map(|strict| strict.keys().map(|key| key.name.clone()).collect::<Vec<_>>());
            assert_eq!(keys.unwrap_or_default(), self.naive.keys_of(*id), "{id}");
        }
    }

    /// Between two holders of a key, the token grows.
    fn check_tokens(&self) {
        for name in names() {
            let holders = self.past.iter().filter_map(|(_, entries)| entries.get(&name)?.holder);
            let holders: Vec<_> = holders.collect();
            assert!(
                holders.is_sorted_by(|one, next| one == next || one.token < next.token),
                "{holders:?}"
            );
        }
    }
}

proptest! {
    #[test]
    fn keys_match_the_naive_model_after_every_entry(steps in steps(), level in 3..=4_u8) {
        let mut run = Run::new(FeatureLevel::new(level));
        for step in &steps {
            run.apply(step);
            run.check_keys();
            run.check_leases();
            run.store.verify();
        }
        run.check_tokens();
    }
}

/// Verifies that the generated sequences reach all relevant cases. Otherwise the test above would prove nothing.
#[test]
fn generated_steps_reach_all_cases() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeMap::<&str, usize>::new();
    for _ in 0..64 {
        let mut run = Run::new(old_rules::UNDO);
        for step in steps().new_tree(&mut runner).unwrap().current() {
            let outcome = run.apply(&step);
            let (state, has_changed) = (&run.store.state, !run.store.changes.is_empty());
            let earlier = Revision::new(state.revision().get().saturating_sub(3));
            let was_held = |name| matches!(run.naive.get_at(&name, earlier), PastVersion::Held(_));
            let mut cases = vec![
                ("lapse", has_changed && matches!(outcome, Outcome::LeasesLapsed { .. })),
                (
                    "revocation",
                    has_changed && matches!(outcome, Outcome::LeaseRevoked { .. }),
                ),
                ("ended", run.naive.leases.keys().any(|id| state.has_ended(*id))),
                (
                    "only the lapse is missing",
                    names().any(|name| run.naive.delay_ms(&name) == Some(0)),
                ),
                ("held in the past", names().any(was_held)),
            ];
            if let Outcome::Rejected(rejection) = &outcome {
                cases.push((kind(rejection), true));
            }
            for (case, is_reached) in cases {
                *seen.entry(case).or_default() += usize::from(is_reached);
            }
        }
    }
    assert!(
        seen.len() == 5 + 6 && seen.values().all(|count| *count >= 3),
        "{seen:?}"
    );
}
