//! The result of a run, and the summary of several.

use std::{collections::BTreeMap, hash::Hasher as _};

use quorate_tests::{
    checker::{check_all, watches},
    record::Record,
    watching::record::WatchRecord,
};
use serde_json::{Value, json};

use crate::{fault::FaultKind, plan::Plan};

/// Fewest acknowledged writes and linearizable reads in a valid run.
const WRITES_MIN: u64 = 150;
const READS_MIN: u64 = 100;

/// The result of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SeedResult {
    pub(crate) seed: u64,
    /// Errors; empty if the run passed.
    pub(crate) problems: Vec<String>,
    /// Occurrences of each fault.
    pub(crate) faults: BTreeMap<String, u64>,
    /// Counters of the checkers, as `check/counter`.
    pub(crate) counts: BTreeMap<String, u64>,
    pub(crate) hashes_compared: u64,
    pub(crate) snapshots_installed: u64,
    pub(crate) acknowledgements_checked: u64,
    pub(crate) simulated_ms: u64,
    /// Hash of the history. It is the same each time a seed is run.
    pub(crate) trace: u64,
}

// === impl SeedResult ===

impl SeedResult {
    /// Checks the history, and adds the problems that were found during the run.
    pub(crate) fn of(plan: &Plan, record: &Record, mut problems: Vec<String>) -> Self {
        let report = check_all(record);
        problems.extend(
            report
                .violations
                .iter()
                .map(|(check, found)| format!("{check}: {found}")),
        );
        let counts = report.counts.iter().flat_map(|(check, stats)| {
            stats
                .iter()
                .map(move |(what, count)| (format!("{check}/{what}"), *count))
        });
        Self {
            seed: plan.seed,
            problems,
            counts: counts.collect(),
            trace: fingerprint(record),
            ..Self::default()
        }
    }

    /// Checks the events of watchers.
    pub(crate) fn check_watches(&mut self, watch_record: &WatchRecord, record: &Record) {
        self.trace ^= fingerprint_of_watches(watch_record);
        match watches(watch_record, record) {
            Ok(stats) => {
                let counts = stats.into_iter();
                self.counts
                    .extend(counts.map(|(what, count)| (format!("watches/{what}"), count)));
            }
            Err(violation) => self.problems.push(format!("watches: {violation}")),
        }
    }

    /// Reports an error if a fault is missing or there was too little traffic.
    pub(crate) fn check_coverage(&mut self, plan: &Plan) {
        for planned in &plan.faults {
            let fired = self.faults.get(planned.kind.name()).copied().unwrap_or(0);
            let planned_count = plan.faults.iter().filter(|it| it.kind == planned.kind).count() as u64;
            if fired < planned_count {
                let name = planned.kind.name();
                self.problems.push(format!(
                    "{name} was planned {planned_count} times, but occurred {fired} times"
                ));
            }
        }
        let min = [
            ("record/writes acknowledged", WRITES_MIN),
            ("record/linearizable reads", READS_MIN),
        ];
        for (what, min) in min {
            let count = self.count(what);
            if count < min && !plan.faults.is_empty() {
                self.problems
                    .push(format!("too little traffic: {count} {what} instead of at least {min}"));
            }
        }
        self.problems.sort();
        self.problems.dedup();
    }

    /// Returns a counter, or 0.
    pub(crate) fn count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// Formats the result as one line of JSON.
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "seed": self.seed,
            "problems": self.problems,
            "faults": self.faults,
            "counts": self.counts,
            "hashesCompared": self.hashes_compared,
            "snapshotsInstalled": self.snapshots_installed,
            "acknowledgementsChecked": self.acknowledgements_checked,
            "simulatedMs": self.simulated_ms,
            "trace": self.trace,
        })
    }

    /// Parses the output of [`to_json`](Self::to_json).
    pub(crate) fn from_json(value: &Value) -> Option<Self> {
        let number = |name: &str| value.get(name)?.as_u64();
        let counts = |name: &str| -> Option<BTreeMap<String, u64>> {
            let entries = value.get(name)?.as_object()?.iter();
            entries
                .map(|(name, count)| Some((name.clone(), count.as_u64()?)))
                .collect()
        };
        let problems = value.get("problems")?.as_array()?.iter();
        Some(Self {
            seed: number("seed")?,
            problems: problems
                .map(|problem| problem.as_str().map(str::to_owned))
                .collect::<Option<_>>()?,
            faults: counts("faults")?,
            counts: counts("counts")?,
            hashes_compared: number("hashesCompared")?,
            snapshots_installed: number("snapshotsInstalled")?,
            acknowledgements_checked: number("acknowledgementsChecked")?,
            simulated_ms: number("simulatedMs")?,
            trace: number("trace")?,
        })
    }

    /// The result of a run that ended with a failed process.
    pub(crate) fn failed(seed: u64, problem: String) -> Self {
        Self {
            seed,
            problems: vec![problem],
            ..Self::default()
        }
    }
}

/// Summary of several results.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) seeds: u64,
    pub(crate) failed: Vec<SeedResult>,
    pub(crate) faults: BTreeMap<String, u64>,
    pub(crate) counts: BTreeMap<String, u64>,
}

// === impl Summary ===

impl Summary {
    pub(crate) fn add(&mut self, result: &SeedResult) {
        self.seeds += 1;
        let counters = [
            ("state hashes compared", result.hashes_compared),
            ("snapshots installed", result.snapshots_installed),
            ("acknowledgements compared with disks", result.acknowledgements_checked),
            ("simulated ms", result.simulated_ms),
        ];
        let counters = counters.map(|(what, count)| (what.to_owned(), count));
        add(&mut self.faults, result.faults.clone());
        add(&mut self.counts, result.counts.clone());
        add(&mut self.counts, counters);
        if !result.problems.is_empty() {
            self.failed.push(result.clone());
        }
    }

    /// Kinds of faults that occurred less often than required for this number of runs.
    pub(crate) fn too_rare(&self) -> Vec<String> {
        let kinds = FaultKind::ALL.iter().filter_map(|kind| {
            let fired = self.faults.get(kind.name()).copied().unwrap_or(0);
            let min = (kind.least_in_fifty() * self.seeds / 50).max(1);
            (fired < min).then(|| format!("{} occurred {fired} times instead of at least {min}", kind.name()))
        });
        kinds.collect()
    }

    pub(crate) fn to_json(&self) -> Value {
        let failed: Vec<Value> = self.failed.iter().map(SeedResult::to_json).collect();
        json!({ "seeds": self.seeds, "failed": failed, "faults": self.faults, "counts": self.counts })
    }
}

fn add(sum: &mut BTreeMap<String, u64>, counts: impl IntoIterator<Item = (String, u64)>) {
    for (what, count) in counts {
        // Counters of maxima are combined by their maximum.
        let is_maximum = what.contains("longest") || what.contains("at most");
        let total = sum.entry(what).or_default();
        *total = if is_maximum { count.max(*total) } else { *total + count };
    }
}

/// Hashes all operations with their outcomes and times.
fn fingerprint(record: &Record) -> u64 {
    // `DefaultHasher` has a constant key, unlike the hashers of `RandomState`, so that all processes compute the same
    // hash.
    let mut hasher = std::hash::DefaultHasher::new();
    for operation in &record.operations {
        hasher.write(operation.to_string().as_bytes());
    }
    hasher.finish()
}

/// Hashes all events of watchers.
fn fingerprint_of_watches(watch_record: &WatchRecord) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    for recorded in watch_record.watchers.iter().flat_map(|watcher| &watcher.events) {
        hasher.write(recorded.to_string().as_bytes());
    }
    hasher.finish()
}
