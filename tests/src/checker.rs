//! Checks a record: whether the responses that clients received are possible in a correct registry.
//!
//! Each check is a function of the [`Record`] alone, and each uses other information: [`linearizable()`] uses the order
//! of requests and responses, [`revisions()`] the revisions in responses, [`once()`] the unique value of each write,
//! [`stale()`] the clock, and [`durable()`] the final reads. An undecided check counts as a violation.

mod durable;
mod linearizable;
mod model;
mod once;
mod past;
mod revision_range;
mod revisions;
#[cfg(test)]
mod sample;
mod search;
mod shape;
mod stale;
#[cfg(test)]
mod tests;
mod timeline;
mod voters;
mod watches;

use std::{collections::BTreeMap, fmt};

pub use durable::durable;
pub use linearizable::{linearizable, linearizable_within};
pub use once::once;
pub use past::PastRead;
pub use revisions::revisions;
pub use shape::shape;
pub use stale::stale;
pub use voters::{LogEnd, safe_replacement, single_quorum};
pub use watches::watches;

use crate::record::{Operation, Outcome, Record};

/// Counters of a check.
pub type Stats = BTreeMap<&'static str, u64>;

/// A violated guarantee, with the operations that prove it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The guarantee.
    pub what: String,
    /// The operations and states that prove it, as text.
    pub proof: Vec<String>,
}

/// Results of all checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckReport {
    /// Counters of the record and of each check, by name.
    pub counts: BTreeMap<&'static str, Stats>,
    /// The violation of each failed check, by name.
    pub violations: BTreeMap<&'static str, Violation>,
}

/// A check.
type Check = fn(&Record) -> Result<Stats, Violation>;

/// All checks by name.
const CHECKS: [(&str, Check); 6] = [
    ("shape", shape),
    ("linearizable", linearizable),
    ("revisions", revisions),
    ("once", once),
    ("stale", stale),
    ("durable", durable),
];

/// Runs all checks.
pub fn check_all(record: &Record) -> CheckReport {
    let mut report = CheckReport {
        counts: BTreeMap::from([("record", counts(record))]),
        violations: BTreeMap::new(),
    };
    for (name, check) in CHECKS {
        match check(record) {
            Ok(stats) => drop(report.counts.insert(name, stats)),
            Err(violation) => drop(report.violations.insert(name, violation)),
        }
    }
    report
}

fn counts(record: &Record) -> Stats {
    let count = |wanted: fn(&Operation) -> bool| {
        let found = record.operations.iter().filter(|operation| wanted(operation));
        found.count() as u64
    };
    let reads = record.reads().count() as u64;
    let linearizable = record.reads().filter(|(read, ..)| read.is_linearizable()).count() as u64;
    let keyed = record.writes().filter(|(write, _)| write.context.session.is_some());
    let unknown = record.writes().filter(|(_, write)| write.outcome == Outcome::Unknown);
    Stats::from([
        ("operations", record.operations.len() as u64),
        ("writes", record.writes().count() as u64),
        ("writes in sessions", keyed.count() as u64),
        ("writes acknowledged", count(Operation::is_acknowledged)),
        ("writes refused", count(|it| matches!(it.outcome, Outcome::Refused(_)))),
        ("not done", count(|it| it.outcome == Outcome::NotApplied)),
        ("writes of unknown outcome", unknown.count() as u64),
        ("reads answered", reads),
        ("linearizable reads", linearizable),
    ])
}

// === impl Violation ===

impl Violation {
    /// A violation that these operations prove.
    fn from_operations<'a>(what: impl Into<String>, proof: impl IntoIterator<Item = &'a Operation>) -> Self {
        Self {
            what: what.into(),
            proof: proof.into_iter().map(ToString::to_string).collect(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        self.proof.iter().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

impl std::error::Error for Violation {}

// === impl CheckReport ===

impl CheckReport {
    /// Whether all checks have passed.
    pub fn is_ok(&self) -> bool {
        self.violations.is_empty()
    }

    /// Returns a counter, or 0.
    pub fn count(&self, check: &str, what: &str) -> u64 {
        let found = self.counts.get(check).and_then(|stats| stats.get(what));
        found.copied().unwrap_or_default()
    }

    /// The report as JSON.
    pub fn to_json(&self) -> serde_json::Value {
        let violation = |violation: &Violation| serde_json::json!({ "what": violation.what, "proof": violation.proof });
        let violations: serde_json::Map<_, _> = self
            .violations
            .iter()
            .map(|(check, found)| ((*check).to_owned(), violation(found)))
            .collect();
        serde_json::json!({ "counts": self.counts, "violations": violations })
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (check, stats) in &self.counts {
            write!(f, "{check}:")?;
            for (what, count) in stats {
                write!(f, " {count} {what};")?;
            }
            writeln!(f)?;
        }
        for (check, violation) in &self.violations {
            writeln!(f, "VIOLATION ({check}): {violation}")?;
        }
        Ok(())
    }
}
