//! The feature level of stored data: it is raised durably and never lowered, and versions that do not support it reject
//! the data.

use std::{fs, io, path::Path, sync::Arc};

use quorate_model::envelope::{self, Kind};
use quorate_storage::{
    Clock, DataDir, DataDirDraft, DataDirError, FeatureLevel, LogError, MemoryDisk, Storage, StorageEngine,
};

use crate::common::{
    ENGINES, RunningClock, append, drive, entries, identity, ignore_fatal, now, open_dir, open_dir_with, open_memory,
    read_all,
};

const ONE: FeatureLevel = FeatureLevel::new(1);

/// Returns the schema of FORMAT, which older versions check.
fn schema(dir: &Path) -> u8 {
    let format = fs::read(dir.join("FORMAT")).unwrap();
    envelope::open(Kind::Format, &format).unwrap().schema()
}

#[test]
fn directory_keeps_a_raised_level_and_its_log() {
    for engine in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let Storage { log, mut writer, .. } = open_dir_with(dir.path(), engine).unwrap();
        assert_eq!((log.feature_level(), schema(dir.path())), (FeatureLevel::ZERO, 1));
        append(&log, &mut writer, 0..5);
        drive(&mut writer, log.raise_feature_level(ONE)).unwrap();
        assert_eq!((log.feature_level(), schema(dir.path())), (ONE, 2));
        append(&log, &mut writer, 5..9);
        drop((log, writer));

        let Storage { log, mut writer, .. } = open_dir(dir.path()).unwrap();
        assert_eq!(log.feature_level(), ONE);
        assert_eq!(read_all(&log), entries(0..9));
        drive(&mut writer, log.close()).unwrap();
    }
}

#[test]
fn raising_to_a_reached_level_does_nothing() {
    let disk = MemoryDisk::new();
    let Storage { log, mut writer, .. } = open_memory(&disk);
    drive(&mut writer, log.raise_feature_level(ONE)).unwrap();
    disk.fail_syncs_after(0, io::ErrorKind::Other);
    // Both calls return without the writer: its next sync would fail.
    now(log.raise_feature_level(ONE)).unwrap();
    now(log.raise_feature_level(FeatureLevel::ZERO)).unwrap();
    assert_eq!(log.feature_level(), ONE);
}

#[test]
fn unsupported_level_is_rejected_and_the_log_stays_usable() {
    let Storage { log, mut writer, .. } = open_memory(&MemoryDisk::new());
    let level = FeatureLevel::new(FeatureLevel::NEWEST.get() + 1);
    let refused = now(log.raise_feature_level(level));
    assert!(
        matches!(refused, Err(LogError::FeatureLevel { level: found }) if found == level),
        "{refused:?}"
    );
    append(&log, &mut writer, 0..1);
}

#[test]
fn memory_disk_keeps_its_level_after_a_power_loss() {
    let disk = MemoryDisk::new();
    let Storage { log, mut writer, .. } = open_memory(&disk);
    append(&log, &mut writer, 0..3);
    drive(&mut writer, log.raise_feature_level(ONE)).unwrap();
    disk.power_loss();
    for disk in [&disk.copy(), &disk] {
        let storage = open_memory(disk);
        assert_eq!((storage.log.feature_level(), disk.feature_level()), (ONE, ONE));
        assert_eq!(read_all(&storage.log), entries(0..3));
    }
}

#[test]
fn failed_write_of_the_level_fails_the_log() {
    let disk = MemoryDisk::new();
    let Storage { log, mut writer, .. } = open_memory(&disk);
    disk.fail_syncs_after(0, io::ErrorKind::StorageFull);
    let failed = drive(&mut writer, log.raise_feature_level(ONE));
    assert!(matches!(failed, Err(LogError::Fatal(_))), "{failed:?}");
    assert_eq!(disk.feature_level(), FeatureLevel::ZERO);
    assert!(log.failure().is_some());
}

#[test]
fn draft_is_published_with_its_level() {
    for engine in ENGINES {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("data");
        let clock: Arc<dyn Clock> = Arc::new(RunningClock::start());
        let mut draft = DataDirDraft::begin(&target, engine).unwrap();
        let Storage { log, mut writer, .. } = draft.create(identity(), &clock, &ignore_fatal()).unwrap();
        drive(&mut writer, log.raise_feature_level(ONE)).unwrap();
        append(&log, &mut writer, 0..3);
        drive(&mut writer, log.close()).unwrap();
        drop((log, writer));
        draft.publish().unwrap();
        let storage = open_dir(&target).unwrap();
        assert_eq!(storage.log.feature_level(), ONE);
        assert_eq!(read_all(&storage.log), entries(0..3));
    }
}

#[test]
fn directory_can_be_reopened_under_one_lock_after_its_level_was_raised() {
    let home = tempfile::tempdir().unwrap();
    let clock: Arc<dyn Clock> = Arc::new(RunningClock::start());
    let mut dir = DataDir::lock(home.path()).unwrap().with_engine(StorageEngine::Segments);
    let Storage { log, mut writer, .. } = dir.open(identity(), &clock, &ignore_fatal()).unwrap();
    drive(&mut writer, log.raise_feature_level(ONE)).unwrap();
    drop((log, writer));
    let storage = dir.open(identity(), &clock, &ignore_fatal()).unwrap();
    assert_eq!(storage.log.feature_level(), ONE);
}

#[test]
fn level_of_a_newer_version_is_rejected_with_its_number() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_dir(dir.path()).unwrap());
    let newer = FeatureLevel::NEWEST.get() + 2;
    let format = envelope::seal(Kind::Format, newer, &(8_u64 << 20, 0xC1_u128, 7_u64)).unwrap();
    fs::write(dir.path().join("FORMAT"), format).unwrap();
    let error = open_dir(dir.path()).unwrap_err();
    assert!(matches!(error, DataDirError::NewerFormat { .. }), "{error:?}");
    let expected = format!(
        "has format {newer}, but this version supports up to {}: run the newer version",
        newer - 1
    );
    assert!(error.to_string().contains(&expected), "{error}");
}
