//! Tests whether the simulation finds planted bugs, and how many seeds it needs for each.

use std::{collections::BTreeMap, ops::Range, process::ExitCode};

use quorate_model::planted::Planted;
use serde_json::{Value, json};

use super::{
    Pool,
    options::{LASTING, Options, PLANTED, SKIP_STORM},
    print,
};

/// Runs all seeds with each planted bug. Fails if no seed finds a bug.
pub(super) fn hunt(options: &Options, bugs: &[Planted]) -> ExitCode {
    let found: BTreeMap<&str, Vec<u64>> = bugs.iter().map(|bug| (bug.name(), finders(options, *bug))).collect();
    let report: BTreeMap<&str, Value> = found
        .iter()
        .map(|(bug, finders)| (*bug, describe(finders, &options.seeds)))
        .collect();
    for (bug, result) in &report {
        print(&format!("PLANTED: {bug} {result}"));
    }
    options.report(&json!({ "planted": report }));
    let missed: Vec<_> = found
        .iter()
        .filter(|(_, finders)| finders.is_empty())
        .map(|(bug, _)| *bug)
        .collect();
    let (passed, failed) = (found.len() - missed.len(), missed.len());
    let word = if missed.is_empty() { "ok" } else { "FAILED" };
    print(&format!(
        "\ntest result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out\n"
    ));
    if missed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Returns the seeds that find a bug. They run either the lasting fault that fits the bug, or the storm.
fn finders(options: &Options, bug: Planted) -> Vec<u64> {
    let mut variables = vec![
        (PLANTED, bug.name().to_owned()),
        (LASTING, bug.lasting_fault().unwrap_or("none").to_owned()),
    ];
    variables.extend(bug.lasting_fault().map(|_| (SKIP_STORM, "1".to_owned())));
    let mut pool = Pool::new(options.seeds.clone(), options.processes, variables);
    let mut finders = Vec::new();
    while let Some(result) = pool.next() {
        let seed = result.seed;
        let Some(problem) = result.problems.iter().flat_map(|problem| problem.lines()).next() else {
            print(&format!("{}: seed {seed} does not find it", bug.name()));
            continue;
        };
        print(&format!("{}: seed {seed} finds it: {problem}", bug.name()));
        finders.push(seed);
    }
    finders.sort_unstable();
    finders
}

/// Number of seeds from any first seed until one finds the bug: median and maximum.
fn describe(finders: &[u64], seeds: &Range<u64>) -> Value {
    let needed = seeds.clone().filter_map(|from| {
        let next = finders.iter().find(|seed| **seed >= from)?;
        Some(next - from + 1)
    });
    let mut needed: Vec<u64> = needed.collect();
    needed.sort_unstable();
    json!({
        "seeds": seeds.end - seeds.start,
        "found": finders.len(),
        "medianSeedsNeeded": needed.get(needed.len() / 2),
        "mostSeedsNeeded": needed.last(),
    })
}
