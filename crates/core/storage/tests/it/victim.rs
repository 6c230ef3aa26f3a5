//! The process that the crash tests kill: this test binary, started again.
//!
//! It opens a data directory normally, then appends, votes, truncates and purges at random. It prints each operation
//! before it starts, and each acknowledgement. The tests check the surviving directory against this output with
//! [`History`](crate::history::History).

use std::{
    env,
    io::Write as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use bytes::Bytes;
use quorate_storage::{FeatureLevel, Log, SnapshotName, SnapshotStore, Storage, StorageEngine};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{
    common::{open_dir_with, spawn_writer},
    history::text,
};

/// Number of times that a victim opens the directory in one process.
const RUNS: u64 = 2;

const DIR: &str = "QUORATE_VICTIM_DIR";
const SEGMENTS: &str = "QUORATE_VICTIM_SEGMENTS";
const SEED: &str = "QUORATE_VICTIM_SEED";
const ERA: &str = "QUORATE_VICTIM_ERA";
const BATCHES: &str = "QUORATE_VICTIM_BATCHES";
const LONG: &str = "QUORATE_VICTIM_LONG";

/// The length of a long entry.
pub(crate) const LONG_LEN: usize = 1 << 20;

/// Parameters of a victim.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Victim<'a> {
    pub(crate) dir: &'a Path,
    /// Engine for a new directory.
    pub(crate) engine: StorageEngine,
    pub(crate) seed: u64,
    /// Distinguishes the entries of different victims: it increases from victim to victim.
    pub(crate) era: u64,
    pub(crate) work: Work,
}

/// The operations of a victim.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Work {
    /// So many random ones in each run.
    Random(u64),
    /// Appends, replaces and purges a long entry.
    LongEntries,
}

/// Starts a victim.
pub(crate) fn spawn(victim: Victim<'_>, environment: &[(&str, &Path)]) -> Child {
    let Victim {
        dir,
        engine,
        seed,
        era,
        work,
    } = victim;
    let mut command = Command::new(env::current_exe().unwrap());
    if engine == StorageEngine::Segments {
        command.env(SEGMENTS, "");
    }
    match work {
        Work::Random(batches) => command.env(BATCHES, batches.to_string()),
        Work::LongEntries => command.env(LONG, ""),
    };
    command
        .args([
            "victim::a_victim",
            "--exact",
            "--ignored",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(DIR, dir)
        .env(SEED, seed.to_string())
        .env(ERA, era.to_string())
        .envs(environment.iter().copied())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
#[ignore = "the process that the crash tests start and kill"]
fn a_victim() {
    let Ok(dir) = env::var(DIR) else {
        return;
    };
    let number = |name| env::var(name).unwrap().parse::<u64>().unwrap();
    let engine = env::var(SEGMENTS).map_or(StorageEngine::Sled, |_| StorageEngine::Segments);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    if env::var_os(LONG).is_some() {
        let storage = open_dir_with(Path::new(&dir), engine).unwrap();
        return runtime.block_on(write_long_entries(storage, number(ERA)));
    }
    let mut rng = StdRng::seed_from_u64(number(SEED));
    for run in 0..RUNS {
        let storage = open_dir_with(Path::new(&dir), engine).unwrap();
        let first_era = number(ERA) + run * 100_000;
        runtime.block_on(run_operations(storage, &mut rng, first_era, number(BATCHES)));
    }
}

/// Prints one line with a single write, so that a recorder captures it in order.
fn report(line: &str) {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(format!("@{line}\n").as_bytes()).unwrap();
    stdout.flush().unwrap();
}

async fn run_operations(storage: Storage, rng: &mut StdRng, first_era: u64, batches: u64) {
    let Storage { log, writer, snapshots } = storage;
    let writer = spawn_writer(writer);
    let mut era = first_era;
    report(&format!("era {era}"));
    for _ in 0..batches {
        // Some victims are killed before this, some during it, and some after it.
        if rng.random_range(0..150) == 0 {
            log.raise_feature_level(FeatureLevel::NEWEST).await.unwrap();
        }
        match rng.random_range(0..30) {
            0 => vote(&log, era).await,
            1 => {
                era += 1;
                truncate(&log, rng, era).await;
            }
            2 | 3 => purge(&snapshots, &log, rng).await,
            4 => commit(&log),
            5 => snapshot(&snapshots, &log).await,
            _ => append(&log, rng, era).await,
        }
    }
    log.flush().await.unwrap();
    if rng.random() {
        log.close().await.unwrap();
    } else {
        log.fail("the run is over");
    }
    writer.join().unwrap();
}

async fn write_long_entries(storage: Storage, first_era: u64) {
    let Storage { log, writer, snapshots } = storage;
    let writer = spawn_writer(writer);
    let append = async |index, era, len| {
        append_entries(&log, vec![text(index, era, len)]).await;
        log.flush().await.unwrap();
    };
    report(&format!("era {first_era}"));
    append(0, first_era, 100).await;
    append(1, first_era, LONG_LEN).await;
    let era = first_era + 1;
    report("truncating 1");
    log.truncate_after(Some(0)).await.unwrap();
    report(&format!("truncated {era}"));
    append(1, era, LONG_LEN).await;
    append(2, era, 100).await;
    snapshot(&snapshots, &log).await;
    report("purging 1");
    log.purge(1, Bytes::new()).await.unwrap();
    log.close().await.unwrap();
    writer.join().unwrap();
}

/// Reports the acknowledgement.
async fn append_entries(log: &Log, entries: Vec<Bytes>) {
    let first = log.range().end;
    let last = first + entries.len() as u64 - 1;
    let done = Box::new(move |result: Result<(), _>| {
        if result.is_ok() {
            report(&format!("ack {last}"));
        }
    });
    log.append(first, entries, done).await.unwrap();
}

async fn append(log: &Log, rng: &mut StdRng, era: u64) {
    let len = match rng.random_range(0..20) {
        0 => rng.random_range(500..1500),
        _ => rng.random_range(1..40),
    };
    let bytes = match rng.random_range(0..20) {
        0 => 20_000,
        _ => rng.random_range(20..600),
    };
    let len = if bytes > 10_000 { len.min(20) } else { len };
    let range = log.range();
    let entries = (range.end..range.end + len)
        .map(|index| text(index, era, bytes))
        .collect();
    append_entries(log, entries).await;
    // Sometimes one sync for each append, sometimes one for several.
    if rng.random() {
        log.flush().await.unwrap();
    }
}

async fn vote(log: &Log, era: u64) {
    report(&format!("voting {era}"));
    log.save_vote(Bytes::from(era.to_string())).await.unwrap();
    report(&format!("voted {era}"));
}

async fn truncate(log: &Log, rng: &mut StdRng, era: u64) {
    log.flush().await.unwrap();
    let range = log.range();
    if range.is_empty() {
        report(&format!("era {era}"));
        return;
    }
    let next = range.end.saturating_sub(rng.random_range(1..60)).max(range.start + 1);
    report(&format!("truncating {next}"));
    log.truncate_after(Some(next - 1)).await.unwrap();
    report(&format!("truncated {era}"));
}

async fn purge(snapshots: &SnapshotStore, log: &Log, rng: &mut StdRng) {
    let Some(last_purged) = log.last().and_then(|last| last.checked_sub(rng.random_range(1..500))) else {
        return;
    };
    // Opening the directory fails unless a snapshot covers the purged entries.
    snapshot(snapshots, log).await;
    report(&format!("purging {last_purged}"));
    log.purge(last_purged, Bytes::from(last_purged.to_string()))
        .await
        .unwrap();
}

fn commit(log: &Log) {
    if let Some(last) = log.last() {
        log.save_committed(last, Bytes::from(last.to_string())).unwrap();
    }
}

async fn snapshot(snapshots: &SnapshotStore, log: &Log) {
    let Some(index) = log.last() else {
        return;
    };
    let mut writer = snapshots.create(SnapshotName { index, term: 1 }).await.unwrap();
    for chunk in 0..3 {
        writer.write_chunk(text(chunk, index, 20_000)).await.unwrap();
    }
    writer.finish().await.unwrap();
    report(&format!("snapshotted {index}"));
}
