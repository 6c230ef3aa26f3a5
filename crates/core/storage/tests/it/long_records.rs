//! Entries that are too long for an engine, and have files of their own.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use quorate_storage::{
    Clock, DataDirCopy, DataDirError, ENTRY_LEN_MAX, LogError, SnapshotName, Storage, StorageEngine,
};
use tempfile::TempDir;

use crate::{
    common::{
        Acks, ENGINES, ManualClock, append, block_on, drive, entry, identity, ignore_fatal, now, open_dir,
        open_dir_with, read_all, settle, spawn_writer,
    },
    open::refused,
};

fn long(byte: u8) -> Bytes {
    vec![byte; 100_000].into()
}

/// Long entries at the indexes 1, 2 and 4.
fn mixed() -> Vec<Bytes> {
    vec![entry(0), long(1), long(2), entry(3), long(4)]
}

fn append_all(storage: &mut Storage, entries: Vec<Bytes>) {
    let acks = Acks::default();
    now(storage.log.append(storage.log.range().end, entries, acks.callback(0))).unwrap();
    settle(&mut storage.writer);
    assert_eq!(acks.seen(), [(0, true)]);
}

fn close(mut storage: Storage) {
    drive(&mut storage.writer, storage.log.close()).unwrap();
}

fn closed_log(engine: StorageEngine, entries: Vec<Bytes>) -> TempDir {
    let dir = TempDir::new().unwrap();
    let mut storage = open_dir_with(dir.path(), engine).unwrap();
    append_all(&mut storage, entries);
    close(storage);
    dir
}

/// The files of long records, in order.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("long")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// The indexes of the records that have a file.
fn indexes(dir: &Path) -> Vec<u64> {
    let index = |file: &PathBuf| file.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap();
    files(dir).iter().map(index).collect()
}

/// A failure shows only the lengths, because the entries are too long for a message.
#[track_caller]
fn assert_entries(found: &[Bytes], expected: &[Bytes]) {
    let lens: Vec<_> = found.iter().map(Bytes::len).collect();
    assert!(found == expected, "other entries, with the lengths {lens:?}");
}

#[test]
fn entries_of_all_lengths_survive_a_restart() {
    // Records just below and above the limit of the engines, and more long ones than fit into a unit.
    let around_the_limit: Range<usize> = (65 << 10) + 40..(65 << 10) + 52;
    let lens = [1, ENTRY_LEN_MAX, 8]
        .into_iter()
        .chain(around_the_limit)
        .chain([100_000; 8]);
    let entries: Vec<Bytes> = (0..).zip(lens).map(|(byte, len)| vec![byte; len].into()).collect();
    for engine in ENGINES {
        let dir = closed_log(engine, entries.clone());
        let count = files(dir.path()).len();
        assert!((10..21).contains(&count), "{engine}: {count} files");
        let Storage {
            log, writer: _writer, ..
        } = open_dir(dir.path()).unwrap();
        assert_entries(&read_all(&log), &entries);
        // The limit of a read applies to the records, and not to their references.
        assert_entries(&block_on(log.read(0..10, 1_000)).unwrap(), &entries[..1]);
        assert_entries(&block_on(log.read(1..10, 1_000)).unwrap(), &entries[1..2]);
        assert!(log.bytes_since(0) > ENTRY_LEN_MAX as u64, "{engine}");
    }
}

#[test]
fn log_without_long_entries_has_no_directory_for_them() {
    for engine in ENGINES {
        let dir = closed_log(engine, vec![vec![0; 65 << 10].into(), Bytes::from_static(b"long1234")]);
        assert!(!dir.path().join("long").exists(), "{engine}");
    }
}

#[test]
fn truncation_deletes_the_files_and_their_indexes_can_be_used_again() {
    for engine in ENGINES {
        for (replacement, expected) in [(long(2), &[1, 2][..]), (long(9), &[1, 2]), (entry(2), &[1])] {
            let dir = closed_log(engine, mixed());
            let Storage { log, writer, snapshots } = open_dir(dir.path()).unwrap();
            let writer = spawn_writer(writer);
            block_on(log.truncate_after(Some(1))).unwrap();
            assert_eq!(indexes(dir.path()), [1], "{engine}");
            now(log.append(2, vec![replacement.clone()], Acks::default().callback(0))).unwrap();
            block_on(log.close()).unwrap();
            writer.join().unwrap();
            drop((log, snapshots));

            assert_eq!(indexes(dir.path()), expected, "{engine}");
            let storage = open_dir(dir.path()).unwrap();
            assert_entries(&read_all(&storage.log), &[entry(0), long(1), replacement]);
        }
    }
}

#[test]
fn purge_deletes_the_files_of_this_run_and_of_earlier_ones() {
    for engine in ENGINES {
        let dir = closed_log(engine, mixed());
        let mut storage = open_dir(dir.path()).unwrap();
        append_all(&mut storage, vec![long(5), long(6)]);
        block_on(async {
            let name = SnapshotName { index: 5, term: 1 };
            let mut snapshot = storage.snapshots.create(name).await.unwrap();
            snapshot.write_chunk(entry(0)).await.unwrap();
            snapshot.finish().await.unwrap();
        });
        for (purged, left) in [(1, &[2, 4, 5, 6][..]), (5, &[6])] {
            block_on(storage.log.purge(purged, Bytes::new())).unwrap();
            settle(&mut storage.writer);
            assert_eq!(indexes(dir.path()), left, "{engine}");
        }
        close(storage);
        assert_entries(&read_all(&open_dir(dir.path()).unwrap().log), &[long(6)]);
    }
}

#[test]
fn files_without_a_reference_are_deleted_by_the_first_write() {
    for engine in ENGINES {
        let dir = closed_log(engine, mixed());
        let referenced = files(dir.path());
        // At the index of a short record, of another long one, of the next one, and beyond the log.
        for index in [0, 1, 5, u64::MAX] {
            fs::write(dir.path().join(format!("long/{index:020}-0000abcd")), "torn").unwrap();
        }
        let Storage { log, mut writer, .. } = open_dir(dir.path()).unwrap();
        append(&log, &mut writer, 5..6);
        assert_eq!(files(dir.path()), referenced, "{engine}");
        assert_entries(&read_all(&log)[..5], &mixed());
    }
}

#[test]
fn missing_or_damaged_file_is_reported_as_damage() {
    type Harm = fn(&[PathBuf]);
    let harms: [(&str, Harm); 5] = [
        ("missing", |files| fs::remove_file(&files[2]).unwrap()),
        ("empty", |files| fs::write(&files[2], "").unwrap()),
        ("shortened", |files| {
            fs::write(&files[2], &fs::read(&files[2]).unwrap()[..4096]).unwrap();
        }),
        ("flipped", |files| {
            let mut bytes = fs::read(&files[2]).unwrap();
            bytes[50_000] ^= 1;
            fs::write(&files[2], bytes).unwrap();
        }),
        ("replaced", |files| {
            fs::write(&files[2], fs::read(&files[1]).unwrap()).unwrap();
        }),
    ];
    for engine in ENGINES {
        for (case, harm) in harms {
            let dir = closed_log(engine, mixed());
            harm(&files(dir.path()));
            let before = files(dir.path());
            let error = open_dir(dir.path()).unwrap_err();
            let is_reported = matches!(&error, DataDirError::Damaged { problem, .. } if problem.contains("record 4"));
            assert!(is_reported, "{engine}, {case}: {error}");
            let names_file = error.to_string().contains("long/00000000000000000004-");
            assert_eq!(names_file, case == "missing", "{engine}, {case}: {error}");
            assert_eq!(files(dir.path()), before, "{engine}, {case}");
        }
    }
}

#[test]
fn file_that_is_lost_while_the_log_is_open_fails_the_log() {
    for engine in ENGINES {
        let dir = closed_log(engine, mixed());
        let storage = open_dir(dir.path()).unwrap();
        fs::remove_file(&files(dir.path())[0]).unwrap();
        let read = block_on(storage.log.read_all(0..5));
        assert!(matches!(read, Err(LogError::Fatal(_))), "{engine}");
        assert!(storage.log.failure().is_some(), "{engine}");
    }
}

#[test]
fn directory_with_only_long_records_is_not_taken_for_a_new_one() {
    let (old, dir) = (closed_log(ENGINES[0], mixed()), TempDir::new().unwrap());
    fs::rename(old.path().join("long"), dir.path().join("long")).unwrap();
    fs::write(dir.path().join("LOCK"), "").unwrap();
    let error = refused(dir.path());
    assert!(error.to_string().contains("long contains files"), "{error}");
}

#[test]
fn copy_of_a_directory_contains_its_long_records() {
    for engine in ENGINES {
        let (source, target) = (closed_log(engine, mixed()), TempDir::new().unwrap());
        let mut copy = DataDirCopy::make(source.path(), target.path()).unwrap();
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::default());
        let storage = copy.dir.open(identity(), &clock, &ignore_fatal()).unwrap();
        assert_entries(&read_all(&storage.log), &mixed());
    }
}
