//! Options of the simulation. They are environment variables, because `cargo test` passes the same arguments to all
//! test binaries.

use std::{collections::BTreeMap, fs, io::Write as _, ops::Range, path::PathBuf, thread::available_parallelism};

#[cfg(quorate_planted)]
use quorate_model::planted::Planted;
use serde_json::{Value, json};

use super::{COMMAND, print};
use crate::{lasting::LastingKind, plan::Plan, seed_result::SeedResult};

/// Flag that runs a single seed in this process.
pub(super) const ONE: &str = "--one-seed";

/// The seeds to run: `A..B`, or a single one.
const SEEDS: &str = "QUORATE_SEEDS";

/// The lasting fault of all seeds: its name, optionally with `:leader` or `:follower`, or `none`.
pub(super) const LASTING: &str = "QUORATE_SIM_LASTING";

/// If set, runs have no faults before the lasting one.
pub(super) const SKIP_STORM: &str = "QUORATE_SIM_SKIP_STORM";

/// If set, all seeds run the scenario with spares.
pub(super) const SPARES: &str = "QUORATE_SIM_SPARES";

/// File for the summary, as JSON. The result of each seed is stored beside it, so that an interrupted run can continue.
const SUMMARY_FILE: &str = "QUORATE_SIM_EVIDENCE";

/// Number of concurrent processes.
const PROCESSES: &str = "QUORATE_SIM_PROCESSES";

/// Commit that is tested, for the summary.
const COMMIT: &str = "QUORATE_COMMIT";

/// Name of the planted bug that this process has, or `all` to test them one after the other.
#[cfg(quorate_planted)]
pub(super) const PLANTED: &str = "QUORATE_PLANTED";

#[cfg(quorate_planted)]
const ALL_PLANTED: &str = "all";

/// The first consecutive seeds that together have every fault of the storm, and clusters with 3, 5 and 7 members.
/// `.ci/long faults` runs them.
const COVERING_SEEDS: Range<u64> = 84..88;

/// Default seeds: one for each processor of a small machine, and a short one.
const DEFAULT_SEEDS: Range<u64> = 84..87;

/// The default seed that runs the scenario with spares.
const SPARES_BY_DEFAULT: u64 = 86;

/// The default seed with five members. Its lasting fault would double the time of the default run, and is left to
/// [`COVERING_SEEDS`].
const STORM_ONLY_BY_DEFAULT: u64 = 85;

/// Smallest number of seeds for which the frequency of faults is checked.
const CHECKED_SEEDS_MIN: u64 = 24;

/// Options of the simulation.
pub(super) struct Options {
    /// Run only this seed, in this process.
    pub(super) one: Option<u64>,
    pub(super) seeds: Range<u64>,
    /// Whether to check the frequency of faults.
    pub(super) checks_fault_counts: bool,
    pub(super) processes: usize,
    summary_file: Option<PathBuf>,
}

// === impl Options ===

impl Options {
    /// Reads the options; none if `cargo test` was called for other tests.
    pub(super) fn read() -> Result<Option<Self>, String> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let one = match &arguments[..] {
            [flag, seed] if flag == ONE => Some(seed.parse().map_err(|_| format!("{seed:?} is not a seed"))?),
            arguments if is_for_other_tests(arguments) => return Ok(None),
            _ => None,
        };
        let given = variable(SEEDS).map(|text| parse_seeds(&text)).transpose()?;
        let seeds = given.unwrap_or(DEFAULT_SEEDS);
        let processes = match variable(PROCESSES) {
            Some(text) => text
                .parse()
                .map_err(|_| format!("{PROCESSES} must be a number, not {text:?}"))?,
            None => available_parallelism().map_or(1, usize::from),
        };
        let summary_file = variable(SUMMARY_FILE).map(PathBuf::from);
        let has_storm = !plan(seeds.start)?.faults.is_empty();
        Ok(Some(Self {
            one,
            checks_fault_counts: has_storm && (seeds == COVERING_SEEDS || seeds.end - seeds.start >= CHECKED_SEEDS_MIN),
            seeds,
            processes: processes.max(1),
            summary_file,
        }))
    }

    /// Results of these seeds that an interrupted run has stored.
    pub(super) fn finished(&self) -> BTreeMap<u64, SeedResult> {
        let Some(path) = self.results_file() else {
            return BTreeMap::new();
        };
        let text = fs::read_to_string(path).unwrap_or_default();
        let values = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let results = values.filter_map(|value| SeedResult::from_json(&value));
        let selected = results.filter(|result| self.seeds.contains(&result.seed));
        selected.map(|result| (result.seed, result)).collect()
    }

    /// Stores the result of a seed, so that an interrupted run can continue.
    pub(super) fn save(&self, result: &SeedResult) {
        let Some(path) = self.results_file() else {
            return;
        };
        let file = fs::OpenOptions::new().create(true).append(true).open(&path);
        let written = file.and_then(|mut file| writeln!(file, "{}", result.to_json()));
        if let Err(error) = written {
            print(&format!(
                "the result of seed {} cannot be written to {}: {error}",
                result.seed,
                path.display()
            ));
        }
    }

    /// Writes the summary, if a file is set for it.
    pub(super) fn report(&self, summary: &Value) {
        let Some(path) = &self.summary_file else {
            return;
        };
        let Range { start, end } = self.seeds;
        let report = json!({
            "command": format!("{}{SEEDS}={start}..{end} {COMMAND}", plan_variables(start)),
            "commit": variable(COMMIT).unwrap_or_else(|| "unknown".to_owned()),
            "processors": available_parallelism().map_or(1, usize::from),
            "told": summary,
        });
        let text = serde_json::to_string_pretty(&report).expect("valid JSON");
        if let Err(error) = fs::write(path, text + "\n") {
            print(&format!("the summary cannot be written to {}: {error}", path.display()));
        }
    }

    fn results_file(&self) -> Option<PathBuf> {
        self.summary_file.as_deref().map(|path| path.with_extension("jsonl"))
    }
}

/// The plan of a seed, with the changes that the variables select.
pub(super) fn plan(seed: u64) -> Result<Plan, String> {
    if has_spares(seed) {
        return Ok(Plan::with_spares(seed));
    }
    let mut plan = Plan::of(seed);
    if variable(SKIP_STORM).is_some() {
        plan.faults.clear();
    }
    if let Some(choice) = lasting_choice(seed) {
        plan.lasting = plan.lasting.and_then(|fault| fault.with_choice(&choice));
        if plan.lasting.is_none() && choice != "none" {
            let names = LastingKind::ALL.map(LastingKind::name).join(", ");
            return Err(format!(
                "{LASTING} must be none or NAME[:leader|:follower], not {choice:?}; the names are {names}"
            ));
        }
    }
    Ok(plan)
}

/// Whether a seed runs the scenario with spares.
pub(super) fn has_spares(seed: u64) -> bool {
    let is_default_run = variable(SEEDS).is_none() && std::env::args().all(|argument| argument != ONE);
    variable(SPARES).is_some() || (is_default_run && seed == SPARES_BY_DEFAULT)
}

fn lasting_choice(seed: u64) -> Option<String> {
    let is_storm_only = seed == STORM_ONLY_BY_DEFAULT && variable(SEEDS).is_none();
    variable(LASTING).or(is_storm_only.then(|| "none".to_owned()))
}

/// The variables that change the plan of a seed, as the beginning of a shell command.
pub(super) fn plan_variables(seed: u64) -> String {
    if has_spares(seed) {
        return format!("{SPARES}=1 ");
    }
    let variables = [(LASTING, lasting_choice(seed)), (SKIP_STORM, variable(SKIP_STORM))].into_iter();
    variables
        .filter_map(|(name, value)| Some(format!("{name}={} ", value?)))
        .collect()
}

/// Whether `cargo test` was called for other tests, or to list them.
fn is_for_other_tests(arguments: &[String]) -> bool {
    let lists = arguments
        .iter()
        .any(|argument| argument == "--list" || argument == "--ignored");
    let mut names = arguments.iter().filter(|argument| !argument.starts_with('-'));
    lists || names.any(|name| !"simulation".contains(name.as_str()) && name.parse::<u64>().is_err())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| {
        let parsed = text.trim().parse::<u64>();
        parsed.map_err(|_| format!("{SEEDS} must be a seed or A..B, not {text:?}"))
    };
    let range = if let Some((start, end)) = text.split_once("..") {
        number(start)?..number(end)?
    } else {
        let seed = number(text)?;
        seed..seed.saturating_add(1)
    };
    if range.is_empty() {
        return Err(format!("{SEEDS}={text} contains no seed: the end of A..B is exclusive"));
    }
    Ok(range)
}

/// Activates the planted bug that was selected for this process.
#[cfg(quorate_planted)]
pub(super) fn plant() {
    if let Some(bugs) = hunted() {
        bugs.first().expect("at least one bug is selected").choose();
    }
}

/// The planted bugs to test, if any.
#[cfg(quorate_planted)]
pub(super) fn hunted() -> Option<Vec<Planted>> {
    let name = variable(PLANTED)?;
    if name == ALL_PLANTED {
        return Some(Planted::ALL.to_vec());
    }
    Some(vec![name.parse().expect("the name of a planted bug")])
}
