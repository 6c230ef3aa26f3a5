//! Faults of all kinds, one after the other, in an order given by a seed.

use std::collections::BTreeMap;

use quorate_tests::{History, checker::CheckReport, report_figure, seed, skip};
use rand::{SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};

use super::{
    coverage,
    kind::{FaultKind, NetworkSetup},
    recorded_clients::RecordedClients,
    round::{InjectedFault, PreviousRounds, run_round},
    testbed::Testbed,
};

/// The results of a storm.
#[derive(Default)]
pub(super) struct StormReport {
    pub(super) injected: Vec<InjectedFault>,
    /// Kinds of faults with a missing requirement, and the requirement.
    pub(super) skipped: BTreeMap<FaultKind, String>,
    /// The check of the client histories, unless all faults were skipped.
    pub(super) check_report: Option<CheckReport>,
}

#[tokio::test]
async fn no_write_is_lost_in_a_storm_of_process_and_disk_faults() {
    run_storm(
        NetworkSetup::Host,
        "no_write_is_lost_in_a_storm_of_process_and_disk_faults",
        |kind| !matches!(kind, FaultKind::Connections(..)),
    )
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: faults"]
async fn no_write_is_lost_in_a_storm_of_connection_faults() {
    run_storm(
        NetworkSetup::Host,
        "no_write_is_lost_in_a_storm_of_connection_faults",
        |kind| matches!(kind, FaultKind::Connections(..)),
    )
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: faults"]
async fn no_write_is_lost_in_a_storm_of_packet_loss() {
    run_storm(
        NetworkSetup::Namespaces,
        "no_write_is_lost_in_a_storm_of_packet_loss",
        |_| true,
    )
    .await;
}

/// Injects the wanted kinds of faults for this network setup as often as [`coverage`] requires. Panics if one of them
/// occurred too rarely.
async fn run_storm(setup: NetworkSetup, test: &str, is_wanted: impl Fn(FaultKind) -> bool) {
    let seed = seed();
    report_figure(format_args!(
        "to repeat this storm: PROPTEST_RNG_SEED={seed} cargo test --workspace --features long --test it -- --include-ignored {test}"
    ));
    let mut minimum = coverage::required_faults(setup);
    minimum.retain(|kind, _| is_wanted(*kind));
    let kinds = minimum.iter().flat_map(|(kind, count)| vec![*kind; *count]);
    let storm = inject_faults(setup, kinds.collect(), seed).await;
    for (kind, problem) in &storm.skipped {
        skip(&format!("{}: {problem}", kind.name()));
    }
    let counts = storm.count_by_kind();
    let operations: usize = storm.injected.iter().map(|fault| fault.operations).sum();
    let summary = counts.iter().map(|(kind, count)| format!("{} {count}", kind.name()));
    report_figure(format_args!(
        "{} faults happened ({}), {} kinds skipped, {operations} writes",
        storm.injected.len(),
        summary.collect::<Vec<_>>().join(", "),
        storm.skipped.len()
    ));
    let short = coverage::missing_faults(&minimum, &counts, &storm.skipped);
    assert!(short.is_empty(), "kinds of faults that occurred too rarely: {short:?}");
}

/// Injects these faults into a new cluster, in an order given by `seed`.
pub(super) async fn inject_faults(setup: NetworkSetup, kinds: Vec<FaultKind>, seed: u64) -> StormReport {
    let mut storm = StormReport::default();
    let (mut possible, missing): (Vec<FaultKind>, Vec<FaultKind>) =
        kinds.into_iter().partition(|kind| kind.missing().is_none());
    for kind in missing {
        storm.skipped.insert(kind, kind.missing().unwrap_or_default());
    }
    if possible.is_empty() {
        return storm;
    }
    let mut testbed = match Testbed::prepare(setup).await {
        Ok(testbed) => testbed,
        Err(problem) => {
            let skipped = possible.into_iter().map(|kind| (kind, problem.clone()));
            storm.skipped.extend(skipped);
            return storm;
        }
    };
    let mut rng = SmallRng::seed_from_u64(seed);
    possible.shuffle(&mut rng);
    let mut past = PreviousRounds {
        history: History::default(),
        clients: RecordedClients::new(seed),
    };
    for (number, kind) in possible.into_iter().enumerate() {
        let fault = run_round(kind, number, &mut testbed, &mut past, &mut rng).await;
        report_figure(format_args!(
            "{}: {}; {} of {} writes acknowledged, all checked after {:?}",
            kind.name(),
            fault.effect,
            fault.acknowledged,
            fault.operations,
            fault.took
        ));
        storm.injected.push(fault);
    }
    // A later fault must not lose the writes of an earlier round. The names of lost instances start with its number.
    testbed.cluster.assert_no_lost_writes(&past.history).await;
    let report = past.clients.check(&testbed).await;
    report_figure(format_args!("checked: {report}"));
    storm.check_report = Some(report);
    storm
}

// === impl StormReport ===

impl StormReport {
    /// The number of faults of each kind.
    pub(super) fn count_by_kind(&self) -> BTreeMap<FaultKind, usize> {
        let mut count = BTreeMap::new();
        for fault in &self.injected {
            *count.entry(fault.kind).or_default() += 1;
        }
        count
    }
}
