//! Kills a process with SIGKILL repeatedly on one directory: while it writes, and while it opens the directory.

use std::{
    hash::{BuildHasher as _, Hasher as _, RandomState},
    io::Read as _,
    path::Path,
    process::Child,
    thread,
    time::Duration,
};

use quorate_storage::StorageEngine;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{
    common::{ENGINES, rounds},
    history::History,
    victim::{self, Victim, Work},
};

/// Number of kills in each test; `QUORATE_TEST_KILLS` overrides it.
fn kills() -> u64 {
    rounds("QUORATE_TEST_KILLS", 30) as u64
}

/// Returns the seed of a random test: from the environment, or a random one. Prints it.
pub(crate) fn seed() -> u64 {
    let seed = std::env::var("QUORATE_SEED").map_or_else(
        |_| RandomState::new().build_hasher().finish(),
        |seed| seed.parse().unwrap(),
    );
    println!("repeat with QUORATE_SEED={seed}");
    seed
}

/// Kills the victim after it has printed `bytes` bytes, and records all of its output.
fn kill_after(mut victim: Child, bytes: usize, history: &mut History) {
    let mut stdout = victim.stdout.take().unwrap();
    let mut output = vec![0; bytes];
    let mut len = 0;
    while len < bytes {
        match stdout.read(&mut output[len..]).unwrap() {
            0 => break,
            more => len += more,
        }
    }
    victim.kill().unwrap();
    output.truncate(len);
    stdout.read_to_end(&mut output).unwrap();
    victim.wait().unwrap();
    history.print(&output);
    history.drop_partial_line();
}

/// Kills the victim after `delay`: mostly while it opens the directory.
fn kill_in(mut victim: Child, delay: Duration, history: &mut History) {
    thread::sleep(delay);
    victim.kill().unwrap();
    let output = victim.wait_with_output().unwrap();
    history.print(&output.stdout);
    history.drop_partial_line();
}

fn check(history: &mut History, dir: &Path, round: u64) {
    if let Err(problem) = history.check(dir) {
        panic!("after kill {round}: {problem}");
    }
}

/// Starts the victim of this round.
fn victim(dir: &Path, engine: StorageEngine, round: u64, rng: &mut StdRng) -> Child {
    let victim = Victim {
        dir,
        engine,
        seed: rng.random(),
        era: (round + 1) * 1_000_000,
        work: Work::Random(1_000_000),
    };
    victim::spawn(victim, &[])
}

#[test]
#[ignore = "long: faults"]
fn acknowledged_entries_survive_kills_during_writes() {
    let seed = seed();
    for engine in ENGINES {
        kill_at_work(engine, seed);
    }
}

fn kill_at_work(engine: StorageEngine, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut history = History::default();
    for round in 0..kills() {
        let victim = victim(dir.path(), engine, round, &mut rng);
        kill_after(victim, rng.random_range(200..6000), &mut history);
        check(&mut history, dir.path(), round);
    }
    assert!(
        history.acks() > 2 * kills(),
        "only {} acknowledgements: the victims wrote too little",
        history.acks()
    );
    println!("{engine:?}: {} kills, {} acknowledgements", kills(), history.acks());
}

#[test]
#[ignore = "long: faults"]
fn directory_opens_after_repeated_kills_during_its_open() {
    let seed = seed();
    for engine in ENGINES {
        kill_in_open(engine, seed);
    }
}

fn kill_in_open(engine: StorageEngine, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut history = History::default();
    for round in 0..kills() {
        let victim = victim(dir.path(), engine, round, &mut rng);
        if round % 4 == 3 {
            // The directory must contain data that an open could lose.
            kill_after(victim, 2000, &mut history);
        } else {
            kill_in(victim, Duration::from_micros(rng.random_range(0..60_000)), &mut history);
        }
        check(&mut history, dir.path(), round);
    }
    assert!(history.acks() > 0, "no victim wrote anything");
    println!("{engine:?}: {} kills, {} acknowledgements", kills(), history.acks());
}
