//! How often each kind of fault must occur in a run of the storms. A run with fewer faults fails.

use std::collections::BTreeMap;

use super::kind::{FaultKind, NetworkSetup};
use quorate_tests::tree;

/// The minimum number of faults of each kind in a storm, by name.
const MINIMUM: &[(&str, usize)] = &[
    ("kill-leader", 1),
    ("kill-follower", 1),
    ("kill-all", 1),
    ("kill-while-opening", 1),
    ("pause-leader", 1),
    ("pause-follower", 1),
    ("pause-majority", 1),
    ("peers-delayed", 1),
    ("peers-throttled", 1),
    ("peers-black-hole", 1),
    ("peers-reset", 1),
    ("peers-half-open", 1),
    ("peers-not-accepted", 1),
    ("clients-delayed", 1),
    ("clients-throttled", 1),
    ("clients-black-hole", 1),
    ("clients-reset", 1),
    ("clients-half-open", 1),
    ("clients-not-accepted", 1),
    ("packet-loss", 1),
    ("partition-leader", 1),
    ("partition-follower", 1),
    ("one-way-to-leader", 1),
    ("one-way-from-leader", 1),
    ("partial-partition", 1),
    ("sync-fails-leader", 1),
    ("sync-fails-follower", 1),
    ("sync-slow-leader", 1),
    ("sync-slow-follower", 1),
    ("clock-jumps", 1),
];

/// Kinds of faults that have a test of their own, so that the storms leave them out: name, file and test function. The
/// long run injects those that are a [`FaultKind`].
const ELSEWHERE: &[(&str, &str, &str)] = &[
    (
        "full-disk",
        "tests/it/guarantees/full_disk.rs",
        "full_disk_makes_the_cluster_read_only_and_loses_nothing",
    ),
    (
        "replace-member",
        "tests/it/members/replace.rs",
        "node_replaces_a_dead_member_at_another_address",
    ),
];

/// The kinds of faults for this network setup, with their minimum numbers.
pub(super) fn required_faults(setup: NetworkSetup) -> BTreeMap<FaultKind, usize> {
    let minimum = MINIMUM.iter().map(|(name, count)| {
        let kind = FaultKind::from_name(name).expect("MINIMUM lists only names of fault kinds");
        (kind, *count)
    });
    minimum.filter(|(kind, _)| kind.network_setup() == setup).collect()
}

/// The kinds of faults that occurred too rarely, each with both numbers. Skipped kinds are left out.
pub(super) fn missing_faults(
    minimum: &BTreeMap<FaultKind, usize>,
    fired: &BTreeMap<FaultKind, usize>,
    skipped: &BTreeMap<FaultKind, String>,
) -> Vec<String> {
    let wanted = minimum.iter().filter(|(kind, _)| !skipped.contains_key(kind));
    let short = wanted.filter_map(|(kind, wanted)| {
        let found = fired.get(kind).copied().unwrap_or(0);
        (found < *wanted).then(|| format!("{}: {found} of {wanted}", kind.name()))
    });
    short.collect()
}

#[test]
fn every_fault_kind_has_a_minimum_or_a_test_of_its_own() {
    let listed = [NetworkSetup::Host, NetworkSetup::Namespaces].map(|setup| required_faults(setup).len());
    assert_eq!(
        listed.iter().sum::<usize>(),
        MINIMUM.len(),
        "MINIMUM lists a kind twice"
    );
    assert!(MINIMUM.iter().all(|(_, count)| *count > 0));
    for (_, name) in FaultKind::ALL {
        let has_minimum = MINIMUM.iter().any(|(listed, _)| listed == name);
        let has_test = ELSEWHERE.iter().any(|(listed, ..)| listed == name);
        assert!(has_minimum != has_test, "{name} must be in either MINIMUM or ELSEWHERE");
    }
}

#[test]
fn every_kind_with_a_test_of_its_own_has_that_test() {
    for (kind, path, name) in ELSEWHERE {
        let text = tree::file(path).text;
        assert!(text.contains(&format!("async fn {name}()")), "{kind}: {path}");
    }
}

#[test]
fn missing_fault_kind_is_reported_unless_it_was_skipped() {
    let kind = FaultKind::KillAll;
    let minimum = BTreeMap::from([(kind, 2)]);
    assert_eq!(
        missing_faults(&minimum, &BTreeMap::from([(kind, 2)]), &BTreeMap::new()),
        [""; 0]
    );
    let missed = missing_faults(&minimum, &BTreeMap::from([(kind, 1)]), &BTreeMap::new());
    assert_eq!(missed, ["kill-all: 1 of 2"]);
    assert_eq!(
        missing_faults(&minimum, &BTreeMap::new(), &BTreeMap::new()),
        ["kill-all: 0 of 2"]
    );
    let skipped = BTreeMap::from([(kind, "a tool is missing".to_owned())]);
    assert_eq!(missing_faults(&minimum, &BTreeMap::new(), &skipped), [""; 0]);
}
