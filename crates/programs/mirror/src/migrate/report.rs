//! The findings of a migration, grouped by their advice.

use serde::Serialize;

/// The names that a finding lists. It counts all of them.
const ITEMS_MAX: usize = 1_000;

/// The characters of a name or a detail: enough for the longest key.
const TEXT_LEN_MAX: usize = 1 << 10;

/// The result of a check or a copy. It contains neither secrets nor values.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The findings, those that block last.
    pub findings: Vec<Finding>,
}

/// The objects of one kind that have the same verdict and advice.
#[derive(Debug)]
#[non_exhaustive]
pub struct Finding {
    /// Whether they move.
    pub verdict: Verdict,
    /// Their kind.
    pub subject: Subject,
    /// The cause, and what to do. Empty if there is nothing to do.
    pub advice: String,
    /// Their number.
    pub count: usize,
    /// The first 1,000 of them.
    pub items: Vec<Item>,
}

/// An object of a finding. Its texts come from Consul, and may contain any character.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Item {
    /// Its name.
    pub name: String,
    /// The facts that apply only to this object. May be empty.
    pub detail: String,
}

/// Whether an object moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Verdict {
    /// It can move unchanged.
    Moves,
    /// This run has written it.
    Copied,
    /// The target has it already.
    Present,
    /// The operator has to take a step.
    Step,
    /// It cannot move as it is.
    Blocks,
    /// The token may not see it.
    Unseen,
}

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names are those of Consul")]
pub enum Subject {
    Cluster,
    Datacenters,
    Services,
    Checks,
    Keys,
    Locks,
    Queries,
    Policies,
    Tokens,
    Logins,
}

// === impl Report ===

impl Report {
    /// Whether nothing blocks, and nothing was hidden.
    pub fn is_ok(&self) -> bool {
        self.findings.iter().all(|it| it.verdict < Verdict::Blocks)
    }

    /// Adds an object to the finding with this verdict, subject and advice.
    pub fn add(&mut self, verdict: Verdict, subject: Subject, advice: &str, name: &str, detail: &str) {
        let order = |it: &Finding| (it.verdict, it.subject, it.advice.as_str()).cmp(&(verdict, subject, advice));
        let found = self.findings.binary_search_by(order);
        let (Ok(index) | Err(index)) = found;
        if found.is_err() {
            let finding = Finding {
                verdict,
                subject,
                advice: advice.to_owned(),
                count: 0,
                items: Vec::new(),
            };
            self.findings.insert(index, finding);
        }
        let finding = &mut self.findings[index];
        finding.count += 1;
        if finding.items.len() < ITEMS_MAX {
            let [name, detail] = [name, detail].map(|text| text.chars().take(TEXT_LEN_MAX).collect());
            finding.items.push(Item { name, detail });
        }
    }
}

// === impl Verdict ===

impl Verdict {
    /// The word in tables and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Moves => "moves",
            Self::Copied => "copied",
            Self::Present => "present",
            Self::Step => "step",
            Self::Blocks => "blocks",
            Self::Unseen => "unseen",
        }
    }
}

// === impl Subject ===

impl Subject {
    /// The word in tables and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Datacenters => "datacenters",
            Self::Services => "services",
            Self::Checks => "checks",
            Self::Keys => "keys",
            Self::Locks => "locks",
            Self::Queries => "queries",
            Self::Policies => "policies",
            Self::Tokens => "tokens",
            Self::Logins => "logins",
        }
    }
}
