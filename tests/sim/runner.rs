//! Runs each seed in a process of its own, and summarizes the results.

#[cfg(quorate_planted)]
mod hunt;
mod options;
mod pool;

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    process::ExitCode,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    seed_result::{SeedResult, Summary},
    simulation, telemetry,
};
use options::Options;
use pool::Pool;

/// Lines printed for each problem.
const SHOWN_LINES: usize = 40;

/// Command that repeats a failed seed.
const COMMAND: &str = "cargo test --profile sim -p quorate-tests --test sim";

/// Runs one seed or many, depending on the arguments.
pub(crate) fn main() -> ExitCode {
    let options = match Options::read() {
        Ok(Some(options)) => options,
        Ok(None) => return ExitCode::SUCCESS,
        Err(problem) => {
            print(&format!("the simulation cannot be started: {problem}"));
            return ExitCode::FAILURE;
        }
    };
    if let Some(seed) = options.one {
        return run_one(seed);
    }
    #[cfg(quorate_planted)]
    if let Some(bugs) = options::hunted() {
        return hunt::hunt(&options, &bugs);
    }
    run_all(&options)
}

fn run_one(seed: u64) -> ExitCode {
    telemetry::start(!options::has_spares(seed));
    #[cfg(quorate_planted)]
    options::plant();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let plan = options::plan(seed).expect("the options were checked");
    let result = simulation::run(&plan, directory.path());
    print(&result.to_json().to_string());
    ExitCode::SUCCESS
}

fn run_all(options: &Options) -> ExitCode {
    let begun = now();
    let mut results = options.finished();
    let remaining: Vec<u64> = options
        .seeds
        .clone()
        .filter(|seed| !results.contains_key(seed))
        .collect();
    print(&format!(
        "\nrunning {} seeds, {} of them finished by an earlier run",
        options.seeds.clone().count(),
        results.len()
    ));
    let mut pool = Pool::new(remaining, options.processes, Vec::new());
    while let Some(result) = pool.next() {
        show(&result);
        options.save(&result);
        results.insert(result.seed, result);
    }
    conclude(options, &results, begun.elapsed())
}

/// Prints the summary. Fails if a run failed or a fault was too rare.
fn conclude(options: &Options, results: &BTreeMap<u64, SeedResult>, took: Duration) -> ExitCode {
    let mut total = Summary::default();
    let selected = options.seeds.clone().filter_map(|seed| results.get(&seed));
    selected.for_each(|result| total.add(result));
    for (name, count) in &total.faults {
        print(&format!("FIRED: {name} {count}"));
    }
    for (what, count) in &total.counts {
        print(&format!("COUNT: {what} {count}"));
    }
    let too_rare = if options.checks_fault_counts {
        total.too_rare()
    } else {
        Vec::new()
    };
    for problem in &too_rare {
        print(&format!("TOO RARE: {problem}"));
    }
    for result in &total.failed {
        print(&format!(
            "FAILED: seed {}; to repeat it: {}QUORATE_SEEDS={} {COMMAND}",
            result.seed,
            options::plan_variables(result.seed),
            result.seed
        ));
    }
    options.report(&json!({ "secondsOfTheLastRun": took.as_secs(), "total": total.to_json() }));
    let failed_runs = total.failed.len() as u64;
    let (passed, failed) = (total.seeds - failed_runs, failed_runs + too_rare.len() as u64);
    let word = if failed == 0 { "ok" } else { "FAILED" };
    print(&format!(
        "\ntest result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out; \
         finished in {:.2}s\n",
        took.as_secs_f64()
    ));
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn show(result: &SeedResult) {
    let seed = result.seed;
    if result.problems.is_empty() {
        let (writes, simulated_ms) = (result.count("record/writes acknowledged"), result.simulated_ms);
        print(&format!(
            "test seed_{seed} ... ok ({writes} writes, {simulated_ms} ms simulated)"
        ));
        return;
    }
    print(&format!("test seed_{seed} ... FAILED"));
    for problem in &result.problems {
        let lines: Vec<&str> = problem.lines().take(SHOWN_LINES).collect();
        print(&format!("  {}", lines.join("\n  ")));
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long the machine takes, not the simulation"
)]
fn now() -> Instant {
    Instant::now()
}

fn print(line: &str) {
    // Ignore a closed output stream.
    drop(writeln!(io::stdout(), "{line}"));
}
