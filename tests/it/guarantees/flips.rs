//! Flips single bits in copies of a real node's data: each flip must be detected or harmless, and damaged data must
//! never be served.
//!
//! A worker process, which runs this test binary, opens one copy after the other as a node does, and reads all data. As
//! in a node, a panic in a storage thread ends the process. The next worker then continues with the next copy.

use std::{
    env,
    fmt::Write as _,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use quorate_model::{Clock, FeatureLevel, Identity};
use quorate_storage::{DataDir, DataDirError, LogPosition, OnFatal, SnapshotName, Storage, is_storage_thread};
use quorate_tests::{
    Cluster, RunResults, SETTLED_WITHIN, ensure, eventually, id, parts, registration, report_figure, seed, service,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tempfile::TempDir;

/// The number of flips. `QUORATE_TEST_FLIPS` overrides it.
const FLIPS: u64 = 75;

/// Concurrent writes while the data is prepared.
const CONCURRENT_WRITES: usize = 16;

/// Copies that one worker opens. Memory that sled leaks when it panics is freed with the worker.
const FLIPS_PER_WORKER: u64 = 500;

/// A worker without output for this time hangs.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The command that repeats the measurement.
const COMMAND: &str = "QUORATE_TEST_EVIDENCE=1 QUORATE_TEST_FLIPS=10000 cargo test -p quorate-tests --test it \
                       -- flips:: --nocapture";

const FROM: &str = "QUORATE_FLIPS_FROM";
const HOME: &str = "QUORATE_FLIPS_HOME";
const PRISTINE: &str = "QUORATE_FLIPS_PRISTINE";
const SEED: &str = "QUORATE_FLIPS_SEED";

/// The effects of all flips.
#[derive(Debug, Default)]
struct Tally {
    /// The directory was rejected.
    refused: u64,
    /// The newest snapshot was skipped, and the previous one used.
    older_snapshot_used: u64,
    /// The process ended, as that of a node would.
    ended: u64,
    /// All data was unchanged.
    harmless: u64,
    /// Other data was served, or the worker hung.
    wrong: Vec<String>,
}

/// All data that a node reads from its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Content {
    identity: Option<Identity>,
    vote: Option<Bytes>,
    committed: Option<LogPosition>,
    purged: Option<LogPosition>,
    first: u64,
    entries: Vec<Bytes>,
    snapshot: Option<(SnapshotName, Vec<Bytes>)>,
}

#[tokio::test]
#[ignore = "long: faults"]
async fn flipped_bit_is_detected_or_harmless() {
    let pristine = node_data("sled").await;
    flip_bits_of(pristine, "sled", "bit-flips").await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn flipped_bit_in_segments_is_detected_or_harmless() {
    let pristine = node_data("segments").await;
    flip_bits_of(pristine, "segments", "bit-flips-segments").await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn flipped_bit_in_segments_at_the_newest_feature_level_is_detected_or_harmless() {
    let pristine = node_data("segments").await;
    append_at_the_newest_level(&pristine.path().join("data")).await;
    flip_bits_of(pristine, "segments, newest feature level", "bit-flips-segments-newest").await;
}

/// Raises the feature level, and appends as many entries as the log has, so that the last segment has no frames of the
/// old level.
async fn append_at_the_newest_level(data: &Path) {
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
    let on_fatal: OnFatal = Arc::new(|error| panic!("{error}"));
    let mut directory = DataDir::lock(data).unwrap();
    let identity = directory.identity().unwrap();
    let Storage { log, writer, .. } = directory.open(identity, &clock, &on_fatal).unwrap();
    let writer = thread::Builder::new().spawn(|| writer.run()).unwrap();
    log.raise_feature_level(FeatureLevel::NEWEST).await.unwrap();
    let entries = log.read_all(0..u64::MAX).await.unwrap();
    log.append(log.range().end, entries, Box::new(|_| ())).await.unwrap();
    log.close().await.unwrap();
    writer.join().unwrap();
}

async fn flip_bits_of(pristine: TempDir, data: &str, evidence_name: &'static str) {
    let flips = env::var("QUORATE_TEST_FLIPS").map_or(FLIPS, |flips| flips.parse().unwrap());
    let seed = seed();
    let evidence = RunResults::begin(evidence_name, COMMAND, seed);
    let tally = tokio::task::spawn_blocking(move || flip(&pristine.path().join("data"), seed, flips));
    let tally = tally.await.unwrap();
    report_figure(format_args!(
        "{data}: {flips} flipped bits: {} refused, {} older snapshots, {} ends of the process, {} harmless, {} served",
        tally.refused,
        tally.older_snapshot_used,
        tally.ended,
        tally.harmless,
        tally.wrong.len()
    ));
    assert_eq!(tally.wrong, Vec::<String>::new());
    assert!(tally.refused > flips / 10, "hardly any flip hit data: {tally:?}");
    if let Some(evidence) = evidence {
        evidence.finish(&tally.figures(flips));
    }
}

/// The directory of a joining node has one file that those of members do not have.
#[tokio::test]
#[ignore = "long: processes"]
async fn every_flipped_bit_in_the_file_of_a_joining_node_is_detected() {
    let mut cluster = Cluster::empty();
    let nonce = cluster.join(&[2]).data().join("JOIN");
    eventually(SETTLED_WITHIN, "the joining node has stored its nonce", async || {
        ensure(nonce.exists(), "there is no JOIN file")
    })
    .await;
    cluster.kill_all();
    let data = nonce.parent().unwrap();
    let whole = fs::read(&nonce).unwrap();
    let read_nonce = || DataDir::lock(data).and_then(|directory| directory.join_nonce());
    assert!(read_nonce().unwrap().is_some());
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        fs::write(&nonce, flipped).unwrap();
        assert!(matches!(read_nonce(), Err(DataDirError::Damaged { .. })), "bit {bit}");
    }
}

/// The data directory of a node that has written, purged its log and stopped.
async fn node_data(engine: &str) -> TempDir {
    // The worker does not read the timeline, so flips in its files would test nothing.
    let often = format!(
        "storage_engine = \"{engine}\"\nsnapshot_every_entries = 100\nlog_keep_entries = 10\ndisk_ballast_bytes = 0\n\
         timeline_bytes_max = 0\n"
    );
    let cluster = Cluster::start_with(1, &often).await;
    let client = cluster.client();
    stream::iter(0..350)
        .for_each_concurrent(CONCURRENT_WRITES, |number| {
            let (client, id) = (&client, id(&format!("instance-{number}")));
            async move {
                let registered = client.register(&service("s"), &id, registration(parts(80))).await;
                registered.unwrap();
            }
        })
        .await;
    let member = cluster.member(1);
    eventually(SETTLED_WITHIN, "there are two snapshots", async || {
        let found = fs::read_dir(member.data().join("snapshots")).unwrap().count();
        ensure(found == 2, format!("{found} snapshots"))
    })
    .await;
    member.terminate().await;
    // After a second start, the directory also has the files that only a restarted node writes.
    member.start();
    member.wait_ready().await;
    member.terminate().await;
    let copied = TempDir::with_prefix("quorate-flips-").unwrap();
    copy(&member.data(), &copied.path().join("data"));
    copied
}

fn flip(pristine: &Path, seed: u64, flips: u64) -> Tally {
    let mut tally = Tally::default();
    let mut next = 0;
    while next < flips {
        let until = flips.min(next + FLIPS_PER_WORKER);
        next = run_worker(pristine, seed, next, until, &mut tally);
    }
    tally
}

/// Runs a worker for this range of flips, and returns the number of the next flip.
fn run_worker(pristine: &Path, seed: u64, from: u64, until: u64, tally: &mut Tally) -> u64 {
    let home = home();
    let mut worker = spawn_worker(pristine, home.path(), seed, from);
    let lines = lines_of(&mut worker);
    let mut next = from;
    while next < until {
        match lines.recv_timeout(SILENCE_MAX) {
            Ok(line) => {
                // The test runner prints to this output too, and not always whole lines.
                let line = line.split_once('@').and_then(|(_, line)| line.split_once(' '));
                if let Some((number, verdict)) = line {
                    assert_eq!(number, next.to_string(), "the worker reports all flips in order");
                    tally.count(next, verdict);
                    next += 1;
                }
            }
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                tally.ended += 1;
                next += 1;
                break;
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                tally.wrong.push(format!("flip {next} with seed {seed}: it hangs"));
                next += 1;
                break;
            }
        }
    }
    worker.kill().expect("a child can be killed");
    worker.wait().expect("a child can be waited for");
    next
}

fn spawn_worker(pristine: &Path, home: &Path, seed: u64, from: u64) -> Child {
    Command::new(env::current_exe().unwrap())
        .args([
            "guarantees::flips::worker",
            "--exact",
            "--ignored",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(PRISTINE, pristine)
        .env(HOME, home)
        .env(SEED, seed.to_string())
        .env(FROM, from.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// The directory for the copies of a worker: in memory if possible, because power cuts do not matter here.
fn home() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        return TempDir::with_prefix_in("quorate-flips-", memory).unwrap();
    }
    TempDir::with_prefix("quorate-flips-").unwrap()
}

fn lines_of(worker: &mut Child) -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel();
    let output = BufReader::new(worker.stdout.take().unwrap());
    // Ends with the worker, or when the receiver is dropped.
    let forward = move || {
        for line in output.lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().spawn(forward).unwrap();
    lines
}

// === impl Tally ===

impl Tally {
    fn figures(&self, flips: u64) -> [(&'static str, u64); 6] {
        [
            ("flipped_bits", flips),
            ("directories_refused", self.refused),
            ("older_snapshots_given_out", self.older_snapshot_used),
            ("ends_of_the_process", self.ended),
            ("harmless", self.harmless),
            ("served_damaged", self.wrong.len() as u64),
        ]
    }

    fn count(&mut self, flip: u64, verdict: &str) {
        match verdict {
            "refused" => self.refused += 1,
            "older-snapshot" => self.older_snapshot_used += 1,
            "harmless" => self.harmless += 1,
            other => self.wrong.push(format!("flip {flip}: {other}")),
        }
    }
}

// --- the worker ---

#[test]
#[ignore = "the worker process, which the other tests start"]
fn worker() {
    let Ok(pristine) = env::var(PRISTINE).map(PathBuf::from) else {
        return;
    };
    let number = |name| env::var(name).unwrap().parse::<u64>().unwrap();
    abort_like_a_node();
    let home = PathBuf::from(env::var(HOME).unwrap());
    let files = files_below(&pristine);
    let whole = {
        let copied = home.join("whole");
        copy(&pristine, &copied);
        read(&copied).expect("the undamaged copy opens")
    };
    let older = older_snapshot(&pristine, &home);
    for flip in number(FROM)..=u64::MAX {
        let path = home.join(flip.to_string());
        copy(&pristine, &path);
        let mut rng = SmallRng::seed_from_u64(number(SEED).wrapping_add(flip));
        let flipped = flip_one_bit(&path, &files, &mut rng);
        let verdict =
            classify(read(&path), &whole, older.as_ref()).unwrap_or_else(|problem| format!("{flipped}: {problem}"));
        let mut line = String::new();
        writeln!(line, "@{flip} {}", verdict.replace('\n', " ")).unwrap();
        std::io::stdout().write_all(line.as_bytes()).unwrap();
        fs::remove_dir_all(&path).unwrap();
    }
}

/// Aborts the process on a panic in a storage thread, as a node does, and prints nothing about other panics.
fn abort_like_a_node() {
    std::panic::set_hook(Box::new(|_| {
        if thread::current().name().is_some_and(is_storage_thread) {
            std::process::abort();
        }
    }));
}

/// The previous snapshot, which is used when the newest one is skipped.
fn older_snapshot(pristine: &Path, home: &Path) -> Option<(SnapshotName, Vec<Bytes>)> {
    let path = home.join("older");
    copy(pristine, &path);
    let mut snapshots: Vec<_> = fs::read_dir(path.join("snapshots"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    snapshots.sort();
    fs::remove_file(snapshots.last().unwrap()).unwrap();
    read(&path).unwrap().snapshot
}

/// Flips one bit of one file, and returns which. Half of the flips hit the log, the others any file.
fn flip_one_bit(path: &Path, files: &[PathBuf], rng: &mut SmallRng) -> String {
    // Of several segments the last one: only there may damage look like an incomplete write.
    let log = files
        .iter()
        .rfind(|file| file.ends_with("sled/db") || file.starts_with("segments"));
    let file = if rng.random_bool(0.5) {
        log.expect("a node has a log").clone()
    } else {
        files[rng.random_range(0..files.len())].clone()
    };
    let path = path.join(&file);
    let mut bytes = fs::read(&path).unwrap();
    // The end of the file is zeros if it was never written.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    let (at, bit) = (rng.random_range(0..used.min(bytes.len())), rng.random_range(0..8));
    bytes[at] ^= 1 << bit;
    fs::write(&path, bytes).unwrap();
    format!("bit {bit} of byte {at} of {}", file.display())
}

/// The effect of a flip. Returns an error if damaged data was served.
fn classify(
    found: Result<Content, DataDirError>,
    whole: &Content,
    older: Option<&(SnapshotName, Vec<Bytes>)>,
) -> Result<String, String> {
    let Ok(mut found) = found else {
        return Ok("refused".to_owned());
    };
    // A member saves the committed position some time after the commit, so that an earlier one is correct, too.
    let index = |mark: &Option<LogPosition>| mark.as_ref().map(|mark| mark.index);
    if index(&found.committed) < index(&whole.committed) {
        found.committed.clone_from(&whole.committed);
    }
    if found == *whole {
        return Ok("harmless".to_owned());
    }
    let with_older = Content {
        snapshot: older.cloned(),
        ..whole.clone()
    };
    if found == with_older {
        return Ok("older-snapshot".to_owned());
    }
    Err(format!("served {}, not {}", found.summary(), whole.summary()))
}

// === impl Content ===

impl Content {
    fn summary(&self) -> String {
        format!(
            "entries {}..+{}, vote {:?}, committed {:?}, purged {:?} and snapshot {:?}",
            self.first,
            self.entries.len(),
            self.vote,
            self.committed,
            self.purged,
            self.snapshot.as_ref().map(|(name, _)| name)
        )
    }
}

/// Opens a directory as a node does, and reads all data.
fn read(path: &Path) -> Result<Content, DataDirError> {
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
    let on_fatal: OnFatal = Arc::new(|_| ());
    let mut directory = DataDir::lock(path)?;
    let Some(identity) = directory.identity() else {
        return Err(refusal(path, "there is no identity"));
    };
    let Storage {
        log,
        writer: _writer,
        snapshots,
    } = directory.open(identity, &clock, &on_fatal)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let entries = runtime.block_on(log.read_all(0..u64::MAX));
    let entries = entries.map_err(|error| refusal(path, &error.to_string()))?;
    let snapshot = runtime.block_on(async {
        let Some(file) = snapshots.latest().await? else {
            return Ok(None);
        };
        let mut reader = snapshots.open(file.name()).await?;
        let mut chunks = Vec::new();
        while let Some(chunk) = reader.next_chunk().await? {
            chunks.push(chunk);
        }
        Ok::<_, quorate_storage::SnapshotError>(Some((file.name(), chunks)))
    });
    Ok(Content {
        identity: Some(identity),
        vote: log.vote(),
        committed: log.committed(),
        purged: log.purged(),
        first: log.range().start,
        entries,
        snapshot: snapshot.map_err(|error| refusal(path, &error.to_string()))?,
    })
}

/// A node would not start either if its log is purged and the snapshot is missing.
fn refusal(path: &Path, problem: &str) -> DataDirError {
    DataDirError::Damaged {
        path: path.to_owned(),
        member: None,
        problem: problem.to_owned(),
    }
}

#[derive(Debug)]
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        for entry in fs::read_dir(directory.join(&relative)).unwrap() {
            let entry = entry.unwrap();
            let path = relative.join(entry.file_name());
            let metadata = entry.metadata().unwrap();
            if metadata.is_dir() {
                pending.push(path);
            } else if metadata.len() > 0 {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, target) = {
            let entry = entry.unwrap();
            (entry.path(), to.join(entry.file_name()))
        };
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}
