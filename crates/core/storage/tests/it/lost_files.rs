//! Data directories with missing files: they are never treated as new ones, and the error contains the way to recover.

use std::{
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use quorate_storage::{DataDir, DataDirError, SnapshotName, SnapshotStore, Storage, StorageEngine};
use tempfile::TempDir;

use crate::{
    common::{ENGINES, append, block_on, drive, entries, now, open_dir, open_dir_with, read_all, settle},
    open::{contents, refused},
};

/// Small files that may get lost alone, by an incomplete backup or by hand.
const SMALL_FILES: [&str; 4] = ["FORMAT", "watermark", "LOCK", "JOIN"];

/// Creates a data directory without data.
fn unused_dir(engine: StorageEngine) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    drop(open_dir_with(dir.path(), engine).unwrap());
    dir
}

/// Creates a data directory with one vote and no entries in its log.
fn dir_with_a_vote(engine: StorageEngine) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
    drive(&mut writer, log.save_vote(Bytes::from_static(b"vote"))).unwrap();
    dir
}

/// Creates a data directory with log entries that the watermark does not cover yet.
fn dir_with_entries(engine: StorageEngine) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
    append(&log, &mut writer, 0..5);
    dir
}

async fn write_snapshot(dir: &Path, index: u64) {
    let store = SnapshotStore::directory(&dir.join("snapshots")).unwrap();
    let mut writer = store.create(SnapshotName { index, term: 1 }).await.unwrap();
    writer.write_chunk(Bytes::from(vec![7; 5_000])).await.unwrap();
    writer.finish().await.unwrap();
}

fn remove(dir: &Path, names: &[&str]) {
    for name in names {
        let path = dir.join(name);
        if path.exists() {
            fs::remove_file(path).unwrap();
        }
    }
}

/// Returns all subsets of the small files.
fn selections() -> impl Iterator<Item = Vec<&'static str>> {
    let is_chosen = |choice: usize, at: usize| choice & (1 << at) != 0;
    (0..1 << SMALL_FILES.len()).map(move |choice| {
        let chosen = (0..SMALL_FILES.len()).filter(|at| is_chosen(choice, *at));
        chosen.map(|at| SMALL_FILES[at]).collect()
    })
}

#[test]
fn log_with_data_is_never_replaced_if_small_files_are_missing() {
    for engine in ENGINES {
        for used in [dir_with_a_vote, dir_with_entries] {
            for missing in selections() {
                let dir = used(engine);
                remove(dir.path(), &missing);
                let expected = match missing.first() {
                    Some(&"FORMAT") => vec!["FORMAT is missing", engine.name()],
                    Some(&"watermark") => vec!["watermark is missing"],
                    // The other files are created again, or exist only before the first start.
                    Some(_) | None => {
                        open_dir(dir.path()).unwrap();
                        continue;
                    }
                };
                let message = refused(dir.path()).to_string();
                let has_all_parts = expected.iter().all(|part| message.contains(part));
                assert!(has_all_parts, "{engine}, without {missing:?}: {message}");
            }
        }
    }
}

#[test]
fn snapshots_are_never_removed_if_other_files_are_missing() {
    for missing in selections().filter(|missing| missing.contains(&"FORMAT")) {
        let dir = unused_dir(StorageEngine::Segments);
        block_on(write_snapshot(dir.path(), 9));
        remove(dir.path(), &missing);
        fs::remove_dir_all(dir.path().join("segments")).unwrap();
        let message = refused(dir.path()).to_string();
        assert!(
            message.contains("FORMAT") && message.contains("snapshots"),
            "without {missing:?}: {message}"
        );
    }
}

#[test]
fn files_of_users_are_never_removed() {
    for path in ["snapshots/saved-by-hand", "segments/old.log", "sled/db.bak"] {
        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::lock(dir.path()).unwrap());
        let file = dir.path().join(path);
        fs::create_dir(file.parent().unwrap()).unwrap();
        let used = dir_with_a_vote(StorageEngine::Sled);
        fs::copy(used.path().join("sled/db"), file).unwrap();
        refused(dir.path());
    }
}

#[test]
fn leftovers_of_an_interrupted_first_start_are_replaced() {
    for engine in ENGINES {
        for missing in selections().filter(|missing| missing.contains(&"FORMAT") && !missing.contains(&"LOCK")) {
            let dir = unused_dir(engine);
            remove(dir.path(), &missing);
            let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
            append(&log, &mut writer, 0..3);
            assert_eq!(read_all(&log), entries(0..3), "{engine}, without {missing:?}");
        }
    }
}

#[test]
fn directory_with_removed_marker_and_without_format_is_rejected() {
    let dir = unused_dir(StorageEngine::Sled);
    DataDir::lock(dir.path()).unwrap().mark_removed().unwrap();
    remove(dir.path(), &["FORMAT", "watermark"]);
    assert!(refused(dir.path()).to_string().contains("REMOVED"));
}

/// Creates a directory with a closed log that was purged up to entry 20, and snapshots at 20 and 30.
fn purged_dir(engine: StorageEngine) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
    append(&log, &mut writer, 0..40);
    block_on(write_snapshot(dir.path(), 20));
    block_on(write_snapshot(dir.path(), 30));
    now(log.purge(20, Bytes::new())).unwrap();
    settle(&mut writer);
    drive(&mut writer, log.close()).unwrap();
    dir
}

fn snapshot(dir: &Path, index: u64) -> PathBuf {
    dir.join(format!("snapshots/{index:020}-1.snap"))
}

fn damage(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Checks that the error contains the directory of the snapshots, the first entry of the log, and both ways to recover.
fn assert_names_the_snapshots(dir: &Path, error: &DataDirError, problem: &str) {
    let message = error.to_string();
    let directory = dir.join("snapshots").display().to_string();
    for part in [
        directory.as_str(),
        problem,
        "entry 20",
        "--replace 7",
        "quorate snapshot restore",
    ] {
        assert!(message.contains(part), "{part:?} is not in: {message}");
    }
}

#[test]
fn purged_log_without_snapshots_is_rejected() {
    for engine in ENGINES {
        let dir = purged_dir(engine);
        fs::remove_dir_all(dir.path().join("snapshots")).unwrap();
        assert_names_the_snapshots(dir.path(), &open_dir(dir.path()).unwrap_err(), "no snapshot");

        let dir = purged_dir(engine);
        damage(&snapshot(dir.path(), 20));
        damage(&snapshot(dir.path(), 30));
        assert_names_the_snapshots(dir.path(), &open_dir(dir.path()).unwrap_err(), "damaged");
    }
}

#[test]
fn snapshot_that_does_not_reach_the_log_is_not_enough() {
    let dir = purged_dir(StorageEngine::Segments);
    fs::remove_file(snapshot(dir.path(), 20)).unwrap();
    fs::remove_file(snapshot(dir.path(), 30)).unwrap();
    block_on(write_snapshot(dir.path(), 19));
    let error = open_dir(dir.path()).unwrap_err();
    assert_names_the_snapshots(dir.path(), &error, "entry 19");
}

#[test]
fn one_intact_snapshot_that_reaches_the_log_is_enough() {
    let dir = purged_dir(StorageEngine::Segments);
    damage(&snapshot(dir.path(), 30));
    let storage = open_dir(dir.path()).unwrap();
    let latest = block_on(storage.snapshots.latest()).unwrap().unwrap();
    assert_eq!(latest.name().index, 20);
}

#[test]
fn two_logs_are_rejected_with_the_name_of_the_empty_one() {
    let dir = dir_with_entries(StorageEngine::Sled);
    fs::create_dir(dir.path().join("segments")).unwrap();
    let before = contents(dir.path());
    let message = refused(dir.path()).to_string();
    assert_eq!(contents(dir.path()), before);
    let empty = dir.path().join("segments").display().to_string();
    assert!(
        message.contains("two raft logs, sled and segments") && message.contains(&format!("move {empty} away")),
        "{message}"
    );
}
