//! Replays recorded I/O into the disk images that a power loss may leave.
//!
//! A victim process runs with a recorder of its file operations. For random points of the recording, the test creates a
//! directory as a disk could contain it if the power had failed at that point, and opens it normally. No entry that was
//! acknowledged before the point may be missing. Needs `cc`, as linking does, and no root.

mod replay;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_storage::StorageEngine;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

use self::replay::{Disk, Operation, Syncs};
use crate::{
    common::{ENGINES, open_dir, read_all, rounds, skip},
    history::History,
    kill::seed,
    victim::{self, LONG_LEN, Victim, Work},
};

/// Batches in each run of a victim.
const BATCHES: u64 = 120;

/// Consecutive victims: each starts with an image that the previous one left.
const VICTIMS: u64 = 3;

/// Number of images for each victim; `QUORATE_TEST_IMAGES` overrides it.
fn images() -> usize {
    rounds("QUORATE_TEST_IMAGES", 40)
}

/// The recording of one victim.
struct Record {
    dir: PathBuf,
    /// The directory before the victim started, and the reports of the earlier victims.
    before: Disk,
    history: History,
    operations: Vec<(usize, Operation)>,
}

/// Compiles the recorder; `None` if there is no C compiler.
fn recorder(dir: &Path) -> Option<PathBuf> {
    let library = dir.join("recorder.so");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/power_loss/recorder.c");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O1", "-o"])
        .arg(&library)
        .arg(source)
        .arg("-ldl");
    match cc.output() {
        Ok(output) if output.status.success() => Some(library),
        Ok(output) => panic!("cc failed: {}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => {
            skip(&format!("the recorder needs a C compiler: {error}"));
            None
        }
    }
}

// === impl Record ===

impl Record {
    /// Runs a victim with the recorder.
    fn of_victim(recorder: &Path, victim: Victim<'_>, history: History) -> Self {
        let dir = victim.dir;
        let before = Disk::load(dir);
        let to = dir.with_extension("record");
        let environment = [
            ("LD_PRELOAD", recorder),
            ("RECORD_BELOW", dir),
            ("RECORD_TO", to.as_path()),
        ];
        let output = victim::spawn(victim, &environment).wait_with_output().unwrap();
        assert!(
            output.status.success(),
            "the victim failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        let operations = replay::parse(&fs::read(to).unwrap());
        let least = match victim.work {
            Work::Random(_) => 300,
            Work::LongEntries => 30,
        };
        assert!(
            operations.len() > least,
            "only {} operations were recorded",
            operations.len()
        );
        Self {
            dir: dir.to_path_buf(),
            before,
            history,
            operations,
        }
    }

    /// Writes the image of a power loss after `point` operations to `into`, and returns the reports until then.
    fn image(&self, point: usize, syncs: Syncs, into: &Path, rng: &mut StdRng) -> History {
        let mut disk = self.before.clone();
        let mut history = self.history.clone();
        for (_, operation) in &self.operations[..point] {
            if let Operation::Print(bytes) = operation {
                history.print(bytes);
            }
            disk.apply(operation, syncs);
        }
        history.drop_partial_line();
        disk.write_image(&self.dir, into, rng);
        history
    }

    /// Checks images at random points, and returns the problems that were found.
    fn problems(&self, syncs: Syncs, rng: &mut StdRng) -> Vec<String> {
        let mut problems = Vec::new();
        for _ in 0..images() {
            let point = rng.random_range(1..=self.operations.len());
            let into = TempDir::new().unwrap();
            let mut history = self.image(point, syncs, into.path(), rng);
            if let Err(problem) = history.check(into.path()) {
                problems.push(format!(
                    "power loss after {point} of {} operations: {problem}",
                    self.operations.len()
                ));
            }
        }
        problems
    }

    /// Writes one more image to `next`, for the next victim, and returns its expected content.
    fn leave_image(&self, next: &Path, rng: &mut StdRng) -> History {
        let point = rng.random_range(self.operations.len() / 2..=self.operations.len());
        let checked = TempDir::new().unwrap();
        let mut history = self.image(point, Syncs::All, checked.path(), rng);
        fs::create_dir(next).unwrap();
        // The check opens a copy, because opening recovers it: the next victim must start from the unrecovered image.
        Disk::load(checked.path()).write_image(checked.path(), next, rng);
        history.check(checked.path()).unwrap();
        history
    }
}

#[test]
fn acknowledged_entries_of_both_engines_survive_a_power_loss() {
    lose_power_with_each_engine(1);
}

#[test]
#[ignore = "long: faults"]
fn acknowledged_entries_survive_repeated_power_losses() {
    lose_power_with_each_engine(VICTIMS);
}

fn lose_power_with_each_engine(victims: u64) {
    let home = TempDir::new().unwrap();
    let Some(recorder) = recorder(home.path()) else {
        return;
    };
    let seed = seed();
    for engine in ENGINES {
        lose_power(engine, &recorder, seed, victims);
    }
}

fn lose_power(engine: StorageEngine, recorder: &Path, seed: u64, victims: u64) {
    let home = TempDir::new().unwrap();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut dir = home.path().join("data0");
    fs::create_dir(&dir).unwrap();
    let mut history = History::default();
    for number in 1..=victims {
        let victim = Victim {
            dir: &dir,
            engine,
            seed: rng.random(),
            era: number * 1_000_000,
            work: Work::Random(BATCHES),
        };
        let record = Record::of_victim(recorder, victim, history);
        assert_eq!(record.problems(Syncs::All, &mut rng), [""; 0], "victim {number}");
        println!(
            "{engine:?}, victim {number}: no loss in {} images of {} operations",
            images(),
            record.operations.len()
        );
        dir = home.path().join(format!("data{number}"));
        history = record.leave_image(&dir, &mut rng);
    }
}

#[test]
#[ignore = "long: faults"]
fn missing_fdatasync_is_detected() {
    let home = TempDir::new().unwrap();
    let Some(recorder) = recorder(home.path()) else {
        return;
    };
    let seed = seed();
    for engine in ENGINES {
        lose_power_without_fdatasync(engine, &recorder, seed);
    }
}

fn lose_power_without_fdatasync(engine: StorageEngine, recorder: &Path, seed: u64) {
    let home = TempDir::new().unwrap();
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = home.path().join("data");
    fs::create_dir(&dir).unwrap();
    let victim = Victim {
        dir: &dir,
        engine,
        seed: rng.random(),
        era: 1,
        work: Work::Random(BATCHES),
    };
    let record = Record::of_victim(recorder, victim, History::default());
    let problems = record.problems(Syncs::WithoutData, &mut rng);
    println!(
        "{engine:?}: {} of {} images show the missing fdatasync: {:?}",
        problems.len(),
        images(),
        problems.first()
    );
    assert!(
        problems.len() >= images() / 10,
        "the test does not detect a missing fdatasync: {problems:?}"
    );
}

/// Images of each point, which differ in the unsynced changes that survive.
const IMAGES_PER_POINT: usize = 5;

#[test]
#[ignore = "long: faults"]
fn long_entry_is_whole_or_absent_after_a_power_loss_at_any_point() {
    let home = TempDir::new().unwrap();
    let Some(recorder) = recorder(home.path()) else {
        return;
    };
    let mut rng = StdRng::seed_from_u64(seed());
    for engine in ENGINES {
        let dir = home.path().join(engine.to_string());
        fs::create_dir(&dir).unwrap();
        let victim = Victim {
            dir: &dir,
            engine,
            seed: 0,
            era: 1,
            work: Work::LongEntries,
        };
        let mut record = Record::of_victim(&recorder, victim, History::default());
        let (points, long_entries) = check_all_points(&record, &mut rng).unwrap();
        println!("{engine:?}: no loss at {points} points, {long_entries} images have the long entry");
        assert!(long_entries > 0, "{engine:?}: no image has the long entry");

        // The check must notice if the file, or its directory, is not synced.
        let (all, long) = (record.operations.clone(), dir.join("long"));
        for of_directory in [false, true] {
            let is_omitted = |path: &Path| path.starts_with(&long) && (path == long) == of_directory;
            record.operations.clone_from(&all);
            (record.operations).retain(|(_, it)| !matches!(it, Operation::Sync(path) if is_omitted(path)));
            let checked = check_all_points(&record, &mut rng);
            assert!(
                checked.is_err(),
                "{engine:?}: a missing sync is not detected ({of_directory})"
            );
        }
    }
}

/// Checks each point from the first report on. Returns their number, and that of the images with the long entry.
fn check_all_points(record: &Record, rng: &mut StdRng) -> Result<(usize, usize), String> {
    let is_report = |(_, it): &(usize, Operation)| matches!(it, Operation::Print(bytes) if bytes.contains(&b'@'));
    let points = record.operations.iter().position(is_report).unwrap()..=record.operations.len();
    let mut long_entries = 0;
    for point in points.clone().flat_map(|point| [point; IMAGES_PER_POINT]) {
        let into = TempDir::new().unwrap();
        let mut history = record.image(point, Syncs::All, into.path(), rng);
        let at_point = |problem| format!("power loss after {point} of {points:?} operations: {problem}");
        history.check(into.path()).map_err(at_point)?;
        // The history has compared the content of the entries, but does not know their lengths.
        let storage = open_dir(into.path()).unwrap();
        for (index, entry) in storage.log.range().zip(read_all(&storage.log)) {
            if index == 1 && entry.len() != LONG_LEN {
                return Err(at_point(format!("the long entry has {} bytes", entry.len())));
            }
            long_entries += usize::from(index == 1);
        }
    }
    Ok((points.count(), long_entries))
}
