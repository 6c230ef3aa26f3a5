//! Injects faults of all kinds for hours, and measures how soon writes resume. It has a command of its own:
//!
//! ```console
//! $ cargo build --release --package quorate-cli
//! $ QUORATE_FAULTS=300 QUORATE_TEST_BINARY="$PWD/target/release/quorate" \
//!     cargo test --workspace --features long --test it -- --ignored faults::long_run --nocapture
//! ```
//!
//! The faults are injected in episodes, each with its own cluster, until there were `QUORATE_FAULTS` of them (default
//! 300). Then `QUORATE_FAILOVERS` failovers of each kind are measured (default 30). Results are appended to a journal,
//! `target/process-faults.jsonl` or the file named by `QUORATE_FAULTS_JOURNAL`, and a restarted run continues from
//! there. At the end, a summary is written to `target/results/`, or to the directory named by `QUORATE_EVIDENCE`.
//!
//! An episode that fails is recorded in the journal with the problem, and ends the run. The command that it printed
//! repeats it: the same one with `PROPTEST_RNG_SEED` and `QUORATE_EPISODE`.

mod episode;
mod evidence;
mod failovers;
mod journal;

use std::{env, path::PathBuf};

use quorate_tests::{report_figure, seed};
use serde_json::{Value, json};
use tokio::task::LocalSet;

use episode::Episode;
use failovers::Failover;
use journal::Journal;

const FAULTS: &str = "QUORATE_FAULTS";
const FAULTS_DEFAULT: usize = 300;

/// Runs only the episode with this number.
const EPISODE: &str = "QUORATE_EPISODE";

/// Failovers of each kind.
const FAILOVERS: &str = "QUORATE_FAILOVERS";
const FAILOVERS_DEFAULT: usize = 30;

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "runs for hours; its command is at the top of the file"]
async fn no_write_is_lost_in_hours_of_faults_and_writes_resume_soon() {
    if let Ok(number) = env::var(EPISODE) {
        let number = number.parse().expect("QUORATE_EPISODE is a number");
        episode::run(Episode::new(seed(), number)).await;
        return;
    }
    let mut journal = Journal::open(journal_path());
    let base = journal.seed_or(seed);
    let (faults, failovers) = (count(FAULTS, FAULTS_DEFAULT), count(FAILOVERS, FAILOVERS_DEFAULT));
    while journal.faults() < faults {
        let episode = Episode::new(base, journal.episodes());
        report_figure(format_args!(
            "{} faults of {faults}; to repeat {episode}",
            journal.faults()
        ));
        let result = catch_panic(episode::run(episode)).await;
        journal.add(json!({ "episode": episode.number, "seed": base }), result);
    }
    for failover in Failover::ALL {
        while journal.gaps(failover).len() < failovers {
            let batch = journal.batches();
            let result = catch_panic(failovers::run(failover, base.wrapping_add(batch))).await;
            journal.add(json!({ "failover": failover.name(), "seed": base }), result);
            if failover.missing().is_some() {
                break;
            }
        }
    }
    evidence::write(&journal);
}

fn count(variable: &str, default: usize) -> usize {
    env::var(variable).map_or(default, |given| {
        given.parse().unwrap_or_else(|_| panic!("{variable} is a number"))
    })
}

/// Returns the result of a run, or its panic message.
async fn catch_panic(run: impl Future<Output = Value> + 'static) -> Result<Value, String> {
    let local = LocalSet::new();
    let task = local.spawn_local(run);
    local
        .run_until(task)
        .await
        .map_err(|error| match error.try_into_panic() {
            Ok(panic) => message(panic.as_ref()),
            Err(error) => error.to_string(),
        })
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "a panic without a message".to_owned())
}

fn journal_path() -> PathBuf {
    env::var_os("QUORATE_FAULTS_JOURNAL").map_or_else(|| root().join("target/process-faults.jsonl"), PathBuf::from)
}

/// The root of the repository.
fn root() -> PathBuf {
    let tests = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the tests are in the repository").to_owned()
}
