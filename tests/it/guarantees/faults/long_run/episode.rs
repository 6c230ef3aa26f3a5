//! Some faults, one after the other, in one cluster.

use std::fmt;

use quorate_tests::checker::CheckReport;
use rand::{SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use serde_json::{Value, json};

use super::EPISODE;
use crate::guarantees::faults::{
    kind::{FaultKind, NetworkSetup},
    storm::inject_faults,
};

/// The maximum number of faults in an episode. It limits the number of writes that the last check has to read back.
const FAULTS_MAX: usize = 9;

/// A part of a long run that can be repeated alone.
#[derive(Debug, Clone, Copy)]
pub(super) struct Episode {
    /// The seed of the whole run.
    pub(super) seed: u64,
    /// The position of this part in the run, from 0.
    pub(super) number: u64,
}

// === impl Episode ===

impl Episode {
    pub(super) fn new(base: u64, number: u64) -> Self {
        Self { seed: base, number }
    }

    /// The network setup and the faults of this episode. All kinds occur once before any of them is repeated.
    fn plan(self) -> (NetworkSetup, Vec<FaultKind>) {
        let decks = [NetworkSetup::Host, NetworkSetup::Namespaces].map(|setup| {
            let kinds = FaultKind::ALL.iter().map(|(kind, _)| *kind);
            let kinds = kinds.filter(|kind| kind.network_setup() == setup);
            (setup, kinds.collect::<Vec<_>>())
        });
        let parts = decks.iter().map(|(_, deck)| deck.len().div_ceil(FAULTS_MAX) as u64);
        let parts: u64 = parts.sum();
        let mut rng = SmallRng::seed_from_u64(self.seed.wrapping_add(self.number / parts));
        let mut episodes = Vec::new();
        for (setup, mut deck) in decks {
            deck.shuffle(&mut rng);
            episodes.extend(deck.chunks(FAULTS_MAX).map(|kinds| (setup, kinds.to_vec())));
        }
        let index = usize::try_from(self.number % parts).expect("there are few parts");
        episodes.swap_remove(index)
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed: base, number } = self;
        write!(
            f,
            "episode {number}: PROPTEST_RNG_SEED={base} {EPISODE}={number} cargo test -p quorate-tests --test it -- \
             --ignored faults::long_run --nocapture"
        )
    }
}

/// Runs an episode, and returns its results for the journal.
pub(super) async fn run(episode: Episode) -> Value {
    let (setup, kinds) = episode.plan();
    let storm = inject_faults(setup, kinds, episode.seed.wrapping_add(episode.number)).await;
    let faults = storm.injected.iter().map(|fault| {
        json!({
            "kind": fault.kind.name(),
            "effect": fault.effect,
            "operations": fault.operations,
            "acknowledged": fault.acknowledged,
            "took_ms": u64::try_from(fault.took.as_millis()).unwrap_or(u64::MAX),
        })
    });
    let skipped = storm
        .skipped
        .iter()
        .map(|(kind, problem)| json!({ "kind": kind.name(), "why": problem }));
    json!({
        "faults": faults.collect::<Vec<_>>(),
        "skipped": skipped.collect::<Vec<_>>(),
        "judged": storm.check_report.as_ref().map(CheckReport::to_json),
    })
}

#[test]
fn every_fault_kind_occurs_once_before_any_is_repeated() {
    let mut all: Vec<FaultKind> = FaultKind::ALL.iter().map(|(kind, _)| *kind).collect();
    all.sort();
    for first in [0, 4, 40] {
        let episodes = (first..first + 4).map(|number| Episode::new(7, number).plan());
        let mut kinds: Vec<FaultKind> = episodes.flat_map(|(_, kinds)| kinds).collect();
        kinds.sort();
        assert_eq!(kinds, all);
    }
}
